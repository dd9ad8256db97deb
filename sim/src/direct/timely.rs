//! Judges `verdict-timely`: the verdict is not "protected" for long while a disk is broken or
//! full, or while no commit is acknowledged.

use std::time::Duration;

use havre_core::{config::module::DISK_TIMEOUT, storage::StorageLimits};

use super::DirectEngine;
use crate::{
    disk::DiskFaults, expect::Property, net::HostId, oracle::ObservedCluster, plan::RunPlan,
    time::SimTime,
};

const LOOK_PERIOD: Duration = Duration::from_millis(500);
/// For a probe that is under way, clocks that drift, and the period of these looks.
const MARGIN: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct TimelyVerdict {
    look_at: SimTime,
    /// The last look at which all was well, or the verdict was not "protected".
    honest_at: SimTime,
    /// The faults of both disks at the last look: the nodes need time to notice each new one.
    faults: [DiskFaults; 2],
}

impl TimelyVerdict {
    pub(super) fn of(plan: &RunPlan) -> Option<Self> {
        let judged = plan.expect.judged().contains(&Property::VerdictTimely);
        (judged && plan.setup.farm.is_none()).then(Self::default)
    }
}

impl DirectEngine<'_> {
    /// Call it between two events.
    pub(super) fn time_verdict(&mut self) {
        let Some(mut timely) = self.timely.filter(|timely| timely.look_at <= self.now) else {
            return;
        };
        timely.look_at = self.now + LOOK_PERIOD;
        let faults = HostId::DATA.map(|host| self.machines[host.index()].disk.faults);
        if std::mem::replace(&mut timely.faults, faults) != faults {
            timely.honest_at = self.now;
        }
        let limits = StorageLimits::new(self.plan.setup.timeout, DISK_TIMEOUT);
        let lasted = self.now.since(timely.honest_at);
        match self.what_is_wrong().filter(|_| self.is_called_protected()) {
            Some(_) if lasted <= limits.period + limits.stall + MARGIN => {}
            Some(wrong) => {
                let text = format!("called protected for {lasted:?} while {wrong}");
                self.violated(Property::VerdictTimely, text);
                timely.honest_at = self.now;
            }
            None => timely.honest_at = self.now,
        }
        self.timely = Some(timely);
    }

    /// What the nodes can know to be wrong now.
    fn what_is_wrong(&self) -> Option<String> {
        if !HostId::DATA.into_iter().all(|host| self.is_prompt(host) && self.daemon_runs(host)) {
            return None;
        }
        let faults = |host: HostId| self.machines[host.index()].disk.faults;
        if let Some(host) = HostId::DATA.into_iter().find(|host| faults(*host).is_broken()) {
            return Some(format!("the disk of {host} is broken"));
        }
        if let Some(host) = HostId::DATA.into_iter().find(|host| faults(*host).full) {
            return Some(format!("a disk of {host} is full"));
        }
        // A slow or full disk and a slow network delay commits without being faults.
        let setup = &self.plan.setup;
        let usual = HostId::DATA.into_iter().all(|host| {
            faults(host) == DiskFaults::default()
                && self.net.weather(0, host, host.other()) == setup.weather
        });
        let held = self.commits_wait_since().is_some_and(|at| self.now.since(at) >= LOOK_PERIOD);
        (usual && held).then(|| "commits are held".to_owned())
    }
}
