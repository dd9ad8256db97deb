//! Decides which run of a cluster member to accept when datagrams arrive from several runs. A *run*
//! is the life of a daemon from its start to its exit.
//!
//! A restarted daemon, a clone of the member's machine and a restored snapshot all have the
//! member's keys. Each run has a number, but the number does not reveal which of the three it is.
//! This file uses two other clues: the sender's address, and whether the earlier run still sends.
//! The code calls the accepted run the *believed* run. Another run replaces the believed run as
//! follows:
//!
//! | if the other run | it replaces the believed run |
//! |---|---|
//! | uses an address of the believed run, as after a restart | immediately |
//! | has an address from `cluster.xml`, and the believed run has none | immediately |
//! | was the believed run before, and is still alive | immediately, but not back and forth |
//! | has a different address from `cluster.xml` | after [`SILENCE_SHORT`] |
//! | uses any other address | after [`SILENCE_LONG`] |
//! | is a known duplicate without an address from `cluster.xml` | never |
//!
//! The number of the believed run never decreases, so replayed datagrams from an earlier run are
//! never accepted. If a run should be accepted but has a lower number, the receiver asks it to take
//! a higher number.
//!
//! The runtime authenticates datagrams before they reach this code. The runtime also filters out
//! repeated datagrams of the believed run (the *replay window*), and informs senders why they are
//! refused.

use std::{net::IpAddr, time::Duration};

use crate::{
    mutant::{self, Mutant},
    time::Instant,
};

/// If the believed run sends nothing for this long, a run at another configured address may replace
/// it.
pub const SILENCE_SHORT: Duration = Duration::from_secs(3);
/// If the believed run sends nothing for this long, a run at an unknown address may replace it.
/// This time is longer than the default heartbeat timeout. If a primary dies, its secondary
/// therefore takes over before it would accept a clone of that primary.
pub const SILENCE_LONG: Duration = Duration::from_secs(40);
/// If datagrams from two runs overlap for this long, they come from two machines and are not just
/// delayed.
const OVERLAP: Duration = Duration::from_secs(1);
/// A refused run counts as present for this long after its last datagram. The value allows for the
/// fact that a node may contact its witness only every 10 s.
const PRESENCE: Duration = Duration::from_secs(15);
/// The number of runs that are remembered in addition to the believed run.
const OTHERS_MAX: usize = 8;
/// The number of addresses that are remembered for each run.
const ADDRESSES_MAX: usize = 16;

/// The facts about a sender that an authenticated datagram reveals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunSighting {
    pub run: u64,
    pub counter: u64,
    pub address: IpAddr,
    /// Whether `cluster.xml` assigns `address` to the member, directly or through a host name.
    pub is_configured: bool,
}

/// The decision on a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunAdmission {
    /// The datagram is accepted, because its run is, or has just become, the believed run.
    Believed,
    /// The datagram is refused, but it is too early to give the sender a reason.
    Undecided,
    /// The datagram is refused because its counter is not above `highest`, the highest counter that
    /// its run has already used.
    Repeated { highest: u64 },
    /// The datagram is refused, but the sender will be accepted if it takes a run number greater
    /// than `above`.
    Renumber { above: u64 },
    /// The datagram is refused because the believed run is at another address. The sender may be
    /// accepted after the believed run has sent nothing for long enough.
    Elsewhere,
    /// The datagram is refused because another machine, at the address `holder`, is acting as this
    /// member.
    Duplicate {
        holder: IpAddr,
        /// Whether that machine has an address from `cluster.xml` and the sender does not.
        is_outranked: bool,
    },
}

#[derive(Debug, Clone)]
struct KnownRun {
    run: u64,
    counter: u64,
    /// The run's addresses, with the most recent last. The list is never empty.
    addresses: Vec<IpAddr>,
    heard_at: Instant,
    /// Whether the run has sent from an address in `cluster.xml`. This stays true even if the host
    /// name later resolves to a clone.
    is_configured: bool,
    was_believed: bool,
    /// Whether this run was replaced by another run and later became the believed run again. If so,
    /// both runs were alive at once, and the other run was a duplicate.
    has_returned: bool,
    /// Whether the run has sent datagrams at the same time as the believed run.
    is_duplicate: bool,
    /// Whether the run has reported that it is a duplicate.
    has_withdrawn: bool,
    was_told_to_renumber: bool,
    refused_since: Option<Instant>,
}

/// The runs of one member, as seen by one receiver.
#[derive(Debug, Clone, Default)]
pub struct MemberRuns {
    believed: Option<KnownRun>,
    others: Vec<KnownRun>,
}

impl MemberRuns {
    /// Decides whether to accept an authenticated datagram. A datagram from the believed run must
    /// already have passed the replay window.
    pub fn judge(&mut self, now: Instant, sighting: RunSighting) -> RunAdmission {
        let Some(mut believed) = self.believed.take() else {
            self.believed = Some(KnownRun::new(now, sighting));
            return RunAdmission::Believed;
        };
        if believed.run == sighting.run {
            believed.note(now, sighting);
            self.believed = Some(believed);
            return RunAdmission::Believed;
        }
        let (other, verdict) = match self.take_other(sighting.run) {
            Some(other) if sighting.counter <= other.counter => {
                let highest = other.counter;
                (other, RunAdmission::Repeated { highest })
            }
            known => {
                let mut other = known.unwrap_or_else(|| self.successor(now, sighting, &believed));
                other.note(now, sighting);
                let verdict = other.contest(now, &believed);
                (other, verdict)
            }
        };
        if verdict == RunAdmission::Believed {
            self.replace(now, believed, other);
        } else {
            self.believed = Some(believed);
            self.remember(other);
        }
        verdict
    }

