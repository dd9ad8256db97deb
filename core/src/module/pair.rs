//! One mirror module on one node. This file connects three state machines:
//! - The membership tracks whether the peer is alive.
//! - The quorum grants the lease to run the application.
//! - The mirror chooses the role.
//!
//! An output of one state machine may be an input of another. The loop that routes the outputs has
//! a fixed limit. This file also keeps the deadline of the watchdog up to date.

mod configure;

use std::{net::IpAddr, time::Duration};

use crate::{
    checks::TakeoverChance,
    effect::{Effect, Outcome, Route},
    event::{Event, EventKind},
    ids::{LinkId, ModuleId, NodeId, OpId},
    machine::{Machine, Out, earliest},
    membership::{self, Membership, link::HeartbeatOutcome},
    module::{
        LocalNode, ModuleInput, ModuleStart, NumberedModule, Promises,
        mirror::{self, Mirror},
        watch::{CheckedModule, ChecksRequest, LINKS_MAX, ModuleFacts},
    },
    quorum::{self, Quorum, policy, twins::WitnessTwins},
    rng::Rng,
    status::{ModuleStatus, Phase, State},
    time::Instant,
    wire::message::{ClaimDecision, Message, MirrorSummary},
};

/// The maximum number of outputs that one input may cause. Exceeding it indicates a bug in Havre.
const ROUTE_STEPS_MAX: u32 = 1_000;
/// The timeout for pinging the hosts of the quorum policy `ping`.
const PING_LIMIT: Duration = Duration::from_millis(800);

#[derive(Debug)]
enum PartAction {
    Membership(membership::MembershipAction),
    Quorum(quorum::QuorumAction),
    Mirror(mirror::MirrorAction),
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct MirrorModule {
    id: ModuleId,
    peer: NodeId,
    timeout: Duration,
    /// If this node's heartbeats stop, the peer still counts this node as alive for at least this
    /// long.
    believed: Duration,
    supervised: Option<Instant>,
    /// The time at which to extend the watchdog's deadline, even if no input arrives.
    watchdog_at: Option<Instant>,
    link_names: Vec<(LinkId, String)>,
    ping_targets: Vec<IpAddr>,
    ping: Option<OpId>,
    pings: u64,
    membership: Membership,
    quorum: Quorum,
    mirror: Mirror,
}

impl MirrorModule {
    pub fn new(
        NumberedModule { id, setup }: NumberedModule<'_>,
        LocalNode { cluster, node }: LocalNode<'_>,
        beginning: &ModuleStart,
        rng: Rng,
        now: Instant,
    ) -> Self {
        let links: Vec<_> = setup
            .config
            .heart
            .heartbeats
            .iter()
            .filter_map(|h| Some((cluster.lan_named(&h.name)?, h.timing, h.name.clone())))
            .collect();
        let settings = mirror::MirrorSettings::new(id, setup, cluster, node);
        let lease = policy::lease_length(settings.timeout);
        let quorum = Quorum::new(
            quorum::QuorumSettings {
                kind: settings.policy,
                node,
                peer: settings.peer,
                lease,
                attempt: settings.timeout.max(lease * 2),
                resend: (lease / 10).max(Duration::from_millis(5)),
                notice_period: settings.notice_period(),
            },
            beginning.incarnation,
            now,
        );
        let quorum = quorum.after(beginning.last_number, beginning.promises.witness_from);
        let ping_targets = match &setup.config.quorum {
            crate::config::module::QuorumPolicy::Ping(targets) => targets.clone(),
            _ => Vec::new(),
        };
        Self {
            id,
            peer: settings.peer,
            timeout: settings.timeout,
            believed: settings.believed(),
            supervised: None,
            watchdog_at: None,
            link_names: links.iter().map(|(id, _, name)| (*id, name.clone())).collect(),
            ping_targets,
            ping: None,
            pings: beginning.last_number,
            membership: Membership::new(links.into_iter().map(|(id, timing, _)| (id, timing))),
            quorum,
            mirror: Mirror::new(settings, beginning, rng, now),
        }
    }

