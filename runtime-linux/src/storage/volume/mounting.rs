//! Mounting over the replicated directories, and leaving the mounts to a holder.
//!
//! With a holder, a daemon that dies leaves its mounts standing and its applications waiting; the
//! next one takes the sessions over when it serves, or ends them when it does anything else.

use std::{
    os::fd::{AsFd as _, OwnedFd},
    path::{Path, PathBuf},
};

use rustix::io::Errno;

use super::{elsewhere, settings::VolumeSettings};
use crate::{
    fuse::{self, DescriptorKeeper as _, FuseSession, MountOptions, MountedFileSystem},
    storage::{
        descriptor_store::{DescriptorStoreClient, HeldSession},
        volume::error::VolumeError,
    },
};

/// Mounts over `directory`, or takes over the session that a holder kept.
pub(super) fn open(
    settings: &VolumeSettings,
    directory: &Path,
    options: MountOptions,
) -> Result<FuseSession, VolumeError> {
    let mut session = mount_or_resume(settings, directory, options)?;
    session.keep_change_times(&settings.state_dir.join(format!("{}.ctimes", settings.module)));
    Ok(session)
}

fn mount_or_resume(
    settings: &VolumeSettings,
    directory: &Path,
    options: MountOptions,
) -> Result<FuseSession, VolumeError> {
    let explain = |error: Errno| VolumeError::at(directory, error);
    let options = MountOptions { owner: owner(settings.descriptor_store.as_deref()), ..options };
    let descriptor_store = connect(settings);
    if is_ours(settings, directory) {
        if let Some(descriptor_store) = &descriptor_store
            && let Ok(Some(held)) = descriptor_store.fetch(directory)
        {
            return resume(descriptor_store, directory, held, options).map_err(
                |error| match error {
                    Errno::INVAL => VolumeError::OldKernel(directory.to_owned()),
                    error => explain(error),
                },
            );
        }
        // The guard has ended it: nothing answers there any more.
        close(settings, directory);
    }
    let mut session = FuseSession::mount(directory, options).map_err(explain)?;
    if let Some(descriptor_store) = &descriptor_store {
        let parts = session.parts().map_err(explain)?;
        match descriptor_store.hold(directory, &parts) {
            Ok(keeper) => session.set_keeper(Box::new(keeper)),
            Err(error) => {
                tracing::warn!(%error, "the holder takes no mount: a crash will be seen");
            }
        }
    }
    Ok(session)
}

fn resume(
    descriptor_store: &DescriptorStoreClient,
    directory: &Path,
    held: HeldSession,
    options: MountOptions,
) -> Result<FuseSession, Errno> {
    let mut kept = Vec::with_capacity(held.orphans.len());
    for (number, file) in &held.orphans {
        kept.push((*number, rustix::io::fcntl_dupfd_cloexec(file, 3)?));
    }
    let mut session = FuseSession::resume(directory, held.parts, held.orphans, options)?;
    let parts = session.parts()?;
    match descriptor_store.hold(directory, &parts) {
        Ok(mut keeper) => {
            kept.iter().for_each(|(number, file)| keeper.keep(*number, file.as_fd()));
            session.set_keeper(Box::new(keeper));
        }
        Err(error) => tracing::warn!(%error, "the holder takes no mount: a crash will be seen"),
    }
    Ok(session)
}

/// Takes our mount over `directory` away, if there is one: served here, kept by the holder, or
/// left by a daemon that died without one. Requests that still wait there fail.
pub(super) fn close(settings: &VolumeSettings, directory: &Path) {
    if is_ours(settings, directory)
        && let Err(error) = elsewhere::unmount(directory)
    {
        tracing::error!(directory = %directory.display(), %error, "cannot unmount");
    }
    if let Some(descriptor_store) = connect(settings)
        && let Err(error) = descriptor_store.release(directory)
    {
        tracing::warn!(%error, "the holder does not let go of a mount");
    }
}

/// Whether a holder keeps the mounts over every directory of a module, so that its application
/// has seen nothing of the death of an earlier daemon but a pause.
pub(super) fn all_are_held(settings: &VolumeSettings) -> bool {
    settings.rfs.directories.iter().all(|config| is_held(settings, &config.dir))
}

