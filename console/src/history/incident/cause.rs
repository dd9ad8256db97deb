//! What begins an incident: who failed, or who ordered.

use havre_core::event::{Actor, EventKind, ModuleAction};
use schemars::JsonSchema;
use serde::Serialize;

use crate::history::story::{StoryEntry, StoryEvidence};

/// An order waits while its module is busy, and is noted only after it was accepted.
const NOTED_BEFORE_MS: u64 = 60_000;
const NOTED_AFTER_MS: u64 = 2_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(crate) enum IncidentCause {
    /// It was not heard any more, and its log is not at hand: it may only be cut off.
    Silent,
    /// It was not heard any more, and its log breaks off.
    Failed,
    /// It lived, and another node did not hear it.
    Unheard {
        by: String,
    },
    /// Its daemon began anew before anybody had missed it.
    Restarted,
    /// `person` is absent if the command log names none, as for a boot or a shutdown.
    #[serde(rename = "ordered")]
    Commanded {
        action: ModuleAction,
        person: Option<String>,
    },
    /// A checker or a rule acted.
    Found {
        action: ModuleAction,
        what: String,
    },
    /// It ceased to run the application, and no log at hand says why.
    Ceased,
    #[serde(rename = "right_lost")]
    LeaseLost,
    ReplicationLost,
    SplitBrain,
}

impl IncidentCause {
    pub(crate) fn is_failure(&self) -> bool {
        !matches!(self, Self::Commanded { .. })
    }

    /// Whether it often is only the first sign of another cause.
    pub(super) fn is_symptom(&self) -> bool {
        matches!(self, Self::Ceased | Self::LeaseLost | Self::ReplicationLost) || self.is_repair()
    }

    /// Whether it brings a node back.
    pub(super) fn is_repair(&self) -> bool {
        use ModuleAction::{Prim, Second, Start, Undrain, Wakeup};
        matches!(self, Self::Commanded { action: Start | Prim | Second | Wakeup | Undrain, .. })
    }
}

/// `None` for an event that only follows from others.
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

/// Who gave the order, from a line `swap -m db | anna, from 192.0.2.7 | accepted`.
fn person(evidence: &StoryEvidence, event: &StoryEntry, action: ModuleAction) -> Option<String> {
    let word = format!("{action:?}").to_lowercase();
    let near = event.at_ms.saturating_sub(NOTED_BEFORE_MS)..event.at_ms + NOTED_AFTER_MS;
    let notes = evidence.commands.iter();
    let notes = notes.filter(|note| note.node == event.node && near.contains(&note.at_ms));
    let callers = notes.filter_map(|note| {
        let (command, caller) = note.entry.text.strip_suffix(" | accepted")?.split_once(" | ")?;
        let is_it = command.split(' ').take(3).eq([word.as_str(), "-m", &evidence.module]);
        is_it.then_some((note.at_ms.abs_diff(event.at_ms), caller))
    });
    let (_, caller) = callers.min()?;
    Some(caller.rsplit_once(", from ").map_or(caller, |(name, _)| name).to_owned())
}
