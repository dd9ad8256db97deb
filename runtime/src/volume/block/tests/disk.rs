//! Images in memory, on simulated disks that can lose power, fill up and delay writes.
//!
//! The real file holds only the number of its simulated disk, so that it can be renamed like an
//! image.

use std::{
    collections::BTreeMap,
    fs, io,
    path::Path,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use havre_core::{replication::label::LabelFileId, rng::Rng};

use crate::volume::block::{BLOCK_BYTES, HEADER_BYTES, ImageFile, image::lock};

static DISKS: Mutex<Vec<MemoryImage>> = Mutex::new(Vec::new());

type Blocks = BTreeMap<u64, Vec<u8>>;

#[derive(Clone, Default)]
pub(super) struct DiskState {
    pub(super) blocks: Blocks,
    pub(super) bytes: u64,
    /// The durable content of each block that has changed since the last flush.
    durable: BTreeMap<u64, Option<Vec<u8>>>,
    pub(super) is_off: bool,
    pub(super) is_full: bool,
    writes: u64,
    /// The number of calls to `is_hole`.
    pub(super) probes: u64,
}

#[derive(Clone)]
pub(super) struct MemoryImage(Arc<Mutex<DiskState>>, u64);

pub(super) fn open(path: &Path) -> io::Result<Box<dyn ImageFile>> {
    Ok(Box::new(MemoryImage::at(path)?))
}

impl MemoryImage {
    pub(super) fn at(path: &Path) -> io::Result<Self> {
        let mut disks = lock(&DISKS);
        let number = fs::read_to_string(path)?.parse().unwrap_or(disks.len());
        if number == disks.len() {
            fs::write(path, number.to_string())?;
            disks.push(Self(Arc::default(), number as u64));
        }
        Ok(disks[number].clone())
    }

    pub(super) fn state(&self) -> MutexGuard<'_, DiskState> {
        lock(&self.0)
    }

    /// Restores power. A random subset of the blocks that were not flushed is lost.
    pub(super) fn power_on(&self, rng: &mut Rng) {
        let mut state = self.state();
        state.is_off = false;
        for (at, old) in std::mem::take(&mut state.durable) {
            if rng.below(2) == 0 {
                state.replace(at, old);
            }
        }
    }

    /// Returns the virtual disk's non-zero blocks.
    pub(super) fn content(&self) -> Blocks {
        let mut blocks = self.state().blocks.clone();
        blocks.retain(|at, block| *at >= HEADER_BYTES && block.iter().any(|byte| *byte != 0));
        blocks
    }

    fn running(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        Some(self.state()).filter(|state| !state.is_off).ok_or_else(|| io::Error::other("no power"))
    }
}

impl DiskState {
    fn replace(&mut self, at: u64, block: Option<Vec<u8>>) -> Option<Vec<u8>> {
        match block {
            Some(block) => self.blocks.insert(at, block),
            None => self.blocks.remove(&at),
        }
    }

    fn change(&mut self, at: u64, block: Option<Vec<u8>>) {
        let old = self.replace(at, block);
        self.durable.entry(at).or_insert(old);
    }
}

fn places(offset: u64, memory: &[u8]) -> impl Iterator<Item = u64> + use<> {
    let all = offset as usize | memory.len() | memory.as_ptr().addr();
    assert!(all.is_multiple_of(BLOCK_BYTES), "unbuffered files need alignment");
    (offset..).step_by(BLOCK_BYTES)
}

impl ImageFile for MemoryImage {
    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let state = self.running()?;
        for (at, block) in places(offset, buffer).zip(buffer.chunks_mut(BLOCK_BYTES)) {
            block.copy_from_slice(state.blocks.get(&at).map_or(&[0; BLOCK_BYTES], Vec::as_slice));
        }
        Ok(())
    }

    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.state().writes += 1;
        // Delay every third write, so that later writes overtake it.
        if self.state().writes.is_multiple_of(3) {
            std::thread::sleep(Duration::from_millis(1));
        }
        let mut state = self.running()?;
        for (at, block) in places(offset, bytes).zip(bytes.chunks(BLOCK_BYTES)) {
            if state.is_full && !state.blocks.contains_key(&at) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            state.change(at, Some(block.to_vec()));
        }
        Ok(())
    }

    fn punch(&self, offset: u64, len: u64) -> io::Result<()> {
        let mut state = self.running()?;
        let present = Vec::from_iter(state.blocks.range(offset..offset + len).map(|(at, _)| *at));
        present.into_iter().for_each(|at| state.change(at, None));
        Ok(())
    }

    fn is_hole(&self, offset: u64, len: u64) -> bool {
        self.state().probes += 1;
        self.state().blocks.range(offset..offset + len).next().is_none()
    }

    fn flush(&self) -> io::Result<()> {
        self.running().map(|mut state| state.durable.clear())
    }

    fn bytes(&self) -> io::Result<u64> {
        self.running().map(|state| state.bytes)
    }

    fn extend_to(&self, bytes: u64) -> io::Result<()> {
        self.running().map(|mut state| state.bytes = bytes)
    }

    fn identity(&self) -> io::Result<LabelFileId> {
        Ok(LabelFileId::plain(self.1))
    }
}
