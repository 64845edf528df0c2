//! A frozen process, as its parent sees it.

use std::io::Read;
use std::process::{Command, Stdio};
use std::time::Duration;

use farm_host::pause::freeze;
use nix::sys::signal::Signal;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

/// Set in the environment of the process that freezes.
const STANDS: &str = "FARM_TEST_STANDS_STILL";

#[test]
fn a_process_stands_still_and_goes_on_by_itself() {
    if std::env::var_os(STANDS).is_some() {
        freeze(Duration::from_millis(300)).unwrap();
        // Stay alive, because the parent is not told that a process resumed once it has exited.
        std::io::stdin().read_to_end(&mut Vec::new()).unwrap();
        return;
    }
    let name = "pause::a_process_stands_still_and_goes_on_by_itself";
    let mut child = Command::new(std::env::current_exe().unwrap());
    child.args([name, "--exact"]).env(STANDS, "1").stdin(Stdio::piped()).stdout(Stdio::null());
    let mut child = child.spawn().unwrap();
    let pid = Pid::from_raw(child.id().cast_signed());
    let seen =
        [WaitPidFlag::WUNTRACED, WaitPidFlag::WCONTINUED].map(|flag| waitpid(pid, Some(flag)).unwrap());
    assert_eq!(seen, [WaitStatus::Stopped(pid, Signal::SIGSTOP), WaitStatus::Continued(pid)]);
    assert!(child.wait().unwrap().success());
}
