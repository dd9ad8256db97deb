//! Accepts datagrams from only one run of each member, and tells any other run why it is rejected.
//!
//! A *run* is the lifetime of one daemon process. Two runs can claim to be the same member if a
//! machine was cloned or restored from a snapshot. Nodes and the witness therefore pass every
//! datagram through a gate. [`MemberRuns`] decides which run is trusted. This file applies that
//! decision, sends and handles [notices](super::notice), and formats the reports for the operator.

use std::{
    collections::BTreeMap,
    mem::{Discriminant, discriminant},
    net::IpAddr,
    time::Duration,
};

use havre_core::{
    ids::NodeId,
    membership::runs::{MemberRuns, RunAdmission, RunSighting},
    time::Instant,
    wire::{frame::DatagramHeader, message::Message},
};
use tracing::info;

use super::{
    AuthenticDatagram, COUNTERS_PER_RUN_MAX, Rejected, Sealer,
    notice::{self, ReceivedNotice, RivalAddresses, RunNotice},
};
use crate::node::net::{Datagram, Net, Peers};

/// The minimum interval between two notices of the same kind to the same member.
const NOTICE_PAUSE: Duration = Duration::from_millis(20);
/// A duplicate machine is shown as a problem for this long after its last datagram.
const SHOWN_FOR: Duration = Duration::from_secs(12);
/// While a duplicate machine is present, it is logged again at this interval.
const REPORT_PERIOD: Duration = Duration::from_secs(600);
/// The maximum number of duplicate machines that are shown at the same time.
const CONFLICTS_MAX: usize = 16;
/// The witness can ask a node to raise its run number, but only up to this value. Without a limit,
/// a faulty witness could use up all run numbers.
const WITNESS_RUN_MAX: u64 = 1 << 62;

/// Looks up the names and addresses of members in `cluster.xml`.
pub(crate) trait MemberDirectory {
    fn is_configured(&self, node: NodeId, address: IpAddr) -> bool;
    fn name_of(&self, node: NodeId) -> String;
}

/// The sealer and network with which a notice is sent.
pub(crate) struct NoticeChannel<'a, N> {
    pub(crate) sealer: &'a Sealer,
    pub(crate) net: &'a N,
}

/// One run of the daemon on one member.
pub(crate) struct MemberRun {
    pub(crate) member: NodeId,
    pub(crate) run: u64,
}

impl MemberDirectory for Peers {
    fn is_configured(&self, node: NodeId, address: IpAddr) -> bool {
        // The witness only replies to requests, and may reply from any of its addresses.
        node == NodeId::WITNESS || Self::is_configured(self, node, address)
    }

    fn name_of(&self, node: NodeId) -> String {
        Self::name_of(self, node)
    }
}

/// The result of passing an authentic datagram through the gate.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum GateOutcome {
    /// A message from the trusted run of a member.
    Message { from: NodeId, message: Message, is_new_run: bool },
    /// A member rejects this run, because it trusts another machine with the same identity.
    Duplicate { says: NodeId, addresses: RivalAddresses, is_outranked: bool },
    /// A process with this member's identity has sent a probe. It lacks `address`, and wants to
    /// know whether this machine has it.
    Probed { run: u64, incarnation: u64, address: IpAddr },
    /// This machine's memory was restored from a snapshot. The member in the field `says` has
    /// received datagram counters that this run has not reached yet. The sealer has switched to a
    /// new run number.
    RolledBack { says: NodeId },
    /// The gate has handled the datagram, and the caller has nothing to do.
    Handled,
}

#[derive(Debug)]
struct Conflict {
    text: String,
    seen_at: Instant,
    reported_at: Instant,
}

/// One receiver's knowledge of the runs of all other members.
#[derive(Debug, Default)]
pub(crate) struct RunGate {
    members: BTreeMap<NodeId, MemberRuns>,
    notified: Vec<(NodeId, Discriminant<RunNotice>, Instant)>,
    /// The current conflicts, keyed by the member and the address of its duplicate.
    conflicts: BTreeMap<(NodeId, IpAddr), Conflict>,
    reports: Vec<String>,
}

