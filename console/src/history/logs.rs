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

use havre_runtime::{
    api::{
        LogReply,
        client::{AdminClient, escaped},
    },
    events::{
        log::{LogEntry, LogSelection},
        time::{ms_of_stamp, now_ms},
    },
};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::context::Console;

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
    /// The route of the log, relative to `/api/v1/`.
    pub(super) route: String,
    pub(super) events_only: bool,
    pub(super) count: usize,
    pub(super) after: Option<u64>,
    pub(super) before: Option<u64>,
    pub(super) search: String,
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
    /// Returns the entries, each with its time on the local clock.
    pub(super) fn corrected(&self) -> impl Iterator<Item = (u64, &Arc<LogEntry>)> {
        let back = self.offset_ms.unwrap_or(0).saturating_neg();
        self.entries.iter().filter_map(move |entry| {
            Some((ms_of_stamp(&entry.time)?.saturating_add_signed(back), entry))
        })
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
                tokio::spawn(ask(console.client(node), part.clone(), slot.clone()));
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

async fn ask(client: AdminClient, part: LogRequest, slot: Slot) {
    let (old, asked_ms) = (slot.borrow().clone(), now_ms());
    let is_whole =
        old.offset_ms.is_none() || old.read_whole.is_none_or(|at| at.elapsed() > ADDED_TO);
    let new_from = (!is_whole).then(|| old.read_ms.saturating_sub(OVERLAP_MS));
    let theirs = |ms: u64| ms.saturating_add_signed(old.offset_ms.unwrap_or(0));
    let LogRequest { route, events_only, count, after, before, search } = part;
    let (after, before) = (after.max(new_from).map(theirs), before.map(theirs));
    let path = format!(
        "/api/v1/{route}?count={count}&all=true&events={events_only}&after={}&before={}&search={}",
        after.unwrap_or(0),
        before.unwrap_or(u64::MAX),
        escaped(&search),
    );
    let search = Some(search).filter(|search| !search.is_empty());
    let wanted = LogSelection { count, all: true, after, before, search };
    let reply = client.get::<LogReply>(&path).await;
    slot.send_modify(|copy| {
        (copy.is_awaited, copy.is_current) = (false, reply.is_ok());
        if let Ok(reply) = reply {
            copy.take(reply.entries, &wanted, is_whole);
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
        let moments: Vec<u64> = copy.corrected().map(|(ms, _)| ms).collect();
        assert_eq!(moments, [1_200, 2_200, 3_200, 4_200]);
        let before = copy.clone();
        copy.take(vec![entry(6)], &wanted(Some(6_000)), false);
        assert!(copy.is_same(&before));
    }
}
