//! Works out from the logs what each node was doing at each time.
//!
//! A node's own log takes precedence. Where that log is not available, the peer's log is used,
//! because the peer logs the states that it sees in heartbeats. A node cannot log its own failure.
//! The failure is inferred from the other nodes, which log the loss of heartbeats one timeout
//! later.

use std::{collections::BTreeSet, ops::Range};

use havre_core::{
    event::{Actor, EventKind, ModuleAction},
    status::{Phase, State, StateReason},
};

use super::story::{StoryEntry, StoryEvidence};

/// When one node changes state, every other live node logs something within this time.
const ECHO_MS: u64 = 2_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NodeActivity {
    Runs,
    /// A primary that is not replicating to its peer.
    RunsAlone,
    Ready,
    Copies,
    Changes,
    Drains,
    Waits,
    Stopped,
    Silent,
    Unknown,
}

impl NodeActivity {
    pub(super) const fn runs(self) -> bool {
        matches!(self, Self::Runs | Self::RunsAlone)
    }

    const fn of(shown: (State, Phase)) -> Self {
        match shown {
            (State::Stop, _) => Self::Stopped,
            (_, Phase::Transient) => Self::Changes,
            (State::Wait, _) | (_, Phase::NotReady) => Self::Waits,
            (State::Alone, _) => Self::RunsAlone,
            (State::Second, _) => Self::Ready,
            (State::Prim | State::Up, _) => Self::Runs,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimelineMarkKind {
    Becomes(NodeActivity),
    /// The node is alive, but the given node does not receive its heartbeats.
    UnheardBy(usize),
    /// The node's daemon restarted.
    Restarts,
    /// The node logged the event at this index of the evidence.
    Logs(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TimelineMark {
    pub(super) at_ms: u64,
    pub(super) node: usize,
    pub(super) kind: TimelineMarkKind,
}

/// Returns the points of the timeline in chronological order.
pub(super) fn marks(evidence: &StoryEvidence) -> Vec<TimelineMark> {
    let mut reader = Reader {
        evidence,
        changes: changes(evidence),
        last: vec![(0, NodeActivity::Unknown); evidence.members.len()],
        silent: BTreeSet::new(),
        links: BTreeSet::new(),
        marks: Vec::new(),
    };
    for (place, event) in evidence.events.iter().enumerate() {
        reader.read(place, event);
    }
    reader.marks.sort_by_key(|mark| mark.at_ms);
    reader.marks
}

/// Returns the state changes of each node. Each change is the index of its event and a flag. The
/// flag is set if the event comes from a daemon that had just started.
fn changes(evidence: &StoryEvidence) -> Vec<Vec<(usize, bool)>> {
    use StateReason::{DaemonRestarted, DaemonStarted, RestartedBesideApplication};
    let mut all = vec![Vec::new(); evidence.members.len()];
    let mut shown = vec![None; all.len()];
    for (place, event) in evidence.events.iter().enumerate() {
        if let Some(EventKind::StateChanged { from, to, reason }) = event.kind() {
            let is_broken = shown[event.node].replace(to).is_some_and(|last| last != from);
            let reports_restart =
                matches!(reason, DaemonStarted | DaemonRestarted | RestartedBesideApplication);
            all[event.node].push((place, is_broken || reports_restart));
        }
    }
    all
}

struct Reader<'a> {
    evidence: &'a StoryEvidence,
    changes: Vec<Vec<(usize, bool)>>,
    /// The last known activity of each node, and when it began. A node that stops responding keeps
    /// its last activity here.
    last: Vec<(u64, NodeActivity)>,
    silent: BTreeSet<usize>,
    /// The working heartbeat links, as (receiver, sender, network).
    links: BTreeSet<(usize, usize, &'a str)>,
    marks: Vec<TimelineMark>,
}

impl<'a> Reader<'a> {
    fn read(&mut self, place: usize, event: &'a StoryEntry) {
        let StoryEntry { at_ms, node, .. } = *event;
        let Some(kind) = event.kind() else { return };
        self.mark(at_ms, node, TimelineMarkKind::Logs(place));
        match kind {
            EventKind::StateChanged { .. } if self.restarts_next(node, place) => {
                self.restarted(place);
            }
            EventKind::RemoteChanged { to } if self.evidence.is_pair => {
                let Some(other) = self.evidence.peer_of(event) else { return };
                let is_known = self.evidence.members[other].known_ms.contains(&at_ms)
                    && self.last[other].1 != NodeActivity::Unknown;
                match to {
                    None => self.lost(place, other),
                    Some(_) if is_known && !self.silent.contains(&other) => {}
                    // The heartbeats of a new daemon arrive before it logs its start. Ignore them,
                    // and take its state from its own log.
                    Some(_) if self.restarts_next(other, place) => {}
                    Some(shown) => self.becomes(at_ms, other, NodeActivity::of(*shown)),
                }
            }
            EventKind::LinkChanged { peer, link, up } if !self.evidence.is_pair => {
                let Some(other) = self.evidence.member(*peer) else { return };
                if *up {
                    self.links.insert((node, other, link));
                    if !self.restarts_next(other, place) {
                        self.becomes(at_ms, other, self.last[other].1);
                    }
                } else {
                    self.links.remove(&(node, other, link));
                    if !self.links.iter().any(|link| (link.0, link.1) == (node, other)) {
                        self.lost(place, other);
                    }
                }
            }
            // If the log of a farm member is not available, this event is the only evidence of its
            // activity.
            EventKind::FarmChanged { members, .. } => {
                for other in members.iter().filter_map(|id| self.evidence.member(*id)) {
                    if !self.evidence.members[other].known_ms.contains(&at_ms) {
                        self.becomes(at_ms, other, NodeActivity::Runs);
                    }
                }
            }
            _ => {}
        }
        if let Some(activity) = own_activity(kind, self.last[node].1) {
            self.becomes(at_ms, node, activity);
        }
    }

    /// Handles the event at index `place`, which reports that the heartbeats of `other` have
    /// stopped.
    fn lost(&mut self, place: usize, other: usize) {
        let StoryEntry { at_ms, node, .. } = self.evidence.events[place];
        let stored = self.evidence.events[place].entry.facts.as_ref();
        let timeout = stored.map_or_else(|| self.evidence.timeout_at(at_ms), |own| own.timeout_ms);
        // The estimated time of the last heartbeat may fall before the end of the previous
        // incident, by up to one heartbeat interval. Do not let the new incident begin before that
        // end.
        let early =
            self.evidence.during(at_ms.saturating_sub(timeout)..at_ms.saturating_sub(timeout / 2));
        let last_heard = early.iter().rfind(|event| shows_health(event));
        let last_heard = last_heard.map_or(at_ms.saturating_sub(timeout), |event| event.at_ms);
        let meanwhile = at_ms.saturating_sub(timeout / 2)..at_ms + timeout + ECHO_MS;
        if self.logs(other, meanwhile) && !self.restarts_next(other, place) {
            self.mark(last_heard, other, TimelineMarkKind::UnheardBy(node));
        } else if !self.silent.contains(&node) && self.silent.insert(other) {
            let since = last_heard.max(self.last[other].0);
            self.mark(since, other, TimelineMarkKind::Becomes(NodeActivity::Silent));
        }
    }

    /// Handles the restart of a daemon. Also infers what happened to the other nodes. If all nodes
    /// lost power together, the restart is the only evidence, because no node logged a loss of
    /// heartbeats.
    fn restarted(&mut self, place: usize) {
        let StoryEntry { at_ms, node, .. } = self.evidence.events[place];
        self.mark(at_ms, node, TimelineMarkKind::Restarts);
        let was_away = self.silent.contains(&node);
        let was_in_service = !was_away && self.last[node].1 < NodeActivity::Stopped;
        let echo = self.evidence.timeout_at(at_ms) + ECHO_MS;
        for other in 0..self.last.len() {
            let lives = self.logs(other, at_ms.saturating_sub(echo)..at_ms + echo);
            if lives || self.silent.contains(&other) {
                continue;
            }
            if was_in_service {
                self.becomes(at_ms, other, NodeActivity::Unknown);
            } else if was_away && self.restarts_next(other, place) {
                // The other node failed while this node was down.
                self.silent.insert(other);
                self.mark(at_ms, other, TimelineMarkKind::Becomes(NodeActivity::Silent));
            }
        }
    }

    fn logs(&self, node: usize, time: Range<u64>) -> bool {
        self.evidence.during(time).iter().any(|event| event.node == node)
    }

    /// Looks at the node's first state change at or after index `place`. Returns whether a newly
    /// started daemon logged that change.
    fn restarts_next(&self, node: usize, place: usize) -> bool {
        let changes = &self.changes[node];
        changes.get(changes.partition_point(|change| change.0 < place)).is_some_and(|next| next.1)
    }

    fn becomes(&mut self, at_ms: u64, node: usize, activity: NodeActivity) {
        self.last[node] = (at_ms, activity);
        self.silent.remove(&node);
        self.mark(at_ms, node, TimelineMarkKind::Becomes(activity));
    }

    fn mark(&mut self, at_ms: u64, node: usize, kind: TimelineMarkKind) {
        self.marks.push(TimelineMark { at_ms, node, kind });
    }
}

/// Returns whether the event shows a node reaching its normal role in a healthy cluster.
fn shows_health(event: &StoryEntry) -> bool {
    let activity = event.kind().and_then(|kind| own_activity(kind, NodeActivity::Unknown));
    matches!(activity, Some(NodeActivity::Runs | NodeActivity::Ready))
}

/// Returns a node's activity after it has logged this event, or `None` if the activity is
/// unchanged.
fn own_activity(kind: &EventKind, before: NodeActivity) -> Option<NodeActivity> {
    Some(match kind {
        EventKind::StateChanged { to, reason, .. } => match reason {
            // The application kept running while its daemon restarted.
            StateReason::RestartedBesideApplication | StateReason::ResumesAfterRestart => {
                NodeActivity::RunsAlone
            }
            StateReason::DaemonRestarted => NodeActivity::Runs,
            _ => NodeActivity::of(*to),
        },
        EventKind::ResyncStarted { target: true, .. } => NodeActivity::Copies,
        EventKind::ActionCalled { action, by } => match (action, before) {
            _ if *by == Actor::Fencing => NodeActivity::Changes,
            (ModuleAction::Drain, NodeActivity::Runs) => NodeActivity::Drains,
            (ModuleAction::Undrain, NodeActivity::Drains) => NodeActivity::Runs,
            _ => return None,
        },
        _ => return None,
    })
}
