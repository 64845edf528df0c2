//! Notifications are sent once, by the responsible node, and retried if delivery fails.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use farm_lab::{Mode, Place, shell};
use farm_tests::events::Event;
use farm_tests::farm::{Farm, LIMIT};

const ONE: Place = Place::Node(1);
const TWO: Place = Place::Node(2);
const PORT: u16 = 25;
const OPS: &str = "ops@example.org";
const PAGER: &str = "pager@example.org";

/// A mail server on the client's machine, that keeps what it is given. While it is broken it takes nothing; while it is
/// strict it refuses [`PAGER`].
#[derive(Clone, Default)]
struct Mail {
    taken: Arc<Mutex<Vec<String>>>,
    broken: Arc<AtomicBool>,
    strict: Arc<AtomicBool>,
}

impl Mail {
    fn start(farm: &Farm) -> Result<Self> {
        let listener =
            farm.namespace(Place::Client).run(|| Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT))?))?;
        let mail = Self::default();
        let all = mail.clone();
        // The thread ends with the test process. It gets no connections once the lab is gone.
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let mail = all.clone();
                std::thread::spawn(move || {
                    // An aborted connection delivers no mail.
                    let _ = mail.receive(&stream);
                });
            }
        });
        Ok(mail)
    }

    /// As much of RFC 5321 as a client needs.
    fn receive(&self, stream: &TcpStream) -> Result<()> {
        let mut out = stream;
        let mut lines = BufReader::new(stream).lines();
        if self.broken.load(Ordering::Relaxed) {
            writeln!(out, "421 not now\r")?;
            return Ok(());
        }
        writeln!(out, "220 mail\r")?;
        while let Some(line) = lines.next() {
            let line = line?;
            if line.contains(PAGER) && self.strict.load(Ordering::Relaxed) {
                writeln!(out, "550 5.1.1 no such user\r")?;
                continue;
            }
            if line != "DATA" {
                writeln!(out, "250 well\r")?;
                continue;
            }
            writeln!(out, "354 go on\r")?;
            let text: Vec<String> =
                lines.by_ref().map_while(Result::ok).take_while(|line| line != ".").collect();
            self.taken.lock().unwrap_or_else(PoisonError::into_inner).push(text.join("\n"));
            writeln!(out, "250 taken\r")?;
        }
        Ok(())
    }

    fn taken(&self) -> Vec<String> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Waits until all is green and discards earlier messages, because a new node may have been briefly unreachable.
    fn begin(&self, farm: &Farm) -> Result<()> {
        farm.await_status(ONE, "nothing is amiss", LIMIT, |status| status.conditions.is_empty())?;
        let is_over = |mail: &String| mail.lines().any(|l| l.starts_with("Subject: ") && !l.contains("RED"));
        shell::await_value("what was told is over", LIMIT, || {
            let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
            Ok(taken.last().is_none_or(is_over).then(|| taken.clear()))
        })
        .with_context(|| format!("{:#?}", self.taken()))
    }

    /// The first mail whose subject has these words.
    fn await_mail(&self, words: &str) -> Result<String> {
        let is_it = |mail: &&String| mail.lines().any(|l| l.starts_with("Subject: ") && l.contains(words));
        shell::await_value(&format!("a mail says {words}"), LIMIT, || {
            Ok(self.taken().iter().find(is_it).cloned())
        })
        .with_context(|| format!("{:#?}", self.taken()))
    }
}

/// A farm whose nodes tell `to` by the client's mail server, and a program, which writes into `directory`.
fn telling(prefix: &str, directory: &Path, to: &[&str]) -> Result<(Farm, Mail)> {
    let farm = Farm::unborn(prefix, Mode::Directed)?;
    let mail = Mail::start(&farm)?;
    for node in farm.nodes().collect::<Vec<_>>() {
        let path = farm.configure(node)?;
        let written = directory.join(node.to_string());
        let more = format!(
            "\n[notify]\nafter = \"1s\"\npause = \"2s\"\ncommand = [\"/bin/sh\", \"-c\", \"cat >> {}\"]\n\
             [notify.smtp]\nserver = \"10.77.0.50\"\ntls = \"none\"\nfrom = \"farm@example.org\"\n\
             to = {to:?}\n",
            written.display()
        );
        let text = std::fs::read_to_string(&path)? + &more;
        std::fs::write(&path, text)?;
    }
    farm.run_farm()?;
    Ok((farm, mail))
}

#[test]
fn a_death_is_told_once_with_its_story_and_so_is_the_return() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let (farm, mail) = telling("notify-death", directory.path(), &[OPS])?;
    mail.begin(&farm)?;
    let victim = farm.others(farm.leader()?)[0];
    farm.kill_farmd(victim)?;
    let told = mail.await_mail(&format!("RED: {victim}: node_silent"))?;
    ensure!(
        told.contains("To: ops@example.org") && told.contains("Auto-Submitted: auto-generated"),
        "{told}"
    );
    ensure!(told.contains("farmctl why") && told.contains("does not respond"), "{told}");
    farm.start_farmd(victim)?;
    mail.await_mail("GREEN again")?;
    let told = format!("RED: {victim}");
    let of_it = mail.taken().iter().filter(|mail| mail.contains(&told)).count();
    ensure!(of_it == 1, "{:#?}", mail.taken());
    // The channels send at the same time, so the program may finish after the mail has arrived.
    shell::await_value("the program on the sending node has received the same messages", LIMIT, || {
        let mut written = String::new();
        for file in std::fs::read_dir(directory.path())? {
            written += &std::fs::read_to_string(file?.path())?;
        }
        Ok(written.split_once(&told).is_some_and(|(_, later)| later.contains("GREEN again")).then_some(()))
    })
}

