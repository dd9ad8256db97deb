//! Builds the *story* of a module: the events of all its nodes in chronological order, and the
//! incidents derived from them. The story is cached, and is rebuilt only when a log has changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
};

use futures_util::future::{join, join_all};
use havre_core::{event::EventKind, ids::NodeId};
use havre_runtime::events::log::{EventFacts, LogEntry};

use super::{
    facts,
    incident::{self, Incident},
    logs::{LogCache, LogCopy, LogFilter, LogRequest},
    timeline::{self, TimelineMark},
};
use crate::{
    cluster_status::{ClusterStatus, ModuleOverview},
    context::Console,
};

/// The maximum numbers of events and commands that are read from each node. A failover logs about
/// fifty events.
const EVENTS_MAX: usize = 2_000;
const COMMANDS_MAX: usize = 1_000;

#[derive(Default)]
pub(crate) struct HistoryState {
    sources: LogCache,
    /// A separate cache for searches. If searches used `sources`, they could evict the log of a
    /// dead node, which cannot be fetched again.
    pub(super) searches: LogCache,
    stories: Mutex<BTreeMap<String, Arc<ModuleStory>>>,
}

/// An entry of a node's log.
///
/// Throughout the history code, times are in milliseconds since 1970 on the local clock, and a node
/// is identified by its index among the module's members.
#[derive(Debug, Clone)]
pub(super) struct StoryEntry {
    pub(super) at_ms: u64,
    pub(super) node: usize,
    pub(super) entry: Arc<LogEntry>,
}

impl StoryEntry {
    pub(super) fn kind(&self) -> Option<&EventKind> {
        self.entry.event.as_ref().map(|event| &event.kind)
    }
}

#[derive(Debug, Clone)]
pub(super) struct StoryMember {
    pub(super) name: String,
    pub(super) id: Option<NodeId>,
    /// The period for which the node's own log is available.
    pub(super) known_ms: Range<u64>,
}

/// All the input from which incidents are derived.
#[derive(Debug, Clone, Default)]
pub(super) struct StoryEvidence {
    pub(super) module: String,
    pub(super) members: Vec<StoryMember>,
    pub(super) is_pair: bool,
    /// Today's settings. They apply only if no event has stored facts.
    pub(super) is_replicated: bool,
    pub(super) timeout_ms: u64,
    pub(super) events: Vec<StoryEntry>,
    pub(super) commands: Vec<StoryEntry>,
}

impl StoryEvidence {
    pub(super) fn name(&self, node: usize) -> &str {
        &self.members[node].name
    }

    pub(super) fn member(&self, id: NodeId) -> Option<usize> {
        self.members.iter().position(|member| member.id == Some(id))
    }

    /// Returns the facts that were last stored up to a time. Events of an older release have none,
    /// so the first stored facts apply to them.
    fn facts_at(&self, at_ms: u64) -> Option<&EventFacts> {
        let (before, after) =
            self.events.split_at(self.events.partition_point(|e| e.at_ms <= at_ms));
        before.iter().rev().chain(after).find_map(|event| event.entry.facts.as_ref())
    }

    /// Returns the heartbeat timeout at a time, or 0 if it is unknown.
    pub(super) fn timeout_at(&self, at_ms: u64) -> u64 {
        self.facts_at(at_ms).map_or(self.timeout_ms, |facts| facts.timeout_ms)
    }

    pub(super) fn is_replicated_at(&self, at_ms: u64) -> bool {
        self.facts_at(at_ms).map_or(self.is_replicated, |facts| facts.replicated)
    }

    /// Returns the other node of a mirror at the time of an event.
    pub(super) fn peer_of(&self, event: &StoryEntry) -> Option<usize> {
        match event.entry.facts.as_ref().and_then(|facts| facts.peer.as_ref()) {
            Some(peer) => self.members.iter().position(|member| member.name == *peer),
            None => (0..self.members.len()).find(|other| *other != event.node),
        }
    }

    pub(super) fn during(&self, time: Range<u64>) -> &[StoryEntry] {
        let place = |ms| self.events.partition_point(|event| event.at_ms < ms);
        &self.events[place(time.start)..place(time.end.max(time.start))]
    }
}

pub(super) struct ModuleStory {
    pub(super) evidence: StoryEvidence,
    pub(super) marks: Vec<TimelineMark>,
    /// The incidents, oldest first.
    pub(super) incidents: Vec<Incident>,
    /// The event log of each current member. Former members follow them in `evidence.members`.
    pub(super) logs: Vec<LogCopy>,
    former_logs: Vec<LogCopy>,
    commands: Vec<LogCopy>,
}

