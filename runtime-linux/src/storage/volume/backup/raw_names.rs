//! Keeps what restic would damage. restic stores the target of a symbolic link and the name of an
//! extended attribute as JSON text, and so replaces every byte that is not valid UTF-8. Havre
//! stores the true bytes beside the point, and puts them back after unpacking.

use std::{io, os::unix::ffi::OsStrExt as _, path::PathBuf};

use havre_core::replication::record::Location;
use havre_replication::{
    files::exclusions::HOUSEKEEPING,
    fs::{FileHandle, InodeKind, NewEntry, OpenFor, Xattrs, found, set_xattrs},
};
use serde::{Deserialize, Serialize};

use crate::storage::volume::fs::root_handle;

/// An entry whose link target or attribute names are not valid UTF-8.
#[derive(Debug, Serialize, Deserialize)]
pub struct RawEntry {
    /// The absolute path, without its first slash.
    path: Vec<u8>,
    target: Option<Vec<u8>>,
    xattrs: Xattrs,
}

pub fn find(directories: &[PathBuf]) -> io::Result<Vec<RawEntry>> {
    let (is_raw, mut entries) = (|bytes: &[u8]| str::from_utf8(bytes).is_err(), Vec::new());
    for directory in directories {
        let (root, mut due) = (root_handle(directory)?, vec![Location::new(0, *b"")]);
        let top = Location::new(0, &directory.as_os_str().as_bytes()[1..]);
        while let Some(place) = due.pop() {
            let folder = root.open(&place.path, OpenFor::Entries)?;
            for (name, kind) in folder.entries()? {
                let inside = place.join(&name);
                let target = (kind == InodeKind::Symlink).then(|| folder.read_link(&name));
                let (target, xattrs) = (target.transpose()?, folder.xattrs(&name)?);
                if target.as_deref().is_some_and(is_raw) || xattrs.iter().any(|it| is_raw(&it.0)) {
                    entries.push(RawEntry { path: top.join(&inside.path).path, target, xattrs });
                }
                if kind == InodeKind::Directory && inside.path != HOUSEKEEPING {
                    due.push(inside);
                }
            }
        }
    }
    Ok(entries)
}

/// Repairs those entries that were unpacked below `root`.
pub fn repair(root: &dyn FileHandle, entries: &[RawEntry]) -> io::Result<()> {
    for RawEntry { path, target, xattrs } in entries {
        let place = Location::new(0, &path[..]);
        place.check().map_err(io::Error::other)?;
        let Some((parent, name)) = place.split() else { continue };
        let Some(folder) = found(root.open(&parent.path, OpenFor::Entries))? else { continue };
        let Some(status) = found(folder.status(name))? else { continue };
        if let Some(target) = target {
            folder.unlink(name)?;
            folder.make(name, NewEntry::Symlink(target))?;
            folder.set_owner(name, Some(status.attributes.uid), Some(status.attributes.gid))?;
            folder.set_times(name, None, Some(status.attributes.modified))?;
        }
        set_xattrs(&*folder, name, xattrs)?;
    }
    Ok(())
}
