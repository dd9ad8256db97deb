//! Makes the content of one file equal on the target: sent whole, compared region by region, or by
//! the pages that are known to differ.

use std::{collections::VecDeque, ops::Range};

use havre_core::replication::{
    item::{ResyncStep, StepAnswer},
    record::Location,
};

use super::{
    link::{Conversation, CopyStop, Question},
    scan::{encode_xattrs, region_digests},
};
use crate::{
    files::{geometry::FileGeometry, history::ChangedPages},
    fs::{ACCESS_ACL, FileHandle, Handle, ITSELF, InodeStatus},
};

/// Regions of the smallest file whose holes are worth looking for.
const SPARSE_REGIONS_MIN: u32 = 64;
/// Regions of one file about which questions are open at once.
const QUESTIONS_MAX: usize = 8;

/// Whether the target has a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "a file that is absent must be brought"]
pub(super) enum Presence {
    There,
    Absent,
}

/// An open file of the local copy.
#[derive(Debug)]
pub(super) struct CopiedFile {
    pub(super) place: Location,
    open: Handle,
    pub(super) status: InodeStatus,
    geometry: FileGeometry,
    /// The target has been sent `ResyncStep::Link` for it.
    is_linked: bool,
}

/// A region about which the target was asked.
#[derive(Debug)]
pub(super) struct AskedRegion {
    question: Question,
    index: u32,
    /// Blocks whose digests were sent.
    blocks: usize,
    /// What is sent whatever the answer is.
    pages: ChangedPages,
}

impl CopiedFile {
    pub(super) fn new(
        place: Location,
        open: Handle,
        status: InodeStatus,
        geometry: FileGeometry,
    ) -> Self {
        Self { place, open, status, geometry, is_linked: false }
    }

    pub(super) fn linked(self) -> Self {
        Self { is_linked: true, ..self }
    }

    pub(super) fn handle(&self) -> &dyn FileHandle {
        &*self.open
    }

    /// Its replicated directory and its inode number.
    pub(super) const fn key(&self) -> (u8, u64) {
        (self.place.root, self.status.identity.inode)
    }

    const fn size(&self) -> u64 {
        self.status.size
    }

    /// Whether it has more than one region.
    pub(super) const fn is_large(&self) -> bool {
        self.size() > self.geometry.region_bytes
    }

    /// Whether it has so little data between its holes that all of it may as well be sent.
    fn is_nearly_empty(&self) -> bool {
        self.geometry.regions(self.size()) >= SPARSE_REGIONS_MIN
            && self.status.allocated <= self.size() / 4096
    }

    /// A file that is small and takes all its room is not asked.
    const fn may_have_holes(&self) -> bool {
        self.size() > self.geometry.block_bytes || self.status.allocated < self.size()
    }

    fn region(&self, index: u32) -> Range<u64> {
        self.geometry.region(index, self.size())
    }

    /// A range in the pieces that travel in one step each.
    fn pieces(&self, range: Range<u64>) -> impl Iterator<Item = Range<u64>> + use<> {
        let (end, step) = (range.end, self.geometry.payload_bytes());
        range.step_by(step as usize).map(move |at| at..end.min(at + step))
    }

    /// Asks which blocks of a region differ; if that is known, only whether the file is there.
    pub(super) fn ask(
        &self,
        index: u32,
        pages: Option<ChangedPages>,
        talk: &mut Conversation<'_>,
    ) -> Result<AskedRegion, CopyStop> {
        let size = if pages.is_some() { 0 } else { self.size() };
        let digests = region_digests(&*self.open, self.geometry, index, size)?;
        let (blocks, file) = (digests.len(), self.place.clone());
        let question = talk.ask_ahead(&match self.is_linked {
            true => ResyncStep::CompareLinked { file, size, index, digests },
            false => ResyncStep::Compare { file, size, index, digests },
        })?;
        Ok(AskedRegion { question, index, blocks, pages: pages.unwrap_or_default() })
    }

    /// Sends what differs in a region. [`finish`](Self::finish) must follow.
    pub(super) fn mend(
        &self,
        AskedRegion { question, index, blocks, mut pages }: AskedRegion,
        talk: &mut Conversation<'_>,
    ) -> Result<Presence, CopyStop> {
        let differing = match talk.answer(question)? {
            StepAnswer::Blocks(differing) => differing,
            StepAnswer::Absent => return Ok(Presence::Absent),
            StepAnswer::Wanted(_) => return Err(CopyStop::MISFIT),
        };
        for block in differing {
            if usize::from(block) >= blocks {
                return Err(CopyStop::Peer("a block that was not compared"));
            }
            let start = u64::from(block) * self.geometry.block_bytes;
            pages.add(self.geometry, start..start + self.geometry.block_bytes);
        }
        let region = self.region(index);
        for run in pages.runs(self.geometry) {
            self.send(region.start + run.start..region.end.min(region.start + run.end), talk)?;
        }
        talk.passed(region.end - region.start);
        Ok(Presence::There)
    }