impl ModuleStory {
    /// Returns the start of the current period without failures. Returns `None` if a log is missing
    /// or an incident is in progress.
    pub(super) fn calm_since_ms(&self) -> Option<u64> {
        let is_open = self.incidents.last().is_some_and(|last| last.ended_ms.is_none());
        if is_open || self.logs.iter().any(LogCopy::is_missing) {
            return None;
        }
        match self.incidents.iter().rposition(|one| one.cause.is_failure()) {
            Some(last) => self.incidents[last..].iter().find_map(|one| one.ended_ms),
            None => {
                let known = self.evidence.members.iter().take(self.logs.len());
                let known = known.map(|member| member.known_ms.start);
                known.max().filter(|since| *since < u64::MAX)
            }
        }
    }
}

/// Returns the story of a module, or `None` if there is no such module.
pub(super) async fn of(console: &Console, name: &str) -> Option<Arc<ModuleStory>> {
    let (cluster_status, state) = (console.cluster_status(), console.state::<HistoryState>());
    let module = cluster_status.module(name)?;
    let filter = LogFilter { events: true, ..LogFilter::default() };
    let part = |module, count| LogRequest { module, filter, count, ..Default::default() };
    let (events, all_commands) =
        (part(Some(name.to_owned()), EVENTS_MAX), part(None, COMMANDS_MAX));
    let read = |nodes| {
        let logs = copies(console, &state.sources, nodes, &events);
        join(logs, copies(console, &state.sources, nodes, &all_commands))
    };
    let (logs, mut commands) = read(&module.members).await;
    let peers = logs.iter().flat_map(LogCopy::peers).filter(|node| !module.members.contains(node));
    let former: Vec<String> = peers.collect::<BTreeSet<_>>().into_iter().cloned().collect();
    let (former_logs, former_commands) = read(&former).await;
    commands.extend(former_commands);
    let mut stories = state.stories.lock().unwrap_or_else(PoisonError::into_inner);
    let same = |old: &[LogCopy], new: &[LogCopy]| {
        old.len() == new.len() && old.iter().zip(new).all(|(old, new)| old.is_same(new))
    };
    let is_current = stories.get(name).is_some_and(|old| {
        same(&old.logs, &logs)
            && same(&old.former_logs, &former_logs)
            && same(&old.commands, &commands)
    });
    if !is_current {
        let names = [&module.members[..], &former].concat();
        let all_logs = [&logs[..], &former_logs].concat();
        let evidence = evidence(console, &cluster_status, module, &names, &all_logs, &commands);
        let marks = timeline::marks(&evidence);
        let incidents = incident::cut(&evidence, &marks);
        let story = ModuleStory { evidence, marks, incidents, logs, former_logs, commands };
        stories.retain(|name, _| cluster_status.module(name).is_some());
        stories.insert(name.to_owned(), Arc::new(story));
    }
    stories.get(name).cloned()
}

/// Fetches the same part of each node's log.
pub(super) async fn copies(
    console: &Console,
    cache: &LogCache,
    nodes: &[String],
    part: &LogRequest,
) -> Vec<LogCopy> {
    join_all(nodes.iter().map(|node| cache.get(console, node, part))).await
}

/// Merges the entries of all members in chronological order.
pub(super) fn merged(logs: &[LogCopy], own: &str) -> Vec<StoryEntry> {
    let mut all = Vec::new();
    for (node, log) in logs.iter().enumerate() {
        let entries = log.corrected(own).into_iter();
        all.extend(entries.map(|(at_ms, entry)| StoryEntry { at_ms, node, entry: entry.clone() }));
    }
    all.sort_by_key(|entry| entry.at_ms);
    all
}

fn evidence(
    console: &Console,
    cluster_status: &ClusterStatus,
    module: &ModuleOverview,
    names: &[String],
    logs: &[LogCopy],
    commands: &[LogCopy],
) -> StoryEvidence {
    let own = console.own_name();
    let member = |(name, log): (&String, &LogCopy)| {
        let from = log.corrected(own).first().map_or(u64::MAX, |(at_ms, _)| *at_ms);
        let known_ms = from..log.known_until_ms();
        let id = console.membership.config().node_named(name);
        StoryMember { name: name.clone(), id, known_ms }
    };
    let (today, events) = (facts::current(module, own).unwrap_or_default(), merged(logs, own));
    let mut statuses =
        module.members.iter().filter_map(|node| cluster_status.status(node, &module.name));
    let is_pair = match events.iter().rev().find_map(|event| event.entry.facts.as_ref()) {
        Some(facts) => facts.peer.is_some(),
        None => logs.len() == 2 && statuses.all(|one| one.farm.is_none() && one.peers.len() == 1),
    };
    StoryEvidence {
        module: module.name.clone(),
        members: names.iter().zip(logs).map(member).collect(),
        is_pair,
        is_replicated: today.replicated,
        timeout_ms: today.timeout_ms,
        events,
        commands: merged(commands, own),
    }
}
