//! What is done to the images of a module, by a thread that may wait for the disk.

use std::io;

use havre_core::replication::intent::MarkId;

use super::{
    DiskExtent, DiskImage,
    buffer::is_zero,
    disks::ModuleDisks,
    frame::{DIGEST_BYTES, DIGESTS_BYTES, PIECE_BYTES},
    image::DiskShape,
    label::ImageUse,
    request::REGION_BYTES,
};

#[derive(Debug)]
pub(super) enum DiskWork {
    Read(DiskExtent),
    /// If it fails for lack of room, the buffer gets what the disk holds there now.
    Write(DiskExtent),
    Zero(DiskExtent),
    /// Does nothing, but is ordered like a write.
    Hold(DiskExtent),
    Flush {
        disk: u8,
    },
    FlushAll,
    /// Puts the digests of a region at the beginning of the buffer.
    Digest(DiskExtent),
    /// The same on a target, which first gives its disk the source's size.
    Compare {
        region: DiskExtent,
        shape: DiskShape,
    },
    /// Finds the first regions with data, from this one on; [`surveyed`] takes them out of the
    /// buffer. A target first gives its disk the source's size.
    Survey {
        region: DiskExtent,
        shape: Option<DiskShape>,
    },
    Mark(Vec<MarkId>),
    /// The same, and later writes wait for it.
    MarkFirst(Vec<MarkId>),
    Unmark(Vec<MarkId>),
    RenewLabels,
    /// The same, and later writes wait for it.
    RenewLabelsFirst,
    CheckLabels,
}

/// What two jobs must not change at once, because their order matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChangedPart {
    Nothing,
    Blocks(DiskExtent),
    Marks,
    /// Marks that later changes of blocks wait for.
    MarksBeforeBlocks,
    Labels,
    /// Labels that later changes of blocks wait for.
    LabelsBeforeBlocks,
}

impl ChangedPart {
    /// Whether a job that changes `other` must wait for an earlier one that changes this.
    pub(super) fn meets(self, other: Self) -> bool {
        match (self, other) {
            (Self::MarksBeforeBlocks, Self::Blocks(_) | Self::Marks)
            | (Self::Marks, Self::MarksBeforeBlocks)
            | (Self::LabelsBeforeBlocks, Self::Blocks(_) | Self::Labels)
            | (Self::Labels, Self::LabelsBeforeBlocks) => true,
            (Self::Blocks(one), Self::Blocks(other)) => one.overlaps(other),
            _ => self == other && self != Self::Nothing,
        }
    }
}

impl DiskWork {
    pub(super) const fn changes(&self) -> ChangedPart {
        match self {
            Self::Write(extent) | Self::Zero(extent) | Self::Hold(extent) => {
                ChangedPart::Blocks(*extent)
            }
            Self::Mark(_) | Self::Unmark(_) => ChangedPart::Marks,
            Self::MarkFirst(_) => ChangedPart::MarksBeforeBlocks,
            Self::RenewLabels | Self::CheckLabels => ChangedPart::Labels,
            Self::RenewLabelsFirst => ChangedPart::LabelsBeforeBlocks,
            _ => ChangedPart::Nothing,
        }
    }

    /// Whether it takes a moment on a fast disk, and needs no scratch buffer.
    pub(super) const fn is_short(&self) -> bool {
        matches!(self, Self::Read(_) | Self::Write(_) | Self::Flush { .. } | Self::FlushAll)
    }

    pub(super) fn perform(
        &self,
        disks: &ModuleDisks,
        buffer: &mut [u8],
        scratch: &mut [u8],
    ) -> io::Result<()> {
        match *self {
            Self::Read(extent) => disks.image(extent.disk).read(extent, buffer),
            Self::Write(extent) => {
                let image = disks.image(extent.disk);
                let written = image.write(extent, buffer);
                if written.as_ref().is_err_and(is_full) {
                    image.read(extent, buffer)?;
                }
                written
            }
            Self::Zero(extent) => disks.image(extent.disk).zero(extent, scratch),
            Self::Flush { disk } => disks.image(disk).flush(),
            Self::Hold(_) => Ok(()),
            Self::FlushAll => disks.images().iter().try_for_each(DiskImage::flush),
            Self::Digest(region) => digest(disks.image(region.disk), region, buffer, scratch),
            Self::Compare { region, shape } => {
                let image = disks.image(region.disk);
                image.take_shape(shape)?;
                digest(image, region, buffer, scratch)
            }
            Self::Survey { region, shape } => {
                let image = disks.image(region.disk);
                shape.map_or(Ok(()), |shape| image.take_shape(shape))?;
                let found = image.regions_with_data(region.offset / REGION_BYTES);
                let numbers = [found.len() as u64].into_iter().chain(found);
                for (place, number) in buffer.as_chunks_mut().0.iter_mut().zip(numbers) {
                    *place = number.to_le_bytes();
                }
                Ok(())
            }
            Self::Mark(ref marks) | Self::MarkFirst(ref marks) => disks.mark(marks),
            Self::Unmark(ref marks) => disks.unmark(marks),
            Self::CheckLabels => disks.check_in_place(),
            Self::RenewLabels | Self::RenewLabelsFirst => disks.renew_labels(ImageUse::InUse),
        }
    }
}

/// The regions that a survey has found, as an answer lists them.
pub(super) fn surveyed(buffer: &[u8]) -> &[u8] {
    let (count, regions) = buffer.as_chunks().0.split_first().expect("a buffer is not empty");
    regions[..u64::from_le_bytes(*count) as usize].as_flattened()
}

fn digest(
    image: &DiskImage,
    region: DiskExtent,
    buffer: &mut [u8],
    scratch: &mut [u8],
) -> io::Result<()> {
    buffer[..DIGESTS_BYTES].fill(0);
    if image.is_hole(region) {
        return Ok(());
    }
    let mut digests = buffer.chunks_mut(DIGEST_BYTES);
    for offset in (region.offset..region.end()).step_by(scratch.len()) {
        let len = scratch.len().min((region.end() - offset) as usize);
        image.read(DiskExtent { offset, len: len as u32, ..region }, scratch)?;
        for (piece, digest) in scratch[..len].chunks(PIECE_BYTES).zip(&mut digests) {
            if !is_zero(piece) {
                digest.copy_from_slice(&blake3::hash(piece).as_bytes()[..DIGEST_BYTES]);
            }
        }
    }
    Ok(())
}

/// What the failure of an image means, and what to do.
pub(super) fn failure_in_words(image: &DiskImage, error: &io::Error) -> String {
    let place = image.path().display();
    if is_full(error) {
        format!("no room for {place}: {}", crate::volume::room::remedy(image.path()))
    } else {
        format!("{place}: {error}")
    }
}

pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
