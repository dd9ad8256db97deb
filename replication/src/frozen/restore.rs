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
    folder::{has_reflinks, remove_own, remove_tree, subfolder},
};
use crate::{
    files::{directories::ReplicatedDirectories, housekeeping},
    fs::{FileHandle, Handle, found},
};

pub(crate) const UNFINISHED: &[u8] = b"restoring";
pub(crate) const FINISHED: &[u8] = b"restored";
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
    /// Reads the mark. Recovers the housekeeping folder first, so that no rename can hide a mark.
    pub fn of(directory: &dyn FileHandle) -> io::Result<Option<Self>> {
        housekeeping::recover(directory)?;
        let Some(own) = found(housekeeping::open(directory))? else {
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
        let own = housekeeping::open(directory)?;
        found(own.unlink(FINISHED))?;
        found(own.unlink(UNFINISHED))?;
        own.sync()
    }

    fn begin(own: &dyn FileHandle) -> io::Result<()> {
        match own.create(UNFINISHED, 0o600) {
            // On a full disk the mark stays empty, and is valid all the same.
            Ok(mark) => drop(mark.write_at(housekeeping::SIGNATURE, 0).and_then(|()| mark.sync())),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
        own.sync()
    }
}

/// Makes the path `top` in some replicated directories equal to the same path in other directories.
/// `sources` has the number of each replicated directory, and the directory to copy from. Excluded
/// files stay as they are.
///
/// `confirm` runs after the copying. If it fails, because a source has lost files meanwhile, the
/// directories stay marked as a mixture.
pub fn restore(
    live: &ReplicatedDirectories,
    sources: &[(u8, Handle)],
    top: &[u8],
    progress: CopyProgress<'_>,
    confirm: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    let folders = sources.iter().map(|(root, _)| housekeeping::ensure(&**live.root(*root)?));
    let folders = folders.collect::<io::Result<Vec<_>>>()?;
    let mark = || {
        folders.iter().try_for_each(|own| RestoreMark::begin(&**own))?;
        sources.iter().try_for_each(|(root, _)| live.root(*root)?.sync())
    };
    let is_late = mutant::active(Mutant::FrozenRestoreMarkedLate);
    if !is_late {
        mark()?;
    }
    for ((root, source), own) in sources.iter().zip(&folders) {
        let (to, directory) = (live.only(*root)?, &**live.root(*root)?);
        remove_tree(own, ANCHORS)?;
        let anchors = subfolder(&**own, ANCHORS)?;
        let (from, has_reflinks) = (to.clone().moved_to(source.clone()), has_reflinks(&*anchors));
        TreeCopier::new((from, to), anchors, has_reflinks).copy_all(top, progress)?;
        remove_tree(own, ANCHORS)?;
        directory.sync_file_system()?;
    }
    if is_late {
        mark()?;
    }
    confirm()?;
    for own in folders {
        own.rename(UNFINISHED, (&*own, FINISHED), RenameMode::Replace)?;
        own.sync()?;
    }
    Ok(())
}
