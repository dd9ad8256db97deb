//! Whether a replicated directory can be used; if not, why and what to do, in words.

use std::{io, os::unix::fs::MetadataExt as _, path::Path};

use havre_core::config::module::ReplicatedConfig;
use havre_runtime::volume::room;
use rustix::fs::{Mode, OFlags, StatVfsMountFlags};

use super::{mounting, settings::VolumeSettings};
use crate::{fuse, process::open_files, storage::volume::error::VolumeError};

/// Looks at a directory before it is mounted over, or covered.
///
/// # Errors
/// It cannot be used: why, and what to do.
pub(super) fn check(
    settings: &VolumeSettings,
    config: &ReplicatedConfig,
) -> Result<(), VolumeError> {
    let dir = &config.dir;
    if let Some(obstacle) = mounting::obstacle(settings, dir) {
        return Err(VolumeError::Covered(obstacle));
    }
    let kind = std::fs::metadata(dir).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => VolumeError::Missing(dir.clone()),
        _ => VolumeError::at(dir, error),
    })?;
    if !kind.is_dir() {
        return Err(VolumeError::NotADirectory(dir.clone()));
    }
    let file_system = rustix::fs::statvfs(dir).map_err(|error| VolumeError::at(dir, error))?;
    if file_system.f_flag.contains(StatVfsMountFlags::RDONLY) {
        return Err(VolumeError::ReadOnly(dir.clone()));
    }
    if is_mixed_overlay(dir, kind.dev()) {
        return Err(VolumeError::MixedOverlay(dir.clone()));
    }
    if let Some(inside) = fuse::mounts_below(dir).unwrap_or_default().into_iter().next() {
        return Err(VolumeError::NestedMount { directory: dir.clone(), inside });
    }
    for path in &config.to_check {
        let path = dir.join(path);
        path.symlink_metadata().map_err(|error| VolumeError::ToCheck { path, error })?;
    }
    Ok(())
}

/// Such an overlay gives files another device than directories.
/// Source: Linux, Documentation/filesystems/overlayfs.rst, "Inode properties".
fn is_mixed_overlay(directory: &Path, device: u64) -> bool {
    if !rustix::fs::statfs(directory).is_ok_and(|it| it.f_type == libc::OVERLAYFS_SUPER_MAGIC) {
        return false;
    }
    // Before Linux 6.10 an overlay makes no file without a name.
    let new = rustix::fs::open(directory, OFlags::TMPFILE | OFlags::WRONLY, Mode::empty());
    let mut entries = directory.read_dir().into_iter().flatten().flatten();
    match new.and_then(rustix::fs::fstat) {
        Ok(file) => file.st_dev != device,
        Err(_) => entries.any(|entry| entry.metadata().is_ok_and(|file| file.dev() != device)),
    }
}

/// Raises the limit of open files: each node keeps up to 4096 open for a directory.
///
/// # Errors
/// It cannot be raised far enough.
pub(super) fn check_limits() -> Result<(), VolumeError> {
    const LEAST: u64 = 8192;
    match open_files::raise() {
        limit if limit < LEAST => Err(VolumeError::OpenFileLimit { limit, needed: LEAST }),
        _ => Ok(()),
    }
}

/// What a failed write into the copy means. `otherwise`: what to say if nothing better is known.
pub(super) fn disk_in_words(
    settings: &VolumeSettings,
    error: &io::Error,
    otherwise: String,
) -> String {
    let places: Vec<_> =
        settings.rfs.directories.iter().map(|d| d.dir.display().to_string()).collect();
    let places = places.join(", ");
    let mut directories = settings.rfs.directories.iter().map(|config| &config.dir);
    match error.kind() {
        io::ErrorKind::StorageFull
            if let Some(full) = directories.find(|dir| room::is_out_of_inodes(dir)) =>
        {
            let (place, remedy) = (full.display(), room::remedy(full));
            format!(
                "no room for this copy of {place}: {remedy}; replication goes on by itself then"
            )
        }
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => format!(
            "no room for this copy of {places}: make room on its file system (or raise the \
             quota); replication goes on by itself then"
        ),
        io::ErrorKind::ReadOnlyFilesystem => format!(
            "the file system of {places} is read-only: check the disk, remount it (`mount -o \
             remount,rw`); replication goes on by itself then"
        ),
        _ => otherwise,
    }
}
