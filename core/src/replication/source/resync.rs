//! Resynchronises the target in passes, like the live migration of a virtual machine.
//!
//! During a resync, the application's changes are not shipped. Instead, each pass compares and
//! copies the dirty items, and whatever the application changes in the meantime becomes dirty for
//! the next pass. Copied data can therefore never overwrite newer data. If the passes do not get
//! shorter, the application is gradually throttled.
//!
//! When few items remain, the target flushes its disk and the application is briefly paused
//! (*held*). The last pass then runs, and the target makes everything durable. From then on, every
//! change is shipped.
//!
//! ```text
//!   Gathering -> Copying -> Flushing -> Copying -> Draining -> Last -> Settling -> in sync
//!                 ^    |                               |         |         |
//!                 |----|  (next pass)  <---------------|---------|---------|  held for too long
//! ```
//! Source: Clark et al., Live Migration of Virtual Machines, NSDI 2005, section 3 (pre-copy).

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use super::{ReplicationSource, ResyncInput, SourceAction, SourceState};
use crate::{
    effect::VolumeEvent,
    ids::Seq,
    machine::{Out, earliest},
    mutant::{Mutant, active},
    replication::{
        intent::{BatchId, DirtyRegionId},
        stream::ToTarget,
    },
    status::ResyncProgress,
    time::Instant,
};

/// The maximum number of items that are compared or copied at the same time.
const ITEMS_IN_FLIGHT_MAX: usize = 8;
/// The last pass pauses the application. That pass therefore begins only if it is expected to take
/// no longer than this.
const HOLD_TARGET: Duration = Duration::from_millis(100);
/// An attempt at the last pass is abandoned if it makes a change wait this long. This limit applies
/// to the first `SHORT_HOLDS` attempts. The same value is the delay between two attempts.
const HOLD_MAX: Duration = Duration::from_millis(200);
const SHORT_HOLDS: u32 = 8;
/// After this many attempts at the last pass, the application stays paused until the resync ends.
/// Before that, each attempt beyond the first `SHORT_HOLDS` may pause twice as long as the previous
/// attempt.
const HOLDS_MAX: u32 = SHORT_HOLDS + 7;
/// If no more than this many items are dirty, the last pass may begin, however slow the network is.
const ITEMS_FEW: usize = 2;
/// If the passes do not get shorter, each change is delayed. These are the initial and the maximum
/// delay.
const THROTTLE_MIN: Duration = Duration::from_millis(1);
const THROTTLE_MAX: Duration = Duration::from_secs(1);
/// The interval between progress reports.
const PROGRESS_PERIOD: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ResyncPhase {
    /// The source is receiving the target's dirty regions and making them durable.
    Gathering { last: bool, batch: Option<BatchId> },
    /// A pass is running while the application keeps writing.
    Copying,
    /// The target is flushing the copied data, so that little remains to flush during the pause.
    Flushing { seq: Option<Seq> },
    /// The application is paused, and the changes that were already admitted are finishing.
    Draining,
    /// The last pass is running.
    Last,
    /// The target is making everything durable.
    Settling { seq: Seq },
}

/// The progress of listing all items of the copy. A full resync needs that list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EnumerationState {
    None,
    Due { restart: bool },
    Asked,
    Ended,
}

#[derive(Debug, Clone)]
pub(super) struct Resync {
    /// Whether the resync began while barriers were blocked. If so, they stay blocked during the
    /// resync.
    pub(super) stalled: bool,
    /// The items that have changed since the resync began to copy them.
    pub(super) dirty: BTreeSet<DirtyRegionId>,
    phase: ResyncPhase,
    walk: EnumerationState,
    todo: VecDeque<DirtyRegionId>,
    copying: BTreeSet<DirtyRegionId>,
    pass: u32,
    pass_items: u64,
    pass_began: Instant,
    /// The duration of the previous pass.
    pass_before: Duration,
    /// The number of attempts at the last pass that were abandoned.
    holds: u32,
    /// If the current pause has not ended by this time, it is abandoned. The time is set when the
    /// first change has to wait.
    hold_until: Option<Instant>,
    hold_at: Instant,
    is_flushed: bool,
    throttle: Duration,
    admit_at: Instant,
    copy_at: Instant,
    began: Instant,
    progress_at: Instant,
    items_done: u64,
    bytes_done: u64,
    bytes_copied: u64,
}

