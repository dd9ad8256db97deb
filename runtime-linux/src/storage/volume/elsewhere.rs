//! Covers the additional paths that lead to replicated files, and uncovers those paths again. To
//! cover a path means to mount a clone of the replicated directory's FUSE mount over the path.
//!
//! Without these clones, some processes would write directly to the backing directory, and their
//! writes would not be replicated. Examples are a container that started before the module, and a
//! process that uses a bind mount. No list of the clones is kept. To remove them, a daemon searches
//! the mount tables, so it also finds the clones of an earlier daemon.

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
    system_mounts,
    ways::{
        AccessPath, FileSystemPlace, MountEntry, MountNamespace, mount_of, mounts, namespaces,
        resolved,
    },
};
use crate::{
    fuse,
    process::{namespace, waker::Waker},
};

/// How long to wait for the clones to be unmounted. The wait is limited because a path may lead
/// through a hung file system.
const WAIT_LIMIT: Duration = Duration::from_secs(2);

/// Lets another thread stop [`spread`] permanently. Nothing more is mounted after the halt.
#[derive(Debug)]
pub(super) struct CoveringHalt {
    halted: Mutex<bool>,
    /// Interrupts [`rest`](Self::rest). Without a waker, a halt does not shorten the wait.
    waker: Option<Waker>,
    /// Interrupts one rest of the thread that watches the mount table.
    nudge: Option<Waker>,
}

