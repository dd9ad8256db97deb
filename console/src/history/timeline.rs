//! What each node did when. A node's own log goes first; where it is not at hand, the other node of
//! a pair tells what it heard. No node logs its own death: that is concluded from the silence that
//! others noted one time-out later.

use std::{collections::BTreeSet, ops::Range};

use havre_core::{
    event::{Actor, EventKind, ModuleAction},
    status::{Phase, State, StateReason},
};

use super::story::{StoryEntry, StoryEvidence};

/// Time within which a living node logs something after a change of another.
const ECHO_MS: u64 = 2_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NodeActivity {
    Runs,
    /// A primary whose changes do not reach the other node.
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
pub(super) enum DirtyRegionKind {
    Becomes(NodeActivity),
    /// It lives, and that node does not hear it.
    UnheardBy(usize),
    /// Its daemon began anew.
    Restarts,
    /// It logged the event at this place of the evidence.
    Logs(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TimelineMark {
    pub(super) at_ms: u64,
    pub(super) node: usize,
    pub(super) kind: DirtyRegionKind,
}

/// In the order of time.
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

/// For each node, the places of its changes of state, and whether a new daemon logged them.
fn changes(evidence: &StoryEvidence) -> Vec<Vec<(usize, bool)>> {
    use StateReason::{DaemonRestarted, DaemonStarted, RestartedBesideApplication};
    let mut all = vec![Vec::new(); evidence.members.len()];
    let mut shown = vec![None; all.len()];
    for (place, event) in evidence.events.iter().enumerate() {
        if let Some(EventKind::StateChanged { from, to, reason }) = event.kind() {
            let is_broken = shown[event.node].replace(to).is_some_and(|last| last != from);
            let says =
                matches!(reason, DaemonStarted | DaemonRestarted | RestartedBesideApplication);
            all[event.node].push((place, is_broken || says));
        }
    }
    all
}

struct Reader<'a> {
    evidence: &'a StoryEvidence,
    changes: Vec<Vec<(usize, bool)>>,
    /// What each node did last, silence aside, and since when.
    last: Vec<(u64, NodeActivity)>,
    silent: BTreeSet<usize>,
    /// Who hears whom on which network.
    links: BTreeSet<(usize, usize, &'a str)>,
    marks: Vec<TimelineMark>,
}

impl<'a> Reader<'a> {
    fn read(&mut self, place: usize, event: &'a StoryEntry) {
        let StoryEntry { at_ms, node, .. } = *event;
        let Some(kind) = event.kind() else { return };
        self.mark(at_ms, node, DirtyRegionKind::Logs(place));
        match kind {
            EventKind::StateChanged { .. } if self.restarts_next(node, place) => {
                self.restarted(place);
            }
            EventKind::RemoteChanged { to } if self.evidence.is_pair => {
                let other = 1 - node;
                let is_known = self.evidence.members[other].known_ms.contains(&at_ms)
                    && self.last[other].1 != NodeActivity::Unknown;
                match to {
                    None => self.lost(place, other),
                    Some(_) if is_known && !self.silent.contains(&other) => {}
                    // A new daemon is heard before it logs its start.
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
            // The only sign of what a member of a farm did whose log is not at hand.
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

    /// The event at `place` says that `other` is not heard any more.
    fn lost(&mut self, place: usize, other: usize) {
        let StoryEntry { at_ms, node, .. } = self.evidence.events[place];
        let timeout = self.evidence.timeout_ms;
        // The last heartbeat may be a pulse older than the end of the incident before.
        let early =
            self.evidence.during(at_ms.saturating_sub(timeout)..at_ms.saturating_sub(timeout / 2));
        let last_heard = early.iter().rfind(|event| shows_health(event));
        let last_heard = last_heard.map_or(at_ms.saturating_sub(timeout), |event| event.at_ms);
        let meanwhile = at_ms.saturating_sub(timeout / 2)..at_ms + timeout + ECHO_MS;
        if self.logs(other, meanwhile) && !self.restarts_next(other, place) {
            self.mark(last_heard, other, DirtyRegionKind::UnheardBy(node));
        } else if !self.silent.contains(&node) && self.silent.insert(other) {
            let since = last_heard.max(self.last[other].0);
            self.mark(since, other, DirtyRegionKind::Becomes(NodeActivity::Silent));
        }
    }

    /// When all nodes lose power, none notes the silence of the others.
    fn restarted(&mut self, place: usize) {
        let StoryEntry { at_ms, node, .. } = self.evidence.events[place];
        self.mark(at_ms, node, DirtyRegionKind::Restarts);
        let was_away = self.silent.contains(&node);
        let was_in_service = !was_away && self.last[node].1 < NodeActivity::Stopped;
        let echo = self.evidence.timeout_ms + ECHO_MS;
        for other in 0..self.last.len() {
            let lives = self.logs(other, at_ms.saturating_sub(echo)..at_ms + echo);
            if lives || self.silent.contains(&other) {
                continue;
            }
            if was_in_service {
                self.becomes(at_ms, other, NodeActivity::Unknown);
            } else if was_away && self.restarts_next(other, place) {
                // It died while this node was away.
                self.silent.insert(other);
                self.mark(at_ms, other, DirtyRegionKind::Becomes(NodeActivity::Silent));
            }
        }
    }

    fn logs(&self, node: usize, time: Range<u64>) -> bool {
        self.evidence.during(time).iter().any(|event| event.node == node)
    }

    /// Whether the node's first change of state from `place` on is that of a new daemon.
    fn restarts_next(&self, node: usize, place: usize) -> bool {
        let changes = &self.changes[node];
        changes.get(changes.partition_point(|change| change.0 < place)).is_some_and(|next| next.1)
    }

    fn becomes(&mut self, at_ms: u64, node: usize, activity: NodeActivity) {
        self.last[node] = (at_ms, activity);
        self.silent.remove(&node);
        self.mark(at_ms, node, DirtyRegionKind::Becomes(activity));
    }

    fn mark(&mut self, at_ms: u64, node: usize, kind: DirtyRegionKind) {
        self.marks.push(TimelineMark { at_ms, node, kind });
    }
}

/// Whether a node has reached its place in a cluster that is whole.
fn shows_health(event: &StoryEntry) -> bool {
    let activity = event.kind().and_then(|kind| own_activity(kind, NodeActivity::Unknown));
    matches!(activity, Some(NodeActivity::Runs | NodeActivity::Ready))
}

/// What a node does after it has logged this; `None`: the same as before.
fn own_activity(kind: &EventKind, before: NodeActivity) -> Option<NodeActivity> {
    Some(match kind {
        EventKind::StateChanged { to, reason, .. } => match reason {
            // The application has outlived its daemon.
            StateReason::RestartedBesideApplication | StateReason::GoesOnAfterRestart => {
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
