//! Shows a command the backing directories, which Havre's mounts hide from all other processes.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use rustix::{
    mount::{MountPropagationFlags, UnmountFlags, mount_change, unmount},
    thread::UnshareFlags,
};

use super::readonly;
use crate::{fuse, process::namespace};

/// Runs `job` on a thread that sees the backing directories instead of Havre's mounts.
pub fn uncovered<T: Send>(
    directories: &[PathBuf],
    job: impl FnOnce() -> Result<T> + Send,
) -> Result<T> {
    let mut covered = Vec::new();
    for directory in directories {
        let is_served =
            fuse::mounted_at(directory)?.is_some_and(|it| fuse::is_replicated(&it.kind));
        covered.extend((is_served || readonly::is_covered(directory)?).then_some(directory));
    }
    namespace::on_own_thread(|| {
        namespace::unshare(UnshareFlags::FS | UnshareFlags::NEWNS)
            .context("cannot create a mount namespace: run the command as root")?;
        // A failover must not change what the job sees.
        mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
        for directory in covered {
            unmount(directory.canonicalize()?, UnmountFlags::DETACH)
                .with_context(|| format!("cannot look beneath {}", directory.display()))?;
        }
        job()
    })
}
