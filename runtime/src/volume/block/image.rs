//! The image file of one virtual disk. It holds a label that identifies this copy, a bitmap of
//! dirty regions (which may differ from the peer's copy), and the disk's data.
//!
//! ```text
//! 0      "havre-disk 1\n\0\0\0", size, origin, copy, edition (u64 LE), BLAKE3 of those 48 bytes
//! 4 KiB  one bit for the whole disk, then one for each region, lowest bit first; 0 means dirty
//! 1 MiB  the disk
//! ```
//! The label's *edition* is a counter that reveals an image restored from a backup. A torn write
//! does no harm, because the label fits in one sector and the bits are independent of each other. A
//! lost sector reads as zeros, so its regions count as dirty. The header has no holes, so regions
//! can be marked as dirty even when the file system is full.

use std::{
    fs, io,
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use havre_core::replication::{
    label::{CopyLabel, LabelFileId},
    source::ENUMERATE_MAX,
};
use havre_replication::blocks::{DiskShape, HEADER_BYTES, REGION_BYTES};

use super::{BLOCK_BYTES, BlockBuffer, DiskExtent, ImageFile, ImageOpener};
use crate::{network::cluster::random, system::store};

pub const DISK_BYTES_MAX: u64 = 16 << 40;
const MAGIC: &[u8; 16] = b"havre-disk 1\n\0\0\0";
const LABEL_BYTES: usize = 48;
const BITMAP_AT: u64 = BLOCK_BYTES as u64;
const BITMAP_BYTES: usize = (DISK_BYTES_MAX / REGION_BYTES / 8) as usize + BLOCK_BYTES;

/// A region number, or `None` for the whole disk.
pub(super) type DirtyPart = Option<u64>;

pub struct DiskImage {
    path: PathBuf,
    file: Box<dyn ImageFile>,
    size: AtomicU64,
    origin: AtomicU64,
    /// Whether a flush has failed. The operating system reports lost data to only one flush, so
    /// later flushes would seem to succeed. The lock is held during each flush. This keeps a
    /// concurrent flush from succeeding before the failure is recorded.
    flush_failed: Mutex<bool>,
    label: Mutex<(CopyLabel, BlockBuffer)>,
    dirty_regions: Mutex<BlockBuffer>,
}

impl DiskImage {
    /// Creates the image of a zero-filled disk, and marks the whole disk as dirty. After a power
    /// cut, the image is either complete or absent.
    pub fn create(open: ImageOpener, path: &Path, size: u64) -> io::Result<Self> {
        let folder = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
        store::create_private_dir(folder)?;
        let draft = path.with_extension("new");
        store::write_private(&draft, &[])?;
        let made = Self::format(open, &draft, size).and_then(|()| match path.try_exists()? {
            true => Err(io::ErrorKind::AlreadyExists.into()),
            false => fs::rename(&draft, path),
        });
        made.inspect_err(|_| drop(fs::remove_file(&draft)))?;
        folder.ancestors().take(2).try_for_each(store::sync_dir)?;
        Self::open(open, path)
    }

    fn format(open: ImageOpener, path: &Path, size: u64) -> io::Result<()> {
        let image = Self::blank(path, open(path)?);
        image.file.extend_to(HEADER_BYTES)?;
        image.file.write(&lock(&image.dirty_regions), BITMAP_AT)?;
        image.origin.store(random_id()?, Ordering::SeqCst);
        image.grow(size)?;
        image.relabel()
    }

    fn blank(path: &Path, file: Box<dyn ImageFile>) -> Self {
        Self {
            path: path.to_owned(),
            file,
            size: AtomicU64::new(0),
            origin: AtomicU64::new(0),
            flush_failed: Mutex::new(false),
            label: Mutex::new((CopyLabel { copy: 0, edition: 0 }, BlockBuffer::new(BLOCK_BYTES))),
            dirty_regions: Mutex::new(BlockBuffer::new(BITMAP_BYTES)),
        }
    }

    /// Opens an image. Fails with [`io::ErrorKind::InvalidData`] if the file is not an image or is
    /// truncated.
    pub fn open(open: ImageOpener, path: &Path) -> io::Result<Self> {
        let image = Self::blank(path, open(path)?);
        let invalid = |text: &str| io::Error::new(io::ErrorKind::InvalidData, text);
        let foreign = || invalid("the file is not a Havre disk image, or its header is damaged");
        let present = image.file.bytes()?.checked_sub(HEADER_BYTES).ok_or_else(foreign)?;
        let size = {
            let (label, block) = &mut *lock(&image.label);
            image.file.read(block, 0)?;
            let [size, origin, copy, edition] = numbers_of(block).ok_or_else(foreign)?;
            image.origin.store(origin, Ordering::SeqCst);
            *label = CopyLabel { copy, edition };
            size
        };
        if size > present.min(DISK_BYTES_MAX) {
            return Err(invalid(&format!(
                "the file is cut short: it holds {present} of the disk's {size} bytes"
            )));
        }
        image.size.store(size, Ordering::SeqCst);
        image.file.read(&mut lock(&image.dirty_regions), BITMAP_AT)?;
        // The data that was just read may not be durable yet, because the daemon that wrote it may
        // have been killed.
        image.flush()?;
        Ok(image)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the size of the disk in bytes. It is 0 for a secondary's image that has never been
    /// synchronised with its primary.
    pub fn size(&self) -> u64 {
        self.size.load(Ordering::SeqCst)
    }

    /// Enlarges the disk and marks its last region as dirty. The peer learns the new size when that
    /// region is compared.
    pub fn enlarge(&self, size: u64) -> io::Result<()> {
        self.mark([Some(size.clamp(1, DISK_BYTES_MAX).div_ceil(REGION_BYTES) - 1)])?;
        self.grow(size)
    }

    pub(super) fn shape(&self) -> DiskShape {
        DiskShape { size: self.size(), origin: self.origin.load(Ordering::SeqCst) }
    }

    /// Adopts the origin and size of the primary's disk. Fails if that would overwrite an unrelated
    /// disk or shrink this disk.
    pub(super) fn take_shape(&self, primary: DiskShape) -> io::Result<()> {
        if self.size() == 0 {
            self.origin.store(primary.origin, Ordering::SeqCst);
        }
        let [here, there] = [self.size(), primary.size].map(|bytes| bytes.div_ceil(1 << 20));
        if self.shape().origin != primary.origin {
            return Err(io::Error::other(
                "this disk and the primary's disk were created separately, so this disk is not \
                 overwritten: move away the image that you do not want",
            ));
        }
        if self.size() > primary.size {
            return Err(io::Error::other(format!(
                "this disk has {here} MiB but the primary's disk has {there} MiB, and a disk is \
                 never shrunk: move this image away, or run `havre volume grow --size {here}M` \
                 on the primary"
            )));
        }
        self.grow(primary.size)
    }

    /// Grows the disk to `size`. Does nothing if the disk is already at least that large.
    fn grow(&self, size: u64) -> io::Result<()> {
        let (label, block) = &mut *lock(&self.label);
        if size > DISK_BYTES_MAX || !size.is_multiple_of(BLOCK_BYTES as u64) {
            return Err(io::Error::other(format!("a disk cannot have {size} bytes")));
        }
        if size > self.size() {
            self.file.extend_to(HEADER_BYTES + size).map_err(|error| match error.kind() {
                io::ErrorKind::FileTooLarge => io::Error::other(
                    "the file system does not allow a file that large: choose a smaller --size",
                ),
                _ => error,
            })?;
            self.flush()?;
            self.write_label(block, size, *label)?;
            self.size.store(size, Ordering::SeqCst);
        }
        Ok(())
    }

    pub(super) fn label(&self) -> CopyLabel {
        lock(&self.label).0
    }

    pub(super) fn identity(&self) -> io::Result<LabelFileId> {
        self.file.identity()
    }

    /// Gives the image a new copy identity and marks the whole disk as dirty.
    pub(super) fn relabel(&self) -> io::Result<()> {
        self.mark([None])?;
        lock(&self.label).0.copy = random_id()?;
        self.next_edition().map(drop)
    }

    /// Fails if another process has removed the file or copied another file over it.
    pub(super) fn check_in_place(&self) -> io::Result<()> {
        let (label, block) = &mut *lock(&self.label);
        self.file.read(block, 0)?;
        let is_ours = numbers_of(block).is_some_and(|all| all[2..] == [label.copy, label.edition]);
        if is_ours && self.file.is_at(&self.path) {
            return Ok(());
        }
        let place = self.path.display();
        Err(io::Error::other(format!("{place} was removed or replaced while it was in use")))
    }

    pub(super) fn next_edition(&self) -> io::Result<CopyLabel> {
        let (label, block) = &mut *lock(&self.label);
        let next = CopyLabel { edition: label.edition + 1, ..*label };
        self.write_label(block, self.size(), next)?;
        *label = next;
        Ok(next)
    }

    fn write_label(&self, block: &mut [u8], size: u64, label: CopyLabel) -> io::Result<()> {
        let numbers = [size, self.shape().origin, label.copy, label.edition].map(u64::to_le_bytes);
        let (text, rest) = block.split_at_mut(LABEL_BYTES);
        text[..MAGIC.len()].copy_from_slice(MAGIC);
        text[MAGIC.len()..].copy_from_slice(numbers.as_flattened());
        rest[..blake3::OUT_LEN].copy_from_slice(blake3::hash(text).as_bytes());
        self.file.write(block, 0)?;
        self.flush()
    }

    pub(super) fn marked(&self) -> Vec<DirtyPart> {
        let bitmap: &[u8] = &lock(&self.dirty_regions);
        let bits = 0..=self.size().div_ceil(REGION_BYTES);
        let marked = bits.filter(|bit| bitmap[*bit as usize / 8] & 1 << (bit % 8) == 0);
        marked.map(|bit| bit.checked_sub(1)).collect()
    }

    /// Marks parts of the disk as dirty. The change is durable when this returns.
    pub(super) fn mark(&self, parts: impl IntoIterator<Item = DirtyPart>) -> io::Result<()> {
        if self.change_dirty_regions(parts, |byte, bit| byte & !bit)? {
            self.flush()
        } else {
            Ok(())
        }
    }

    /// Marks parts of the disk as clean. The change becomes durable with the next flush.
    pub(super) fn unmark(&self, parts: impl IntoIterator<Item = DirtyPart>) -> io::Result<()> {
        self.change_dirty_regions(parts, |byte, bit| byte | bit).map(drop)
    }

    /// Updates the bits of `parts` and writes the changed blocks of the bitmap. Returns `false` if
    /// `parts` is empty.
    fn change_dirty_regions(
        &self,
        parts: impl IntoIterator<Item = DirtyPart>,
        change: fn(u8, u8) -> u8,
    ) -> io::Result<bool> {
        let mut bitmap = lock(&self.dirty_regions);
        let mut changed = [false; BITMAP_BYTES / BLOCK_BYTES];
        for part in parts {
            let bit = part.map_or(0, |region| region as usize + 1);
            bitmap[bit / 8] = change(bitmap[bit / 8], 1 << (bit % 8));
            changed[bit / 8 / BLOCK_BYTES] = true;
        }
        for (index, block) in bitmap.chunks(BLOCK_BYTES).enumerate() {
            if changed[index] {
                self.file.write(block, BITMAP_AT + (index * BLOCK_BYTES) as u64)?;
            }
        }
        Ok(changed.contains(&true))
    }

    pub(super) fn read(&self, extent: DiskExtent, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read(&mut buffer[..extent.len as usize], self.position(extent)?)
    }

    pub(super) fn write(&self, extent: DiskExtent, buffer: &[u8]) -> io::Result<()> {
        self.file.write(&buffer[..extent.len as usize], self.position(extent)?)
    }

    pub(super) fn zero(&self, extent: DiskExtent, scratch: &mut [u8]) -> io::Result<()> {
        let (start, len) = (self.position(extent)?, extent.len as usize);
        match self.file.punch(start, len as u64) {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => scratch.fill(0),
            done => return done,
        }
        (0..len).step_by(scratch.len()).try_for_each(|done| {
            self.file.write(&scratch[..scratch.len().min(len - done)], start + done as u64)
        })
    }

    pub(super) fn is_hole(&self, extent: DiskExtent) -> bool {
        self.position(extent).is_ok_and(|start| self.file.is_hole(start, extent.len.into()))
    }

    /// Returns the regions that may hold data, starting at `first`. The list has at most
    /// [`ENUMERATE_MAX`] entries.
    pub(super) fn regions_with_data(&self, first: u64) -> Vec<u64> {
        let mut found = Vec::new();
        self.find_data(first..self.size().div_ceil(REGION_BYTES), &mut found);
        found
    }

    /// Skips the hole that begins at `offset`, and returns the offset at which data may continue.
    /// Returns `u64::MAX` if the hole reaches the end of the disk.
    pub(super) fn next_data(&self, offset: u64) -> u64 {
        let (mut end, mut step) = (offset, REGION_BYTES);
        while step >= REGION_BYTES && end < self.size() {
            let len = step.min(self.size() - end);
            if self.file.is_hole(HEADER_BYTES + end, len) {
                (end, step) = (end + len, step * 2);
            } else {
                step /= 2;
            }
        }
        if end < self.size() { end } else { u64::MAX }
    }

    fn find_data(&self, Range { start, end }: Range<u64>, found: &mut Vec<u64>) {
        if start >= end || found.len() == ENUMERATE_MAX {
            return;
        }
        let len = (end * REGION_BYTES).min(self.size()) - start * REGION_BYTES;
        match start.midpoint(end) {
            _ if self.file.is_hole(HEADER_BYTES + start * REGION_BYTES, len) => {}
            middle if middle == start => found.push(start),
            middle => {
                self.find_data(start..middle, found);
                self.find_data(middle..end, found);
            }
        }
    }

    pub(super) fn flush(&self) -> io::Result<()> {
        let mut failed = lock(&self.flush_failed);
        self.file.flush().inspect_err(|_| *failed = true)?;
        match *failed {
            true => Err(io::Error::other("an earlier flush failed: check the drive")),
            false => Ok(()),
        }
    }

    fn position(&self, extent: DiskExtent) -> io::Result<u64> {
        if extent.end() > self.size() {
            return Err(io::Error::other("a change lies beyond the end of this disk"));
        }
        Ok(HEADER_BYTES + extent.offset)
    }
}

fn random_id() -> io::Result<u64> {
    Ok(u64::from_le_bytes(random().map_err(io::Error::other)?) | 1)
}

/// Parses a label into size, origin, copy and edition. Returns `None` if the label is damaged.
fn numbers_of(block: &[u8]) -> Option<[u64; 4]> {
    let (text, rest) = block.split_at(LABEL_BYTES);
    let numbers: [[u8; 8]; 4] = text.strip_prefix(MAGIC)?.as_chunks().0.try_into().ok()?;
    rest.starts_with(blake3::hash(text).as_bytes()).then(|| numbers.map(u64::from_le_bytes))
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().expect("no thread of a volume panics")
}
