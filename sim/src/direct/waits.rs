//! The table of unavoidable waits. In each, a healthy node has every acknowledged write but cannot
//! know that. The table judges by the disks and the network, never by the reason that a node gives.
//!
//! Two files in `scenarios/waits` prove each entry. They look the same to the waiting node, and in
//! one of them a takeover would lose data or make two primaries.
//!
//! Source: docs/user/guarantees.md, "When Havre needs a person"

use havre_core::{
    effect::ModuleRecord,
    generation::{CopyState, Relation, compare},
    probe::Probe,
};

use super::DirectEngine;
use crate::{
    conditions::ScenarioMachines,
    disk::DiskFaults,
    expect::Condition,
    net::{HostId, LinkProtocol},
    oracle::ObservedCluster,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum UnavoidableWait {
    /// Neither the peer nor the witness can vote, so the peer may be running.
    NoVote,
    /// The peer was allowed to continue alone, and cannot resynchronise this node.
    Outdated,
    /// A resync has not finished, and the peer cannot continue it.
    Inconsistent,
    /// With `async="second"`, this node has lost its memory, and the peer cannot resynchronise it.
    NotFlushed,
}

/// Why a mirror's service does not return by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum OutageCause {
    /// No node is healthy, has all data and is reachable by the clients.
    NoFitNode,
    /// A node could serve safely, but Havre does not make it so with this configuration.
    Avoidable,
    #[serde(untagged)]
    Wait(UnavoidableWait),
}

