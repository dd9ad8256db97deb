//! The operating system interface of the production agent in the turmoil engine. It forwards every
//! request to the simulated machine.

use std::{collections::BTreeMap, net::IpAddr, rc::Rc, time::Duration};

use havre_core::{
    effect::{
        AddressRequest, Outcome, Record, SavedState, ScriptCall, ScriptEnd, VolumeRequest,
        WitnessRecord,
    },
    event::Event,
    filter::FilterRequest,
    ids::{CheckerId, ClusterId, ModuleId, NodeId},
    probe::{Finding, Probe},
    time::Instant,
};
use havre_runtime::node::{
    os::Os,
    witness::{WitnessKey, WitnessOs},
};

use super::{cluster::witness_records, ip_of};
use crate::{
    net::HostId,
    port::{DaemonPort, DaemonRequest, SavedRecord},
    time::micros,
    volume::VolumeInput,
};

pub(super) struct HostOs {
    port: Rc<DaemonPort>,
}

impl HostOs {
    pub(super) const fn new(port: Rc<DaemonPort>) -> Self {
        Self { port }
    }

    async fn sleep(&self, deadline: Instant) {
        if deadline > self.port.now() {
            self.port.node_alarm.wait(Some(deadline)).await;
        }
    }
}

impl Os for HostOs {
    fn now(&self) -> Instant {
        self.port.now()
    }

    async fn sleep_until(&self, deadline: Instant) {
        self.sleep(deadline).await;
    }

    async fn load(&self) -> anyhow::Result<SavedState> {
        Ok(self.port.birth.saved.clone())
    }

    async fn persist(&self, record: Record) -> Outcome {
        let record = SavedRecord::Node(record);
        self.port.perform(|op| DaemonRequest::Persist { op, record }).await
    }

    async fn run_script(&self, _module: ModuleId, call: ScriptCall) -> ScriptEnd {
        match self.port.perform(|op| DaemonRequest::Script { op, call }).await {
            Outcome::Script(end) => end,
            other => ScriptEnd::NotStarted(format!("{other:?}")),
        }
    }

    async fn kill_scripts(&self, _module: ModuleId) -> Outcome {
        self.port.perform(|op| DaemonRequest::KillScripts { op }).await
    }

    async fn address(&self, _module: ModuleId, request: AddressRequest) -> Outcome {
        self.port.perform(|op| DaemonRequest::Address { op, request }).await
    }

    async fn filter(&self, _module: ModuleId, request: FilterRequest) -> Outcome {
        self.port.perform(|op| DaemonRequest::Filter { op, request }).await
    }

    async fn ping(&self, _targets: Vec<IpAddr>, limit: Duration) -> bool {
        let limit_us = micros(limit);
        self.port.perform(|op| DaemonRequest::Ping { op, limit_us }).await == Outcome::Reached(true)
    }

    async fn probe(
        &self,
        _module: ModuleId,
        checker: CheckerId,
        _what: Probe,
        limit: Option<Duration>,
    ) -> Finding {
        let limit_us = limit.map(micros);
        match self.port.perform(|op| DaemonRequest::Probe { op, checker, limit_us }).await {
            Outcome::Probed(finding) => finding,
            other => Finding::Unable(format!("{other:?}")),
        }
    }

    fn watch(&self, _module: ModuleId, checker: CheckerId, _what: Probe) {
        self.port.queue_request(DaemonRequest::Watch(checker));
    }

    fn unwatch(&self, _module: ModuleId, checker: CheckerId) {
        self.port.queue_request(DaemonRequest::Unwatch(checker));
    }

    fn reboot(&self, _module: ModuleId) {
        self.port.queue_request(DaemonRequest::Reboot);
    }

    async fn volume(&self, _module: ModuleId, request: VolumeRequest) -> Outcome {
        let serves = matches!(request, VolumeRequest::Serve { .. });
        self.port.queue_request(DaemonRequest::Commanded(request.clone()));
        let (op, ended) = self.port.register_request();
        self.port.volume_input(VolumeInput::Request { op, request });
        let outcome =
            ended.await.unwrap_or_else(|_| Outcome::Failed("the data path is gone".into()));
        if serves && outcome == Outcome::Done {
            self.port.queue_request(DaemonRequest::Serves);
        }
        outcome
    }

    fn watchdog(&self, changes: &[(ModuleId, Option<Instant>)]) {
        changes
            .iter()
            .for_each(|(_, until)| self.port.queue_request(DaemonRequest::Watchdog(*until)));
    }

    fn notify(&self, event: &Event) {
        self.port.queue_request(DaemonRequest::Event(event.clone()));
    }
}

impl WitnessOs for HostOs {
    fn now(&self) -> Instant {
        self.port.now()
    }

    async fn sleep_until(&self, deadline: Instant) {
        self.sleep(deadline).await;
    }

    async fn load(&self) -> anyhow::Result<BTreeMap<WitnessKey, WitnessRecord>> {
        Ok(witness_records(&self.port))
    }

    fn is_configured(&self, _cluster: ClusterId, node: NodeId, address: IpAddr) -> bool {
        address == ip_of(HostId::node(node.0 as u8))
    }

    async fn persist(&self, (_, _): WitnessKey, record: WitnessRecord) -> bool {
        let record = SavedRecord::Witness(record);
        self.port.perform(|op| DaemonRequest::Persist { op, record }).await == Outcome::Done
    }
}
