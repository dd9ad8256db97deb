//! Evaluates the conditions of a scenario, and resolves selectors such as `primary` to hosts.

use havre_core::{
    effect::{ModuleRecord, WitnessRecord},
    generation::CopyState,
    status::{Phase, State},
};

use crate::{
    direct::{DirectEngine, MODULE, os::ApplicationState, witness::WITNESS_FILE},
    expect::Condition,
    net::HostId,
    oracle::ObservedCluster,
    plan::Selector,
    time::micros,
};

impl DirectEngine<'_> {
    /// Returns the hosts that `selector` currently matches, except the hosts in `not` (the other
    /// side of a network cut). If the selector names a single host, that host is always returned.
    pub(super) fn hosts(&self, selector: Selector, not: &[HostId]) -> Vec<HostId> {
        let all: Vec<HostId> = match selector {
            Selector::Host(host) => return vec![host],
            Selector::Group(bits) => {
                let everybody = self.plan.setup.everybody();
                Selector::members(bits).filter(|host| everybody.contains(host)).collect()
            }
            Selector::Primary => self.primary().into_iter().collect(),
            Selector::Secondary => {
                self.primary().and_then(|it| self.roster.peer_of(it)).into_iter().collect()
            }
            Selector::Spare => self.roster.spares(),
            Selector::CurrentWitness => self.current_witness().into_iter().collect(),
            Selector::SyncTarget => self
                .plan
                .setup
                .mirror_nodes()
                .filter(|host| self.shows(*host, State::Second, Some(Phase::Transient)))
                .collect(),
            Selector::Others => {
                let everybody = self.plan.setup.everybody();
                everybody.into_iter().filter(|host| *host != HostId::C).collect()
            }
            Selector::Nodes if self.plan.setup.farm.is_none() => self.pair().to_vec(),
            Selector::Nodes => self.plan.setup.nodes(),
            Selector::All => self.plan.setup.everybody(),
        };
        all.into_iter().filter(|host| !not.contains(host)).collect()
    }

    /// Returns the first node whose application is starting or running.
    pub(super) fn primary(&self) -> Option<HostId> {
        self.plan.setup.nodes().into_iter().find(|host| self.runs(*host))
    }

    fn runs(&self, host: HostId) -> bool {
        let machine = &self.machines[host.index()];
        machine.is_live()
            && matches!(machine.os.app, ApplicationState::Starting | ApplicationState::Runs)
    }

    fn serves(&self, host: HostId) -> bool {
        let machine = &self.machines[host.index()];
        machine.is_live()
            && machine.os.app == ApplicationState::Runs
            && machine.os.address
            && (self.shows(host, State::Prim, Some(Phase::Ready))
                || self.shows(host, State::Alone, Some(Phase::Ready)))
    }

    pub(super) fn shows(&self, host: HostId, state: State, phase: Option<Phase>) -> bool {
        let shown = match self.machines[host.index()].node() {
            Some(daemon) => daemon.node.shown(MODULE),
            None => self.hosted_shows(host),
        };
        shown.is_some_and(|(is, colour)| is == state && phase.is_none_or(|p| p == colour))
    }

    fn acks_flow(&self, host: HostId) -> bool {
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
        let whole = |r: ModuleRecord| r.started && r.lineage.copy == CopyState::Consistent;
        let node = self.machines[host.index()].node();
        let is_gone = node.is_some_and(|daemon| daemon.volume.holds_foreign_data());
        self.plan.setup.failover && on_record && !is_gone && self.record(host).is_some_and(whole)
    }

    /// Returns whether every bucket of a farm is served by exactly one node.
    fn shares_whole(&self) -> bool {
        let nodes = self.plan.setup.nodes();
        let taken: Vec<_> = nodes.into_iter().map(|host| self.taken_by(host)).collect();
        havre_core::members::buckets()
            .all(|bucket| taken.iter().filter(|set| set.contains(bucket)).count() == 1)
    }

    /// Returns whether `condition` holds now.
    pub(super) fn holds(&self, condition: Condition) -> bool {
        let every = |who: Selector, test: &dyn Fn(HostId) -> bool| {
            let hosts = self.hosts(who, &[]);
            !hosts.is_empty() && hosts.into_iter().all(test)
        };
        match condition {
            Condition::State(who, state, phase) => every(who, &|h| self.shows(h, state, phase)),
            Condition::FurtherState(module, who, state, phase) => {
                every(who, &|host| self.further_shows((host, module), state, phase))
            }
            Condition::PrimaryServes => {
                let serving: Vec<HostId> =
                    self.plan.setup.mirror_nodes().filter(|host| self.serves(*host)).collect();
                matches!(serving.as_slice(), [host] if self.acks_flow(*host))
            }
            Condition::NobodyServes => {
                !self.plan.setup.nodes().into_iter().any(|host| self.runs(host))
            }
            Condition::BothServe => {
                self.plan.setup.mirror_nodes().filter(|it| self.serves(*it)).count() > 1
            }
            Condition::Runs(who) => every(who, &|host| self.runs(host)),
            Condition::Idle(who) => every(who, &|host| !self.runs(host)),
            Condition::HoldsAddress(who) => every(who, &|h| self.machines[h.index()].os.address),
            Condition::CopiesIdentical => {
                let [one, other] = self.pair();
                (0..self.plan.setup.load.blocks)
                    .all(|block| self.content(one, block) == self.content(other, block))
            }
            Condition::MembersAgree => self.roster.agrees(),
            Condition::InSync => self.plan.setup.mirror_nodes().any(|host| {
                let is_second = |peer| self.shows(peer, State::Second, Some(Phase::Ready));
                self.shows(host, State::Prim, Some(Phase::Ready))
                    && self.roster.peer_of(host).is_some_and(is_second)
            }),
            Condition::Waits(who, word) => every(who, &|host| {
                self.module(host).is_some_and(|module| {
                    module.state == State::Wait
                        && module.wait.as_ref().is_some_and(|reason| word.is_for(reason))
                })
            }),
            Condition::Refused(who) => every(who, &|host| self.control.refused[host.index()]),
            Condition::WriteRefused(who) => {
                every(who, &|host| self.control.wrote[host.index()] == Some(false))
            }
            Condition::ServesIfItMay(who) => {
                every(who, &|host| !self.may_serve(host) || self.holds(Condition::PrimaryServes))
            }
            Condition::SharesWhole => self.shares_whole(),
            Condition::SharesEven => {
                let nodes = self.plan.setup.nodes().into_iter();
                let up = nodes.filter(|host| self.shows(*host, State::Up, Some(Phase::Ready)));
                let shares: Vec<u32> = up.map(|host| self.taken_by(host).len()).collect();
                let (least, most) = (shares.iter().min(), shares.iter().max());
                let spread = most.copied().unwrap_or(0) - least.copied().unwrap_or(0);
                self.shares_whole() && spread <= if shares.len() <= 7 { 1 } else { 2 }
            }
            Condition::Share(who, share) => {
                every(who, &|host| self.taken_by(host).len() == u32::from(share))
            }
            Condition::Connected(who) => every(who, &|host| self.is_connected(host)),
            Condition::NeverStopped(who) => {
                every(who, &|host| self.runs(host) && self.control.app_starts[host.index()] == 1)
            }
        }
    }
}
