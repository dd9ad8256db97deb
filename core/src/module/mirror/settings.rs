//! The settings that a mirror module needs, and the code that extracts them from the configuration.

use std::time::Duration;

use super::Mirror;
use crate::{
    config::{
        cluster::ClusterConfig,
        module::{BarrierAcknowledgement, DefaultPrimary},
    },
    ids::{ModuleId, NodeId},
    module::{ModuleSetup, procedure::MirrorProcedureOptions, script::ScriptSettings},
    quorum::policy::PolicyKind,
    status::VirtualIp,
    storage::StorageLimits,
};

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct MirrorSettings {
    pub module: ModuleId,
    pub name: String,
    pub node: NodeId,
    pub peer: NodeId,
    pub peer_name: String,
    /// The digest of the configuration.
    pub signature: u64,
    pub procedure_options: MirrorProcedureOptions,
    pub scripts: ScriptSettings,
    pub addresses: Vec<VirtualIp>,
    /// Whether automatic failover is enabled (the attribute `failover`).
    pub failover: bool,
    /// Whether a module that Havre has stopped is started again (the attribute `maxloop_retry`).
    pub retries: bool,
    /// Whether this node should take the primary role back (the attribute `defaultprim`).
    pub preferred: PreferredPrimary,
    /// The quorum policy, which applies when the peer is not responding.
    pub policy: PolicyKind,
    /// If no heartbeat arrives from the peer for this long, the peer counts as lost.
    pub timeout: Duration,
    /// The interval between heartbeats.
    pub pulse: Duration,
    /// The time limits after which a disk counts as stalled or hung.
    pub storage: StorageLimits,
    /// The network that carries replication.
    pub flow_name: String,
}

/// What `defaultprim` means on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum PreferredPrimary {
    /// This node never asks for the role, so the current primary stays primary.
    Nobody,
    /// This node requests a switchover as soon as it is in sync.
    ThisNode,
    /// This node requests a switchover if it was primary when it stopped.
    Last,
}

impl MirrorSettings {
    pub fn new(
        module: ModuleId,
        setup: &ModuleSetup,
        cluster: &ClusterConfig,
        node: NodeId,
    ) -> Self {
        let config = &setup.config;
        let peer = config.members.iter().copied().find(|id| *id != node).unwrap_or(node);
        let timings = config.heart.heartbeats.iter().map(|h| h.timing);
        let timeout = timings.clone().map(|t| t.timeout).max();
        let timeout = timeout.unwrap_or(config.heart.timing.timeout);
        let heartbeats = &config.heart.heartbeats;
        let flow = heartbeats.iter().find(|h| h.ident == "flow").or(heartbeats.first());
        let pulse = timings.map(|t| t.pulse).max();
        let addresses = config
            .interfaces
            .iter()
            .flat_map(|interface| {
                interface.addresses.iter().map(|a| VirtualIp {
                    addr: a.addr,
                    prefix: a.prefix,
                    interface: interface.name.clone(),
                    shared: false,
                })
            })
            .collect();
        Self {
            module,
            name: setup.name.clone(),
            node,
            peer,
            peer_name: cluster.name_of(peer).to_owned(),
            signature: setup.signature,
            procedure_options: MirrorProcedureOptions {
                replicated: config.rfs.is_some(),
                on_receipt: config
                    .rfs
                    .as_ref()
                    .is_some_and(|r| r.contract == BarrierAcknowledgement::Received),
            },
            scripts: ScriptSettings::new(module, config),
            addresses,
            failover: config.service.failover,
            retries: config.service.maxloop_retry.is_some(),
            preferred: match config.service.default_primary {
                DefaultPrimary::Alone => PreferredPrimary::Nobody,
                DefaultPrimary::Node(preferred) if preferred == node => PreferredPrimary::ThisNode,
                DefaultPrimary::Node(_) => PreferredPrimary::Nobody,
                DefaultPrimary::Last => PreferredPrimary::Last,
            },
            policy: PolicyKind::from(&config.quorum),
            timeout,
            storage: StorageLimits::new(timeout, config.disk_timeout),
            flow_name: flow.map(|flow| flow.name.clone()).unwrap_or_default(),
            pulse: pulse.unwrap_or(config.heart.timing.pulse),
        }
    }

    /// Returns how long the peer is sure to count this node as alive if this node's heartbeats stop
    /// now.
    ///
    /// The last heartbeat may already be one interval old, so a margin is subtracted from the
    /// timeout. The margin is one heartbeat interval or an eighth of the timeout, whichever is
    /// longer. The result is never less than half the timeout.
    pub fn believed(&self) -> Duration {
        let old = self.pulse.max(self.timeout / 8);
        self.timeout.saturating_sub(old).max(self.timeout / 2)
    }
}

impl Mirror {
    /// Applies new settings. They may differ from the old settings only in values that can change
    /// while the module runs.
    pub fn configure(&mut self, settings: MirrorSettings) {
        self.settings = settings;
    }
}
