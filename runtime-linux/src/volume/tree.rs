//! Removing whole trees on the target, leaving alone what is not replicated.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use havre_core::replication::record::Location;
use rustix::{
    fs::{AtFlags, Dir, FileType, Mode},
    io::Errno,
};

use super::place::{DIRECTORY, ReplicatedDirectories};

/// The entries of a directory with their types, sorted by name, without `.` and `..`.
pub fn entries(dir: BorrowedFd<'_>) -> io::Result<Vec<(Vec<u8>, FileType)>> {
    let mut found = Vec::new();
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if name == b"." || name == b".." {
            continue;
        }
        let kind = match entry.file_type() {
            FileType::Unknown => {
                let stat = rustix::fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW)?;
                FileType::from_raw_mode(stat.st_mode)
            }
            kind => kind,
        };
        found.push((name.to_vec(), kind));
    }
    found.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(found)
}

/// A directory that is being emptied.
struct TreeLevel {
    name: Vec<u8>,
    entries: Vec<Vec<u8>>,
    /// No excluded entry was met in it, so that it can be removed.
    empties: bool,
}

/// Removes the entry `name` of `dir` with everything below it, except what is not replicated.
///
/// `location` is where the entry is. Says whether the entry is gone; an entry that is not there is
/// gone. However deep the tree is, one directory is open at a time.
pub fn remove(
    places: &ReplicatedDirectories,
    dir: BorrowedFd<'_>,
    name: &[u8],
    location: &Location,
) -> io::Result<bool> {
    if places.excludes(location) {
        return Ok(false);
    }
    if unlink(dir, name)? {
        return Ok(true);
    }
    let mut place = location.clone();
    let mut current = enter(dir, name)?;
    let mut levels = vec![TreeLevel::new(name.to_vec(), &current)?];
    while let Some(level) = levels.last_mut() {
        if let Some(entry) = level.entries.pop() {
            let inside = place.join(&entry);
            if places.excludes(&inside) {
                level.empties = false;
            } else if !unlink(current.as_fd(), &entry)? {
                current = enter(current.as_fd(), &entry)?;
                levels.push(TreeLevel::new(entry, &current)?);
                place = inside;
            }
            continue;
        }
        let Some(TreeLevel { name, empties, .. }) = levels.pop() else { break };
        let Some(above) = levels.last_mut() else {
            if empties {
                rustix::fs::unlinkat(dir, &*name, AtFlags::REMOVEDIR)?;
            }
            return Ok(empties);
        };
        current = enter(current.as_fd(), b"..")?;
        place.path.truncate(place.path.len().saturating_sub(name.len() + 1));
        if empties {
            rustix::fs::unlinkat(&current, &*name, AtFlags::REMOVEDIR)?;
        }
        above.empties &= empties;
    }
    Ok(true)
}

impl TreeLevel {
    fn new(name: Vec<u8>, dir: &OwnedFd) -> io::Result<Self> {
        let entries = entries(dir.as_fd())?.into_iter().map(|(name, _)| name).collect();
        Ok(Self { name, entries, empties: true })
    }
}

fn enter(dir: BorrowedFd<'_>, name: &[u8]) -> io::Result<OwnedFd> {
    Ok(rustix::fs::openat(dir, name, DIRECTORY, Mode::empty())?)
}

/// Removes an entry unless it is a directory with something in it; says whether it is gone.
fn unlink(dir: BorrowedFd<'_>, name: &[u8]) -> io::Result<bool> {
    match rustix::fs::unlinkat(dir, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => return Ok(true),
        Err(Errno::ISDIR | Errno::PERM) => {}
        Err(error) => return Err(error.into()),
    }
    match rustix::fs::unlinkat(dir, name, AtFlags::REMOVEDIR) {
        Ok(()) | Err(Errno::NOENT) => Ok(true),
        Err(Errno::NOTEMPTY | Errno::EXIST) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use havre_core::config::module::ReplicatedConfig;
    use tempfile::tempdir;

    use super::*;
    use crate::volume::place::{ExcludedEntries, open_root};

    #[test]
    fn a_tree_goes_however_deep_it_is_but_for_what_is_not_replicated() {
        let dir = tempdir().expect("tempdir");
        let config = ReplicatedConfig {
            dir: dir.path().to_owned(),
            excluded_paths: Vec::new(),
            excluded_names: vec![r"\.tmp$".into()],
            ..ReplicatedConfig::default()
        };
        let excluded = ExcludedEntries::new(&config).expect("an expression");
        let places = ReplicatedDirectories::new([(open_root(dir.path()).expect("open"), excluded)]);
        fs::create_dir_all(dir.path().join("a/keeps/deep")).expect("mkdir");
        fs::create_dir_all(dir.path().join("a/goes/deep")).expect("mkdir");
        fs::write(dir.path().join("a/keeps/deep/x.tmp"), b"").expect("write");
        fs::write(dir.path().join("a/keeps/deep/x"), b"").expect("write");
        let root = places.root(0).expect("there is one");
        let gone = |name: &[u8]| remove(&places, root, name, &Location::new(0, name));
        assert!(!gone(b"a").expect("removed"), "something stays");
        assert!(dir.path().join("a/keeps/deep/x.tmp").exists());
        assert!(!dir.path().join("a/keeps/deep/x").exists());
        assert!(!dir.path().join("a/goes").exists());

        let mut below = open_root(dir.path()).expect("open");
        for _ in 0..3000 {
            rustix::fs::mkdirat(&below, "d", Mode::RWXU).expect("mkdir");
            below = enter(below.as_fd(), b"d").expect("open");
        }
        drop(below);
        assert!(gone(b"d").expect("removed"));
        assert!(!dir.path().join("d").exists());
    }
}
