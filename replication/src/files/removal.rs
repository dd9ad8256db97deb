//! Removes whole trees on the secondary, leaving alone what is not replicated.

use std::io::{self, ErrorKind};

use havre_core::replication::record::Location;

use super::directories::ReplicatedDirectories;
use crate::fs::{FileHandle, OpenFor};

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

/// Removes an entry unless it is a directory with something in it; says whether it is gone.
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
