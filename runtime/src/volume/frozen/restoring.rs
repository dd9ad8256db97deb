//! Keeps a data path away from directories that are being restored, or whose restore was
//! interrupted. The restore runs in another process while the module is stopped.

use std::{
    fs::{File, TryLockError},
    io,
    path::Path,
};

use havre_replication::frozen::restore::RestoreMark;

use super::FolderOpener;
use crate::system::store::open_private;

const LOCK: &str = "restore.lock";

/// Keeps the module from starting on this node until the file is closed. `notes` is the module's
/// folder in the state directory.
pub fn lock(notes: &Path) -> io::Result<File> {
    let file = open_private(&notes.join(LOCK))?;
    file.lock().map(|()| file)
}

/// Fails while a restore of the module is running.
pub fn check_not_running(notes: &Path) -> io::Result<()> {
    let Ok(file) = File::open(notes.join(LOCK)) else { return Ok(()) };
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => {
            Err(io::Error::other("a restore is running on this node: wait until it has ended"))
        }
        _ => file.unlock(),
    }
}

/// Returns the mark of a directory, and a message that says why it is not this node's usual copy.
pub fn mark_of(open: FolderOpener, directory: &Path) -> io::Result<Option<(RestoreMark, String)>> {
    let mark = match open(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        opened => RestoreMark::of(&*opened?)?,
    };
    let place = directory.display();
    Ok(mark.map(|mark| match mark {
        RestoreMark::Unfinished => (
            mark,
            format!(
                "the restore of {place} was interrupted, so it holds a mixture of old and restored \
                 files: repeat `havre backup restore`, or make the other node primary"
            ),
        ),
        RestoreMark::Finished => (mark, format!("{place} was restored from a restore point")),
    }))
}
