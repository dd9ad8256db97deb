//! A simulated disk that can lose or tear unflushed writes when the power fails.
//!
//! Each node has one [`SimDisk`], which offers two kinds of storage. *Blocks* hold a module's data.
//! They are 4 KiB each, and can be written, read and flushed. *Records* are small files that hold
//! the node's own durable state. They support write, fsync, rename and directory fsync (see
//! [`records`]).
//!
//! The disk has no timer of its own. [`SimDisk::submit`] accepts an operation and returns its
//! completion time, and the engine calls [`SimDisk::complete`] at that time. Between these two
//! calls the operation is *in flight*, and a power cut may lose, keep or tear it.
//!
//! A completed write is only in the cache. Reads see the write and it survives a process crash, but
//! a power cut may still lose, keep or tear it. Each write is affected independently, so writes can
//! reach the medium in any order. A write becomes durable only through a flush that was submitted
//! after the write completed.
//!
//! If a flush fails, the cached writes are marked as clean although they are not durable. Linux
//! does the same ("fsyncgate", 2018). The `turmoil` crate has its own disk model, but that model
//! cannot simulate such a flush. It also lacks misdirected writes, permanent corruption, flushes
//! that falsely report success, and power cuts during a write.

use std::collections::BTreeMap;

use crate::{
    chance::{Chance, DrawPurpose},
    pending::NumberedOperations,
    time::SimTime,
};

mod area;
pub mod block;
pub mod faults;
pub mod records;

use area::Area;
pub use block::Block;
pub use faults::{DiskArea, DiskError, DiskFaults, DiskHits, DiskTiming};
use records::Records;

/// The maximum number of completed writes that are waiting for a flush. Beyond this limit the
/// oldest writes become durable, as they would through the kernel's background writeback.
const UNSYNCED_MAX: usize = 4_096;

/// The factor from which a slowdown counts as extreme. When an extreme slowdown ends, the pending
/// operations complete immediately.
const CRAWL: u32 = 100_000;

/// Identifies an operation until it is completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DiskTicket(pub(crate) u64);

/// The number of a block. There are two ranges of up to 2^20 blocks each, starting at 0 and at
/// 2^32.
pub type BlockNumber = u64;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiskOp {
    /// Reads one block. A block that was never written reads as zeros.
    Read(BlockNumber),
    Write(BlockNumber, Block),
    /// Makes earlier block writes durable. It covers only the writes that had completed when the
    /// flush was submitted.
    Flush,
    /// Reads a file. The result is `None` if the file does not exist.
    ReadFile(String),
    /// Creates or replaces a file's content.
    WriteFile(String, Vec<u8>),
    /// Makes a file's content durable, but not its name.
    SyncFile(String),
    /// Atomically renames a file, replacing the target. The rename is durable only after
    /// [`DiskOp::SyncNames`].
    Rename(String, String),
    /// Removes a file. The removal is durable only after [`DiskOp::SyncNames`].
    RemoveFile(String),
    /// Makes creations, renames and removals durable.
    SyncNames,
    /// Tests this area by writing and syncing a scratch file. The probe changes nothing else.
    Probe(DiskArea),
}

/// The result of a disk operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiskDone {
    /// The operation succeeded.
    Ok,
    /// The block that was read.
    Block(Block),
    /// The file that was read.
    File(Option<Vec<u8>>),
    /// The operation failed. A failed write may still have changed some sectors.
    Failed(DiskError),
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct InFlight {
    op: DiskOp,
    /// For a flush: the number of the last completed write that the flush covers.
    covers: u64,
    outcome: Option<DiskError>,
    /// Whether the operation began while the disk was slow. The operation then stays slow even
    /// after the fault ends, unless the slowdown was at least [`CRAWL`].
    is_slow: bool,
}

/// A completed write that is not durable yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Unsynced {
    number: u64,
    block: BlockNumber,
    content: Block,
    /// Set if a flush covered this write, but failed or falsely reported success. No later flush
    /// makes the write durable.
    forgotten: bool,
}

/// What a power cut did to writes that were not durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PowerCutResult {
    /// The number of writes that did not reach the medium at all.
    pub lost: u32,
    /// The number of writes that reached the medium completely.
    pub kept: u32,
    /// The number of writes that reached the medium only in part.
    pub torn: u32,
    /// How many of the lost, kept and torn writes were still in flight.
    pub in_flight: u32,
}

