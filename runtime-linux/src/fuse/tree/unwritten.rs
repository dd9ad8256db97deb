//! Stores the data that wait for disk space (see [`crate::fuse::unwritten`]). The node table
//! has a copy of them, so that they outlive the daemon.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use havre_core::replication::record::FileId;
use rustix::io::Errno;

use super::InodeTree;
use crate::fuse::{
    arena::{ArenaSlot, DATA_BYTES_MAX, DataRow},
    extents::Extents,
};

/// The limit for one mount.
const UNWRITTEN_BYTES_MAX: usize = 256 << 20;

#[derive(Debug, Default)]
pub(super) struct UnwrittenData {
    /// The key is not the node's number, because a new file may get that number.
    files: BTreeMap<FileId, Extents>,
    /// The length of each piece in the node table, by file, offset and slot. Pieces overlap if a
    /// daemon died while it was replacing them.
    pieces: BTreeMap<(FileId, u64, ArenaSlot), usize>,
    bytes: usize,
    exist: Arc<AtomicBool>,
}

impl InodeTree {
    pub(in crate::fuse) const fn has_unwritten(&self) -> bool {
        self.unwritten.bytes > 0
    }

    pub(in crate::fuse) const fn unwritten_bytes(&self) -> usize {
        self.unwritten.bytes
    }

    /// Returns a flag from which another thread can learn whether there are such data.
    pub(in crate::fuse) fn watch_unwritten(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.unwritten.exist)
    }

    pub(in crate::fuse) fn unwritten(&self, number: u64) -> Option<&Extents> {
        self.unwritten.files.get(&self.nodes.get(&number)?.file?)
    }

    /// Returns `false` if the memory for such data is used up.
    pub(in crate::fuse) fn keep_unwritten(&mut self, id: FileId, offset: u64, data: &[u8]) -> bool {
        let room = UNWRITTEN_BYTES_MAX - self.unwritten.bytes;
        let range = offset..offset + data.len() as u64;
        let is_kept = self.edit_unwritten(id, |extents| {
            let most = extents.bytes() + room;
            extents.remove(range.clone());
            (extents.bytes() + data.len() <= most).then(|| extents.insert(offset, data)).is_some()
        });
        report(self.store_unwritten(id, range));
        is_kept
    }

    pub(in crate::fuse) fn drop_unwritten(&mut self, id: FileId, range: Range<u64>) {
        if self.unwritten.files.contains_key(&id) && !range.is_empty() {
            self.edit_unwritten(id, |extents| extents.remove(range.clone()));
            report(self.store_unwritten(id, range));
        }
    }

    /// Takes the data of an earlier daemon. Where pieces overlap and differ, the kernel resends the
    /// request that decides between them.
    pub(super) fn restore_unwritten(&mut self, rows: Vec<DataRow>) -> Result<(), Errno> {
        for DataRow { slot, file, offset, data } in rows {
            if self.by_file(FileId(file)).is_some() {
                self.edit_unwritten(FileId(file), |extents| extents.insert(offset, &data));
                self.unwritten.pieces.insert((FileId(file), offset, slot), data.len());
            } else {
                self.arena.remove_sized(slot, data.len())?;
            }
        }
        Ok(())
    }

    /// Replaces the node table's pieces in the pages that `range` touches. The new pieces are added
    /// first, because the old ones may hold bytes outside `range`, which nobody would resend.
    fn store_unwritten(&mut self, id: FileId, range: Range<u64>) -> Result<(), Errno> {
        const PAGE: u64 = DATA_BYTES_MAX as u64;
        let UnwrittenData { files, pieces, .. } = &mut self.unwritten;
        let (start, end) =
            (range.start / PAGE * PAGE, range.end.div_ceil(PAGE).saturating_mul(PAGE));
        let old = Vec::from_iter(pieces.extract_if((id, start, 0)..(id, end, 0), |_, _| true));
        let mut parts = files.get(&id).into_iter().flat_map(|it| it.parts(start..end));
        let added = parts.try_for_each(|(mut offset, mut run)| {
            while !run.is_empty() {
                let (piece, rest) = run.split_at(run.len().min((PAGE - offset % PAGE) as usize));
                pieces.insert((id, offset, self.arena.add_data(id.0, offset, piece)?), piece.len());
                (offset, run) = (offset + piece.len() as u64, rest);
            }
            Ok(())
        });
        old.into_iter()
            .try_for_each(|((.., slot), len)| self.arena.remove_sized(slot, len))
            .and(added)
    }

    /// Returns the first file from `start` on that has such data, and its node. Drops the data of
    /// files that are deleted and closed.
    pub(in crate::fuse) fn next_unwritten(&mut self, start: FileId) -> Option<(FileId, u64)> {
        loop {
            let id = *self.unwritten.files.range(start..).next()?.0;
            match self.by_file(id).and_then(|number| self.nodes.get_key_value(&number)) {
                Some((&number, it)) if it.lookups > 0 || it.has_name() => {
                    return Some((id, number));
                }
                _ => self.drop_unwritten(id, 0..u64::MAX),
            }
        }
    }

    /// Holds a node for as long as it has such data.
    fn edit_unwritten<T>(&mut self, id: FileId, edit: impl FnOnce(&mut Extents) -> T) -> T {
        let mut extents = self.unwritten.files.remove(&id).unwrap_or_default();
        let (before, result) = (extents.bytes(), edit(&mut extents));
        let has_any = extents.bytes() > 0;
        self.unwritten.bytes = self.unwritten.bytes - before + extents.bytes();
        self.unwritten.files.extend(has_any.then_some((id, extents)));
        self.unwritten.exist.store(self.has_unwritten(), Ordering::SeqCst);
        if has_any != (before > 0)
            && let Some(number) = self.by_file(id)
        {
            match has_any {
                true => self.hold(number),
                false => report(self.release(number)),
            }
        }
        result
    }
}

fn report(result: Result<(), Errno>) {
    if let Err(error) = result {
        tracing::error!(%error, "the node table's memory cannot be written");
    }
}
