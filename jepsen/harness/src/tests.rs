//! Fixed schedules on real farms.

use farm_chaos::coverage::Situation;
use farm_chaos::nemesis::{Fault, Target, Threads};
use farm_core::time::Span;
use farm_lab::Mode;

use crate::campaign::Round;
use crate::judge::Verdict;
use crate::real::plan::Plan;

#[test]
fn a_real_farm_keeps_its_promises_under_faults() {
    let lasts = Span::seconds(2);
    let noise = Fault::Noise { loss: 10, twice: 10, jitter: Span::millis(30), lasts };
    let plan = Plan::quiet(3, Mode::Flood)
        .at(0, 0, Fault::Pause(Target::Leader, Threads::All, lasts))
        .at(1, 0, Fault::Isolate(Target::Leader, lasts))
        .at(1, 500, Fault::Restart(Target::Machine(1), lasts))
        .at(1, 500, noise);
    let folder = tempfile::tempdir().unwrap();
    let round = Round::play(&plan, folder.path());
    assert_eq!(
        round.judgement.verdict(),
        Verdict::Passed,
        "{}\n{}",
        round.summary(),
        folder.keep().display()
    );
    let reached = [Situation::OwnerPausedPastLease, Situation::LeaderFailed, Situation::ConnectionSurvived];
    assert_eq!(round.judgement.coverage.missing(&reached), []);
}