impl Resync {
    pub(super) fn new(now: Instant, stalled: bool) -> Self {
        Self {
            stalled,
            dirty: BTreeSet::new(),
            phase: ResyncPhase::Gathering { last: false, batch: None },
            walk: EnumerationState::None,
            todo: VecDeque::new(),
            copying: BTreeSet::new(),
            pass: 0,
            pass_items: 0,
            pass_began: now,
            pass_before: Duration::ZERO,
            holds: 0,
            hold_until: None,
            hold_at: now,
            is_flushed: false,
            throttle: Duration::ZERO,
            admit_at: Instant::ZERO,
            copy_at: Instant::ZERO,
            began: now,
            progress_at: now + PROGRESS_PERIOD,
            items_done: 0,
            bytes_done: 0,
            bytes_copied: 0,
        }
    }

    /// Delays the first pass until this batch of dirty regions is durable.
    pub(super) fn wait_for(&mut self, needed: Option<BatchId>) {
        if let ResyncPhase::Gathering { batch, .. } = &mut self.phase {
            *batch = (*batch).max(needed);
        }
    }

    /// Returns whether a change from the application must wait.
    pub(super) fn holds(&self, now: Instant) -> bool {
        self.is_holding() || now < self.admit_at
    }

    const fn is_holding(&self) -> bool {
        matches!(
            self.phase,
            ResyncPhase::Draining | ResyncPhase::Last | ResyncPhase::Settling { .. }
        )
    }

    /// Records that a change was admitted, so that throttling delays the next change.
    pub(super) fn admitted(&mut self, now: Instant) {
        if !self.throttle.is_zero() {
            self.admit_at = now + self.throttle;
        }
    }

    pub(super) fn waits_for_target(&self) -> bool {
        match self.phase {
            ResyncPhase::Gathering { last, .. } => !last,
            ResyncPhase::Settling { .. } => true,
            ResyncPhase::Flushing { seq } => seq.is_some(),
            ResyncPhase::Copying | ResyncPhase::Last => !self.copying.is_empty(),
            ResyncPhase::Draining => false,
        }
    }

    fn begin_pass(&mut self, now: Instant, items: impl IntoIterator<Item = DirtyRegionId>) {
        self.todo.extend(items.into_iter().filter(|item| *item != DirtyRegionId::EVERYTHING));
        self.pass += 1;
        self.pass_before = now.since(self.pass_began);
        self.pass_began = now;
        self.pass_items = self.todo.len() as u64;
    }

    /// Returns whether so few items are dirty that the application can be paused while they are
    /// copied.
    fn is_small(&self, now: Instant) -> bool {
        let rest = self.dirty.len();
        let per_item = now.since(self.pass_began) / (self.pass_items.max(1) as u32).max(1);
        rest <= ITEMS_FEW || per_item.saturating_mul(rest as u32) <= HOLD_TARGET
    }

    /// Increases the throttling unless the passes are shrinking. A pass shrinks if it has fewer
    /// items or takes less time. Counting items is not enough, because scattered writes can make
    /// every item dirty again. The number of items then stays the same, although each item has less
    /// to copy.
    fn slow_down_unless_shrinking(&mut self, now: Instant) {
        let fewer = (self.dirty.len() as u64).saturating_mul(2) <= self.pass_items;
        let shorter = now.since(self.pass_began) < self.pass_before * 3 / 4;
        if self.pass >= 2 && !fewer && !shorter {
            self.throttle = (self.throttle * 2).clamp(THROTTLE_MIN, THROTTLE_MAX);
        }
    }

    /// Starts the time limit of the pause, now that a change is waiting.
    fn limit_hold(&mut self, now: Instant) {
        if self.is_holding() && self.holds < HOLDS_MAX {
            let doublings = (self.holds + 1).saturating_sub(SHORT_HOLDS);
            self.hold_until.get_or_insert(now + HOLD_MAX * 2u32.pow(doublings));
        }
    }

