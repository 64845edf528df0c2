use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

use farm_core::time::{BootTime, Span};

use super::*;
use crate::channels::MailRetry;

/// A mail server on loopback that refuses `gone@example.org`, and `later@example.org` once. What it is told comes out line by
/// line.
fn server() -> (u16, Receiver<String>) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    let (tell, told) = channel();
    let known = Arc::<AtomicBool>::default();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let (tell, known) = (tell.clone(), known.clone());
            std::thread::spawn(move || receive(&stream, &tell, &known));
        }
    });
    (port, told)
}

fn receive(stream: &TcpStream, tell: &Sender<String>, known: &AtomicBool) {
    let (mut out, mut data) = (stream, false);
    let mut say = |line: &str| out.write_all(format!("{line}\r\n").as_bytes()).unwrap();
    say("220 mail.example.org");
    for line in BufReader::new(stream).lines().map_while(Result::ok) {
        // The test may have seen enough.
        let _ = tell.send(line.clone());
        let answer = match line.as_str() {
            "." => "250 taken",
            _ if data => continue,
            "DATA" => "354 go on",
            "RCPT TO:<gone@example.org>" => "550 5.1.1 no such user",
            "RCPT TO:<later@example.org>" if !known.swap(true, Ordering::Relaxed) => "450 4.2.0 greylisted",
            _ => "250 well",
        };
        data = line == "DATA";
        say(answer);
    }
}

fn smtp(port: u16, to: &[&str], more: &str) -> Smtp {
    let lines = format!(
        "server = \"127.0.0.1\"\nport = {port}\ntls = \"none\"\nfrom = \"farm@example.org\"\nto = {to:?}\n{more}"
    );
    Smtp::check(toml::from_str(&lines).unwrap()).unwrap()
}

#[tokio::test]
async fn one_who_is_refused_costs_nobody_else_the_message() {
    let (port, told) = server();
    let all = smtp(port, &["ops@example.org", "gone@example.org", "pager@example.org"], "");
    let missed = all.send("subject", "body\n").await.unwrap_err();
    let why = "127.0.0.1: not delivered to gone@example.org: 550 5.1.1 no such user";
    assert_eq!(missed, Undelivered { wholly: false, why: why.into(), later: None });
    let told: Vec<String> = told.try_iter().collect();
    assert_eq!(told.iter().filter(|line| *line == "body").count(), 2, "{told:?}");
    assert!(
        ["ops", "pager"].iter().all(|to| told.contains(&format!("RCPT TO:<{to}@example.org>"))),
        "{told:?}"
    );

    let nobody = smtp(port, &["gone@example.org"], "").send("subject", "body\n").await.unwrap_err();
    let why = "127.0.0.1: 550 5.1.1 no such user";
    assert_eq!(nobody, Undelivered { wholly: true, why: why.into(), later: None });
}

#[tokio::test]
async fn who_is_put_off_gets_the_mail_later_and_nobody_else_again() {
    let (port, told) = server();
    let sent = smtp(port, &["ops@example.org", "later@example.org"], "").send("subject", "body\n").await;
    assert!(sent.as_ref().is_err_and(|missed| missed.why.contains("450 4.2.0 greylisted")), "{sent:?}");
    let now = BootTime(0);
    let late = MailRetry::of(&[("smtp", sent)], "subject", "body\n", now).expect("somebody is left");
    assert!(!late.is_due(now) && late.is_due(now + Span::seconds(60)));
    told.try_iter().for_each(drop);
    let ((_, again), left) = late.again(now).await;
    assert!(again.is_ok() && left.is_none(), "{again:?}");
    let told: Vec<String> = told.try_iter().filter(|line| line.starts_with("RCPT")).collect();
    assert_eq!(told, ["RCPT TO:<later@example.org>"]);
}

#[tokio::test]
async fn strict_servers_are_told_all_that_they_ask_for() {
    let (port, told) = server();
    smtp(port, &["ops@example.org"], "").send("Störung", "größer\n").await.unwrap();
    let told: Vec<String> = told.try_iter().collect();
    let of = |start: &str| told.iter().find_map(|line| line.strip_prefix(start));
    let name = of("EHLO ").unwrap();
    assert!(is_full(name) || name == "[127.0.0.1]", "{name}");
    let id = of("Message-ID: <").unwrap();
    assert!(id.len() > 30 && id.ends_with("@example.org>"), "{id}");
    assert!(
        ["Date: ", "From: farm@", "To: ops@", "MIME-Version: 1.0"].iter().all(|h| of(h).is_some()),
        "{told:?}"
    );

    let (port, told) = server();
    let named = smtp(port, &["ops@example.org"], "helo_name = \"farm.example.net\"");
    named.send("subject", "body\n").await.unwrap();
    assert!(told.try_iter().any(|line| line == "EHLO farm.example.net"));
}

#[test]
fn a_full_name_is_one_that_others_may_know() {
    assert!(is_full("node1.example.org") && is_full("node1.plant-7.internal"));
    for name in ["", "node1", "node1.", "192.0.2.11", "localhost.localdomain", "no de.example.org"] {
        assert!(!is_full(name), "{name}");
    }
}
