//! A cache that holds copies of parts of the nodes' logs.
//!
//! Every open page needs the logs again after each change. The cache therefore sends each node a
//! single request on behalf of all pages, and fetches only new entries. It also limits how long a
//! page waits for the reply.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use axum::{
    Json,
    extract::{Path, Query, State},
    http::StatusCode,
    routing::get,
};
use havre_runtime::{
    api::{
        LogReply,
        client::{AdminClient, ClientError, escaped},
        routes::{LOG_COUNT_MAX, RefusedRequest},
    },
    events::{
        log::{self, LogEntry, LogSelection},
        time::{ms_of_stamp, now_ms},
    },
    packages::check_name,
    system::tasks,
};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::{
    context::{Console, ConsoleState},
    routes::{ApiOperation, RouteTable},
};

/// The maximum number of copies in one cache. The least recently requested copy is evicted first.
const COPIES_MAX: usize = 256;
/// How long a copy is used without a new request, unless the cluster status changes.
const FRESH: Duration = Duration::from_millis(900);
/// A copy is updated incrementally for this long, and is then read in full again. If the node's
/// clock was set back, incremental updates miss entries, and the full read finds them.
const ADDED_TO: Duration = Duration::from_secs(60);
/// Incremental requests overlap by this much, because an entry reaches its file slightly later than
/// its timestamp says.
const OVERLAP_MS: u64 = 5_000;
const BEHIND_MS_MAX: u64 = 4_000;
/// A page waits this long for a node's reply, counted from the request. After that, the page is
/// rendered without the reply.
const WAIT_LIMIT_OWN: Duration = Duration::from_secs(2);
const WAIT_LIMIT_OTHER: Duration = Duration::from_millis(400);

/// Selects a part of a log. Its times are on the local clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogRequest {
    /// The module whose log is wanted, or `None` for the command log.
    pub(super) module: Option<String>,
    pub(super) filter: LogFilter,
    pub(super) count: usize,
    pub(super) after: Option<u64>,
    pub(super) before: Option<u64>,
    pub(super) search: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, JsonSchema)]
pub(super) struct LogFilter {
    pub(super) level: LeastLevel,
    /// Selects only the start, end and output of scripts, and the text of users.
    pub(super) scripts: bool,
    /// Selects the events of all levels, without the output of scripts and the text of users.
    pub(super) events: bool,
}

/// The least severe level that is selected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum LeastLevel {
    #[default]
    Info,
    Event,
    Warning,
    Critical,
}

impl LeastLevel {
    pub(super) const ALL: [Self; 4] = [Self::Info, Self::Event, Self::Warning, Self::Critical];

    pub(super) const fn word(self) -> &'static str {
        ["info", "event", "warning", "critical"][self as usize]
    }
}

impl LogFilter {
    fn takes(self, entry: &LogEntry) -> bool {
        let levels = ["ISEWC", "EWC", "WC", "C"][self.level as usize];
        let is_script = entry.is_output() || entry.source == "userplug";
        self.events || (levels.contains(entry.level) && (is_script || !self.scripts))
    }
}

#[derive(Deserialize, JsonSchema)]
struct StoredLogQuery {
    count: usize,
    /// The start of the period, in milliseconds since 1970 on the node's clock.
    after: u64,
    before: u64,
    search: String,
}

pub(super) fn routes(table: &mut RouteTable) {
    let operation = ApiOperation::get(
        "/api/v1/logs/{name}",
        "The log of a module, even after its removal. Also takes `level`, `scripts` and `events`.",
    );
    table.api(operation.query::<StoredLogQuery>().answers::<LogReply>(), get(stored));
}

