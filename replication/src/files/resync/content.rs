//! Makes the content of one file on the target (the secondary) equal to the source's. There are
//! three ways: send the whole file, compare it region by region, or send only the pages that are
//! known to differ.

use std::{collections::VecDeque, ops::Range};

use havre_core::mutant::{self, Mutant};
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

/// If a file has at least this many regions, the source checks whether it consists almost entirely
/// of holes. For smaller files, the check does not pay.
const SPARSE_REGIONS_MIN: u32 = 64;
/// The maximum number of comparison requests for one file that may await a reply. Each request
/// covers one region.
const PENDING_REQUESTS_MAX: usize = 8;

/// Whether the target has a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "a file that the target lacks must be sent"]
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
    /// Whether `ResyncStep::Link` has been sent to the target for this file.
    is_linked: bool,
}

/// A region whose comparison request has been sent to the target.
#[derive(Debug)]
pub(super) struct AskedRegion {
    question: Question,
    index: u32,
    /// The number of blocks whose digests were sent.
    blocks: usize,
    /// The pages that are sent regardless of the target's reply.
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

    /// Returns the number of the file's replicated directory and the file's inode number.
    pub(super) const fn key(&self) -> (u8, u64) {
        (self.place.root, self.status.identity.inode)
    }

    const fn size(&self) -> u64 {
        self.status.size
    }

    /// Returns whether the file has more than one region.
    pub(super) const fn is_large(&self) -> bool {
        self.size() > self.geometry.region_bytes
    }

    /// Returns whether the file consists almost entirely of holes. Sending all its data is then
    /// cheaper than comparing.
    fn is_nearly_empty(&self) -> bool {
        self.geometry.regions(self.size()) >= SPARSE_REGIONS_MIN
            && self.status.allocated <= self.size() / 4096
    }

    /// Returns whether the file may have holes. A small, fully allocated file is not searched for
    /// holes.
    const fn may_have_holes(&self) -> bool {
        self.size() > self.geometry.block_bytes || self.status.allocated < self.size()
    }

    fn region(&self, index: u32) -> Range<u64> {
        self.geometry.region(index, self.size())
    }

    /// Splits a range into pieces that each fit in one step.
    fn pieces(&self, range: Range<u64>) -> impl Iterator<Item = Range<u64>> + use<> {
        let (end, step) = (range.end, self.geometry.payload_bytes());
        range.step_by(step as usize).map(move |at| at..end.min(at + step))
    }

    /// Asks the target which blocks of a region differ. If the changed `pages` are already known,
    /// it asks only whether the file exists.
    pub(super) fn request_differences(
        &self,
        index: u32,
        pages: Option<ChangedPages>,
        talk: &mut Conversation<'_>,
    ) -> Result<AskedRegion, CopyStop> {
        let size = if pages.is_some() { 0 } else { self.size() };
        let digests = region_digests(&*self.open, self.geometry, index, size)
            .map_err(CopyStop::at(&self.place))?;
        let (blocks, file) = (digests.len(), self.place.clone());
        let question = talk.ask_ahead(&match self.is_linked {
            true => ResyncStep::CompareLinked { file, size, index, digests },
            false => ResyncStep::Compare { file, size, index, digests },
        })?;
        Ok(AskedRegion { question, index, blocks, pages: pages.unwrap_or_default() })
    }

    /// Waits for the reply to a comparison and sends the parts of the region that differ. The
    /// caller must call [`finish`](Self::finish) afterwards.
    pub(super) fn send_differences(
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
                return Err(CopyStop::Peer("the reply names a block that was not compared"));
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

    /// Compares the first region and sends the parts that differ.
    pub(super) fn compare_start(&self, talk: &mut Conversation<'_>) -> Result<Presence, CopyStop> {
        let asked = self.request_differences(0, None, talk)?;
        self.send_differences(asked, talk)
    }

    /// Compares the remaining regions of a file that exists on the target, and sends the parts that
    /// differ. A region that is a hole is zeroed on the target without a comparison.
    pub(super) fn compare_rest(&self, talk: &mut Conversation<'_>) -> Result<(), CopyStop> {
        let file = || self.place.clone();
        if self.is_nearly_empty() {
            // It is cheaper to empty the target's file and send the little data than to send one
            // step for every hole.
            let attributes = self.status.attributes;
            talk.send_step(&ResyncStep::Finish { file: file(), size: 0, attributes }, Vec::new())?;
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
                talk.send_step(&zero, Vec::new())?;
                talk.passed(end - start);
                continue;
            }
            // The file has been deleted in the meantime. The comparison of its directory will
            // delete it on the target too.
            if self.open.status(ITSELF)?.links == 0 {
                break;
            }
            asked.push_back(self.request_differences(index, None, talk)?);
            self.send_differences_down_to(PENDING_REQUESTS_MAX, &mut asked, talk)?;
        }
        self.send_differences_down_to(0, &mut asked, talk)
    }

