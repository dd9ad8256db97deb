//! Checks the property `verdict-timely`. The verdict is the cluster's own statement of whether a
//! module would survive a failure. A broken disk, a full disk or stalled commits must soon end the
//! verdict "protected".

use std::time::Duration;

use havre_core::{config::module::DISK_TIMEOUT, storage::StorageLimits};

use super::DirectEngine;
use crate::{
    disk::{DiskArea, DiskFaults},
    expect::Property,
    net::HostId,
    oracle::ObservedCluster,
    plan::RunPlan,
    time::SimTime,
};

const CHECK_PERIOD: Duration = Duration::from_millis(500);
/// Extra time that the verdict is given to change. It covers a storage probe in progress, clock
/// drift, and the interval between two checks.
const MARGIN: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct TimelyVerdict {
    check_at: SimTime,
    /// The last time that a check found the verdict acceptable: either nothing was wrong, or the
    /// verdict was not "protected".
    correct_at: SimTime,
    /// The faults of both disks at the last check. Whenever the faults change, the verdict's time
    /// limit starts again, because the nodes need time to detect a new fault.
    faults: [DiskFaults; 2],
}

impl TimelyVerdict {
    pub(super) fn of(plan: &RunPlan) -> Option<Self> {
        let judged = plan.expect.judged().contains(&Property::VerdictTimely);
        (judged && plan.setup.farm.is_none()).then(Self::default)
    }
}

impl DirectEngine<'_> {
    /// Checks the verdict if a check is due. Call this between two events.
    pub(super) fn check_verdict_timeliness(&mut self) {
        let Some(mut timely) = self.timely.filter(|timely| timely.check_at <= self.now) else {
            return;
        };
        timely.check_at = self.now + CHECK_PERIOD;
        let faults = self.pair().map(|host| self.machines[host.index()].disk.faults);
        if std::mem::replace(&mut timely.faults, faults) != faults {
            timely.correct_at = self.now;
        }
        let limits = StorageLimits::new(self.plan.setup.timeout, DISK_TIMEOUT);
        let lasted = self.now.since(timely.correct_at);
        match self.what_is_wrong().filter(|_| self.is_called_protected()) {
            Some(_) if lasted <= limits.period + limits.stall + MARGIN => {}
            Some(wrong) => {
                let text = format!("called protected for {lasted:?} while {wrong}");
                self.violated(Property::VerdictTimely, text);
                timely.correct_at = self.now;
            }
            None => timely.correct_at = self.now,
        }
        self.timely = Some(timely);
    }

    /// Describes a current problem that the nodes are able to detect, or returns `None`.
    fn what_is_wrong(&self) -> Option<String> {
        let pair @ [one, other] = self.pair();
        if !pair.into_iter().all(|host| self.is_prompt(host) && self.daemon_runs(host)) {
            return None;
        }
        // A module without replicated data needs only the state disk, where space is reserved.
        let matters = |it: &DiskFaults| {
            self.plan.setup.replicated
                || it.area == DiskArea::State
                || it.area == DiskArea::Whole && !it.full
        };
        let faults = |host: HostId| {
            Some(self.machines[host.index()].disk.faults).filter(matters).unwrap_or_default()
        };
        if let Some(host) = pair.into_iter().find(|host| faults(*host).is_broken()) {
            return Some(format!("the disk of {host} is broken"));
        }
        if let Some(host) = pair.into_iter().find(|host| faults(*host).full) {
            return Some(format!("a disk of {host} is full"));
        }
        // Count delayed commits only under normal conditions. A slow or full disk, or a slow
        // network, delays commits although nothing has failed.
        let setup = &self.plan.setup;
        let usual = [(one, other), (other, one)].into_iter().all(|(host, peer)| {
            faults(host) == DiskFaults::default()
                && self.net.weather(0, host, peer) == setup.weather
        });
        let held = self.commits_wait_since().is_some_and(|at| self.now.since(at) >= CHECK_PERIOD);
        (usual && held).then(|| "commits are held".to_owned())
    }
}
