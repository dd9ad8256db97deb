//! Keeps the last three configurations that were applied for each module. Also keeps a backup
//! package of each module that was removed.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use super::{ModuleError, failed, folder};
use crate::{
    events::time::stamp,
    packages::archive::Package,
    system::store::{create_private_dir, write_private},
};

/// The number of earlier configurations that are kept for each module.
pub const KEPT: usize = 3;
/// The length of the timestamp at the end of a saved configuration's name.
const STAMP_CHARS: usize = 19;
/// If a timestamped name is already taken, a new name is tried after this delay.
const POLL: Duration = Duration::from_millis(20);

/// A configuration that was active earlier.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EarlierConfiguration {
    /// The time at which it was replaced, in UTC, such as `2026-01-31_12-00-00`.
    pub label: String,
    /// The folder in which it is saved.
    pub dir: PathBuf,
}

/// Returns an unused path in `dir`. The file name contains the current time. Timestamps have a
/// resolution of one second, so if the path is taken, this function waits for the next second.
fn unused_path(dir: &Path, name: &str, extension: &str) -> PathBuf {
    loop {
        let now: String = stamp(SystemTime::now()).chars().take(STAMP_CHARS).collect();
        let now = now.replace(' ', "_").replace(':', "-");
        let path = dir.join(format!("{name}_{now}{extension}"));
        if !path.exists() {
            return path;
        }
        std::thread::sleep(POLL);
    }
}

/// Saves a copy of a folder that is about to be replaced, and removes all but the newest [`KEPT`]
/// copies.
pub(super) fn keep(kept: &Path, name: &str, dir: &Path) -> Result<(), ModuleError> {
    if !dir.is_dir() {
        return Ok(());
    }
    create_private_dir(kept).map_err(failed(kept))?;
    let target = unused_path(kept, name, "");
    let id = fs::read_to_string(dir.join("id")).unwrap_or_default();
    folder::replace(dir, &target, id.trim(), &[])?;
    let all = list(kept, name)?;
    for old in all.iter().skip(KEPT) {
        fs::remove_dir_all(&old.dir).map_err(failed(&old.dir))?;
    }
    Ok(())
}

/// Returns the saved configurations of a module, newest first.
pub(super) fn list(kept: &Path, name: &str) -> Result<Vec<EarlierConfiguration>, ModuleError> {
    let entries = match fs::read_dir(kept) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(source) => return Err(failed(kept)(source)),
    };
    let mut found = Vec::new();
    for entry in entries {
        let dir = entry.map_err(failed(kept))?.path();
        let file = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let label = file.strip_prefix(name).and_then(|rest| rest.strip_prefix('_'));
        // Accept only a plain timestamp as the label. This skips temporary copies, which have an
        // extension, and other modules whose names begin with this module's name.
        let plain = |label: &&str| {
            label.len() == STAMP_CHARS
                && label.chars().all(|c| c.is_ascii_digit() || "-_".contains(c))
        };
        if let Some(label) = label.filter(plain) {
            found.push(EarlierConfiguration { label: label.to_owned(), dir: dir.clone() });
        }
    }
    found.sort_by(|a, b| b.label.cmp(&a.label));
    Ok(found)
}

/// Saves a folder durably as a package, before the folder is removed.
pub(super) fn back_up(backups: &Path, name: &str, dir: &Path) -> Result<PathBuf, ModuleError> {
    create_private_dir(backups).map_err(failed(backups))?;
    let target = unused_path(backups, name, ".safe");
    let bytes = Package::of_folder(dir).and_then(|package| package.to_zip());
    let bytes = bytes.map_err(failed(dir))?;
    write_private(&target, &bytes).map_err(failed(&target))?;
    Ok(target)
}
