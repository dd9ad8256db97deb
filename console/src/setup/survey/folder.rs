//! The size of a folder's content, and the age of its files.

use std::{
    fs, io,
    path::Path,
    time::{Duration, Instant},
};

use havre_core::replication::quarantine::CopySize;
use havre_runtime::events::time::{now_ms, unix_ms};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{choice::scan::walk, machine::SetupMachine, setup::words, words::Language};

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct FolderFacts {
    pub(in crate::setup) files: u64,
    pub(in crate::setup) bytes: u64,
    /// Whether the count is incomplete, for example because time ran out.
    pub(in crate::setup) more: bool,
    /// The most recently changed file: its time in milliseconds since 1970, and its path.
    pub newest: Option<(u64, String)>,
    /// The modification time of the oldest file. It helps to recognise a fresh installation. Such
    /// an installation may well have the newest file, but it has no old files.
    pub(in crate::setup) oldest_ms: Option<u64>,
    pub(in crate::setup) databases: Option<usize>,
    pub(in crate::setup) free_bytes: u64,
    /// The numeric IDs of the owner and the group.
    pub(in crate::setup) owner: Option<[u32; 2]>,
}

impl FolderFacts {
    pub(super) fn of(machine: &dyn SetupMachine, top: &Path, limit: Duration) -> io::Result<Self> {
        let (owner, free_bytes) = (owner_of(&fs::metadata(top)?), machine.room(top)?);
        let mut facts = Self { owner, free_bytes, ..Self::default() };
        facts.more = !walk(top, Instant::now() + limit, |file, metadata| {
            facts.count(file.strip_prefix(top).unwrap_or(file), metadata);
        })?;
        Ok(facts)
    }

    fn count(&mut self, file: &Path, metadata: &fs::Metadata) {
        self.files += 1;
        self.bytes = self.bytes.saturating_add(metadata.len());
        let changed = metadata.modified().map_or(0, unix_ms);
        self.oldest_ms = Some(self.oldest_ms.map_or(changed, |oldest| oldest.min(changed)));
        if self.newest.as_ref().is_none_or(|(newest, _)| changed > *newest) {
            self.newest = Some((changed, file.display().to_string()));
        }
    }

    pub(in crate::setup) const fn size(&self) -> CopySize {
        CopySize { files: self.files, bytes: self.bytes, is_partial: self.more }
    }

    /// Returns lines that help a user to distinguish real data from a fresh installation.
    pub fn summary(&self, l: Language) -> Vec<String> {
        let age = |ms| l.span(Duration::from_millis(now_ms().saturating_sub(ms)));
        let mut lines = vec![self.amount(l)];
        lines.extend(self.databases.map(|count| words::own_databases(l, count)));
        lines.extend(self.oldest_ms.map(|ms| words::oldest_file(l, age(ms))));
        lines
    }

    fn amount(&self, l: Language) -> String {
        match self.more {
            _ if self.size().is_empty() => words::empty(l),
            false => words::amount(l, l.bytes(self.bytes), self.files),
            true => words::amount_at_least(l, l.bytes(self.bytes), self.files),
        }
    }
}

#[cfg(unix)]
fn owner_of(metadata: &fs::Metadata) -> Option<[u32; 2]> {
    use std::os::unix::fs::MetadataExt;
    Some([metadata.uid(), metadata.gid()])
}

#[cfg(not(unix))]
fn owner_of(_: &fs::Metadata) -> Option<[u32; 2]> {
    None
}
