//! Finds a node that clients cannot reach although its link is up and its heartbeats arrive over
//! another network.
//!
//! Each node asks the hosts on the network of the virtual IP for a reply, and reports the result in
//! its heartbeats. Silence alone proves nothing, because the whole network may be down. A node is
//! *cut off* only if it reaches less than another node does.
//!
//! A node may also reach other members, and no *third host*. The heartbeats name one such host, so
//! that all nodes ask the same. Nodes that reach equally much [compare their
//! paths](super::client_paths).
//!
//! Source: docs/adr/0030-protection-without-staff.md

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{
    NumberedModule,
    client_blame::ClientBlame,
    client_paths::{PathComparison, PathDeficit},
};
use crate::{
    config::{
        checker::CheckerKind,
        cluster::ClusterConfig,
        module::{ModuleConfig, RuleProtocol, ServiceMode},
    },
    effect::{Effect, ModuleCommand, Outcome},
    event::Actor,
    ids::{CheckerId, ModuleId, NodeId, OpId},
    machine::Out,
    mutant::{self, Mutant},
    probe::{AskedHosts, AskedPaths, Finding, Probe, Repliers, ReplyDelay},
    status::{ClientSilence, Phase, State},
    time::Instant,
    wire::message::{ClientReach, LinkQuality, ReachExtent},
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
/// The same for a client's gateway, which misses many probes on a link that is only lossy.
const GATEWAY_SILENCES_MIN: u64 = 5;
/// Short cuts add up, until this much time has passed without one.
const STEADY: Duration = Duration::from_secs(30);
/// The verdict changes if the last [`u16::BITS`] probes have lost everybody, or the partner, this
/// many times.
const LOSSES_MIN: [u32; 2] = [2, 3];
/// It changes back after this much time without one.
const RECOVERY: Duration = Duration::from_secs(12);
/// A link is lossy if so many of the last [`u16::BITS`] probes have got a late reply, and so many
/// no prompt one. It is lossless after [`u32::BITS`] prompt ones, so a shared loss moves nothing.
const LOSSY_MIN: (u32, u32) = (2, 6);
const PORTS_MAX: usize = 4;
const OP_BIT: u64 = 1 << 45;
const UNSTEADY: &str = "this node keeps losing the network of the virtual IP, although another \
                        node does not; check the cable, the network interface and its switch port";

/// The nodes that concern a probe.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProbedNodes {
    /// The node that this one depends on: its peer, or a leader that forwards.
    pub(super) partner: Option<NodeId>,
    /// The node at whose ports this one knocks.
    pub(super) knocked: Option<NodeId>,
}

/// Returns the ports of the virtual IPs that the checkers or a farm's rules name.
fn configured_ports(config: &ModuleConfig, virtual_ips: &[IpAddr]) -> Vec<u16> {
    let checked = config.checks.checkers.iter().filter_map(|it| match &it.kind {
        CheckerKind::Tcp(to) if virtual_ips.contains(&to.addr.parse().ok()?) => Some(to.port),
        _ => None,
    });
    let rules = config.farm.iter().flat_map(|it| &it.groups).flat_map(|it| &it.rules);
    let shared = rules.filter(|it| it.protocol == RuleProtocol::Tcp).filter_map(|it| it.port);
    BTreeSet::from_iter(checked.chain(shared)).into_iter().take(PORTS_MAX).collect()
}