    /// Compares the first region.
    pub(super) fn compare_start(&self, talk: &mut Conversation<'_>) -> Result<Presence, CopyStop> {
        let asked = self.ask(0, None, talk)?;
        self.mend(asked, talk)
    }

    /// Compares the other regions of a file that the target has; holes ask nothing.
    pub(super) fn compare_rest(&self, talk: &mut Conversation<'_>) -> Result<(), CopyStop> {
        let file = || self.place.clone();
        if self.is_nearly_empty() {
            // Sending the little data there is costs less than telling of every hole.
            let attributes = self.status.attributes;
            talk.tell(&ResyncStep::Finish { file: file(), size: 0, attributes }, Vec::new())?;
            return self.send_data(talk);
        }
        let count = self.geometry.regions(self.size());
        let (mut asked, mut data) = (VecDeque::new(), 0);
        for index in 1..count {
            let Range { start, end } = self.region(index);
            if data < start {
                data = self.open.next_data(start)?.unwrap_or(u64::MAX);
            }
            if data >= end {
                let zero = ResyncStep::Zero { file: file(), offset: start, len: end - start };
                talk.tell(&zero, Vec::new())?;
                talk.passed(end - start);
                continue;
            }
            // Removed meanwhile: comparing its directory removes it on the target too.
            if self.open.status(ITSELF)?.links == 0 {
                break;
            }
            asked.push_back(self.ask(index, None, talk)?);
            self.mend_down_to(QUESTIONS_MAX, &mut asked, talk)?;
        }
        self.mend_down_to(0, &mut asked, talk)
    }

    fn mend_down_to(
        &self,
        left: usize,
        asked: &mut VecDeque<AskedRegion>,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        for region in asked.drain(..asked.len().saturating_sub(left)) {
            if self.mend(region, talk)? == Presence::Absent {
                return Err(CopyStop::VANISHED);
            }
        }
        Ok(())
    }

    /// Sends the whole file in place of whatever the target has.
    pub(super) fn replace(&self, talk: &mut Conversation<'_>) -> Result<(), CopyStop> {
        talk.tell(&ResyncStep::Create { file: self.place.clone() }, Vec::new())?;
        self.send_data(talk)?;
        self.finish(talk)
    }

    /// Sends what is no hole, to a file that is empty on the target.
    fn send_data(&self, talk: &mut Conversation<'_>) -> Result<(), CopyStop> {
        let (open, size) = (&self.open, self.size());
        let mut done = 0;
        while done < size {
            let data = if self.may_have_holes() {
                let Some(start) = open.next_data(done)? else { break };
                start..open.next_hole(start)?.min(size)
            } else {
                0..size
            };
            if data.is_empty() {
                break;
            }
            for piece in self.pieces(data) {
                talk.passed(piece.end - done);
                done = piece.end;
                self.send(piece, talk)?;
            }
        }
        talk.passed(size - done);
        Ok(())
    }

    fn send(&self, range: Range<u64>, talk: &mut Conversation<'_>) -> Result<(), CopyStop> {
        for Range { start: offset, end } in self.pieces(range) {
            let (file, len) = (self.place.clone(), end - offset);
            let mut bytes = talk.buffer(len);
            let read = self.open.read_at(&mut bytes, offset)?;
            // The file became shorter meanwhile: the next pass compares it again.
            bytes.truncate(read);
            if bytes.chunks(256).all(|part| part.iter().fold(0, |any, byte| any | byte) == 0) {
                talk.tell(&ResyncStep::Zero { file, offset, len }, Vec::new())?;
            } else {
                talk.tell(&ResyncStep::Write { file, offset }, bytes)?;
            }
        }
        Ok(())
    }

    /// Ends the writing of some regions, or of a file that the target has made anew.
    pub(super) fn finish(&self, talk: &mut Conversation<'_>) -> Result<(), CopyStop> {
        self.end(false, talk)
    }

    /// Ends the comparison of all regions. An interrupted resync may have left the target's file
    /// with attributes that it had inherited.
    pub(super) fn finish_all(&self, talk: &mut Conversation<'_>) -> Result<(), CopyStop> {
        self.end(true, talk)
    }

    /// Writes and a change of the owner take file capabilities away, so extended attributes come
    /// last.
    fn end(&self, with_empty_xattrs: bool, talk: &mut Conversation<'_>) -> Result<(), CopyStop> {
        let (file, mut attributes) = (self.place.clone(), self.status.attributes);
        let xattrs = self.open.xattrs(ITSELF)?;
        if xattrs.iter().any(|(name, _)| name == ACCESS_ACL) {
            // The list brings these bits with it. Before it arrives they would grant its mask to
            // the group.
            attributes.mode &= 0o7700;
        }
        talk.tell(&ResyncStep::Finish { file, size: self.size(), attributes }, Vec::new())?;
        if xattrs.is_empty() && !with_empty_xattrs {
            return Ok(());
        }
        talk.tell(&ResyncStep::Xattrs { at: self.place.clone() }, encode_xattrs(&xattrs))
    }
}
