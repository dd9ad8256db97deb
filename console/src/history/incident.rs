//! Splits a module's timeline into incidents. This is a pure function, and it reports only what the
//! logged events prove.
//!
//! An incident lasts from its cause until every node is back in service, so it includes the return
//! of a failed node. While an incident is open, most further events belong to it. A new incident
//! begins if a node fails, or if a command or a stop hits a node that is running the application.

pub(super) mod cause;

use std::collections::BTreeSet;

use havre_core::event::{EventKind, ModuleAction};
use havre_runtime::events::log::SettingsNote;
use schemars::JsonSchema;
use serde::Serialize;

pub(super) use self::cause::IncidentCause;
use super::{
    story::{StoryEntry, StoryEvidence},
    timeline::{NodeActivity, TimelineMark, TimelineMarkKind},
};

/// Two symptoms are attributed to the same cause if the time between them is at most the heartbeat
/// timeout plus this margin.
const SAME_CAUSE_MS: u64 = 3_000;
/// If one user stops several nodes within this time, the stops count as one command.
const SAME_COMMAND_MS: u64 = 120_000;
/// If the settings change within this time after a stop, they are the reason for the stop.
const SAME_CHANGE_MS: u64 = 600_000;
/// A generation that follows the state ALONE later than this was postponed by an idle primary.
const HELD_MS_MAX: u64 = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum WaitPrecision {
    /// Measured from the beginning of the stop to the end of the start script.
    Measured,
    /// Counted from the last heartbeat. Its time is an estimate: the time at which the loss was
    /// detected, minus the heartbeat timeout that was in effect.
    About,
    /// A lower bound, because the problem began before it was detected, or a start script failed.
    AtLeast,
}

/// What happened to the data when another node took over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum IncidentLoss {
    /// The new primary had every acknowledged change.
    Nothing,
    NotKnown,
    /// Split brain: both nodes changed their copies independently.
    Parted,
}

/// One incident. Times are in milliseconds since 1970 on the clock of the node that replies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub(super) struct Incident {
    pub(super) began_ms: u64,
    /// When every node was back in service. Absent if that did not happen before the next incident.
    pub(super) ended_ms: Option<u64>,
    pub(super) cause: IncidentCause,
    /// The nodes that the cause affected.
    pub(super) nodes: Vec<String>,
    pub(super) taken_over_by: Option<String>,
    /// Whether the application was running when the incident began.
    pub(super) was_served: bool,
    /// Whether the log of a node that ran the application proves that it was running then.
    pub(super) is_proved: bool,
    /// The longest time for which writes may have waited for a secondary that had gone.
    pub(super) writes_paused_ms: u64,
    /// Whether the application stopped on a node that was running it.
    pub(super) interrupted: bool,
    /// The time during which no node ran the application. If an outage is still going on (see
    /// `away_since_ms`), that outage is not included.
    pub(super) waited_ms: u64,
    pub(super) precision: WaitPrecision,
    /// If no node is running the application: when that outage began.
    pub(super) away_since_ms: Option<u64>,
    /// Whether data was lost. Absent if the application did not move to another copy of the data.
    pub(super) loss: Option<IncidentLoss>,
}

/// Returns the incidents of a timeline, oldest first.
pub(super) fn cut(evidence: &StoryEvidence, marks: &[TimelineMark]) -> Vec<Incident> {
    let mut cutter = Cutter {
        evidence,
        activities: vec![NodeActivity::Unknown; evidence.members.len()],
        runner: None,
        stopped_in_sync: false,
        claim: Claim::Plain,
        failed_starts: BTreeSet::new(),
        reconfigured: BTreeSet::new(),
        awaits_secondary: false,
        incidents: Vec::new(),
    };
    for mark in marks {
        if let Some(cause) = cutter.cause_of(mark) {
            cutter.record_cause(mark, cause);
        }
        match mark.kind {
            TimelineMarkKind::Becomes(activity) => cutter.becomes(mark, activity),
            TimelineMarkKind::Logs(place) => cutter.logs(mark, &evidence.events[place]),
            TimelineMarkKind::UnheardBy(_) | TimelineMarkKind::Restarts => {}
        }
    }
    cutter.incidents
}

