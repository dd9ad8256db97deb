//! Checks that the disks of the replicated directories work. A probe runs outside the data path's
//! thread, and accesses the backing directories rather than the mounts over them.

use std::{
    fs::File,
    io,
    os::fd::{AsFd as _, OwnedFd},
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use havre_core::effect::Outcome;
use havre_replication::{
    files::{housekeeping, resync::delete_archives},
    fs::FileHandle,
    overwritten::FREE_BYTES_MIN,
};
use havre_runtime::{
    system::storage::{DiskProbe, worst_of},
    volume::room::usable_bytes,
};
use rustix::fs::OFlags;

use super::{
    fs::{duplicate, open_own_file, open_root},
    mounting,
    settings::VolumeSettings,
};

/// How a probe reaches the directories.
#[derive(Debug, Default)]
enum ProbeAccess {
    /// The directories are not probed, because an earlier daemon's mount may still be over them.
    #[default]
    None,
    /// The directories are opened by path. No descriptor is kept, so that a disk can be unmounted
    /// and replaced.
    ByName,
    /// The directories are reached through descriptors of the backing directories.
    Beneath(Vec<Option<Arc<OwnedFd>>>),
}

/// The replicated directories of a module. The data path's thread sets how probes reach them.
#[derive(Debug)]
pub(super) struct ProbedDirectories {
    paths: Vec<PathBuf>,
    access: Mutex<ProbeAccess>,
}

impl ProbedDirectories {
    pub(super) fn of(settings: &VolumeSettings) -> Self {
        let paths = settings.rfs.directories.iter().map(|config| config.dir.clone()).collect();
        Self { paths, access: Mutex::default() }
    }

    /// Uses the backing directories that the descriptor store has kept from an earlier daemon.
    /// Their disks must pass a probe before this daemon resumes the mounts.
    pub(super) fn held(&self, settings: &VolumeSettings) {
        let beneath = |path: &PathBuf| mounting::beneath_held(settings, path).map(Arc::new);
        *self.access() = ProbeAccess::Beneath(self.paths.iter().map(beneath).collect());
    }

    fn access(&self) -> MutexGuard<'_, ProbeAccess> {
        self.access.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that nothing is mounted over the directories.
    pub(super) fn uncovered(&self) {
        *self.access() = ProbeAccess::ByName;
    }

    /// Closes the descriptors. Call this if the data path has failed to start as source or target.
    pub(super) fn release(&self) {
        let mut access = self.access();
        if matches!(*access, ProbeAccess::Beneath(_)) {
            *access = ProbeAccess::ByName;
        }
    }

    /// Opens the backing directories, because something is about to be mounted over them.
    pub(super) fn changing(&self) {
        let mut access = self.access();
        if matches!(*access, ProbeAccess::ByName) {
            let open = |path: &PathBuf| open_root(path).ok().map(Arc::new);
            *access = ProbeAccess::Beneath(self.paths.iter().map(open).collect());
        }
    }

    /// Uses the descriptors in `roots`. Call this when the data path has started as source or
    /// target, with the descriptors that it opened for the backing directories.
    pub(super) fn beneath<'a>(&self, roots: impl Iterator<Item = &'a dyn FileHandle>) {
        let roots = roots.map(|root| Some(Arc::clone(super::fs::descriptor(root))));
        *self.access() = ProbeAccess::Beneath(roots.collect());
    }

    /// Probes every directory. Blocks for as long as a disk hangs.
    pub(super) fn probe(&self, probe: DiskProbe) -> Outcome {
        worst_of(self.paths.iter().enumerate().filter_map(|(index, path)| {
            let root = self.root(index)?;
            let about = root.as_ref().ok().and_then(|root| rustix::fs::fstatvfs(root).ok());
            let free = about.as_ref().and_then(usable_bytes);
            let root = root.and_then(|root| duplicate(root.as_fd()));
            if let Ok(root) = &root
                && free.is_some_and(|free| free < FREE_BYTES_MIN)
            {
                delete_archives(&**root);
            }
            let outcome = probe.through(path, root.and_then(|root| open_probe(&*root)));
            Some((path.as_path(), outcome, free))
        }))
    }

    fn root(&self, index: usize) -> Option<io::Result<Arc<OwnedFd>>> {
        // Holding the lock prevents the data path from mounting while the path is resolved.
        match &*self.access() {
            ProbeAccess::None => None,
            ProbeAccess::ByName => Some(open_root(&self.paths[index]).map(Arc::new)),
            ProbeAccess::Beneath(roots) => roots.get(index)?.clone().map(Ok),
        }
    }
}

/// Opens the probe file in the `.havre` folder. Fails for a replicated directory that has never
/// been used, which lacks the folder. That failure is harmless, because an unused directory has no
/// data to lose.
fn open_probe(root: &dyn FileHandle) -> io::Result<File> {
    let own = housekeeping::open(root)?;
    open_own_file(&*own, housekeeping::PROBE, OFlags::WRONLY | OFlags::CREATE)
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::DirBuilderExt as _, time::Duration};

    use havre_core::ids::ModuleId;
    use havre_harness::need;
    use rustix::{mount, thread::UnshareFlags};

    use super::*;
    use crate::process::namespace;

    #[test]
    fn the_archive_of_overwritten_blocks_gives_way_on_a_nearly_full_disk() {
        need::root();
        let top = tempfile::tempdir().expect("tempdir");
        namespace::on_own_thread(|| {
            namespace::unshare(UnshareFlags::NEWNS).expect("root may unshare");
            let private = mount::MountPropagationFlags::PRIVATE | mount::MountPropagationFlags::REC;
            mount::mount_change("/", private).expect("private");
            mount::mount("test", top.path(), "tmpfs", mount::MountFlags::empty(), c"size=65m")
                .expect("mount");
            let folder = top.path().join(".havre/overwritten");
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder).expect("mkdir");
            let (paths, access) = (vec![top.path().to_owned()], ProbeAccess::ByName.into());
            let directories = ProbedDirectories { paths, access };
            for (bytes, is_kept) in [(1, true), (2 << 20, false)] {
                fs::write(folder.join("latest.tar"), vec![1; bytes]).expect("write");
                directories.probe(DiskProbe { module: ModuleId(1), max_age: Duration::ZERO });
                assert_eq!(folder.join("latest.tar").exists(), is_kept);
            }
        });
    }
}
