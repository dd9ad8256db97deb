//! Copies of parts of the nodes' logs. Every open page asks at each change, so a node is asked once
//! for all of them, only for what is new, and nobody waits long for its answer.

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

/// Copies that one cache keeps; the one that was not asked for longest makes room.
const COPIES_MAX: usize = 256;
/// How long a copy is used as it is, unless the picture changes.
const FRESH: Duration = Duration::from_millis(900);
/// How long a copy is only added to. Reading it anew finds what a clock that was set back hides.
const ADDED_TO: Duration = Duration::from_secs(60);
/// An entry reaches its file somewhat after the time that it bears.
const OVERLAP_MS: u64 = 5_000;
const BEHIND_MS_MAX: u64 = 4_000;
/// Time from a question until pages go on without its answer.
const WAIT_LIMIT_OWN: Duration = Duration::from_secs(2);
const WAIT_LIMIT_OTHER: Duration = Duration::from_millis(400);

/// A part of a log; its moments are on this node's clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogQuestion {
    /// Below `/api/v1/`.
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
    /// How far the node's clock is ahead; `None`: not known.
    pub(super) offset_ms: Option<i64>,
    /// When the node was last asked with success; 0: never.
    read_ms: u64,
    /// Whether it has answered the last question.
    pub(super) is_current: bool,
    is_awaited: bool,
    /// When it was last asked, and at which revision of the picture.
    asked: Option<(Instant, u64)>,
    read_whole: Option<Instant>,
}

impl LogCopy {
    /// The entries, each with its moment on this node's clock.
    pub(super) fn corrected(&self) -> impl Iterator<Item = (u64, &Arc<LogEntry>)> {
        let back = self.offset_ms.unwrap_or(0).saturating_neg();
        self.entries.iter().filter_map(move |entry| {
            Some((ms_of_stamp(&entry.time)?.saturating_add_signed(back), entry))
        })
    }

    /// Whether both tell the same.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.entries, &other.entries)
            && self.known_until_ms() == other.known_until_ms()
    }

    pub(super) fn known_until_ms(&self) -> u64 {
        if self.is_current { u64::MAX } else { self.read_ms }
    }

    /// A node that is only slow is always one answer behind, and is not called missing for that.
    pub(super) fn is_missing(&self) -> bool {
        now_ms().saturating_sub(self.known_until_ms()) > BEHIND_MS_MAX
    }

    /// Replaces the entries from `wanted.after` on, or all of them.
    fn take(&mut self, new: Vec<LogEntry>, wanted: &LogSelection, is_whole: bool) {
        let old = self.entries.iter().filter(|entry| !is_whole && !wanted.takes(entry)).cloned();
        // A node of an earlier release does not select.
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
pub(super) struct LogCache(Mutex<BTreeMap<(String, LogQuestion), Slot>>);

impl LogCache {
    /// What a node has, or else what it had when it last answered.
    pub(super) async fn get(&self, console: &Console, node: &str, part: &LogQuestion) -> LogCopy {
        let (slot, cluster_status) = (self.slot(node, part), console.cluster_status());
        let Some(answer) = cluster_status.node(node).and_then(|node| node.current()) else {
            return LogCopy { is_current: false, ..slot.borrow().clone() };
        };
        let is_own = node == console.own_name();
        let grace_period = if is_own { WAIT_LIMIT_OWN } else { WAIT_LIMIT_OTHER };
        let begun = Instant::now();
        // The first round may only see the end of a question that is older than the last change.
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
            let limit = slot.borrow().asked.map_or(begun, |(at, _)| at) + grace_period;
            let mut event = slot.subscribe();
            let is_late = timeout_at(limit, event.wait_for(|copy| !copy.is_awaited)).await.is_err();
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

    fn slot(&self, node: &str, part: &LogQuestion) -> Slot {
        let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if slots.len() >= COPIES_MAX {
            let oldest = slots.values().map(|slot| slot.borrow().asked).min();
            slots.retain(|_, slot| Some(slot.borrow().asked) != oldest);
        }
        slots.entry((node.to_owned(), part.clone())).or_default().clone()
    }
}

async fn ask(client: AdminClient, part: LogQuestion, slot: Slot) {
    let (old, asked_ms) = (slot.borrow().clone(), now_ms());
    let is_whole =
        old.offset_ms.is_none() || old.read_whole.is_none_or(|at| at.elapsed() > ADDED_TO);
    let new_from = (!is_whole).then(|| old.read_ms.saturating_sub(OVERLAP_MS));
    let theirs = |ms: u64| ms.saturating_add_signed(old.offset_ms.unwrap_or(0));
    let LogQuestion { route, events_only, count, after, before, search } = part;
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
