//! Remembers the files that a resync has created, and the files that it has found to be equal to
//! the primary's. These files hold replicated data, so they need no quarantine. The same resync, or
//! a retry of it, may simply overwrite them.
//!
//! The list is appended to a file that is never synced. If a power cut loses the end of the list,
//! some replicated files are quarantined needlessly. An unreplicated file is never mistaken for a
//! replicated file.

use std::{collections::HashSet, fmt::Debug, io::Write};

use crate::fs::FileIdentity;

/// The maximum number of files in the list. Any further files are quarantined if they change during
/// the resync.
const FILES_MAX: usize = 10_000_000;

/// The file to which the list is appended.
pub trait ReplicatedList: Write + Debug + Send {}
impl<T: Write + Debug + Send> ReplicatedList for T {}

/// The set of files that are known to hold replicated data. The default set is empty and exists
/// only in memory.
#[derive(Debug, Default)]
pub struct ReplicatedFiles {
    known: HashSet<FileIdentity>,
    list: Option<Box<dyn ReplicatedList>>,
}

impl ReplicatedFiles {
    /// The length of one entry of the list.
    pub const ENTRY_BYTES: usize = 24;

    /// Creates the set from `noted`, the entries that earlier attempts stored. New entries are
    /// appended to `list`.
    pub fn new(noted: &[u8], list: Option<Box<dyn ReplicatedList>>) -> Self {
        let decode = |entry: &[u8; Self::ENTRY_BYTES]| {
            let number = |at: usize| u64::from_le_bytes(entry.as_chunks().0[at]);
            FileIdentity { device: number(0), inode: number(1), birth_ns: number(2) }
        };
        let known = noted.as_chunks().0.iter().map(decode).filter(|file| file.birth_ns != 0);
        Self { known: known.collect(), list }
    }

    pub(super) fn contains(&self, file: FileIdentity) -> bool {
        self.known.contains(&file)
    }

    pub(super) fn insert(&mut self, file: FileIdentity) {
        // Store the entry only if the file has a birth time. Without one, another file could get
        // the same identity later.
        if self.known.len() < FILES_MAX && self.known.insert(file) && file.birth_ns != 0 {
            let entry = [file.device, file.inode, file.birth_ns].map(u64::to_le_bytes);
            self.list.take_if(|list| list.write_all(entry.as_flattened()).is_err());
        }
    }
}
