//! A module's data as a backup or a restore sees them. This code runs in the command's process, not
//! in the daemon.

pub mod raw_names;
mod source;

use std::{
    fs, io,
    os::{
        fd::{AsFd as _, AsRawFd as _},
        unix::fs::MetadataExt as _,
    },
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use anyhow::{Context as _, Result, ensure};
use havre_core::{
    config::module::{ReplicatedKind, RfsConfig},
    replication::record::RenameMode,
    restoration::RestoreStart,
};
use havre_replication::{
    files::{directories::ReplicatedDirectories, exclusions::ExcludedEntries, housekeeping},
    frozen::{
        CopyProgress,
        folder::{self, STAGING},
        restore::{self, RestoreMark},
    },
    fs::{FileHandle, Handle, ITSELF, OpenFor},
};
use havre_runtime::volume::{block::IMAGE_NAME, frozen::restoring};
use rustix::{
    fs::StatVfsMountFlags,
    mount::{MountPropagationFlags, MoveMountFlags, OpenTreeFlags, move_mount, open_tree},
};

pub use self::source::RestoreSource;
use super::{
    fs::{CheckedDirectory, descriptor, handle, root_handle},
    restrict::restrict,
    uncovering::uncovered,
};

/// The replicated directories that take part in a backup or a restore.
#[derive(Debug)]
pub struct BackedUpData<'a> {
    pub rfs: &'a RfsConfig,
    pub directories: Vec<PathBuf>,
}

/// An empty folder into which another program unpacks files as root. It lies in a private folder,
/// because the program gives the unpacked folders to their owners while it still uses their paths.
#[derive(Debug)]
pub struct StagingFolder {
    private: Handle,
}

impl StagingFolder {
    fn create(private: Handle) -> io::Result<Self> {
        folder::remove_tree(&private, STAGING.as_bytes())?;
        housekeeping::ensure_private(&*private, STAGING.as_bytes())?;
        Ok(Self { private })
    }

    /// Lets `unpack` fill a staging folder, and then moves its entries into `destination`.
    pub fn fill(destination: &Path, unpack: impl FnOnce(&Self) -> Result<()>) -> Result<()> {
        const NAME: &[u8] = b".havre-unpacking";
        let top = root_handle(destination)?;
        let staging = Self::create(housekeeping::ensure_private(&*top, NAME)?)?;
        let moved = unpack(&staging).and_then(|()| {
            let folder = staging.open()?;
            for (name, _) in folder.entries()? {
                folder.rename(&name, (&*top, &name), RenameMode::Replace)?;
            }
            Ok(())
        });
        let removed = folder::remove_tree(&staging.private, STAGING.as_bytes());
        moved.and(removed.and_then(|()| top.remove_directory(NAME)).map_err(Into::into))
    }

    pub fn open(&self) -> io::Result<Handle> {
        self.private.open(STAGING.as_bytes(), OpenFor::Entries)
    }

    /// Returns a path for other programs, which leads through this process's descriptor.
    pub fn path(&self) -> io::Result<PathBuf> {
        let number = descriptor(&*self.private).as_raw_fd();
        Ok(fs::canonicalize("/proc/self/fd")?.join(number.to_string()).join(STAGING))
    }
}