impl DirectEngine<'_> {
    /// Explains a lasting outage.
    pub(super) fn outage_cause(&self) -> OutageCause {
        let fit = HostId::DATA.into_iter().filter(|it| self.could_serve(*it));
        match fit.map(|host| self.unavoidable_wait(host)).collect::<Option<Vec<_>>>().as_deref() {
            None => OutageCause::Avoidable,
            Some([]) => OutageCause::NoFitNode,
            Some([wait, ..]) => OutageCause::Wait(*wait),
        }
    }

    fn is_sound(&self, host: HostId) -> bool {
        self.is_live(host) && self.machines[host.index()].disk.faults == DiskFaults::default()
    }

    fn has_all_data(&self, host: HostId) -> bool {
        let ledger = self.oracle().ledger();
        (0..ledger.block_count()).all(|it| ledger.judge(it, &self.content(host, it)).is_none())
    }

    pub(super) fn could_serve(&self, host: HostId) -> bool {
        self.is_fit(host) && self.has_all_data(host)
    }

    /// Returns whether a fit node could get all data from a peer that only a checker or its
    /// application holds back.
    pub(super) fn could_catch_up(&self, host: HostId) -> bool {
        self.is_fit(host)
            && self.roster.peer_of(host).is_some_and(|peer| {
                self.is_sound(peer)
                    && !(self.has_prerequisites(peer) && self.can_start(peer))
                    && self.net.connects(LinkProtocol::Tcp, host, peer)
                    && self.has_all_data(peer)
            })
    }

    pub(super) fn is_fit(&self, host: HostId) -> bool {
        self.is_sound(host)
            && self.net.connects(LinkProtocol::Tcp, HostId::C, host)
            && self.has_prerequisites(host)
            && self.can_start(host)
    }

    /// Returns whether the nodes' settings differ, and this node does not have a current copy. The
    /// simulator cannot judge that wait, because it does not pass settings on.
    pub(super) fn awaits_settings(&self, host: HostId) -> bool {
        let [one, other] = HostId::DATA.map(|it| self.machines[it.index()].may_run_outsider_config);
        let is_current = |(own, peer): (ModuleRecord, ModuleRecord)| {
            own.lineage.copy == CopyState::Consistent
                && matches!(
                    compare(&own.lineage, &peer.lineage),
                    Relation::LocalNewer | Relation::Same
                )
        };
        // Mirrors that depend on each other can meet on one node only with equal settings.
        one != other
            && (self.has_dependency()
                || !self.record(host).zip(self.record(host.other())).is_some_and(is_current))
    }

    /// Returns whether the application runs only beside a further module.
    pub(super) fn has_dependency(&self) -> bool {
        let is_local = |it: &Probe| matches!(it, Probe::Module { addr, .. } if addr.is_empty());
        self.plan.setup.modules > 1 && self.checkers.iter().any(|it| is_local(&it.probe))
    }

    /// Returns whether the dependency may hold its lease on a peer that this node cannot ask for
    /// it. That peer does not know whether this node could do better.
    pub(super) fn awaits_unheard_dependency(&self, host: HostId) -> bool {
        let hears = |from, to| (0..self.plan.setup.nets).any(|net| self.net.is_open(net, from, to));
        let peer = host.other();
        self.has_dependency() && self.is_live(peer) && !(hears(host, peer) && hears(peer, host))
    }

    /// Returns whether a node acknowledges writes without its dead peer, and so needs no vote to
    /// continue.
    pub(super) fn is_last_man(&self, host: HostId) -> bool {
        let last_ack = self.oracle().ledger().last_ack();
        self.roster.peer_of(host).is_some_and(|it| !self.machines[it.index()].powered)
            && self.holds(Condition::PrimaryServes)
            && self.application_works(host)
            && self.module(host).is_some_and(|it| !it.peers[0].alive && !it.lineage.peer_in_sync)
            && last_ack.is_some_and(|(at, on)| {
                on == host && self.now.since(at) < self.plan.setup.timeout / 2
            })
    }

    pub(super) fn unavoidable_wait(&self, host: HostId) -> Option<UnavoidableWait> {
        let peer = self.roster.peer_of(host);
        let reaches =
            |protocol, other| self.is_sound(other) && self.net.connects(protocol, host, other);
        let hears = |from, to| (0..self.plan.setup.nets).any(|net| self.net.is_open(net, from, to));
        let peer_votes =
            peer.is_some_and(|it| self.is_sound(it) && hears(host, it) && hears(it, host));
        // The successor of a silent witness cannot vote while the peer may still use the old one.
        let witness = self.roster.witness_for(host);
        let record = witness.and_then(|it| self.record_of_witness(it));
        let is_uninformed = record.is_none_or(|it| it.generation.is_none())
            && self.record(host).is_some_and(|it| !it.was_primary);
        let is_unknown = peer.is_some_and(|it| self.roster.lacks_newest(it));
        let witness_votes = (reaches(LinkProtocol::Udp, HostId::W)
            || !(is_uninformed || is_unknown))
            && witness.is_some_and(|it| reaches(LinkProtocol::Udp, it));
        // A working witness must not be given up for one that a node has never heard.
        let predecessor_votes =
            self.roster.has_unheard_witness() && reaches(LinkProtocol::Udp, HostId::W);
        if !peer_votes && !witness_votes && !predecessor_votes {
            return Some(UnavoidableWait::NoVote);
        }
        if peer.is_some_and(|it| reaches(LinkProtocol::Tcp, it)) {
            return None;
        }
        let (id, lineage) = (self.roster.id_of(host)?, self.record(host)?.lineage);
        let is_left_out = self.witness_record().is_some_and(|record| {
            !record.in_sync.contains(&id) && record.generation.is_some_and(|it| !lineage.knows(it))
        });
        match lineage.copy {
            CopyState::Blank | CopyState::Inconsistent => Some(UnavoidableWait::Inconsistent),
            CopyState::Outdated => Some(UnavoidableWait::Outdated),
            CopyState::NotFlushed => Some(UnavoidableWait::NotFlushed),
            CopyState::Consistent => is_left_out.then_some(UnavoidableWait::Outdated),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{run::RunOptions, scenario::Scenario};

    /// Returns what node b can know at the end of a scenario, and whether a takeover would do harm.
    fn outcome(name: &str, entry: UnavoidableWait, seed: u64) -> (String, bool) {
        let path = format!("{}/../scenarios/waits/{name}.toml", env!("CARGO_MANIFEST_DIR"));
        let source = std::fs::read_to_string(path).expect("each entry has two scenarios");
        let plan = Scenario::parse(name, &source).expect("it is valid").plan;
        let mut direct = DirectEngine::new(&plan, seed, RunOptions::default());
        direct.begin();
        while !direct.ended && direct.step() {}
        assert_eq!(direct.oracle().violations(), [], "{name}");
        assert_eq!(direct.unavoidable_wait(HostId::B), Some(entry), "{name}");
        let witness = direct.witness_record().filter(|_| entry != UnavoidableWait::NoVote);
        let known = (
            direct.record(HostId::B).map(|it| it.lineage),
            direct.module(HostId::B).map(|it| it.peers),
            witness.map(|it| (it.generation, it.in_sync)),
        );
        (format!("{known:?}"), direct.primary().is_some() || !direct.has_all_data(HostId::B))
    }

    #[test]
    fn in_each_wait_a_harmless_and_a_harmful_takeover_look_the_same() {
        for (entry, name) in [
            (UnavoidableWait::NoVote, "no-vote"),
            (UnavoidableWait::NoVote, "no-vote-of-new-witness"),
            (UnavoidableWait::NoVote, "no-vote-before-the-change"),
            (UnavoidableWait::NoVote, "no-vote-after-a-reboot"),
            (UnavoidableWait::NoVote, "no-vote-of-a-broken-disk"),
            (UnavoidableWait::Outdated, "outdated"),
            (UnavoidableWait::Inconsistent, "inconsistent"),
            (UnavoidableWait::NotFlushed, "not-flushed"),
        ] {
            let is_proof = |seed| {
                let [one, other] =
                    ["harmless", "harmful"].map(|it| outcome(&format!("{name}-{it}"), entry, seed));
                one.0 == other.0 && !one.1 && other.1
            };
            assert!((1..=20).any(is_proof), "{name}");
        }
    }
}
