//! Support for the quarantine, where a resync saves the files that it would otherwise overwrite or
//! delete. This file lists the quarantine folders, stores the list of replicated files, and
//! measures the size of a copy.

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
    housekeeping,
    quarantine::{DIVERGED, ReplicatedFiles},
    resync::tree_size,
};
use havre_replication::fs::{FileHandle, InodeKind, OpenFor};

use super::{fs::root_handle, settings::VolumeSettings};

/// The name of a list in the volume's state directory. The listed files are known to hold only
/// replicated data, so a resync need not quarantine them.
const LIST: &str = "quarantine-replicated";
/// The time limit for measuring all directories before a resync. Each directory still gets at least
/// `SIZING_SHARE_MIN`.
const SIZING_LIMIT: Duration = Duration::from_secs(3);
const SIZING_SHARE_MIN: Duration = Duration::from_millis(100);
/// Counting stops at this many entries, because the count is only displayed.
const COUNTED_MAX: u64 = 1_000_000;

/// Returns every quarantine folder in the replicated directories of a module.
pub(super) fn quarantined_folders(settings: &VolumeSettings) -> Vec<QuarantinedFiles> {
    let mut kept = Vec::new();
    for config in &settings.rfs.directories {
        // Ignore errors. A missing folder means that nothing was quarantined, and an unreadable
        // folder was not created by Havre.
        let own = root_handle(&config.dir).and_then(|root| housekeeping::open(&*root));
        let Ok(generations) = own.and_then(|own| own.open(DIVERGED, OpenFor::Entries)) else {
            continue;
        };
        for (name, _) in generations.entries().unwrap_or_default() {
            let mut place = config.dir.clone();
            place.extend([HOUSEKEEPING, DIVERGED, &name].map(OsStr::from_bytes));
            let (place, entries) = (place.display().to_string(), count(&*generations, name));
            kept.push(QuarantinedFiles { place, entries });
        }
    }
    kept.sort();
    kept
}

fn count(generations: &dyn FileHandle, folder: Vec<u8>) -> u64 {
    let mut due = vec![folder];
    let mut entries = 0;
    while let Some(next) = due.pop()
        && entries < COUNTED_MAX
    {
        let listed = generations.open(&next, OpenFor::Entries).and_then(|it| it.entries());
        for (name, kind) in listed.unwrap_or_default() {
            match kind {
                InodeKind::Directory => due.push([&next[..], &name].join(&b'/')),
                _ => entries += 1,
            }
        }
    }
    entries
}

/// Returns the size of each replicated directory, as far as it can be counted within a few seconds.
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

/// Reads the list of replicated files, as written by earlier resync attempts. An unreadable list
/// counts as empty.
pub(super) fn replicated_files(state_dir: &Path) -> ReplicatedFiles {
    let path = state_dir.join(LIST);
    let noted = fs::read(&path).unwrap_or_default();
    let list = File::options().create(true).append(true).open(&path).ok();
    // Truncate a partly written last entry, so that new entries are aligned.
    let whole = noted.len() - noted.len() % ReplicatedFiles::ENTRY_BYTES;
    let list = list.filter(|list| list.set_len(whole as u64).is_ok());
    ReplicatedFiles::new(&noted, list.map(|list| Box::new(list) as _))
}

/// Deletes the list of replicated files durably. Call this when those files may hold unreplicated
/// data again.
pub(super) fn forget_replicated_files(state_dir: &Path) -> io::Result<()> {
    match fs::remove_file(state_dir.join(LIST)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| havre_runtime::system::store::sync_dir(state_dir)),
    }
}
