//! What an administrator does once all faults are over.

use havre_core::{
    effect::ModuleCommand,
    generation::CopyState,
    status::{Phase, State, WaitReason},
};

use crate::{
    direct::{
        DirectEngine,
        event::{MachineInput, SimulatedEvent},
    },
    net::HostId,
    oracle::ObservedCluster,
};

/// Checks in a row without a node that could serve, after which the administrator forces one.
const STUCK_LOOKS: u32 = 20;
/// Pause between two checks by the administrator, in microseconds.
const STOPPED_LOOK_US: u64 = 1_000_000;

impl DirectEngine<'_> {
    /// Makes the first node primary if both were primary separately, which the policies `none` and
    /// `ping` allow, and both wait for a decision.
    pub(in crate::direct) fn choose_if_diverged(&mut self) {
        let nodes = self.plan.setup.nodes();
        let asks = |host: &HostId| {
            self.module(*host).is_some_and(|module| module.wait == Some(WaitReason::Diverged))
        };
        // With one whole copy there is nothing to choose: the module must find that out itself.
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
            self.at(self.now.plus_micros(STOPPED_LOOK_US), SimulatedEvent::ChooseIfDiverged);
        }
    }

    /// Forces a node to become primary when none has been able to serve for a while: the only
    /// complete copy is gone with its disk.
    fn choose_if_lost(&mut self, nodes: &[HostId]) {
        let wait = |host: HostId| {
            let module = self.module(host).filter(|module| module.phase == Phase::NotReady)?;
            module.wait.filter(|_| module.state == State::Wait)
        };
        let waits: Vec<_> = nodes.iter().map(|host| wait(*host)).collect();
        self.control.stuck = if waits.contains(&None) { 0 } else { self.control.stuck + 1 };
        if self.control.stuck == STUCK_LOOKS {
            let whole = waits.iter().position(|w| !matches!(w, Some(WaitReason::Volume(_))));
            let command = ModuleCommand::Prim { full_resync: false, force: true };
            self.works(nodes[whole.unwrap_or(0)], MachineInput::Command(command));
        }
    }

    /// Starts a module that was stopped, once. If it still runs, it may be stopping: look again
    /// later.
    pub(in crate::direct) fn start_if_stopped(&mut self, host: HostId) {
        if self.shows(host, State::Stop, None) {
            self.works(host, MachineInput::Command(ModuleCommand::Start));
        } else if !self.control.settled {
            self.at(self.now.plus_micros(STOPPED_LOOK_US), SimulatedEvent::StartIfStopped(host));
        }
    }
}
