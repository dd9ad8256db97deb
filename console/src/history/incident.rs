//! Cuts a timeline into incidents: a pure function that claims only what the events prove.
//!
//! An incident lasts from its cause until every node is in service again, so the return of a failed
//! node belongs to it. Only a new blow to a node that runs the application begins another one.

pub(super) mod cause;

use havre_core::event::{EventKind, ModuleAction};
use schemars::JsonSchema;
use serde::Serialize;

pub(super) use self::cause::IncidentCause;
use super::{
    story::StoryEvidence,
    timeline::{DirtyRegionKind, NodeActivity, TimelineMark},
};

/// Time, beyond the heartbeats' time-out, within which two signs have one cause.
const SAME_CAUSE_MS: u64 = 3_000;
/// Time within which one person's stops of several nodes are one order.
const SAME_COMMAND_MS: u64 = 120_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum WaitPrecision {
    /// From the beginning of the stop to the end of the start script.
    Measured,
    /// From the last heartbeat, reckoned back by the time-out.
    About,
    /// The trouble began before it was noticed, or a start script failed.
    AtLeast,
}

/// What became of the data when another node took over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum IncidentLoss {
    /// It had every acknowledged change.
    Nothing,
    NotKnown,
    /// Both nodes changed their copies separately.
    Parted,
}

/// Moments are milliseconds since 1970 on the clock of the node that answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub(super) struct Incident {
    pub(super) began_ms: u64,
    /// When every node was in service again, if that was before the next incident.
    pub(super) ended_ms: Option<u64>,
    pub(super) cause: IncidentCause,
    /// Where the cause struck.
    pub(super) nodes: Vec<String>,
    pub(super) taken_over_by: Option<String>,
    /// Whether the application ran when it began.
    pub(super) was_served: bool,
    /// Whether a node that ran the application ceased to.
    pub(super) interrupted: bool,
    /// Time in which no node ran the application, without what `away_since_ms` adds.
    pub(super) waited_ms: u64,
    pub(super) precision: WaitPrecision,
    /// Since when no node runs it.
    pub(super) away_since_ms: Option<u64>,
    /// Absent if the application stayed with its data.
    pub(super) loss: Option<IncidentLoss>,
}

/// Oldest first.
pub(super) fn cut(evidence: &StoryEvidence, marks: &[TimelineMark]) -> Vec<Incident> {
    let mut cutter = Cutter {
        evidence,
        doing: vec![NodeActivity::Unknown; evidence.members.len()],
        runner: None,
        left_equal: false,
        claim: Claim::Plain,
        incidents: Vec::new(),
    };
    for mark in marks {
        if let Some(cause) = cutter.cause_of(mark) {
            cutter.struck(mark, cause);
        }
        match mark.kind {
            DirtyRegionKind::Becomes(activity) => cutter.becomes(mark, activity),
            DirtyRegionKind::Logs(place) => cutter.logs(evidence.events[place].kind()),
            DirtyRegionKind::UnheardBy(_) | DirtyRegionKind::Restarts => {}
        }
    }
    cutter.incidents
}

/// On what grounds a node last set out to become primary.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Claim {
    Plain,
    Forced,
    /// The witness agreed, which it does only for a copy that misses nothing.
    Witnessed,
}

struct Cutter<'a> {
    evidence: &'a StoryEvidence,
    doing: Vec<NodeActivity>,
    /// The node that began last to run the application.
    runner: Option<usize>,
    /// Whether it is known to have ceased while the other node had everything.
    left_equal: bool,
    claim: Claim,
    incidents: Vec<Incident>,
}