    fn progress(&self, now: Instant, item_bytes_max: u64) -> ResyncProgress {
        let mean = self.bytes_done.checked_div(self.items_done).unwrap_or(item_bytes_max);
        let rest = (self.todo.len() + self.copying.len() + self.dirty.len()) as u64;
        ResyncProgress {
            bytes_total: self.bytes_done + rest * mean,
            bytes_done: self.bytes_done,
            bytes_copied: self.bytes_copied,
            elapsed: now.since(self.began),
        }
    }
}

impl ReplicationSource {
    fn resync(&mut self) -> Option<&mut Resync> {
        match &mut self.mode {
            SourceState::Resyncing(resync) => Some(resync),
            _ => None,
        }
    }

    pub(super) fn peer_dirty_regions(
        &mut self,
        now: Instant,
        dirty_regions: &[DirtyRegionId],
        last: bool,
        out: &mut Out<SourceAction>,
    ) {
        if !self.connected {
            return;
        }
        let phase = self.resync().map(|resync| &resync.phase);
        if !matches!(phase, Some(ResyncPhase::Gathering { last: false, .. })) {
            self.lose(now, "the other node sent dirty regions at an unexpected time".into(), out);
            return;
        }
        self.received_at = now;
        let mut needed = None;
        if !active(Mutant::TargetDirtyRegionsIgnored) {
            for dirty_region in dirty_regions {
                needed = needed.max(self.intent.add(*dirty_region));
            }
        }
        if let Some(resync) = self.resync() {
            resync.wait_for(needed);
            if let ResyncPhase::Gathering { last: ended, .. } = &mut resync.phase {
                *ended = last;
            }
        }
        self.persist_dirty_regions(out);
    }

    pub(super) fn resync_input(
        &mut self,
        now: Instant,
        input: ResyncInput,
        out: &mut Out<SourceAction>,
    ) {
        // Ignore reports from a resync that has already ended.
        if !matches!(self.mode, SourceState::Resyncing(_)) {
            return;
        }
        match input {
            ResyncInput::Step { item, bytes } => {
                self.count_against_cap(now, bytes);
                let seq = self.allot(now, bytes);
                out.push(SourceAction::ShipItem { item, seq });
            }
            ResyncInput::Done { item, bytes_compared, bytes_copied } => {
                self.item_done(now, item, bytes_compared, bytes_copied);
            }
            ResyncInput::Failed { error } => {
                self.lose(now, format!("the local copy cannot be read: {error}"), out);
            }
            ResyncInput::Items { items, last } => {
                if let Some(resync) = self.resync() {
                    resync.pass_items += items.len() as u64;
                    resync.todo.extend(items);
                    resync.walk = if last {
                        EnumerationState::Ended
                    } else {
                        EnumerationState::Due { restart: false }
                    };
                }
            }
        }
    }

    fn count_against_cap(&mut self, now: Instant, bytes: u32) {
        let cap = self.config.resync_bytes_per_second_max.filter(|cap| *cap > 0);
        if let (Some(cap), Some(resync)) = (cap, self.resync()) {
            let span = Duration::from_nanos(u64::from(bytes) * 1_000_000_000 / cap);
            resync.copy_at = resync.copy_at.max(now) + span;
        }
    }

    /// Returns the earliest time at which the resync's bandwidth limit allows the next step. No new
    /// item is started before then. A data path with large items also delays the steps within an
    /// item.
    pub fn copy_resumes_at(&self) -> Instant {
        match &self.mode {
            SourceState::Resyncing(resync) => resync.copy_at,
            _ => Instant::ZERO,
        }
    }

    /// Returns whether the resync is in its first pass. Only the first pass may slow down to leave
    /// more capacity for the application. Later passes must copy faster than the application
    /// writes.
    pub fn is_in_first_pass(&self) -> bool {
        matches!(&self.mode, SourceState::Resyncing(resync) if resync.pass == 1)
    }