/// Sends the probes of one module.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ClientNetworkProbes {
    module: ModuleId,
    virtual_ips: Vec<IpAddr>,
    ports: Vec<u16>,
    nodes: Vec<(NodeId, IpAddr)>,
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
            ports: Vec::new(),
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
        self.ports = configured_ports(config, &self.virtual_ips);
        let nodes = cluster.lans.iter().flat_map(|lan| &lan.nodes);
        self.nodes = nodes.filter_map(|it| Some((it.node, it.addr.parse().ok()?))).collect();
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

    pub(super) fn send(
        &mut self,
        comparison: &ReachComparison,
        ProbedNodes { partner, knocked }: ProbedNodes,
        out: &mut Out<Effect>,
    ) {
        let of_partner = self.nodes.iter().filter(|(node, _)| Some(*node) == partner);
        let third_hosts = [comparison.own.third_host, comparison.named];
        let (learnt, guessed_port) = comparison.paths.ports(comparison.own.paths);
        let paths = AskedPaths {
            ports: if self.ports.is_empty() { Vec::from_iter(learnt) } else { self.ports.clone() },
            guessed_port,
            knocked: self.nodes.iter().copied().filter(|it| Some(it.0) == knocked).collect(),
            ..comparison.paths.asked()
        };
        let what = Probe::ClientNetwork(Box::new(AskedHosts {
            virtual_ips: self.virtual_ips.clone(),
            nodes: self.nodes.iter().map(|(_, addr)| *addr).collect(),
            partner: of_partner.map(|(_, addr)| *addr).collect(),
            witness: self.witness,
            third_hosts: third_hosts.into_iter().flatten().collect(),
            paths,
        }));
        (self.number, self.next) = (self.number + 1, None);
        let (op, module) = (self.op(), self.module);
        out.push(Effect::Probe { op, module, checker: CHECKER, what, limit: None });
    }

    pub(super) fn owns(&self, op: OpId) -> bool {
        op == self.op()
    }

    pub(super) fn completed(&mut self, now: Instant, outcome: &Outcome) -> ProbedReach {
        self.next = Some(now + PERIOD);
        let Outcome::Probed(Finding::Repliers(repliers)) = *outcome else {
            return ProbedReach::default();
        };
        let lacks_third_hosts = repliers.expects_gateway && repliers.third_host.is_none();
        if !self.has_one_network {
            return ProbedReach { repliers: Some(repliers), lacks_third_hosts };
        }
        // With one network, the heartbeats themselves reveal a lost node.
        let has_all_nodes = repliers.has_node && !repliers.lacks_partner;
        let repliers = (has_all_nodes || repliers.third_host.is_some())
            .then_some(Repliers { lacks_partner: false, ..repliers });
        ProbedReach { repliers, lacks_third_hosts }
    }
}

/// The result of one probe.
#[derive(Debug, Clone, Copy, Default)]
pub struct ProbedReach {
    /// `None` if the probe shows nothing that the nodes could compare.
    repliers: Option<Repliers>,
    /// Whether no third host has replied, although the network has a gateway.
    lacks_third_hosts: bool,
}

/// A time in which this node is worse off than another.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct CurrentCut {
    since: Instant,
    /// How many probes have ended since then.
    probes: u32,
    /// What the other node reaches.
    rival: Option<ReachExtent>,
}

/// The cuts that have followed each other within [`STEADY`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct RecentCuts {
    total: Duration,
    last_end: Instant,
    rival: Option<ReachExtent>,
    /// Whether several of them add up to [`LASTING`].
    are_grave: bool,
}

/// Compares this node's reach with that of the other nodes.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct ReachComparison {
    pub(super) own: ClientReach,
    pub(super) lacks_partner: bool,
    /// The third host that another node names.
    named: Option<Ipv4Addr>,
    /// How many probes in a row have got no reply.
    silences: u32,
    /// The same for third hosts, on a network that has a gateway.
    gateway_silences: u32,
    /// The same for the gateway to a client.
    client_gateway_silences: u64,
    /// Has a bit for each recent probe that has missed everybody, and the same for the partner.
    losses: [u16; 2],
    /// The time of the last of too many losses.
    lossy_at: Option<Instant>,
    /// Has a bit for each recent probe whose third host or gateway has replied late.
    late_replies: u16,
    /// Has a bit for each recent probe whose third host and gateway have replied at once.
    prompt_replies: u32,
    probes: u32,
    has_lossless_rival: bool,
    is_alone: bool,
    paths: PathComparison,
    cut: Option<CurrentCut>,
    recent_cuts: Option<RecentCuts>,
    /// What another node reached during a lasting cut, until this node reaches as much. The cut has
    /// not ended just because that node or its third hosts are gone.
    lacked: Option<ReachExtent>,
    /// Whether this node has ever reached as much as another.
    has_kept_up: bool,
    /// From when on a node that reaches less than this one counts as cut off.
    other_is_cut_off_at: Option<Instant>,
}

