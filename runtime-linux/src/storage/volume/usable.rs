//! Checks whether a replicated directory can be used. The errors give the cause and the remedy.

use std::{io, os::unix::fs::MetadataExt as _, path::Path};

use havre_core::{config::module::ReplicatedConfig, replication::record::Location};
use havre_runtime::volume::room;
use rustix::fs::{Mode, OFlags, StatVfsMountFlags};

use super::{fs::CheckedDirectory, mounting, settings::VolumeSettings, system_mounts};
use crate::{process::open_files, storage::volume::error::VolumeError};

/// Checks a directory before anything is mounted over it.
///
/// # Errors
/// Fails with the cause and the remedy if the directory cannot be used.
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
    CheckedDirectory::at(dir).map_err(|error| VolumeError::at(dir, error))?;
    if let Some(inside) = system_mounts::storage_inside(dir) {
        return Err(VolumeError::NestedMount { directory: dir.clone(), inside });
    }
    for path in &config.to_check {
        let path = dir.join(path);
        path.symlink_metadata().map_err(|error| VolumeError::ToCheck { path, error })?;
    }
    Ok(())
}

/// Returns whether `directory` is on an overlay of several file systems. Such an overlay reports
/// different device numbers for files and directories.
/// Source: Linux, Documentation/filesystems/overlayfs.rst, "Inode properties".
fn is_mixed_overlay(directory: &Path, device: u64) -> bool {
    if !rustix::fs::statfs(directory).is_ok_and(|it| it.f_type == libc::OVERLAYFS_SUPER_MAGIC) {
        return false;
    }
    // Before Linux 6.10, overlayfs lacks `O_TMPFILE`, so fall back to the existing entries.
    let new = rustix::fs::open(directory, OFlags::TMPFILE | OFlags::WRONLY, Mode::empty());
    let mut entries = directory.read_dir().into_iter().flatten().flatten();
    match new.and_then(rustix::fs::fstat) {
        Ok(file) => file.st_dev != device,
        Err(_) => entries.any(|entry| entry.metadata().is_ok_and(|file| file.dev() != device)),
    }
}

/// Raises the open-file limit, because a node keeps up to 4096 files open for each directory.
///
/// # Errors
/// Fails if the limit cannot be raised far enough.
pub(super) fn check_limits() -> Result<(), VolumeError> {
    const LEAST: u64 = 8192;
    match open_files::raise() {
        limit if limit < LEAST => Err(VolumeError::OpenFileLimit { limit, needed: LEAST }),
        _ => Ok(()),
    }
}

/// Explains a failed change of the entry `place` on a secondary. Uses `otherwise` if the error has
/// no specific explanation.
pub(super) fn describe_disk_error(
    settings: &VolumeSettings,
    error: &io::Error,
    place: Option<Location>,
    otherwise: String,
) -> String {
    let all = settings.rfs.directories.iter().zip(0..=u8::MAX);
    let affected = all.filter(|(_, root)| place.as_ref().is_none_or(|it| it.root == *root));
    let directories = Vec::from_iter(affected.map(|(config, _)| &config.dir));
    let places = Vec::from_iter(directories.iter().map(|dir| dir.display().to_string())).join(", ");
    let file = match place.filter(|it| !it.path.is_empty()) {
        Some(it) => format!("{places}/{}", String::from_utf8_lossy(&it.path).escape_debug()),
        None => places.clone(),
    };
    let no_room = |remedy| {
        format!(
            "no room for this copy of {file}: {remedy}, or delete replicated files on the \
             primary; replication then resumes automatically"
        )
    };
    match error.kind() {
        io::ErrorKind::StorageFull if directories.iter().any(|dir| room::is_out_of_inodes(dir)) => {
            no_room("its file system has run out of inodes (see `df -i`): enlarge it")
        }
        io::ErrorKind::StorageFull => {
            no_room("enlarge its file system, free space outside the replicated directory")
        }
        io::ErrorKind::QuotaExceeded => no_room("raise the quota"),
        io::ErrorKind::ExecutableFileBusy => format!(
            "{file} cannot be changed while it runs as a program on the secondary: a resync will \
             replace the file"
        ),
        io::ErrorKind::ReadOnlyFilesystem => format!(
            "the file system of {places} is read-only: check the disk and remount it (`mount -o \
             remount,rw`); replication then resumes automatically"
        ),
        _ => format!("{file}: {otherwise}"),
    }
}
