//! Stores the data that wait for disk space (see [`crate::fuse::unwritten`]).

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use havre_core::replication::record::FileId;

use super::InodeTree;
use crate::fuse::extents::Extents;

/// The limit for one mount.
const UNWRITTEN_BYTES_MAX: usize = 256 << 20;

#[derive(Debug, Default)]
pub(super) struct UnwrittenData {
    /// The key is not the node's number, because a new file may get that number.
    files: BTreeMap<FileId, Extents>,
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
        self.edit_unwritten(id, |extents| {
            let most = extents.bytes() + room;
            extents.remove(offset..offset + data.len() as u64);
            (extents.bytes() + data.len() <= most).then(|| extents.insert(offset, data)).is_some()
        })
    }

    pub(in crate::fuse) fn drop_unwritten(&mut self, id: FileId, range: Range<u64>) {
        if self.unwritten.files.contains_key(&id) {
            self.edit_unwritten(id, |extents| extents.remove(range));
        }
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

    /// Holds a node, and marks it in the table, for as long as it has such data.
    fn edit_unwritten<T>(&mut self, id: FileId, edit: impl FnOnce(&mut Extents) -> T) -> T {
        let mut extents = self.unwritten.files.remove(&id).unwrap_or_default();
        let (before, result) = (extents.bytes(), edit(&mut extents));
        let has_any = extents.bytes() > 0;
        self.unwritten.bytes = self.unwritten.bytes - before + extents.bytes();
        self.unwritten.files.extend(has_any.then_some((id, extents)));
        self.unwritten.exist.store(self.has_unwritten(), Ordering::SeqCst);
        if has_any != (before > 0)
            && let Some(number) = self.by_file(id)
            && let Some(node) = self.nodes.get(&number)
        {
            let mut marked = self.arena.set_unwritten(node.slot, has_any);
            match has_any {
                true => self.hold(number),
                false => marked = marked.and(self.release(number)),
            }
            if let Err(error) = marked {
                tracing::error!(number, %error, "the node table's memory cannot be written");
            }
        }
        result
    }
}
