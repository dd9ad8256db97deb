//! Stores the table of nodes (FUSE inodes) and their names in a memory file. The descriptor store
//! keeps that file while the daemon restarts.
//!
//! Each node or name occupies a slot of one or more 64-byte units. A tag marks the slot as used.
//! The unit with the tag is written last, and a kill cannot interrupt the write of one unit. A
//! later daemon therefore never reads a half-written slot. The last change may be missing, but the
//! kernel resends the request that caused it.
//!
//! | field | in a node slot | in a name slot |
//! |---|---|---|
//! | tag, u8 (0 if the slot is free) | 1 | 2 |
//! | u8 | number of units | number of units |
//! | u16 | length of the last field | length of the last field |
//! | u32 | file type | 0 |
//! | u64 | node number | parent's node number |
//! | u64 | lookup count | child's node number |
//! | u64 | file ID | 0 |
//! | bytes | generation (u32), was read through the cache (u8) | name |
//!
//! A slot with tag 3 holds data that wait for disk space. Its numbers are the offset in the file, 0
//! and the file ID.
//!
//! The name of the memory file shows whether the mount is from release 0.3.0 or earlier. Those
//! releases do not note reads.

use std::{
    collections::BTreeMap,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use rustix::{
    fs::{MemfdFlags, Mode},
    io::Errno,
};

use super::KernelCache;
use crate::storage::volume::fs::magic_path;

const NAME: &str = "havre-nodes-2";
const INHERITED_NAME: &str = "havre-nodes";
const UNIT_BYTES: usize = 64;
const FIXED_BYTES: usize = 32;
/// The mode of a table that has missed a write. Setting a mode needs no memory.
const INCOMPLETE: Mode = Mode::empty();
const TAG_FREE: u8 = 0;
const TAG_NODE: u8 = 1;
const TAG_NAME: u8 = 2;
const TAG_DATA: u8 = 3;
/// The most data that one slot holds.
pub(super) const DATA_BYTES_MAX: usize = 4096;
const COUNT_AT: u64 = 16;
const FILE_AT: u64 = 24;
const READ_AT: usize = FIXED_BYTES + 4;

/// Position of a slot, in units.
pub(super) type ArenaSlot = u32;

/// A node as stored in the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NodeRow {
    pub(super) slot: ArenaSlot,
    pub(super) number: u64,
    pub(super) kind: u32,
    pub(super) lookups: u64,
    pub(super) file: u64,
    /// The inode generation, or 0 if the row was written by a release without generations.
    pub(super) generation: u32,
    pub(super) may_be_read: bool,
}

/// A name as stored in the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NameRow {
    pub(super) slot: ArenaSlot,
    pub(super) parent: u64,
    pub(super) child: u64,
    pub(super) name: Vec<u8>,
}

/// Unwritten data as stored in the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DataRow {
    pub(super) slot: ArenaSlot,
    pub(super) file: u64,
    pub(super) offset: u64,
    pub(super) data: Vec<u8>,
}

/// The content of a table.
#[derive(Debug, Default)]
pub(super) struct TableRows {
    pub(super) nodes: Vec<NodeRow>,
    pub(super) names: Vec<NameRow>,
    pub(super) unwritten: Vec<DataRow>,
}

/// The table, in its memory file.
#[derive(Debug)]
pub(super) struct InodeTable {
    memory: OwnedFd,
    pub(super) cache: KernelCache,
    /// The first slot that has never been used.
    end: ArenaSlot,
    /// Free slots by their length in units.
    free: BTreeMap<u8, Vec<ArenaSlot>>,
}

impl InodeTable {
    pub(super) fn create(cache: KernelCache) -> Result<Self, Errno> {
        let name = if cache == KernelCache::Inherited { INHERITED_NAME } else { NAME };
        let memory = rustix::fs::memfd_create(name, MemfdFlags::CLOEXEC)?;
        Ok(Self { memory, cache, end: 0, free: BTreeMap::new() })
    }

