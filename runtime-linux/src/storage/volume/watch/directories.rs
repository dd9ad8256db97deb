//! Watches each directory separately, on a file system that cannot be watched as a whole, such as
//! overlayfs.
//!
//! This watch sees less than [`super::NameWatch`]. It misses writes through a mapping or an outside
//! hard link. It also misses changes in a new directory until the event for that directory's
//! creation has been read.

use std::{
    collections::HashMap,
    io,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
};

use havre_core::replication::record::Location;
use havre_replication::{
    files::directories::ReplicatedDirectories,
    fs::{OpenFor, found},
};

use super::{FanotifyGroup, WatchedChange, parse, record};
use crate::storage::volume::{entries, fs::descriptor, handles::KernelHandle};

const EVENTS: u64 = libc::FAN_CREATE
    | libc::FAN_DELETE
    | libc::FAN_DELETE_SELF
    | libc::FAN_MOVE
    | libc::FAN_ATTRIB
    | libc::FAN_MODIFY
    | libc::FAN_ONDIR
    | libc::FAN_EVENT_ON_CHILD;

#[derive(Debug)]
pub(in crate::storage::volume) struct DirectoryWatch {
    /// One fanotify group for each replicated directory, because handles of two file systems can be
    /// equal.
    trees: Vec<WatchedTree>,
}

#[derive(Debug)]
struct WatchedTree {
    group: FanotifyGroup,
    root: u8,
    /// The last known path of each watched directory.
    paths: HashMap<KernelHandle, PathBuf>,
}

impl DirectoryWatch {
    /// Walks the directories and starts the watch. The walk stops early if `go_on` returns `false`.
    pub(in crate::storage::volume) fn new(
        places: &ReplicatedDirectories,
        go_on: &dyn Fn() -> bool,
    ) -> io::Result<Self> {
        let watch = |top: Location| {
            let group = FanotifyGroup::new(libc::FAN_REPORT_DFID_NAME | libc::FAN_UNLIMITED_MARKS)?;
            let mut tree = WatchedTree { group, root: top.root, paths: HashMap::new() };
            tree.add(places, Path::new(""), go_on).map(|()| tree)
        };
        Ok(Self { trees: places.tops().map(watch).collect::<io::Result<_>>()? })
    }

    /// Returns the changes since the last call. Omits a change if `is_own` returns `true` for its
    /// process. A change is reported for the whole replicated directory, because the recorded paths
    /// of subdirectories may be out of date.
    pub(in crate::storage::volume) fn take(
        &mut self,
        places: &ReplicatedDirectories,
        is_own: impl Fn(u32) -> bool,
    ) -> io::Result<Vec<WatchedChange>> {
        let mut changes = Vec::new();
        for tree in &mut self.trees {
            let (mut new, mut gone, mut writer) = (Vec::new(), Vec::new(), None);
            tree.group.take(|bytes| {
                let entry = record(bytes, libc::FAN_EVENT_INFO_TYPE_DFID_NAME);
                let (Some(event), Some(entry)) = (parse(bytes), entry) else { return };
                let path = tree.paths.get(&entry.handle).map(|parent| parent.join(entry.name()));
                let is_excluded = |path: &PathBuf| places.excludes(&tree.location(path));
                if !is_own(event.pid) && !path.as_ref().is_some_and(is_excluded) {
                    writer = Some(event.pid);
                }
                let is_named = event.mask & (libc::FAN_CREATE | libc::FAN_MOVED_TO) != 0;
                if is_named && event.mask & libc::FAN_ONDIR != 0 {
                    new.push(path.unwrap_or_default());
                }
                gone.extend((event.mask & libc::FAN_DELETE_SELF != 0).then_some(entry.handle));
            })?;
            gone.iter().for_each(|directory| drop(tree.paths.remove(directory)));
            new.iter().try_for_each(|top| tree.add(places, top, &|| true))?;
            let top = (tree.root.into(), PathBuf::new());
            changes.extend(writer.map(|pid| WatchedChange::at(top, pid)));
        }
        Ok(changes)
    }
}

impl WatchedTree {
    fn location(&self, path: &Path) -> Location {
        Location::new(self.root, path.as_os_str().as_bytes())
    }

    /// Watches `top` and the directories below it.
    fn add(
        &mut self,
        places: &ReplicatedDirectories,
        top: &Path,
        go_on: &dyn Fn() -> bool,
    ) -> io::Result<()> {
        let root = descriptor(&**places.root(self.root)?);
        for path in entries::directories(root, top).take_while(|_| go_on()) {
            let opened = found(places.open(&self.location(&path), OpenFor::Entries))?;
            let Some(directory) = opened.as_deref().map(descriptor) else { continue };
            self.group.mark(libc::FAN_MARK_INODE, EVENTS, directory)?;
            self.paths.insert(KernelHandle::in_events(directory)?, path);
        }
        Ok(())
    }
}
