//! Restores the state of a module after a daemon restart or a reboot.

use farm_core::life::{By, Cause, Duty, Input, Life, Limit, Loops, Request};
use farm_core::model::{ModuleKind, Readiness};
use farm_core::time::UnixTime;
use farm_core::{Fact, fact};
use farm_module::{Boot, Definition, On, Process, Scope, What};
use farm_telemetry::journal::now_ms;
use tokio::sync::{mpsc, watch};

use super::{ActiveKeeper, Currency, Holding, Keeper, RateLimiter, Ready, first_readiness, limit};
use crate::memory::Memory;
use crate::readiness::Gate;
use crate::supervision::{Observation, Supervision};

impl ActiveKeeper {
    /// Adopts the running application, or starts it if it should run.
    pub(super) fn begin(keeper: Keeper, gate: Gate, ready: Ready) -> (Self, mpsc::Receiver<Observation>) {
        let Ready { program: newest, group, log_group, check_group, token, born } = ready;
        let mut memory = keeper.memory.load();
        if memory.born != born {
            // The saved state belongs to an earlier module with the same name.
            memory = Memory::default();
        }
        let limit = limit(&newest.definition);
        let life = if memory.rebooted() {
            after_reboot(&newest.definition, &memory)
        } else {
            if memory.busy {
                keeper.context.network.keep_addresses(&keeper.name);
            }
            let in_unit = newest.definition.processes.iter().any(|p| matches!(p.what, What::Unit(_)));
            let runs = in_unit || group.is_populated().unwrap_or(false);
            match newest.definition.kind {
                ModuleKind::Standby => resumed_standby(&newest.definition, &memory, runs),
                kind @ (ModuleKind::Farm | ModuleKind::Light | ModuleKind::Mirror) => {
                    resumed(kind, &memory, limit, runs || leaves_no_process(&newest.definition, &memory))
                }
            }
        };
        // There is nothing to start, and without a start the address would not be served.
        let starts = newest.definition.only_watches() && !memory.asked && newest.definition.boot != Boot::Off;
        let life = if starts { keeper.start_watching(life, limit) } else { life };
        gate.wanted.send_replace(Some(first_readiness(&life)));
        let running = keeper.running_program(&keeper.context.cluster.snapshot(), &memory, &newest);
        let off = memory.off.iter().map(|(name, until)| (name.clone(), until.map(UnixTime))).collect();
        let (mut supervision, verdicts) = Supervision::new(off);
        supervision.define(&newest.definition);
        let shown = (life.state(), life.cause());
        // A start at boot counts as requested, because the definition asks for it.
        let asked = memory.asked || life.is_wanted();
        let why = first_reason(&memory, &life);
        let holding = Holding::resumed(&memory, life.is_wanted());
        let mut kept = Self {
            save_at: keeper.memory.is_behind().then(|| UnixTime(now_ms())),
            keeper,
            life,
            currency: Currency::resumed(&memory, &running, &newest),
            running,
            newest,
            group,
            log_group,
            check_group,
            token,
            born,
            gate,
            supervision,
            runs: false,
            wait_over: watch::channel(false).0,
            hurried: watch::channel(false).0,
            why,
            remembered: memory,
            shown,
            since_ms: now_ms(),
            gone: false,
            shut: false,
            event_limiter: RateLimiter::default(),
            log_limiter: RateLimiter::default(),
            step_begun: None,
            asked,
            retry_at: None,
            mirror: None,
            upgrade: None,
            holding,
            standing: None,
        };
        kept.standing = kept.start_standing(&kept.remembered);
        kept.mirror = kept.start_driver();
        kept.follow_packages();
        (kept, verdicts)
    }
}

impl Keeper {
    /// Starts a module without scripts. One that was served before it had a check keeps its clients until that fails.
    fn start_watching(&self, life: Life, limit: Limit) -> Life {
        let (snapshot, me) = (self.context.cluster.snapshot(), self.context.cluster.me());
        if snapshot.state.modules.get(&self.name).is_none_or(|module| module.readiness(me) != Readiness::Open)
        {
            return asked(life, Request::Start, By::Hand);
        }
        self.context.network.keep_addresses(&self.name);
        Life::found_running(limit, Loops::default(), Duty::Both, true).with_role(false, None)
    }
}