    /// Reads the table that an earlier daemon left. Fails if the table is incomplete, because a
    /// sync would then acknowledge data that have died with that daemon.
    pub(super) fn load(memory: OwnedFd) -> Result<(Self, TableRows), Errno> {
        let about = rustix::fs::fstat(&memory)?;
        if Mode::from_raw_mode(about.st_mode) == INCOMPLETE {
            return Err(Errno::NOMEM);
        }
        let len = usize::try_from(about.st_size).map_err(|_| Errno::FBIG)?;
        let mut bytes = vec![0; len];
        let mut have = 0;
        while have < len {
            match rustix::io::pread(&memory, &mut bytes[have..], have as u64)? {
                0 => break,
                more => have += more,
            }
        }
        let name = rustix::fs::readlink(magic_path(memory.as_fd(), b""), Vec::new())?;
        let is_inherited = !name.to_string_lossy().contains(NAME);
        let cache = if is_inherited { KernelCache::Inherited } else { KernelCache::WriteThrough };
        let mut arena = Self { memory, cache, end: 0, free: BTreeMap::new() };
        let mut rows = TableRows::default();
        while let Some(slot) = bytes.get(arena.end as usize * UNIT_BYTES..) {
            let Some(fixed) = slot.first_chunk::<FIXED_BYTES>() else { break };
            let units = fixed[1];
            if units == 0 {
                break;
            }
            let number =
                |at: usize| u64::from_ne_bytes(std::array::from_fn(|index| fixed[at + index]));
            let kind = u32::from_ne_bytes([fixed[4], fixed[5], fixed[6], fixed[7]]);
            let here = arena.end;
            let len = usize::from(u16::from_ne_bytes([fixed[2], fixed[3]]));
            let last = || slot.get(FIXED_BYTES..FIXED_BYTES + len).unwrap_or_default().to_vec();
            match fixed[0] {
                TAG_NODE => rows.nodes.push(NodeRow {
                    slot: here,
                    number: number(8),
                    kind,
                    lookups: number(16),
                    file: number(24),
                    generation: slot
                        .get(FIXED_BYTES..FIXED_BYTES + 4)
                        .and_then(|bytes| Some(u32::from_ne_bytes(*bytes.first_chunk()?)))
                        .unwrap_or(0),
                    may_be_read: is_inherited || slot.get(READ_AT) == Some(&1),
                }),
                TAG_NAME => {
                    let (parent, child) = (number(8), number(16));
                    rows.names.push(NameRow { slot: here, parent, child, name: last() });
                }
                TAG_DATA => {
                    let (offset, file) = (number(8), number(24));
                    rows.unwritten.push(DataRow { slot: here, file, offset, data: last() });
                }
                _ => arena.free.entry(units).or_default().push(here),
            }
            arena.end += ArenaSlot::from(units);
        }
        Ok((arena, rows))
    }

    /// Returns the memory file, for the descriptor store.
    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.memory.as_fd()
    }

    pub(super) fn add_node(
        &mut self,
        number: u64,
        kind: u32,
        generation: u32,
    ) -> Result<ArenaSlot, Errno> {
        self.add(TAG_NODE, kind, [number, 1, 0], &generation.to_ne_bytes())
    }

    pub(super) fn add_name(
        &mut self,
        parent: u64,
        child: u64,
        name: &[u8],
    ) -> Result<ArenaSlot, Errno> {
        self.add(TAG_NAME, 0, [parent, child, 0], name)
    }

    pub(super) fn set_lookups(&self, slot: ArenaSlot, lookups: u64) -> Result<(), Errno> {
        self.write(&lookups.to_ne_bytes(), Self::position(slot) + COUNT_AT)
    }

    pub(super) fn set_file(&self, slot: ArenaSlot, file: u64) -> Result<(), Errno> {
        self.write(&file.to_ne_bytes(), Self::position(slot) + FILE_AT)
    }

    pub(super) fn set_generation(&self, slot: ArenaSlot, generation: u32) -> Result<(), Errno> {
        self.write(&generation.to_ne_bytes(), Self::position(slot) + FIXED_BYTES as u64)
    }

    pub(super) fn set_read(&self, slot: ArenaSlot) -> Result<(), Errno> {
        self.write(&[1], Self::position(slot) + READ_AT as u64)
    }

    pub(super) fn add_data(
        &mut self,
        file: u64,
        offset: u64,
        data: &[u8],
    ) -> Result<ArenaSlot, Errno> {
        self.add(TAG_DATA, 0, [offset, 0, file], data)
    }

    /// Frees a slot. `name` is the name that the slot holds, or empty for a node.
    pub(super) fn remove(&mut self, slot: ArenaSlot, name: &[u8]) -> Result<(), Errno> {
        self.remove_sized(slot, name.len())
    }

    /// Frees a slot whose last field has `len` bytes.
    pub(super) fn remove_sized(&mut self, slot: ArenaSlot, len: usize) -> Result<(), Errno> {
        self.write(&[TAG_FREE], Self::position(slot))?;
        self.free.entry(units_for(len)).or_default().push(slot);
        Ok(())
    }

    fn add(
        &mut self,
        tag: u8,
        kind: u32,
        fields: [u64; 3],
        name: &[u8],
    ) -> Result<ArenaSlot, Errno> {
        let units = units_for(name.len());
        let slot = match self.free.get_mut(&units).and_then(Vec::pop) {
            Some(slot) => slot,
            None => {
                let slot = self.end;
                self.end = slot.checked_add(ArenaSlot::from(units)).ok_or(Errno::NOSPC)?;
                slot
            }
        };
        // Write the whole slot, so that the file always ends at a slot boundary.
        let mut bytes = vec![0; usize::from(units) * UNIT_BYTES];
        let name_len = u16::try_from(name.len()).map_err(|_| Errno::NAMETOOLONG)?;
        bytes[0] = TAG_FREE;
        bytes[1] = units;
        bytes[2..4].copy_from_slice(&name_len.to_ne_bytes());
        bytes[4..8].copy_from_slice(&kind.to_ne_bytes());
        for (index, field) in fields.iter().enumerate() {
            bytes[8 + 8 * index..16 + 8 * index].copy_from_slice(&field.to_ne_bytes());
        }
        let len = FIXED_BYTES + name.len();
        bytes.get_mut(FIXED_BYTES..len).ok_or(Errno::NAMETOOLONG)?.copy_from_slice(name);
        // A kill can interrupt a write at a page boundary, but a single unit never spans two pages.
        // The first unit holds the tag, so write that unit last.
        if units > 1 {
            self.write(&bytes, Self::position(slot))?;
        }
        bytes[0] = tag;
        self.write(&bytes[..UNIT_BYTES], Self::position(slot))?;
        Ok(slot)
    }

    fn write(&self, bytes: &[u8], at: u64) -> Result<(), Errno> {
        let written = rustix::io::pwrite(&self.memory, bytes, at);
        if written == Ok(bytes.len()) {
            return Ok(());
        }
        rustix::fs::fchmod(&self.memory, INCOMPLETE)?;
        written.and(Err(Errno::NOSPC))
    }

    fn position(slot: ArenaSlot) -> u64 {
        u64::from(slot) * UNIT_BYTES as u64
    }
}

