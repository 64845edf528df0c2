//! Modules in the format of SafeKit behave as they did there.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use farm_lab::{Mode, Place, Status, binaries, shell};
use farm_tests::farm::{Farm, LIMIT};
use tempfile::TempDir;

const ONE: Place = Place::Node(1);
/// Records the call of a script.
const TRACE: &str = "echo \"${0##*/} $*\" >>\"$out/$FARM_NODE\"";

/// A module that was imported from the directory of an installed one. Its scripts find a shared directory in `$out`.
struct Imported {
    scratch: TempDir,
    name: String,
}

impl Imported {
    fn new(name: &str, service: &str, body: &str, scripts: &[(&str, &str)]) -> Result<Self> {
        let scratch = tempfile::tempdir()?;
        let old = scratch.path().join("installed").join(name);
        ["bin", "conf", "web"].iter().try_for_each(|folder| fs::create_dir_all(old.join(folder)))?;
        let out = scratch.path().display();
        let user =
            format!("<user><var name='out' value='{out}'/><var name='Tool' value='%SAFEUSERBIN%/x'/></user>");
        fs::write(
            old.join("conf/userconfig.xml"),
            format!("<safe><service {service}>{body}{user}</service></safe>"),
        )?;
        for (name, text) in scripts {
            fs::write(old.join("bin").join(name), format!("#!/bin/sh\n{text}\n"))?;
        }
        let mut import = Command::new(binaries::find("farmctl")?);
        import.env("FARM_SOCKET", scratch.path().join("no-daemon")).current_dir(scratch.path());
        shell::run(import.args(["module", "import"]).arg(old))?;
        Ok(Self { scratch, name: name.to_lowercase().replace('_', "-") })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.scratch.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn apply(&self, farm: &Farm) -> Result<()> {
        farm.farmctl(ONE, &["module", "apply", &self.path(&self.name).to_string_lossy()]).map(drop)
    }

    fn control(&self, farm: &Farm, words: &str) -> Result<()> {
        let words: Vec<&str> = words.split(' ').collect();
        farm.farmctl(ONE, &[&["module", words[0], &self.name], &words[1..]].concat()).map(drop)
    }

    /// Waits until `count` lines of a file begin with `start`.
    fn await_lines(&self, file: &str, start: &str, count: usize) -> Result<()> {
        let counted = || self.read(file).lines().filter(|line| line.starts_with(start)).count();
        let found = shell::await_value(&format!("{count} × {start}"), LIMIT, || {
            Ok(Some(counted()).filter(|n| *n >= count))
        });
        ensure!(found.as_ref().is_ok_and(|found| *found == count), "{count} × {start}: {}", self.read(file));
        Ok(())
    }

    fn places(&self, status: &Status, wanted: &str) -> Vec<Place> {
        let lives = status.module(&self.name).into_iter().flat_map(|module| &module.lives);
        let lives = lives.filter(|life| format!("{} {}", life.place, life.status) == wanted);
        lives.filter_map(|life| status.place(life.node)).collect()
    }

    fn await_state(&self, farm: &Farm, wanted: &str, count: usize) -> Result<Vec<Place>> {
        let what = format!("{} is {wanted} on {count} nodes", self.name);
        let status =
            farm.await_status(ONE, &what, LIMIT, |status| self.places(status, wanted).len() == count)?;
        Ok(self.places(&status, wanted))
    }

    /// Runs the wrapper as Farm does, with `echo` in place of farmctl.
    fn wrap(&self, arguments: &str) -> Result<String> {
        let (etc, var) = (self.path(&self.name), self.path("var"));
        let mut command = Command::new(etc.join("bin/safekit"));
        command.envs([("FARM_BIN", &etc.join("bin")), ("FARM_ETC", &etc), ("FARM_VAR", &var)]);
        command.envs([
            ("FARM_MODULE", &*self.name),
            ("FARM_CTL", "echo"),
            ("FARM_TOKEN", "00"),
            ("FARM_NODE", "n"),
        ]);
        let printed = shell::run(command.env("SAFEKIT_MODE", "mirror").args(arguments.split(' ')));
        if arguments.starts_with("start_") {
            // Ends the process that the wrapper leaves behind.
            fs::write(var.join(".safekit/idle"), "\n")?;
        }
        printed
    }
}

/// The name of a process that no other test has, because the nodes of all labs share one table of processes.
fn process_name(test: char) -> String {
    format!("sk{test}{}", std::process::id())
}

fn kill(pid_file: &Path) -> Result<()> {
    shell::run(Command::new("sh").args(["-c", "kill -9 $(cat \"$0\")"]).arg(pid_file)).map(drop)
}

#[test]
fn without_a_daemon_a_mirror_is_imported_privately_and_its_scripts_run_in_the_old_order() -> Result<()> {
    let names = [
        "transition",
        "start_both",
        "stop_both",
        "start_prim",
        "stop_prim",
        "start_second",
        "start_sec",
        "stop_sec",
    ];
    let module =
        Imported::new("db", "mode='mirror'", "", &names.map(|name| (name, "printf '%s ' \"${0##*/}\"")))?;
    for path in ["db", "db/bin", "db/module.toml", "db/bin/start_prim"] {
        ensure!(fs::metadata(module.path(path))?.permissions().mode() & 0o077 == 0, "{path}");
    }
    for (step, expected) in [
        ("start_prim WAIT ALONE start", "start_both start_prim start_sec"),
        ("transition ALONE PRIM start", "stop_sec transition"),
        ("stop_prim PRIM WAIT stop", "stop_prim stop_both"),
        ("transition PRIM ALONE start", "transition start_sec"),
        ("stop_prim force ALONE WAIT stop", "stop_sec stop_prim stop_both"),
        ("start_second WAIT SECOND start", "start_both start_second start_sec"),
        ("stop_second SECOND WAIT stop", "stop_sec stop_both"),
    ] {
        let printed = module.wrap(step)?;
        ensure!(printed.trim() == expected, "{step}: {printed}");
    }
    let script = r#"safekit printe -m db "a  b" -i; $SAFE/safekit -m Other_App stop; safekit restart -i me
        $SAFEBIN/boundcmd 0.1 sleep 5; echo $?; safekit -r boundcmd 5 sh -c 'exit 7'; echo $?
        safekit set -r custom.note -v up; safekit get -r custom.note
        $SAFEBIN/xpathGet "//user/var[@name='FARM_NODE']/@value"; safekit prim; echo $?"#;
    shell::write_program(&module.path("db/bin/poststop"), &format!("#!/bin/sh\n{script}\n"))?;
    let printed = module.wrap("poststop WAIT STOP stop")?;
    let expected =
        "script error -- a  b -i\nmodule stop other-app --node n --no-drain\nscript restart\n2\n7\nup\nn\n1";
    ensure!(printed.trim() == expected, "{printed}");
    Ok(())
}

#[test]
fn scripts_get_their_environment_and_a_looping_checker_is_supervised() -> Result<()> {
    let start = format!("{TRACE}; [ $Tool = $SAFEUSERBIN/x ] && safekit printi \"I am $SAFEMODULE\"; exit 3");
    // Like most checkers, it reports only changes.
    let checker = r#"echo "$*" >>$out/checker; echo $$ >$out/pid
        while :; do
            now=up; rm $out/fault 2>/dev/null && now=down
            [ $now = "$last" ] || $SAFE/safekit set -r $2 -v $now -m $1
            [ $now = up ] || sleep 60
            last=$now; sleep 0.1
        done"#;
    let scripts = [("postconfig", TRACE), ("prestart", "false"), ("start_both", &start), ("pulse", checker)];
    let body = "<check><custom ident='p' exec='pulse' arg='a b' when='both' action='restart'/></check>";
    let module = Imported::new("My_App", "mode='light'", body, &scripts)?;
    let farm = Farm::up("sk-check", Mode::Directed)?;
    module.apply(&farm)?;
    module.control(&farm, "start --node node1 --wait")?;
    ensure!(farm.farmctl(ONE, &["module", "log", "my-app"])?.contains("I am My_App"));

    kill(&module.path("pid"))?;
    module.await_lines("checker", "My_App custom.p a b", 2)?;
    module.await_lines("node1", "start_both", 1)?;
    fs::write(module.path("fault"), "")?;
    module.await_lines("node1", "start_both", 2)?;
    module.await_state(&farm, "up ready", 1)?;
    module.await_lines("node1", "postconfig", 1)?;

    module.control(&farm, "stop --wait")?;
    let process = format!("/proc/{}/cmdline", module.read("pid").trim());
    shell::await_value("the checker ends", LIMIT, || {
        Ok(fs::read(&process).unwrap_or_default().is_empty().then_some(()))
    })
}

#[test]
#[ignore = "slow"]
fn a_checker_without_results_is_noticed() -> Result<()> {
    let body = "<check><custom ident='p' exec='pulse' when='both' action='stop'/></check>";
    let checker = "[ -e $out/broken ] && exit 1; [ -e $out/hung ] || safekit set -r $2 -v up; sleep 60";
    let module = Imported::new("mute", "mode='light'", body, &[("pulse", checker)])?;
    fs::write(module.path("mute/module.toml"), module.read("mute/module.toml").replace("\"5m\"", "\"1s\""))?;
    let farm = Farm::up("sk-mute", Mode::Directed)?;
    module.apply(&farm)?;
    module.control(&farm, "start --node node1 --wait")?;
    let known = farm.events(ONE)?.len();
    fs::write(module.path("hung"), "")?;
    farm.await_event(ONE, "check_unknown", known)?;
    module.await_state(&farm, "up ready", 1)?;
    fs::write(module.path("broken"), "")?;
    farm.await_event(ONE, "check_down", known)?;
    module.await_state(&farm, "stop not-ready", 3).map(drop)
}

#[test]
#[ignore = "slow"]
fn a_slow_process_gets_its_time_and_is_then_watched_by_name_and_arguments() -> Result<()> {
    let name = process_name('s');
    let body = format!(
        "<errd polltimer='7'><proc name='w' nameregex='^{name}_' argregex=' 601$' start_after='3' action='restart'/></errd>"
    );
    let start = format!(
        "{TRACE}; p=$SAFEUSERVAR/{name}_1; cp /bin/sleep $p; $p 600 &
        ([ -e $out/pid ] || sleep 12; $p 601 & echo $! >$out/pid) &"
    );
    let module = Imported::new("slow", "mode='light'", &body, &[("start_both", &start)])?;
    let farm = Farm::up("sk-slow", Mode::Directed)?;
    module.apply(&farm)?;
    module.control(&farm, "start --node node1 --wait")?;
    module.await_lines("node1", "start_both", 1)?;
    kill(&module.path("pid"))?;
    module.await_lines("node1", "start_both", 2)
}

#[test]
#[ignore = "slow"]
fn a_handler_restarts_its_process_and_its_failure_restarts_the_module() -> Result<()> {
    let name = process_name('h');
    let body = format!("<errd polltimer='1'><proc name='{name}' class='own' action='revive'/></errd>");
    let run = format!("$SAFEUSERVAR/{name} 600 & echo $! >$out/pid; safekit errd enable own; {TRACE}");
    let (start, revive) =
        (format!("cp /bin/sleep $SAFEUSERVAR/{name}; {run}"), format!("[ ! -e $out/fail ] || exit 1; {run}"));
    let stop = format!("safekit errd disable own; safekit kill -name={name} -level=15 >$out/killed");
    let scripts = [
        ("start_both", &*start),
        ("revive", &revive),
        ("stop_both", &format!("[ $1 = force ] || {{ {stop}; }}")),
    ];
    let module = Imported::new("handled", "mode='light'", &body, &scripts)?;
    let farm = Farm::up("sk-handle", Mode::Directed)?;
    module.apply(&farm)?;
    module.control(&farm, "start --node node1 --wait")?;
    kill(&module.path("pid"))?;
    module.await_lines("node1", "revive", 1)?;
    module.control(&farm, "restart --node node1 --wait")?;
    ensure!(module.read("killed").contains(&name), "what the handler started lives until the stop script");
    module.await_lines("node1", "start_both", 2)?;
    fs::write(module.path("fail"), "")?;
    kill(&module.path("pid"))?;
    module.await_lines("node1", "start_both", 3)
}

#[test]
#[ignore = "slow"]
fn a_chain_serves_on_all_ports_by_priority_and_only_from_its_hosts() -> Result<()> {
    let body = "<vip><interface_list><interface><virtual_interface><virtual_addr addr='10.77.0.110'/></virtual_interface>
        </interface></interface_list><loadbalancing_list><group><rule proto='tcp' filter='on_port'/>
        <cluster><host name='node2' power='4096'/><host name='node3' power='64'/></cluster></group></loadbalancing_list></vip>
        <check><ip ident='own'><to addr='10.77.0.110' interval='1'/></ip>
        <intf ident='lan'><to local_addr='10.77.0.0'/></intf></check>";
    let start = "cd $SAFEUSERVAR; echo $FARM_NODE >index.html; busybox httpd -p 8088; busybox httpd -p 30123";
    let module = Imported::new("chain", "mode='farm'", body, &[("start_both", start)])?;
    let farm = Farm::up("sk-chain", Mode::Directed)?;
    module.apply(&farm)?;
    module.control(&farm, "start --wait")?;
    let await_answers = |expected: &str| {
        let ask = "for i in $(seq 10); do for p in 8088 30123; do curl -sm 0.3 10.77.0.110:$p || echo none; done; done | sort -u";
        shell::await_value(expected, LIMIT, || {
            Ok((shell::run(farm.command(Place::Client, "sh")?.args(["-c", ask]))?.trim() == expected)
                .then_some(()))
        })
    };
    await_answers("node2")?;
    module.control(&farm, "stop --node node2 --no-drain --wait")?;
    await_answers("node3")?;
    module.control(&farm, "stop --node node3 --no-drain --wait")?;
    await_answers("none")?;
    ensure!(module.await_state(&farm, "up ready", 1)? == [ONE]);
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_mirror_without_data_moves_and_a_module_on_other_servers_waits_for_it() -> Result<()> {
    let body = "<check><custom ident='s' exec='pulse' when='second' action='restart'/></check>";
    let checker = format!("{TRACE}; safekit set -r $2 -v up; sleep 600");
    let database = Imported::new("DB", "mode='mirror'", body, &[("start_prim", TRACE), ("pulse", &checker)])?;
    let body = "<check><module name='DB'><to addr='10.77.0.111' port='9010'/></module></check>";
    let web = Imported::new("web", "mode='farm' maxloop='9'", body, &[("start_both", TRACE)])?;
    let farm = Farm::up("sk-tiers", Mode::Directed)?;
    database.apply(&farm)?;
    web.apply(&farm)?;
    web.control(&farm, "start")?;
    web.await_state(&farm, "wait not-ready", 3)?;

    database.control(&farm, "start --wait")?;
    web.await_state(&farm, "up ready", 3)?;
    let first = *database.await_state(&farm, "prim ready", 1)?.first().context("a primary")?;
    for node in farm.others(first) {
        database.await_lines(&node.to_string(), "pulse", 1)?;
        database.await_lines(&node.to_string(), "start_prim", 0)?;
    }
    database.control(&farm, &format!("stop --node {first} --wait"))?;
    ensure!(database.await_state(&farm, "prim ready", 1)? != [first]);
    web.await_state(&farm, "up ready", 3)?;
    database.control(&farm, "stop --wait")?;
    web.await_state(&farm, "wait not-ready", 3).map(drop)
}
