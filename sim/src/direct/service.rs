//! Measures the outage of a run: the longest time for which a client was not served.

use std::time::Duration;

use crate::{
    direct::{DirectEngine, os::ApplicationState},
    net::HostId,
    time::SimTime,
};

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ServiceMeter {
    /// When the clients were last served.
    pub(super) last: Option<SimTime>,
    longest: Duration,
}

impl ServiceMeter {
    /// Returns a meter that ignores everything before `now`.
    pub(super) const fn from(now: SimTime) -> Self {
        Self { last: Some(now), longest: Duration::ZERO }
    }

    pub(super) fn served(&mut self, now: SimTime) {
        (self.longest, self.last) = (self.outage(now), Some(now));
    }

    pub(super) fn outage(&self, now: SimTime) -> Duration {
        self.last.map_or(Duration::ZERO, |last| self.longest.max(now.since(last)))
    }
}

impl DirectEngine<'_> {
    /// Returns whether clients can reach the application on `host`, and whether it works.
    pub(super) fn serves_clients(&self, host: HostId) -> bool {
        let os = &self.machines[host.index()].os;
        self.is_reached(host) && os.app == ApplicationState::Runs && self.application_works(host)
    }

    /// Records whether a farm has a working node for every new client.
    pub(super) fn meter_farm(&mut self) {
        let nodes = self.plan.setup.nodes().into_iter().filter(|it| self.serves_clients(*it));
        let taken: Vec<_> = nodes.map(|host| self.taken_by(host)).collect();
        if havre_core::members::buckets().all(|bucket| taken.iter().any(|it| it.contains(bucket))) {
            self.service.served(self.now);
        }
    }
}