impl ReachComparison {
    pub(super) fn note(&mut self, now: Instant, shown: (State, Phase), reach: ProbedReach) {
        self.paths.note_state(now, shown);
        let ProbedReach { repliers, lacks_third_hosts } = reach;
        let third_host = repliers.and_then(|it| it.third_host).or(self.own.third_host);
        self.own = ClientReach { extent: repliers.map(Repliers::extent), third_host, ..self.own };
        self.note_delay(repliers.map_or(ReplyDelay::Silent, Repliers::worst_delay));
        self.paths.note(now, &mut self.own.paths, repliers.unwrap_or_default().paths);
        self.note_gateway(now, repliers.and_then(|it| it.paths.gateway));
        self.lacks_partner = repliers.is_some_and(|it| it.lacks_partner);
        self.lacked.take_if(|lacked| self.own.extent >= Some(*lacked));
        let is_silent = self.own.extent == Some(ReachExtent::Nobody);
        self.silences = if is_silent { self.silences.saturating_add(1) } else { 0 };
        self.gateway_silences =
            if lacks_third_hosts { self.gateway_silences.saturating_add(1) } else { 0 };
        let are_lost = [is_silent, self.lacks_partner];
        for ((bits, is_lost), min) in self.losses.iter_mut().zip(are_lost).zip(LOSSES_MIN) {
            *bits = *bits << 1 | u16::from(is_lost);
            if is_lost && (*bits & !(*bits >> 1)).count_ones() >= min {
                self.lossy_at = Some(now);
            }
        }
        if let Some(cut) = &mut self.cut {
            cut.probes = cut.probes.saturating_add(1);
        }
    }

    fn note_delay(&mut self, delay: ReplyDelay) {
        self.late_replies = self.late_replies << 1 | u16::from(delay == ReplyDelay::Late);
        self.prompt_replies = self.prompt_replies << 1 | u32::from(delay == ReplyDelay::Prompt);
        self.probes = self.probes.saturating_add(1);
        let missed = self.probes.min(u16::BITS) - (self.prompt_replies as u16).count_ones();
        self.own.link = match self.late_replies.count_ones() {
            late if late >= LOSSY_MIN.0 && missed >= LOSSY_MIN.1 => LinkQuality::Lossy,
            1.. if self.own.link == LinkQuality::Lossy => LinkQuality::Lossy,
            // A reply is late only if the second request gets through, which may be rare.
            0 if self.own.link == LinkQuality::Lossy
                && (LOSSY_MIN.1..u16::BITS).contains(&missed) =>
            {
                LinkQuality::Lossy
            }
            _ if self.prompt_replies == u32::MAX => LinkQuality::Lossless,
            _ => LinkQuality::Unclear,
        };
    }

    /// A gateway that fails all nodes alike moves nothing, but the verdict must tell of it.
    fn note_gateway(&mut self, now: Instant, delay: Option<ReplyDelay>) {
        let is_silent = delay == Some(ReplyDelay::Silent);
        self.client_gateway_silences = if is_silent { self.client_gateway_silences + 1 } else { 0 };
        if self.own.link == LinkQuality::Lossy && delay > Some(ReplyDelay::Prompt) {
            self.lossy_at = Some(now);
            self.paths.blame.excuse_lost_replies();
        }
    }

    pub(super) fn silence(&self) -> Option<ClientSilence> {
        let is_silent = self.silences >= SILENCES_MIN;
        let lacks_gateway = self.gateway_silences >= SILENCES_MIN
            || self.client_gateway_silences >= GATEWAY_SILENCES_MIN;
        match self.cut {
            // Some clients get through for as long as some replies do.
            _ if self.own.link == LinkQuality::Lossy && self.late_replies as u8 != 0 => None,
            _ if self.lacked.is_some() => Some(ClientSilence::ThisNode),
            None if self.paths.serves_nobody() => Some(ClientSilence::Blocked),
            None if self.is_alone && lacks_gateway => Some(ClientSilence::Gateway),
            None => is_silent.then_some(ClientSilence::AllNodes),
            Some(cut) => (cut.rival > self.own.extent && (is_silent || cut.probes >= SILENCES_MIN))
                .then_some(ClientSilence::ThisNode),
        }
    }

    /// Describes a repeated silence for the verdict, even if no other node is better off.
    pub(super) fn problem(&self) -> Option<String> {
        let is_sure = self.is_unsteady() || self.cut.is_some_and(|it| it.probes >= SILENCES_MIN);
        let lossy = "the network of the virtual IP keeps losing packets; check the nodes' cables \
                     and the switches";
        let dead = "the gateway to the clients does not reply; check the router and the switches";
        let other = (self.paths.problem().map(PathDeficit::problem))
            .or(self.lossy_at.map(|_| lossy))
            .or((self.client_gateway_silences >= GATEWAY_SILENCES_MIN).then_some(dead));
        (self.silence().map(ClientSilence::problem))
            .or_else(|| is_sure.then(|| self.handicap()))
            .or_else(|| other.map(str::to_owned))
    }

