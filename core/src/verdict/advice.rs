//! Weak points that are worth a sentence, and do not change the protection.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Verdict, VerdictCause, evidence::Member};
use crate::{resource::ResourceState, status::Arbiter};

/// A weak point. The most urgent is the least.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum VerdictAdvice {
    /// A member of a farm takes no clients; enough others do.
    MemberMissing { node: String },
    /// Only its heartbeats speak for this node.
    Unasked { node: String },
    /// A checker reports a failure where the application runs.
    ResourceDown { node: String, resource: String },
    /// Heartbeats arrive on other networks only.
    NetworkDown { network: String },
    /// A maintenance switch keeps a failure of the application from being noticed.
    ChecksOff { node: String },
    /// Quarantined files wait for somebody to acknowledge them.
    #[serde(rename = "kept_aside")]
    QuarantinedFiles {
        node: String,
        place: String,
        #[serde(default)]
        files: u64,
    },
    /// A checker's custom class was never enabled, so the checker does not run.
    NeverEnabled { resource: String, class: String },
    /// The cluster has a witness that this module does not use, as after the last resort.
    WitnessSwitchedOff,
    /// A cut network can make both nodes run.
    NoWitness,
    /// No checker would notice the end of the application.
    Unwatched,
}

/// Classes of resources that tell of the application, not of its machine or its network.
const APPLICATION_CLASSES: [&str; 3] = ["proc", "tcp", "custom"];

/// The most urgent first.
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
        for kept in &status.quarantined_folders {
            let (place, files) = (kept.place.clone(), kept.entries);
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
