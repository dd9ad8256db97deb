//! Covers replicated files at every path that leads to them, and uncovers them there.
//!
//! What is mounted over a replicated directory is also mounted wherever else its files can be
//! reached. Otherwise a container that was started before the module, or a process that uses a bind
//! mount, would write beneath the cover, and nobody would replicate it. Copies of a mount are
//! recognised by what they are copies of, so that a daemon also removes those that an earlier one
//! left.

use std::{
    fs::File,
    io,
    os::fd::{AsFd as _, OwnedFd},
    path::{Path, PathBuf},
    sync::{
        Mutex, MutexGuard, PoisonError,
        mpsc::{RecvTimeoutError, sync_channel},
    },
    time::Duration,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::{CWD, Mode, OFlags, ResolveFlags, fstatvfs},
    io::Errno,
    mount::{
        MountPropagationFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags, move_mount, open_tree,
    },
    thread::{LinkNameSpaceType, UnshareFlags},
};

use super::{
    restrict::restrict,
    ways::{
        AccessPath, FileSystemPlace, MountEntry, MountNamespace, mount_of, mounts, namespaces,
        resolved,
    },
};
use crate::{
    fuse,
    process::{namespace, waker::Waker},
};

/// Longest wait until copies are unmounted: a path elsewhere may lead through a file system that
/// does not answer.
const WAIT_LIMIT: Duration = Duration::from_secs(2);

/// Ends [`spread`] for good, from another thread: after that nothing is mounted any more.
#[derive(Debug)]
pub(super) struct CoveringHalt {
    halted: Mutex<bool>,
    /// Without it, a rest lasts its whole span.
    waker: Option<Waker>,
}

impl Default for CoveringHalt {
    fn default() -> Self {
        Self { halted: Mutex::new(false), waker: Waker::new().ok() }
    }
}

impl CoveringHalt {
    fn lock(&self) -> MutexGuard<'_, bool> {
        self.halted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn halt(&self) {
        *self.lock() = true;
        self.waker.iter().for_each(Waker::wake);
    }

    pub(super) fn is_halted(&self) -> bool {
        *self.lock()
    }

    /// Waits for `span`, for the halt, or for a change of the open list of mounts; returns whether
    /// that has changed.
    pub(super) fn rest(&self, span: Duration, mounts: Option<&File>) -> bool {
        let changes = mounts.iter().map(|list| PollFd::new(list, PollFlags::PRI));
        let halt = self.waker.iter().map(|waker| PollFd::new(waker, PollFlags::IN));
        let mut awaited: Vec<_> = changes.chain(halt).collect();
        poll(&mut awaited, Timespec::try_from(span).ok().as_ref()) != Ok(0)
    }

    fn unless_halted<T>(&self, job: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let halted = self.lock();
        if *halted { Err(io::ErrorKind::Interrupted.into()) } else { job() }
    }
}

/// The other paths to a directory, after it was covered.
#[derive(Debug, Default)]
pub(super) struct CoveringResult {
    /// How many of them were writable before.
    pub(super) open: usize,
    /// Those that could not be covered: writes there are not replicated.
    pub(super) bare: Vec<UncoveredPath>,
}

/// A path that could not be covered.
#[derive(Debug)]
pub(super) struct UncoveredPath {
    /// A process whose mount namespace has the path, as a directory in `/proc`.
    pub(super) process: PathBuf,
    pub(super) way: AccessPath,
}

/// Covers every other path to the files of `directory` with a copy of what is mounted there. The
/// `spared` ones are left out. May block, because file systems are asked, also the mounted one.
pub(super) fn spread(
    directory: &Path,
    spared: &[AccessPath],
    halt: &CoveringHalt,
) -> io::Result<CoveringResult> {
    let place = FileSystemPlace::beneath(directory)?;
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let top = rustix::fs::open(directory, flags, Mode::empty())?;
    let mut spread = CoveringResult::default();
    for (index, namespace) in namespaces().into_iter().enumerate() {
        let mut ways = place.ways(&namespace.mounts);
        ways.retain(|way| !way.read_only && namespace.mounts.iter().all(|mount| !mount.hides(way)));
        ways.retain(|way| !spared.contains(way));
        if ways.is_empty() {
            continue;
        }
        spread.open += ways.len();
        let copies = ways.iter().map(|way| (copy(&top, &way.part), way.clone())).collect();
        let left = if index == 0 {
            cover(copies, halt)
        } else {
            let left = within(&namespace, || cover(copies, halt));
            left.unwrap_or_else(|error| not_entered(&namespace, ways, &error))
        };
        let process = || namespace.process.clone();
        spread.bare.extend(left.into_iter().map(|way| UncoveredPath { process: process(), way }));
    }
    Ok(spread)
}

/// The paths that stay bare in a namespace that cannot be entered: none if the process has ended.
fn not_entered(
    namespace: &MountNamespace,
    ways: Vec<AccessPath>,
    error: &io::Error,
) -> Vec<AccessPath> {
    if !namespace.process.join("ns/mnt").exists() {
        return Vec::new();
    }
    tracing::warn!(process = %namespace.process.display(), %error, "cannot be entered");
    ways
}

