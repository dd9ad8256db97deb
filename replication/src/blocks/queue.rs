//! Decides when a job for the disk may begin: several at once, but those that meet one after the
//! other. Changes of the same blocks so end in the order in which they were given, on both copies.

use std::{collections::VecDeque, time::Duration};

use havre_core::time::Instant;

use super::{
    BlockBuffer, DiskExtent, DiskJob, DiskWork,
    work::{ChangedPart, JobPurpose},
};

/// Room that is made at the start: more than requests, copies and marks need together.
const JOBS_MAX: usize = 128;

#[derive(Debug, Clone)]
pub struct JobQueue {
    waiting: VecDeque<DiskJob>,
    /// Of each job that has begun and not ended.
    running: Vec<ChangedPart>,
    edition_period: Duration,
    edition_at: Instant,
    /// Since the last edition.
    is_changed: bool,
    /// The last period ended without a new edition, so a backup of any age may pass for current.
    is_paused: bool,
}

impl JobQueue {
    /// An image that is put back from a backup older than `edition_period` is recognised.
    pub fn new(edition_period: Duration) -> Self {
        Self {
            waiting: VecDeque::with_capacity(JOBS_MAX),
            running: Vec::with_capacity(JOBS_MAX),
            edition_period,
            edition_at: Instant::ZERO,
            is_changed: false,
            is_paused: true,
        }
    }

    pub(super) fn push(&mut self, purpose: JobPurpose, work: DiskWork, buffer: BlockBuffer) {
        if matches!(work.changes(), ChangedPart::Blocks(_)) && std::mem::take(&mut self.is_paused) {
            self.command(JobPurpose::Upkeep, DiskWork::RenewLabelsFirst);
        }
        self.waiting.push_back(DiskJob { purpose, work, buffer, found: Vec::new() });
    }

    /// Adds a job that needs no buffer.
    pub(super) fn command(&mut self, purpose: JobPurpose, work: DiskWork) {
        self.push(purpose, work, BlockBuffer::default());
    }

    /// Whether a job is about to change these blocks, or has just done so.
    pub(super) fn changes(&self, extent: DiskExtent) -> bool {
        let waiting = self.waiting.iter().map(|job| job.work.changes());
        let mut parts = self.running.iter().copied().chain(waiting);
        parts.any(|part| part.meets(ChangedPart::Blocks(extent)))
    }

    /// Takes the next job whose turn it is.
    pub fn begin_next(&mut self, now: Instant) -> Option<DiskJob> {
        if self.edition_at <= now {
            self.edition_at = now + self.edition_period;
            if !self.running.contains(&ChangedPart::Labels) {
                let is_changed = std::mem::take(&mut self.is_changed);
                self.is_paused = !is_changed;
                let work = if is_changed { DiskWork::RenewLabels } else { DiskWork::CheckLabels };
                self.command(JobPurpose::Upkeep, work);
            }
        }
        let is_free =
            |job: &mut DiskJob| !self.running.iter().any(|it| it.meets(job.work.changes()));
        let job = self.waiting.pop_front_if(is_free)?;
        self.running.push(job.work.changes());
        self.is_changed |= matches!(job.work.changes(), ChangedPart::Blocks(_));
        Some(job)
    }

    /// Whether the job that has begun last is the only one.
    pub fn has_only_one(&self) -> bool {
        self.waiting.is_empty() && self.running.len() == 1
    }

    pub(super) fn ended(&mut self, work: &DiskWork) {
        let index = self.running.iter().position(|part| *part == work.changes());
        self.running.swap_remove(index.expect("it had begun"));
    }

    /// The jobs that have not begun.
    pub fn waiting(&self) -> impl Iterator<Item = &DiskJob> {
        self.waiting.iter()
    }

    pub const fn deadline(&self) -> Instant {
        self.edition_at
    }
}
