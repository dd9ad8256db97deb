//! Mounts FUSE over the replicated directories, and hands the mounts' descriptors to the descriptor
//! store, a process that outlives the daemon.
//!
//! If the daemon dies, the store keeps the mounts alive and applications block. If the restarted
//! daemon becomes primary, it resumes the FUSE sessions. If it takes any other role, it closes the
//! sessions.

use std::{
    io,
    num::NonZeroU16,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

use rustix::io::Errno;

use super::{elsewhere, readonly, settings::VolumeSettings, watch::is_in_container};
use crate::{
    fuse::{self, FuseSession, MountOptions, MountedFileSystem, NoKeeper},
    storage::{
        descriptor_store::{self, DescriptorStoreClient, HeldSession, StoredDescriptors},
        volume::error::VolumeError,
    },
};

/// The kernel aborts a container's mount if a request has waited this long.
///
/// If a container is killed during a cache notification, the sender keeps the connection open, and
/// waits for a reply that no process can send any more. Only the kernel can then end the container.
/// On a host, the next daemon aborts the mount. The limit is high, because it also ends a request
/// that waits for a slow disk.
const CONTAINER_REQUEST_TIMEOUT_S: NonZeroU16 = NonZeroU16::new(600).expect("it is not zero");

/// Mounts FUSE over `directory`. If the descriptor store has kept a session for that directory,
/// resumes the session instead.
pub(super) fn open(
    settings: &VolumeSettings,
    directory: &Path,
    options: MountOptions,
) -> Result<FuseSession, VolumeError> {
    let mut session = mount_or_resume(settings, directory, options)?;
    hold(settings, directory, &mut session);
    // Release 0.3.0 kept this cache of up to 64 MiB.
    let _ = std::fs::remove_file(settings.state_dir.join(format!("{}.ctimes", settings.module)));
    Ok(session)
}

fn mount_or_resume(
    settings: &VolumeSettings,
    directory: &Path,
    options: MountOptions,
) -> Result<FuseSession, VolumeError> {
    let explain = |error: Errno| VolumeError::at(directory, error);
    let options = MountOptions {
        owner: owner(settings.descriptor_store.as_deref()),
        request_timeout_s: is_in_container().then_some(CONTAINER_REQUEST_TIMEOUT_S),
        ..options
    };
    if is_ours(settings, directory) {
        if let Some(descriptor_store) = connect(settings)
            && let Ok(Some(held)) = descriptor_store.fetch(directory)
        {
            return FuseSession::resume(directory, held.parts, held.orphans, options).map_err(
                |error| match error {
                    Errno::INVAL => VolumeError::OldKernel(directory.to_owned()),
                    error => explain(error),
                },
            );
        }
        // The watchdog has aborted this mount, so it no longer serves requests.
        close(settings, directory);
    }
    FuseSession::mount(directory, options).map_err(explain)
}

/// Hands the descriptors of a session to the descriptor store, after starting a new store if the
/// last one has exited.
pub(super) fn hold(settings: &VolumeSettings, directory: &Path, session: &mut FuseSession) {
    let Some(socket) = &settings.descriptor_store else { return };
    let mut hand_over = || -> io::Result<StoredDescriptors> {
        if let Some(program) = &settings.descriptor_store_program {
            descriptor_store::ensure(program, socket)?;
        }
        DescriptorStoreClient::connect(socket)?.hold(directory, &session.parts()?)
    };
    match hand_over() {
        Ok(keeper) => session.set_keeper(Box::new(keeper)),
        Err(error) => {
            tracing::warn!(%error, "the descriptor store did not accept the mount: \
                applications will notice if the daemon crashes");
            session.set_keeper(Box::new(NoKeeper));
        }
    }
}

/// Unmounts this daemon's mount over `directory`, if there is one. Pending requests fail. This also
/// works for a dead daemon's mount, whether or not the descriptor store has kept it.
pub(super) fn close(settings: &VolumeSettings, directory: &Path) {
    if is_ours(settings, directory)
        && let Err(error) = elsewhere::unmount(directory)
    {
        tracing::error!(directory = %directory.display(), %error, "cannot unmount");
    }
    if let Some(descriptor_store) = connect(settings)
        && let Err(error) = descriptor_store.release(directory)
    {
        tracing::warn!(%error, "the descriptor store did not release a mount");
    }
}

/// Returns whether the descriptor store has kept the mounts of all the module's directories. If so,
/// the application saw only a pause when the previous daemon died.
pub(super) fn all_are_held(settings: &VolumeSettings) -> bool {
    settings.rfs.directories.iter().all(|config| is_held(settings, &config.dir))
}

/// Returns the backing directory of a mount, if the descriptor store holds that mount.
pub(super) fn beneath_held(settings: &VolumeSettings, directory: &Path) -> Option<OwnedFd> {
    Some(connect(settings)?.fetch(directory).ok()??.parts.directory)
}

/// Fails if the descriptor store keeps a mount over `directory` whose files another process has
/// changed since the last daemon served it.
pub(super) fn check_resumable(
    settings: &VolumeSettings,
    directory: &Path,
) -> Result<(), VolumeError> {
    let held = connect(settings).and_then(|store| store.fetch(directory).ok()?);
    let Some(HeldSession { parts, abandoned_ns: Some(since_ns), .. }) = held else { return Ok(()) };
    let stale =
        FuseSession::stale_entry(parts, since_ns).map_err(|it| VolumeError::at(directory, it))?;
    stale.map_or(Ok(()), |path| {
        Err(VolumeError::Label(format!(
            "{} was changed while the daemon was not running, so the application must be started \
             again",
            PathBuf::from_iter(directory.join(path).components()).display()
        )))
    })
}

/// Returns whether it is proved that the backing directory of a held mount is as the last daemon
/// left it.
pub(super) fn is_untouched(settings: &VolumeSettings, directory: &Path) -> bool {
    let held = connect(settings).and_then(|store| store.fetch(directory).ok()?);
    held.is_some_and(|held| held.abandoned_ns.is_some())
        && check_resumable(settings, directory).is_ok()
}

/// Aborts a mount on behalf of an unresponsive daemon, so that requests from applications fail.
/// Returns whether the daemon had a mount over `directory`. If so, the caller must also call
/// [`let_go`], but may do that later.
pub fn end_mount(descriptor_store: &Path, directory: &Path) -> bool {
    abort(Some(descriptor_store), directory)
}

/// Aborts all mounts of a module. This needs neither the data path's thread nor a working disk.
pub(super) fn abort_all(settings: &VolumeSettings) {
    for config in &settings.rfs.directories {
        abort(settings.descriptor_store.as_deref(), &config.dir);
    }
}

fn abort(descriptor_store: Option<&Path>, directory: &Path) -> bool {
    let mounts = fuse::mounts_at(directory).unwrap_or_default();
    let Some(mounted) = mounts.iter().rfind(|it| belongs(it, descriptor_store)) else {
        return false;
    };
    if let Err(error) = mounted.abort() {
        tracing::warn!(directory = %directory.display(), %error, "cannot abort a mount");
    }
    true
}

/// Asks the descriptor store to release an aborted mount. Blocks for seconds if the store does not
/// respond.
pub fn let_go(descriptor_store: &Path, directory: &Path) {
    if let Ok(descriptor_store) = DescriptorStoreClient::connect(descriptor_store)
        && let Err(error) = descriptor_store.release(directory)
    {
        tracing::warn!(%error, "the descriptor store did not release a mount");
    }
}

/// Returns whether the descriptor store keeps the session of the mount over `directory`.
pub(super) fn is_held(settings: &VolumeSettings, directory: &Path) -> bool {
    let held = connect(settings)
        .and_then(|descriptor_store| descriptor_store.directories().ok())
        .is_some_and(|directories| directories.iter().any(|held| held == directory));
    held && is_ours(settings, directory)
}

/// Returns whether the mount over `directory` was made by this daemon, before or after a restart.
/// The mount may be alive or dead.
pub(super) fn is_ours(settings: &VolumeSettings, directory: &Path) -> bool {
    let mounted = fuse::mounted_at(directory).ok().flatten();
    mounted.is_some_and(|mounted| belongs(&mounted, settings.descriptor_store.as_deref()))
}

/// Returns whether the mount belongs to the daemon that uses `descriptor_store`. Also returns
/// `true` for a mount without an owner ID, because some releases did not record one.
fn belongs(mounted: &MountedFileSystem, descriptor_store: Option<&Path>) -> bool {
    let sources = [fuse::source(owner(descriptor_store)), fuse::source(0)];
    fuse::is_replicated(&mounted.kind) && sources.contains(&mounted.source)
}

/// Returns an ID for the daemon, derived from the path of its descriptor store. Several daemons may
/// run on one machine, and each has a separate store.
fn owner(descriptor_store: Option<&Path>) -> u64 {
    let Some(descriptor_store) = descriptor_store else { return 0 };
    let place: PathBuf =
        std::path::absolute(descriptor_store).unwrap_or_else(|_| descriptor_store.to_owned());
    let hash = blake3::hash(place.as_os_str().as_encoded_bytes());
    let (first, _) = hash.as_bytes().split_first_chunk().expect("a hash has 32 bytes");
    u64::from_be_bytes(*first)
}

/// If another mount prevents this daemon from using `directory`, returns a message with the cause
/// and the remedy.
pub(super) fn obstacle(settings: &VolumeSettings, directory: &Path) -> Option<String> {
    let mounts = fuse::mounts_at(directory).ok()?;
    let (top, beneath) = mounts.split_last()?;
    let place = directory.display();
    if fuse::is_replicated(&top.kind) && !belongs(top, settings.descriptor_store.as_deref()) {
        return Some(format!(
            "{place} is already replicated by another daemon of this machine: stop the module in \
             that daemon, or give each daemon a separate directory"
        ));
    }
    let hides_source = beneath.iter().any(|mounted| fuse::is_replicated(&mounted.kind));
    let hides_target = !fuse::is_replicated(&top.kind) && readonly::is_cover_hidden(directory);
    (hides_source || hides_target).then(|| {
        format!(
            "{} ({}) was mounted over {place} while the directory was replicated: remove that \
             mount with `umount {place}`",
            top.source, top.kind
        )
    })
}

fn connect(settings: &VolumeSettings) -> Option<DescriptorStoreClient> {
    let path = settings.descriptor_store.as_deref()?;
    DescriptorStoreClient::connect(path)
        .inspect_err(|error| tracing::debug!(%error, "cannot reach the descriptor store"))
        .ok()
}
