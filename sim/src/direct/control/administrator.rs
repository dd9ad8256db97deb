//! A simulated administrator. After all faults have ended, it makes the manual decisions that the
//! cluster needs.

use havre_core::{
    effect::ModuleCommand,
    generation::CopyState,
    status::{Phase, State, WaitReason},
};

use crate::{
    conditions::ScenarioMachines,
    direct::{
        DirectEngine,
        event::{MachineInput, SimulatedEvent},
    },
    net::HostId,
    oracle::ObservedCluster,
    plan::Selector,
};

/// If no node can serve in this many consecutive checks, the administrator forces a node to become
/// primary.
const STUCK_CHECKS: u32 = 20;
/// The interval between two checks by the administrator, in microseconds.
const CHECK_INTERVAL_US: u64 = 1_000_000;

impl DirectEngine<'_> {
    /// Resolves a split brain, which the policies `none` and `ping` allow. If the copies have
    /// diverged and both nodes are waiting for a decision, makes the first node primary.
    pub(in crate::direct) fn choose_if_diverged(&mut self) {
        self.repair_members();
        let nodes = self.hosts(Selector::Nodes, &[]);
        let asks = |host: &HostId| {
            self.module(*host).is_some_and(|module| module.wait == Some(WaitReason::Diverged))
        };
        // Do not intervene if exactly one copy is consistent, because the module must then choose
        // that copy without help.
        let whole = |host: &HostId| {
            self.record(*host).is_some_and(|record| record.lineage.copy == CopyState::Consistent)
        };
        let alike = nodes.iter().filter(|host| whole(host)).count() != 1;
        if alike && nodes.iter().all(asks) {
            let command = ModuleCommand::Prim { full_resync: false, force: false };
            self.works(nodes[0], MachineInput::Command(command));
        }
        if self.plan.replaces_data() {
            self.choose_if_lost(&nodes);
        }
        if !self.control.settled {
            self.at(self.now.plus_micros(CHECK_INTERVAL_US), SimulatedEvent::ChooseIfDiverged);
        }
    }

    /// Forces a node to become primary if no node has been able to serve for a while. A cluster
    /// gets stuck like this when it loses the disk that held the only complete copy.
    fn choose_if_lost(&mut self, nodes: &[HostId]) {
        let wait = |host: HostId| {
            let module = self.module(host).filter(|module| module.phase == Phase::NotReady)?;
            module.wait.filter(|_| module.state == State::Wait)
        };
        let waits: Vec<_> = nodes.iter().map(|host| wait(*host)).collect();
        self.control.stuck = if waits.contains(&None) { 0 } else { self.control.stuck + 1 };
        if self.control.stuck == STUCK_CHECKS {
            let whole = waits.iter().position(|w| !matches!(w, Some(WaitReason::Volume(_))));
            let command = ModuleCommand::Prim { full_resync: false, force: true };
            self.works(nodes[whole.unwrap_or(0)], MachineInput::Command(command));
        }
    }

    /// Starts the module if it is stopped. Otherwise checks again later, because a stop may be in
    /// progress.
    pub(in crate::direct) fn start_if_stopped(&mut self, host: HostId) {
        self.start_stopped_further(host);
        if self.shows(host, State::Stop, None) {
            self.works(host, MachineInput::Command(ModuleCommand::Start));
        } else if !self.control.settled {
            self.at(self.now.plus_micros(CHECK_INTERVAL_US), SimulatedEvent::StartIfStopped(host));
        }
    }
}
