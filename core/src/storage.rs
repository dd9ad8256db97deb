//! Storage health: decides from regular probes whether the disks of a module work.
//!
//! ```text
//!            a probe is `stall` old              it is `limit` old
//!   Healthy ------------------------> Stalled ---------------------> Hung
//!    |   ^------------- the probe succeeds ------|-------------------|
//!    v   | two probes in a row succeed
//!   Failed
//! ```
//! Each target has one probe under way at most, so the age of that probe is the age of the oldest
//! request that the disk has not answered. A probe is one small write and a sync: a disk that is
//! only busy answers it, however long its queue of other work is.
//!
//! What follows from each state is decided in `module/mirror/health.rs`.
//!
//! Source: docs/adr/0017-storage-health.md

use std::time::Duration;

use crate::{
    effect::{Outcome, StorageProbe},
    ids::OpId,
    mutant::{self, Mutant},
    status::{Impediment, StorageTarget},
    time::Instant,
};

/// Shortest and longest period of probes.
const PERIOD: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(5));
/// Least and greatest age at which a probe counts as stalled.
const STALL: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(10));
/// Successful probes in a row after which a disk that has failed is used again.
const RECOVERY_PROBES: u32 = 2;
/// The data path may take this many times as long as a disk: it may be syncing a large file.
const DATA_PATH_FACTOR: u32 = 4;

/// The times that probes are judged by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct StorageLimits {
    /// Pause between two probes of a target.
    pub period: Duration,
    /// Age of a probe at which its target counts as stalled.
    pub stall: Duration,
    /// Age of a probe at which its disk counts as hung (`disktimeout`).
    pub limit: Duration,
    /// Silence of the secondary's data path after which the primary goes on without it.
    pub hold: Duration,
}

impl StorageLimits {
    /// Derives the times from the heartbeat time-out, so that a sick secondary is given up no later
    /// than a dead one.
    pub fn new(heartbeat_timeout: Duration, disk_timeout: Duration) -> Self {
        let period = (heartbeat_timeout / 5).clamp(PERIOD.0, PERIOD.1);
        let hold = heartbeat_timeout.saturating_sub(period).max(STALL.0);
        Self { period, stall: hold.min(STALL.1).min(disk_timeout), limit: disk_timeout, hold }
    }
}

/// The state of a target, or the worst one of all targets. The worst is the greatest.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub enum StorageHealth {
    Healthy,
    Stalled,
    Hung,
    Failed,
}

#[derive(Debug, Clone, Copy, serde::Serialize, serde::Deserialize)]
struct PendingProbe {
    op: OpId,
    sent: Instant,
    round: u64,
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
struct WatchedTarget {
    target: StorageTarget,
    health: StorageHealth,
    pending: Option<PendingProbe>,
    next_at: Instant,
    /// The round in which the last probe that has ended was sent.
    answered_round: u64,
    /// The last error, and how many probes have succeeded since.
    failure: Option<(String, u32)>,
}

impl WatchedTarget {
    fn limit(&self, limits: &StorageLimits) -> Duration {
        match self.target {
            StorageTarget::DataPath => limits.limit * DATA_PATH_FACTOR,
            StorageTarget::DataDisk | StorageTarget::StateDisk => limits.limit,
        }
    }

    fn health_at(&self, now: Instant, limits: &StorageLimits) -> StorageHealth {
        let age = self.pending.map_or(Duration::ZERO, |probe| now.since(probe.sent));
        match self.failure {
            Some(_) => StorageHealth::Failed,
            None if mutant::active(Mutant::HangNotNoticed) => StorageHealth::Healthy,
            None if age >= self.limit(limits) => StorageHealth::Hung,
            None if age >= limits.stall => StorageHealth::Stalled,
            None => StorageHealth::Healthy,
        }
    }

    fn deadline(&self, limits: &StorageLimits) -> Option<Instant> {
        match (self.pending, self.health) {
            (None, _) => Some(self.next_at),
            _ if mutant::active(Mutant::HangNotNoticed) => None,
            (Some(probe), StorageHealth::Healthy) => Some(probe.sent + limits.stall),
            (Some(probe), StorageHealth::Stalled) => Some(probe.sent + self.limit(limits)),
            (Some(_), StorageHealth::Hung | StorageHealth::Failed) => None,
        }
    }
}

/// The probes of one module.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct StorageMonitor {
    targets: Vec<WatchedTarget>,
    /// Counts demands for proof: only a probe that was sent after a demand satisfies it.
    round: u64,
    /// Where the last probe of the data disks found no free space.
    full: Option<String>,
}

impl StorageMonitor {
    /// A module that replicates nothing needs only the state disk.
    pub fn new(replicated: bool) -> Self {
        let needed = |target: &StorageTarget| replicated || *target == StorageTarget::StateDisk;
        let watch = |target| WatchedTarget {
            target,
            health: StorageHealth::Healthy,
            pending: None,
            next_at: Instant::ZERO,
            answered_round: 0,
            failure: None,
        };
        let all = [StorageTarget::DataDisk, StorageTarget::StateDisk, StorageTarget::DataPath];
        Self { targets: all.into_iter().filter(needed).map(watch).collect(), round: 0, full: None }
    }

