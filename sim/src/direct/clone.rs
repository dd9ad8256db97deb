//! Clones a node's machine, as a hypervisor does.
//!
//! Only the turmoil engine runs a node's clone. The direct engine simulates neither message
//! authentication nor sender addresses, so its nodes could not distinguish a clone from the
//! original.

use std::time::Duration;

use crate::{
    direct::{DirectEngine, boot, hosted::HostChange},
    net::HostId,
    turmoil::CloneStart,
};

impl DirectEngine<'_> {
    /// Boots a copy of a node's disk on a new machine. The witness needs an unused machine.
    pub(super) fn clone_machine(
        &mut self,
        host: HostId,
        has_taken_name: bool,
        span: Option<Duration>,
    ) -> bool {
        if self.roster.is_witness(host) {
            return self.copy_witness(host, None).is_some();
        }
        let machine = &mut self.machines[host.index()];
        let (config, _) = boot::daemon_config(self.plan, host, machine.is_outsider);
        let mut saved = boot::saved_state(&self.plan.setup, machine);
        saved.running.clear();
        let (run, secret) = (machine.run, machine.draw(0, u64::from(u32::MAX)));
        let start = CloneStart { config, saved, run, secret, has_taken_name, span };
        self.hosted_changes(host, HostChange::Cloned(Box::new(start)));
        true
    }
}