/// The directory beneath a mount that a holder keeps.
pub(super) fn beneath_held(settings: &VolumeSettings, directory: &Path) -> Option<OwnedFd> {
    Some(connect(settings)?.fetch(directory).ok()??.parts.directory)
}

/// Ends a mount for a daemon that does not answer: requests of applications fail from now on.
/// Returns whether there was one; then [`let_go`] is to follow, which is not urgent.
pub fn end_mount(descriptor_store: &Path, directory: &Path) -> bool {
    let Ok(Some(mounted)) = fuse::mounted_at(directory) else { return false };
    if !belongs(&mounted, Some(descriptor_store)) {
        return false;
    }
    if let Err(error) = mounted.abort() {
        tracing::warn!(directory = %directory.display(), %error, "cannot end a mount");
    }
    true
}

/// Has the holder let go of a mount that was ended. Takes seconds if it does not answer.
pub fn let_go(descriptor_store: &Path, directory: &Path) {
    if let Ok(descriptor_store) = DescriptorStoreClient::connect(descriptor_store)
        && let Err(error) = descriptor_store.release(directory)
    {
        tracing::warn!(%error, "the holder does not let go of a mount");
    }
}

/// Whether a holder keeps a session of the mount over `directory`.
pub(super) fn is_held(settings: &VolumeSettings, directory: &Path) -> bool {
    let held = connect(settings)
        .and_then(|descriptor_store| descriptor_store.directories().ok())
        .is_some_and(|directories| directories.iter().any(|held| held == directory));
    held && is_ours(settings, directory)
}

/// Whether a mount of this daemon, or of an earlier run of it, lies over `directory`, alive or
/// dead.
pub(super) fn is_ours(settings: &VolumeSettings, directory: &Path) -> bool {
    let mounted = fuse::mounted_at(directory).ok().flatten();
    mounted.is_some_and(|mounted| belongs(&mounted, settings.descriptor_store.as_deref()))
}

/// Whether it is a mount of the daemon with that holder. A mount without a name counts as ours:
/// some releases gave none.
fn belongs(mounted: &MountedFileSystem, descriptor_store: Option<&Path>) -> bool {
    let sources = [fuse::source(owner(descriptor_store)), fuse::source(0)];
    fuse::is_replicated(&mounted.kind) && sources.contains(&mounted.source)
}

/// A number for the daemon: several may run on one machine, each with a holder of its own.
fn owner(descriptor_store: Option<&Path>) -> u64 {
    let Some(descriptor_store) = descriptor_store else { return 0 };
    let place: PathBuf =
        std::path::absolute(descriptor_store).unwrap_or_else(|_| descriptor_store.to_owned());
    let hash = blake3::hash(place.as_os_str().as_encoded_bytes());
    let (first, _) = hash.as_bytes().split_first_chunk().expect("a hash has 32 bytes");
    u64::from_be_bytes(*first)
}

/// What is mounted at `directory` and keeps this daemon from using it: why, and what to do.
pub(super) fn obstacle(settings: &VolumeSettings, directory: &Path) -> Option<String> {
    let mounts = fuse::mounts_at(directory).ok()?;
    let (top, beneath) = mounts.split_last()?;
    let place = directory.display();
    if fuse::is_replicated(&top.kind) && !belongs(top, settings.descriptor_store.as_deref()) {
        return Some(format!(
            "{place} is replicated by another daemon of this machine already: stop it there, or \
             give each daemon a directory of its own"
        ));
    }
    beneath.iter().any(|mounted| fuse::is_replicated(&mounted.kind)).then(|| {
        format!(
            "{} ({}) was mounted over {place} while that was replicated: take it away with \
             `umount {place}`",
            top.source, top.kind
        )
    })
}

fn connect(settings: &VolumeSettings) -> Option<DescriptorStoreClient> {
    let path = settings.descriptor_store.as_deref()?;
    DescriptorStoreClient::connect(path)
        .inspect_err(|error| tracing::debug!(%error, "no holder: a crash will be seen"))
        .ok()
}