    /// Asks for new probes of all targets; [`is_proven`](Self::is_proven) tells when they have
    /// succeeded.
    pub fn demand_proof(&mut self) {
        self.round += 1;
    }

    /// Whether every target has answered a probe that was sent after the last demand, and works.
    pub fn is_proven(&self) -> bool {
        let proven = |watched: &WatchedTarget| watched.answered_round == self.round;
        self.targets.iter().all(proven) && self.health() == StorageHealth::Healthy
    }

    /// Sends the probes that are due through `send`.
    pub fn send_due(
        &mut self,
        now: Instant,
        limits: &StorageLimits,
        mut send: impl FnMut(StorageProbe) -> OpId,
    ) {
        for watched in self.targets.iter_mut().filter(|watched| watched.pending.is_none()) {
            let demanded = watched.answered_round != self.round;
            if demanded || now >= watched.next_at {
                let fresh = demanded || watched.failure.is_some();
                let max_age = if fresh { Duration::ZERO } else { limits.period / 2 };
                let op = send(StorageProbe { target: watched.target, max_age });
                watched.pending = Some(PendingProbe { op, sent: now, round: self.round });
                watched.next_at = now + limits.period;
            }
        }
    }

    /// Takes the end of an order. Returns false if it was no probe.
    pub fn completed(&mut self, op: OpId, outcome: &Outcome) -> bool {
        for watched in &mut self.targets {
            let Some(probe) = watched.pending.take_if(|probe| probe.op == op) else { continue };
            watched.answered_round = probe.round;
            if watched.target == StorageTarget::DataDisk {
                self.full = match outcome {
                    Outcome::Full(_) if mutant::active(Mutant::FullDiskNotNoticed) => None,
                    Outcome::Full(place) => Some(place.clone()),
                    _ => None,
                };
            }
            watched.failure = match (outcome, watched.failure.take()) {
                (Outcome::Failed(error), _) => Some((error.clone(), 0)),
                (_, Some((error, good))) if good + 1 < RECOVERY_PROBES => Some((error, good + 1)),
                _ => None,
            };
            return true;
        }
        false
    }

    /// Judges all targets anew, and returns those whose state has changed.
    pub fn judge(
        &mut self,
        now: Instant,
        limits: &StorageLimits,
    ) -> Vec<(StorageTarget, StorageHealth)> {
        let changed = |watched: &mut WatchedTarget| {
            let health = watched.health_at(now, limits);
            let before = std::mem::replace(&mut watched.health, health);
            (before != health).then_some((watched.target, health))
        };
        self.targets.iter_mut().filter_map(changed).collect()
    }

    /// The worst state of all targets, as last judged.
    pub fn health(&self) -> StorageHealth {
        self.worst().map_or(StorageHealth::Healthy, |watched| watched.health)
    }

    pub fn health_of(&self, target: StorageTarget) -> StorageHealth {
        let watched = self.targets.iter().find(|watched| watched.target == target);
        watched.map_or(StorageHealth::Healthy, |watched| watched.health)
    }

    /// Whether a probe has been waiting for an answer for at least the stall time.
    pub fn has_stalled_probe(&self, now: Instant, limits: &StorageLimits) -> bool {
        let mut pending = self.targets.iter().filter_map(|watched| watched.pending);
        pending.any(|probe| now.since(probe.sent) >= limits.stall)
    }

    /// What is wrong with the target in the worst state.
    pub fn impediment(&self) -> Option<Impediment> {
        self.impediment_of(self.worst()?.target)
    }

    /// A full data disk is healthy: overwriting and deleting still work, and the peer's disk is
    /// probably as full. It only changes the verdict.
    pub fn lack_of_room(&self) -> Option<Impediment> {
        self.full.clone().map(|place| Impediment::DiskFull { place })
    }

    pub fn impediment_of(&self, target: StorageTarget) -> Option<Impediment> {
        let watched = self.targets.iter().find(|watched| watched.target == target)?;
        match (watched.health, &watched.failure) {
            (StorageHealth::Healthy, _) => None,
            (_, Some((error, _))) => Some(Impediment::DiskFailed { target, error: error.clone() }),
            (health, None) => {
                Some(Impediment::DiskStalled { target, hung: health == StorageHealth::Hung })
            }
        }
    }

    /// Of equals the first, because a data path that does not answer usually waits for a disk.
    fn worst(&self) -> Option<&WatchedTarget> {
        self.targets.iter().rev().max_by_key(|watched| watched.health)
    }

    pub fn deadline(&self, limits: &StorageLimits) -> Option<Instant> {
        self.targets.iter().filter_map(|watched| watched.deadline(limits)).min()
    }
}

#[cfg(test)]
mod tests;
