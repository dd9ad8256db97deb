//! Unpacks the files of a restore point with restic.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    io::BufReader,
    path::{Component, Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use havre_console::backup::{
    points::{RAW_NAMES, RestorePoint},
    restic::{Restic, pattern_of},
};
use havre_linux::storage::volume::backup::{StagingFolder, raw_names};
use havre_runtime::system::store::create_private_dir;
use serde::Deserialize;

use super::work::step;

pub(super) fn unpack(
    restic: &Restic<'_>,
    point: &RestorePoint,
    path: &Path,
    staging: &StagingFolder,
) -> Result<()> {
    // restic has had this option since version 0.15.
    let help = restic.run(&["restore", "--help"])?;
    let sparse = String::from_utf8_lossy(&help).contains("--sparse").then_some("--sparse");
    let include = format!("--include={}", pattern_of(path));
    let words = ["restore", "--no-lock", &include].into_iter().chain(sparse).map(OsStr::new);
    let into = staging.path()?;
    let rest = ["--target".as_ref(), into.as_os_str(), "--".as_ref(), point.id.as_ref()];
    restic.run_in(Path::new("/"), &Vec::from_iter(words.chain(rest)))?;
    let Some(description) = &point.raw_names else { return Ok(()) };
    let raw = restic.run(&["dump", "--no-lock", "--", description, &format!("/{RAW_NAMES}")])?;
    Ok(raw_names::repair(&*staging.open()?, &serde_json::from_slice::<Vec<_>>(&raw)?)?)
}

/// One line of `restic ls --json`. The first line describes the snapshot, and has neither field.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ListedEntry {
    path: PathBuf,
    r#type: String,
}

/// Returns how many entries restic unpacks in each directory of a point.
pub(super) fn count_entries(
    restic: &Restic<'_>,
    point: &RestorePoint,
) -> Result<BTreeMap<PathBuf, u64>> {
    let mut counts = BTreeMap::from_iter(point.directories.iter().map(|it| (it.clone(), 0)));
    let words = ["ls", "--no-lock", "--json", "--", &point.id].map(OsStr::new);
    restic.stream(Path::new("/"), &words, &mut |output| {
        for entry in serde_json::Deserializer::from_reader(BufReader::new(output)).into_iter() {
            let ListedEntry { path, r#type } = entry?;
            let directory = path.ancestors().skip(1).find(|it| counts.contains_key(*it));
            if let Some(count) = directory.and_then(|it| counts.get_mut(it)) {
                *count += u64::from(r#type != "socket");
            }
        }
        Ok(())
    })?;
    Ok(counts)
}

/// Unpacks one file or folder. A relative path begins in the point's only directory.
pub(super) fn extract(
    restic: &Restic<'_>,
    point: &RestorePoint,
    path: &Path,
    into: &Path,
) -> Result<()> {
    let path = match &point.directories[..] {
        [only] => only.join(path),
        _ => path.to_owned(),
    };
    let path = PathBuf::from_iter(path.components());
    ensure!(
        point.directories.iter().any(|it| path.starts_with(it))
            && path.components().all(|it| it != Component::ParentDir),
        "{} is not inside the point's directories: give its whole path",
        path.display()
    );
    let is_empty = into.read_dir().map_or(true, |mut entries| entries.next().is_none());
    ensure!(into.is_absolute() && is_empty, "{} must be a new or empty folder", into.display());
    create_private_dir(into).with_context(|| into.display().to_string())?;
    StagingFolder::fill(into, |staging| unpack(restic, point, &path, staging))?;
    let unpacked = into.join(path.strip_prefix("/")?);
    ensure!(unpacked.symlink_metadata().is_ok(), "the point does not contain {}", path.display());
    step(format!("The version of {} UTC is now at {}.", point.time(), unpacked.display()));
    Ok(())
}
