//! Decides whether the disks of a module work, by probing them regularly.
//!
//! ```text
//!            a probe is `stall` old              it is `limit` old
//!   Healthy ------------------------> Stalled ---------------------> Hung
//!    |   ^------------- the probe succeeds ------|-------------------|
//!    v   | two probes in a row succeed
//!   Failed
//! ```
//! A probe is one small write followed by a sync. A disk that is merely busy still completes the
//! probe, however long its queue of other work is. Each probed *target* (a disk or the data path)
//! has at most one probe in progress, so the age of that probe shows how long the target has been
//! unresponsive.
//!
//! `module/mirror/health.rs` decides how a module reacts to each state.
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

/// The minimum and the maximum interval between probes.
const PERIOD: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(5));
/// The range of [`StorageLimits::stall`], the time after which an unanswered probe counts as
/// stalled. A shorter `disktimeout` overrides the minimum.
const STALL: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(10));
/// A failed disk is used again after this many consecutive probes have succeeded.
const RECOVERY_PROBES: u32 = 2;
/// The data path's time limit is this many times the limit of a disk. The data path needs more time
/// because it may be syncing a large file.
const DATA_PATH_FACTOR: u32 = 4;

/// The intervals and time limits of probes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct StorageLimits {
    /// The interval between two probes of a target.
    pub period: Duration,
    /// If a probe is unanswered for this long, its target counts as stalled.
    pub stall: Duration,
    /// If a probe is unanswered for this long, its disk counts as hung (`disktimeout`).
    pub limit: Duration,
    /// The same limit for the data path.
    pub data_path_limit: Duration,
    /// If the secondary's data path does not respond for this long, the primary continues without
    /// the secondary.
    pub hold: Duration,
}

impl StorageLimits {
    /// Derives the limits from the heartbeat timeout. The aim is to drop an unhealthy secondary as
    /// quickly as a dead one. However, `hold` is never shorter than 3 s.
    pub fn new(heartbeat_timeout: Duration, disk_timeout: Duration) -> Self {
        let period = (heartbeat_timeout / 5).clamp(PERIOD.0, PERIOD.1);
        let hold = heartbeat_timeout.saturating_sub(period).max(STALL.0);
        let (stall, data_path_limit) =
            (hold.min(STALL.1).min(disk_timeout), disk_timeout * DATA_PATH_FACTOR);
        Self { period, stall, limit: disk_timeout, data_path_limit, hold }
    }

    /// Returns the limits for a data path that is taking over the mounts of an earlier daemon. It
    /// syncs no large file then, and the whole application waits for it.
    pub const fn while_resuming(self) -> Self {
        Self { data_path_limit: self.limit, ..self }
    }
}

/// The health of one target, or the worst health among all targets. Worse states compare as
/// greater.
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
    /// When the target counts as hung.
    hung_at: Instant,
    round: u64,
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
struct WatchedTarget {
    target: StorageTarget,
    health: StorageHealth,
    pending: Option<PendingProbe>,
    next_at: Instant,
    /// The round in which the last completed probe was sent. See `StorageMonitor::round`.
    answered_round: u64,
    /// The last error, and the number of probes that have succeeded after it.
    failure: Option<(String, u32)>,
}

impl WatchedTarget {
    fn limit(&self, limits: &StorageLimits) -> Duration {
        match self.target {
            StorageTarget::DataPath => limits.data_path_limit,
            StorageTarget::DataDisk | StorageTarget::StateDisk => limits.limit,
        }
    }

    fn health_at(&self, now: Instant, limits: &StorageLimits) -> StorageHealth {
        let age = self.pending.map_or(Duration::ZERO, |probe| now.since(probe.sent));
        match self.failure {
            Some(_) => StorageHealth::Failed,
            None if mutant::active(Mutant::HangNotNoticed) => StorageHealth::Healthy,
            None if self.pending.is_some_and(|probe| now >= probe.hung_at) => StorageHealth::Hung,
            None if age >= limits.stall => StorageHealth::Stalled,
            None => StorageHealth::Healthy,
        }
    }

    fn deadline(&self, limits: &StorageLimits) -> Option<Instant> {
        match (self.pending, self.health) {
            (None, _) => Some(self.next_at),
            _ if mutant::active(Mutant::HangNotNoticed) => None,
            (Some(probe), StorageHealth::Healthy) => Some(probe.sent + limits.stall),
            (Some(probe), StorageHealth::Stalled) => Some(probe.hung_at),
            (Some(_), StorageHealth::Hung | StorageHealth::Failed) => None,
        }
    }
}

/// Schedules the probes of one module and tracks their results.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct StorageMonitor {
    targets: Vec<WatchedTarget>,
    /// Each call of `demand_proof` begins a new round, and this field counts the rounds. Only a
    /// probe that was sent in the current round proves that its target works.
    round: u64,
    /// If the last probe of the data disks found a full disk, the path that has no free space.
    full: Option<String>,
}

impl StorageMonitor {
    /// Creates a monitor. If the module replicates nothing, only the state disk is probed.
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

    /// Requests new probes of all targets. When they have succeeded, [`is_proven`](Self::is_proven)
    /// returns true.
    pub fn demand_proof(&mut self) {
        self.round += 1;
    }

    /// Returns whether every target is healthy and has completed a new probe. A probe is new if it
    /// was sent after the last call of [`demand_proof`](Self::demand_proof).
    pub fn is_proven(&self) -> bool {
        let proven = |watched: &WatchedTarget| watched.answered_round == self.round;
        self.targets.iter().all(proven) && self.health() == StorageHealth::Healthy
    }

    /// Calls `send` for each probe that is due.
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
                let hung_at = now + watched.limit(limits);
                watched.pending = Some(PendingProbe { op, sent: now, hung_at, round: self.round });
                watched.next_at = now.next_multiple_of(limits.period);
            }
        }
    }

    /// Processes the result of the command `op`. Returns `false` if that command was not a probe.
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

    /// Re-evaluates all targets, and returns the targets whose health has changed.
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

    /// Returns the worst health among all targets, as of the last evaluation.
    pub fn health(&self) -> StorageHealth {
        self.worst().map_or(StorageHealth::Healthy, |watched| watched.health)
    }

    pub fn health_of(&self, target: StorageTarget) -> StorageHealth {
        let watched = self.targets.iter().find(|watched| watched.target == target);
        watched.map_or(StorageHealth::Healthy, |watched| watched.health)
    }

    /// Returns whether any probe has been unanswered for at least the time `stall`.
    pub fn has_stalled_probe(&self, now: Instant, limits: &StorageLimits) -> bool {
        let mut pending = self.targets.iter().filter_map(|watched| watched.pending);
        pending.any(|probe| now.since(probe.sent) >= limits.stall)
    }

    /// Returns the problem of the target with the worst health, or `None` if all targets are
    /// healthy.
    pub fn impediment(&self) -> Option<Impediment> {
        self.impediment_of(self.worst()?.target)
    }

    /// Returns the problem to report if a data disk is full. A full disk lowers the protection that
    /// users see, but is no failure. The application can still overwrite and delete files, and the
    /// peer's disk may be just as full.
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

    /// Returns the target with the worst health. In a tie, a disk is preferred to the data path,
    /// because an unresponsive data path is usually waiting for a disk.
    fn worst(&self) -> Option<&WatchedTarget> {
        self.targets.iter().rev().max_by_key(|watched| watched.health)
    }

    pub fn deadline(&self, limits: &StorageLimits) -> Option<Instant> {
        self.targets.iter().filter_map(|watched| watched.deadline(limits)).min()
    }
}

#[cfg(test)]
mod tests;
