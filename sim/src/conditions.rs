//! What the selectors and conditions of a scenario mean. The simulator and both laboratories only
//! report the state of single machines, so that one file cannot have two meanings.

use std::time::Duration;

use havre_core::{
    members::{BucketSet, buckets},
    status::{ModuleStatus, Phase, State},
};

use crate::{
    expect::{Condition, Property},
    net::HostId,
    plan::{ClusterSetup, PlanAction, Selector},
};

/// The result so far of an `expect` or `hold` step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckResult {
    Open,
    Met,
    Failed(Property, String),
}

/// The machines on which a scenario runs.
pub trait ScenarioMachines {
    fn setup(&self) -> &ClusterSetup;
    /// Returns what the node reports about the first module.
    fn status(&self, node: HostId) -> Option<ModuleStatus>;
    /// Returns whether the application is starting or running, on a machine that is not frozen.
    fn runs(&self, node: HostId) -> bool;
    fn holds_address(&self, node: HostId) -> bool;
    /// Returns whether the client has lately had a reply from this node, or asks for none.
    fn acknowledges(&self, node: HostId) -> bool;
    fn has_identical_copies(&self) -> bool;
    /// Evaluates a condition that does not follow from the other methods. Machines that cannot
    /// observe such a condition must refuse the scenario before it begins.
    fn holds_on(&self, node: HostId, condition: Condition) -> bool;

    fn shown(&self, node: HostId) -> Option<(State, Phase)> {
        self.status(node).map(|it| (it.state, it.phase))
    }

    /// Returns the buckets in which a node of a farm accepts new clients.
    fn buckets(&self, _node: HostId) -> BucketSet {
        BucketSet::EMPTY
    }

    /// Returns the nodes on which the module is placed. The defaults of this method and the next
    /// four describe a cluster whose members never change.
    fn placed(&self) -> Vec<HostId> {
        self.setup().nodes()
    }

    fn peer_of(&self, node: HostId) -> Option<HostId> {
        Some(node.other())
    }

    fn spares(&self) -> Vec<HostId> {
        Vec::new()
    }

    fn current_witness(&self) -> Option<HostId> {
        Some(HostId::W)
    }

    fn members_agree(&self) -> bool {
        true
    }

    fn shows(&self, node: HostId, state: State, phase: Option<Phase>) -> bool {
        self.shown(node).is_some_and(|it| it.0 == state && phase.is_none_or(|phase| phase == it.1))
    }

    /// Returns the first node whose application is starting or running.
    fn primary(&self) -> Option<HostId> {
        self.setup().nodes().into_iter().find(|node| self.runs(*node))
    }

    fn serves(&self, node: HostId) -> bool {
        self.runs(node)
            && self.holds_address(node)
            && matches!(self.shown(node), Some((State::Prim | State::Alone, Phase::Ready)))
    }

    /// Returns the hosts that `selector` matches now, except those in `not` (the other side of a
    /// link). If the selector names a single host, that host is always returned.
    fn hosts(&self, selector: Selector, not: &[HostId]) -> Vec<HostId> {
        let everybody = || self.setup().everybody().into_iter();
        let is_syncing = |it: &HostId| self.shows(*it, State::Second, Some(Phase::Transient));
        let mut hosts = match selector {
            Selector::Host(host) => return vec![host],
            Selector::Group(bits) => everybody().filter(|it| bits >> it.0 & 1 == 1).collect(),
            Selector::Primary => Vec::from_iter(self.primary()),
            Selector::Secondary => Vec::from_iter(self.primary().and_then(|it| self.peer_of(it))),
            Selector::Spare => self.spares(),
            Selector::CurrentWitness => Vec::from_iter(self.current_witness()),
            Selector::SyncTarget => self.setup().mirror_nodes().filter(is_syncing).collect(),
            Selector::Others => everybody().filter(|host| *host != HostId::C).collect(),
            Selector::Nodes => self.placed(),
            Selector::All => everybody().collect(),
        };
        hosts.retain(|host| !not.contains(host));
        hosts
    }

