//! What `farmctl watch` draws on a terminal.

use crate::common;

use common::{green, red};
use farm_proto::v1;
use farmctl::render::live::{Model, draw};
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::style::Color;

const NOON: u64 = 1_769_860_800_000;

fn model(status: v1::StatusResponse) -> Model {
    let mut model = Model { now_ms: NOON, ..Model::default() };
    model.told(status, NOON);
    for second in 0..30 {
        model.happened(event(second));
    }
    model
}

fn event(second: u64) -> v1::Event {
    v1::Event {
        id: format!("n1-{second}"),
        time_unix_ms: NOON - 30_000 + second * 1000,
        node: 1,
        text: format!("event {second}"),
        ..v1::Event::default()
    }
}

/// The lines of the screen, without blanks at their ends.
fn drawn(model: &Model, width: u16, height: u16) -> Vec<String> {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    terminal.draw(|frame| draw(frame, model)).unwrap();
    let cells = terminal.backend().buffer().content().chunks(width.into());
    cells.map(|row| row.iter().map(|cell| cell.symbol()).collect::<String>().trim_end().to_owned()).collect()
}

#[test]
fn all_green() {
    let lines = drawn(&model(green()), 80, 24);
    let expected = [
        "prod: GREEN   leader node2   epoch 42   (reported by node1)   12:00:00Z",
        "NODE   STATE  RAFT    APPLICATIONS",
        "node1  ready  voter   -",
        "node2  ready  leader  -",
        "node3  ready  voter   -",
        "MODULE  STATE   SHARES",
        "web     served  node1 ██░░░░ 33.3%  node2 ██░░░░ 33.3%  node3 ██░░░░ 33.3%",
        "EVENTS",
    ];
    assert_eq!(lines[..8], expected);
    assert_eq!(lines[8], "11:59:45Z node1 event 15");
    assert_eq!(lines[22], "11:59:59Z node1 event 29");
    assert_eq!(lines[23], format!("{:73}q: quit", "Next: nothing to do"));
}

#[test]
fn rates_are_shown_for_the_servers_that_report_them() {
    let recent = |(node, connections): (u64, u64)| {
        let traffic = v1::Traffic {
            measured_ms: 4000,
            connections,
            received_bytes: 6144,
            open_connections: 7,
            ..Default::default()
        };
        v1::RecentTraffic { module: "web".into(), node, traffic: Some(traffic) }
    };
    let mut status = green();
    status.modules[0].traffic = [(1, 480), (3, 2)].map(recent).into();
    assert_eq!(
        farmctl::render::rates(&status)[0],
        "epoch 42  traffic web on node1: new 120/s, open 7, received 1.5 KiB/s"
    );
    let expected = [
        "TRAFFIC       NEW    OPEN  RECEIVED",
        "web on node1  120/s  7     1.5 KiB/s",
        "web on node3  0.5/s  7     1.5 KiB/s",
        "EVENTS",
    ];
    assert_eq!(drawn(&model(status), 80, 24)[7..11], expected);
}

#[test]
fn a_dead_node() {
    let lines = drawn(&model(red()), 80, 24);
    assert!(lines[0].starts_with("prod: RED, 2 conditions not green   leader node2"), "{lines:#?}");
    assert!(lines[4].starts_with("node3  not responding for 1s 234ms  voter"), "{lines:#?}");
    let shares = "web     57.8% not served  node2 33.3%  node3 8.9%  no owner 57.8%";
    assert_eq!(lines[6], shares);
    assert_eq!(lines[7], "NOT GREEN");
    assert_eq!(lines[8], "red node3: node_silent for 1s 234ms: node3 does not renew its lease");
    assert_eq!(lines[9], "red node1: no filter: its filter or guard is missing: it accepts no clients");
    assert!(lines[23].starts_with("Next: farmctl events "), "{lines:#?}");
}

#[test]
fn colours_repeat_what_the_words_say() {
    let coloured = |colour| {
        let model = Model { colour, ..model(red()) };
        let mut terminal = Terminal::new(TestBackend::new(80, 24)).unwrap();
        terminal.draw(|frame| draw(frame, &model)).unwrap();
        terminal.backend().buffer().content().iter().filter(|cell| cell.fg != Color::Reset).count()
    };
    assert_eq!(coloured(false), 0);
    assert!(coloured(true) > 20);
    let texts = |colour| drawn(&Model { colour, ..model(red()) }, 80, 24);
    assert_eq!(texts(true), texts(false));
}

#[test]
fn a_daemon_that_says_nothing() {
    let mut model = model(green());
    model.now_ms = NOON + 2_900;
    assert!(drawn(&model, 80, 24)[0].starts_with("prod: GREEN "));
    model.now_ms = NOON + 12_300;
    let lines = drawn(&model, 80, 24);
    assert!(lines[0].starts_with("prod: was GREEN "), "{lines:#?}");
    assert_eq!(lines[1], "No news since 12:00:00Z (12 s): reconnecting");
    model.told(green(), model.now_ms);
    assert!(drawn(&model, 80, 24)[1].starts_with("NODE "));
    model.lost = true;
    assert_eq!(drawn(&model, 80, 24)[1], "No news since 12:00:12Z (0 s): reconnecting");
}

#[test]
fn a_wrong_clock_does_not_shift_an_event() {
    let (mut model, event) = (model(green()), event(30));
    model.happened(v1::Event { time_unix_ms: NOON + 3_600_000, clock_ahead_ms: 3_600_000, ..event });
    assert_eq!(drawn(&model, 80, 24)[22], "12:00:00Z node1 event 30");
}

#[test]
fn a_narrow_one_has_the_most_important() {
    let lines = drawn(&model(red()), 40, 12);
    let expected = [
        "prod: RED   leader node2   12:00:00Z",
        "NODE   STATE                        RAFT",
        "node1  no filter                    vote",
        "… 2 more lines",
        "MODULE  STATE             SHARES",
        "web     57.8% not served  node2 33.3%  n",
        "NOT GREEN",
        "red node3: node_silent for 1s 234ms:",
        "… 4 more lines",
        "EVENTS",
        "11:59:59Z node1 event 29",
        "Next: farmctl events             q: quit",
    ];
    assert_eq!(lines, expected);
}

#[test]
fn any_size_is_drawn() {
    let mut many = red();
    many.nodes = (1..=32).map(|id| common::node(id, &format!("node{id}"))).collect();
    for model in [model(many), model(red()), Model::default()] {
        for (width, height) in [(1, 1), (7, 2), (10, 3), (40, 5), (80, 6), (300, 100)] {
            assert_eq!(drawn(&model, width, height).len(), usize::from(height));
        }
    }
}

#[test]
fn events_are_scrolled_and_keep_their_position() {
    let mut model = model(green());
    let newest = |model: &Model| drawn(model, 80, 24)[22].clone();
    model.scroll(10);
    assert_eq!(newest(&model), "11:59:49Z node1 event 19");
    assert_eq!(drawn(&model, 80, 24)[7], "EVENTS (10 newer below)");
    model.happened(event(30));
    model.happened(event(30));
    assert_eq!(newest(&model), "11:59:49Z node1 event 19");
    model.scroll(-100);
    assert_eq!(newest(&model), "12:00:00Z node1 event 30");
    model.scroll(1000);
    assert_eq!(drawn(&model, 80, 24)[8], "11:59:30Z node1 event 0");
    (0..2000).for_each(|second| model.happened(event(100 + second)));
    assert_eq!(model.events.len(), 500);
}
