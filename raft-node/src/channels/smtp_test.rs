use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

use farm_core::time::{BootTime, Span};

use super::*;
use crate::channels::MailRetry;

/// Starts a mail server on loopback that refuses `gone@example.org` and defers `later@example.org` once. Returns its port and
/// the lines that it receives.
fn server() -> (u16, Receiver<String>) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    let (transcript, received) = channel();
    let known = Arc::<AtomicBool>::default();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let (transcript, known) = (transcript.clone(), known.clone());
            std::thread::spawn(move || receive(&stream, &transcript, &known));
        }
    });
    (port, received)
}

fn receive(stream: &TcpStream, transcript: &Sender<String>, known: &AtomicBool) {
    let (mut out, mut data) = (stream, false);
    let mut reply = |line: &str| out.write_all(format!("{line}\r\n").as_bytes()).unwrap();
    reply("220 mail.example.org");
    for line in BufReader::new(stream).lines().map_while(Result::ok) {
        // The test may have dropped the receiver.
        let _ = transcript.send(line.clone());
        let answer = match line.as_str() {
            "." => "250 taken",
            _ if data => continue,
            "DATA" => "354 go on",
            "RCPT TO:<gone@example.org>" => "550 5.1.1 no such user",
            "RCPT TO:<later@example.org>" if !known.swap(true, Ordering::Relaxed) => "450 4.2.0 greylisted",
            _ => "250 well",
        };
        data = line == "DATA";
        reply(answer);
    }
}

fn smtp(port: u16, to: &[&str], more: &str) -> Smtp {
    let lines = format!(
        "server = \"127.0.0.1\"\nport = {port}\ntls = \"none\"\nfrom = \"farm@example.org\"\nto = {to:?}\n{more}"
    );
    Smtp::check(toml::from_str(&lines).unwrap()).unwrap()
}

#[tokio::test]
async fn a_refused_recipient_does_not_affect_the_others() {
    let (port, received) = server();
    let all = smtp(port, &["ops@example.org", "gone@example.org", "pager@example.org"], "");
    let missed = all.send("subject", "body\n").await.unwrap_err();
    let why = "127.0.0.1: not delivered to gone@example.org: 550 5.1.1 no such user";
    assert_eq!(missed, Undelivered { all_failed: false, why: why.into(), later: None });
    let received: Vec<String> = received.try_iter().collect();
    assert_eq!(received.iter().filter(|line| *line == "body").count(), 2, "{received:?}");
    assert!(
        ["ops", "pager"].iter().all(|to| received.contains(&format!("RCPT TO:<{to}@example.org>"))),
        "{received:?}"
    );

    let failed = smtp(port, &["gone@example.org"], "").send("subject", "body\n").await.unwrap_err();
    let why = "127.0.0.1: 550 5.1.1 no such user";
    assert_eq!(failed, Undelivered { all_failed: true, why: why.into(), later: None });
}

#[tokio::test]
async fn only_deferred_recipients_are_retried() {
    let (port, received) = server();
    let sent = smtp(port, &["ops@example.org", "later@example.org"], "").send("subject", "body\n").await;
    assert!(sent.as_ref().is_err_and(|missed| missed.why.contains("450 4.2.0 greylisted")), "{sent:?}");
    let now = BootTime(0);
    let retry = MailRetry::of(&[("smtp", sent)], "subject", "body\n", now).expect("somebody is left");
    assert!(!retry.is_due(now) && retry.is_due(now + Span::seconds(60)));
    received.try_iter().for_each(drop);
    let ((_, again), left) = retry.resend(now).await;
    assert!(again.is_ok() && left.is_none(), "{again:?}");
    let received: Vec<String> = received.try_iter().filter(|line| line.starts_with("RCPT")).collect();
    assert_eq!(received, ["RCPT TO:<later@example.org>"]);
}

#[tokio::test]
async fn ehlo_name_and_headers_satisfy_strict_servers() {
    let (port, received) = server();
    smtp(port, &["ops@example.org"], "").send("Störung", "größer\n").await.unwrap();
    let received: Vec<String> = received.try_iter().collect();
    let of = |start: &str| received.iter().find_map(|line| line.strip_prefix(start));
    let name = of("EHLO ").unwrap();
    assert!(is_fqdn(name) || name == "[127.0.0.1]", "{name}");
    let id = of("Message-ID: <").unwrap();
    assert!(id.len() > 30 && id.ends_with("@example.org>"), "{id}");
    assert!(
        ["Date: ", "From: farm@", "To: ops@", "MIME-Version: 1.0"].iter().all(|h| of(h).is_some()),
        "{received:?}"
    );

    let (port, received) = server();
    let named = smtp(port, &["ops@example.org"], "helo_name = \"farm.example.net\"");
    named.send("subject", "body\n").await.unwrap();
    assert!(received.try_iter().any(|line| line == "EHLO farm.example.net"));
}

#[test]
fn recognizes_fully_qualified_names() {
    assert!(is_fqdn("node1.example.org") && is_fqdn("node1.plant-7.internal"));
    for name in ["", "node1", "node1.", "192.0.2.11", "localhost.localdomain", "no de.example.org"] {
        assert!(!is_fqdn(name), "{name}");
    }
}