#[derive(Debug, Clone)]
pub struct SimDisk {
    timing: DiskTiming,
    /// The active faults. The plan changes them while the simulation runs.
    pub faults: DiskFaults,
    /// The number of operations that faults have affected so far.
    pub hits: DiskHits,
    latency: Chance,
    chance: Chance,
    fate: Chance,
    durable: Area<Block>,
    cached: Area<Block>,
    unsynced: Vec<Unsynced>,
    in_flight: NumberedOperations<InFlight>,
    /// For each block, the completion time of its latest operation. This keeps the operations on
    /// one block in order.
    busy_until: Area<SimTime>,
    records: Records,
    /// The contents of the data blocks at the last backup.
    backup: Vec<Block>,
    /// Whether the state directory has hung since the backup. If so, there may be no record that is
    /// newer than the backup.
    state_has_hung: bool,
    backed_up_at: SimTime,
    data_written_at: SimTime,
    /// The state of the whole disk at the last snapshot.
    snapshot: Option<Box<Self>>,
    /// The operations that would have completed by now if the disk were not hanging.
    hung: Vec<DiskTicket>,
    submitted: u64,
    completed_writes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Submitted {
    /// The ticket to pass to [`SimDisk::complete`].
    pub ticket: DiskTicket,
    pub ready: SimTime,
}

impl SimDisk {
    /// Creates an empty disk. `which` must be different for each disk of a simulation.
    pub fn new(seed: u64, which: u64, timing: DiskTiming) -> Self {
        Self {
            timing,
            faults: DiskFaults::default(),
            hits: DiskHits::default(),
            latency: Chance::new(seed, DrawPurpose::DiskLatency, which),
            chance: Chance::new(seed, DrawPurpose::DiskFault, which),
            fate: Chance::new(seed, DrawPurpose::DiskFate, which),
            durable: Area::default(),
            cached: Area::default(),
            unsynced: Vec::new(),
            in_flight: NumberedOperations::default(),
            busy_until: Area::default(),
            records: Records::default(),
            backup: Vec::new(),
            state_has_hung: false,
            backed_up_at: SimTime::default(),
            data_written_at: SimTime::default(),
            snapshot: None,
            hung: Vec::new(),
            submitted: 0,
            completed_writes: 0,
        }
    }

    pub fn submit(&mut self, now: SimTime, op: DiskOp) -> Submitted {
        self.submitted += 1;
        let number = self.submitted;
        let ticket = DiskTicket(number);
        let mut ready = now.plus_micros(self.duration_us(number, &op));
        if let DiskOp::Write(block, _) | DiskOp::Read(block) = &op {
            let busy = self.busy_until.at(*block);
            ready = ready.max(*busy);
            *busy = ready;
        }
        if matches!(op, DiskOp::Write(block, _) if block < crate::volume::INTENT_LOG) {
            self.data_written_at = now;
        }
        let outcome = self.faults.of(&op).draw(self.chance, number, &op, &mut self.hits);
        let (covers, is_slow) = (self.completed_writes, self.faults.of(&op).slowdown > 1);
        self.in_flight.insert(number, InFlight { op, covers, outcome, is_slow });
        Submitted { ticket, ready }
    }

    /// Returns the number of operations submitted so far.
    pub const fn submitted(&self) -> u64 {
        self.submitted
    }

    /// Replaces the active faults. Returns, in order, the operations that the caller must complete
    /// now: those that hung, and those that an extremely slow disk would have delayed for minutes.
    pub fn set_faults(&mut self, faults: DiskFaults) -> Vec<DiskTicket> {
        let before = std::mem::replace(&mut self.faults, faults);
        self.state_has_hung |= faults.state_hangs();
        if before.slowdown < CRAWL {
            return std::mem::take(&mut self.hung);
        }
        self.busy_until.clear();
        self.in_flight.numbers().map(DiskTicket).collect()
    }

    /// Completes an operation. Returns `None` if the disk hangs, or if a crash or a power cut has
    /// already ended the operation.
    pub fn complete(&mut self, ticket: DiskTicket) -> Option<DiskDone> {
        if self.faults.hangs && self.faults.of(&self.in_flight.get(ticket.0)?.op).hangs {
            self.hung.push(ticket);
            return None;
        }
        let InFlight { op, covers, outcome, .. } = self.in_flight.remove(ticket.0)?;
        if let Some(error) = outcome {
            self.fail(ticket, &op, covers, error);
            return Some(DiskDone::Failed(error));
        }
        Some(match op {
            DiskOp::Read(block) => DiskDone::Block(self.peek(block)),
            DiskOp::Write(block, content) => {
                self.write(ticket, block, content);
                DiskDone::Ok
            }
            DiskOp::Flush => {
                self.flush(covers);
                DiskDone::Ok
            }
            op => self.records.perform(op, self.faults.lying_flush),
        })
    }