    /// Describes why this node [seems cut off](Self::seems_cut_off).
    pub(super) fn handicap(&self) -> String {
        let text = match self.cut {
            _ if self.own.link == LinkQuality::Lossy && self.has_lossless_rival => UNSTEADY,
            Some(cut) if cut.rival > self.own.extent => return ClientSilence::ThisNode.problem(),
            _ if self.lacked.is_some() => return ClientSilence::ThisNode.problem(),
            _ if let Some(deficit) = self.paths.handicap(self.lacks_partner) => deficit.problem(),
            _ if self.is_unsteady() => UNSTEADY,
            _ => {
                "the leader cannot forward clients to this node on the network of the virtual IP; \
                 check the switches between them, and switch port isolation off"
            }
        };
        text.to_owned()
    }

    /// `others` includes the nodes that do not serve.
    pub(super) fn hear_knocks(
        &mut self,
        now: Instant,
        node: NodeId,
        others: impl Iterator<Item = ClientReach>,
    ) {
        self.paths.hear_knocks(now, &mut self.own.paths, node, others);
    }

    /// An administrator may have repaired what this node cannot see.
    pub(super) fn obey(&mut self, command: ModuleCommand, by: &Actor) {
        let starts = matches!(command, ModuleCommand::Start | ModuleCommand::StopStart);
        if starts && *by == Actor::Administrator {
            self.paths.blame = ClientBlame::default();
        }
    }

    /// `forwarder` is the reach of the partner, if all clients come through that node.
    pub(super) fn compare(
        &mut self,
        now: Instant,
        others: impl Iterator<Item = ClientReach>,
        forwarder: Option<ClientReach>,
    ) {
        let others = Vec::from_iter(others);
        self.lossy_at.take_if(|at| now >= *at + RECOVERY);
        self.is_alone = others.is_empty();
        // One late reply makes a link unclear for a minute, but no worse than a lossy one.
        let stays_worse = self.has_lossless_rival && self.own.link == LinkQuality::Lossy;
        self.has_lossless_rival = others.iter().any(|it| {
            it.link == LinkQuality::Lossless || stays_worse && it.link == LinkQuality::Unclear
        });
        self.paths.compare(now, self.own, &others);
        let best = others.iter().max_by_key(|it| (it.extent, it.third_host.is_some()));
        self.named = best.and_then(|it| it.third_host);

        let worse = others.iter().find(|it| self.own.exceeds(**it));
        self.other_is_cut_off_at = worse.map(|it| {
            // A node that gets replies may not have asked the host that this node names yet.
            let probes = if it.is_heard() { 2 * SILENCES_MIN } else { SILENCES_MIN };
            self.other_is_cut_off_at.unwrap_or(now + PERIOD * probes)
        });

        let is_ahead = |it: &ClientReach| {
            self.own.exceeds(*it) || self.own.paths.has_client() && !it.paths.has_client()
        };
        let lost_forwarder =
            forwarder.filter(|it| self.lacks_partner && it.is_heard() && !is_ahead(it));
        let rival = (best.copied().filter(|it| it.exceeds(self.own)).or(lost_forwarder))
            .filter(|_| !mutant::active(Mutant::ClientNetworkIgnored));
        if let Some(ClientReach { extent: rival, .. }) = rival {
            self.cut.get_or_insert(CurrentCut { since: now, probes: 0, rival }).rival = rival;
            if rival > self.own.extent && self.is_cut_off(now) {
                self.lacked = rival;
            }
            return;
        }
        self.has_kept_up |= self.own.is_heard() && best.is_some_and(|it| it.is_heard());
        // The death of the other node also looks like a short cut, but ends without a recovery.
        if let Some(CurrentCut { since, rival, .. }) = self.cut.take()
            && !self.lacks_partner
            && self.own.extent >= rival
        {
            let earlier = self.recent_cuts.map(|it| it.total);
            let total = earlier.unwrap_or_default() + (now - since);
            let are_grave = earlier.is_some() && total >= LASTING;
            self.recent_cuts = Some(RecentCuts { total, last_end: now, rival, are_grave });
        }
        // An outage of the whole network hits the nodes at slightly different times.
        let best = best.and_then(|it| it.extent);
        self.recent_cuts.take_if(|cuts| best < cuts.rival || now >= cuts.last_end + STEADY);
    }

