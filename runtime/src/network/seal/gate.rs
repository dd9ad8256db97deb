//! Admits the datagrams of one run of each member, and tells other runs why they are refused.
//!
//! Nodes and the witness receive through a gate. [`MemberRuns`] decides which run is believed; this
//! file applies its verdicts, sends and obeys [notices](super::notice), and words the reports.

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

/// Least time between two notices of one kind to one member.
const NOTICE_PAUSE: Duration = Duration::from_millis(20);
/// How long a duplicate is shown after its last datagram.
const PRESENT: Duration = Duration::from_secs(12);
/// Time after which a duplicate that is still there is logged again.
const REPORT_PERIOD: Duration = Duration::from_secs(600);
/// Duplicates that are shown at one time.
const CONFLICTS_MAX: usize = 16;
/// Highest run number that the witness can make a node take. It leaves room for all later runs.
const WITNESS_RUN_MAX: u64 = 1 << 62;

/// What `cluster.xml` says about the members.
pub(crate) trait MemberDirectory {
    fn is_configured(&self, node: NodeId, address: IpAddr) -> bool;
    fn name_of(&self, node: NodeId) -> String;
}

/// What is needed to seal a notice and send it.
pub(crate) struct NoticeSender<'a, N> {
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
        // The witness only answers where it was asked, and may do so from any of its addresses.
        node == NodeId::WITNESS || Self::is_configured(self, node, address)
    }

    fn name_of(&self, node: NodeId) -> String {
        Self::name_of(self, node)
    }
}

/// What an authentic datagram means for its receiver.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum GateOutcome {
    /// A message of the believed run of a member.
    Message { from: NodeId, message: Message, is_new_run: bool },
    /// A member refuses this run because it believes another machine.
    Duplicate { says: NodeId, addresses: RivalAddresses, is_outranked: bool },
    /// Another process with this member's keys asks who has `address`.
    Probed { run: u64, incarnation: u64, address: IpAddr },
    /// A member has heard counters of this run that lie in its future: the memory of this machine
    /// was restored from a snapshot. The sealer has taken a new run.
    RolledBack { says: NodeId },
    /// The gate has done all that there is to do.
    Handled,
}

#[derive(Debug)]
struct Conflict {
    text: String,
    seen_at: Instant,
    reported_at: Instant,
}

/// What one receiver knows of the runs of all other members.
#[derive(Debug, Default)]
pub(crate) struct RunGate {
    members: BTreeMap<NodeId, MemberRuns>,
    notified: Vec<(NodeId, Discriminant<RunNotice>, Instant)>,
    /// By member and by the address of its duplicate.
    conflicts: BTreeMap<(NodeId, IpAddr), Conflict>,
    reports: Vec<String>,
}

impl RunGate {
    /// Takes a datagram. Survives any bytes.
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
            NoticeSender { sealer, net },
            datagram,
            MemberRun { member: from, run },
            notice,
        );
        outcome
    }

    /// Passes a datagram to the sealer if its run is believed, and otherwise returns the verdict.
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
            // The network repeats datagrams, but only a restored sender seals two under one number.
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

    /// Sends a notice about the run of a member to the address from which `datagram` came.
    pub(crate) fn answer(
        &mut self,
        now: Instant,
        NoticeSender { sealer, net }: NoticeSender<'_, impl Net>,
        datagram: &Datagram,
        MemberRun { member, run }: MemberRun,
        notice: RunNotice,
    ) {
        let kind = discriminant(&notice);
        self.notified.retain(|(_, _, at)| now < *at + NOTICE_PAUSE);
        if self.notified.iter().any(|(to, told, _)| (*to, *told) == (member, kind)) {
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
                info!(peer, run = sealer.run, "a member knows a later run: this one is renumbered");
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
             ignored. If it is a clone or a restored copy, switch it off or disconnect it; if it \
             is to replace {name}, switch the other one off and give it {name}'s address"
        );
        self.note_conflict(now, (member, duplicate), text);
    }

    /// Shows a text as a problem for a while, and logs it unless that was done recently.
    pub(crate) fn note_conflict(&mut self, now: Instant, key: (NodeId, IpAddr), text: String) {
        self.conflicts.retain(|_, conflict| now < conflict.seen_at + PRESENT);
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

    /// Returns the texts that are to be logged.
    pub(crate) fn take_reports(&mut self) -> Vec<String> {
        std::mem::take(&mut self.reports)
    }

    /// The duplicates of the last seconds, for `havre state`.
    pub(crate) fn problems(&self, now: Instant) -> impl Iterator<Item = String> {
        let present = self.conflicts.values().filter(move |one| now < one.seen_at + PRESENT);
        present.map(|conflict| conflict.text.clone())
    }

    /// Tells the data paths, through `peers`, which machines they must not talk to.
    pub(crate) fn publish_refusals(&self, now: Instant, peers: &Peers) {
        for (node, runs) in &self.members {
            peers.refuse(*node, runs.refused_addresses(now));
        }
    }
}

#[cfg(test)]
mod tests;