/// The reason for the state in which the daemon has found the module.
fn first_reason(memory: &Memory, life: &Life) -> Fact {
    // A restart is still pending here, unless `life` had no step to finish first.
    let has_begun = matches!(life.cause(), Some(Cause::Asked(_, By::Automatism) | Cause::TooOften));
    let restarts = memory.wanted && (life.is_asked() || has_begun);
    let not_up = || fact!("not_up_at_start", "it was not up when farmd started");
    memory.failure().or_else(|| restarts.then(not_up)).unwrap_or_default()
}

fn asked(mut life: Life, request: Request, by: By) -> Life {
    life.handle(Input::Ask(request, by), UnixTime(now_ms()));
    life
}

/// The state after a reboot. Nothing is running, and the `boot` setting decides whether to start.
fn after_reboot(definition: &Definition, memory: &Memory) -> Life {
    let life = Life::of(definition.kind, limit(definition), Loops::default());
    let starts = match definition.boot {
        Boot::On => true,
        Boot::Off => false,
        Boot::Auto => memory.wanted,
    };
    if starts { asked(life, Request::Start, By::Hand) } else { life }
}

/// Whether a watched process is looked for in the control group of the module.
fn is_own(process: &Process) -> bool {
    matches!(process.what, What::Command(_, Scope::Module) | What::Regex(_, Scope::Module))
}

/// Whether the module was up with an empty control group, for example because its script starts a unit or mounts a disk.
fn leaves_no_process(definition: &Definition, memory: &Memory) -> bool {
    memory.up && !memory.populated && !definition.processes.iter().any(is_own)
}

/// The state after a daemon restart. A running application is adopted, one that exited in the meantime is restarted as after
/// a failure, and an interrupted stop continues.
fn resumed(kind: ModuleKind, memory: &Memory, limit: Limit, runs: bool) -> Life {
    let stopped = || Life::of(kind, limit, memory.loops());
    let duty = if kind == ModuleKind::Mirror { memory.duty() } else { Some(Duty::Both) };
    let found =
        || duty.map_or_else(stopped, |duty| Life::found_running(limit, memory.loops(), duty, memory.up));
    match (memory.wanted, memory.busy) {
        (false, false) => stopped(),
        // The module is waiting for its next retry.
        (true, false) if stopped().retries_after().is_some() => stopped(),
        (false, true) => asked(found(), Request::Stop, By::Hand),
        (true, _) if duty.is_none() || (memory.waits && !runs) => asked(stopped(), Request::Start, By::Hand),
        (true, _) if duty == Some(Duty::Second) || (memory.up && runs) => found(),
        (true, _) => asked(found(), Request::StopStart, By::Automatism),
    }
}

/// The same for a standby module.
fn resumed_standby(definition: &Definition, memory: &Memory, runs: bool) -> Life {
    let (limit, is_exclusive) = (limit(definition), definition.stop_after.is_some());
    // Its scripts need not leave a process behind, unless it watches one.
    let is_due = |p: &Process| !is_exclusive || p.on == On::All || memory.duty() == Some(Duty::Prim);
    let runs = runs || !definition.processes.iter().any(|p| is_own(p) && is_due(p));
    let stopped = Life::of(ModuleKind::Standby, limit, memory.loops());
    let found = Life::found_running(limit, memory.loops(), Duty::Both, memory.up)
        .with_role(is_exclusive, memory.duty());
    match (memory.wanted, memory.busy) {
        (false, false) => stopped,
        (true, false) if stopped.retries_after().is_some() => stopped,
        (false, true) => asked(found, Request::Stop, By::Hand),
        (true, _) if memory.waits || !memory.busy => asked(stopped, Request::Start, By::Hand),
        (true, _) if memory.up && runs => found,
        (true, _) => asked(found, Request::StopStart, By::Automatism),
    }
}

#[cfg(test)]
mod tests {
    use farm_core::life::{State, Step};
    use farm_core::time::Span;
    use farm_module::Files;

    use super::*;

    fn definition(boot: &str) -> Definition {
        with_lines(&format!("boot = \"{boot}\"\n"))
    }

    fn with_lines(lines: &str) -> Definition {
        let text = format!("kind = \"light\"\n{lines}");
        let file = farm_module::File { bytes: text.into_bytes(), executable: false };
        let script = farm_module::File { bytes: b"#!/bin/sh\n".into(), executable: true };
        let files = [("module.toml", file), ("bin/start_both", script.clone()), ("bin/stop_both", script)];
        let files = Files(files.map(|(path, file)| (path.to_owned(), file)).into());
        Definition::parse("web", files).expect("a module")
    }