async fn stored(
    State(console): ConsoleState,
    Path(name): Path<String>,
    Query(query): Query<StoredLogQuery>,
    Query(filter): Query<LogFilter>,
) -> Result<Json<LogReply>, RefusedRequest> {
    check_name(&name).map_err(|e| RefusedRequest::new(StatusCode::BAD_REQUEST, e.to_string()))?;
    let wanted = LogSelection {
        count: query.count.min(LOG_COUNT_MAX),
        all: true,
        after: Some(query.after),
        before: Some(query.before),
        search: Some(query.search).filter(|search| !search.is_empty()),
    };
    let read = move || match filter.events {
        true => log::select_events(console.state_dir(), &name, &wanted),
        false => log::select_where(console.state_dir(), &name, &wanted, &|one| filter.takes(one)),
    };
    match tasks::spawn_blocking(read).await.unwrap_or_else(|error| Err(error.into())) {
        Ok(entries) => Ok(Json(LogReply { entries })),
        Err(error) => {
            Err(RefusedRequest::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct LogCopy {
    entries: Arc<Vec<Arc<LogEntry>>>,
    /// How far the node's clock is ahead, or `None` if that is unknown.
    pub(super) offset_ms: Option<i64>,
    /// When the last successful request was sent, or 0 if there was none.
    read_ms: u64,
    /// Whether the node has replied to the last request.
    pub(super) is_current: bool,
    is_awaited: bool,
    /// When the last request was sent, and the revision of the cluster status at that time.
    asked: Option<(Instant, u64)>,
    read_whole: Option<Instant>,
}

impl LogCopy {
    /// Returns the entries, each with its time on the clock of the node `own`.
    ///
    /// An entry is corrected by the offset that was stored with it. If it has none, the next stored
    /// offset applies, or else the previous one. Only a log without any uses the current offset.
    pub(super) fn corrected(&self, own: &str) -> Vec<(u64, &Arc<LogEntry>)> {
        let stored = |entry: &Arc<LogEntry>| entry.facts.as_ref()?.clocks_ms.get(own).copied();
        let last = self.entries.iter().rev().find_map(stored);
        let mut shift = last.unwrap_or(self.offset_ms.unwrap_or(0).saturating_neg());
        let mut all: Vec<(u64, &Arc<LogEntry>)> = Vec::with_capacity(self.entries.len());
        let mut next = None;
        for entry in self.entries.iter().rev() {
            let Some(logged_ms) = ms_of_stamp(&entry.time) else { continue };
            shift = stored(entry).unwrap_or(shift);
            let mut at_ms = logged_ms.saturating_add_signed(shift);
            // A change of the offset must not reorder the node's entries.
            if let Some((_, next_ms)) = next.filter(|(next_logged, _)| logged_ms <= *next_logged) {
                at_ms = at_ms.min(next_ms);
            }
            next = Some((logged_ms, at_ms));
            all.push((at_ms, entry));
        }
        all.reverse();
        all
    }

    /// Returns the nodes that the log names as the other node of a mirror.
    pub(super) fn peers(&self) -> impl Iterator<Item = &String> {
        self.entries.iter().filter_map(|entry| entry.facts.as_ref()?.peer.as_ref())
    }

    /// Returns whether both copies have the same entries and cover the same time.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.entries, &other.entries)
            && self.known_until_ms() == other.known_until_ms()
    }

    pub(super) fn known_until_ms(&self) -> u64 {
        if self.is_current { u64::MAX } else { self.read_ms }
    }

    /// Returns whether the copy is so far behind that the log counts as missing. The copy from a
    /// slow node is always one reply behind, which is tolerated.
    pub(super) fn is_missing(&self) -> bool {
        now_ms().saturating_sub(self.known_until_ms()) > BEHIND_MS_MAX
    }

    /// Replaces the entries from `wanted.after` on, or all entries if `is_whole` is set.
    fn take(&mut self, new: Vec<LogEntry>, wanted: &LogSelection, is_whole: bool) {
        let old = self.entries.iter().filter(|entry| !is_whole && !wanted.takes(entry)).cloned();
        // Filter here too, because a node that runs an earlier release ignores the selection.
        let new = new.into_iter().filter(|entry| wanted.takes(entry)).map(Arc::new);
        let mut all: Vec<_> = old.chain(new).collect();
        all.drain(..all.len().saturating_sub(wanted.count));
        if all != *self.entries {
            self.entries = Arc::new(all);
        }
        if is_whole {
            self.read_whole = Some(Instant::now());
        }
    }
}

type Slot = watch::Sender<LogCopy>;

#[derive(Default)]
pub(super) struct LogCache(Mutex<BTreeMap<(String, LogRequest), Slot>>);

impl LogCache {
    /// Returns a part of a node's log. If the node does not reply in time, returns the cached copy.
    pub(super) async fn get(&self, console: &Console, node: &str, part: &LogRequest) -> LogCopy {
        let (slot, cluster_status) = (self.slot(node, part), console.cluster_status());
        let Some(answer) = cluster_status.node(node).and_then(|node| node.current()) else {
            return LogCopy { is_current: false, ..slot.borrow().clone() };
        };
        let is_own = node == console.own_name();
        let wait_limit = if is_own { WAIT_LIMIT_OWN } else { WAIT_LIMIT_OTHER };
        let begun = Instant::now();
        // Try twice. The first round may merely wait for an older request, whose reply lacks the
        // latest change of the cluster status.
        for _ in 0..2 {
            let is_due = slot.send_if_modified(|copy| {
                let fresh =
                    |(at, revision)| revision >= cluster_status.revision && begun < at + FRESH;
                if copy.is_awaited || copy.asked.is_some_and(fresh) {
                    return false;
                }
                (copy.is_awaited, copy.asked) =
                    (true, Some((Instant::now(), cluster_status.revision)));
                copy.offset_ms = if is_own { Some(0) } else { answer.clock_offset_ms };
                true
            });
            if is_due {
                tasks::spawn(ask(console.client(node), part.clone(), slot.clone()));
            }
            let limit = slot.borrow().asked.map_or(begun, |(at, _)| at) + wait_limit;
            let mut updates = slot.subscribe();
            let is_late =
                timeout_at(limit, updates.wait_for(|copy| !copy.is_awaited)).await.is_err();
            if is_late {
                return LogCopy { is_current: false, ..slot.borrow().clone() };
            }
        }
        slot.borrow().clone()
    }

    /// Frees the copies that no page shows any more.
    pub(super) fn forget_unused(&self) {
        let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        slots.retain(|_, slot| slot.borrow().asked.is_some_and(|(at, _)| at.elapsed() < ADDED_TO));
    }

    fn slot(&self, node: &str, part: &LogRequest) -> Slot {
        let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if slots.len() >= COPIES_MAX {
            let oldest = slots.values().map(|slot| slot.borrow().asked).min();
            slots.retain(|_, slot| Some(slot.borrow().asked) != oldest);
        }
        slots.entry((node.to_owned(), part.clone())).or_default().clone()
    }
}

/// Fetches a part of a node's log without the cache, and waits as long as the API's client does.
pub(super) async fn fetch(console: &Console, node: &str, part: &LogRequest) -> LogCopy {
    let cluster_status = console.cluster_status();
    let Some(answer) = cluster_status.node(node).and_then(|node| node.current()) else {
        return LogCopy::default();
    };
    let slot = Slot::new(LogCopy { offset_ms: answer.clock_offset_ms, ..LogCopy::default() });
    ask(console.client(node), part.clone(), slot.clone()).await;
    slot.send_replace(LogCopy::default())
}

async fn read(client: &AdminClient, module: Option<&str>, query: &str) -> Option<Vec<LogEntry>> {
    let get =
        async |route: String| client.get::<LogReply>(&format!("/api/v1/{route}?{query}")).await;
    let Some(module) = module.map(escaped) else {
        return Some(get("commands".to_owned()).await.ok()?.entries);
    };
    let reply = match get(format!("logs/{module}")).await {
        // An older release has only the daemon's route, which ignores the filter.
        Err(ClientError::UnknownRoute | ClientError::Refused(_)) => {
            get(format!("modules/{module}/log")).await
        }
        reply => reply,
    };
    Some(reply.ok()?.entries)
}

async fn ask(client: AdminClient, part: LogRequest, slot: Slot) {
    let (old, asked_ms) = (slot.borrow().clone(), now_ms());
    let is_whole =
        old.offset_ms.is_none() || old.read_whole.is_none_or(|at| at.elapsed() > ADDED_TO);
    let new_from = (!is_whole).then(|| old.read_ms.saturating_sub(OVERLAP_MS));
    let theirs = |ms: u64| ms.saturating_add_signed(old.offset_ms.unwrap_or(0));
    let LogRequest { module, filter, count, after, before, search } = part;
    let (after, before) = (after.max(new_from).map(theirs), before.map(theirs));
    let query = format!(
        "count={count}&all=true&events={}&level={}&scripts={}&after={}&before={}&search={}",
        filter.events,
        filter.level.word(),
        filter.scripts,
        after.unwrap_or(0),
        before.unwrap_or(u64::MAX),
        escaped(&search),
    );
    let search = Some(search).filter(|search| !search.is_empty());
    let wanted = LogSelection { count, all: true, after, before, search };
    let reply = read(&client, module.as_deref(), &query).await;
    slot.send_modify(|copy| {
        (copy.is_awaited, copy.is_current) = (false, reply.is_some());
        if let Some(mut entries) = reply {
            entries.retain(|entry| filter.takes(entry));
            copy.take(entries, &wanted, is_whole);
            copy.read_ms = asked_ms;
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_entries_are_added_once_and_shown_on_this_nodes_clock() {
        let entry = |second: u8| {
            let time = format!("1970-01-01 00:00:0{second}.000000");
            LogEntry { time, ..LogEntry::of_script("text") }
        };
        let wanted = |after| LogSelection { count: 4, after, ..LogSelection::default() };
        let mut copy = LogCopy { offset_ms: Some(1_800), ..LogCopy::default() };
        copy.take([2, 3, 4].map(entry).into(), &wanted(None), true);
        copy.take([2, 3, 4, 5, 6].map(entry).into(), &wanted(Some(4_000)), false);
        let moments: Vec<u64> = copy.corrected("a").into_iter().map(|(ms, _)| ms).collect();
        assert_eq!(moments, [1_200, 2_200, 3_200, 4_200]);
        let before = copy.clone();
        copy.take(vec![entry(6)], &wanted(Some(6_000)), false);
        assert!(copy.is_same(&before));
    }

    #[test]
    fn an_entry_keeps_its_time_when_a_clock_is_set_later() {
        let entry = |second: u8, ahead_ms: Option<i64>| {
            let clocks_ms = ahead_ms.map(|ms| ("a".to_owned(), ms)).into_iter().collect();
            let facts = Some(log::EventFacts { clocks_ms, ..Default::default() });
            let time = format!("1970-01-01 00:00:0{second}.000000");
            Arc::new(LogEntry { time, facts, ..LogEntry::of_script("text") })
        };
        let entries = vec![entry(1, None), entry(2, Some(500)), entry(8, Some(0)), entry(9, None)];
        let copy = LogCopy { entries: entries.into(), offset_ms: Some(700), ..LogCopy::default() };
        let moments: Vec<u64> = copy.corrected("a").into_iter().map(|(ms, _)| ms).collect();
        assert_eq!(moments, [1_500, 2_500, 8_000, 9_000]);
    }
}