    /// Returns each sender and receiver between two groups, and with `both` also the reverse.
    fn pairs(&self, from: Selector, to: Selector, both: bool) -> Vec<(HostId, HostId)> {
        let senders = self.hosts(from, &[]);
        let receivers = self.hosts(to, &senders);
        let mut pairs = Vec::new();
        for from in senders {
            for to in receivers.iter().copied().filter(|to| *to != from) {
                pairs.push((from, to));
                pairs.extend(both.then_some((to, from)));
            }
        }
        pairs
    }

    /// Returns whether `condition` holds now.
    fn holds(&self, condition: Condition) -> bool {
        let nodes = self.setup().nodes();
        let every = |who: Selector, test: &dyn Fn(HostId) -> bool| {
            let mut hosts = self.hosts(who, &[]);
            hosts.retain(|host| nodes.contains(host));
            !hosts.is_empty() && hosts.into_iter().all(test)
        };
        let serving = || Vec::from_iter(nodes.iter().copied().filter(|it| self.serves(*it)));
        let is_ready = |node, state| self.shows(node, state, Some(Phase::Ready));
        let warns = |node| Some(self.status(node)?.safeguards?.address_problem.is_some());
        match condition {
            Condition::State(who, state, phase) => every(who, &|it| self.shows(it, state, phase)),
            Condition::PrimaryServes => matches!(serving()[..], [it] if self.acknowledges(it)),
            Condition::NobodyServes => self.primary().is_none(),
            Condition::BothServe => serving().len() > 1,
            Condition::Runs(who) => every(who, &|node| self.runs(node)),
            Condition::Idle(who) => every(who, &|node| !self.runs(node)),
            Condition::HoldsAddress(who) => every(who, &|node| self.holds_address(node)),
            Condition::Warns(who) => every(who, &|node| warns(node) == Some(true)),
            Condition::DoesNotWarn(who) => every(who, &|node| warns(node) == Some(false)),
            Condition::CopiesIdentical => self.has_identical_copies(),
            Condition::MembersAgree => self.members_agree(),
            Condition::InSync => nodes.iter().any(|node| {
                is_ready(*node, State::Prim)
                    && self.peer_of(*node).is_some_and(|peer| is_ready(peer, State::Second))
            }),
            Condition::Waits(who, word) => every(who, &|node| {
                let status = self.status(node).filter(|it| it.state == State::Wait);
                status.and_then(|it| it.wait).is_some_and(|reason| word.is_for(&reason))
            }),
            Condition::SharesWhole => {
                let taken = Vec::from_iter(nodes.iter().map(|node| self.buckets(*node)));
                buckets().all(|bucket| taken.iter().filter(|it| it.contains(bucket)).count() == 1)
            }
            Condition::SharesEven => {
                let up = nodes.iter().filter(|node| is_ready(**node, State::Up));
                let shares = Vec::from_iter(up.map(|node| self.buckets(*node).len()));
                let spread = shares.iter().max().unwrap_or(&0) - shares.iter().min().unwrap_or(&0);
                self.holds(Condition::SharesWhole)
                    && spread <= if shares.len() <= 7 { 1 } else { 2 }
            }
            Condition::Share(who, share) => {
                every(who, &|node| self.buckets(node).len() == u32::from(share))
            }
            Condition::FurtherState(_, who, ..)
            | Condition::Refused(who)
            | Condition::WriteRefused(who)
            | Condition::ServesIfItMay(who)
            | Condition::Connected(who)
            | Condition::NeverStopped(who) => every(who, &|node| self.holds_on(node, condition)),
        }
    }

    /// Evaluates an `expect` or `hold` step that began `waited` ago.
    fn check(&self, action: &PlanAction, waited: Duration) -> CheckResult {
        match (action, action.conditions().iter().find(|it| !self.holds(**it))) {
            (PlanAction::Hold { span, .. }, None) if waited < *span => CheckResult::Open,
            (_, None) => CheckResult::Met,
            (PlanAction::Expect { within, .. }, _) if waited < *within => CheckResult::Open,
            (PlanAction::Expect { within, property, .. }, Some(wrong)) => {
                CheckResult::Failed(*property, format!("`{wrong}` is not true after {within:?}"))
            }
            (_, Some(wrong)) => {
                CheckResult::Failed(Property::Expected, format!("`{wrong}` did not last"))
            }
        }
    }
}
