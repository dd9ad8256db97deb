//! Decides which run of a member is believed when datagrams of several runs arrive.
//!
//! A restarted daemon, a clone of its machine and a restored snapshot all hold the member's keys,
//! and the run number does not tell them apart. Their addresses do, and so does the fact that a run
//! that has ended sends nothing new. Another run replaces the believed one:
//!
//! | the other run | when |
//! |---|---|
//! | comes from an address of the believed run, as after a restart | at once |
//! | has an address from `cluster.xml`, and the believed run has none | at once |
//! | was believed until it was displaced, and is still alive | at once, but not back and forth |
//! | has another address from `cluster.xml` | after [`SILENCE_SHORT`] |
//! | comes from any other address | after [`SILENCE_LONG`] |
//! | is a known duplicate without an address from `cluster.xml` | never |
//!
//! The believed run number never decreases, so recorded datagrams of an earlier run stay worthless.
//! A run that deserves to be believed but has a lower number is told to take a higher one.
//!
//! The runtime authenticates datagrams before they are judged here, keeps the replay window of the
//! believed run, and tells senders why they are refused.

use std::{net::IpAddr, time::Duration};

use crate::{
    mutant::{self, Mutant},
    time::Instant,
};

/// Silence of the believed run after which a run at another configured address replaces it.
pub const SILENCE_SHORT: Duration = Duration::from_secs(3);
/// Silence of the believed run after which a run at an unknown address replaces it. This is longer
/// than the default heartbeat time-out, so that a secondary takes over from a dead primary before
/// it believes a clone of that primary.
pub const SILENCE_LONG: Duration = Duration::from_secs(40);
/// Two runs that are both heard for this long are two machines, and not one with late datagrams.
const OVERLAP: Duration = Duration::from_secs(1);
/// How long a refused run counts as present. A node asks its witness at least every 10 s.
const PRESENCE: Duration = Duration::from_secs(15);
/// Runs that are remembered besides the believed one.
const OTHERS_MAX: usize = 8;
/// Addresses that are remembered for each run.
const ADDRESSES_MAX: usize = 16;

/// What an authenticated datagram shows of its sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunSighting {
    pub run: u64,
    pub counter: u64,
    pub address: IpAddr,
    /// Whether `cluster.xml` gives the member this address, directly or through a host name.
    pub is_configured: bool,
}

/// What to do with a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunAdmission {
    /// Its run is the believed one, now or already.
    Believed,
    /// It is refused, and it is too early to say why.
    Undecided,
    /// It is refused: its run has already used the counter `highest`, which is not lower.
    Repeated { highest: u64 },
    /// It is refused, but its sender is believed once it takes a run number above `above`.
    Renumber { above: u64 },
    /// It is refused until the believed run, which is silent, has been silent for longer.
    Elsewhere,
    /// It is refused because another machine, at `holder`, is the member.
    Duplicate {
        holder: IpAddr,
        /// The holder has an address from `cluster.xml`, and the sender has none.
        is_outranked: bool,
    },
}

#[derive(Debug, Clone)]
struct KnownRun {
    run: u64,
    counter: u64,
    /// The most recent one is last. The list is never empty.
    addresses: Vec<IpAddr>,
    heard_at: Instant,
    /// It was heard at a configured address. This stays true if a clone takes the host name over.
    is_configured: bool,
    was_believed: bool,
    /// It was displaced once and came back, which proved that the displacing run is a duplicate.
    has_returned: bool,
    /// It was heard at the same time as the believed run.
    is_duplicate: bool,
    /// It has said itself that it is a duplicate.
    has_withdrawn: bool,
    was_told_to_renumber: bool,
    refused_since: Option<Instant>,
}

/// The runs of one member, as one receiver knows them.
#[derive(Debug, Clone, Default)]
pub struct MemberRuns {
    believed: Option<KnownRun>,
    others: Vec<KnownRun>,
}

impl MemberRuns {
    /// Judges an authenticated datagram. A datagram of the believed run must have passed the replay
    /// window.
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

    /// Notes that a run has found out that it is a duplicate. Any other run may replace it at once.
    pub fn withdraw(&mut self, run: u64) {
        for known in self.believed.iter_mut().chain(&mut self.others) {
            known.has_withdrawn |= known.run == run;
        }
    }

    /// The addresses from which only refused runs have been heard recently.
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

    /// Makes the entry of a new run, which inherits what is known of the machine at its address.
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

    /// Judges this run, which has just been heard, against the believed one.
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
        // The believed run may simply be between two datagrams.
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
            // The request to renumber may have been lost.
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