    pub fn peer(&self) -> NodeId {
        self.peer
    }

    pub fn summary(&self) -> MirrorSummary {
        self.mirror.heartbeat_summary(self.quorum.wanted())
    }

    pub fn shown(&self) -> (State, Phase) {
        self.mirror.shown()
    }

    pub fn status(&self, now: Instant) -> ModuleStatus {
        let mut status = self.mirror.status(now);
        status.lease_until = self.quorum.lease_until().filter(|end| now < *end);
        status.epoch = self.quorum.epoch();
        if let Some(safeguards) = &mut status.safeguards {
            safeguards.witness_behind = self.quorum.witness_is_behind();
            safeguards.witness_overdue = self.quorum.witness_is_overdue(now);
            safeguards.peer_overdue = self.membership.is_overdue(now);
        }
        for peer in &mut status.peers {
            let link =
                |(id, name): &(LinkId, String)| (*id, name.clone(), self.membership.link_up(*id));
            peer.links = self.link_names.iter().map(link).collect();
        }
        status
    }

    pub fn is_at_rest(&self) -> bool {
        self.mirror.is_at_rest()
    }

    pub fn promises(&self) -> Promises {
        Promises {
            peer_until: self.mirror.promised_until(),
            witness_from: self.quorum.bound_until(),
        }
    }

    /// Sends a new deadline to the watchdog. If the daemon stops responding, the watchdog stops the
    /// application at that deadline. The deadline is the end of the lease or the time at which the
    /// peer may count this node as lost, whichever is earlier.
    fn watchdog(&mut self, now: Instant, out: &mut Out<Effect>) {
        // If the previous deadline has already passed, `expire` has fenced the module.
        let until = match (self.mirror.serving(), self.quorum.held()) {
            (true, true) => {
                self.watchdog_at = Some(now + self.timeout / 8);
                let lease_end = self.quorum.permitted_until().unwrap_or(Instant::FAR_FUTURE);
                Some(lease_end.min(now + self.believed))
            }
            // The node is stopping or is reacquiring the lease, so the watchdog keeps its last
            // deadline.
            (true, false) => {
                self.watchdog_at = None;
                return;
            }
            (false, _) => {
                self.watchdog_at = None;
                None
            }
        };
        let near =
            |sent: Instant, until: Instant| until >= sent && until.since(sent) < self.timeout / 16;
        let settled = match (self.supervised, until) {
            (Some(sent), Some(until)) => near(sent, until),
            (None, None) => true,
            _ => false,
        };
        if !settled {
            self.supervised = until;
            out.push(Effect::Watchdog { module: self.id, until });
        }
    }

    /// Fences the module if the watchdog's deadline has passed. In that case the daemon was paused
    /// for too long, and the watchdog has stopped the application or is about to stop it.
    fn expire(&mut self, now: Instant, out: &mut Out<Effect>) {
        let acted = self.supervised.is_some_and(|until| now >= until);
        if acted && self.quorum.held() && self.mirror.serving() {
            let mut steps = self.send_to_quorum(now, quorum::QuorumInput::Release);
            steps.extend(
                self.send_to_mirror(now, mirror::MirrorInput::Quorum(quorum::QuorumAction::Lost)),
            );
            self.route(now, steps, out);
        }
    }

    /// See [`Module::detect_pause`](super::Module::detect_pause).
    pub fn detect_pause(&mut self, now: Instant, out: &mut Out<Effect>) {
        if self.supervised.is_some_and(|until| now >= until) {
            self.expire(now, out);
            self.watchdog(now, out);
        }
    }

    pub fn takeover_chance(&self) -> TakeoverChance {
        self.mirror.takeover_chance()
    }

    pub fn need_as_dependent(&self) -> mirror::DependentNeed {
        self.mirror.need_as_dependent()
    }

