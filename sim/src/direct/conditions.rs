//! Reports the state of the simulated machines to the conditions of a scenario.

use havre_core::{
    effect::{ModuleRecord, WitnessRecord},
    generation::CopyState,
    members::BucketSet,
    status::{ModuleStatus, Phase, State},
};

use crate::{
    conditions::ScenarioMachines,
    direct::{DirectEngine, MODULE, os::ApplicationState, witness::WITNESS_FILE},
    expect::Condition,
    net::HostId,
    oracle::ObservedCluster,
    plan::ClusterSetup,
    time::micros,
};

impl ScenarioMachines for DirectEngine<'_> {
    fn setup(&self) -> &ClusterSetup {
        &self.plan.setup
    }

    fn status(&self, node: HostId) -> Option<ModuleStatus> {
        self.module(node)
    }

    fn runs(&self, host: HostId) -> bool {
        let machine = &self.machines[host.index()];
        machine.is_live()
            && matches!(machine.os.app, ApplicationState::Starting | ApplicationState::Runs)
    }

    fn holds_address(&self, node: HostId) -> bool {
        self.machines[node.index()].os.address
    }

    fn acknowledges(&self, host: HostId) -> bool {
        if self.machines[host.index()].os.app != ApplicationState::Runs {
            return false;
        }
        let every = micros(self.plan.setup.load.every);
        if !self.client.on || every == 0 || !self.plan.setup.replicated {
            return true;
        }
        self.oracle().ledger().last_ack().is_some_and(|(at, on)| {
            on == host && micros(self.now - at) <= every.saturating_mul(20).max(2_000_000)
        })
    }

    fn current_witness(&self) -> Option<HostId> {
        self.witness_of(self.primary().unwrap_or(self.pair()[0]))
    }

    fn has_identical_copies(&self) -> bool {
        let [one, other] = self.pair();
        (0..self.plan.setup.load.blocks)
            .all(|block| self.content(one, block) == self.content(other, block))
    }

    fn holds_on(&self, node: HostId, condition: Condition) -> bool {
        match condition {
            Condition::FurtherState(module, _, state, phase) => {
                self.further_shows((node, module), state, phase)
            }
            Condition::Refused(_) => self.control.refused[node.index()],
            Condition::WriteRefused(_) => self.control.wrote[node.index()] == Some(false),
            Condition::ServesIfItMay(_) => {
                !self.may_serve(node) || self.holds(Condition::PrimaryServes)
            }
            Condition::Connected(_) => self.is_connected(node),
            Condition::NeverStopped(_) => {
                self.runs(node) && self.control.app_starts[node.index()] == 1
            }
            _ => unreachable!("`holds` evaluates `{condition}`"),
        }
    }

    fn shown(&self, node: HostId) -> Option<(State, Phase)> {
        match self.machines[node.index()].node() {
            Some(daemon) => daemon.node.shown(MODULE),
            None => self.hosted_shows(node),
        }
    }

    fn buckets(&self, node: HostId) -> BucketSet {
        self.taken_by(node)
    }

    fn placed(&self) -> Vec<HostId> {
        if self.plan.setup.farm.is_some() { self.plan.setup.nodes() } else { self.pair().to_vec() }
    }

    fn peer_of(&self, node: HostId) -> Option<HostId> {
        self.roster.peer_of(node)
    }

    fn spares(&self) -> Vec<HostId> {
        self.roster.spares()
    }

    fn members_agree(&self) -> bool {
        self.roster.agrees()
    }
}

impl DirectEngine<'_> {
    pub(super) fn witness_record(&self) -> Option<WitnessRecord> {
        self.record_of_witness(self.current_witness()?)
    }

    pub(super) fn record_of_witness(&self, host: HostId) -> Option<WitnessRecord> {
        let disk = &self.machines[host.index()].disk;
        serde_json::from_slice(disk.peek_file(WITNESS_FILE)?).ok()
    }

    /// Returns whether this node may be promoted without its peer. The node's copy must be
    /// consistent and must still be on its disk. The witness must also have recorded that the node
    /// holds every acknowledged write.
    fn may_serve(&self, host: HostId) -> bool {
        let witness = self.witness_record().zip(self.roster.id_of(host));
        let on_record =
            witness.is_some_and(|(w, id)| w.generation.is_some() && w.in_sync.contains(&id));
        let whole = |r: ModuleRecord| r.shall_continue() && r.lineage.copy == CopyState::Consistent;
        let node = self.machines[host.index()].node();
        let is_gone = node.is_some_and(|daemon| daemon.volume.holds_foreign_data());
        self.plan.setup.failover && on_record && !is_gone && self.record(host).is_some_and(whole)
    }
}
