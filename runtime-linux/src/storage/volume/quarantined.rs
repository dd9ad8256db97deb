//! What the quarantine needs beside the files themselves: its folders as they are reported, the
//! stored list of replicated files, and the sizes of a copy.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io,
    os::unix::ffi::OsStrExt as _,
    path::Path,
    time::{Duration, Instant},
};

use havre_core::{
    replication::{quarantine::CopySize, record::Location},
    status::QuarantinedFiles,
};
use havre_replication::files::{
    directories::ReplicatedDirectories,
    exclusions::HOUSEKEEPING,
    quarantine::{DIVERGED, ReplicatedFiles},
    resync::tree_size,
};

use super::settings::VolumeSettings;

/// The name of the list of replicated files in the volume's state directory.
const LIST: &str = "quarantine-replicated";
/// Time for measuring all directories before a resync, and the least that each of them gets.
const SIZING_LIMIT: Duration = Duration::from_secs(3);
const SIZING_SHARE_MIN: Duration = Duration::from_millis(100);
/// Entries counted at most: the number is only shown.
const COUNTED_MAX: u64 = 1_000_000;

/// Every quarantine folder in the replicated directories of a module.
pub(super) fn quarantined_folders(settings: &VolumeSettings) -> Vec<QuarantinedFiles> {
    let mut kept = Vec::new();
    for config in &settings.rfs.directories {
        let [housekeeping, diverged] = [HOUSEKEEPING, DIVERGED].map(OsStr::from_bytes);
        let generations = config.dir.join(housekeeping).join(diverged);
        // Without the folder nothing was kept; one that cannot be read is not ours.
        for entry in fs::read_dir(generations).into_iter().flatten().flatten() {
            let entries = count(&entry.path());
            kept.push(QuarantinedFiles { place: entry.path().display().to_string(), entries });
        }
    }
    kept.sort();
    kept
}

fn count(directory: &Path) -> u64 {
    let mut due = vec![directory.to_owned()];
    let mut entries = 0;
    while let Some(next) = due.pop()
        && entries < COUNTED_MAX
    {
        for entry in fs::read_dir(next).into_iter().flatten().flatten() {
            match entry.file_type() {
                Ok(kind) if kind.is_dir() => due.push(entry.path()),
                _ => entries += 1,
            }
        }
    }
    entries
}

/// The size of each replicated directory, as far as it can be counted within a few seconds.
pub(super) fn directory_sizes(places: &mut ReplicatedDirectories) -> Vec<CopySize> {
    let tops: Vec<Location> = places.tops().collect();
    let (end, mut left) = (Instant::now() + SIZING_LIMIT, tops.len());
    let measure = |top| {
        let share = end.saturating_duration_since(Instant::now()) / left as u32;
        let end = Instant::now() + share.max(SIZING_SHARE_MIN);
        left -= 1;
        tree_size(places, top, &|| Instant::now() < end)
    };
    tops.into_iter().map(measure).collect()
}

/// Reads what earlier attempts at a resync noted. An unreadable list counts as empty.
pub(super) fn replicated_files(state_dir: &Path) -> ReplicatedFiles {
    let path = state_dir.join(LIST);
    let noted = fs::read(&path).unwrap_or_default();
    let list = File::options().create(true).append(true).open(&path).ok();
    // Cut a torn last entry off, so that the next ones are aligned.
    let whole = noted.len() - noted.len() % ReplicatedFiles::ENTRY_BYTES;
    let list = list.filter(|list| list.set_len(whole as u64).is_ok());
    ReplicatedFiles::new(&noted, list.map(|list| Box::new(list) as _))
}

/// Deletes the list durably, when the files may hold unreplicated data again.
pub(super) fn forget_replicated_files(state_dir: &Path) -> io::Result<()> {
    match fs::remove_file(state_dir.join(LIST)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| havre_runtime::system::store::sync_dir(state_dir)),
    }
}
