//! Detects whether this machine is a clone of another node.
//!
//! If this machine lacks an address that `cluster.xml` assigns to its node, it sends probes to that
//! address. If a daemon with the same node identity replies from there, this machine is a clone.
//! The clone then *withdraws*: it stops its modules and sends only notices (datagrams about the
//! conflict) until it has the node's addresses.
//!
//! ```text
//!   Unchecked --(has its addresses)--------------> Active <--(has its addresses)--+
//!       |                                           ^  |                          |
//!       +--(lacks one)--> Probing --(no reply)------+  +--(a clone)--> Withdrawn -+
//!                            +--------------(a clone)-------------------^
//! ```
//! Clones of *other* members are handled by the [`RunGate`].

use std::{net::SocketAddr, time::Duration};

use havre_core::{
    effect::{Command, Effect, ModuleCommand, NodeInput, Route},
    event::{Event, EventKind},
    ids::{Incarnation, LinkId, NodeId},
    machine::Machine,
    time::Instant,
    wire::message::Message,
};

use super::Agent;
use crate::{
    network::seal::{
        Rejected,
        gate::{GateOutcome, MemberRun, NoticeChannel, RunGate},
        notice::{RivalAddresses, RunNotice},
    },
    node::{
        net::{Datagram, Net, OwnAddresses, PROBE_LINK},
        os::Os,
    },
};

/// The interval between checks.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// The interval between the probes at startup, and the number of those probes. Outgoing messages
/// are held until these probes have finished.
const FIRST_PROBE_PERIOD: Duration = Duration::from_millis(50);
const FIRST_PROBES: u32 = 3;
/// The maximum number of datagrams that are held during the probes at startup.
const WAITING_MAX: usize = 256;
/// The minimum interval between two commands that stop a clone's modules.
const STOP_PAUSE: Duration = Duration::from_millis(100);
/// How long this machine ignores probes after another node has reported it as *outranked*. A
/// machine is outranked if its rival sends from an address in `cluster.xml` and it does not. It may
/// then be the clone, and must not tell the rival to withdraw.
const DOUBT: Duration = Duration::from_secs(15);

const RESTORED: &str = "this machine was restored from a snapshot of its memory, or copied while \
                        it ran, so the daemon's knowledge of the cluster is out of date";

#[derive(Debug)]
enum Standing {
    Unchecked,
    Probing { probes: u32, waiting: Vec<(LinkId, SocketAddr, Vec<u8>)> },
    Active,
    Withdrawn(RivalAddresses),
}

/// This node's knowledge of machines that claim its identity or the identity of another member.
#[derive(Debug)]
pub(super) struct IdentityCheck {
    gate: RunGate,
    incarnation: Incarnation,
    standing: Standing,
    own: OwnAddresses,
    check_at: Instant,
    /// No further stop command is sent to a module before this time.
    stop_at: Instant,
    doubted_until: Instant,
    /// The member whose notice showed that this machine's memory was restored from a snapshot.
    restore_reported_by: Option<NodeId>,
}

impl IdentityCheck {
    pub(super) fn new(incarnation: Incarnation) -> Self {
        Self {
            gate: RunGate::default(),
            incarnation,
            standing: Standing::Unchecked,
            own: OwnAddresses::default(),
            check_at: Instant::ZERO,
            stop_at: Instant::ZERO,
            doubted_until: Instant::ZERO,
            restore_reported_by: None,
        }
    }

    /// Returns the time at which the next notices are due. Returns `None` if the next check would
    /// send nothing. Such a check can wait until the agent wakes for another reason.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let is_quiet = matches!(self.standing, Standing::Active) && self.own.missing.is_empty();
        (!is_quiet).then_some(self.check_at)
    }

    /// Sends a sealed message. The message is held while this machine probes, and dropped if this
    /// machine is a clone.
    pub(super) fn send(&mut self, net: &impl Net, link: LinkId, to: SocketAddr, bytes: Vec<u8>) {
        match &mut self.standing {
            Standing::Unchecked | Standing::Active => net.send(link, to, &bytes),
            Standing::Probing { waiting, .. } if waiting.len() < WAITING_MAX => {
                waiting.push((link, to, bytes));
            }
            Standing::Probing { .. } | Standing::Withdrawn(_) => {}
        }
    }

    pub(super) fn problems(&self, now: Instant) -> Vec<String> {
        let restored = self.restore_reported_by.map(|_| format!("{RESTORED}: restart the daemon"));
        self.gate.problems(now).chain(restored).collect()
    }

    /// Returns an error if the daemon must exit because its memory was restored from a snapshot.
    /// The restored daemon repeats old sequence numbers, so the other members reject its heartbeats
    /// and requests. Only a new daemon is accepted again. A notice from the witness is not trusted
    /// enough to cause an exit.
    pub(super) fn outcome(&self) -> anyhow::Result<()> {
        match self.restore_reported_by {
            Some(member) if member != NodeId::WITNESS => Err(anyhow::anyhow!(
                "{RESTORED}: the daemon exits so that the service manager starts a new one"
            )),
            _ => Ok(()),
        }
    }
}

