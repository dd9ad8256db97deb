//! An application that may have outlived its role.
//!
//! Havre kills what scripts have started, but a container or a guest ends only by `stop_prim`.
//! Until that script has succeeded, the application counts as left over. The record says so, each
//! new daemon, start and return as secondary repeats the call, and the pair is not protected.

use super::{Mirror, MirrorAction};
use crate::{
    machine::Out,
    module::{procedure, runner::ModuleKind},
    mutant::{self, Mutant},
    time::Instant,
};

impl Mirror {
    pub(super) fn has_leftovers(&self) -> bool {
        self.is_stop_owed
            && !self.application
            && self.settings.scripts.enabled
            && !mutant::active(Mutant::FailedStopForgotten)
    }

    /// A new daemon has killed what it can of an earlier one's application.
    pub(super) fn end_leftovers(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        if self.has_leftovers() {
            return self.begin(now, procedure::end_leftovers(), out);
        }
        self.cleaned(now, out);
        self.obey_pending(now, out);
    }
}