    pub const fn set_need_of_dependents(&mut self, need: mirror::DependentNeed) {
        self.mirror.set_need_of_dependents(need);
    }

    pub fn postpone_failback(&mut self, now: Instant) {
        self.mirror.postpone_failback(now);
    }

    /// Updates what the mirror knows of the networks.
    pub fn note_reach(&mut self, witness: bool, twins: &WitnessTwins) {
        let all_links = self.link_names.iter().all(|(link, _)| self.membership.link_up(*link));
        let witness = witness && self.asks_witness();
        let (sighting, other_witness) = (twins.own(), twins.rival());
        self.mirror.set_reach(mirror::NetworkReach { witness, other_witness, sighting, all_links });
    }

    pub fn note_client_reach(&mut self, now: Instant, reach: super::client_network::ProbedReach) {
        self.mirror.note_client_reach(now, reach);
    }

    pub(super) const fn client_reach(
        &self,
    ) -> (&super::client_network::ReachComparison, super::client_network::ProbedNodes) {
        self.mirror.client_reach()
    }

    pub fn asks_witness(&self) -> bool {
        self.quorum.asks_witness()
    }

    fn route(&mut self, now: Instant, steps: Vec<PartAction>, out: &mut Out<Effect>) {
        let mut queue = std::collections::VecDeque::from(steps);
        let mut routed = 0;
        while let Some(step) = queue.pop_front() {
            routed += 1;
            assert!(
                routed <= ROUTE_STEPS_MAX,
                "the parts of a module did not settle within the step limit"
            );
            let next = match step {
                PartAction::Membership(action) => self.route_membership_action(now, action, out),
                PartAction::Quorum(action) => self.route_quorum_action(now, action, out),
                PartAction::Mirror(action) => self.route_mirror_action(now, action, out),
            };
            // Handle the consequences of this output before the outputs that are already queued.
            next.into_iter().rev().for_each(|step| queue.push_front(step));
        }
    }

    fn send_to_mirror(&mut self, now: Instant, input: mirror::MirrorInput) -> Vec<PartAction> {
        let mut actions = Out::new();
        self.mirror.handle(now, input, &mut actions);
        actions.drain().map(PartAction::Mirror).collect()
    }

    fn send_to_quorum(&mut self, now: Instant, input: quorum::QuorumInput) -> Vec<PartAction> {
        let mut actions = Out::new();
        self.quorum.handle(now, input, &mut actions);
        actions.drain().map(PartAction::Quorum).collect()
    }

    fn send_to_membership(
        &mut self,
        now: Instant,
        input: membership::MembershipInput,
    ) -> Vec<PartAction> {
        let mut actions = Out::new();
        self.membership.handle(now, input, &mut actions);
        actions.drain().map(PartAction::Membership).collect()
    }

    fn route_membership_action(
        &mut self,
        now: Instant,
        action: membership::MembershipAction,
        out: &mut Out<Effect>,
    ) -> Vec<PartAction> {
        let alive = match action {
            membership::MembershipAction::LinkChanged { link, up } => {
                let name = self.link_names.iter().find(|(id, _)| *id == link);
                let link = name.map_or_else(String::new, |(_, name)| name.clone());
                let kind = EventKind::LinkChanged { peer: self.peer, link: link.clone(), up };
                out.push(Effect::Notify(Event { module: Some(self.id), kind }));
                if up {
                    self.mirror.announce(out);
                }
                return self.send_to_mirror(now, mirror::MirrorInput::LinkChanged(link, up));
            }
            membership::MembershipAction::PeerAlive => true,
            membership::MembershipAction::PeerSilent => false,
        };
        let mut steps = self.send_to_quorum(now, quorum::QuorumInput::PeerAlive(alive));
        steps.extend(self.send_to_mirror(now, mirror::MirrorInput::PeerAlive(alive)));
        steps
    }

