//! Writes numbered blocks to a virtual disk and records which of them the disk acknowledged as
//! durable.
//!
//! In each round, a test calls `check` on the new primary, runs `write` in a thread, calls
//! `wait_for_more`, and then cuts the power.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};

use havre_core::rng::mix;
use havre_runtime::{iscsi::IscsiInitiator, volume::block::BLOCK_BYTES};

use crate::fs_support::wait_for;

/// The number of offsets that are written. They are spread evenly over a disk of at least 4 MiB.
const PLACES: u64 = 1024;
const BLOCK: u64 = BLOCK_BYTES as u64;

#[derive(Default)]
pub(crate) struct BlockLedger {
    last: AtomicU64,
    acknowledged: AtomicU64,
    /// For each offset, the number of the last block that was acknowledged as durable.
    safe: Mutex<BTreeMap<u64, u64>>,
}

fn offset_of(number: u64, disk: &IscsiInitiator) -> u64 {
    mix(number) % PLACES * (disk.size() / BLOCK / PLACES) * BLOCK
}

fn block_of(number: u64) -> Vec<u8> {
    number.to_le_bytes().repeat(BLOCK_BYTES / 8)
}

impl BlockLedger {
    /// Writes blocks until the disk fails. It alternates between two ways to make a block durable:
    /// a FUA (force unit access) write, and plain writes followed by a flush. Only one thread may
    /// call this at a time.
    pub(crate) fn write(&self, mut disk: IscsiInitiator) -> io::Result<()> {
        loop {
            let first = self.last.fetch_add(3, SeqCst) + 1;
            disk.write_through(offset_of(first, &disk), &block_of(first))?;
            self.note(first, &disk);
            let others = [first + 1, first + 2];
            for number in others {
                disk.write(offset_of(number, &disk), &block_of(number))?;
            }
            disk.flush()?;
            others.into_iter().for_each(|number| self.note(number, &disk));
        }
    }

    fn note(&self, number: u64, disk: &IscsiInitiator) {
        self.safe.lock().expect("no panic").insert(offset_of(number, disk), number);
        self.acknowledged.fetch_add(1, SeqCst);
    }

    /// Returns a ledger of the blocks that have been acknowledged so far.
    pub(crate) fn fork(&self) -> Self {
        Self { safe: Mutex::new(self.safe.lock().expect("no panic").clone()), ..Self::default() }
    }

    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged.load(SeqCst)
    }

    #[track_caller]
    pub(crate) fn wait_for_more(&self, count: u64) {
        let enough = self.acknowledged() + count;
        wait_for("acknowledged writes", || self.acknowledged() >= enough);
    }

    /// Checks that each offset holds its last durable block, or a later block that was written to
    /// that offset.
    #[track_caller]
    pub(crate) fn check(&self, disk: &mut IscsiInitiator) {
        let mut block = [0; BLOCK_BYTES];
        for (offset, safe) in self.safe.lock().expect("no panic").iter() {
            disk.read(*offset, &mut block).expect("the disk can be read");
            let found = u64::from_le_bytes(*block.first_chunk().expect("eight bytes"));
            assert!(found >= *safe, "write {safe} is lost: {found} is at {offset}");
            assert!(offset_of(found, disk) == *offset && block_of(found) == block, "at {offset}");
        }
    }
}
