//! Removes whole directory trees on the secondary, except for the entries that are excluded from
//! replication.

use std::io::{self, ErrorKind};

use havre_core::replication::record::Location;

use super::directories::ReplicatedDirectories;
use crate::fs::{FileHandle, OpenFor};

/// A directory that is being emptied.
struct TreeLevel {
    name: Vec<u8>,
    entries: Vec<Vec<u8>>,
    /// Whether the directory can be removed. This becomes false when an excluded entry is found in
    /// it.
    empties: bool,
}

/// Removes the entry `name` in `dir` with everything below it, except for excluded entries.
///
/// `location` is the entry's path. Returns `true` if the entry is gone or did not exist. Only one
/// directory is open at a time, however deep the tree is.
pub fn remove(
    places: &ReplicatedDirectories,
    dir: &dyn FileHandle,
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
    let mut current = dir.open(name, OpenFor::Entries)?;
    let mut levels = vec![TreeLevel::new(name.to_vec(), &*current)?];
    while let Some(level) = levels.last_mut() {
        if let Some(entry) = level.entries.pop() {
            let inside = place.join(&entry);
            if places.excludes(&inside) {
                level.empties = false;
            } else if !unlink(&*current, &entry)? {
                current = current.open(&entry, OpenFor::Entries)?;
                levels.push(TreeLevel::new(entry, &*current)?);
                place = inside;
            }
            continue;
        }
        let Some(TreeLevel { name, empties, .. }) = levels.pop() else { break };
        let Some(above) = levels.last_mut() else {
            if empties {
                dir.remove_directory(&name)?;
            }
            return Ok(empties);
        };
        current = current.open_parent()?;
        place.path.truncate(place.path.len().saturating_sub(name.len() + 1));
        if empties {
            current.remove_directory(&name)?;
        }
        above.empties &= empties;
    }
    Ok(true)
}

impl TreeLevel {
    fn new(name: Vec<u8>, dir: &dyn FileHandle) -> io::Result<Self> {
        let entries = dir.entries()?.into_iter().map(|(name, _)| name).collect();
        Ok(Self { name, entries, empties: true })
    }
}

/// Removes an entry unless it is a non-empty directory. Returns whether the entry is gone.
fn unlink(dir: &dyn FileHandle, name: &[u8]) -> io::Result<bool> {
    let removed = dir.unlink(name).or_else(|error| match error.kind() {
        ErrorKind::IsADirectory => dir.remove_directory(name),
        _ => Err(error),
    });
    match removed {
        Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => Ok(false),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(true),
    }
}
