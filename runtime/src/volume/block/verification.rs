//! Reads virtual disks for a verification, and prepares the repair of differences on the secondary.

use std::{io, ops::Range, sync::Arc};

use havre_core::{
    effect::VolumeEvent,
    replication::{item::BLOCK_BYTES as DIGEST_BLOCK_BYTES, record::Location},
};
use havre_replication::{
    blocks::{BlockDisks as _, BlockGeometry, REGION_BYTES, dirty_region_of},
    verify::{
        CopyDifference, CopyReader, ItemDescription, VerifiedItem, VerifyQuestion, block_digests,
    },
};

use super::{
    BlockBuffer, BlockSettings, DiskExtent, DiskImage, TRANSFER_BYTES_MAX, disks::ModuleDisks,
    quarantine, waker::LoopWaker,
};
use crate::volume::verification::{RequestedRepair, VerificationSetup, known_results};

/// An ordinary resync may overwrite regions in which a verification has found differences. Those
/// regions are first saved in this quarantine folder. A requested repair has its own folder.
const KNOWN_FOLDER: &str = "known-differences";
/// The maximum size of one read.
const READ_BYTES: u64 = 1 << 20;

pub(super) fn setup(
    settings: &BlockSettings,
    disks: Arc<ModuleDisks>,
    waker: &Arc<LoopWaker>,
) -> VerificationSetup {
    VerificationSetup {
        folder: settings.notes.clone(),
        roots: settings.images.clone(),
        period: settings.rfs.verify_period,
        reader: disks,
        waker: Arc::clone(waker).into(),
    }
}

/// Returns the block that an *exact* request compares. Both nodes read that block after the same
/// write in the replication stream, so that writes in transit cause no false difference.
pub(super) fn block_of(item: &VerifiedItem) -> DiskExtent {
    let offset = if let VerifiedItem::Content { range, .. } = item { range.start } else { 0 };
    DiskExtent { disk: item.place().root, offset, len: DIGEST_BLOCK_BYTES as u32 }
}

fn content(image: &DiskImage, disk: u8, range: &Range<u64>) -> ItemDescription {
    let wanted = range.end.saturating_sub(range.start).min(READ_BYTES);
    let mut buffer = BlockBuffer::new(wanted.next_multiple_of(DIGEST_BLOCK_BYTES) as usize);
    let digests = block_digests(range, (&mut buffer, DIGEST_BLOCK_BYTES), |buffer, offset| {
        let len = image.size().saturating_sub(offset).min(buffer.len() as u64) as u32;
        let read = (len > 0).then(|| image.read(DiskExtent { disk, offset, len }, buffer));
        read.transpose().map(|_| len as usize)
    });
    ItemDescription::Content { digests, next_data: image.next_data(range.end) }
}

impl CopyReader for ModuleDisks {
    fn beginning(&self) -> Vec<VerifyQuestion> {
        let whole = |(disk, image): (usize, &DiskImage)| {
            let file = Location::new(disk as u8, *b"");
            VerifiedItem::Content { file, range: 0..image.size() }.at_any_time()
        };
        self.images().iter().enumerate().rev().map(whole).collect()
    }

    fn describe(&self, item: &VerifiedItem) -> ItemDescription {
        match (item, self.images().get(usize::from(item.place().root))) {
            (VerifiedItem::Content { file, range }, Some(image)) => {
                content(image, file.root, range)
            }
            _ => ItemDescription::Absent,
        }
    }

    fn size(&self, _: &dyn Fn() -> bool) -> Option<u64> {
        Some(self.images().iter().map(DiskImage::size).sum())
    }
}

/// Saves the regions that are known to differ, because the resync may overwrite their only good
/// version. If an administrator has requested a repair, those regions are also marked as dirty.
/// Returns a warning for each region that cannot be saved or marked.
pub(super) fn before_resync(settings: &BlockSettings, disks: &ModuleDisks) -> Vec<VolumeEvent> {
    let (differences, repair) = match RequestedRepair::take(&settings.notes) {
        Some(RequestedRepair { differences, folder }) => (differences, Some(folder)),
        None => (known_results(&settings.notes).differences(), None),
    };
    let failed = |difference: &CopyDifference| {
        let (disk, region) = (difference.place.root, difference.offset? / REGION_BYTES);
        let region =
            (region < disks.regions(disk)).then(|| disks.extent_of(dirty_region_of(disk, region)));
        let error = save(disks, region?, repair.as_deref()).err()?;
        Some(RequestedRepair::failure(&settings.images, difference, error))
    };
    differences.iter().filter_map(failed).collect()
}

/// Saves one region in the quarantine. For a repair, `repair` names the quarantine folder, and the
/// region is also marked as dirty.
fn save(disks: &ModuleDisks, region: DiskExtent, repair: Option<&str>) -> io::Result<()> {
    let (image, mut buffer) = (disks.image(region.disk), BlockBuffer::new(TRANSFER_BYTES_MAX));
    let (mut bytes, mut unreadable) = (Vec::new(), Vec::new());
    for offset in (region.offset..region.end()).step_by(TRANSFER_BYTES_MAX) {
        let len = (region.end() - offset).min(TRANSFER_BYTES_MAX as u64) as u32;
        let piece = DiskExtent { offset, len, ..region };
        if image.read(piece, &mut buffer).is_err() {
            buffer.fill(0);
            unreadable.push(piece);
        }
        bytes.extend_from_slice(&buffer[..len as usize]);
    }
    quarantine::save_region(image.path(), repair.unwrap_or(KNOWN_FOLDER), region.offset, &bytes)?;
    if repair.is_none() {
        return Ok(());
    }
    disks.mark(&[BlockGeometry::SERVER.dirty_region_at(region)])?;
    // Zero the unreadable pieces. The resync reads a region before it overwrites it, and that read
    // would otherwise fail every time.
    unreadable.into_iter().try_for_each(|piece| image.zero(piece, &mut buffer))
}
