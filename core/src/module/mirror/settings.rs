//! What a mirror must know of the configuration, and how it is read.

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
    /// Digest of the configuration.
    pub signature: u64,
    pub procedure_options: MirrorProcedureOptions,
    pub scripts: ScriptSettings,
    pub addresses: Vec<VirtualIp>,
    /// `failover=`.
    pub failover: bool,
    /// `defaultprim=`: this node is the preferred one, or resumes its role.
    pub preferred: PreferredPrimary,
    /// What decides when the peer is silent.
    pub policy: PolicyKind,
    /// Longest silence of the peer.
    pub timeout: Duration,
    /// Period of heartbeats.
    pub pulse: Duration,
    /// The times that disks are judged by.
    pub storage: StorageLimits,
    /// The network that carries replication.
    pub flow_name: String,
}

/// What `defaultprim` means on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum PreferredPrimary {
    /// Whoever runs stays primary.
    Nobody,
    /// This node takes the role as soon as it is synchronised.
    ThisNode,
    /// This node takes the role back if it had it when it was stopped.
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

    /// How long the peer still counts this node as alive, at least, if no further heartbeat reaches
    /// it.
    ///
    /// The last heartbeat may be as old as the pulse, so this is the time-out less the pulse, or
    /// half the time-out if that is more.
    pub fn believed(&self) -> Duration {
        let old = self.pulse.max(self.timeout / 8);
        self.timeout.saturating_sub(old).max(self.timeout / 2)
    }
}

impl Mirror {
    /// Takes settings that differ only in what may change while the module runs.
    pub fn configure(&mut self, settings: MirrorSettings) {
        self.settings = settings;
    }
}
