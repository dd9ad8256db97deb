//! Carries state over from an earlier quorum, when a module is removed from this node and installed
//! again during the same run of the daemon, or when a membership change replaces the voters.

use super::{Quorum, policy::PolicyKind};
use crate::{ids::NodeId, time::Instant};

impl Quorum {
    /// Continues with other voters. The caller has made sure that the previous peer cannot become
    /// primary, so a node that holds the permission keeps it.
    pub fn switch_layout(
        &mut self,
        now: Instant,
        kind: PolicyKind,
        peer: NodeId,
        is_new_witness: bool,
    ) {
        (self.config.kind, self.config.peer, self.consented) = (kind, peer, None);
        self.was_last_man = false;
        if is_new_witness && self.held() {
            self.lease.change_witness(now);
        }
    }

    /// Continues from an earlier quorum of the same run. That quorum used at most `last` request
    /// numbers, and promised not to ask the witness before `bound_until`.
    #[must_use]
    pub fn after(mut self, last: u64, bound_until: Instant) -> Self {
        self.nonce += last;
        self.bound_until = self.bound_until.max(bound_until);
        self
    }

    /// Returns the earliest time at which this node may ask the witness for the lease.
    pub fn bound_until(&self) -> Instant {
        self.bound_until
    }
}
