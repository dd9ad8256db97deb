//! Opens the disk images of a module, on the primary (the source) or on the secondary (the target).
//! Each image is checked against this node's record of the copy that it used last. The dirty
//! regions of all images are presented as one set.

use std::{io, path::Path};

use anyhow::{Context as _, Result, bail, ensure};
use havre_core::{
    generation::Generation,
    replication::{intent::DirtyRegionId, label::CopyIdentity},
};
use havre_replication::{
    blocks::{BlockDisks, BlockGeometry, DiskShape, dirty_region_of, place_of},
    frozen::restore::RestoreMark,
};

use super::{
    BlockSettings, DISKS_MAX, DiskExtent, DiskImage, frozen,
    image::DirtyPart,
    label::{ImageNotes, ImageUse, describe_foreign},
    overwritten::OverwrittenPieces,
    quarantine::{self, ImageQuarantine},
};
use crate::system::store::Store;

/// The result of looking for an image at its configured path.
struct FoundImage {
    image: Option<DiskImage>,
    /// Why the image is not the copy that this node's record describes. It is `None` if the image
    /// matches the record.
    foreign: Option<String>,
}

pub(super) struct ModuleDisks {
    images: Vec<DiskImage>,
    notes: ImageNotes,
    pub(super) overwritten: OverwrittenPieces,
}

impl ModuleDisks {
    /// Checks that the images can be used. If an image does not match this node's record, returns
    /// the reason.
    pub(super) fn inspect(settings: &BlockSettings) -> Result<Option<String>> {
        let disks = Self::none(settings)?;
        let mut foreign = Vec::new();
        for path in &settings.images {
            foreign.extend(disks.find(settings, path)?.foreign);
        }
        Ok((!foreign.is_empty()).then(|| foreign.join("; ")))
    }

    pub(super) fn to_serve(settings: &BlockSettings, generation: Generation) -> Result<Self> {
        let mut disks = Self::none(settings)?;
        for path in &settings.images {
            if let Some((RestoreMark::Unfinished, text)) = frozen::restore_mark(settings, path)? {
                bail!(text);
            }
            let FoundImage { image, foreign } = disks.find(settings, path)?;
            let Some(image) = image.filter(|image| image.size() > 0) else {
                bail!("there is no disk in {} yet: {}", path.display(), settings.how_to_make());
            };
            match foreign {
                Some(text) if !generation.is_forced() => bail!(text),
                foreign => disks.add(image, foreign)?,
            }
        }
        disks.notes.own_dirty_regions_begin()?;
        frozen::clear_restore_marks(settings)?;
        quarantine::end_duty(&settings.notes);
        Ok(disks)
    }

    /// Opens the images for the target role. A missing image is created empty, and later gets its
    /// size from the source.
    pub(super) fn to_follow(
        settings: &BlockSettings,
        generation: Generation,
        quarantine_as: Option<Generation>,
    ) -> Result<Self> {
        let mut disks = Self::none(settings)?;
        let quarantine = ImageQuarantine::new(settings, generation, quarantine_as);
        let mut due = Vec::new();
        for path in &settings.images {
            due.extend(disks.holds_unreplicated(settings, path, &quarantine)?.then_some(path));
        }
        quarantine.carry_out(&due)?;
        for path in &settings.images {
            let place = || path.display().to_string();
            let FoundImage { image, foreign } = disks.find(settings, path)?;
            let image = image.map_or_else(|| DiskImage::create(settings.system.open, path, 0), Ok);
            disks.add(image.with_context(place)?, foreign)?;
        }
        frozen::clear_restore_marks(settings)?;
        Ok(disks)
    }

    /// Returns whether a resync could destroy data in this image that the primary never had.
    fn holds_unreplicated(
        &self,
        settings: &BlockSettings,
        path: &Path,
        quarantine: &ImageQuarantine,
    ) -> Result<bool> {
        // Make these two tests before opening the image, because even a damaged image may have to
        // be quarantined.
        if self.notes.was_left_out(path)? || quarantine.is_due(path, false) {
            return Ok(path.try_exists()?);
        }
        let FoundImage { image, foreign } = self.find(settings, path)?;
        let Some(image) = image.filter(|image| image.size() > 0) else { return Ok(false) };
        let marked = image.marked();
        // An image that never had a peer needs no quarantine. It is unrelated to the primary's
        // disk, and `DiskImage::take_shape` stops a resync from overwriting an unrelated disk.
        let is_apart = marked.contains(&None)
            && self.notes.judge(path, Some(&image))? == CopyIdentity::Unlabelled;
        let has_changes = !marked.is_empty() && !is_apart && self.notes.has_own_dirty_regions();
        Ok(foreign.is_some() || quarantine.is_due(path, has_changes))
    }