/// Copies the mount over the directory, or over a part of it. The copy is not attached anywhere
/// yet.
fn copy(top: &OwnedFd, part: &Path) -> io::Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_SYMLINK_NOFOLLOW
        | OpenTreeFlags::AT_EMPTY_PATH;
    Ok(open_tree(top, part, flags)?)
}

/// Attaches each copy in the mount namespace of the calling thread; returns the paths that could
/// not be covered.
fn cover(copies: Vec<(io::Result<OwnedFd>, AccessPath)>, halt: &CoveringHalt) -> Vec<AccessPath> {
    let mut left = Vec::new();
    for (copy, way) in copies {
        match copy.and_then(|copy| put(&copy, &way, halt)) {
            Ok(()) => tracing::info!(place = %way.at.display(), "replicated there too"),
            // The path is gone, or the data path ends.
            Err(error) if is_over(&error) => {}
            Err(error) => {
                tracing::warn!(place = %way.at.display(), %error, "cannot be covered");
                left.push(way);
            }
        }
    }
    left
}

fn is_over(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::Interrupted)
}

fn put(copy: &OwnedFd, way: &AccessPath, halt: &CoveringHalt) -> io::Result<()> {
    // A process in that namespace may have put a symbolic link into the path.
    let resolve = ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_MAGICLINKS;
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let at = rustix::fs::openat2(CWD, &way.at, flags, Mode::empty(), resolve)?;
    if mount_of(&at)? != way.mount {
        // Something has been mounted over it meanwhile.
        return Ok(());
    }
    restrict(copy.as_fd(), fstatvfs(&at)?.f_flag, MountPropagationFlags::empty())?;
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    halt.unless_halted(|| Ok(move_mount(copy, c"", &at, c"", flags)?))
}

/// Runs `job` on a thread in another mount namespace.
fn within<T: Send>(namespace: &MountNamespace, job: impl FnOnce() -> T + Send) -> io::Result<T> {
    let mounts = File::open(namespace.process.join("ns/mnt"))?;
    namespace::on_own_thread(|| {
        // A thread may change its mount namespace only with a working directory of its own.
        namespace::unshare(UnshareFlags::FS)?;
        namespace::join(mounts.as_fd(), LinkNameSpaceType::Mount)?;
        Ok(job())
    })
}

/// Unmounts what covers `directory`, here and wherever [`spread`] attached a copy.
///
/// # Errors
/// What the kernel says of the mount here; `EINVAL` if nothing is mounted.
pub(super) fn unmount(directory: &Path) -> Result<(), Errno> {
    let at = resolved(directory);
    let table = mounts(Path::new("/proc/self")).unwrap_or_default();
    let top = table.into_iter().rfind(|mount| mount.point == at);
    fuse::unmount(directory)?;
    let Some(top) = top else { return Ok(()) };
    let copies = namespaces().into_iter().enumerate().filter_map(|(index, mut one)| {
        one.mounts.retain(|mount| mount.is_copy_of(&top));
        (!one.mounts.is_empty()).then_some((index == 0, one))
    });
    let copies: Vec<_> = copies.collect();
    if copies.is_empty() {
        return Ok(());
    }
    let (done, ended) = sync_channel(1);
    std::thread::spawn(move || {
        for (here, namespace) in copies {
            let remove = || namespace.mounts.iter().rev().for_each(remove);
            if here {
                remove();
            } else if let Err(error) = within(&namespace, remove) {
                tracing::warn!(%error, "a mount namespace cannot be entered");
            }
        }
        // The caller may have stopped waiting.
        let _ = done.send(());
    });
    if ended.recv_timeout(WAIT_LIMIT) == Err(RecvTimeoutError::Timeout) {
        tracing::warn!(directory = %directory.display(), "still mounted elsewhere");
    }
    Ok(())
}

fn remove(mount: &MountEntry) {
    let open = OFlags::PATH | OFlags::CLOEXEC | OFlags::NOFOLLOW;
    let top = rustix::fs::open(&mount.point, open, Mode::empty()).map_err(io::Error::from);
    // Gone, or beneath something that is not ours.
    if !top.and_then(mount_of).is_ok_and(|top| top == mount.id) {
        return;
    }
    let flags = UnmountFlags::DETACH | UnmountFlags::NOFOLLOW;
    if let Err(error) = rustix::mount::unmount(&mount.point, flags) {
        tracing::warn!(place = %mount.point.display(), %error, "stays mounted");
    }
}

#[cfg(test)]
mod tests {
    //! Mount namespaces that cannot be entered.

    use super::*;

    #[test]
    fn the_paths_of_a_namespace_that_cannot_be_entered_are_bare_while_its_process_lives() {
        let ways = vec![AccessPath {
            mount: 1,
            device: "8:1".into(),
            at: "/data".into(),
            part: PathBuf::new(),
            read_only: false,
        }];
        let mut namespace =
            MountNamespace { name: "mnt:[1]".into(), process: "/proc/self".into(), mounts: vec![] };
        let refused = io::Error::from(io::ErrorKind::PermissionDenied);
        assert_eq!(not_entered(&namespace, ways.clone(), &refused), ways);
        namespace.process = "/proc/0".into();
        assert_eq!(not_entered(&namespace, ways, &refused), []);
    }
}
