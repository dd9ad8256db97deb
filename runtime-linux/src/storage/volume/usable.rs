//! Whether a replicated directory can be used; if not, why and what to do, in words.

use std::{io, os::unix::fs::MetadataExt as _, path::Path};

use havre_core::config::module::ReplicatedConfig;
use havre_runtime::volume::room;
use rustix::fs::{Mode, OFlags, StatVfsMountFlags};

use super::{mounting, settings::VolumeSettings};
use crate::{fuse, process::open_files};

/// Looks at a directory before it is mounted over, or covered.
///
/// # Errors
/// It cannot be used: why, and what to do.
pub(super) fn check(settings: &VolumeSettings, config: &ReplicatedConfig) -> Result<(), String> {
    let place = config.dir.display();
    if let Some(obstacle) = mounting::obstacle(settings, &config.dir) {
        return Err(obstacle);
    }
    let kind = std::fs::metadata(&config.dir).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => format!(
            "{place} does not exist on this node: make it, or mount the file system that it is on"
        ),
        _ => format!("{place}: {error}"),
    })?;
    if !kind.is_dir() {
        return Err(format!("{place} is not a directory: replicate the directory that it is in"));
    }
    let file_system = rustix::fs::statvfs(&config.dir).map_err(|e| format!("{place}: {e}"))?;
    if file_system.f_flag.contains(StatVfsMountFlags::RDONLY) {
        return Err(format!(
            "{place} is on a read-only file system: remount it (`mount -o remount,rw`); if the \
             kernel made it read-only after an error, check the disk first"
        ));
    }
    if is_mixed_overlay(&config.dir, kind.dev()) {
        return Err(format!(
            "{place} is on an overlay of several file systems, whose files cannot be told apart by \
             their numbers: mount an ordinary file system there (in a container, a volume)"
        ));
    }
    // Serve even if the list of mounts cannot be read.
    if let Some(inside) = fuse::mounts_below(&config.dir).unwrap_or_default().first() {
        return Err(format!(
            "{inside} is a file system of its own inside {place}, which applications cannot use \
             while {place} is replicated: unmount it, or mount it elsewhere and replicate it as a \
             directory of its own"
        ));
    }
    for path in &config.to_check {
        let path = config.dir.join(path);
        path.symlink_metadata().map_err(|error| {
            let path = path.display();
            format!("{path}, which <tocheck> demands: {error}; is the right file system mounted?")
        })?;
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
pub(super) fn check_limits() -> Result<(), String> {
    const LEAST: u64 = 8192;
    match open_files::raise() {
        limit if limit < LEAST => Err(format!(
            "this daemon may open only {limit} files, and replication needs {LEAST}: raise the \
             hard limit (LimitNOFILE= of the service, `ulimit -Hn` of the shell)"
        )),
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