impl Cutter<'_> {
    fn cause_of(&self, mark: &TimelineMark) -> Option<IncidentCause> {
        match mark.kind {
            DirtyRegionKind::Logs(place) => cause::of(self.evidence, &self.evidence.events[place]),
            // A node that was out of service may come and go.
            _ if self.doing[mark.node] >= NodeActivity::Stopped => None,
            DirtyRegionKind::Becomes(NodeActivity::Silent) => {
                Some(if self.has_log(mark) { IncidentCause::Failed } else { IncidentCause::Silent })
            }
            DirtyRegionKind::Becomes(_) => None,
            DirtyRegionKind::UnheardBy(other) => {
                Some(IncidentCause::Unheard { by: self.evidence.name(other).to_owned() })
            }
            DirtyRegionKind::Restarts => Some(IncidentCause::Restarted),
        }
    }

    /// Begins an incident, unless the cause belongs to the one that is under way.
    fn struck(&mut self, mark: &TimelineMark, cause: IncidentCause) {
        let (is_whole, name) = (self.is_whole(), self.evidence.name(mark.node).to_owned());
        let runs = self.doing[mark.node].runs();
        let present = self.doing.iter().filter(|doing| **doing != NodeActivity::Silent).count();
        let was_timed = self.evidence.timeout_ms > 0 && present > 1;
        let precision = match cause {
            IncidentCause::Commanded { .. } => WaitPrecision::Measured,
            IncidentCause::Silent | IncidentCause::Failed if was_timed => WaitPrecision::About,
            _ => WaitPrecision::AtLeast,
        };
        if let Some(open) = self.incidents.last_mut().filter(|last| last.ended_ms.is_none()) {
            let age = mark.at_ms - open.began_ms;
            let is_young = age < self.evidence.timeout_ms + SAME_CAUSE_MS;
            let is_like = open.cause == cause && age < SAME_COMMAND_MS;
            if is_like && !open.nodes.contains(&name) && open.taken_over_by.is_none() {
                return open.nodes.push(name);
            }
            // Corrected clocks are off by milliseconds: a swap that the secondary was told may seem
            // to follow the primary's stop.
            let is_its_command = open.cause == IncidentCause::Ceased
                && age < SAME_CAUSE_MS
                && matches!(cause, IncidentCause::Commanded { action: ModuleAction::Swap, .. });
            let explains = is_young && open.cause.is_symptom() && cause.is_failure();
            if is_its_command || explains && !cause.is_symptom() {
                (open.cause, open.nodes, open.precision) = (cause, vec![name], precision);
                return;
            }
            let is_blow = match cause {
                IncidentCause::LeaseLost => runs && !is_young,
                IncidentCause::Unheard { .. } | IncidentCause::SplitBrain => false,
                _ => runs && !cause.is_symptom(),
            };
            // An order may have had no effect; then nothing is under way.
            if !is_blow && (is_young || !is_whole) {
                return;
            }
        }
        self.incidents.push(Incident {
            began_ms: mark.at_ms,
            ended_ms: None,
            cause,
            nodes: vec![name],
            taken_over_by: None,
            was_served: self.doing.iter().any(|doing| doing.runs()),
            interrupted: false,
            waited_ms: 0,
            precision,
            away_since_ms: None,
            loss: None,
        });
    }

    fn becomes(&mut self, mark: &TimelineMark, activity: NodeActivity) {
        let TimelineMark { at_ms, node, .. } = *mark;
        let (ceases, begins) = match (self.doing[node].runs(), activity.runs()) {
            (before, now) if before == now => (false, false),
            change => change,
        };
        if ceases {
            let is_seen = activity < NodeActivity::Silent || self.has_log(mark);
            self.left_equal = self.is_whole() && is_seen;
            if self.open().is_none() {
                self.struck(mark, IncidentCause::Ceased);
            }
        }
        self.doing[node] = activity;
        let is_equal = begins && std::mem::take(&mut self.left_equal);
        let has_moved = begins && self.runner.replace(node).is_some_and(|last| last != node);
        let is_safe = is_equal || self.claim == Claim::Witnessed;
        let (evidence, is_whole) = (self.evidence, self.is_whole());
        let is_served = self.doing.iter().any(|doing| doing.runs());
        let Some(open) = self.open() else { return };
        open.interrupted |= ceases;
        if ceases && !is_served {
            open.away_since_ms = Some(at_ms);
        }
        if let Some(since) = open.away_since_ms.take_if(|_| is_served) {
            open.waited_ms += at_ms - since;
        }
        if has_moved && evidence.is_pair {
            open.taken_over_by = Some(evidence.name(node).to_owned());
            let loss = if is_safe { IncidentLoss::Nothing } else { IncidentLoss::NotKnown };
            open.loss = open.loss.max(evidence.is_replicated.then_some(loss));
        }
        open.ended_ms = is_whole.then_some(at_ms);
        if begins {
            self.claim = Claim::Plain;
        }
    }

    fn logs(&mut self, kind: Option<&EventKind>) {
        let is_replicated = self.evidence.is_replicated;
        match (kind, self.open()) {
            (Some(EventKind::ActionCalled { action, .. }), _) => match action {
                ModuleAction::Prim => self.claim = Claim::Forced,
                ModuleAction::Alone => self.claim = Claim::Plain,
                _ => {}
            },
            (Some(EventKind::SplitBrain { .. }), Some(open)) if is_replicated => {
                open.loss = Some(IncidentLoss::Parted);
            }
            (Some(EventKind::ScriptEnded { script, ok: false, .. }), Some(open))
                if script.starts_with("start") =>
            {
                open.precision = WaitPrecision::AtLeast;
            }
            // A primary that is stopping may still acknowledge changes.
            (Some(EventKind::ReplicationLost { .. }), _) => self.left_equal = false,
            (Some(EventKind::LeaseObtained { epoch: Some(_) }), _) => {
                let is_forced = self.claim == Claim::Forced;
                self.claim = if is_forced { Claim::Forced } else { Claim::Witnessed };
            }
            _ => {}
        }
    }

    fn open(&mut self) -> Option<&mut Incident> {
        self.incidents.last_mut().filter(|last| last.ended_ms.is_none())
    }

    /// Whether the node's own log would tell if it had lived on after the mark.
    fn has_log(&self, mark: &TimelineMark) -> bool {
        let noticed = mark.at_ms + self.evidence.timeout_ms + SAME_CAUSE_MS;
        let known = &self.evidence.members[mark.node].known_ms;
        known.contains(&mark.at_ms) && known.contains(&noticed)
    }

    fn is_whole(&self) -> bool {
        if self.evidence.is_pair {
            self.doing.contains(&NodeActivity::Runs) && self.doing.contains(&NodeActivity::Ready)
        } else {
            self.doing.iter().all(|doing| doing.runs())
        }
    }
}

#[cfg(test)]
mod tests;