impl RunGate {
    /// Processes a received datagram. Never panics, whatever the input.
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        sealer: &mut Sealer,
        net: &impl Net,
        directory: &impl MemberDirectory,
        datagram: &Datagram,
    ) -> Result<GateOutcome, Rejected> {
        if notice::cluster_of(&datagram.bytes).is_some() {
            let notice = sealer.open_notice(&datagram.bytes)?;
            return Ok(self.obey(now, sealer, directory, notice));
        }
        let authentic = sealer.authenticate(&datagram.bytes)?;
        let DatagramHeader { from, run, counter, .. } = authentic.header;
        let address = datagram.from.ip().to_canonical();
        let is_configured = directory.is_configured(from, address);
        let sighting = RunSighting { run, counter, address, is_configured };
        let (notice, outcome) = match self.judge(now, sealer, sighting, authentic) {
            Ok(admitted) => return admitted,
            Err(RunAdmission::Believed | RunAdmission::Undecided) => {
                return Ok(GateOutcome::Handled);
            }
            Err(RunAdmission::Elsewhere) => return Err(Rejected::Elsewhere),
            Err(RunAdmission::Repeated { highest }) => {
                (RunNotice::Repeated { highest }, Err(Rejected::Replayed))
            }
            Err(RunAdmission::Renumber { above }) => {
                (RunNotice::Renumber { above }, Err(Rejected::OldRun))
            }
            Err(RunAdmission::Duplicate { holder, is_outranked }) => {
                let addresses = RivalAddresses { holder, duplicate: address };
                self.note_duplicate(now, directory, from, addresses);
                (RunNotice::Duplicate { addresses, is_outranked }, Ok(GateOutcome::Handled))
            }
        };
        self.answer(
            now,
            NoticeChannel { sealer, net },
            datagram,
            MemberRun { member: from, run },
            notice,
        );
        outcome
    }

    /// Passes a datagram to the sealer if its run is trusted. Otherwise returns the admission
    /// decision as the error.
    fn judge(
        &mut self,
        now: Instant,
        sealer: &mut Sealer,
        sighting: RunSighting,
        datagram: AuthenticDatagram,
    ) -> Result<Result<GateOutcome, Rejected>, RunAdmission> {
        let from = datagram.header.from;
        let runs = self.members.entry(from).or_default();
        let session = sealer.heard.get(&from).filter(|session| session.run == sighting.run);
        let is_new_run = session.is_none();
        if let Some(session) = session.filter(|session| !session.window.is_new(sighting.counter)) {
            // The counter has been seen before. If the authentication tag is the same too, the
            // network delivered the datagram twice. Otherwise the sender was restored from a
            // snapshot.
            if session.recent.contains(&datagram.tag) {
                return Ok(Err(Rejected::Replayed));
            }
            return Err(RunAdmission::Repeated { highest: session.window.highest() });
        }
        match runs.judge(now, sighting) {
            RunAdmission::Believed => Ok(sealer
                .accept(datagram)
                .map(|(from, message)| GateOutcome::Message { from, message, is_new_run })),
            refusal => Err(refusal),
        }
    }

    /// Sends a notice about a member's run to the source address of `datagram`.
    pub(crate) fn answer(
        &mut self,
        now: Instant,
        NoticeChannel { sealer, net }: NoticeChannel<'_, impl Net>,
        datagram: &Datagram,
        MemberRun { member, run }: MemberRun,
        notice: RunNotice,
    ) {
        let kind = discriminant(&notice);
        self.notified.retain(|(_, _, at)| now < *at + NOTICE_PAUSE);
        if self.notified.iter().any(|(to, sent_kind, _)| (*to, *sent_kind) == (member, kind)) {
            return;
        }
        self.notified.push((member, kind, now));
        for bytes in sealer.seal_notice(member, run, notice) {
            net.send(datagram.link, datagram.from, &bytes);
        }
    }

    fn obey(
        &mut self,
        now: Instant,
        sealer: &mut Sealer,
        directory: &impl MemberDirectory,
        ReceivedNotice { from, run, notice }: ReceivedNotice,
    ) -> GateOutcome {
        match notice {
            RunNotice::Probe { incarnation, address } if from == sealer.identity.node => {
                return GateOutcome::Probed { run, incarnation, address };
            }
            RunNotice::Withdrawn { addresses } => {
                self.members.entry(from).or_default().withdraw(run);
                self.note_duplicate(now, directory, from, addresses);
            }
            _ if run != sealer.run => {}
            RunNotice::Duplicate { addresses, is_outranked } => {
                return GateOutcome::Duplicate { says: from, addresses, is_outranked };
            }
            RunNotice::Renumber { above } if from != NodeId::WITNESS || above < WITNESS_RUN_MAX => {
                sealer.renumber(above);
                let peer = directory.name_of(from);
                info!(
                    peer,
                    run = sealer.run,
                    "a peer has seen a higher run number from this node than the current one: \
                     raising this node's run number"
                );
            }
            RunNotice::Repeated { highest } if highest > sealer.counter => {
                let is_own_future = highest - sealer.counter < COUNTERS_PER_RUN_MAX;
                sealer.renumber(run);
                if is_own_future {
                    return GateOutcome::RolledBack { says: from };
                }
            }
            RunNotice::Probe { .. } | RunNotice::Renumber { .. } | RunNotice::Repeated { .. } => {}
        }
        GateOutcome::Handled
    }

    /// Reports that another machine claims to be `member`.
    pub(crate) fn note_duplicate(
        &mut self,
        now: Instant,
        directory: &impl MemberDirectory,
        member: NodeId,
        RivalAddresses { holder, duplicate }: RivalAddresses,
    ) {
        let name = directory.name_of(member);
        let text = format!(
            "two machines claim to be {name}: {holder} and {duplicate}. The one at {duplicate} is \
             ignored. If the ignored machine is a clone or a restored copy, switch it off or \
             disconnect it. If it should replace {name}, switch off the machine at {holder} \
             and give {name}'s address to the replacement"
        );
        self.note_conflict(now, (member, duplicate), text);
    }

    /// Shows `text` as a problem for a while, and logs it unless it was logged recently.
    pub(crate) fn note_conflict(&mut self, now: Instant, key: (NodeId, IpAddr), text: String) {
        self.conflicts.retain(|_, conflict| now < conflict.seen_at + SHOWN_FOR);
        let reported_at = self.conflicts.remove(&key).map(|conflict| conflict.reported_at);
        if self.conflicts.len() == CONFLICTS_MAX {
            return;
        }
        let reported_at = reported_at.filter(|at| now < *at + REPORT_PERIOD).unwrap_or_else(|| {
            self.reports.push(text.clone());
            now
        });
        self.conflicts.insert(key, Conflict { text, seen_at: now, reported_at });
    }

    /// Removes and returns the messages that are waiting to be logged.
    pub(crate) fn take_reports(&mut self) -> Vec<String> {
        std::mem::take(&mut self.reports)
    }

    /// Returns a message for each duplicate machine seen in the last few seconds, for `havre
    /// state`.
    pub(crate) fn problems(&self, now: Instant) -> impl Iterator<Item = String> {
        let present = self.conflicts.values().filter(move |one| now < one.seen_at + SHOWN_FOR);
        present.map(|conflict| conflict.text.clone())
    }

    /// Publishes the addresses of rejected machines in `peers`, so that the data paths do not
    /// communicate with them.
    pub(crate) fn publish_refusals(&self, now: Instant, peers: &Peers) {
        for (node, runs) in &self.members {
            peers.refuse(*node, runs.refused_addresses(now));
        }
    }
}

#[cfg(test)]
mod tests;