    #[test]
    fn the_boot_setting_decides_after_a_reboot() {
        let ran = Memory { wanted: true, up: true, loops: 3, loops_since: Some(1), ..Memory::default() };
        let stopping = Memory { wanted: false, busy: true, ..Memory::default() };
        let starts = |boot: &str, memory: &Memory| after_reboot(&definition(boot), memory).step().is_some();
        let cases = [
            ("auto", &ran, true),
            ("auto", &Memory::default(), false),
            ("auto", &stopping, false),
            ("on", &Memory::default(), true),
            ("off", &ran, false),
        ];
        for (boot, memory, expected) in cases {
            assert_eq!(starts(boot, memory), expected, "{boot} {memory:?}");
        }
        assert_eq!(
            after_reboot(&definition("auto"), &ran).loops().noted().1,
            0,
            "what was before counts no more"
        );
    }

    #[test]
    fn a_daemon_restart_adopts_a_running_application() {
        let up = Memory { wanted: true, up: true, busy: true, ..Memory::default() };
        let limit = Limit::default();
        let runs = resumed(ModuleKind::Farm, &up, limit, true);
        assert_eq!((runs.step(), runs.loops().noted().1), (Some(Step::Check), 0));
        assert!(runs.is_open(), "it keeps its clients");
        let died = resumed(ModuleKind::Farm, &up, limit, false);
        assert_eq!(died.loops().noted().1, 1, "it counts as a failure");
        let stopped = resumed(ModuleKind::Farm, &Memory::default(), limit, false);
        assert_eq!((stopped.state(), stopped.step()), (State::STOP, None));
        let half = resumed(ModuleKind::Farm, &Memory { up: false, ..up.clone() }, limit, true);
        assert_eq!(half.loops().noted().1, 1, "it was on its way: it begins anew");
        let waiting = resumed(ModuleKind::Farm, &Memory { up: false, waits: true, ..up }, limit, false);
        assert_eq!(waiting.loops().noted().1, 0, "what only waited has not failed");
        assert!(waiting.is_wanted() && waiting.step().is_some());
    }

    #[test]
    fn an_empty_group_is_a_failure_only_if_it_had_a_process_or_one_is_watched() {
        let up = Memory { wanted: true, up: true, busy: true, ..Memory::default() };
        assert!(leaves_no_process(&definition("auto"), &up));
        assert!(!leaves_no_process(&definition("auto"), &Memory { populated: true, ..up.clone() }));
        assert!(!leaves_no_process(&with_lines("[[process]]\nname = \"a\"\ncommand = \"a\"\n"), &up));
    }

    #[test]
    fn a_restart_of_an_application_that_died_with_the_daemon_has_a_reason() {
        let up = Memory { wanted: true, up: true, busy: true, ..Memory::default() };
        let at_limit = Memory { loops: 3, loops_since: Some(now_ms()), ..up.clone() };
        for memory in [up, at_limit] {
            let life = |runs| resumed(ModuleKind::Farm, &memory, Limit::default(), runs);
            assert_eq!(life(false).cause(), None, "the restart has not begun");
            assert_eq!(first_reason(&memory, &life(false)).text, "it was not up when farmd started");
            assert!(first_reason(&memory, &life(true)).is_empty());
        }
    }

    #[test]
    fn a_restart_of_a_standby_module_that_was_on_its_way_has_a_reason() {
        let memory = Memory { wanted: true, busy: true, ..Memory::default() };
        for stop_after in [None, Some(Span::seconds(2))] {
            let life = resumed_standby(&Definition { stop_after, ..definition("auto") }, &memory, false);
            assert_eq!(first_reason(&memory, &life).text, "it was not up when farmd started");
        }
    }

    #[test]
    fn a_stop_continues_after_a_daemon_restart() {
        let stopping = Memory { wanted: false, busy: true, ..Memory::default() };
        let mut life = resumed(ModuleKind::Farm, &stopping, Limit::default(), true);
        assert!(life.is_asked() && !life.is_wanted());
        while life.step().is_some() {
            life.handle(Input::Done(farm_core::life::Ended::Well), UnixTime(0));
        }
        assert_eq!(life.state(), State::STOP);
    }
}