impl<M, N, O> Agent<M, N, O>
where
    M: Machine<Input = NodeInput, Action = Effect>,
    N: Net,
    O: Os,
{
    /// Passes a datagram through the gate. Returns its sender and message, or `None` if it contains
    /// nothing for the state machine.
    pub(super) fn admit(
        &mut self,
        now: Instant,
        datagram: &Datagram,
    ) -> Result<Option<(NodeId, Message)>, Rejected> {
        let gate = &mut self.identity.gate;
        let outcome = gate.receive(now, &mut self.sealer, &self.net, &self.peers, datagram);
        if !matches!(outcome, Ok(GateOutcome::Message { is_new_run: false, .. })) {
            gate.publish_refusals(now, &self.peers);
        }
        match outcome? {
            GateOutcome::Message { from, message, is_new_run } => {
                if is_new_run {
                    self.peers.restarted(from);
                }
                let is_withdrawn = matches!(self.identity.standing, Standing::Withdrawn(_));
                return Ok((!is_withdrawn).then_some((from, message)));
            }
            GateOutcome::Duplicate { says, addresses, is_outranked } => {
                self.refused_as_duplicate(now, addresses, is_outranked && says != NodeId::WITNESS);
            }
            GateOutcome::Probed { run, incarnation, address } => {
                let duplicate = datagram.from.ip().to_canonical();
                if incarnation != self.identity.incarnation.0 {
                    self.probed(now, datagram, run, RivalAddresses { holder: address, duplicate });
                }
            }
            GateOutcome::RolledBack { says } => {
                self.identity.restore_reported_by = Some(says);
                let text = self.identity.outcome().err();
                self.fail(text.map_or_else(
                    || format!("{RESTORED}: restart the daemon"),
                    |it| it.to_string(),
                ));
            }
            GateOutcome::Handled => {}
        }
        self.log_duplicates();
        Ok(None)
    }

    /// If a check is due, compares this machine's addresses with the node's configured addresses
    /// and sends any probes and notices.
    pub(super) fn check_identity(&mut self, now: Instant) {
        self.keep_stopped(now);
        if now < self.identity.check_at {
            return;
        }
        let identity = &mut self.identity;
        identity.own = self.net.own_addresses();
        identity.gate.publish_refusals(now, &self.peers);
        identity.standing = match std::mem::replace(&mut identity.standing, Standing::Active) {
            Standing::Unchecked if !identity.own.missing.is_empty() => {
                Standing::Probing { probes: 1, waiting: Vec::new() }
            }
            Standing::Probing { probes, waiting } if probes < FIRST_PROBES => {
                Standing::Probing { probes: probes + 1, waiting }
            }
            Standing::Probing { waiting, .. } => {
                waiting.iter().for_each(|(link, to, bytes)| self.net.send(*link, *to, bytes));
                Standing::Active
            }
            Standing::Withdrawn(addresses) if !identity.own.are_complete() => {
                Standing::Withdrawn(addresses)
            }
            Standing::Unchecked | Standing::Active | Standing::Withdrawn(_) => Standing::Active,
        };
        let is_probing = matches!(identity.standing, Standing::Probing { .. });
        identity.check_at = now + if is_probing { FIRST_PROBE_PERIOD } else { CHECK_PERIOD };
        self.send_probes();
        if let Standing::Withdrawn(addresses) = self.identity.standing {
            self.stay_withdrawn(now, addresses);
        }
    }

    fn send_probes(&self) {
        let (me, incarnation) = (self.sealer.identity().node, self.identity.incarnation.0);
        for to in &self.identity.own.missing {
            let probe = RunNotice::Probe { incarnation, address: to.ip() };
            for bytes in self.sealer.seal_notice(me, self.sealer.run(), probe) {
                self.net.send(PROBE_LINK, *to, &bytes);
            }
        }
    }

    /// Replies to a probe, telling the probing machine that it is a duplicate of this machine.
    fn probed(&mut self, now: Instant, probe: &Datagram, run: u64, addresses: RivalAddresses) {
        let identity = &mut self.identity;
        // If each machine has some of the node's addresses, only the machine with the higher run
        // number must withdraw.
        let has_priority = identity.own.missing.is_empty() || self.sealer.run() < run;
        let is_withdrawn = matches!(identity.standing, Standing::Withdrawn(_));
        if !has_priority || is_withdrawn || now < identity.doubted_until {
            return;
        }
        let me = self.sealer.identity().node;
        identity.gate.note_duplicate(now, &self.peers, me, addresses);
        let notice = RunNotice::Duplicate { addresses, is_outranked: true };
        identity.gate.answer(
            now,
            NoticeChannel { sealer: &self.sealer, net: &self.net },
            probe,
            MemberRun { member: me, run },
            notice,
        );
    }

    /// Handles a notice from a member that accepts a rival machine as this node. The notice may say
    /// that the rival outranks this machine (see [`DOUBT`]). Even then, this machine withdraws only
    /// if it really lacks a configured address. One member's mistake therefore cannot stop the real
    /// node.
    fn refused_as_duplicate(&mut self, now: Instant, addresses: RivalAddresses, is_proven: bool) {
        if is_proven {
            self.identity.doubted_until = now + DOUBT;
        }
        if matches!(self.identity.standing, Standing::Withdrawn(_)) {
            return;
        }
        if is_proven && !self.net.own_addresses().are_complete() {
            self.identity.standing = Standing::Withdrawn(addresses);
            self.identity.check_at = now + CHECK_PERIOD;
            return self.stay_withdrawn(now, addresses);
        }
        self.note_being_duplicate(now, addresses, "The cluster ignores this machine");
    }

    /// Reports, locally and to the other members, that this machine has withdrawn.
    fn stay_withdrawn(&mut self, now: Instant, addresses: RivalAddresses) {
        self.note_being_duplicate(now, addresses, "This machine keeps its modules stopped");
        self.log_duplicates();
        let (me, notice) = (self.sealer.identity().node, RunNotice::Withdrawn { addresses });
        for member in self.peers.nodes().into_iter().filter(|member| *member != me) {
            let datagrams = self.sealer.seal_notice(member, self.sealer.run(), notice);
            for (link, to) in self.peers.along(member, Route::All) {
                // Also send from the probe socket, because a network's usual socket is closed while
                // this machine lacks its address on that network.
                for (link, bytes) in datagrams.iter().flat_map(|d| [(link, d), (PROBE_LINK, d)]) {
                    self.net.send(link, to, bytes);
                }
            }
        }
    }

    /// If this machine has withdrawn, stops its modules, including modules that start later.
    fn keep_stopped(&mut self, now: Instant) {
        let is_withdrawn = matches!(self.identity.standing, Standing::Withdrawn(_));
        if !is_withdrawn || now < self.identity.stop_at {
            return;
        }
        let modules = self.machine.observe(now).map(|status| status.modules).unwrap_or_default();
        for status in modules.iter().filter(|status| !status.stays_stopped()) {
            self.identity.stop_at = now + STOP_PAUSE;
            let request = self.next_request;
            self.next_request = request.next();
            let command = Command::Module { module: status.module, command: ModuleCommand::Stop };
            self.step(now, NodeInput::Asked { request, command });
        }
    }

    fn note_being_duplicate(&mut self, now: Instant, addresses: RivalAddresses, effect: &str) {
        let me = self.sealer.identity().node;
        let (name, RivalAddresses { holder, duplicate }) = (self.peers.name_of(me), addresses);
        let text = format!(
            "two machines claim to be {name}: {holder} and this one, {duplicate}. {effect}. If \
             this machine is a clone or a restored copy, switch it off or disconnect it. If \
             this machine should replace {name}, switch off the machine at {holder}, give \
             {name}'s address to this machine and restart the daemon here"
        );
        self.identity.gate.note_conflict(now, (me, duplicate), text);
    }

    fn log_duplicates(&mut self) {
        self.identity.gate.take_reports().into_iter().for_each(|text| self.fail(text));
    }

    fn fail(&self, text: String) {
        self.os.notify(&Event { module: None, kind: EventKind::Failure(text) });
    }
}
