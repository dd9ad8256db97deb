//! Executes one disk job on the images of a module.

use std::io;

use havre_replication::blocks::{
    BlockGeometry, DiskFailure, DiskFailureKind, DiskJob, DiskWork, REGION_BYTES,
};

use super::{DiskExtent, DiskImage, disks::ModuleDisks, label::ImageUse};
use crate::{system::storage::is_disk_failure, volume::room};

pub(super) fn perform(
    job: &mut DiskJob,
    disks: &ModuleDisks,
    scratch: &mut [u8],
) -> Result<(), DiskFailure> {
    let DiskJob { work, buffer, found, .. } = job;
    let on = |extent: DiskExtent, work: &mut dyn FnMut(&DiskImage) -> io::Result<()>| {
        let image = disks.image(extent.disk);
        work(image).map_err(|error| failure(&error, failure_in_words(image, &error)))
    };
    let done = match *work {
        DiskWork::Read(extent) => return on(extent, &mut |image| image.read(extent, buffer)),
        DiskWork::Write(extent) => return on(extent, &mut |image| write(image, extent, buffer)),
        DiskWork::Zero(extent) => return on(extent, &mut |image| image.zero(extent, scratch)),
        DiskWork::Digest { region, shape } => {
            return on(region, &mut |image| {
                shape.map_or(Ok(()), |shape| image.take_shape(shape))?;
                digest(image, region, buffer, scratch)?;
                // Only a target is told the shape.
                if shape.is_some() {
                    disks.overwritten.keep(image, region, buffer);
                }
                Ok(())
            });
        }
        DiskWork::Survey { region, shape } => {
            return on(region, &mut |image| {
                shape.map_or(Ok(()), |shape| image.take_shape(shape))?;
                *found = image.regions_with_data(region.offset / REGION_BYTES);
                Ok(())
            });
        }
        DiskWork::Hold(_) => Ok(()),
        DiskWork::Flush { disk } => disks.image(disk).flush(),
        DiskWork::FlushAll => disks.images().iter().try_for_each(DiskImage::flush),
        DiskWork::Mark(ref dirty_regions) | DiskWork::LogIntentFirst(ref dirty_regions) => {
            disks.mark(dirty_regions)
        }
        DiskWork::Unmark(ref dirty_regions) => disks.unmark(dirty_regions),
        DiskWork::CheckLabels => disks.check_in_place(),
        DiskWork::RenewLabels | DiskWork::RenewLabelsFirst => disks.renew_labels(ImageUse::InUse),
    };
    done.map_err(|error| failure(&error, error.to_string()))
}

fn write(image: &DiskImage, extent: DiskExtent, buffer: &mut [u8]) -> io::Result<()> {
    let written = image.write(extent, buffer);
    if written.as_ref().is_err_and(is_full) {
        image.read(extent, buffer)?;
    }
    written
}

fn digest(
    image: &DiskImage,
    region: DiskExtent,
    buffer: &mut [u8],
    scratch: &mut [u8],
) -> io::Result<()> {
    let digests = &mut buffer[..BlockGeometry::SERVER.digests_bytes()];
    digests.fill(0);
    if image.is_hole(region) {
        return Ok(());
    }
    for offset in (region.offset..region.end()).step_by(scratch.len()) {
        let len = scratch.len().min((region.end() - offset) as usize);
        image.read(DiskExtent { offset, len: len as u32, ..region }, scratch)?;
        BlockGeometry::SERVER.digest(&scratch[..len], offset - region.offset, digests);
    }
    Ok(())
}

fn failure(error: &io::Error, text: String) -> DiskFailure {
    let kind = match error {
        _ if is_full(error) => DiskFailureKind::Full,
        _ if is_disk_failure(error) => DiskFailureKind::Broken,
        _ => DiskFailureKind::Other,
    };
    DiskFailure { kind, text }
}

/// Returns a message that explains the failure of an image and says what to do.
fn failure_in_words(image: &DiskImage, error: &io::Error) -> String {
    let place = image.path().display();
    if is_full(error) {
        format!("no room for {place}: {}", room::remedy(image.path()))
    } else {
        format!("{place}: {error}")
    }
}

pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
