//! The JSON replies of the API. Within API version 1, fields may be added but never changed.

use std::collections::BTreeMap;

use havre_core::{
    config::difference::ConfigurationChange,
    filter::explain::Explanation,
    restoration::admission::RestoreState,
    status::{NodeStatus, Refusal, RefusalCode, WaitReason, older_daemons},
    time::Instant,
    verdict::Verdict,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    events::log::LogEntry, system::filter::FilterStatus, volume::bandwidth::ModuleBandwidth,
};

/// The state of a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NodeSnapshot {
    /// The current time on the node's own clock.
    pub now: Instant,
    pub node: NodeStatus,
    /// For each waiting module, the reason why it waits and what to do about it. A stopped module
    /// has an entry if the other node is restoring it.
    pub waits: BTreeMap<String, String>,
    /// For each farm that has packet filters, the counters of those filters.
    #[serde(default)]
    pub filters: BTreeMap<String, Vec<FilterStatus>>,
    /// The modules whose resync is paused until `havre quarantine confirm` is run on this node.
    /// Daemons of release 0.2.0 or earlier do not send this field.
    #[serde(default)]
    pub paused_resyncs: Option<Vec<String>>,
    /// For each module that replicates, the bandwidth that it has used lately.
    #[serde(default)]
    pub bandwidth: BTreeMap<String, ModuleBandwidth>,
    /// The modules whose data this node is restoring from a restore point.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restores: Vec<String>,
    /// The modules whose data a restore on this node has replaced, perhaps only partly, and that
    /// have not run on those data yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unfinished_restores: Vec<String>,
    /// The modules that a change has stopped on this node, and that start again unless they are
    /// given `stop`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub owed_starts: Vec<String>,
}

impl NodeSnapshot {
    /// Builds a snapshot from the node's status, adding a readable reason for each waiting module.
    pub fn of(now: Instant, node: NodeStatus) -> Self {
        let words = |module: &havre_core::status::ModuleStatus| {
            let text = match module.wait.as_ref()? {
                WaitReason::LeaseHeld(id) => {
                    let peer = module.peers.iter().find(|peer| peer.node == *id);
                    // The holder is no peer if this node has missed a move.
                    let name = peer.map_or("another node", |peer| &peer.name);
                    format!(
                        "the witness reports that {name} may still be primary: check that node, \
                         or wait until its heartbeats resume"
                    )
                }
                reason => reason.to_string(),
            };
            Some((module.name.clone(), text))
        };
        let waits = node.modules.iter().filter_map(words).collect();
        let (filters, paused_resyncs, bandwidth, restores, unfinished_restores, owed_starts) =
            Default::default();
        Self {
            now,
            node,
            waits,
            filters,
            paused_resyncs,
            bandwidth,
            restores,
            unfinished_restores,
            owed_starts,
        }
    }

    /// Returns the state of the restore that keeps this node from serving module `name`.
    pub fn restore(&self, name: &str) -> Option<RestoreState> {
        let has = |modules: &[String]| modules.iter().any(|it| it == name);
        let unfinished = has(&self.unfinished_restores).then_some(RestoreState::Unfinished);
        has(&self.restores).then_some(RestoreState::Running).or(unfinished)
    }

    /// Returns whether the resync of module `name` waits for a confirmation on this node.
    pub fn is_resync_paused(&self, name: &str) -> bool {
        let Some(module) = self.node.modules.iter().find(|module| module.name == name) else {
            return false;
        };
        // For a virtual disk, the secondary reports a paused resync in the field `wait`. For a
        // directory, it uses the field `problem`.
        let ((Some(WaitReason::Volume(text)), _) | (_, Some(text))) =
            (&module.wait, &module.problem)
        else {
            return false;
        };
        match &self.paused_resyncs {
            Some(paused) => paused.contains(&module.name),
            None => older_daemons::is_paused_resync(text),
        }
    }
}

/// Explains which node of a farm serves a given client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExplainReply {
    pub explanation: Explanation,
    /// The explanation as readable text.
    pub words: String,
}

/// The reply to a command that a module has accepted.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct CommandReceipt {
    /// Whether the state disk has not stored the command yet. The daemon carries it out and keeps
    /// trying to store it, but a crash before then loses the command.
    pub is_unstored: bool,
}

/// Entries of a log, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LogReply {
    pub entries: Vec<LogEntry>,
}

/// The nodes of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeNames {
    /// The name of the node that replies.
    pub own: String,
    /// The names of all nodes, including the node that replies, in the order of `cluster.xml`.
    pub nodes: Vec<String>,
}

/// A configuration that a node has checked and stored, and can apply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StagedConfiguration {
    /// A digest of the settings that must be equal on all nodes.
    pub signature: u64,
    /// A digest of the whole configuration.
    pub revision: u64,
    /// Whether a configuration of the module is active now.
    pub active: bool,
    /// Whether the module must be stopped before the configuration can be applied.
    pub needs_stop: bool,
    pub running: bool,
    /// The differences from the active configuration.
    pub changes: Vec<ConfigurationChange>,
    /// The output of the module's `confcheck` script. It is empty if the node runs an older release
    /// that does not send it.
    #[serde(default)]
    pub findings: Vec<String>,
}

/// A module that is installed on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InstalledEntry {
    pub id: u16,
    pub name: String,
    /// Whether the active configuration is the same as the installed one.
    pub applied: bool,
}

/// A module that was removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RemovedModule {
    /// The path of the package file that holds the node's backup of the removed module.
    pub kept: String,
}

/// The reason why a request failed, and what to do about it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErrorReply {
    pub error: String,
    /// A stable error code for programs. Daemons of release 0.2.0 or earlier do not send it.
    #[serde(default)]
    pub code: Option<RefusalCode>,
}

impl From<ErrorReply> for Refusal {
    fn from(reply: ErrorReply) -> Self {
        let code = reply.code.unwrap_or_else(|| older_daemons::refusal_code(&reply.error));
        Self::new(code, reply.error)
    }
}

/// A verdict as readable text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VerdictSentences {
    /// A short summary, without a final full stop.
    pub headline: String,
    pub cause: String,
    /// What to do. It is empty if no action is needed.
    pub remedy: String,
}

/// The verdict on a module, which says whether its application would survive a failure now. It is
/// based on the reports of all the module's nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ModuleVerdict {
    pub name: String,
    /// The names of the module's nodes.
    pub members: Vec<String>,
    /// The module's virtual IP addresses. The list is empty unless the module is configured on the
    /// node that replies.
    #[serde(default)]
    pub addresses: Vec<std::net::IpAddr>,
    pub verdict: Verdict,
    /// The time at which the replying node first saw the current level of protection, in
    /// milliseconds since 1970.
    pub since_ms: u64,
    pub sentences: VerdictSentences,
    /// The verdict's advice as readable text.
    pub advice: Vec<String>,
}
