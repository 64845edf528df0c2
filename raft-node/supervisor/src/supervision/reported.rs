//! Keeps the program of a `monitor` check running, and passes on the results that it reports.

use std::time::Duration;

use farm_core::resource::Verdict;
use farm_core::{Fact, fact};
use farm_host::check;
use farm_module::{Check, When};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::WatchContext;
use super::watcher::{Reporter, verdict};

/// Runs in a row that may end without a result. One can be killed from outside before its first result.
const MUTE_RUNS: u32 = 2;

/// The last result from `farmctl script set`.
pub(super) type Results = watch::Sender<Option<Verdict>>;

/// Returns when the receiver of `reporter` is gone. `silence` is the longest time between two results.
pub(super) async fn watch(
    check: &Check,
    (name, silence): (&str, Option<Duration>),
    context: &WatchContext,
    results: &Results,
    reporter: Reporter,
) {
    tokio::select! {
        () = keep_running(check, (name, silence), context, results) => {}
        () = relay(check, results.subscribe(), reporter) => {}
    }
}

async fn keep_running(
    check: &Check,
    (name, silence): (&str, Option<Duration>),
    context: &WatchContext,
    results: &Results,
) {
    let (program, mut mute_runs) = (context.program(check, name), 0);
    let log = |why: &Fact| {
        let text = fact!(
            "monitor_restarted",
            "{why}; {resource} is started again",
            why,
            resource = check.resource()
        );
        context.runner.log_line(crate::scripts::LABEL, &text, &context.definition);
    };
    loop {
        let (run, mut heard) = (results.subscribe(), results.subscribe());
        let limit = silence.unwrap_or(Duration::MAX);
        let falls_silent = async { while let Ok(Ok(())) = timeout(limit, heard.changed()).await {} };
        let output = context.runner.pump(&check.resource(), &context.definition);
        let ended = tokio::select! {
            found = check::monitor(&program, output) => Some(verdict(found)),
            () = falls_silent => None,
        };
        let is_mute = !run.has_changed().unwrap_or(true);
        mute_runs = if is_mute && ended.is_some() { mute_runs + 1 } else { 0 };
        match ended {
            // Silence says nothing about the application, and must not hide a failure that was reported.
            None => {
                let limit = humantime::format_duration(limit);
                let why = fact!("monitor_silent", "the program has reported nothing for {limit}", limit);
                log(&why);
                if is_mute && *results.borrow() == Some(Verdict::Good) {
                    results.send_replace(Some(Verdict::Unknown(why)));
                }
            }
            Some(Verdict::Good) if mute_runs >= MUTE_RUNS => {
                let why = fact!("monitor_mute", "the program ends without a result");
                results.send_replace(Some(Verdict::Bad(why)));
            }
            Some(failure) if mute_runs >= MUTE_RUNS => drop(results.send_replace(Some(failure))),
            Some(Verdict::Bad(why) | Verdict::Unknown(why)) if !is_mute => log(&why),
            Some(_) => {}
        }
        sleep(check.interval).await;
    }
}

/// Repeats the last result after every `interval`, so that `rise` and `fall` count as for other checks.
async fn relay(check: &Check, mut results: watch::Receiver<Option<Verdict>>, reporter: Reporter) {
    let (begun, mut was_good) = (Instant::now(), false);
    loop {
        let is_new = begun.elapsed() < check.start_within;
        let result = results.borrow_and_update().clone().or_else(|| (!is_new).then(|| without_result(check)));
        if let Some(result) = result {
            was_good |= result == Verdict::Good;
            let early = is_new && !was_good && check.when == When::Up;
            if reporter.report(result, early).await.is_none() {
                return;
            }
        }
        let _ = timeout(check.interval, results.changed()).await;
    }
}

/// A module that waits for a resource must not start without it.
fn without_result(check: &Check) -> Verdict {
    let limit = humantime::format_duration(check.start_within);
    let why = fact!("monitor_silent", "the program has reported nothing for {limit}", limit);
    if check.when == When::Always { Verdict::Bad(why) } else { Verdict::Unknown(why) }
}