impl BackedUpData<'_> {
    /// Runs `job` on a thread for which each directory shows its frozen copy, read-only. Programs
    /// that the thread starts see the same. Fails unless the frozen copy had the given token from
    /// beginning to end.
    pub fn with_frozen_copy<T: Send>(
        &self,
        token: u64,
        job: impl FnOnce() -> Result<T> + Send,
    ) -> Result<T> {
        uncovered(&self.directories, || {
            let mut views = Vec::new();
            for directory in &self.directories {
                let place = || format!("cannot show the frozen copy at {}", directory.display());
                let root = show(directory, folder::open_data).with_context(place)?;
                views.push((directory, root, identity_of(directory).with_context(place)?));
            }
            let check = || {
                views.iter().try_for_each(|(directory, root, identity)| {
                    ensure!(
                        folder::token_of(&**root) == Some(token)
                            && identity_of(directory).ok() == Some(*identity),
                        "the frozen copy of {} was removed or changed while it was read: check the \
                         free space there, and try again",
                        directory.display()
                    );
                    Ok(())
                })
            };
            check()?;
            let result = job();
            check().and(result)
        })
    }

    /// Runs `job` on a thread for which each directory shows only its own files, read-only, and not
    /// the mounts of a chroot in it. The module must be stopped.
    pub fn with_stopped_data<T: Send>(&self, job: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        uncovered(&self.directories, || {
            for directory in &self.directories {
                show(directory, |it| it.open(ITSELF, OpenFor::Entries))
                    .with_context(|| format!("cannot read {}", directory.display()))?;
            }
            job()
        })
    }

    /// Returns what a restore has left in the directories. One mixture makes all data a mixture.
    fn mark(&self) -> io::Result<Option<RestoreMark>> {
        let mut marks = Vec::new();
        for directory in &self.directories {
            marks.extend(restoring::mark_of(root_handle, directory)?.map(|(mark, _)| mark));
        }
        Ok(marks.into_iter().max_by_key(|mark| *mark == RestoreMark::Unfinished))
    }

    /// Returns where an interrupted restore continues, or `None` if it has left nothing.
    pub fn resumption(&self) -> io::Result<Option<RestoreStart>> {
        Ok(self.mark()?.map(|mark| match mark {
            RestoreMark::Unfinished => RestoreStart::AtMixture,
            RestoreMark::Finished => RestoreStart::AtRestoredData,
        }))
    }

    /// Returns when the frozen copy was completed. Fails if there is no complete frozen copy.
    pub fn frozen_time(&self) -> Result<SystemTime> {
        uncovered(&self.directories, || {
            let token = |directory: &PathBuf| folder::token_of(&*root_handle(directory).ok()?);
            let tokens = Vec::from_iter(self.directories.iter().map(token));
            let is_complete = tokens.iter().all(|token| token.is_some() && *token == tokens[0]);
            let first = self.directories.first().filter(|_| is_complete);
            let first = first.context("this node has no complete frozen copy")?;
            let time = folder::completed_at(&*root_handle(first)?)?;
            Ok(SystemTime::UNIX_EPOCH + Duration::new(time.seconds.try_into()?, time.nanoseconds))
        })
    }

    /// Returns the path of the data within each directory. It is empty for the whole directory.
    pub const fn top(&self) -> &'static str {
        match self.rfs.disk.kind {
            ReplicatedKind::Block => IMAGE_NAME,
            ReplicatedKind::Directory => "",
        }
    }

    /// Creates a staging folder in each directory. The frozen copy is removed if its room may be
    /// needed.
    pub fn prepare_staging(&self, needed_bytes: u64) -> Result<Vec<StagingFolder>> {
        let mut folders = Vec::new();
        for directory in &self.directories {
            let prepare = || {
                let root = root_handle(directory)?;
                let own = housekeeping::ensure(&*root)?;
                folder::remove_tree(&own, STAGING.as_bytes())?;
                let needed_bytes = needed_bytes.saturating_mul(2) + folder::reserve_bytes(&*root);
                if root.free_bytes().is_some_and(|free| free < needed_bytes) {
                    folder::remove(&*root)?;
                }
                StagingFolder::create(own)
            };
            folders.push(prepare().with_context(|| {
                format!("{} must exist and be writable on this node", directory.display())
            })?);
        }
        Ok(folders)
    }

    pub fn remove_staging(&self) -> io::Result<()> {
        let remove = |it: &PathBuf| folder::remove_own(&*root_handle(it)?, STAGING.as_bytes());
        self.directories.iter().try_for_each(remove)
    }

    /// Fails if another program has damaged the data to restore.
    pub fn check_source(&self, source: &RestoreSource) -> io::Result<()> {
        self.directories.iter().try_for_each(|it| source.check(it, &*root_handle(it)?))
    }

    /// Fails if another program has damaged the frozen copy. The module may be running.
    pub fn check_frozen_copy(&self) -> Result<()> {
        uncovered(&self.directories, || Ok(self.check_source(&RestoreSource::FrozenCopy)?))
    }

    /// Replaces the live data. The module must be stopped.
    pub fn restore(&self, source: &RestoreSource, progress: CopyProgress<'_>) -> Result<()> {
        let top = self.top().as_bytes();
        let (mut roots, mut sources) = (Vec::new(), Vec::new());
        for config in self.rfs.directories.iter().filter(|it| self.directories.contains(&it.dir)) {
            let root = root_handle(&config.dir)?;
            housekeeping::ensure(&*root)?;
            let from = source.open(&config.dir, &*root).and_then(|it| it.status(top).map(|_| it));
            let missing = || format!("the restore point has no data for {}", config.dir.display());
            sources.push((u8::try_from(roots.len())?, from.with_context(missing)?));
            roots.push((root, ExcludedEntries::new(config)?));
        }
        let live = ReplicatedDirectories::new(roots);
        Ok(restore::restore(&live, &sources, top, progress, || self.check_source(source))?)
    }
}

/// Mounts the folder that `select` opens over its directory, without the mounts inside it. Returns
/// the directory that is now hidden.
fn show(path: &Path, select: fn(&dyn FileHandle) -> io::Result<Handle>) -> io::Result<Handle> {
    let directory = CheckedDirectory::at(path)?;
    // Only an attached mount can be cloned.
    let (root, attached) = (handle(directory.open_detached()?), handle(directory.open_attached()?));
    let flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_EMPTY_PATH;
    let view = open_tree(descriptor(&*select(&*attached)?), c"", flags)?;
    // The view is read-only before it is attached, so the daemon never takes it for a way to write.
    restrict(view.as_fd(), StatVfsMountFlags::RDONLY, MountPropagationFlags::PRIVATE)?;
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    move_mount(&view, c"", &directory, c"", flags)?;
    Ok(root)
}

fn identity_of(directory: &Path) -> io::Result<(u64, u64)> {
    fs::metadata(directory).map(|it| (it.dev(), it.ino()))
}