    fn route_quorum_action(
        &mut self,
        now: Instant,
        action: quorum::QuorumAction,
        out: &mut Out<Effect>,
    ) -> Vec<PartAction> {
        let (to, message) = match action {
            quorum::QuorumAction::Claim(claim) => {
                (self.peer, Message::Claim { module: self.id, claim })
            }
            quorum::QuorumAction::Ask(request) => {
                (NodeId::WITNESS, Message::Witness { module: self.id, request })
            }
            quorum::QuorumAction::Ping => {
                // Bit 47 distinguishes the ids of pings from the ids of other commands.
                self.pings += 1;
                let op = OpId(u64::from(self.id.0) << 48 | 1 << 47 | self.pings);
                self.ping = Some(op);
                let targets = self.ping_targets.clone();
                out.push(Effect::Ping { op, targets, limit: PING_LIMIT });
                return Vec::new();
            }
            event => return self.send_to_mirror(now, mirror::MirrorInput::Quorum(event)),
        };
        out.push(Effect::Send { to, route: Route::All, message, after: None });
        Vec::new()
    }

    fn route_mirror_action(
        &mut self,
        now: Instant,
        action: mirror::MirrorAction,
        out: &mut Out<Effect>,
    ) -> Vec<PartAction> {
        match action {
            mirror::MirrorAction::Effect(effect) => {
                out.push(effect);
                Vec::new()
            }
            mirror::MirrorAction::Quorum(input) => self.send_to_quorum(now, input),
            mirror::MirrorAction::ClaimAnswer { nonce, verdict } => {
                let message = Message::ClaimReply { module: self.id, nonce, verdict };
                out.push(Effect::Send { to: self.peer, route: Route::All, message, after: None });
                Vec::new()
            }
        }
    }

    fn heard(
        &mut self,
        now: Instant,
        link: LinkId,
        heard: HeartbeatOutcome,
        summary: Option<MirrorSummary>,
        out: &mut Out<Effect>,
    ) {
        let (HeartbeatOutcome::Fresh { latest, echo, .. }, Some(summary)) = (heard, summary) else {
            return;
        };
        let steps = self.send_to_membership(now, membership::MembershipInput::Heard(link));
        self.route(now, steps, out);
        if !latest {
            return;
        }
        if summary.serving {
            let input = match self.mirror.may_have_been_forced(&summary) {
                true => quorum::QuorumInput::PeerServing,
                false => quorum::QuorumInput::PeerMayHoldLease,
            };
            let steps = self.send_to_quorum(now, input);
            self.route(now, steps, out);
        }
        echo.inspect(|it| self.mirror.note_echo(it.sent));
        if let Some(echo) = echo.filter(|_| summary.backing) {
            let sent = echo.sent.before(self.mirror.shortfall_of(&summary));
            let steps = self.send_to_quorum(now, quorum::QuorumInput::Backed(sent));
            self.route(now, steps, out);
        }
        let steps = self.send_to_mirror(now, mirror::MirrorInput::Summary(summary));
        self.route(now, steps, out);
        if !self.quorum.asks_witness() {
            let input = quorum::QuorumInput::PeerAbstains(self.mirror.peer_abstains(now));
            let steps = self.send_to_quorum(now, input);
            self.route(now, steps, out);
        }
    }
}

impl CheckedModule for MirrorModule {
    fn facts(&self) -> ModuleFacts {
        let links = self.link_names.iter().take(LINKS_MAX).enumerate();
        let up = links.filter(|(_, (link, _))| self.membership.link_up(*link));
        let links_up = up.fold(0, |bits, (bit, _)| bits | 1 << bit);
        ModuleFacts { links_up, ..self.mirror.facts() }
    }

    fn on_checks_request(&mut self, now: Instant, request: ChecksRequest, out: &mut Out<Effect>) {
        self.expire(now, out);
        let steps = self.send_to_mirror(now, mirror::MirrorInput::Checks(request));
        self.route(now, steps, out);
        self.watchdog(now, out);
    }
}

impl Machine for MirrorModule {
    type Input = ModuleInput;
    type Action = Effect;

