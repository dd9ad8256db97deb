//! Decides when a disk job may begin.
//!
//! Several jobs may run at the same time, but jobs that conflict run one after the other. Changes
//! to the same blocks therefore complete in the order in which they were queued, on both nodes.
//!
//! The queue also schedules the renewal of the images' labels. A label identifies a copy of the
//! data, and contains a counter called the *edition*. Each renewal increments the edition, so an
//! old edition reveals that an image was restored from a backup.
//!
//! Jobs begin in order. Whenever no write is running, the images are therefore at one position of
//! the stream, which is what the frozen copy needs.

use std::{collections::VecDeque, ops::Range, time::Duration};

use havre_core::{machine::earliest, replication::record::Location, time::Instant};

use super::{
    BlockBuffer, DiskExtent, DiskJob, DiskWork, HEADER_BYTES, IMAGE_NAME,
    work::{ChangedPart, JobPurpose},
};
use crate::frozen::{
    changes::{ChangedEntry, NewChange},
    refresh::{CopyRefresh, LiveData},
};

#[cfg(test)]
mod tests;

/// The initial capacity of the queue. It is enough for the jobs of all requests, resync reads and
/// updates of dirty regions together.
const JOBS_MAX: usize = 128;

#[derive(Debug, Clone)]
pub struct JobQueue {
    waiting: VecDeque<DiskJob>,
    /// The part of the images that each running job changes.
    running: Vec<ChangedPart>,
    edition_period: Duration,
    edition_at: Instant,
    /// Whether any blocks have changed since the last edition.
    is_changed: bool,
    /// Whether the last period ended without a new edition. If so, the labels are renewed before
    /// the next write. Without that renewal, a backup from the idle time would lack that write but
    /// still have the current edition.
    is_paused: bool,
    pub refresh: CopyRefresh,
    /// The number of waiting jobs that are older than the hold. They may have been acknowledged,
    /// so the frozen copy must contain them.
    backlog: usize,
}

impl JobQueue {
    /// Creates an empty queue. An image that is restored from a backup is detected if the backup is
    /// older than `edition_period`.
    pub fn new(edition_period: Duration) -> Self {
        Self {
            waiting: VecDeque::with_capacity(JOBS_MAX),
            running: Vec::with_capacity(JOBS_MAX),
            edition_period,
            edition_at: Instant::ZERO,
            is_changed: false,
            is_paused: true,
            refresh: CopyRefresh::default(),
            backlog: 0,
        }
    }

    pub(super) fn push(&mut self, purpose: JobPurpose, work: DiskWork, buffer: BlockBuffer) {
        if matches!(work.changes(), ChangedPart::Blocks(_)) && std::mem::take(&mut self.is_paused) {
            self.push_work(JobPurpose::Upkeep, DiskWork::RenewLabelsFirst);
        }
        self.waiting.push_back(DiskJob { purpose, work, buffer, found: Vec::new() });
    }

    /// Adds a job that needs no buffer.
    pub(super) fn push_work(&mut self, purpose: JobPurpose, work: DiskWork) {
        self.push(purpose, work, BlockBuffer::default());
    }

    /// Returns whether a waiting or running job changes any of these blocks.
    pub(super) fn changes(&self, extent: DiskExtent) -> bool {
        let waiting = self.waiting.iter().map(|job| job.work.changes());
        let mut parts = self.running.iter().copied().chain(waiting);
        parts.any(|part| part.meets(ChangedPart::Blocks(extent)))
    }

    /// Removes and returns the next job. Returns `None` if no job is waiting, or if the next job
    /// conflicts with a running job.
    pub fn begin_next(&mut self, now: Instant) -> Option<DiskJob> {
        if self.edition_at <= now {
            self.edition_at = now + self.edition_period;
            if !self.running.contains(&ChangedPart::Labels) {
                let is_changed = std::mem::take(&mut self.is_changed);
                self.is_paused = !is_changed;
                let work = if is_changed { DiskWork::RenewLabels } else { DiskWork::CheckLabels };
                self.push_work(JobPurpose::Upkeep, work);
            }
        }
        let is_held = self.refresh.holds() && self.backlog == 0;
        let is_free = |job: &mut DiskJob| match job.work.changes() {
            ChangedPart::Blocks(_) if is_held => false,
            part => !self.running.iter().any(|it| it.meets(part)),
        };
        let job = self.waiting.pop_front_if(is_free)?;
        self.backlog = self.backlog.saturating_sub(1);
        self.running.push(job.work.changes());
        self.is_changed |= matches!(job.work.changes(), ChangedPart::Blocks(_));
        Some(job)
    }

    /// Returns whether exactly one job is running and no job is waiting.
    pub fn has_only_one(&self) -> bool {
        self.waiting.is_empty() && self.running.len() == 1
    }

    pub(super) fn ended(&mut self, work: &DiskWork) {
        let index = self.running.iter().position(|part| *part == work.changes());
        self.running.swap_remove(index.expect("the job is running"));
        match *work {
            DiskWork::Write(extent) | DiskWork::Zero(extent) => {
                self.note(extent.disk, HEADER_BYTES + extent.offset..HEADER_BYTES + extent.end());
            }
            // A resync may change the size of a disk.
            DiskWork::Digest { region, shape: Some(_) }
            | DiskWork::Survey { region, shape: Some(_) } => {
                self.note(region.disk, 0..HEADER_BYTES)
            }
            _ => {}
        }
    }

    fn note(&mut self, disk: u8, range: Range<u64>) {
        if self.refresh.changes.wants_changes() {
            let image = ChangedEntry::Named(Location::new(disk, IMAGE_NAME));
            self.refresh.changes.note(image, NewChange::Bytes(range));
        }
    }

    /// Returns the state of the images, for the refresh of the frozen copy.
    pub fn live_data(&mut self, is_consistent: bool) -> LiveData {
        if !self.refresh.holds() {
            self.backlog = self.waiting.len();
        }
        let writes = self.running.iter().any(|part| matches!(part, ChangedPart::Blocks(_)));
        match is_consistent {
            false => LiveData::Inconsistent,
            true if writes || self.backlog > 0 => LiveData::Changing,
            true => LiveData::Quiet,
        }
    }

    /// Returns the jobs that have not begun.
    pub fn waiting(&self) -> impl Iterator<Item = &DiskJob> {
        self.waiting.iter()
    }

    pub fn deadline(&self) -> Instant {
        earliest(self.refresh.deadline(), Some(self.edition_at)).unwrap_or(self.edition_at)
    }
}