/// The grounds on which a node last tried to become primary.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Claim {
    Plain,
    Forced,
    /// The witness granted the lease. It grants the lease only to a node that has every
    /// acknowledged change.
    Witnessed,
}

struct Cutter<'a> {
    evidence: &'a StoryEvidence,
    activities: Vec<NodeActivity>,
    /// The node that most recently started the application.
    runner: Option<usize>,
    /// Whether the application is known to have stopped on `runner` while that node's peer was in
    /// sync.
    stopped_in_sync: bool,
    claim: Claim,
    /// The nodes whose last start script failed.
    failed_starts: BTreeSet<usize>,
    /// The nodes that have logged the last change of settings.
    reconfigured: BTreeSet<usize>,
    /// Whether the last incident broke the replication, and the primary has not reacted yet. Its
    /// writes wait meanwhile.
    awaits_secondary: bool,
    incidents: Vec<Incident>,
}

impl Cutter<'_> {
    fn cause_of(&self, mark: &TimelineMark) -> Option<IncidentCause> {
        match mark.kind {
            TimelineMarkKind::Logs(place) => cause::of(self.evidence, &self.evidence.events[place]),
            // A node that is already out of service can go down and come back without causing an
            // incident.
            _ if self.activities[mark.node] >= NodeActivity::Stopped => None,
            TimelineMarkKind::Becomes(NodeActivity::Silent) => {
                Some(if self.has_log(mark) { IncidentCause::Failed } else { IncidentCause::Silent })
            }
            TimelineMarkKind::Becomes(_) => None,
            TimelineMarkKind::UnheardBy(other) => {
                Some(IncidentCause::Unheard { by: self.evidence.name(other).to_owned() })
            }
            TimelineMarkKind::Restarts => Some(IncidentCause::Restarted),
        }
    }

    /// Opens a new incident, unless the cause belongs to the incident that is already open.
    fn record_cause(&mut self, mark: &TimelineMark, cause: IncidentCause) {
        let (all_in_service, name) =
            (self.all_in_service(), self.evidence.name(mark.node).to_owned());
        let runs = self.activities[mark.node].runs();
        let present =
            self.activities.iter().filter(|activity| **activity != NodeActivity::Silent).count();
        let timeout_ms = self.evidence.timeout_at(mark.at_ms);
        let was_timed = timeout_ms > 0 && present > 1;
        let precision = match cause {
            _ if !cause.is_failure() => WaitPrecision::Measured,
            IncidentCause::Silent | IncidentCause::Failed if was_timed => WaitPrecision::About,
            _ => WaitPrecision::AtLeast,
        };
        if let Some(open) = self.incidents.last_mut().filter(|last| last.ended_ms.is_none()) {
            let age = mark.at_ms - open.began_ms;
            let is_recent = age < timeout_ms + SAME_CAUSE_MS;
            let is_near = if cause.is_failure() { is_recent } else { age < SAME_COMMAND_MS };
            let is_like = open.cause == cause && is_near;
            if is_like && !open.nodes.contains(&name) && open.taken_over_by.is_none() {
                return open.nodes.push(name);
            }
            // Even corrected clocks are off by milliseconds. A `swap` command that was sent to the
            // secondary may therefore seem to come after the primary's stop.
            let is_its_command = open.cause == IncidentCause::Ceased
                && age < SAME_CAUSE_MS
                && matches!(cause, IncidentCause::Commanded { action: ModuleAction::Swap, .. });
            let explains = is_recent && open.cause.is_symptom() && cause.is_failure();
            if is_its_command || explains && !cause.is_symptom() {
                (open.cause, open.nodes, open.precision) = (cause, vec![name], precision);
                return;
            }
            let is_new_failure = match cause {
                IncidentCause::LeaseLost => runs && !is_recent,
                IncidentCause::Ceased => !is_recent,
                IncidentCause::Silent | IncidentCause::Failed => runs || !is_recent,
                IncidentCause::Unheard { .. } | IncidentCause::SplitBrain => false,
                _ => runs && !cause.is_symptom(),
            };
            // Anything but a new failure belongs to the open incident. The exception is an old
            // incident with all nodes in service, which is open only because its command had no
            // effect.
            if !is_new_failure && (is_recent || !all_in_service) {
                return;
            }
        }
        self.begin(mark, cause, precision);
    }

    fn begin(&mut self, mark: &TimelineMark, cause: IncidentCause, precision: WaitPrecision) {
        use IncidentCause::{Failed, Silent, Unheard};
        let runs = |node: &usize| self.activities[*node].runs();
        let mut runners = (0..self.activities.len()).filter(runs);
        let is_proved = runners.any(|node| {
            let is_lost = node == mark.node && matches!(cause, Silent | Failed);
            !is_lost
                && !self.failed_starts.contains(&node)
                && self.evidence.members[node].known_ms.contains(&mark.at_ms)
        });
        self.awaits_secondary = self.evidence.is_replicated_at(mark.at_ms)
            && self.all_in_service()
            && (matches!(cause, Unheard { .. })
                || matches!(cause, Silent | Failed) && !runs(&mark.node));
        self.reconfigured.clear();
        self.incidents.push(Incident {
            began_ms: mark.at_ms,
            ended_ms: None,
            cause,
            nodes: vec![self.evidence.name(mark.node).to_owned()],
            taken_over_by: None,
            was_served: self.activities.iter().any(|activity| activity.runs()),
            is_proved,
            writes_paused_ms: 0,
            interrupted: false,
            waited_ms: 0,
            precision,
            away_since_ms: None,
            loss: None,
        });
    }

    fn becomes(&mut self, mark: &TimelineMark, activity: NodeActivity) {
        let TimelineMark { at_ms, node, .. } = *mark;
        let (ceases, begins) = match (self.activities[node].runs(), activity.runs()) {
            (before, now) if before == now => (false, false),
            change => change,
        };
        if ceases {
            let is_seen = activity < NodeActivity::Silent || self.has_log(mark);
            self.stopped_in_sync = self.all_in_service() && is_seen;
            let is_last = self.activities.iter().filter(|activity| activity.runs()).count() == 1;
            // In an incident that a failure began, a later stop is a new incident.
            let is_new = |open: &mut Incident| {
                is_last && open.cause.is_failure() && open.loss != Some(IncidentLoss::Parted)
            };
            let is_blocked = self.awaits_secondary;
            if self.open().is_none_or(|open| !is_blocked && is_new(open)) {
                self.record_cause(mark, IncidentCause::Ceased);
            }
        }
        self.activities[node] = activity;
        let is_equal = begins && std::mem::take(&mut self.stopped_in_sync);
        let has_moved = begins && self.runner.replace(node).is_some_and(|last| last != node);
        let is_safe = is_equal || self.claim == Claim::Witnessed;
        let (evidence, all_in_service) = (self.evidence, self.all_in_service());
        let is_served = self.activities.iter().any(|activity| activity.runs());
        // An outage counts towards the incident in which it began, even if another has begun since.
        for incident in self.incidents.iter_mut().rev().filter(|_| begins) {
            incident.waited_ms += incident.away_since_ms.take().map_or(0, |since| at_ms - since);
        }
        let has_reacted = ceases || activity == NodeActivity::RunsAlone;
        let was_blocked = has_reacted && std::mem::take(&mut self.awaits_secondary);
        let Some(open) = self.open() else { return };
        open.interrupted |= ceases;
        if ceases && !is_served {
            open.away_since_ms = Some(if was_blocked { open.began_ms } else { at_ms });
        }
        if was_blocked && ceases {
            open.precision = WaitPrecision::About;
        } else if was_blocked {
            open.writes_paused_ms = at_ms - open.began_ms;
        }
        if has_moved && evidence.is_pair {
            open.taken_over_by = Some(evidence.name(node).to_owned());
            let loss = if is_safe { IncidentLoss::Nothing } else { IncidentLoss::NotKnown };
            open.loss = open.loss.max(evidence.is_replicated_at(at_ms).then_some(loss));
        }
        open.ended_ms = all_in_service.then_some(at_ms);
        if begins {
            self.claim = Claim::Plain;
        }
    }

    /// Handles new settings on a node. They explain a recent stop by a command. If the module keeps
    /// running, they are an incident that ends at once.
    fn settings_changed(&mut self, mark: &TimelineMark, note: SettingsNote) {
        let (name, is_change) = (self.evidence.name(mark.node), note == SettingsNote::Changed);
        let is_first = !is_change || !self.reconfigured.contains(&mark.node);
        let (all_in_service, last) = (self.all_in_service(), self.incidents.last_mut());
        match last.filter(|last| mark.at_ms - last.began_ms < SAME_CHANGE_MS) {
            Some(Incident { cause: IncidentCause::Reconfigured { .. }, nodes, .. }) if is_first => {
                let is_new = !nodes.iter().any(|node| node == name);
                nodes.extend(is_new.then(|| name.to_owned()));
            }
            Some(Incident { cause, ended_ms: None, .. }) => {
                if let IncidentCause::Commanded { action: ModuleAction::Stop, person } = cause {
                    *cause = IncidentCause::Reconfigured { person: person.take() };
                }
            }
            _ if is_change && all_in_service => {
                let person = cause::author_of_settings(self.evidence, mark.at_ms);
                self.begin(mark, IncidentCause::Reconfigured { person }, WaitPrecision::Measured);
                self.open().expect("it has just begun").ended_ms = Some(mark.at_ms);
            }
            _ => {}
        }
        self.reconfigured.extend(is_change.then_some(mark.node));
    }

    fn logs(&mut self, mark: &TimelineMark, event: &StoryEntry) {
        if let Some(note @ (SettingsNote::Changed | SettingsNote::Loaded)) = event.entry.settings {
            self.settings_changed(mark, note);
        }
        match event.kind() {
            // Writes continue only with the new generation, which may come after the state ALONE.
            Some(EventKind::GenerationBegun(_)) => {
                if let Some(open) = self.open().filter(|it| it.writes_paused_ms > 0) {
                    let paused_ms = mark.at_ms - open.began_ms;
                    if !open.interrupted && paused_ms < open.writes_paused_ms + HELD_MS_MAX {
                        open.writes_paused_ms = paused_ms;
                    }
                }
            }
            Some(EventKind::ScriptStarted { script }) if script.starts_with("stop") => {
                self.failed_starts.remove(&mark.node);
            }
            Some(EventKind::ScriptEnded { script, ok: false, .. })
                if script.starts_with("start") =>
            {
                self.failed_starts.insert(mark.node);
            }
            _ => {}
        }
        let is_split = matches!(event.kind(), Some(EventKind::SplitBrain { .. }));
        let is_replicated = is_split && self.evidence.is_replicated_at(mark.at_ms);
        match (event.kind(), self.open()) {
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
            // The peer no longer counts as in sync, because even a primary that is stopping may
            // acknowledge further changes after replication is lost.
            (Some(EventKind::ReplicationLost { .. }), _) => self.stopped_in_sync = false,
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

    /// Returns whether the node's own log covers the time after `mark`. If so, the log would show
    /// whether the node was still alive.
    fn has_log(&self, mark: &TimelineMark) -> bool {
        let noticed = mark.at_ms + self.evidence.timeout_at(mark.at_ms) + SAME_CAUSE_MS;
        let known = &self.evidence.members[mark.node].known_ms;
        known.contains(&mark.at_ms) && known.contains(&noticed)
    }

    fn all_in_service(&self) -> bool {
        if self.evidence.is_pair {
            self.activities.contains(&NodeActivity::Runs)
                && self.activities.contains(&NodeActivity::Ready)
        } else {
            self.activities.iter().all(|activity| activity.runs())
        }
    }
}

#[cfg(test)]
mod tests;