    /// Simulates a crash of the process that uses the disk. Completed writes stay in the cache.
    /// Each write in flight is either performed or dropped, at random.
    pub fn process_crash(&mut self) {
        for (number, InFlight { op, outcome, .. }) in self.in_flight.drain() {
            if outcome.is_some() || self.fate.bits(number) & 1 == 0 {
                continue;
            }
            match op {
                DiskOp::Write(block, content) => self.write(DiskTicket(number), block, content),
                DiskOp::WriteFile(..) | DiskOp::Rename(..) | DiskOp::RemoveFile(..) => {
                    self.records.perform(op, false);
                }
                _ => {}
            }
        }
        self.busy_until.clear();
    }

    /// Makes the current file names of the records durable. A daemon or witness does this before it
    /// reads its records.
    pub fn settle_records(&mut self) {
        self.records.perform(DiskOp::SyncNames, self.faults.lying_flush);
    }

    /// Writes a file at once, and durably.
    pub fn put_file(&mut self, name: String, bytes: Vec<u8>) {
        for op in
            [DiskOp::WriteFile(name.clone(), bytes), DiskOp::SyncFile(name), DiskOp::SyncNames]
        {
            self.records.perform(op, false);
        }
    }

    /// Removes files at once, and durably.
    pub fn remove_files(&mut self, names: impl IntoIterator<Item = String>) {
        for op in names.into_iter().map(DiskOp::RemoveFile).chain([DiskOp::SyncNames]) {
            self.records.perform(op, false);
        }
    }

    /// Simulates a power cut. Each write that is not durable is lost, kept or torn, independently
    /// of the other writes.
    pub fn power_cut(&mut self) -> PowerCutResult {
        let mut cut = PowerCutResult::default();
        let mut fates: Vec<Unsynced> = std::mem::take(&mut self.unsynced);
        for (number, InFlight { op, outcome, .. }) in self.in_flight.drain() {
            if outcome.is_some() {
                continue;
            }
            match op {
                DiskOp::Write(block, content) => {
                    cut.in_flight += 1;
                    fates.push(Unsynced { number, block, content, forgotten: false });
                }
                op => self.records.interrupt(op, self.fate, number),
            }
        }
        for Unsynced { number, block, content, .. } in fates {
            let medium = self.durable.at(block);
            match self.fate.below(number, 3) {
                0 => cut.lost += 1,
                1 => {
                    *medium = content;
                    cut.kept += 1;
                }
                _ => {
                    *medium = medium.torn_by(content, self.fate.child(number).bits(0));
                    cut.torn += 1;
                }
            }
        }
        self.cached.clone_from(&self.durable);
        self.records.power_cut(self.fate, self.submitted);
        self.busy_until.clear();
        self.hits.lost_at_cut += u64::from(cut.lost + cut.torn);
        cut
    }

    /// Replaces the whole disk with an empty disk.
    pub fn replace(&mut self) {
        self.durable.clear();
        self.cached.clear();
        self.unsynced.clear();
        self.in_flight = NumberedOperations::default();
        self.busy_until.clear();
        self.records = Records::default();
    }

    /// Backs up the durable data blocks. This models a snapshot of the data disk, taken while the
    /// machine runs.
    pub fn back_up(&mut self, now: SimTime) {
        self.backed_up_at = now;
        self.backup = self.durable.first().to_vec();
        self.state_has_hung = self.faults.state_hangs();
    }

    /// Replaces the data with the backup, or erases the data if `from_backup` is `false`. The
    /// records and the write-intent log stay unchanged.
    ///
    /// Does nothing if the node's records would not reveal that the backup was restored, because
    /// Havre gives no guarantee in that case.
    pub fn put_back(&mut self, from_backup: bool) {
        // Each copy of the data has a label, in the last block of the data range. The node stores
        // the label that it expects in the last block of the second range. Both hold an edition
        // number, which increases at least every 5 s while the data change. The node detects a
        // restored backup only if the backup's edition is older than expected.
        let edition = |blocks: &[Block]| blocks.last().map(|block| block.0[0]);
        let has_noted_label = edition(&self.backup) >= edition(self.durable.second());
        let is_of_last_seconds = self.data_written_at <= self.backed_up_at.plus_micros(5_000_000);
        if from_backup && has_noted_label && (self.state_has_hung || is_of_last_seconds) {
            return;
        }
        let data = if from_backup { self.backup.clone() } else { Vec::new() };
        self.durable.replace_first(data.clone());
        self.cached.replace_first(data);
    }

    /// Takes a snapshot of the whole disk. This models a hypervisor's snapshot of a running machine
    /// that does not include the machine's memory.
    pub fn take_snapshot(&mut self) {
        self.snapshot = None;
        let mut image = self.clone();
        image.power_cut();
        self.snapshot = Some(Box::new(image));
    }

    /// Restores the data and the records from the snapshot, if there is one.
    pub fn revert(&mut self) {
        let Some(image) = self.snapshot.as_deref() else { return };
        self.durable.clone_from(&image.durable);
        self.cached.clone_from(&image.durable);
        self.records.clone_from(&image.records);
    }

