//! The answers of the interface, as JSON. Within version 1, fields are added but never changed.

use std::collections::BTreeMap;

use havre_core::{
    config::difference::ConfigurationChange,
    filter::explain::Explanation,
    status::{NodeStatus, Refusal, RefusalCode, WaitReason, older_daemons},
    time::Instant,
    verdict::Verdict,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{events::log::LogEntry, system::filter::FilterStatus};

/// The state of a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NodeSnapshot {
    /// On the node's own clock.
    pub now: Instant,
    pub node: NodeStatus,
    /// For each module that waits: why, and what to do.
    pub waits: BTreeMap<String, String>,
    /// For each farm with packet filters: what they counted.
    #[serde(default)]
    pub filters: BTreeMap<String, Vec<FilterStatus>>,
    /// The modules whose resync waits for `havre quarantine confirm` on this node. A daemon of 0.2.0
    /// or earlier does not send it.
    #[serde(default)]
    pub paused_resyncs: Option<Vec<String>>,
}

impl NodeSnapshot {
    /// Adds to the state of a node why its modules wait, in words.
    pub fn of(now: Instant, node: NodeStatus) -> Self {
        let words = |module: &havre_core::status::ModuleStatus| {
            let text = match module.wait.as_ref()? {
                WaitReason::LeaseHeld(id) => {
                    let peer = module.peers.iter().find(|peer| peer.node == *id);
                    let name = peer.map_or(&node.name, |peer| &peer.name);
                    format!(
                        "the witness says that {name} may still be primary: look there, or wait \
                         until it is heard"
                    )
                }
                reason => reason.to_string(),
            };
            Some((module.name.clone(), text))
        };
        let waits = node.modules.iter().filter_map(words).collect();
        Self { now, node, waits, filters: BTreeMap::new(), paused_resyncs: None }
    }

    /// Whether the resync of this module waits for a confirmation on this node.
    pub fn is_resync_paused(&self, name: &str) -> bool {
        let Some(module) = self.node.modules.iter().find(|module| module.name == name) else {
            return false;
        };
        // The secondary of a virtual disk waits, while that of a directory reports a problem.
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

/// Which node of a farm takes a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExplainReply {
    pub explanation: Explanation,
    /// The explanation in words.
    pub words: String,
}

/// Entries of a log, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LogReply {
    pub entries: Vec<LogEntry>,
}

/// The nodes of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeNames {
    /// The node that answers.
    pub own: String,
    /// All of them, the one that answers included, in the order of `cluster.xml`.
    pub nodes: Vec<String>,
}

/// A configuration that a node has checked and stored, and can apply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StagedConfiguration {
    /// Digest of what the nodes must agree about.
    pub signature: u64,
    /// Digest of the whole configuration.
    pub revision: u64,
    /// Whether a configuration of the module is active now.
    pub active: bool,
    /// Whether the module must be stopped for it.
    pub needs_stop: bool,
    pub running: bool,
    /// What differs from the active one.
    pub changes: Vec<ConfigurationChange>,
    /// What the module's `confcheck` printed; empty if the node's release does not tell.
    #[serde(default)]
    pub findings: Vec<String>,
}

/// A module that is installed on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InstalledEntry {
    pub id: u16,
    pub name: String,
    /// Whether the node runs it as it is installed.
    pub applied: bool,
}

/// A module that was removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RemovedModule {
    /// The package in which the node keeps it.
    pub kept: String,
}

/// Why a request was not carried out, and what to do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErrorReply {
    pub error: String,
    /// A stable code for programs. A daemon of 0.2.0 or earlier does not send it.
    #[serde(default)]
    pub code: Option<RefusalCode>,
}

impl From<ErrorReply> for Refusal {
    fn from(reply: ErrorReply) -> Self {
        let code = reply.code.unwrap_or_else(|| older_daemons::refusal_code(&reply.error));
        Self::new(code, reply.error)
    }
}

/// A verdict in words for people.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VerdictSentences {
    /// Without a full stop.
    pub headline: String,
    pub cause: String,
    /// Empty if there is nothing to do.
    pub remedy: String,
}

/// Whether the application of a module is safe, by what all its nodes say.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ModuleVerdict {
    pub name: String,
    /// Names of its nodes.
    pub members: Vec<String>,
    /// Its virtual IP addresses, if the answering node runs it.
    #[serde(default)]
    pub addresses: Vec<std::net::IpAddr>,
    pub verdict: Verdict,
    /// Since when the answering node has seen this protection, in milliseconds since 1970.
    pub since_ms: u64,
    pub sentences: VerdictSentences,
    /// The verdict's advice in words.
    pub advice: Vec<String>,
}
