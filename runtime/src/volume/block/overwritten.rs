//! Keeps the [overwritten blocks](havre_replication::overwritten) of a virtual disk in a folder
//! next to its image.

use std::{
    fs::{self, File},
    io::{self, Seek as _, SeekFrom, Write as _},
    path::{Path, PathBuf},
    sync::Mutex,
};

use havre_core::replication::record::Location;
use havre_replication::{
    blocks::{BlockGeometry, REGION_BYTES},
    overwritten::{ArchiveFolder, EARLIER, LATEST, OverwrittenBlocks},
};

use super::{BlockBuffer, DiskExtent, DiskImage, image::lock};
use crate::system::store;

type FreeBytes = fn(&Path) -> Option<u64>;

struct ImageArchives<'a> {
    image: &'a Path,
    free_bytes: FreeBytes,
}

impl ImageArchives<'_> {
    fn latest(&self) -> io::Result<File> {
        File::options().write(true).open(self.place().join(LATEST))
    }

    fn create(&self) -> io::Result<File> {
        store::create_private_dir(&self.place())?;
        store::write_private(&self.place().join(LATEST), &[])?;
        self.place().ancestors().take(2).try_for_each(store::sync_dir)?;
        self.latest()
    }
}

impl ArchiveFolder for ImageArchives<'_> {
    fn free_bytes(&self) -> u64 {
        self.image.parent().and_then(self.free_bytes).unwrap_or(0)
    }

    fn latest_bytes(&self) -> io::Result<u64> {
        match fs::metadata(self.place().join(LATEST)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            found => Ok(found?.len()),
        }
    }

    fn rotate(&self) -> io::Result<()> {
        fs::rename(self.place().join(LATEST), self.place().join(EARLIER))
    }

    fn append(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut latest = if offset == 0 { self.create() } else { self.latest() }?;
        latest.set_len(offset + bytes.len() as u64)?;
        latest.seek(SeekFrom::Start(offset))?;
        latest.write_all(bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.latest()?.sync_all()
    }

    fn place(&self) -> PathBuf {
        folder_of(self.image)
    }
}

/// The blocks that the resyncs of one role have archived.
pub(super) struct OverwrittenPieces {
    blocks: Mutex<OverwrittenBlocks>,
    free_bytes: FreeBytes,
}

impl OverwrittenPieces {
    pub(super) fn new(free_bytes: FreeBytes) -> Self {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        Self { blocks: Mutex::new(OverwrittenBlocks::new(now)), free_bytes }
    }

    /// Durably archives the pieces of a region that differ, according to both nodes' `digests`.
    pub(super) fn keep(&self, image: &DiskImage, region: DiskExtent, digests: &[u8]) {
        let geometry = BlockGeometry::SERVER;
        let differing = geometry.differing(digests);
        if differing == 0 || image.is_hole(region) {
            return;
        }
        let mut buffer = BlockBuffer::new(geometry.piece_bytes);
        let offsets = (region.offset..region.end()).step_by(geometry.piece_bytes).enumerate();
        let pieces = offsets.filter(|(piece, _)| differing >> piece & 1 == 1).map(|(_, offset)| {
            let len = buffer.len().min((region.end() - offset) as usize);
            image.read(DiskExtent { offset, len: len as u32, ..region }, &mut buffer)?;
            Ok((offset, buffer[..len].to_vec()))
        });
        let name = image.path().file_name().unwrap_or_default().as_encoded_bytes();
        let folder = ImageArchives { image: image.path(), free_bytes: self.free_bytes };
        let (mut blocks, file) = (lock(&self.blocks), Location::new(region.disk, name));
        blocks.keep(&folder, (&file, region.offset / REGION_BYTES), pieces);
        blocks.sync(&folder);
    }
}

fn folder_of(image: &Path) -> PathBuf {
    image.with_added_extension("overwritten")
}

pub(super) fn delete_archives(image: &Path) {
    for name in [LATEST, EARLIER] {
        // An archive is usually missing.
        let _ = fs::remove_file(folder_of(image).join(name));
    }
}
