//! The cause of an incident: a failure, or a command together with the user who sent it.

use havre_core::event::{Actor, EventKind, ModuleAction};
use schemars::JsonSchema;
use serde::Serialize;

use crate::history::story::{StoryEntry, StoryEvidence};

/// To find the command behind an action, the command log is searched from this long before the
/// action until shortly after it. A command may wait while its module is busy, and it is logged
/// only after it has been accepted.
const NOTED_BEFORE_MS: u64 = 60_000;
const NOTED_AFTER_MS: u64 = 2_000;
/// Settings that need no restart are applied on all nodes within this time.
const APPLIED_MS: u64 = 5_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum IncidentCause {
    /// The node's heartbeats stopped, and its log is not available. The node may have failed, or
    /// may merely be cut off.
    Silent,
    /// The node's heartbeats stopped, and its log ends at the same time.
    Failed,
    /// The node was alive, but another node did not receive its heartbeats.
    Unheard {
        by: String,
    },
    /// The node's daemon restarted before any other node had detected a failure.
    Restarted,
    /// A command. `person` is absent if the command log names no user, as for a boot or a shutdown.
    #[serde(rename = "ordered")]
    Commanded {
        action: ModuleAction,
        person: Option<String>,
    },
    /// A change of the module's settings, with the stop and start that it needed.
    Reconfigured {
        person: Option<String>,
    },
    /// A checker or a failover rule triggered an action.
    Found {
        action: ModuleAction,
        what: String,
    },
    /// The node stopped running the application, and no available log shows why.
    Ceased,
    #[serde(rename = "right_lost")]
    LeaseLost,
    ReplicationLost,
    SplitBrain,
}

impl IncidentCause {
    pub(crate) fn is_failure(&self) -> bool {
        !matches!(self, Self::Commanded { .. } | Self::Reconfigured { .. })
    }

    /// Returns whether this cause is often only the first symptom of another cause.
    pub(super) fn is_symptom(&self) -> bool {
        matches!(self, Self::Ceased | Self::LeaseLost | Self::ReplicationLost) || self.is_repair()
    }

    /// Returns whether this cause is a command that brings a node back into service.
    pub(super) fn is_repair(&self) -> bool {
        use ModuleAction::{Prim, Second, Start, Undrain, Wakeup};
        matches!(self, Self::Commanded { action: Start | Prim | Second | Wakeup | Undrain, .. })
    }
}

/// Returns the cause that an event represents. Returns `None` if the event is only a consequence of
/// other events.
pub(in crate::history) fn of(
    evidence: &StoryEvidence,
    event: &StoryEntry,
) -> Option<IncidentCause> {
    let (action, by) = match event.kind()? {
        EventKind::ActionCalled { action, by } => (*action, by),
        EventKind::ReplicationLost { .. } => return Some(IncidentCause::ReplicationLost),
        EventKind::SplitBrain { .. } => return Some(IncidentCause::SplitBrain),
        _ => return None,
    };
    Some(match by {
        Actor::Administrator => {
            IncidentCause::Commanded { action, person: person(evidence, event, action) }
        }
        Actor::Detected(cause) | Actor::MaxLoop(cause) => {
            let what = Some(cause.resources.join(", ")).filter(|what| !what.is_empty());
            IncidentCause::Found { action, what: what.unwrap_or_else(|| cause.detector.clone()) }
        }
        Actor::Rule(rule) if action != ModuleAction::Wakeup => {
            IncidentCause::Found { action, what: rule.clone() }
        }
        Actor::Boot | Actor::DefaultPrimary | Actor::Retry | Actor::Rule(_) => {
            IncidentCause::Commanded { action, person: None }
        }
        Actor::Fencing => IncidentCause::LeaseLost,
        Actor::NoHeartbeat
        | Actor::RemoteStop
        | Actor::FailoverOff
        | Actor::SplitBrain
        | Actor::Automatic => return None,
    })
}

/// Returns the user who sent the command, from a line of the command log such as `swap -m db |
/// anna, from 192.0.2.7 | accepted`.
fn person(evidence: &StoryEvidence, event: &StoryEntry, action: ModuleAction) -> Option<String> {
    let word = format!("{action:?}").to_lowercase();
    let near = event.at_ms.saturating_sub(NOTED_BEFORE_MS)..event.at_ms + NOTED_AFTER_MS;
    let notes = evidence.commands.iter();
    let notes = notes.filter(|note| note.node == event.node && near.contains(&note.at_ms));
    let callers = notes.filter_map(|note| {
        let (command, caller) = note.entry.text.strip_suffix(" | accepted")?.split_once(" | ")?;
        let is_match = command.split(' ').take(3).eq([word.as_str(), "-m", &evidence.module]);
        is_match.then_some((note.at_ms.abs_diff(event.at_ms), caller))
    });
    callers.min().map(|(_, caller)| name_of(caller))
}

/// Returns the user who applied settings at about this time, from a line of the command log such as
/// `module config -m db | anna, from 192.0.2.7 | accepted`.
pub(super) fn author_of_settings(evidence: &StoryEvidence, at_ms: u64) -> Option<String> {
    let notes = evidence.commands.iter().filter(|note| note.at_ms.abs_diff(at_ms) < APPLIED_MS);
    let callers = notes.filter_map(|note| {
        let (command, caller) = note.entry.text.strip_suffix(" | accepted")?.split_once(" | ")?;
        let words: Vec<&str> = command.split(' ').collect();
        let is_match =
            matches!(words[..], ["module", _, "-m", name, ..] if name == evidence.module);
        is_match.then_some((note.at_ms.abs_diff(at_ms), caller))
    });
    callers.min().map(|(_, caller)| name_of(caller))
}

fn name_of(caller: &str) -> String {
    caller.rsplit_once(", from ").map_or(caller, |(name, _)| name).to_owned()
}
