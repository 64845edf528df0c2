//! The pages of a mirror, from a fake farm.

use farm_auth::access::Level;
use v1::{Place, UserRole};

use super::*;
use crate::console::fake::{self, HOSTILE};
use crate::language::Language::{self, English, French};

/// node1 is the primary of `booking`. node2 is up to date, unless it is being resynchronized.
fn visit(language: Language, role: UserRole, resync: Option<v1::ReplicaProgress>) -> Visit {
    let path = [("module", "booking"), ("node", "node2")].into_iter().collect();
    let levels = &[
        (Rpc::module_prim, Level::Control),
        (Rpc::module_verify, Level::Control),
        (Rpc::module_control, Level::Control),
    ];
    let mut visit = Visit { path, levels, ..fake::visit(language, role) };
    let module = &mut fake::status(&mut visit).modules[0];
    let servers = vec!["node1".to_owned(), "node2".to_owned()];
    let up_to_date = servers[..if resync.is_some() { 1 } else { 2 }].to_vec();
    module.mirror =
        Some(v1::MirrorStatus { servers, up_to_date, primary: "node1".into(), ..Default::default() });
    for (life, place) in module.lives.iter_mut().zip([Place::Prim, Place::Second]) {
        life.set_place(place);
        life.replica = Some(v1::Replica { resync, kept: vec![HOSTILE.into()], ..Default::default() });
    }
    visit
}

fn card(visit: &Visit) -> String {
    let html = section(visit, &visit.status.modules[0]).into_string().replace('\u{a0}', " ");
    assert!(!html.contains("<hostile"), "{html}");
    html
}

#[test]
fn a_resynchronization_shows_its_progress_and_offers_no_swap() {
    let resync = v1::ReplicaProgress {
        done_bytes: 3 << 27,
        total_bytes: 3 << 29,
        bytes_per_second: 6 << 20,
        remaining_ms: Some(192_000),
    };
    for (language, expected) in [
        (English, "25 % of 1.5 GiB, 6 MiB/s, about 3 min left"),
        (French, "25 % de 1,5 Gio, 6 Mio/s, encore 3 min environ"),
    ] {
        let html = card(&visit(language, UserRole::Admin, Some(resync)));
        assert!(
            html.contains(expected) && !html.contains("/primary/") && !html.contains("<button"),
            "{html}"
        );
    }
}

#[test]
fn swap_and_verify_need_the_role_control() {
    for (role, offered) in [(UserRole::Monitor, false), (UserRole::Control, true)] {
        let html = card(&visit(English, role, None));
        assert_eq!(
            [html.contains("/modules/booking/primary/node2"), html.contains(">Verify<")],
            [offered; 2],
            "{html}"
        );
    }
}

#[test]
fn only_a_form_that_shows_the_loss_can_force() {
    let visit = visit(English, UserRole::Admin, None);
    let render = |loss: &str| {
        let (from, to, generation) = ("node1".into(), "node2".into(), "1.7".into());
        let (loss, copies) = (loss.into(), "node2 has no files".into());
        let change = v1::PrimaryChange { from, to, generation, loss, copies, ..Default::default() };
        fake::render(&visit, &primary::page(&visit, &Ok(change), &Markup::default()).unwrap())
    };
    let swap = render("");
    assert!(swap.contains("stops on node1 and starts on node2") && !swap.contains("generation"), "{swap}");
    let force = render("node2 is outdated");
    let parts = [
        "node2 has no files",
        "node2 is outdated",
        r#"name="generation" value="1.7""#,
        "checkbox",
        "Force the start on node2",
    ];
    assert!(parts.map(|part| force.find(part).expect(part)).is_sorted(), "{force}");
}

#[test]
fn a_mount_is_offered_while_the_application_stays_down() {
    for (role, wanted, fails_on_both, mounted_only, expected) in [
        (UserRole::Control, true, false, false, None),
        (UserRole::Control, false, false, false, Some("mount")),
        (UserRole::Control, true, true, false, Some("mount")),
        (UserRole::Control, true, false, true, Some("unmount")),
        (UserRole::Monitor, false, false, false, None),
    ] {
        let mut visit = visit(English, role, None);
        for life in &mut fake::status(&mut visit).modules[0].lives {
            life.set_place(Place::Wait);
            life.wanted = wanted;
            life.replica = Some(v1::Replica { fails_on_both, mounted_only, ..Default::default() });
        }
        let html = card(&visit);
        let offered =
            ["mount", "unmount"].into_iter().find(|action| html.contains(&format!("value=\"{action}\"")));
        assert_eq!((offered, html.contains("Start the application")), (expected, mounted_only), "{html}");
    }
}
