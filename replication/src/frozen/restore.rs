//! Replaces the live data of a stopped module with the data of a restore point.
//!
//! A durable *mark* in each directory tells the data path what the directory holds. The mark is
//! written before the first file changes, so an interrupted restore never leaves a mixture that
//! could be served.

use std::io::{self, ErrorKind};

use havre_core::{
    mutant::{self, Mutant},
    replication::record::RenameMode,
};

use super::{
    CopyProgress,
    copier::TreeCopier,
    folder::{has_reflinks, remove_own, subfolder},
};
use crate::{
    files::{directories::ReplicatedDirectories, exclusions::HOUSEKEEPING},
    fs::{FileHandle, Handle, OpenFor, found},
};

const UNFINISHED: &[u8] = b"restoring";
const FINISHED: &[u8] = b"restored";
const ANCHORS: &[u8] = b"restore-links";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreMark {
    /// The directory holds a mixture. It must not be served, not even by force.
    Unfinished,
    /// The directory holds the restored data. It is not the copy that the node has on record, so it
    /// may be served only by a forced primary.
    Finished,
}

impl RestoreMark {
    pub fn of(directory: &dyn FileHandle) -> io::Result<Option<Self>> {
        let Some(own) = found(directory.open(HOUSEKEEPING, OpenFor::Entries))? else {
            return Ok(None);
        };
        if found(own.status(UNFINISHED))?.is_some() {
            return Ok(Some(Self::Unfinished));
        }
        Ok(found(own.status(FINISHED))?.map(|_| Self::Finished))
    }

    /// Removes the mark. Call this when everything in the directory is durably marked as dirty.
    pub fn clear(directory: &dyn FileHandle) -> io::Result<()> {
        if Self::of(directory)?.is_none() {
            return Ok(());
        }
        // The anchors of an interrupted restore are hard links to live files.
        remove_own(directory, ANCHORS)?;
        let own = directory.open(HOUSEKEEPING, OpenFor::Entries)?;
        found(own.unlink(FINISHED))?;
        found(own.unlink(UNFINISHED))?;
        own.sync()
    }

    fn begin(directory: &dyn FileHandle) -> io::Result<()> {
        let own = subfolder(directory, HOUSEKEEPING)?;
        match own.create(UNFINISHED, 0o600) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
            _ => own.sync().and_then(|()| directory.sync()),
        }
    }
}

/// Makes the path `top` in some replicated directories equal to the same path in other directories.
/// `sources` has the number of each replicated directory, and the directory to copy from. Excluded
/// files stay as they are.
pub fn restore(
    live: &ReplicatedDirectories,
    sources: &[(u8, Handle)],
    top: &[u8],
    progress: CopyProgress<'_>,
) -> io::Result<()> {
    let mark = || sources.iter().try_for_each(|(root, _)| RestoreMark::begin(&**live.root(*root)?));
    let is_late = mutant::active(Mutant::FrozenRestoreMarkedLate);
    if !is_late {
        mark()?;
    }
    for (root, source) in sources {
        let (to, directory) = (live.only(*root)?, &**live.root(*root)?);
        remove_own(directory, ANCHORS)?;
        let anchors = subfolder(&*subfolder(directory, HOUSEKEEPING)?, ANCHORS)?;
        let (from, has_reflinks) = (to.clone().moved_to(source.clone()), has_reflinks(&*anchors));
        TreeCopier::new((from, to), anchors, has_reflinks).copy_all(top, progress)?;
        remove_own(directory, ANCHORS)?;
        directory.sync_file_system()?;
    }
    if is_late {
        mark()?;
    }
    for (root, _) in sources {
        let own = live.root(*root)?.open(HOUSEKEEPING, OpenFor::Entries)?;
        own.rename(UNFINISHED, (&*own, FINISHED), RenameMode::Replace)?;
        own.sync()?;
    }
    Ok(())
}
