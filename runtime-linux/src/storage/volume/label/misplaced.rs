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
    time::{Duration, UNIX_EPOCH},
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

impl CopyLabels {
    /// Moves the housekeeping folder back to the top of `root`. Returns whether it was found.
    pub(super) fn fetch_misplaced(&self, dir: &Path, root: &Handle) -> io::Result<bool> {
        let noted = self.path.metadata()?.modified()?.duration_since(UNIX_EPOCH);
        let unlabelled = self.notes.killed_after().map_or(Duration::ZERO, |_| 2 * EDITION_PERIOD);
        // A directory that was replaced or restored is not searched.
        if !has_entry_from_before(&**root, noted.unwrap_or_default() + unlabelled)? {
            return Ok(false);
        }
        let places = ReplicatedDirectories::new([(Arc::clone(root), Default::default())]);
        let mut due = VecDeque::from_iter(places.tops());
        while let Some(place) = due.pop_front() {
            let Ok(parent) = places.open(&place, OpenFor::Entries) else { continue };
            let entries = parent.entries()?;
            for (name, _) in entries.iter().filter(|it| it.1 == InodeKind::Directory) {
                let folder = parent.open(name, OpenFor::Entries);
                let Some(labelled) = folder.ok().and_then(|it| self.labelled_at(dir, name, &*it))
                else {
                    due.push_back(place.join(name));
                    continue;
                };
                // A move sets `ctime`. Such data may have been put aside together with their label.
                let mut others = entries.iter().filter(|it| it.0 != *name);
                if others.any(|it| times(&*parent, &it.0).is_none_or(|it| it.changed >= labelled)) {
                    return Ok(false);
                }
                housekeeping::move_back(&**root, &*parent, name)?;
                parent.sync()?;
                return housekeeping::recover(&**root).map(|()| true);
            }
        }
        Ok(false)
    }

    /// If `folder` is the housekeeping folder of `dir`, returns when its label was last written.
    fn labelled_at(&self, dir: &Path, name: &[u8], folder: &dyn FileHandle) -> Option<Duration> {
        folder.status(LABEL).ok().filter(|it| it.kind == InodeKind::File)?;
        let label = open_own_file(folder, LABEL, OFlags::RDONLY).ok()?;
        let about = label.metadata().ok().filter(|_| self.notes.is_original(dir, id_of(&label)))?;
        // A label that was moved by itself may lie among the application's files.
        let is_untouched =
            (about.ctime(), about.ctime_nsec()) == (about.mtime(), about.mtime_nsec());
        let written = about.modified().ok().filter(|_| is_untouched || name == HOUSEKEEPING)?;
        written.duration_since(UNIX_EPOCH).ok()
    }
}

struct EntryTimes {
    changed: Duration,
    /// If the file system has no creation times, this equals `changed`.
    created: Duration,
}

fn times(directory: &dyn FileHandle, name: &[u8]) -> Option<EntryTimes> {
    let (flags, wanted) = (AtFlags::SYMLINK_NOFOLLOW, StatxFlags::BTIME | StatxFlags::CTIME);
    let about = rustix::fs::statx(descriptor(directory), name, flags, wanted).ok()?;
    let [changed, created] = [about.stx_ctime, about.stx_btime]
        .map(|at| (at.tv_sec > 0).then(|| Duration::new(at.tv_sec.cast_unsigned(), at.tv_nsec)));
    Some(EntryTimes { changed: changed?, created: created.or(changed)? })
}

/// Returns whether a visible entry of `directory` was created before `time`.
fn has_entry_from_before(directory: &dyn FileHandle, time: Duration) -> io::Result<bool> {
    let names = directory.entries()?.into_iter().map(|(name, _)| name);
    let mut visible = names.filter(|name| !name.starts_with(b".") && name != b"lost+found");
    Ok(visible.any(|name| times(directory, &name).is_some_and(|it| it.created < time)))
}