#[test]
#[ignore = "slow"]
fn the_death_of_the_node_that_speaks_is_told_by_the_next() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let (farm, mail) = telling("notify-leader", directory.path(), &[OPS])?;
    let led = farm.leader()?;
    farm.kill_farmd(led)?;
    mail.await_mail(&format!("{led}: node_silent"))?;
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_follower_that_is_left_alone_tells_of_the_outage() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let (farm, mail) = telling("notify-alone", directory.path(), &[OPS])?;
    mail.begin(&farm)?;
    let led = farm.leader()?;
    let [left, other] = farm.others(led)[..] else { anyhow::bail!("three nodes") };
    // The leader goes last, so that there is no election.
    [other, led].into_iter().try_for_each(|node| farm.kill_farmd(node))?;
    let is_told = || Ok(mail.taken().iter().any(|mail| mail.contains("no_leader")).then_some(()));
    shell::await_value("a mail says that there is no leader", LIMIT, is_told)?;
    let screen = farm.farmctl(left, &["status"])?;
    ensure!(screen.contains("leader none") && screen.contains("  no quorum  "), "{screen}");
    [other, led].into_iter().try_for_each(|node| farm.start_farmd(node).map(drop))?;
    mail.await_mail("GREEN again").map(drop)
}

#[test]
#[ignore = "slow"]
fn what_could_not_be_delivered_comes_when_the_server_is_back() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let (farm, mail) = telling("notify-again", directory.path(), &[PAGER, OPS])?;
    mail.begin(&farm)?;
    let works = farm.farmctl(ONE, &["notify", "test"])?;
    ensure!(works.contains("smtp: sent") && works.contains("command: sent"), "{works}");
    ensure!(mail.await_mail("test message from node1")?.contains("Nothing is wrong"));

    mail.broken.store(true, Ordering::Relaxed);
    let fails = farm.farmctl(ONE, &["notify", "test"]);
    ensure!(fails.as_ref().is_err_and(|error| format!("{error:#}").contains("exit status: 8")), "{fails:?}");
    // Only mail is left, so that a message has no other way.
    let speaker = farm.leader()?;
    let victim = farm.others(speaker)[0];
    std::fs::create_dir(directory.path().join(speaker.to_string())).or_else(|_| {
        std::fs::remove_file(directory.path().join(speaker.to_string()))?;
        std::fs::create_dir(directory.path().join(speaker.to_string()))
    })?;
    farm.kill_farmd(victim)?;
    farm.await_event(speaker, "notify_failed", 0)?;
    let status = farm.await_status(speaker, "a state tells of it", LIMIT, |status| {
        status.conditions.iter().any(|c| c.code == "notify_failed")
    })?;
    ensure!(status.conditions.iter().any(|c| c.code == "node_silent"));
    mail.broken.store(false, Ordering::Relaxed);
    mail.await_mail("node_silent")?;
    farm.await_event(speaker, "notify_sent", 0)?;

    // A refused recipient is reported, and the other recipient still gets the mail.
    mail.strict.store(true, Ordering::Relaxed);
    farm.start_farmd(victim)?;
    mail.await_mail("GREEN again")?;
    let names_who = |event: &Event| event.kind == "notify_failed" && event.text.contains(PAGER);
    let told = shell::await_value("an event names who is not told", LIMIT, || {
        Ok(farm.events(speaker)?.into_iter().find(names_who))
    })?;
    ensure!(!told.text.contains(OPS), "{told:?}");
    farm.await_status(speaker, "a state names who is not told", LIMIT, |status| {
        status.conditions.iter().any(|c| c.code == "notify_failed" && c.cause.contains(PAGER))
    })?;
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_daemon_without_anybody_to_tell_says_so() -> Result<()> {
    let farm = Farm::up("notify-nobody", Mode::Directed)?;
    let said = farm.farmctl(TWO, &["notify", "test"]);
    ensure!(
        said.as_ref().is_err_and(|error| format!("{error:#}").contains("no notifications are configured")),
        "{said:?}"
    );
    Ok(())
}

#[test]
#[ignore = "slow"]
fn settings_of_the_whole_farm_reach_every_node_without_a_restart() -> Result<()> {
    let farm = Farm::up("notify-farm", Mode::Directed)?;
    let mail = Mail::start(&farm)?;
    let set = [
        "notify",
        "set",
        "--smtp",
        "10.77.0.50",
        "--tls",
        "none",
        "--after",
        "1s",
        "--from",
        "farm@example.org",
        "--to",
    ];
    farm.refuses(ONE, &[&set[..], &["nobody"]].concat(), "notify_invalid")?;
    let asked = farm.leader()?;
    farm.farmctl(asked, &[&set[..], &[OPS]].concat())?;
    let others = farm.others(asked);
    for node in &others {
        shell::await_value("the node has the settings", LIMIT, || {
            Ok(farm.farmctl(*node, &["notify", "test"]).ok())
        })?;
        mail.await_mail(&format!("test message from {node}"))?;
    }
    farm.kill_farmd(asked)?;
    mail.await_mail(&format!("{asked}: node_silent"))?;
    farm.farmctl(others[0], &["notify", "off"])?;
    ensure!(farm.farmctl_output(others[0], &["notify", "test"])?.status.code() == Some(8));
    Ok(())
}