    /// Returns the content that a read of this block would see now.
    pub fn peek(&self, block: BlockNumber) -> Block {
        self.cached.get(block)
    }

    /// Returns the content that this block would have if every unsynced write were lost.
    pub fn durable(&self, block: BlockNumber) -> Block {
        self.durable.get(block)
    }

    /// Returns the content that a read of this file would see now.
    pub fn peek_file(&self, name: &str) -> Option<&[u8]> {
        self.records.peek(name)
    }

    /// Returns whether an operation in flight is a storage probe, which changes no data.
    pub fn is_probe(&self, ticket: DiskTicket) -> bool {
        self.in_flight.get(ticket.0).is_some_and(|flight| matches!(flight.op, DiskOp::Probe(_)))
    }

    /// Returns whether any operation in flight began while the disk was slow.
    pub fn lags(&self) -> bool {
        self.in_flight.values().any(|flight| flight.is_slow)
    }

    /// Returns the number of block writes in flight.
    pub fn writes_in_flight(&self) -> usize {
        self.in_flight.values().filter(|f| matches!(f.op, DiskOp::Write(..))).count()
    }

    /// Permanently corrupts a block on the medium and in the cache. The caller must ensure that
    /// another good copy of the block exists.
    pub fn rot(&mut self, block: BlockNumber, which: u64) {
        let spoiled = self.peek(block).rotten(which);
        *self.durable.at(block) = spoiled;
        *self.cached.at(block) = spoiled;
        self.hits.rotten += 1;
    }

    /// Permanently corrupts a file's content. Returns `false` if the file is missing or empty.
    pub fn rot_file(&mut self, name: &str, which: u64) -> bool {
        let hit = self.records.rot(name, which);
        self.hits.rotten += u64::from(hit);
        hit
    }

    fn duration_us(&self, number: u64, op: &DiskOp) -> u64 {
        let (low, high) = match op {
            DiskOp::Read(_) | DiskOp::ReadFile(_) => self.timing.read_us,
            DiskOp::Write(..)
            | DiskOp::WriteFile(..)
            | DiskOp::Rename(..)
            | DiskOp::RemoveFile(..) => self.timing.write_us,
            DiskOp::Flush | DiskOp::SyncFile(_) | DiskOp::SyncNames | DiskOp::Probe(_) => {
                self.timing.flush_us
            }
        };
        let spent = self.latency.between(number, low, high).max(1);
        spent.saturating_mul(u64::from(self.faults.of(op).slowdown.max(1)))
    }

    fn write(&mut self, ticket: DiskTicket, block: BlockNumber, content: Block) {
        let mut target = block;
        if self.chance.child(ticket.0).hits(1, self.faults.misdirect_ppm) {
            // Misdirect the write to the neighbouring block. The intended block silently keeps its
            // old content.
            target = block ^ 1;
            self.hits.misdirected += 1;
        }
        self.completed_writes += 1;
        let number = self.completed_writes;
        *self.cached.at(target) = content;
        self.unsynced.push(Unsynced { number, block: target, content, forgotten: false });
        if self.unsynced.len() > UNSYNCED_MAX {
            let oldest = self.unsynced.remove(0);
            if !oldest.forgotten {
                *self.durable.at(oldest.block) = oldest.content;
            }
        }
    }

    fn flush(&mut self, covers: u64) {
        if self.faults.lying_flush {
            self.hits.lied += 1;
            self.forget(covers);
            return;
        }
        for write in self.unsynced.iter().filter(|w| w.number <= covers && !w.forgotten) {
            *self.durable.at(write.block) = write.content;
        }
        if !self.unsynced.iter().any(|write| write.forgotten) {
            self.unsynced.retain(|write| write.number > covers);
            return;
        }
        let mut newest = BTreeMap::new();
        for write in self.unsynced.iter().filter(|w| w.number <= covers && !w.forgotten) {
            newest.insert(write.block, write.number);
        }
        // A write that an earlier flush missed (`forgotten`) stays in `unsynced` until a later
        // write to the same block is durable.
        self.unsynced.retain(|write| newest.get(&write.block).is_none_or(|n| write.number > *n));
    }

    fn forget(&mut self, covers: u64) {
        for write in &mut self.unsynced {
            write.forgotten |= write.number <= covers;
        }
    }

    fn fail(&mut self, ticket: DiskTicket, op: &DiskOp, covers: u64, error: DiskError) {
        match op {
            // A write that failed with EIO may have reached some sectors.
            DiskOp::Write(block, content) if error == DiskError::Io => {
                let torn = self.peek(*block).torn_by(*content, self.fate.child(ticket.0).bits(1));
                self.write(ticket, *block, torn);
            }
            DiskOp::Flush => self.forget(covers),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