    fn send_differences_down_to(
        &self,
        left: usize,
        asked: &mut VecDeque<AskedRegion>,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        for region in asked.drain(..asked.len().saturating_sub(left)) {
            if self.send_differences(region, talk)? == Presence::Absent {
                return Err(CopyStop::VANISHED);
            }
        }
        Ok(())
    }

    /// Sends the whole file, which replaces any entry of that name on the target.
    pub(super) fn replace(&self, talk: &mut Conversation<'_>) -> Result<(), CopyStop> {
        talk.send_step(&ResyncStep::Create { file: self.place.clone() }, Vec::new())?;
        self.send_data(talk)?;
        self.end(false, talk)
    }

    /// Sends all data except the holes. The file must be empty on the target.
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
            let read = self.open.read_at(&mut bytes, offset).map_err(CopyStop::at(&self.place))?;
            // If the file has become shorter in the meantime, the next pass compares it again.
            bytes.truncate(read);
            if is_zero(&bytes) {
                talk.send_step(&ResyncStep::Zero { file, offset, len }, Vec::new())?;
            } else {
                self.send_around_holes(offset, bytes, talk)?;
            }
        }
        Ok(())
    }

    /// Sends bytes that were read at `offset`. Holes among them stay holes, because the file would
    /// otherwise need more space on the target than here.
    fn send_around_holes(
        &self,
        offset: u64,
        bytes: Vec<u8>,
        talk: &mut Conversation<'_>,
    ) -> Result<(), CopyStop> {
        let (file, page_bytes) = (|| self.place.clone(), self.geometry.page_bytes() as usize);
        let mut holes = Vec::new();
        if self.status.allocated < self.size() && !mutant::active(Mutant::FileHolesFilled) {
            for (page, at) in bytes.chunks(page_bytes).zip((offset..).step_by(page_bytes)) {
                holes.push(is_zero(page) && self.open.next_data(at)? != Some(at));
            }
        }
        if !holes.contains(&true) {
            return talk.send_step(&ResyncStep::Write { file: file(), offset }, bytes);
        }
        let mut start = 0;
        for run in holes.chunk_by(|one, next| one == next) {
            let part = &bytes[start..bytes.len().min(start + run.len() * page_bytes)];
            let (file, offset, len) = (file(), offset + start as u64, part.len() as u64);
            match run[0] {
                true => talk.send_step(&ResyncStep::Zero { file, offset, len }, Vec::new())?,
                false => talk.send_step(&ResyncStep::Write { file, offset }, part.to_vec())?,
            }
            start += part.len();
        }
        Ok(())
    }

    /// Finishes a file that the target already had. The list of extended attributes is sent even if
    /// it is empty. The file may have lost its capabilities here without any change of its bytes,
    /// and an interrupted resync may have left inherited attributes on the target.
    pub(super) fn finish(&self, talk: &mut Conversation<'_>) -> Result<(), CopyStop> {
        self.end(!mutant::active(Mutant::FileCapabilityStays), talk)
    }

    /// Sends the file's size and attributes. The extended attributes are sent last, because a write
    /// or a change of owner removes file capabilities.
    fn end(&self, with_empty_xattrs: bool, talk: &mut Conversation<'_>) -> Result<(), CopyStop> {
        let (file, mut attributes) = (self.place.clone(), self.status.attributes);
        let xattrs = self.open.xattrs(ITSELF)?;
        if xattrs.iter().any(|(name, _)| name == ACCESS_ACL) {
            // Clear the permission bits of the group and of others. The ACL sets them in the next
            // step. On a file with an ACL, the group bits hold the ACL's mask. Until the ACL
            // arrives, the target would treat that mask as the owning group's permissions.
            attributes.mode &= 0o7700;
        }
        talk.send_step(&ResyncStep::Finish { file, size: self.size(), attributes }, Vec::new())?;
        if xattrs.is_empty() && !with_empty_xattrs {
            return Ok(());
        }
        talk.send_step(&ResyncStep::Xattrs { at: self.place.clone() }, encode_xattrs(&xattrs))
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.chunks(256).all(|part| part.iter().fold(0, |any, byte| any | byte) == 0)
}
