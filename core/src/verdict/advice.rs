//! Finds weaknesses that users should know about, but that do not affect the level of protection.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Verdict, VerdictCause, evidence::Member};
use crate::{resource::ResourceState, status::Arbiter};

/// A weakness of a module. More urgent weaknesses compare as smaller.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum VerdictAdvice {
    /// A member of a farm accepts no clients, but enough other members do.
    MemberMissing { node: String },
    /// This node could not be queried, so its state is known only from its heartbeats.
    Unasked { node: String },
    /// A checker reports a failure on the node that runs the application.
    ResourceDown { node: String, resource: String },
    /// Heartbeats have stopped on this network, but still arrive on another network.
    NetworkDown { network: String },
    /// A maintenance switch has turned checks off, so failures of the application are not detected.
    ChecksOff { node: String },
    /// Quarantined files are waiting for an administrator to acknowledge them.
    #[serde(rename = "kept_aside")]
    QuarantinedFiles {
        node: String,
        place: String,
        #[serde(default)]
        files: u64,
    },
    /// A checker does not run, because it belongs to a user-defined class of checkers that was
    /// never enabled.
    NeverEnabled { resource: String, class: String },
    /// The cluster has a witness that this module does not use, for example because an
    /// administrator set `quorum="none"` in an emergency.
    WitnessSwitchedOff,
    /// The module has no witness, so a network partition can cause a split brain.
    NoWitness,
    /// No checker would detect that the application has stopped.
    Unwatched,
}

/// The kinds of resource that describe the application, rather than its machine or its network. The
/// kind is the first part of a resource's name.
const APPLICATION_CLASSES: [&str; 3] = ["proc", "tcp", "custom"];

/// Returns the module's weaknesses, with the most urgent first.
pub(super) fn gather(verdict: &Verdict, members: &[Member<'_>]) -> Vec<VerdictAdvice> {
    let mut advice = Vec::new();
    for member in members {
        let node = || member.name();
        if matches!(&verdict.cause, VerdictCause::FarmShares { nodes } if !nodes.contains(&node()))
        {
            advice.push(VerdictAdvice::MemberMissing { node: node() });
        }
        let Some(status) = member.status() else {
            let is_heard = !matches!(verdict.cause, VerdictCause::Overdue { .. });
            advice.extend(
                member.shown.filter(|_| is_heard).map(|_| VerdictAdvice::Unasked { node: node() }),
            );
            continue;
        };
        for resource in status.checks.resources.iter().filter(|_| member.serves()) {
            let checked = !resource.name.is_own() || resource.name.class() == "proc";
            if checked && resource.state == ResourceState::Down {
                let resource = resource.name.to_string();
                advice.push(VerdictAdvice::ResourceDown { node: node(), resource });
            }
        }
        let mut classes = status.checks.resources.iter().map(|resource| resource.name.class());
        if member.serves() && !classes.any(|class| APPLICATION_CLASSES.contains(&class)) {
            advice.push(VerdictAdvice::Unwatched);
        }
        let links = status.peers.iter().filter(|peer| peer.alive).flat_map(|peer| &peer.links);
        for (_, network, _) in links.filter(|(.., up)| !up) {
            advice.push(VerdictAdvice::NetworkDown { network: network.clone() });
        }
        if !(status.checks.switches.errd && status.checks.switches.checker) {
            advice.push(VerdictAdvice::ChecksOff { node: node() });
        }
        for idle in status.checks.never_enabled.iter().filter(|_| member.serves()) {
            let (resource, class) = (idle.resource.clone(), idle.class.clone());
            advice.push(VerdictAdvice::NeverEnabled { resource, class });
        }
        for folder in &status.quarantined_folders {
            let (place, files) = (folder.place.clone(), folder.entries);
            advice.push(VerdictAdvice::QuarantinedFiles { node: node(), place, files });
        }
        if member.safeguards().is_some_and(|known| known.witness_switched_off) {
            advice.push(VerdictAdvice::WitnessSwitchedOff);
        } else if member.safeguards().is_some_and(|known| known.arbiter != Arbiter::Witness) {
            advice.push(VerdictAdvice::NoWitness);
        }
    }
    advice.sort();
    advice.dedup();
    advice
}
