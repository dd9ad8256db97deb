//! Copies, compares and replaces module folders as a whole.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use super::{EXPANDED, ModuleError, failed};
use crate::system::{
    plain,
    store::{create_private_dir, rename, sync_dir, when_released},
};

/// The maximum number of entries in a module's folder, and its maximum depth.
const ENTRIES_MAX: usize = 10_000;
const DEPTH_MAX: usize = 16;

/// Replaces the folder `to` with a copy of `from`, and writes the module id to the file `id`. `to`
/// is always either the old or the new folder, never a mixture. If `to` is missing after a crash,
/// the old folder is in `NAME.old`.
///
/// `extra` lists additional files to write, with their relative paths.
pub(super) fn replace(
    from: &Path,
    to: &Path,
    id: &str,
    extra: &[(&str, Vec<u8>)],
) -> Result<(), ModuleError> {
    let parent = to.parent().unwrap_or_else(|| Path::new("."));
    create_private_dir(parent).map_err(failed(parent))?;
    let (new, old) = (TemporaryFolder::new(to.with_extension("new"))?, to.with_extension("old"));
    let mut budget = ENTRIES_MAX;
    copy(from, new.path(), DEPTH_MAX, &mut budget)?;
    let id_file = new.path().join("id");
    write(&id_file, id.as_bytes()).map_err(failed(&id_file))?;
    for (name, bytes) in extra {
        let file = new.path().join(name);
        write(&file, bytes).map_err(failed(&file))?;
    }
    sync_dir(new.path()).map_err(failed(new.path()))?;
    if to.exists() {
        remove(&old)?;
        rename(to, &old).map_err(in_use).map_err(failed(to))?;
    }
    rename(new.path(), to).map_err(failed(to))?;
    sync_dir(parent).map_err(failed(parent))?;
    // The new folder is in effect, even if the old folder cannot be removed now.
    drop(TemporaryFolder(old));
    Ok(())
}

/// On Windows, adds a remedy to an error. Windows cannot rename or remove a folder while it is a
/// program's working directory.
fn in_use(error: io::Error) -> io::Error {
    let remedy = "if a program is running in this folder, stop the module; in scripts, start \
        programs in another folder with `start /d FOLDER`";
    if cfg!(windows) { io::Error::new(error.kind(), format!("{error}; {remedy}")) } else { error }
}

/// A temporary folder, removed with all its content when this value is dropped.
#[derive(Debug)]
pub(super) struct TemporaryFolder(PathBuf);

impl TemporaryFolder {
    /// Reserves `path` for a temporary folder, and removes anything that a crash left there.
    pub(super) fn new(path: PathBuf) -> Result<Self, ModuleError> {
        remove(&path)?;
        Ok(Self(path))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TemporaryFolder {
    fn drop(&mut self) {
        // If the folder cannot be removed now, it is removed when its name is next used.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Removes a folder if it exists.
pub(super) fn remove(path: &Path) -> Result<(), ModuleError> {
    match when_released(|| fs::remove_dir_all(path)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(path)(in_use(error))),
        _ => Ok(()),
    }
}

/// Copies a folder, with the permissions of its files. A symbolic link is replaced by a copy of its
/// target, because the target may not exist where the copy is used.
fn copy(from: &Path, to: &Path, depth: usize, budget: &mut usize) -> Result<(), ModuleError> {
    let too_much = || failed(from)(io::Error::other("too many files or levels for a module"));
    if depth == 0 {
        return Err(too_much());
    }
    create_private_dir(to).map_err(failed(to))?;
    for entry in fs::read_dir(from).map_err(failed(from))? {
        *budget = budget.checked_sub(1).ok_or_else(too_much)?;
        let name = entry.map_err(failed(from))?.file_name();
        let (source, target) = (from.join(&name), to.join(&name));
        if source.is_dir() {
            copy(&source, &target, depth - 1, budget)?;
        } else {
            copy_file(&source, &target).map_err(failed(&source))?;
        }
    }
    sync_dir(to).map_err(failed(to))
}

/// Copies a file durably, with its permissions. The copy is flushed through the handle that wrote
/// it. Reopening it would fail on Windows if the file is read-only, because a flush needs write
/// access there.
fn copy_file(source: &Path, target: &Path) -> io::Result<()> {
    let mut from = plain::open(source)?;
    let metadata = from.metadata()?;
    let mut to = File::create(target)?;
    io::copy(&mut from, &mut to)?;
    to.set_permissions(metadata.permissions())?;
    to.sync_all()
}

/// Writes a file durably.
fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// Returns the files that differ between an active folder and another folder, keyed by relative
/// path. Each value says whether the file exists in `active` and in `other`. The expanded
/// configuration is ignored, because it is generated for each active folder.
pub(super) fn differing(
    active: &Path,
    other: &Path,
) -> Result<BTreeMap<PathBuf, (bool, bool)>, ModuleError> {
    let (mut active, mut other) = (contents(active)?, contents(other)?);
    active.remove(Path::new(EXPANDED));
    other.remove(Path::new(EXPANDED));
    let names =
        active.keys().chain(other.keys()).filter(|name| active.get(*name) != other.get(*name));
    Ok(names
        .map(|name| (name.clone(), (active.contains_key(name), other.contains_key(name))))
        .collect())
}

/// Returns the digest of every file in a folder, keyed by relative path.
fn contents(dir: &Path) -> Result<BTreeMap<PathBuf, blake3::Hash>, ModuleError> {
    let mut found = BTreeMap::new();
    let mut pending = vec![dir.to_owned()];
    while let Some(next) = pending.pop() {
        for entry in fs::read_dir(&next).map_err(failed(&next))? {
            let path = entry.map_err(failed(&next))?.path();
            if path.is_dir() {
                pending.push(path);
            } else {
                let bytes = fs::read(&path).map_err(failed(&path))?;
                let name = path.strip_prefix(dir).unwrap_or(&path).to_owned();
                found.insert(name, blake3::hash(&bytes));
            }
        }
        if found.len() > ENTRIES_MAX {
            return Err(failed(dir)(io::Error::other("too many files for a module")));
        }
    }
    Ok(found)
}
