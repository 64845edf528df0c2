//! Saves the state of a module for the next daemon.

use farm_core::code::EventCode;
use farm_core::fact;
use farm_core::life::Place;
use farm_core::time::UnixTime;
use farm_telemetry::journal::now_ms;

use super::{ActiveKeeper, Currency};
use crate::memory::Memory;

/// Pause before a state that the disk has refused is written again.
const RETRY_MS: u64 = 1_000;

impl ActiveKeeper {
    /// Saves the state if it has changed, or if a retry is due.
    pub(super) fn save(&mut self) {
        let (memory, now) = (self.memory(), now_ms());
        if memory == self.remembered && self.save_at.is_none_or(|at| now < at.0) {
            return;
        }
        self.log_failures(&memory);
        let saved = self.keeper.memory.save(&memory);
        if let (Err(error), None) = (&saved, self.save_at) {
            self.keeper.note(
                EventCode::ModuleForgetful,
                fact!("module_forgetful", "the state of the module cannot be saved: {error}", error),
            );
        }
        self.save_at = saved.is_err().then_some(UnixTime(now + RETRY_MS));
        self.remembered = memory;
    }

    fn memory(&self) -> Memory {
        let off = self.supervision.off().iter().map(|(name, until)| (name.clone(), until.map(|t| t.0)));
        let failure = self.failure();
        let duty = self.life.duty().filter(|_| self.mirror.is_some()).or(self.life.role());
        let up = self.life.is_open() || self.is_ready_to_take_over();
        let memory = Memory {
            wanted: self.is_wanted() || self.should_replicate(),
            duty: duty.map(|duty| duty.place().name().into()),
            token: self.lock_token(),
            asked: self.asked,
            mounted_only: self.holding.mounted_only,
            marked_failed: self.holding.failures.is_marked(),
            up,
            populated: up && self.group.is_populated().unwrap_or(true),
            busy: !self.is_stopped(),
            waits: self.life.state().place == Place::Wait && self.life.step().is_none(),
            revision: self.running.revision,
            outdated: self.currency != Currency::Current,
            born: self.born,
            coded_failed: failure.as_ref().and_then(farm_wire::coded),
            failed: failure.map(|failure| failure.text),
            off: off.collect(),
            ..Memory::default()
        };
        memory.now(self.life.loops())
    }
}
