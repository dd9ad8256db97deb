//! Finds a housekeeping folder that was moved into a subdirectory while the module was stopped.
//!
//! Only the original label file counts. A copy of it may belong to a backup that was restored one
//! level too deep, and the application must not start on the empty top level.

use std::{
    collections::VecDeque,
    io,
    os::unix::fs::MetadataExt as _,
    path::Path,
    sync::Arc,
    time::{Duration, Instant, UNIX_EPOCH},
};

use havre_replication::{
    files::{
        directories::ReplicatedDirectories,
        exclusions::HOUSEKEEPING,
        housekeeping::{self, LABEL},
    },
    fs::{FileHandle, Handle, InodeKind, OpenFor},
};
use rustix::fs::{AtFlags, OFlags, StatxFlags};

use super::{CopyLabels, EDITION_PERIOD, id_of};
use crate::storage::volume::fs::{descriptor, open_own_file};

/// The search delays the start of a node whose directory really was replaced.
const SEARCH_MAX: Duration = Duration::from_secs(2);

impl CopyLabels {
    /// Moves the housekeeping folder back to the top of `root`. Returns whether it was found.
    pub(super) fn fetch_misplaced(&self, dir: &Path, root: &Handle) -> io::Result<bool> {
        let places = ReplicatedDirectories::new([(Arc::clone(root), Default::default())]);
        let (mut due, end) = (VecDeque::from_iter(places.tops()), Instant::now() + SEARCH_MAX);
        while let Some(place) = due.pop_front().filter(|_| Instant::now() < end) {
            let Ok(parent) = places.open(&place, OpenFor::Entries) else { continue };
            let folders = parent.entries()?.into_iter().filter(|it| it.1 == InodeKind::Directory);
            for (name, _) in folders.take_while(|_| Instant::now() < end) {
                let folder = parent.open(&name, OpenFor::Entries);
                match folder.ok().and_then(|it| self.used_until(dir, &name, &*it)) {
                    Some(time) if has_entry_from_before(&**root, time)? => {
                        housekeeping::move_back(&**root, &*parent, &name)?;
                        return housekeeping::recover(&**root).map(|()| true);
                    }
                    // The data were put aside together with their label.
                    Some(_) => return Ok(false),
                    None => due.push_back(place.join(&name)),
                }
            }
        }
        Ok(false)
    }

    /// If `folder` is the housekeeping folder of `dir`, returns until when the copy was in use.
    fn used_until(&self, dir: &Path, name: &[u8], folder: &dyn FileHandle) -> Option<Duration> {
        folder.status(LABEL).ok().filter(|it| it.kind == InodeKind::File)?;
        let label = open_own_file(folder, LABEL, OFlags::RDONLY).ok()?;
        let about = label.metadata().ok().filter(|_| self.notes.is_original(dir, id_of(&label)))?;
        // A label that was moved by itself may lie among the application's files.
        let is_untouched =
            (about.ctime(), about.ctime_nsec()) == (about.mtime(), about.mtime_nsec());
        let written = about.modified().ok().filter(|_| is_untouched || name == HOUSEKEEPING)?;
        let unlabelled = self.known().map_or(Duration::ZERO, |_| 2 * EDITION_PERIOD);
        Some(written.duration_since(UNIX_EPOCH).ok()? + unlabelled)
    }
}

/// Returns whether a visible entry of `directory` was created before `time`.
fn has_entry_from_before(directory: &dyn FileHandle, time: Duration) -> io::Result<bool> {
    let born = |name: &[u8]| {
        let flags = AtFlags::SYMLINK_NOFOLLOW;
        let at = rustix::fs::statx(descriptor(directory), name, flags, StatxFlags::BTIME)
            .ok()?
            .stx_btime;
        (at.tv_sec > 0).then(|| Duration::new(at.tv_sec.cast_unsigned(), at.tv_nsec))
    };
    let names = directory.entries()?.into_iter().map(|(name, _)| name);
    let mut visible = names.filter(|name| !name.starts_with(b".") && name != b"lost+found");
    Ok(visible.any(|name| born(&name).is_some_and(|born| born < time)))
}