    /// Returns whether this node is cut off again and again, even if it is not at this moment.
    pub(super) fn is_unsteady(&self) -> bool {
        self.recent_cuts.is_some_and(|it| it.are_grave)
            || self.own.link == LinkQuality::Lossy && self.has_lossless_rival
    }

    pub(super) fn seems_cut_off(&self) -> bool {
        self.cut.is_some()
            || self.is_unsteady()
            || self.paths.handicap(self.lacks_partner).is_some()
    }

    pub(super) fn is_other_cut_off(&self, now: Instant) -> bool {
        self.other_is_cut_off_at.is_some_and(|at| now >= at)
    }

    pub(super) fn has_better_paths(&self) -> bool {
        self.paths.is_other_worse()
    }

    pub(super) fn is_cut_off(&self, now: Instant) -> bool {
        let is_sure =
            |it: CurrentCut| now >= it.since + LASTING || it.probes > 0 && !self.has_kept_up;
        self.cut.is_some_and(is_sure) || self.is_unsteady() || self.paths.handicap(false).is_some()
    }

    /// Returns whether nothing shows that the last lasting cut has ended.
    pub(super) const fn may_be_cut_off(&self) -> bool {
        self.lacked.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probe::{ClientHandshakes, PathFinding};

    #[test]
    fn a_link_stays_lossy_while_it_loses_both_requests_of_many_probes() {
        use ReplyDelay::{Late, Prompt, Silent};
        let mut comparison = ReachComparison::default();
        let mut link_after = |delays: &[ReplyDelay], rounds| {
            delays.repeat(rounds).into_iter().for_each(|it| comparison.note_delay(it));
            comparison.own.link
        };
        assert_eq!(link_after(&[Late, Silent], 8), LinkQuality::Lossy);
        assert_eq!(link_after(&[Prompt, Silent], 20), LinkQuality::Lossy);
        assert_eq!(link_after(&[Prompt], 8), LinkQuality::Unclear);
    }

    #[test]
    fn a_gateway_that_fails_every_node_is_a_problem_and_no_handicap() {
        use ReplyDelay::{Late, Prompt, Silent};
        let (mut comparison, mut now) = (ReachComparison::default(), Instant::ZERO);
        let mut has_problem_after = |delays: &[ReplyDelay], rounds| {
            for gateway in delays.repeat(rounds) {
                now += PERIOD;
                let lost_client = (delays.len() == 3).then_some(Ipv4Addr::LOCALHOST);
                let lost = lost_client.iter().count();
                let handshakes = ClientHandshakes { lost, lost_client, ..Default::default() };
                let paths =
                    PathFinding { gateway: Some(gateway), handshakes, ..Default::default() };
                let third_host = Some(Ipv4Addr::LOCALHOST);
                let repliers = Some(Repliers { third_host, paths, ..Default::default() });
                let reach = ProbedReach { repliers, lacks_third_hosts: false };
                comparison.note(now, (State::Prim, Phase::Ready), reach);
                comparison.compare(now, [comparison.own].into_iter(), None);
                assert!(!comparison.seems_cut_off());
            }
            comparison.problem().is_some()
        };
        assert!(!has_problem_after(&[Prompt, Prompt, Prompt, Late], 20));
        assert!(has_problem_after(&[Late, Silent, Prompt], 4));
        assert!(!has_problem_after(&[Prompt], 16));
        assert!(!has_problem_after(&[Silent], 4));
        assert!(has_problem_after(&[Silent], 1));
        assert!(!has_problem_after(&[Prompt], 1));

        assert!(has_problem_after(&[Silent], 5) && comparison.silence().is_none());
        comparison.compare(now, std::iter::empty(), None);
        assert_eq!(comparison.silence(), Some(ClientSilence::Gateway));
    }

    #[test]
    fn one_late_reply_to_the_other_node_does_not_excuse_a_lossy_link() {
        let mut comparison = ReachComparison::default();
        comparison.own.link = LinkQuality::Lossy;
        let mut is_unsteady_beside = |link| {
            let other = ClientReach { link, ..ClientReach::default() };
            comparison.compare(Instant::ZERO, [other].into_iter(), None);
            comparison.is_unsteady()
        };
        use LinkQuality::{Lossless, Lossy, Unclear};
        let found = [Unclear, Lossless, Unclear, Lossy, Unclear].map(&mut is_unsteady_beside);
        assert_eq!(found, [false, true, true, false, false]);
    }
}
