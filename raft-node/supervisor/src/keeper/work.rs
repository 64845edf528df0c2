//! Begins the steps of the lifecycle.

use std::time::Duration;

use farm_core::Fact;
use farm_core::life::{Place, Run, Script, State, Step};
use farm_core::time::UnixTime;
use farm_telemetry::journal::now_ms;
use tokio::time::timeout;

use super::{ActiveKeeper, Currency, DRAIN_SLACK, KILLED_WITHIN, PAUSE, Work};

impl ActiveKeeper {
    pub(super) fn start(&mut self, step: Step) -> Work {
        self.step_begun = Some(UnixTime(now_ms()));
        if let Step::Run(run) = step
            && is_startup_script(run)
            && !self.keeps_revision()
        {
            (self.running, self.currency) = (self.newest.clone(), Currency::Current);
            self.prune_if_private();
        }
        self.runs = match step {
            Step::Check => true,
            Step::Open | Step::Pause | Step::Gate | Step::Enter(_) => self.runs,
            // PRIM ↔ ALONE, or a change of the role in a standby module without `start_prim`.
            Step::Run(_) | Step::KillRole if self.life.state() == State::UP => self.runs,
            // Processes are expected to exit during a stop.
            Step::Run(_) | Step::Close { .. } | Step::Kill | Step::KillRole => false,
        };
        if let Step::Run(run) = step {
            self.stop_waiting_for_packages();
            self.restore_files();
            self.time_kill(run);
            self.holding.on_script(run.script);
        }
        self.update_watchers();
        let is_of_role = matches!(step, Step::Run(run) if run.script.is_of_role()) || step == Step::KillRole;
        let (runner, gate) = (if is_of_role { self.role_runner() } else { self.runner() }, self.gate.clone());
        let definition = self.running.definition.clone();
        match step {
            Step::Run(run) => {
                // A start that is still running must not use up the time for the stop.
                let (expiry, is_abandoned) = (self.expiry(), run.script == Script::StartPrim);
                let script = async move {
                    if run.script.starts_application() {
                        gate.context.network.add_addresses(&gate.name).await;
                    }
                    runner.run(run, &definition).await
                };
                Box::pin(async move {
                    tokio::select! {
                        ended = script => ended,
                        () = expiry, if is_abandoned => Ok(()),
                    }
                })
            }
            Step::Open => unless(self.expiry(), async move { gate.open().await }),
            Step::Close { drain } => {
                let limit = drain.then(|| super::drain(&self.newest.definition) + DRAIN_SLACK);
                let hurried = self.hurried.subscribe();
                unless(self.expiry(), async move { gate.close(limit, hurried).await })
            }
            Step::Kill | Step::KillRole => Box::pin(runner.kill(KILLED_WITHIN)),
            Step::Check => Box::pin(self.wait(None)),
            Step::Pause => Box::pin(self.wait(Some(PAUSE))),
            // `Life` performs these steps internally.
            Step::Gate | Step::Enter(_) => Box::pin(async { Ok(()) }),
        }
    }

    /// Whether the `start_both` of a standby module keeps running, which its own revision has to stop.
    fn keeps_revision(&self) -> bool {
        self.life.has_base() && self.running.definition.script(Script::StartBoth.name()).is_some()
    }

    /// Waits for `limit` or, without one, until all checks pass. A new request ends the wait early.
    fn wait(&self, limit: Option<Duration>) -> impl Future<Output = Result<(), Fact>> + Send + use<> {
        self.wait_over.send_replace(match limit {
            None => self.supervision.checks_pass(),
            Some(_) => false,
        });
        let mut wait_over = self.wait_over.subscribe();
        async move {
            let enough = wait_over.wait_for(|wait_over| *wait_over);
            match limit {
                None => drop(enough.await),
                Some(limit) => drop(timeout(limit, enough).await),
            }
            Ok(())
        }
    }
}

/// Whether the script is part of a start. From then on, the scripts of the newest revision are used.
fn is_startup_script(run: Run) -> bool {
    match run.script {
        Script::Prestart | Script::StartBoth | Script::StartPrim | Script::StartSecond => true,
        Script::Transition => run.to > run.from && run.from <= Place::Wait,
        Script::StopBoth | Script::StopPrim | Script::StopSecond | Script::Poststop => false,
    }
}

/// Waits for the cluster, unless the application has to be stopped without it.
fn unless(
    expiry: impl Future<Output = ()> + Send + 'static,
    wait: impl Future<Output = ()> + Send + 'static,
) -> Work {
    Box::pin(async move {
        // `wait` publishes the readiness when it is first polled.
        tokio::select! {
            biased;
            () = wait => {}
            () = expiry => {}
        }
        Ok(())
    })
}