/// Returns the length in units of a slot whose last field has `len` bytes.
fn units_for(len: usize) -> u8 {
    u8::try_from((FIXED_BYTES + len).div_ceil(UNIT_BYTES)).unwrap_or(u8::MAX)
}

#[cfg(test)]
mod tests {
    //! Tests of the node table's memory.

    use super::*;

    #[test]
    fn a_table_that_has_missed_a_write_is_not_loaded() -> Result<(), Errno> {
        let memory = rustix::fs::memfd_create(NAME, MemfdFlags::ALLOW_SEALING)?;
        let mut arena = InodeTable::load(memory)?.0;
        arena.add_node(12, 0o100_000, 5)?;
        rustix::fs::fcntl_add_seals(&arena.memory, rustix::fs::SealFlags::GROW)?;
        assert!(arena.add_data(99, 0, b"refused by the disk").is_err());
        assert_eq!(InodeTable::load(arena.memory).err(), Some(Errno::NOMEM));
        Ok(())
    }

    #[test]
    fn a_later_daemon_learns_which_cache_the_mount_has() -> Result<(), Errno> {
        for cache in [KernelCache::WriteThrough, KernelCache::Inherited] {
            let mut arena = InodeTable::create(cache)?;
            arena.add_node(12, 0o100_000, 5)?;
            let (arena, TableRows { nodes, .. }) = InodeTable::load(arena.memory)?;
            assert_eq!(arena.cache, cache);
            assert_eq!(nodes[0].may_be_read, cache == KernelCache::Inherited);
        }
        Ok(())
    }

    #[test]
    fn a_later_daemon_reads_what_an_earlier_one_wrote() -> Result<(), Errno> {
        let mut arena = InodeTable::create(KernelCache::WriteThrough)?;
        let node = arena.add_node(12, 0o100_000, 5)?;
        let short = arena.add_name(1, 12, b"a")?;
        let long = arena.add_name(1, 12, &[b'n'; 255])?;
        arena.set_lookups(node, 7)?;
        arena.set_file(node, 99)?;
        arena.set_generation(node, 6)?;
        arena.set_read(node)?;
        let data = vec![7; DATA_BYTES_MAX];
        let slot = arena.add_data(99, 8192, &data)?;
        arena.remove(short, b"a")?;
        let again = arena.add_name(5, 12, b"b")?;
        assert_eq!(again, short, "a freed slot is used again");
        let other = arena.add_node(13, 0o040_000, 0)?;
        arena.remove(other, b"")?;

        let (_, TableRows { nodes, mut names, unwritten }) = InodeTable::load(arena.memory)?;
        assert_eq!(unwritten, [DataRow { slot, file: 99, offset: 8192, data }]);
        let row = NodeRow {
            slot: node,
            number: 12,
            kind: 0o100_000,
            lookups: 7,
            file: 99,
            generation: 6,
            may_be_read: true,
        };
        assert_eq!(nodes, [row]);
        names.sort_by_key(|row| row.parent);
        assert_eq!(names[0], NameRow { slot: long, parent: 1, child: 12, name: vec![b'n'; 255] });
        assert_eq!(names[1], NameRow { slot: again, parent: 5, child: 12, name: b"b".to_vec() });
        Ok(())
    }
}
