//! Finds a node that clients cannot reach although its link is up and its heartbeats arrive over
//! another network.
//!
//! Each node asks the hosts on the network of the virtual IP for a reply, and reports the result in
//! its heartbeats. Silence alone proves nothing, because the whole network may be down. A node is
//! *cut off* only if it gets no reply while another node does.
//!
//! A mirror's node may also reach its peer and nobody else. While it lacks the witness, it also
//! asks the third hosts alone, so that a dead witness or a firewall before it moves nothing.
//!
//! Source: docs/adr/0030-protection-without-staff.md

use std::{net::IpAddr, time::Duration};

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
/// The same for the probes of [`ProbedHosts::Third`].
pub const THIRD_HOSTS_CHECKER: CheckerId = CheckerId(u16::MAX - 1);
/// A primary must have a result before it gives up an unreachable secondary, which takes 3 s.
const PERIOD: Duration = Duration::from_secs(2);
/// How long a node must be cut off. If a network fails or returns for all nodes, they all notice
/// that well within this time.
const LASTING: Duration = Duration::from_secs(10);
/// The verdict changes after this many probes in a row, so a single lost one raises no alarm.
const SILENCES_MIN: u32 = 2;
const OP_BIT: u64 = 1 << 45;
const THIRD_HOSTS_BIT: u64 = 1 << 44;

/// Whose reply a probe accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ProbedHosts {
    Any,
    /// Every host except the nodes.
    Third,
}

/// Sends one kind of probe for one module.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ClientNetworkProbes {
    module: ModuleId,
    virtual_ips: Vec<IpAddr>,
    nodes: Vec<IpAddr>,
    witness: Option<IpAddr>,
    is_needed: bool,
    hosts: ProbedHosts,
    number: u64,
    /// `None` while a probe runs.
    next: Option<Instant>,
}

impl ClientNetworkProbes {
    pub(super) fn new(
        hosts: ProbedHosts,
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
            hosts,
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
        // With one network, the heartbeats themselves reveal a dead interface.
        self.is_needed = (cluster.lans.len() > 1 || self.hosts == ProbedHosts::Third)
            && !self.virtual_ips.is_empty()
            && config.service.mode != ServiceMode::Light;
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.next.filter(|_| self.is_needed)
    }

    fn op(&self) -> OpId {
        let kind = if self.hosts == ProbedHosts::Third { THIRD_HOSTS_BIT } else { 0 };
        OpId(u64::from(self.module.0) << 48 | OP_BIT | kind | self.number)
    }

    pub(super) fn send(&mut self, out: &mut Out<Effect>) {
        let (checker, ignored) = match self.hosts {
            ProbedHosts::Any => (CHECKER, Vec::new()),
            ProbedHosts::Third => (THIRD_HOSTS_CHECKER, self.nodes.clone()),
        };
        let members = self.nodes.iter().copied().chain(self.witness).collect();
        let what = Probe::ClientNetwork { virtual_ips: self.virtual_ips.clone(), members, ignored };
        (self.number, self.next) = (self.number + 1, None);
        out.push(Effect::Probe { op: self.op(), module: self.module, checker, what, limit: None });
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
                Outcome::Probed(Finding::Up) => ClientReach::Replies,
                Outcome::Probed(Finding::Down(_)) => ClientReach::Silence,
                _ => ClientReach::Unknown,
            }
        })
    }
}

/// Compares this node's reach with that of the other nodes.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct ReachComparison {
    pub(super) own: ClientReach,
    /// How many probes in a row have got no reply.
    silences: u32,
    cut_off_since: Option<Instant>,
    /// Since when another node has reported silence, while this one gets replies.
    better_off_since: Option<Instant>,
    /// The result of the last probe of [`ProbedHosts::Third`], while such probes run.
    pub(super) third_hosts: ClientReach,
}

impl ReachComparison {
    pub(super) fn note(&mut self, own: ClientReach) {
        self.silences =
            if own == ClientReach::Silence { self.silences.saturating_add(1) } else { 0 };
        self.own = own;
    }

    pub(super) fn silence(&self) -> Option<ClientSilence> {
        let extent =
            if self.seems_cut_off() { ClientSilence::ThisNode } else { ClientSilence::AllNodes };
        (self.silences >= SILENCES_MIN).then_some(extent)
    }

    /// Describes a repeated silence for the verdict, even if no other node is better off.
    pub(super) fn problem(&self) -> Option<String> {
        self.silence().map(ClientSilence::problem)
    }

    pub(super) fn compare(&mut self, now: Instant, mut others: impl Iterator<Item = ClientReach>) {
        let is_better =
            self.own == ClientReach::Replies && others.any(|it| it == ClientReach::Silence);
        self.better_off_since = is_better.then(|| self.better_off_since.unwrap_or(now));
        let is_worse = self.own == ClientReach::Silence
            && others.any(|it| it == ClientReach::Replies)
            && !mutant::active(Mutant::ClientNetworkIgnored);
        self.cut_off_since = is_worse.then(|| self.cut_off_since.unwrap_or(now));
    }

    pub(super) fn seems_cut_off(&self) -> bool {
        self.cut_off_since.is_some()
    }

    pub(super) fn is_other_cut_off(&self, now: Instant) -> bool {
        self.better_off_since.is_some_and(|since| now >= since + PERIOD * SILENCES_MIN)
    }

    pub(super) fn is_cut_off(&self, now: Instant) -> bool {
        self.cut_off_since.is_some_and(|since| now >= since + LASTING)
    }
}
