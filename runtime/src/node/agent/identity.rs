//! Checks that this machine is the only one that acts as its node.
//!
//! A machine that lacks an address that `cluster.xml` gives its node sends probes to that address.
//! If a daemon of the same node answers from there, this machine is a clone. It then withdraws: it
//! stops its modules and sends nothing but notices, until it has the node's addresses.
//!
//! ```text
//!   Unchecked --(has its addresses)--------------> Active <--(has its addresses)--+
//!       |                                           ^  |                          |
//!       +--(lacks one)--> Probing --(no answer)-----+  +--(told so)--> Withdrawn -+
//!                            +--------------(told so)-------------------^
//! ```
//! Which run of *another* member is believed is the concern of the [`RunGate`].

use std::{net::SocketAddr, time::Duration};

use havre_core::{
    effect::{Command, Effect, ModuleCommand, NodeInput, Route},
    event::{Event, EventKind},
    ids::{Incarnation, LinkId, NodeId},
    machine::Machine,
    status::State,
    time::Instant,
    wire::message::Message,
};

use super::Agent;
use crate::{
    network::seal::{
        Rejected,
        gate::{GateOutcome, MemberRun, NoticeSender, RunGate},
        notice::{RivalAddresses, RunNotice},
    },
    node::{
        net::{Datagram, Net, OwnAddresses, PROBE_LINK},
        os::Os,
    },
};

/// Time between two checks.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// Time between the first probes of a run, and their number. Messages wait for these probes.
const FIRST_PROBE_PERIOD: Duration = Duration::from_millis(50);
const FIRST_PROBES: u32 = 3;
/// Datagrams that may wait for the first probes.
const WAITING_MAX: usize = 256;
/// Least time between two commands that stop the modules of a clone.
const STOP_PAUSE: Duration = Duration::from_millis(100);
/// For this long after a node has preferred another machine's address, a machine answers no probes.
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

/// What a node knows about machines that claim to be the same member as it, or as another one.
#[derive(Debug)]
pub(super) struct IdentityCheck {
    gate: RunGate,
    incarnation: Incarnation,
    standing: Standing,
    own: OwnAddresses,
    check_at: Instant,
    /// Until then, no module is told again to stop.
    stop_at: Instant,
    doubted_until: Instant,
    /// The member that has shown that this machine's memory was restored from a snapshot.
    restored_says: Option<NodeId>,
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
            restored_says: None,
        }
    }

    /// When the next notices are due. Checks that send nothing wait until the agent wakes anyway.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let is_quiet = matches!(self.standing, Standing::Active) && self.own.missing.is_empty();
        (!is_quiet).then_some(self.check_at)
    }

    /// Sends a sealed message, unless this machine is, or may turn out to be, a clone.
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
        let restored = self.restored_says.map(|_| format!("{RESTORED}: restart the daemon"));
        self.gate.problems(now).chain(restored).collect()
    }

    /// Fails if the daemon must end. The numbers of its heartbeats and questions have all been
    /// used, so only a new daemon is believed again. The witness is not trusted to end a daemon.
    pub(super) fn outcome(&self) -> anyhow::Result<()> {
        match self.restored_says {
            Some(member) if member != NodeId::WITNESS => Err(anyhow::anyhow!(
                "{RESTORED}: it ends, so that the service manager starts a new one"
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
    /// Returns the message of a datagram; `None` if there is nothing in it for the machine.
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
                self.identity.restored_says = Some(says);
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

    /// Compares this machine's addresses with its node's and sends notices, if that is due.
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

    /// Tells a machine that has asked who has its address that it is a duplicate of this one.
    fn probed(&mut self, now: Instant, probe: &Datagram, run: u64, addresses: RivalAddresses) {
        let identity = &mut self.identity;
        // If each machine has one of the node's addresses, only the later run must withdraw.
        let goes_first = identity.own.missing.is_empty() || self.sealer.run() < run;
        let is_withdrawn = matches!(identity.standing, Standing::Withdrawn(_));
        if !goes_first || is_withdrawn || now < identity.doubted_until {
            return;
        }
        let me = self.sealer.identity().node;
        identity.gate.note_duplicate(now, &self.peers, me, addresses);
        let notice = RunNotice::Duplicate { addresses, is_outranked: true };
        identity.gate.answer(
            now,
            NoticeSender { sealer: &self.sealer, net: &self.net },
            probe,
            MemberRun { member: me, run },
            notice,
        );
    }

    /// Another member believes another machine. This one withdraws only if both agree that the
    /// other machine has the better address: a mistake of one member must not stop the real node.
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

    /// Reports that this machine has withdrawn, here and to the other members.
    fn stay_withdrawn(&mut self, now: Instant, addresses: RivalAddresses) {
        self.note_being_duplicate(now, addresses, "This machine keeps its modules stopped");
        self.log_duplicates();
        let (me, notice) = (self.sealer.identity().node, RunNotice::Withdrawn { addresses });
        for member in self.peers.nodes().into_iter().filter(|member| *member != me) {
            let datagrams = self.sealer.seal_notice(member, self.sealer.run(), notice);
            for (link, to) in self.peers.along(member, Route::All) {
                // A network on which this machine has no address has no socket either.
                for (link, bytes) in datagrams.iter().flat_map(|d| [(link, d), (PROBE_LINK, d)]) {
                    self.net.send(link, to, bytes);
                }
            }
        }
    }

    /// Stops the modules of a machine that has withdrawn, also those that start later.
    fn keep_stopped(&mut self, now: Instant) {
        let is_withdrawn = matches!(self.identity.standing, Standing::Withdrawn(_));
        if !is_withdrawn || now < self.identity.stop_at {
            return;
        }
        let modules = self.machine.observe(now).map(|status| status.modules).unwrap_or_default();
        for status in modules.iter().filter(|status| status.state != State::Stop) {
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
            "two machines claim to be {name}: {holder} and this one, {duplicate}. {effect}. If it \
             is a clone or a restored copy, switch it off or disconnect it; if it is to replace \
             {name}, switch the other one off, give this one {name}'s address and restart its \
             daemon"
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
