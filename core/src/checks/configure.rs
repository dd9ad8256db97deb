//! Applies new settings to the health checks of a running module.

use super::{Checks, ChecksInput, ChecksOutput, settings::ChecksSettings};
use crate::{
    checks::checker::RunningClasses,
    machine::{Machine, Out},
    time::Instant,
};

impl Checks {
    /// Stops every checker and rebuilds the checks from `settings`. The restart limit's count and
    /// the maintenance switches are kept. The caller must send [`ChecksInput::Posture`] again to
    /// start the new checkers.
    pub fn configure(
        &mut self,
        now: Instant,
        settings: ChecksSettings,
        out: &mut Out<ChecksOutput>,
    ) {
        // Stopping the checks would forget which classes of checkers were switched on or off
        // manually. Save these settings here and restore them below.
        let classes = std::mem::take(&mut self.record.classes);
        let mut outputs = Out::new();
        let off = ChecksInput::Posture { classes: RunningClasses::NONE, running: false };
        self.handle(now, off, &mut outputs);
        // Stopping the checks may produce requests to the module (`Call`, `Hold`). Drop them,
        // because the module keeps running.
        for action in outputs.drain().filter(|action| matches!(action, ChecksOutput::Effect(_))) {
            out.push(action);
        }
        self.record.classes = classes;
        self.restart_limit.save(now, &mut self.record);
        let mut fresh = Self::new(self.module, settings, self.record.clone(), now);
        // Do not reuse operation numbers, because results for the old checks may still arrive.
        fresh.ops = self.ops;
        fresh.inherited = self.inherited;
        fresh.writes = std::mem::take(&mut self.writes);
        fresh.fulfilled = std::mem::take(&mut self.fulfilled);
        fresh.rewrite_at = self.rewrite_at;
        fresh.peer_heard = self.peer_heard;
        *self = fresh;
    }
}
