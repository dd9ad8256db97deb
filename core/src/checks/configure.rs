//! Gives the checks of a running module new settings.

use super::{Checks, ChecksInput, ChecksOutput, settings::ChecksSettings};
use crate::{
    checks::checker::RunningClasses,
    machine::{Machine, Out},
    time::Instant,
};

impl Checks {
    /// Stops every checker and starts again with these settings. The loop guard's count and the
    /// switches are kept; the caller must send [`ChecksInput::Posture`] again.
    pub fn configure(
        &mut self,
        now: Instant,
        settings: ChecksSettings,
        out: &mut Out<ChecksOutput>,
    ) {
        // Stopping the checks clears the classes switched by hand: restore them below.
        let classes = std::mem::take(&mut self.record.classes);
        let mut said = Out::new();
        let off = ChecksInput::Posture { classes: RunningClasses::NONE, running: false };
        self.handle(now, off, &mut said);
        // The module keeps running: drop the calls and holds that stopping the checks causes.
        for action in said.drain().filter(|action| matches!(action, ChecksOutput::Effect(_))) {
            out.push(action);
        }
        self.record.classes = classes;
        self.restart_limit.save(now, &mut self.record);
        let mut fresh = Self::new(self.module, settings, self.record.clone(), now);
        // Never use a number twice: answers to orders of the old checks may still arrive.
        fresh.ops = self.ops;
        fresh.inherited = self.inherited;
        fresh.writes = std::mem::take(&mut self.writes);
        fresh.peer_heard = self.peer_heard;
        *self = fresh;
    }
}
