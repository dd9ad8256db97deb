//! Minimal implementations of [`Os`] and [`Net`] that are enough to run an agent. They serve tests
//! of the code around the agent.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use havre_core::{
    effect::{AddressRequest, Outcome, Record, SavedState, ScriptCall, ScriptEnd, VolumeRequest},
    event::Event,
    filter::FilterRequest,
    ids::{CheckerId, ClusterId, Incarnation, LinkId, ModuleId, NodeId},
    probe::{Finding, Probe},
    time::Instant,
};

use super::AgentConfig;
use crate::{
    network::{
        redacted::Redacted,
        seal::{KEY_BYTES, MemberIdentity, Sealer},
    },
    node::{
        net::{Datagram, Net, Peers},
        os::Os,
    },
};

/// An [`Os`] that completes every request immediately, without doing anything.
pub(crate) struct IdleOs;

impl Os for IdleOs {
    fn now(&self) -> Instant {
        Instant::from_millis(1_000)
    }
    async fn load(&self) -> anyhow::Result<SavedState> {
        Ok(SavedState::default())
    }
    async fn persist(&self, _record: Record) -> Outcome {
        Outcome::Done
    }
    async fn run_script(&self, _module: ModuleId, _call: ScriptCall) -> ScriptEnd {
        ScriptEnd::Absent
    }
    async fn kill_scripts(&self, _module: ModuleId) -> Outcome {
        Outcome::Done
    }
    async fn address(&self, _module: ModuleId, _request: AddressRequest) -> Outcome {
        Outcome::Done
    }
    async fn filter(&self, _module: ModuleId, _request: FilterRequest) -> Outcome {
        Outcome::Done
    }
    async fn ping(&self, _targets: Vec<IpAddr>, _limit: Duration) -> bool {
        false
    }
    async fn probe(
        &self,
        _module: ModuleId,
        _checker: CheckerId,
        _what: Probe,
        _limit: Option<Duration>,
    ) -> Finding {
        Finding::Up
    }
    fn watch(&self, _module: ModuleId, _checker: CheckerId, _what: Probe) {}
    fn unwatch(&self, _module: ModuleId, _checker: CheckerId) {}
    fn reboot(&self, _module: ModuleId) {}
    async fn volume(&self, _module: ModuleId, _request: VolumeRequest) -> Outcome {
        Outcome::Done
    }
    fn watchdog(&self, _changes: &[(ModuleId, Option<Instant>)]) {}
    fn notify(&self, _event: &Event) {}
}

/// A [`Net`] that sends and receives nothing.
pub(crate) struct NoNet;

impl Net for NoNet {
    fn send(&self, _link: LinkId, _to: SocketAddr, _bytes: &[u8]) {}
    async fn receive(&self) -> Datagram {
        std::future::pending().await
    }
    fn try_receive(&self) -> Option<Datagram> {
        None
    }
}

/// Returns the configuration of a node that has no peers.
pub(crate) fn config() -> AgentConfig {
    let key = Redacted::new([3; KEY_BYTES]);
    let sealer = Sealer::new(MemberIdentity::of_node(ClusterId(1), NodeId(0), &key), 1);
    AgentConfig { incarnation: Incarnation(1), peers: Peers::new(), sealer, journal: None }
}
