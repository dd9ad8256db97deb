//! Earlier configurations: the last three of each module that were applied, and a package of each
//! module that was removed.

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

/// Earlier configurations of one module that are kept.
pub const KEPT: usize = 3;
/// Letters of the date and time at the end of a kept configuration's name.
const STAMP_CHARS: usize = 19;
/// Pause before the next look whether a name is free.
const POLL: Duration = Duration::from_millis(20);

/// A configuration that was applied before.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EarlierConfiguration {
    /// When it was replaced: `2026-01-31_12-00-00`, UTC.
    pub label: String,
    /// Its folder.
    pub dir: PathBuf,
}

/// A path of its own in `dir` for what is put aside now. Names tell seconds apart: this waits until
/// the second of an earlier one is over.
fn free(dir: &Path, name: &str, extension: &str) -> PathBuf {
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

/// Copies a folder that is about to be replaced, and removes the copies beyond the last [`KEPT`].
pub(super) fn keep(kept: &Path, name: &str, dir: &Path) -> Result<(), ModuleError> {
    if !dir.is_dir() {
        return Ok(());
    }
    create_private_dir(kept).map_err(failed(kept))?;
    let target = free(kept, name, "");
    let id = fs::read_to_string(dir.join("id")).unwrap_or_default();
    folder::replace(dir, &target, id.trim(), &[])?;
    let all = list(kept, name)?;
    for old in all.iter().skip(KEPT) {
        fs::remove_dir_all(&old.dir).map_err(failed(&old.dir))?;
    }
    Ok(())
}

/// The kept configurations of a module, newest first.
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
        // The name of another module may begin alike, and half-made copies have an extension.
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

/// Packs a folder that is about to be removed, durably.
pub(super) fn back_up(backups: &Path, name: &str, dir: &Path) -> Result<PathBuf, ModuleError> {
    create_private_dir(backups).map_err(failed(backups))?;
    let target = free(backups, name, ".safe");
    let bytes = Package::of_folder(dir).and_then(|package| package.to_zip());
    let bytes = bytes.map_err(failed(dir))?;
    write_private(&target, &bytes).map_err(failed(&target))?;
    Ok(target)
}