    fn none(settings: &BlockSettings) -> Result<Self> {
        ensure!(settings.images.len() <= DISKS_MAX, "a module has at most {DISKS_MAX} disks");
        let notes = ImageNotes(Store::open(&settings.notes)?);
        notes.leave_out_others(&settings.images)?;
        let overwritten = OverwrittenPieces::new(settings.system.free_bytes);
        Ok(Self { images: Vec::new(), notes, overwritten })
    }

    fn find(&self, settings: &BlockSettings, path: &Path) -> Result<FoundImage> {
        let place = path.display();
        let restored = frozen::restore_mark(settings, path)?.map(|(_, text)| text);
        let image = match DiskImage::open(settings.system.open, path) {
            Ok(image) => Some(image),
            Err(error) => match error.kind() {
                io::ErrorKind::NotFound => None,
                io::ErrorKind::ResourceBusy => bail!("{place} is in use: stop the other program"),
                io::ErrorKind::InvalidData => {
                    bail!(
                        "{place}: {error}; move the file away, and this node will copy the \
                        other node's disk"
                    )
                }
                _ => bail!("{place}: {error}"),
            },
        };
        let mut foreign = describe_foreign(path, self.notes.judge(path, image.as_ref())?);
        if self.notes.was_left_out(path)? {
            let text =
                "was left out of the module for a time, so either node's copy may be the newer one";
            foreign = image.as_ref().map(|_| format!("{place} {text}"));
        }
        ensure!(
            foreign.is_none() || path.parent().is_some_and(Path::is_dir),
            "{place} and its folder are missing: mount the file system that holds them, or create \
             the folder again"
        );
        Ok(FoundImage { image, foreign: restored.or(foreign) })
    }

    fn add(&mut self, image: DiskImage, foreign: Option<String>) -> Result<()> {
        let labelled = foreign.map_or(Ok(()), |_| image.relabel());
        let labelled = labelled.and_then(|()| self.notes.renew(&image, ImageUse::InUse));
        labelled.with_context(|| image.path().display().to_string())?;
        self.images.push(image);
        Ok(())
    }

    pub(super) fn images(&self) -> &[DiskImage] {
        &self.images
    }

    pub(super) fn image(&self, disk: u8) -> &DiskImage {
        &self.images[usize::from(disk)]
    }

    pub(super) fn check_in_place(&self) -> io::Result<()> {
        self.images.iter().try_for_each(DiskImage::check_in_place)
    }

    pub(super) fn renew_labels(&self, state: ImageUse) -> io::Result<()> {
        // Check first, because writing a new label would make a replaced image look like the
        // original.
        self.check_in_place()?;
        self.images.iter().try_for_each(|image| self.notes.renew(image, state))
    }

    pub(super) fn dirty_regions_handed_over(&self) {
        self.notes.dirty_regions_handed_over();
    }

    pub(super) fn mark(&self, dirty_regions: &[DirtyRegionId]) -> io::Result<()> {
        self.images
            .iter()
            .zip(0..)
            .try_for_each(|(image, disk)| image.mark(parts(dirty_regions, disk)))
    }

    pub(super) fn unmark(&self, dirty_regions: &[DirtyRegionId]) -> io::Result<()> {
        self.images
            .iter()
            .zip(0..)
            .try_for_each(|(image, disk)| image.unmark(parts(dirty_regions, disk)))
    }
}

impl BlockDisks for ModuleDisks {
    fn geometry(&self) -> BlockGeometry {
        BlockGeometry::SERVER
    }

    fn shape(&self, disk: u8) -> Option<DiskShape> {
        self.images.get(usize::from(disk)).map(DiskImage::shape)
    }

    fn is_hole(&self, extent: DiskExtent) -> bool {
        self.image(extent.disk).is_hole(extent)
    }

    fn dirty_regions(&self) -> Vec<DirtyRegionId> {
        let of_disk = |(image, disk): (&DiskImage, u8)| {
            let dirty_region = move |part: DirtyPart| {
                part.map_or(DirtyRegionId::EVERYTHING, |at| dirty_region_of(disk, at))
            };
            image.marked().into_iter().map(dirty_region)
        };
        self.images.iter().zip(0..).flat_map(of_disk).collect()
    }
}

fn parts(dirty_regions: &[DirtyRegionId], disk: u8) -> impl Iterator<Item = DirtyPart> {
    dirty_regions.iter().filter_map(move |dirty_region| match place_of(*dirty_region) {
        _ if *dirty_region == DirtyRegionId::EVERYTHING => Some(None),
        (its, region) => (its == disk).then_some(Some(region)),
    })
}