    fn handle(&mut self, now: Instant, input: ModuleInput, out: &mut Out<Effect>) {
        self.expire(now, out);
        let steps = match input {
            ModuleInput::Heard { link, heard, summary } => {
                self.heard(now, link, heard, summary, out);
                Vec::new()
            }
            ModuleInput::Booted { start, running } => {
                self.send_to_mirror(now, mirror::MirrorInput::Booted { start, running })
            }
            ModuleInput::Started => self.send_to_mirror(now, mirror::MirrorInput::Started),
            ModuleInput::StaysStopped => {
                self.send_to_mirror(now, mirror::MirrorInput::StaysStopped)
            }
            ModuleInput::Claimed(claim) => {
                self.send_to_mirror(now, mirror::MirrorInput::Claimed(claim))
            }
            ModuleInput::ClaimAnswered { verdict: ClaimDecision::Granted, .. }
                if self.mirror.distrusts_consent() =>
            {
                Vec::new()
            }
            ModuleInput::ClaimAnswered { nonce, verdict } => {
                self.send_to_quorum(now, quorum::QuorumInput::ClaimAnswered { nonce, verdict })
            }
            ModuleInput::WitnessAnswered(reply) => {
                self.mirror.note_witness_reply(now);
                self.send_to_quorum(now, quorum::QuorumInput::WitnessAnswered(reply))
            }
            ModuleInput::Commanded(request, command) => {
                self.send_to_mirror(now, mirror::MirrorInput::Commanded(request, command))
            }
            ModuleInput::Completed(op, outcome) if self.ping == Some(op) => {
                self.ping = None;
                self.send_to_quorum(
                    now,
                    quorum::QuorumInput::Pinged(outcome == Outcome::Reached(true)),
                )
            }
            ModuleInput::Completed(op, outcome) => {
                self.send_to_mirror(now, mirror::MirrorInput::Completed(op, outcome))
            }
            ModuleInput::Volume(event) => {
                self.send_to_mirror(now, mirror::MirrorInput::Volume(event))
            }
            // These inputs concern only farms, or are handled by the checks.
            ModuleInput::Filter(_)
            | ModuleInput::HeardFarm { .. }
            | ModuleInput::OtherKey(_)
            | ModuleInput::Watch(_) => Vec::new(),
        };
        self.route(now, steps, out);
        self.watchdog(now, out);
    }

    fn handle_timeout(&mut self, now: Instant, out: &mut Out<Effect>) {
        let passed = self.deadline().is_some_and(|at| now >= at);
        self.expire(now, out);
        let due = |deadline: Option<Instant>| deadline.is_some_and(|at| now >= at);
        // Handle the quorum first, so that the other state machines see a lost lease.
        if due(self.quorum.deadline()) {
            let mut actions = Out::new();
            self.quorum.handle_timeout(now, &mut actions);
            let steps = actions.drain().map(PartAction::Quorum).collect();
            self.route(now, steps, out);
        }
        if due(self.membership.deadline()) {
            let mut actions = Out::new();
            self.membership.handle_timeout(now, &mut actions);
            let steps = actions.drain().map(PartAction::Membership).collect();
            self.route(now, steps, out);
        }
        if due(self.mirror.deadline()) {
            let mut actions = Out::new();
            self.mirror.handle_timeout(now, &mut actions);
            let steps = actions.drain().map(PartAction::Mirror).collect();
            self.route(now, steps, out);
        }
        if passed {
            self.watchdog(now, out);
        }
    }

    fn deadline(&self) -> Option<Instant> {
        earliest(
            earliest(self.quorum.deadline(), self.membership.deadline()),
            earliest(self.mirror.deadline(), self.watchdog_at),
        )
    }
}
