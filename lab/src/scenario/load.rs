//! The client of a mirror scenario. It writes records to the application at the virtual IP address,
//! and reads them all back at the end.

use std::time::{Duration, Instant};

use anyhow::Result;
use havre_sim::{net::HostId, plan};

use super::stage::ScenarioCluster;
use crate::{
    demo::workload::{AcknowledgedRecords, Workload, to_ledger},
    ledger,
};

/// How long the application may take to return all records.
const READ_LIMIT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct ScenarioLoad {
    every: Duration,
    on: bool,
    workload: Option<Workload>,
    seen: AcknowledgedRecords,
    reported: u64,
    /// The time at which the last acknowledgement was noticed, or at which the client was switched
    /// on.
    last_acknowledged_at: Instant,
}

impl ScenarioLoad {
    pub(super) fn new(load: &plan::ClientLoad, scale: f64) -> Self {
        let every = load.every.mul_f64(scale);
        let last_acknowledged_at = Instant::now();
        Self {
            every,
            on: true,
            workload: None,
            seen: AcknowledgedRecords::default(),
            reported: 0,
            last_acknowledged_at,
        }
    }

    /// Returns whether the client is trying to write records.
    pub(super) fn is_on(&self) -> bool {
        self.on && !self.every.is_zero()
    }

    /// Returns the mean pause between two records.
    pub(super) const fn every(&self) -> Duration {
        self.every
    }

    /// Returns the time since the last acknowledgement.
    pub(super) fn silence(&self) -> Duration {
        self.last_acknowledged_at.elapsed()
    }

    /// Starts or stops the client.
    pub(super) fn switch(&mut self, stage: &ScenarioCluster, on: bool) -> Result<()> {
        self.on = on;
        self.last_acknowledged_at = Instant::now();
        if !self.is_on() {
            self.stop();
        } else if self.workload.is_none() {
            let place = stage.cluster.place(stage.node(HostId::C))?;
            let connect = to_ledger((ScenarioCluster::virtual_address(), stage.port).into());
            self.workload = Some(Workload::start_paced(place, connect, self.every, self.seen.last));
        }
        Ok(())
    }

    /// Stops the client and keeps the list of its acknowledged records.
    pub(super) fn stop(&mut self) {
        let Some(workload) = self.workload.take() else { return };
        let seen = workload.stop();
        self.seen.acknowledged.extend(seen.acknowledged);
        self.seen.last = self.seen.last.max(seen.last);
    }

    /// Returns the number of records that have been acknowledged so far.
    pub(super) fn acknowledged(&self) -> u64 {
        let running = self.workload.as_ref().map_or(0, Workload::acknowledged);
        self.seen.acknowledged.len() as u64 + running
    }

    /// Returns the number of records that have been acknowledged since the previous call.
    pub(super) fn new_acknowledgements(&mut self) -> u64 {
        let all = self.acknowledged();
        if all > self.reported {
            self.last_acknowledged_at = Instant::now();
        }
        all - std::mem::replace(&mut self.reported, all)
    }

    /// Returns the acknowledged records that the application has lost, or `None` if the application
    /// does not respond.
    pub(super) fn lost(&self, stage: &ScenarioCluster) -> Option<Vec<u64>> {
        let machine = stage.cluster.lab().machine(stage.node(HostId::C));
        let address = (ScenarioCluster::virtual_address(), stage.port).into();
        let read = || ledger::LedgerClient::connect(address, READ_LIMIT)?.read();
        let found = machine.in_network(read).ok()?;
        Some(self.seen.lost(&found).collect())
    }
}