    /// Records that a run has reported that it is a duplicate. Any other run may then replace it
    /// immediately.
    pub fn withdraw(&mut self, run: u64) {
        for known in self.believed.iter_mut().chain(&mut self.others) {
            known.has_withdrawn |= known.run == run;
        }
    }

    /// Returns the addresses of runs that were refused recently, except for addresses that the
    /// believed run also uses.
    pub fn refused_addresses(&self, now: Instant) -> Vec<IpAddr> {
        let is_believed = |address: &IpAddr| self.believed.iter().any(|run| run.is_at(*address));
        let refused =
            self.others.iter().filter(|run| run.refused_since.is_some() && run.is_present(now));
        refused.flat_map(|run| &run.addresses).copied().filter(|at| !is_believed(at)).collect()
    }

    fn take_other(&mut self, run: u64) -> Option<KnownRun> {
        let index = self.others.iter().position(|other| other.run == run)?;
        Some(self.others.remove(index))
    }

    /// Creates the entry for a new run. The entry inherits the known facts about the machine at the
    /// run's address.
    fn successor(&self, now: Instant, sighting: RunSighting, believed: &KnownRun) -> KnownRun {
        let mut new = KnownRun::new(now, sighting);
        let is_there = |run: &&KnownRun| run.is_at(sighting.address) && run.is_present(now);
        if believed.is_at(sighting.address) {
            new.is_configured |= believed.is_configured;
        } else if let Some(earlier) = self.others.iter().rev().find(is_there) {
            new.is_configured |= earlier.is_configured;
            new.was_believed = earlier.was_believed;
            new.is_duplicate = earlier.is_duplicate;
            new.was_told_to_renumber = earlier.was_told_to_renumber;
        }
        new
    }

    fn replace(&mut self, now: Instant, mut old: KnownRun, mut new: KnownRun) {
        let has_renumbered = |run: &KnownRun| {
            run.was_believed && run.was_told_to_renumber && run.is_present(now) && run.meets(&new)
        };
        new.has_returned = new.was_believed || self.others.iter().any(has_renumbered);
        (new.is_duplicate, new.was_told_to_renumber, new.refused_since) = (false, false, None);
        old.was_believed = true;
        self.believed = Some(new);
        self.remember(old);
    }

    fn remember(&mut self, run: KnownRun) {
        self.others.push(run);
        self.others.sort_by_key(|run| run.heard_at);
        if self.others.len() > OTHERS_MAX {
            self.others.remove(0);
        }
    }
}

impl KnownRun {
    fn new(now: Instant, sighting: RunSighting) -> Self {
        Self {
            run: sighting.run,
            counter: sighting.counter,
            addresses: vec![sighting.address],
            heard_at: now,
            is_configured: sighting.is_configured,
            was_believed: false,
            has_returned: false,
            is_duplicate: false,
            has_withdrawn: false,
            was_told_to_renumber: false,
            refused_since: None,
        }
    }

    fn note(&mut self, now: Instant, sighting: RunSighting) {
        self.counter = self.counter.max(sighting.counter);
        self.heard_at = now;
        self.is_configured |= sighting.is_configured;
        self.has_withdrawn = false;
        self.addresses.retain(|address| *address != sighting.address);
        if self.addresses.len() == ADDRESSES_MAX {
            self.addresses.remove(0);
        }
        self.addresses.push(sighting.address);
    }

    fn is_at(&self, address: IpAddr) -> bool {
        self.addresses.contains(&address)
    }

    fn meets(&self, other: &Self) -> bool {
        self.addresses.iter().any(|address| other.is_at(*address))
    }

    fn is_present(&self, now: Instant) -> bool {
        now.since(self.heard_at) < PRESENCE
    }

    /// Decides whether this run, which has just sent a datagram, replaces the believed run.
    fn contest(&mut self, now: Instant, believed: &Self) -> RunAdmission {
        if mutant::active(Mutant::NewestRunWins) {
            let is_newer = self.run > believed.run;
            return if is_newer { RunAdmission::Believed } else { RunAdmission::Undecided };
        }
        let since = *self.refused_since.get_or_insert(now);
        self.is_duplicate |= believed.heard_at >= since + OVERLAP;
        if self.may_replace(now, believed) {
            if self.run > believed.run {
                return RunAdmission::Believed;
            }
            self.was_told_to_renumber = true;
            return RunAdmission::Renumber { above: believed.run };
        }
        if self.is_duplicate {
            let holder = *believed.addresses.last().expect("every run has an address");
            let is_outranked = believed.is_configured && !self.is_configured;
            return RunAdmission::Duplicate { holder, is_outranked };
        }
        // Give no reason yet, because the believed run may simply be between two datagrams.
        if now.since(since) < SILENCE_SHORT {
            RunAdmission::Undecided
        } else {
            RunAdmission::Elsewhere
        }
    }

    fn may_replace(&self, now: Instant, believed: &Self) -> bool {
        if believed.has_withdrawn || self.is_configured && !believed.is_configured {
            return true;
        }
        let silence = now.since(believed.heard_at);
        if believed.is_configured && !self.is_configured {
            return !self.is_duplicate && silence >= SILENCE_LONG;
        }
        if silence >= SILENCE_LONG {
            return true;
        }
        if self.is_duplicate {
            // If this run was told to take a higher number, that request may have been lost. Let it
            // win again, so that the request is repeated.
            return self.was_told_to_renumber && !believed.has_returned;
        }
        if self.was_believed {
            return !believed.has_returned;
        }
        self.meets(believed) || self.is_configured && silence >= SILENCE_SHORT
    }
}

#[cfg(test)]
mod tests;
