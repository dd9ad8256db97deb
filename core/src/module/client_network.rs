//! Finds a node that clients cannot reach although its link is up and its heartbeats arrive over
//! another network.
//!
//! Each node asks the hosts on the network of the virtual IP for a reply, and reports the result in
//! its heartbeats. Silence alone proves nothing, because the whole network may be down. A node is
//! *cut off* only if it reaches less than another node does.
//!
//! A node may also reach other nodes, and no *third host*. The heartbeats name one such host, so
//! that all nodes ask the same.
//!
//! Source: docs/adr/0030-protection-without-staff.md

use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::NumberedModule;
use crate::{
    config::{cluster::ClusterConfig, module::ServiceMode},
    effect::{Effect, Outcome},
    ids::{CheckerId, ModuleId, OpId},
    machine::Out,
    mutant::{self, Mutant},
    probe::{Finding, Probe},
    status::ClientSilence,
    time::Instant,
    wire::message::ClientReach,
};

/// The probes use this id, which no configured checker has.
pub const CHECKER: CheckerId = CheckerId(u16::MAX);
/// A primary must have a result before it gives up an unreachable secondary, which takes 3 s.
const PERIOD: Duration = Duration::from_secs(2);
/// How long a node must be cut off. If a network fails or returns for all nodes, they all notice
/// that well within this time.
const LASTING: Duration = Duration::from_secs(10);
/// The verdict changes after this many probes in a row, so a single lost one raises no alarm.
const SILENCES_MIN: u32 = 2;
/// Short cuts add up, until this much time has passed without one.
const STEADY: Duration = Duration::from_secs(30);
const OP_BIT: u64 = 1 << 45;

/// Sends the probes of one module.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ClientNetworkProbes {
    module: ModuleId,
    virtual_ips: Vec<IpAddr>,
    nodes: Vec<IpAddr>,
    witness: Option<IpAddr>,
    is_needed: bool,
    has_one_network: bool,
    number: u64,
    /// `None` while a probe runs.
    next: Option<Instant>,
}

impl ClientNetworkProbes {
    pub(super) fn new(
        module: NumberedModule<'_>,
        cluster: &ClusterConfig,
        last_number: u64,
        now: Instant,
    ) -> Self {
        let mut probes = Self {
            module: module.id,
            virtual_ips: Vec::new(),
            nodes: Vec::new(),
            witness: None,
            is_needed: false,
            has_one_network: false,
            number: last_number,
            next: Some(now),
        };
        probes.configure(module, cluster);
        probes
    }

    pub(super) fn configure(&mut self, module: NumberedModule<'_>, cluster: &ClusterConfig) {
        let config = &module.setup.config;
        let virtual_ips = config.interfaces.iter().flat_map(|it| &it.addresses).map(|it| it.addr);
        self.virtual_ips = Vec::from_iter(virtual_ips);
        let nodes = cluster.lans.iter().flat_map(|lan| &lan.nodes);
        self.nodes = nodes.filter_map(|node| node.addr.parse().ok()).collect();
        self.witness = cluster.witness.as_ref().and_then(|witness| witness.addr.parse().ok());
        self.has_one_network = cluster.lans.len() == 1;
        self.is_needed = !self.virtual_ips.is_empty() && config.service.mode != ServiceMode::Light;
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.next.filter(|_| self.is_needed)
    }

    fn op(&self) -> OpId {
        OpId(u64::from(self.module.0) << 48 | OP_BIT | self.number)
    }

    pub(super) fn send(&mut self, comparison: &ReachComparison, out: &mut Out<Effect>) {
        let what = Probe::ClientNetwork {
            virtual_ips: self.virtual_ips.clone(),
            nodes: self.nodes.clone(),
            witness: self.witness,
            third_hosts: [comparison.replier, comparison.named].into_iter().flatten().collect(),
        };
        (self.number, self.next) = (self.number + 1, None);
        let (op, module) = (self.op(), self.module);
        out.push(Effect::Probe { op, module, checker: CHECKER, what, limit: None });
    }

    /// Returns `None` if `op` is another operation.
    pub(super) fn completed(
        &mut self,
        now: Instant,
        op: OpId,
        outcome: &Outcome,
    ) -> Option<ClientReach> {
        (op == self.op()).then(|| {
            self.next = Some(now + PERIOD);
            match outcome {
                Outcome::Probed(Finding::Replier(host)) => ClientReach::Replies(*host),
                Outcome::Probed(Finding::Up) => ClientReach::OnlyNodes(None),
                // With one network, the heartbeats themselves reveal a dead interface.
                Outcome::Probed(Finding::Down(_)) if !self.has_one_network => ClientReach::Silence,
                _ => ClientReach::Unknown,
            }
        })
    }
}