    fn item_done(&mut self, now: Instant, item: DirtyRegionId, compared: u64, copied: u64) {
        let last = self.window.last();
        self.received_at = now;
        let Some(resync) = self.resync() else { return };
        if !resync.copying.remove(&item) {
            return;
        }
        resync.items_done += 1;
        resync.bytes_done += compared.max(copied);
        resync.bytes_copied += copied;
        if !resync.dirty.contains(&item) {
            self.intent.copied(item, last);
        }
    }

    /// Advances the resync as far as is currently possible.
    pub(super) fn advance_resync(&mut self, now: Instant, out: &mut Out<SourceAction>) {
        loop {
            let SourceState::Resyncing(resync) = &self.mode else { return };
            let moved = match resync.phase {
                ResyncPhase::Gathering { last, batch } => {
                    last && batch <= Some(self.intent.durable_batch())
                        && self.start_passes(now, out)
                }
                ResyncPhase::Copying => self.copy_more(now, out) && self.end_pass(now, out),
                ResyncPhase::Flushing { seq } => self.end_flush(now, seq),
                ResyncPhase::Draining => self.admitted == 0 && self.start_last(now),
                ResyncPhase::Last => self.copy_more(now, out) && self.settle(now, out),
                ResyncPhase::Settling { seq } => {
                    self.window.durable() >= seq && self.enter_sync(now, out)
                }
            };
            if !moved {
                break;
            }
        }
        let waits = !self.held.is_empty();
        self.resync().filter(|_| waits).into_iter().for_each(|resync| resync.limit_hold(now));
    }

    fn start_passes(&mut self, now: Instant, out: &mut Out<SourceAction>) -> bool {
        out.push(SourceAction::Send(ToTarget::DirtyRegionsHeld));
        let everything = self.intent.everything();
        // A full resync lists all items of the copy, so the dirty regions need not be queued
        // individually.
        let dirty_regions: Vec<DirtyRegionId> =
            self.intent.own_regions().filter(|_| !everything).collect();
        if let Some(resync) = self.resync() {
            resync.walk = if everything {
                EnumerationState::Due { restart: true }
            } else {
                EnumerationState::None
            };
            resync.phase = ResyncPhase::Copying;
            resync.begin_pass(now, dirty_regions);
        }
        true
    }

    /// Starts copying more items. Returns whether the pass has finished.
    fn copy_more(&mut self, now: Instant, out: &mut Out<SourceAction>) -> bool {
        let Some(resync) = self.resync() else { return false };
        while resync.copying.len() < ITEMS_IN_FLIGHT_MAX && now >= resync.copy_at {
            let Some(item) = resync.todo.pop_front() else { break };
            // Do not start copying an item that is already being copied. The end of the earlier
            // attempt would wrongly count as the end of both.
            if !resync.copying.insert(item) {
                resync.dirty.insert(item);
                continue;
            }
            // The data path will read the item with all changes that have been applied so far. A
            // later change makes the item dirty again.
            resync.dirty.remove(&item);
            out.push(SourceAction::CopyItem { item });
        }
        if !resync.todo.is_empty() {
            return false;
        }
        if let EnumerationState::Due { restart } = resync.walk {
            resync.walk = EnumerationState::Asked;
            out.push(SourceAction::Enumerate { restart });
        }
        resync.copying.is_empty()
            && matches!(resync.walk, EnumerationState::None | EnumerationState::Ended)
    }

    fn end_pass(&mut self, now: Instant, out: &mut Out<SourceAction>) -> bool {
        if active(Mutant::InSyncBeforeFinalPass) {
            return self.settle(now, out);
        }
        let everything = self.intent.everything();
        let Some(resync) = self.resync() else { return false };
        if everything && resync.walk == EnumerationState::None {
            // So much has changed in the meantime that regions are no longer tracked individually.
            resync.walk = EnumerationState::Due { restart: true };
        } else if resync.is_small(now) && resync.is_flushed {
            resync.phase = ResyncPhase::Draining;
            return true;
        } else if resync.is_small(now) {
            let seq = Some(self.ship_sync_point(now, out));
            self.resync().into_iter().for_each(|it| it.phase = ResyncPhase::Flushing { seq });
            return true;
        } else {
            resync.slow_down_unless_shrinking(now);
        }
        let dirty = std::mem::take(&mut resync.dirty);
        resync.begin_pass(now, dirty);
        true
    }

