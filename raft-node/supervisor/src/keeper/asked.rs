//! Handles requests from operators and scripts.

use farm_core::code::EventCode;
use farm_core::life::{By, Input, Request};
use farm_core::model::ModuleName;
use farm_core::time::UnixTime;
use farm_core::{Fact, Problem, fact};
use farm_proto::v1;
use farm_telemetry::journal::now_ms;

use super::{ActiveKeeper, event_text, limit};
use crate::scripts::Verb;
use crate::{Call, Want};

impl ActiveKeeper {
    pub(super) fn on_call(&mut self, call: Call) {
        match call {
            Call::Want(want, answer) => {
                let taken = self.on_request(want);
                // The caller reads the status right after the reply, so the status must already reflect the request.
                let _ = self.settle();
                self.publish_status();
                // The client may be gone.
                let _ = answer.send(taken);
            }
            // The script may have ended meanwhile.
            Call::Script(verb, answer) => drop(answer.send(self.on_script_call(verb))),
        }
    }

    fn on_request(&mut self, want: Want) -> Result<(), Problem> {
        match want {
            Want::Life(request, by) => {
                self.ask_by_hand(request, by);
                Ok(())
            }
            Want::Mount(mounted) => {
                self.mount(mounted);
                Ok(())
            }
            Want::ShutDown => {
                // A repeated request finds the module already stopping, and must not clear the flag.
                self.shut |= self.life.is_wanted() || self.should_replicate();
                self.holding.dismissed = true;
                self.handle(Input::Ask(Request::Stop, By::Hand));
                Ok(())
            }
            Want::Off(resource, until) => {
                let known = self.supervision.switch_off(&resource, until);
                self.record_check_switch(
                    &resource,
                    known,
                    EventCode::CheckOff,
                    fact!("check_disabled", "{resource}: the check was disabled", resource),
                )
            }
            Want::On(resource) => {
                let known = self.supervision.switch_on(&resource);
                self.record_check_switch(
                    &resource,
                    known,
                    EventCode::CheckOn,
                    fact!("check_enabled", "{resource}: the check was enabled", resource),
                )
            }
            Want::Kill => self.kill_for_drill(),
            Want::Verify => self.verify(),
        }
    }

    /// Simulates a crash: kills the processes, and leaves it to the process checks to notice.
    fn kill_for_drill(&self) -> Result<(), Problem> {
        let name = &self.keeper.name;
        let refused =
            |fact: Fact| Problem::new("nothing_to_kill", fact, format!("farmctl module show {name}"));
        let failed = |error: std::io::Error| {
            refused(fact!(
                "drill_kill_failed",
                "the processes of {name} cannot be killed: {error}",
                name,
                error = Fact::of_error(&error)
            ))
        };
        if !self.group.is_populated().map_err(failed)? {
            return Err(refused(fact!(
                "drill_no_processes",
                "{name} has no processes in Farm's control group: a container engine or systemd runs them",
                name
            )));
        }
        self.keeper.note(
            EventCode::DrillBegan,
            fact!("drill_kills", "drill: the processes of {name} are killed", name),
        );
        self.group.kill().map_err(failed)
    }

    fn record_check_switch(
        &self,
        resource: &str,
        known: bool,
        kind: EventCode,
        text: Fact,
    ) -> Result<(), Problem> {
        if known {
            self.keeper.note(kind, text);
            return Ok(());
        }
        let names: Vec<&str> = self.supervision.names().collect();
        Err(unknown_resource(&self.keeper.name, resource, &names))
    }

    /// The status of a module on this node, for a script.
    fn state_of(&self, module: String, resource: &str) -> Result<v1::ModuleLife, Problem> {
        let name = if module.is_empty() { self.keeper.name.clone() } else { ModuleName(module) };
        let Some(life) = self.keeper.modules.life(&name) else {
            let fact = fact!("check_module_absent", "{name} is not on this node", name);
            return Err(Problem::new("no_application", fact, "farmctl module list"));
        };
        let names: Vec<&str> = life.resources.iter().map(|known| known.name.as_str()).collect();
        if !resource.is_empty() && !names.contains(&resource) {
            return Err(unknown_resource(&name, resource, &names));
        }
        Ok(life)
    }

    fn on_script_call(&mut self, verb: Verb) -> Result<v1::ScriptResponse, Problem> {
        let mut life = None;
        match verb {
            Verb::Log(text) => {
                self.runner().log_line("farmctl", &text, &self.running.definition);
                if self.event_limiter.allows(UnixTime(now_ms())) {
                    self.keeper.note(EventCode::ScriptLog, Fact::foreign(event_text(&text)));
                }
            }
            Verb::Error(text) => {
                self.runner().log_line("farmctl", &text, &self.running.definition);
                self.keeper.note(EventCode::ScriptError, Fact::foreign(event_text(&text)));
            }
            Verb::Ask(request) => {
                self.why =
                    fact!("script_asked", "a script of {module} asked for it", module = self.keeper.name);
                self.handle(Input::Ask(request, By::Automatism));
            }
            Verb::CountLoop => {
                self.life.count_loop(UnixTime(now_ms()));
            }
            Verb::CheckLoop => {}
            Verb::ResetLoop => self.life.reset_loops(),
            Verb::Set(resource, result) => {
                if !self.supervision.set(&resource, result) {
                    let name = &self.keeper.name;
                    let fact = fact!(
                        "resource_not_monitor",
                        "{name} has no check {resource} with the key monitor",
                        name,
                        resource = format!("{resource:?}")
                    );
                    return Err(Problem::new(
                        "unknown_resource",
                        fact,
                        format!("farmctl module show {name}"),
                    ));
                }
            }
            Verb::State { module, resource } => life = Some(self.state_of(module, &resource)?),
        }
        let loops = self.life.loops().counted(limit(&self.newest.definition), UnixTime(now_ms()));
        let limit_reached = loops >= self.newest.definition.maxloop;
        Ok(v1::ScriptResponse { limit_reached, loops, life })
    }
}

fn unknown_resource(name: &ModuleName, resource: &str, names: &[&str]) -> Problem {
    let names = if names.is_empty() { fact!("no_checks", "nothing") } else { names.join(", ").into() };
    let fact = fact!(
        "unknown_resource",
        "{name} does not check {resource}; it checks {names}",
        name,
        resource = format!("{resource:?}"),
        names
    );
    Problem::new("unknown_resource", fact, format!("farmctl module show {name}"))
}