impl Default for CoveringHalt {
    fn default() -> Self {
        Self { halted: Mutex::new(false), waker: Waker::new().ok(), nudge: Waker::new().ok() }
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

    pub(super) fn nudge(&self) {
        self.nudge.iter().for_each(Waker::wake);
    }

    pub(super) fn is_halted(&self) -> bool {
        *self.lock()
    }

    /// Waits until `span` has passed, a halt is requested, or the mount table changes. `mounts` is
    /// the open file of that table. Returns `false` if the wait timed out.
    pub(super) fn rest(&self, span: Duration, mounts: Option<&File>) -> bool {
        let changes = mounts.iter().map(|list| PollFd::new(list, PollFlags::PRI));
        let nudge = self.nudge.as_ref().filter(|_| mounts.is_some());
        let halt = self.waker.iter().chain(nudge).map(|waker| PollFd::new(waker, PollFlags::IN));
        let mut awaited: Vec<_> = changes.chain(halt).collect();
        let is_woken = poll(&mut awaited, Timespec::try_from(span).ok().as_ref()) != Ok(0);
        nudge.filter(|_| is_woken).into_iter().for_each(Waker::reset);
        is_woken
    }

    fn unless_halted<T>(&self, job: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let halted = self.lock();
        if *halted { Err(io::ErrorKind::Interrupted.into()) } else { job() }
    }
}

/// The result of covering the other paths to a directory.
#[derive(Debug, Default)]
pub(super) struct CoveringResult {
    /// The number of paths that were writable before they were covered.
    pub(super) open: usize,
    /// The paths that could not be covered. Writes through them are not replicated.
    pub(super) bare: Vec<UncoveredPath>,
}

/// A path that is not covered.
#[derive(Debug)]
pub(super) struct UncoveredPath {
    /// The `/proc` directory of a process that sees this path in its mount namespace.
    pub(super) process: PathBuf,
    pub(super) way: AccessPath,
}

/// Covers all additional paths to the files of `directory`, except the `spared` paths. Each path
/// gets a clone of the mount over `directory`. May block, because it accesses file systems,
/// including the one mounted over `directory`.
pub(super) fn spread(
    directory: &Path,
    spared: &[AccessPath],
    halt: &CoveringHalt,
) -> io::Result<CoveringResult> {
    let place = FileSystemPlace::beneath(directory)?;
    let top = resolved(directory);
    let mut spread = CoveringResult::default();
    for (index, namespace) in namespaces().into_iter().enumerate() {
        let mut ways = place.open_ways(&namespace.mounts);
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

/// Returns the paths in other mount namespaces through which `places` are writable.
pub(super) fn uncovered(
    namespaces: &[MountNamespace],
    places: &[FileSystemPlace],
) -> Vec<UncoveredPath> {
    let open = |table: &[MountEntry]| -> Vec<AccessPath> {
        places.iter().flat_map(|place| place.open_ways(table)).collect()
    };
    let mut found = Vec::new();
    for MountNamespace { process, mounts: table, .. } in namespaces.iter().skip(1) {
        // A read of the mount table may skip a line during an unmount, so confirm each path.
        let again = |way: &AccessPath| mounts(process).is_ok_and(|it| open(&it).contains(way));
        let ways = open(table).into_iter().filter(again);
        found.extend(ways.map(|way| UncoveredPath { process: process.clone(), way }));
    }
    found
}

/// Returns the paths that stay uncovered because their namespace cannot be entered. Returns no
/// paths if the namespace's process has exited.
fn not_entered(
    namespace: &MountNamespace,
    ways: Vec<AccessPath>,
    error: &io::Error,
) -> Vec<AccessPath> {
    if !namespace.process.join("ns/mnt").exists() {
        return Vec::new();
    }
    tracing::warn!(
        process = %namespace.process.display(),
        %error,
        "cannot enter the mount namespace of this process"
    );
    ways
}

/// Clones the mount over the directory, or the subtree `part` of that mount. The clone is not yet
/// attached anywhere.
fn copy(top: &Path, part: &Path) -> io::Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_SYMLINK_NOFOLLOW
        | OpenTreeFlags::AT_EMPTY_PATH;
    // The root of a mount is found without a request.
    if part.as_os_str().is_empty() {
        return Ok(open_tree(CWD, top, flags)?);
    }
    Ok(open_tree(fuse::look_up(&top.join(part))?, c"", flags)?)
}

/// Attaches each clone in the mount namespace of the calling thread. Returns the paths that could
/// not be covered.
fn cover(copies: Vec<(io::Result<OwnedFd>, AccessPath)>, halt: &CoveringHalt) -> Vec<AccessPath> {
    let mut left = Vec::new();
    for (copy, way) in copies {
        match copy.and_then(|copy| put(&copy, &way, halt)) {
            Ok(()) => {
                tracing::info!(place = %way.at.display(), "this path is replicated too")
            }
            // The path no longer exists, or the data path is shutting down.
            Err(error) if is_over(&error) => {}
            Err(error) => {
                tracing::warn!(
                    place = %way.at.display(),
                    %error,
                    "cannot mount the replicated directory at this path"
                );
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
        // Something else has been mounted over the path in the meantime.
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
        // A thread may change its mount namespace only after unsharing its working directory.
        namespace::unshare(UnshareFlags::FS)?;
        namespace::join(mounts.as_fd(), LinkNameSpaceType::Mount)?;
        Ok(job())
    })
}

/// Unmounts the mount over `directory`, and every clone that [`spread`] attached.
///
/// # Errors
/// Returns the kernel's error for unmounting `directory` itself, which is `EINVAL` if nothing is
/// mounted there.
pub(super) fn unmount(directory: &Path) -> Result<(), Errno> {
    let at = resolved(directory);
    let table = mounts(Path::new("/proc/self")).unwrap_or_default();
    let top = table.iter().rfind(|mount| mount.point == at).cloned();
    // After `mount --rbind /dev jail/dev`, unmounting would propagate to the host's `/dev/pts`.
    let is_bound =
        |it: &MountEntry| it.group.is_some() && it.point != at && it.point.starts_with(&at);
    if top.is_some() && table.iter().any(is_bound) {
        let private = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
        // If this fails, the unmount below fails too and reports the cause.
        let _ = rustix::mount::mount_change(&at, private);
    }
    fuse::unmount(directory)?;
    system_mounts::remove_misplaced(directory);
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
                tracing::warn!(%error, "cannot enter a mount namespace");
            }
        }
        // The caller may have stopped waiting.
        let _ = done.send(());
    });
    if ended.recv_timeout(WAIT_LIMIT) == Err(RecvTimeoutError::Timeout) {
        tracing::warn!(
            directory = %directory.display(),
            "the directory is still mounted at other paths"
        );
    }
    Ok(())
}

fn remove(mount: &MountEntry) {
    let open = OFlags::PATH | OFlags::CLOEXEC | OFlags::NOFOLLOW;
    let top = rustix::fs::open(&mount.point, open, Mode::empty()).map_err(io::Error::from);
    // Skip the mount if it is gone, or if an unrelated mount hides it.
    if !top.and_then(mount_of).is_ok_and(|top| top == mount.id) {
        return;
    }
    // As in `unmount`, the mounts that were bound into this one must keep their originals.
    let _ = rustix::mount::mount_change(
        &mount.point,
        MountPropagationFlags::PRIVATE | MountPropagationFlags::REC,
    );
    let flags = UnmountFlags::DETACH | UnmountFlags::NOFOLLOW;
    if let Err(error) = rustix::mount::unmount(&mount.point, flags) {
        tracing::warn!(place = %mount.point.display(), %error, "cannot unmount this path");
    }
}

#[cfg(test)]
mod tests {
    //! Tests with mount namespaces that cannot be entered.

    use super::*;

    #[test]
    fn paths_in_an_inaccessible_namespace_are_uncovered_while_its_process_lives() {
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