    fn end_flush(&mut self, now: Instant, seq: Option<Seq>) -> bool {
        let seq = seq.filter(|seq| self.window.durable() < *seq);
        let Some(resync) = self.resync() else { return false };
        resync.phase = ResyncPhase::Flushing { seq };
        resync.is_flushed = seq.is_none() && now >= resync.hold_at;
        if resync.is_flushed {
            let dirty = std::mem::take(&mut resync.dirty);
            resync.begin_pass(now, dirty);
            resync.phase = ResyncPhase::Copying;
        }
        resync.is_flushed
    }

    fn start_last(&mut self, now: Instant) -> bool {
        if let Some(resync) = self.resync() {
            let dirty = std::mem::take(&mut resync.dirty);
            resync.begin_pass(now, dirty);
            resync.phase = ResyncPhase::Last;
        }
        true
    }

    fn settle(&mut self, now: Instant, out: &mut Out<SourceAction>) -> bool {
        let seq = self.ship_sync_point(now, out);
        if let Some(resync) = self.resync() {
            resync.phase = ResyncPhase::Settling { seq };
        }
        true
    }

    fn enter_sync(&mut self, now: Instant, out: &mut Out<SourceAction>) -> bool {
        let Some(resync) = self.resync() else { return false };
        let bytes_copied = resync.bytes_copied;
        self.mode = SourceState::InSync;
        self.end_deferral();
        self.intent.settle(self.window.last());
        if self.intent.everything() {
            // Clear `EVERYTHING` soon. While it is set, every resync compares the whole copy.
            self.checkpoint.hurry(now, self.window.last());
        }
        if let Some(admission) = &mut self.admission {
            admission.full = false;
        }
        self.precopy.take_if(|it| it.is_adopted());
        self.announce_caught_up(now, bytes_copied, out);
        // Every waiting barrier covers only changes from before the last pass, and the target now
        // has those changes.
        self.release_from_peer(out);
        self.pump(now, out);
        true
    }

    pub(super) fn resync_deadline(&self) -> Option<Instant> {
        let SourceState::Resyncing(resync) = &self.mode else { return None };
        let copy = (!resync.todo.is_empty() && resync.copying.len() < ITEMS_IN_FLIGHT_MAX)
            .then_some(resync.copy_at);
        let admit = (!self.held.is_empty() && !resync.is_holding()).then_some(resync.admit_at);
        let rest = (resync.phase == ResyncPhase::Flushing { seq: None }).then_some(resync.hold_at);
        let hold = earliest(resync.hold_until.or(rest), Some(resync.progress_at));
        earliest(hold, earliest(copy, admit))
    }

    pub(super) fn resync_due(&mut self, now: Instant, out: &mut Out<SourceAction>) {
        let item_bytes_max = self.config.item_bytes_max;
        let Some(resync) = self.resync() else { return };
        if now >= resync.progress_at {
            resync.progress_at = now + PROGRESS_PERIOD;
            let progress = resync.progress(now, item_bytes_max);
            out.push(SourceAction::Event(VolumeEvent::Progress(progress)));
            out.push(SourceAction::Send(ToTarget::Progress(progress)));
        }
        if resync.hold_until.take_if(|until| *until <= now).is_some() {
            // The pause has lasted too long, so let the application continue while the rest is
            // copied.
            (resync.phase, resync.is_flushed) = (ResyncPhase::Copying, false);
            (resync.holds, resync.hold_at) = (resync.holds + 1, now + HOLD_MAX);
            resync.throttle = resync.throttle.max(THROTTLE_MIN * 2u32.pow(resync.holds.min(5)));
            if resync.holds == SHORT_HOLDS {
                let text = "the resync cannot end within a pause of 200 ms because the network or \
                    the other node's disk is slow, so the application will be paused for longer";
                out.push(SourceAction::Event(VolumeEvent::Warning(text.to_owned())));
            }
        }
        self.pump(now, out);
    }
}
