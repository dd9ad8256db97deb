//! The label of a simulated copy, and this node's note of it: two blocks, judged by the core's
//! rules for real disks.
//!
//! The label lies behind the data, and goes with them when they are replaced or put back; the note
//! lies behind the mark log. One sector holds name and edition, so neither is ever torn.

use havre_core::{
    effect::{Outcome, VolumeRequest},
    generation::Origin,
    machine::Out,
    replication::{
        intent::MarkId,
        label::{CopyIdentity, CopyLabel, FoundLabel, NotedLabel, standing},
    },
    time::Instant,
};

use super::{MARK_LOG, SimVolume, VolumeAction, VolumeDiskJob, VolumeSide};
use crate::disk::{Block, DiskDone, DiskOp};

const EDITION_BITS: u32 = 32;

/// What is known of the copy.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LabelState {
    /// The label as last read or written; 0: none.
    label: u64,
    note: u64,
    /// A role has begun, and has written the label anew.
    begun: bool,
    next_at: Option<Instant>,
}

/// What is written, in this order, each durable before the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LabelStep {
    /// That the whole copy may differ.
    Mark,
    Label,
    Note,
}

fn of(sector: u64) -> Option<CopyLabel> {
    let (copy, edition) = (sector >> EDITION_BITS, sector & ((1 << EDITION_BITS) - 1));
    (sector != 0).then_some(CopyLabel { copy, edition })
}

impl SimVolume {
    pub(super) fn label_block(&self) -> u64 {
        self.config.blocks()
    }

    fn note_block(&self) -> u64 {
        MARK_LOG + self.config.regions + 1
    }

    /// Where the label and its note are to be read, if copies have labels in this run.
    pub(super) fn label_places(&self) -> Vec<u64> {
        if self.config.labels { vec![self.label_block(), self.note_block()] } else { Vec::new() }
    }

    pub(super) fn label_read(&mut self, place: u64, done: &DiskDone) {
        let DiskDone::Block(content) = done else { return };
        if place == self.note_block() {
            self.labelled.note = content.0[0];
        } else {
            self.labelled.label = content.0[0];
        }
    }

    fn standing(&self) -> CopyIdentity {
        let noted = of(self.labelled.note).map(|label| NotedLabel { label, at_rest: false });
        let found = of(self.labelled.label).map(|label| FoundLabel { label, in_place: true });
        standing(noted, found)
    }

    /// Whether the label, as last read, is that of another copy than the one that was noted.
    pub fn holds_foreign_data(&self) -> bool {
        self.config.labels && self.standing().is_foreign()
    }

    /// The outcome of `Prepare`: whether the disk holds the copy that was noted.
    pub(super) fn prepared(&self) -> Outcome {
        if self.holds_foreign_data() {
            Outcome::Foreign(format!("{:?}", self.standing()))
        } else {
            Outcome::Done
        }
    }

    /// Before a role begins, writes the label anew. Returns true if `request` must wait for that or
    /// has failed.
    pub(super) fn labels_first(
        &mut self,
        request: &VolumeRequest,
        out: &mut Out<VolumeAction>,
    ) -> bool {
        if !self.config.labels || self.labelled.begun || !matches!(self.role, VolumeSide::Idle) {
            return false;
        }
        let foreign = self.standing().is_foreign();
        match request {
            VolumeRequest::Serve { generation, .. }
                if foreign && generation.origin != Origin::Forced =>
            {
                self.finish(Outcome::Failed("it holds another copy".into()), out);
                return true;
            }
            VolumeRequest::Serve { .. } | VolumeRequest::Follow { .. } => {}
            _ => return false,
        }
        self.labelled.begun = true;
        if foreign || of(self.labelled.label).is_none() {
            self.labelled.label = (self.rng.next_u64() >> EDITION_BITS | 1) << EDITION_BITS;
        }
        self.label_step(if foreign { LabelStep::Mark } else { LabelStep::Label }, true, out);
        true
    }

    /// `first`: a role waits for it.
    fn label_step(&mut self, step: LabelStep, first: bool, out: &mut Out<VolumeAction>) {
        let (place, content) = match step {
            LabelStep::Mark => {
                self.marks.iter_mut().for_each(|marks| {
                    marks.insert(MarkId::EVERYTHING);
                });
                (MARK_LOG + self.config.regions, Block::whole(1))
            }
            LabelStep::Label => {
                self.labelled.label = (self.labelled.label + 1).max(self.labelled.note + 1);
                (self.label_block(), Block::whole(self.labelled.label))
            }
            LabelStep::Note => (self.note_block(), Block::whole(self.labelled.label)),
        };
        let job = VolumeDiskJob::Label { step, first, flush: false };
        self.disk(job, DiskOp::Write(place, content), out);
    }

    pub(super) fn label_written(
        &mut self,
        now: Instant,
        (step, first, flush): (LabelStep, bool, bool),
        done: &DiskDone,
        out: &mut Out<VolumeAction>,
    ) {
        let failed = matches!(done, DiskDone::Failed(_));
        if !flush && !failed {
            let job = VolumeDiskJob::Label { step, first, flush: true };
            return self.disk(job, DiskOp::Flush, out);
        }
        if failed && step == LabelStep::Mark {
            self.labelled.begun = false;
            self.finish(Outcome::Failed("the mark log cannot be written".into()), out);
            return self.run_queue(now, out);
        }
        match step {
            // An older note does no harm.
            _ if failed => {}
            LabelStep::Mark => return self.label_step(LabelStep::Label, first, out),
            LabelStep::Label => return self.label_step(LabelStep::Note, first, out),
            LabelStep::Note => self.labelled.note = self.labelled.label,
        }
        // As in the real data paths, editions come twice as often as checkpoints.
        self.labelled.next_at = Some(now + self.config.checkpoint_period / 2);
        if first && let Some(running) = self.running.take() {
            self.queue.push_front(running);
            self.run_queue(now, out);
        }
    }

    pub(super) fn label_due(&self) -> Option<Instant> {
        self.labelled.next_at.filter(|_| !matches!(self.role, VolumeSide::Idle))
    }

    /// Writes a new edition of the label when it is due.
    pub(super) fn label_again(&mut self, now: Instant, out: &mut Out<VolumeAction>) {
        if self.label_due().is_some_and(|due| due <= now) {
            self.labelled.next_at = None;
            self.label_step(LabelStep::Label, false, out);
        }
    }

    /// The role has ended: the next one checks the label again.
    pub(super) fn label_ended(&mut self) {
        self.labelled.begun = false;
        self.labelled.next_at = None;
    }
}
