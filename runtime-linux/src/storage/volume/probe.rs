//! Probes the disks of replicated directories, beside the data path's thread and beneath its
//! mounts.

use std::{
    fs::File,
    io,
    os::fd::OwnedFd,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use havre_core::effect::Outcome;
use havre_replication::{files::exclusions::HOUSEKEEPING, fs::FileHandle};
use havre_runtime::{
    system::storage::{DiskProbe, PROBE_FILE, worst_of},
    volume::room::usable_bytes,
};
use rustix::fs::{Mode, OFlags};

use super::{
    fs::{DIRECTORY, open_root},
    mounting,
    settings::VolumeSettings,
};

/// How the directories are reached.
#[derive(Debug, Default)]
enum ProbeAccess {
    /// Not at all: a mount of an earlier daemon may lie over them.
    #[default]
    None,
    /// By their names. No descriptor is kept, so that a disk can be unmounted and replaced.
    ByName,
    /// Through descriptors that lead beneath the mounts of the data path.
    Beneath(Vec<Option<Arc<OwnedFd>>>),
}

/// The replicated directories of a module. The data path's thread says how they can be reached.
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

    /// The mounts of an earlier daemon are held. Their disks must be proved before this daemon goes
    /// on with them.
    pub(super) fn held(&self, settings: &VolumeSettings) {
        let beneath = |path: &PathBuf| mounting::beneath_held(settings, path).map(Arc::new);
        *self.access() = ProbeAccess::Beneath(self.paths.iter().map(beneath).collect());
    }

    fn access(&self) -> MutexGuard<'_, ProbeAccess> {
        self.access.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Nothing is mounted over the directories.
    pub(super) fn uncovered(&self) {
        *self.access() = ProbeAccess::ByName;
    }

    /// Gives up the descriptors of a role that could not begin.
    pub(super) fn release(&self) {
        let mut access = self.access();
        if matches!(*access, ProbeAccess::Beneath(_)) {
            *access = ProbeAccess::ByName;
        }
    }

    /// Mounts over the directories are about to change.
    pub(super) fn changing(&self) {
        let mut access = self.access();
        if matches!(*access, ProbeAccess::ByName) {
            let open = |path: &PathBuf| open_root(path).ok().map(Arc::new);
            *access = ProbeAccess::Beneath(self.paths.iter().map(open).collect());
        }
    }

    /// A role has begun, which reaches the directories through these descriptors.
    pub(super) fn beneath<'a>(&self, roots: impl Iterator<Item = &'a dyn FileHandle>) {
        let roots = roots.map(|root| Some(Arc::clone(super::fs::descriptor(root))));
        *self.access() = ProbeAccess::Beneath(roots.collect());
    }

    /// Blocks for as long as a disk does.
    pub(super) fn probe(&self, probe: DiskProbe) -> Outcome {
        worst_of(self.paths.iter().enumerate().filter_map(|(index, path)| {
            let root = self.root(index)?;
            let about = root.as_ref().ok().and_then(|root| rustix::fs::fstatvfs(root).ok());
            let outcome = probe.through(path, root.and_then(|root| open_probe(&root)));
            Some((path.as_path(), outcome, about.as_ref().and_then(usable_bytes)))
        }))
    }

    fn root(&self, index: usize) -> Option<io::Result<Arc<OwnedFd>>> {
        // The lock keeps the data path from mounting while the name is looked up.
        match &*self.access() {
            ProbeAccess::None => None,
            ProbeAccess::ByName => Some(open_root(&self.paths[index]).map(Arc::new)),
            ProbeAccess::Beneath(roots) => roots.get(index)?.clone().map(Ok),
        }
    }
}

/// A directory that has never been used has no folder for the file, and no data to lose.
fn open_probe(root: &OwnedFd) -> io::Result<File> {
    let folder = rustix::fs::openat(root, HOUSEKEEPING, DIRECTORY, Mode::empty())?;
    let flags =
        OFlags::WRONLY | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let file = File::from(rustix::fs::openat(&folder, PROBE_FILE, flags, Mode::RUSR | Mode::WUSR)?);
    if !file.metadata()?.is_file() {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    Ok(file)
}
