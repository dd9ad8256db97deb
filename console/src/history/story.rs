//! Builds the *story* of a module: the events of all its nodes in chronological order, and the
//! incidents derived from them. The story is cached, and is rebuilt only when a log has changed.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
};

use futures_util::future::{join, join_all};
use havre_core::{event::EventKind, ids::NodeId};
use havre_runtime::{api::client::escaped, events::log::LogEntry};

use super::{
    incident::{self, Incident},
    logs::{LogCache, LogCopy, LogRequest},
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
    pub(super) is_replicated: bool,
    /// The heartbeat timeout, or 0 if the local node does not know it.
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
    /// The event log of each member.
    pub(super) logs: Vec<LogCopy>,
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
                let known = self.evidence.members.iter().map(|member| member.known_ms.start);
                known.max().filter(|since| *since < u64::MAX)
            }
        }
    }
}

/// Returns the story of a module, or `None` if there is no such module.
pub(super) async fn of(console: &Console, name: &str) -> Option<Arc<ModuleStory>> {
    let (cluster_status, state) = (console.cluster_status(), console.state::<HistoryState>());
    let module = cluster_status.module(name)?;
    let part = |route, count| LogRequest { route, events_only: true, count, ..Default::default() };
    let events = part(log_route(name), EVENTS_MAX);
    let module_commands = part("commands".to_owned(), COMMANDS_MAX);
    let (logs, commands) = join(
        copies(console, &state.sources, module, &events),
        copies(console, &state.sources, module, &module_commands),
    )
    .await;
    let mut stories = state.stories.lock().unwrap_or_else(PoisonError::into_inner);
    let same = |old: &[LogCopy], new: &[LogCopy]| {
        old.len() == new.len() && old.iter().zip(new).all(|(old, new)| old.is_same(new))
    };
    if !stories.get(name).is_some_and(|s| same(&s.logs, &logs) && same(&s.commands, &commands)) {
        let evidence = evidence(console, &cluster_status, module, &logs, &commands);
        let marks = timeline::marks(&evidence);
        let incidents = incident::cut(&evidence, &marks);
        let story = ModuleStory { evidence, marks, incidents, logs, commands };
        stories.retain(|name, _| cluster_status.module(name).is_some());
        stories.insert(name.to_owned(), Arc::new(story));
    }
    stories.get(name).cloned()
}

pub(super) fn log_route(module: &str) -> String {
    format!("modules/{}/log", escaped(module))
}

/// Fetches the same part of each member's log.
pub(super) async fn copies(
    console: &Console,
    cache: &LogCache,
    module: &ModuleOverview,
    part: &LogRequest,
) -> Vec<LogCopy> {
    join_all(module.members.iter().map(|node| cache.get(console, node, part))).await
}

/// Merges the entries of all members in chronological order.
pub(super) fn merged(logs: &[LogCopy]) -> Vec<StoryEntry> {
    let mut all = Vec::new();
    for (node, log) in logs.iter().enumerate() {
        let entries = log.corrected();
        all.extend(entries.map(|(at_ms, entry)| StoryEntry { at_ms, node, entry: entry.clone() }));
    }
    all.sort_by_key(|entry| entry.at_ms);
    all
}

fn evidence(
    console: &Console,
    cluster_status: &ClusterStatus,
    module: &ModuleOverview,
    logs: &[LogCopy],
    commands: &[LogCopy],
) -> StoryEvidence {
    let member = |(name, log): (&String, &LogCopy)| {
        let from = log.corrected().next().map_or(u64::MAX, |(at_ms, _)| at_ms);
        let known_ms = from..log.known_until_ms();
        let id = console.membership.config().node_named(name);
        StoryMember { name: name.clone(), id, known_ms }
    };
    let config = module.installed.as_ref().map(|installed| &installed.config);
    let timeout = config.and_then(|config| match &config.farm {
        Some(farm) => Some(farm.follower_timeout()),
        None => config.heart.heartbeats.iter().map(|beat| beat.timing.timeout).max(),
    });
    let mut statuses =
        module.members.iter().filter_map(|node| cluster_status.status(node, &module.name));
    StoryEvidence {
        module: module.name.clone(),
        members: module.members.iter().zip(logs).map(member).collect(),
        is_pair: logs.len() == 2
            && statuses.all(|statuses| statuses.farm.is_none() && statuses.peers.len() == 1),
        is_replicated: config.is_some_and(|config| config.rfs.is_some()),
        timeout_ms: timeout.and_then(|span| span.as_millis().try_into().ok()).unwrap_or(0),
        events: merged(logs),
        commands: merged(commands),
    }
}
