//! The small files on a simulated disk. File contents and file names become durable separately.
//!
//! A file's content is durable after the file is synced, and its name is durable after the
//! directory is synced. A rename is atomic, so after a power cut the file has either its old or its
//! new name. However, if the content was not synced before the rename, the new name may refer to
//! torn content. [`SaveJob`] performs the correct sequence of operations.

use std::collections::BTreeMap;

use super::{DiskDone, DiskOp};
use crate::chance::Chance;

/// Identifies a file's content independently of its name.
type Inode = u64;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct RecordContent {
    cached: Vec<u8>,
    durable: Vec<u8>,
}

/// A change to the directory that is not durable yet.
#[derive(Debug, Clone, PartialEq, Eq)]
enum NameChange {
    Create(String, Inode),
    Rename(String, String),
    Remove(String),
}

#[derive(Debug, Clone, Default)]
pub(super) struct Records {
    contents: BTreeMap<Inode, RecordContent>,
    names: BTreeMap<String, Inode>,
    durable_names: BTreeMap<String, Inode>,
    changes: Vec<NameChange>,
    next: Inode,
}

fn apply(names: &mut BTreeMap<String, Inode>, change: &NameChange) {
    match change {
        NameChange::Create(name, inode) => {
            names.insert(name.clone(), *inode);
        }
        NameChange::Rename(from, to) => {
            if let Some(inode) = names.remove(from) {
                names.insert(to.clone(), inode);
            }
        }
        NameChange::Remove(name) => {
            names.remove(name);
        }
    }
}

impl Records {
    pub(super) fn perform(&mut self, op: DiskOp, lying: bool) -> DiskDone {
        match op {
            DiskOp::ReadFile(name) => {
                return DiskDone::File(self.peek(&name).map(<[u8]>::to_vec));
            }
            DiskOp::WriteFile(name, bytes) => self.write(name, bytes),
            DiskOp::SyncFile(name) if !lying => {
                if let Some(inode) = self.names.get(&name)
                    && let Some(content) = self.contents.get_mut(inode)
                {
                    content.durable.clone_from(&content.cached);
                }
            }
            DiskOp::Rename(from, to) => self.change(NameChange::Rename(from, to)),
            DiskOp::RemoveFile(name) => self.change(NameChange::Remove(name)),
            DiskOp::SyncNames if !lying => {
                self.durable_names.clone_from(&self.names);
                self.changes.clear();
                self.forget_unnamed();
            }
            _ => {}
        }
        DiskDone::Ok
    }

    pub(super) fn peek(&self, name: &str) -> Option<&[u8]> {
        let content = self.contents.get(self.names.get(name)?)?;
        Some(&content.cached)
    }

    /// Handles an operation that was in flight during a power cut. A random draw decides whether
    /// the operation takes effect.
    pub(super) fn interrupt(&mut self, op: DiskOp, fate: Chance, number: u64) {
        if fate.bits(number) & 1 == 1 {
            self.perform(op, false);
        }
    }

    /// Simulates a power cut. All durable state survives. Of the other state, a random part
    /// survives.
    pub(super) fn power_cut(&mut self, fate: Chance, salt: u64) {
        // A journalling file system commits directory changes in order, so a prefix of them
        // survives.
        let kept = fate.child(salt).below(0, self.changes.len() as u64 + 1) as usize;
        for change in self.changes.drain(..).take(kept) {
            apply(&mut self.durable_names, &change);
        }
        self.names.clone_from(&self.durable_names);
        for (inode, content) in &mut self.contents {
            if content.cached != content.durable {
                // Any prefix of the new content may have reached the medium.
                let length = content.cached.len() as u64;
                let kept = fate.child(salt).below(inode + 1, length + 1) as usize;
                content.durable = content.cached[..kept].to_vec();
            }
            content.cached.clone_from(&content.durable);
        }
        self.forget_unnamed();
    }

    pub(super) fn rot(&mut self, name: &str, which: u64) -> bool {
        let Some(content) = self.names.get(name).and_then(|inode| self.contents.get_mut(inode))
        else {
            return false;
        };
        let Some(last) = (content.cached.len() as u64).checked_sub(1) else {
            return false;
        };
        let index = (which % (last + 1)) as usize;
        content.cached[index] ^= 0x40;
        content.durable.clone_from(&content.cached);
        true
    }

    fn write(&mut self, name: String, bytes: Vec<u8>) {
        // An existing file is overwritten in place and keeps its inode.
        if let Some(inode) = self.names.get(&name)
            && let Some(content) = self.contents.get_mut(inode)
        {
            content.cached = bytes;
            return;
        }
        self.next += 1;
        self.contents.insert(self.next, RecordContent { cached: bytes, durable: Vec::new() });
        self.change(NameChange::Create(name, self.next));
    }

    fn change(&mut self, change: NameChange) {
        apply(&mut self.names, &change);
        self.changes.push(change);
    }

    fn forget_unnamed(&mut self) {
        let (names, durable) = (&self.names, &self.durable_names);
        self.contents
            .retain(|inode, _| names.values().chain(durable.values()).any(|named| named == inode));
    }
}

/// Replaces a file atomically. Whenever the power fails, the file ends up with either the old or
/// the new content. The job writes a temporary file, syncs it, renames it, and syncs the directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SaveJob {
    name: String,
    bytes: Vec<u8>,
    step: u8,
}

impl SaveJob {
    /// Creates a job that saves `bytes` as the file `name`.
    pub const fn new(name: String, bytes: Vec<u8>) -> Self {
        Self { name, bytes, step: 0 }
    }

    /// Returns the next operation, or `None` when the file is durable. Call this again only after
    /// the previous operation has succeeded.
    pub fn next_op(&mut self) -> Option<DiskOp> {
        self.step += 1;
        let temporary = format!("{}.new", self.name);
        match self.step {
            1 => Some(DiskOp::WriteFile(temporary, std::mem::take(&mut self.bytes))),
            2 => Some(DiskOp::SyncFile(temporary)),
            3 => Some(DiskOp::Rename(temporary, self.name.clone())),
            4 => Some(DiskOp::SyncNames),
            _ => None,
        }
    }
}