/// The cuts that have followed each other within [`STEADY`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct RecentCuts {
    total: Duration,
    last_end: Instant,
    /// Whether several of them add up to [`LASTING`].
    are_grave: bool,
}

/// Compares this node's reach with that of the other nodes.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct ReachComparison {
    pub(super) own: ClientReach,
    /// The third host that has last replied to this node.
    replier: Option<Ipv4Addr>,
    /// The third host that another node names.
    named: Option<Ipv4Addr>,
    /// How many probes in a row have got no reply.
    silences: u32,
    /// How many probes have ended since `cut_off_since`.
    probes_while_cut_off: u32,
    cut_off_since: Option<Instant>,
    recent_cuts: Option<RecentCuts>,
    /// From when on a node that reaches less than this one counts as cut off.
    other_is_cut_off_at: Option<Instant>,
}

impl ReachComparison {
    pub(super) fn note(&mut self, own: ClientReach) {
        self.silences =
            if own == ClientReach::Silence { self.silences.saturating_add(1) } else { 0 };
        self.replier = own.third_host().or(self.replier);
        self.own = match own {
            ClientReach::OnlyNodes(_) => ClientReach::OnlyNodes(self.replier),
            other => other,
        };
        if self.cut_off_since.is_some() && !matches!(own, ClientReach::Replies(_)) {
            self.probes_while_cut_off = self.probes_while_cut_off.saturating_add(1);
        }
    }

    pub(super) fn silence(&self) -> Option<ClientSilence> {
        if self.silences >= SILENCES_MIN && !self.seems_cut_off() {
            return Some(ClientSilence::AllNodes);
        }
        let is_sure = self.silences.max(self.probes_while_cut_off) >= SILENCES_MIN;
        is_sure.then_some(ClientSilence::ThisNode)
    }

    /// Describes a repeated silence for the verdict, even if no other node is better off.
    pub(super) fn problem(&self) -> Option<String> {
        let unsteady = self.is_unsteady().then(|| self.handicap());
        self.silence().map(ClientSilence::problem).or(unsteady)
    }

    /// Describes why this node [seems cut off](Self::seems_cut_off).
    pub(super) fn handicap(&self) -> String {
        if self.cut_off_since.is_some() {
            return ClientSilence::ThisNode.problem();
        }
        "this node keeps losing the network of the virtual IP, although another node does not; \
         check the cable, the network interface and its switch port"
            .to_owned()
    }

    pub(super) fn compare(&mut self, now: Instant, others: impl Iterator<Item = ClientReach>) {
        let others = Vec::from_iter(others);
        let replying = others.iter().filter(|it| matches!(it, ClientReach::Replies(_)));
        self.named = replying.chain(&others).find_map(|it| it.third_host());

        let worse = others.iter().find(|it| self.own.exceeds(**it));
        self.other_is_cut_off_at = worse.map(|it| {
            // That node may not have asked the host that this node names yet.
            let probes = SILENCES_MIN + if *it == ClientReach::Silence { 0 } else { SILENCES_MIN };
            self.other_is_cut_off_at.unwrap_or(now + PERIOD * probes)
        });

        let is_worse = others.iter().any(|it| it.exceeds(self.own))
            && !mutant::active(Mutant::ClientNetworkIgnored);
        if is_worse {
            self.cut_off_since.get_or_insert(now);
            return;
        }
        self.end_cut(now);
        // An outage of the whole network hits the nodes at slightly different times.
        let is_another_well = others.iter().any(|it| !self.own.exceeds(*it) && it.is_heard());
        self.recent_cuts.take_if(|cuts| !is_another_well || now >= cuts.last_end + STEADY);
    }

    fn end_cut(&mut self, now: Instant) {
        let probes = std::mem::take(&mut self.probes_while_cut_off);
        // A single lost probe is no cut.
        let Some(since) = self.cut_off_since.take().filter(|_| probes > 0) else { return };
        let earlier = self.recent_cuts.map(|it| it.total);
        let total = earlier.unwrap_or_default() + (now - since);
        let are_grave = earlier.is_some() && total >= LASTING;
        self.recent_cuts = Some(RecentCuts { total, last_end: now, are_grave });
    }

    /// Returns whether this node is cut off again and again, even if it is not at this moment.
    pub(super) fn is_unsteady(&self) -> bool {
        self.recent_cuts.is_some_and(|it| it.are_grave)
    }

    pub(super) fn seems_cut_off(&self) -> bool {
        self.cut_off_since.is_some() || self.is_unsteady()
    }

    pub(super) fn is_other_cut_off(&self, now: Instant) -> bool {
        self.other_is_cut_off_at.is_some_and(|at| now >= at)
    }

    pub(super) fn is_cut_off(&self, now: Instant) -> bool {
        self.cut_off_since.is_some_and(|since| now >= since + LASTING) || self.is_unsteady()
    }
}
