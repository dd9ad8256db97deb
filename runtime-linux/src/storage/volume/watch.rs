//! Watches a file system to find out which processes change it. This uses fanotify(7), which rustix
//! does not support.
//!
//! The kernel does not report writes through a shared mapping.

use std::{
    cell::{Cell, RefCell},
    ffi::OsStr,
    io,
    os::{
        fd::{AsFd as _, AsRawFd as _, FromRawFd as _, OwnedFd},
        unix::ffi::OsStrExt as _,
    },
    path::Path,
    time::{Duration, Instant},
};

use havre_replication::files::directories::ReplicatedDirectories;
use rustix::io::Errno;

use super::{
    fs::{descriptor, magic_path},
    handles::KernelHandle,
    ways::{mount_of, mounts},
};

mod coverage;
mod directories;
mod invisible;
mod links;
mod names;
mod outside;

pub(super) use coverage::MappingCoverage;
pub(super) use directories::DirectoryWatch;
pub(super) use invisible::{InvisibleUse, InvisibleUserWatch, is_in_container};
pub(super) use links::{LinkWatch, LinkWatchError};
pub(super) use names::{NameWatch, Vigilance, WatchedChange};

/// The size of the buffer for one read of events.
const BUFFER_BYTES: usize = 64 * 1024;

/// If one call finds more events than this, the file system changes faster than Havre can follow.
const BACKLOG_MAX: usize = 4 << 20;

/// The kernel compares each new event with up to 128 queued events, to merge them. A long queue
/// therefore slows down every change on the file system. After a call has found this many events,
/// the queue is moved into memory every [`DRAIN_PERIOD`], for [`BUSY_SPAN`].
const BUSY_MIN: usize = 512;
const BUSY_SPAN: Duration = Duration::from_secs(2);
const DRAIN_PERIOD: Duration = Duration::from_millis(10);
/// Further events stay in the kernel's queue.
const DRAINED_BYTES_MAX: usize = 16 << 20;

const IGNORE_MOUNT: libc::c_uint =
    libc::FAN_MARK_MOUNT | libc::FAN_MARK_IGNORED_MASK | libc::FAN_MARK_IGNORED_SURV_MODIFY;

/// The kernel's `fsid`, by which an event names its file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct FileSystemId(u64);

type WatchedFile = (FileSystemId, KernelHandle);

#[derive(Debug)]
struct FanotifyGroup {
    events: OwnedFd,
    /// The file system of each replicated directory.
    file_systems: Vec<FileSystemId>,
    /// For each replicated directory, the directory through which its file system is watched.
    tops: Vec<OwnedFd>,
    /// Whether writes and closes through the data path's own mounts cause no events.
    ignores_own_mounts: bool,
    /// The events that were read from the kernel, but not taken yet.
    drained: RefCell<Vec<u8>>,
    busy_until: Cell<Instant>,
}

impl FanotifyGroup {
    /// Creates an fanotify group. The flags in `reports` select how an event identifies its file.
    fn new(reports: libc::c_uint) -> io::Result<Self> {
        // The kernel's limit of 16,384 events is too low, so `take` applies `BACKLOG_MAX` instead.
        let queue = libc::FAN_UNLIMITED_QUEUE;
        let flags = libc::FAN_CLASS_NOTIF | libc::FAN_CLOEXEC | libc::FAN_NONBLOCK | queue;
        let files = libc::O_RDONLY | libc::O_CLOEXEC | libc::O_LARGEFILE | libc::O_NOATIME;
        // SAFETY: the call takes only integers, and returns a new descriptor or -1.
        let group = unsafe { libc::fanotify_init(flags | reports, files.cast_unsigned()) };
        if group < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the descriptor was just created, so nothing else owns it.
        let events = unsafe { OwnedFd::from_raw_fd(group) };
        // A watch starts with a role, so a resync is likely to follow at once.
        let busy_until = Cell::new(Instant::now() + BUSY_SPAN);
        let (file_systems, tops, drained) = Default::default();
        Ok(Self { events, file_systems, tops, ignores_own_mounts: true, drained, busy_until })
    }

    /// Watches the file systems of the replicated directories for file changes, and for the
    /// additional events in `more`.
    fn of_file_systems(
        places: &ReplicatedDirectories,
        reports: libc::c_uint,
        more: u64,
    ) -> io::Result<Self> {
        let mut group = Self::new(reports)?;
        // `FAN_CLOSE_WRITE` is the only event that a writable shared mapping causes.
        let events = more | libc::FAN_ATTRIB | libc::FAN_MODIFY | libc::FAN_CLOSE_WRITE;
        let listed = mounts(Path::new("/proc/self"))?;
        for root in places.roots().map(descriptor) {
            let top = match group.mark(libc::FAN_MARK_FILESYSTEM, events, root) {
                // Btrfs can be watched only from its top subvolume, which need not be mounted.
                Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                    let top = KernelHandle::top_of_btrfs().open(root)?;
                    group.mark(libc::FAN_MARK_FILESYSTEM, events, &top)?;
                    top
                }
                marked => marked.and_then(|()| root.try_clone())?,
            };
            group.file_systems.push(FileSystemId(rustix::fs::fstatvfs(&top)?.f_fsid));
            // The data path normally writes through a detached mount that no other process uses, so
            // writes through that mount can be ignored. The exception is a mount inherited from the
            // daemon of an earlier release. That mount is in the mount table, so other processes
            // can use it too.
            let own = mount_of(root)?;
            let writes = libc::FAN_MODIFY | libc::FAN_CLOSE_WRITE;
            group.ignores_own_mounts &= listed.iter().all(|mount| mount.id != own)
                && group.mark(IGNORE_MOUNT, writes, &top).is_ok();
            group.tops.push(top);
        }
        Ok(group)
    }

    /// Returns whether the replicated directory with the index `root` is on `file_system`.
    fn is_on(&self, root: u8, file_system: FileSystemId) -> bool {
        self.file_systems.get(usize::from(root)) == Some(&file_system)
    }

    /// Returns a descriptor of each replicated directory on `file_system`.
    fn roots_on<'a>(
        &self,
        places: &'a ReplicatedDirectories,
        file_system: FileSystemId,
    ) -> impl Iterator<Item = &'a OwnedFd> {
        let roots = places.roots().zip(&self.file_systems);
        roots.filter(move |(_, own)| **own == file_system).map(|(root, _)| &**descriptor(root))
    }

    /// Switches the events for files that are opened through the data path's own mounts on
    /// (`FAN_MARK_REMOVE`) or off (`FAN_MARK_ADD`).
    fn ignore_own_opens(&self, change: libc::c_uint) -> io::Result<()> {
        let mut tops = self.tops.iter().filter(|_| self.ignores_own_mounts);
        tops.try_for_each(|top| self.change_mark(change | IGNORE_MOUNT, libc::FAN_OPEN, top))
    }

    fn mark(&self, flags: libc::c_uint, events: u64, on: &OwnedFd) -> io::Result<()> {
        self.change_mark(libc::FAN_MARK_ADD | flags, events, on)
    }

    fn change_mark(&self, flags: libc::c_uint, events: u64, on: &OwnedFd) -> io::Result<()> {
        let path = magic_path(on.as_fd(), b"");
        let path = std::ffi::CString::new(path.as_os_str().as_bytes())?;
        let group = self.events.as_raw_fd();
        // SAFETY: the path is NUL-terminated, and the call only reads it.
        let result =
            unsafe { libc::fanotify_mark(group, flags, events, libc::AT_FDCWD, path.as_ptr()) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }

    /// Waits for `period`, and keeps the kernel's queue short meanwhile. `sleep` returns `true` to
    /// end the wait early, and this function then returns `true` too.
    fn rest(&self, period: Duration, mut sleep: impl FnMut(Duration) -> bool) -> bool {
        let end = Instant::now() + period;
        let left = || end.saturating_duration_since(Instant::now());
        let (mut buffer, mut drained) = (Vec::new(), self.drained.borrow_mut());
        let is_busy = || Instant::now() < self.busy_until.get();
        while is_busy() && left() > DRAIN_PERIOD && drained.len() < DRAINED_BYTES_MAX {
            buffer.resize(4 * BUFFER_BYTES, 0);
            // The next call of `take` reports an error that lasts.
            let len = rustix::io::read(&self.events, &mut buffer).unwrap_or(0);
            drained.extend_from_slice(&buffer[..len]);
            if sleep(DRAIN_PERIOD) {
                return true;
            }
        }
        sleep(left())
    }

    /// Calls `taken` with the bytes of each pending event. Fails if the kernel has dropped events,
    /// or if there are too many. The caller must then start a new watch.
    fn take(&self, mut taken: impl FnMut(&[u8])) -> io::Result<()> {
        let (mut buffer, mut complete, mut count) = (vec![0; BUFFER_BYTES], Ok(()), 0);
        let mut take_all = |mut rest: &[u8]| {
            while let Some(event) = parse(rest)
                && let Some((bytes, after)) = rest.split_at_checked(event.len)
            {
                if event.mask & libc::FAN_Q_OVERFLOW != 0 {
                    complete = Err(Errno::OVERFLOW.into());
                }
                taken(bytes);
                (rest, count) = (after, count + 1);
            }
            if count >= BUSY_MIN {
                self.busy_until.set(Instant::now() + BUSY_SPAN);
            }
            count
        };
        take_all(&self.drained.take());
        loop {
            let len = match rustix::io::read(&self.events, &mut buffer) {
                Err(Errno::AGAIN) => 0,
                Err(Errno::INTR) => continue,
                other => other?,
            };
            let count = take_all(&buffer[..len]);
            // A short read means that the queue is nearly empty. Leave any later events for the
            // next call, because a busy file system produces events without end.
            if len < BUFFER_BYTES / 2 {
                return complete;
            }
            if count >= BACKLOG_MAX {
                return Err(Errno::OVERFLOW.into());
            }
        }
    }
}

/// `struct fanotify_event_metadata`.
struct FanotifyEvent {
    len: usize,
    mask: u64,
    /// The PID, or zero if the process is not visible in this PID namespace.
    pid: u32,
}

fn parse(events: &[u8]) -> Option<FanotifyEvent> {
    Some(FanotifyEvent {
        len: Some(u32::from_ne_bytes(*events.first_chunk()?) as usize).filter(|len| *len >= 24)?,
        mask: u64::from_ne_bytes(events.get(8..16)?.try_into().ok()?),
        pid: u32::from_ne_bytes(events.get(20..24)?.try_into().ok()?),
    })
}

/// The part of an event that identifies a file or a directory.
struct EventRecord<'a> {
    file_system: FileSystemId,
    handle: KernelHandle,
    /// The bytes after the handle. In the record of a directory, they begin with the entry's name.
    rest: &'a [u8],
}

impl EventRecord<'_> {
    /// Returns the entry's name in the record of a directory. The directory itself is named `.`.
    fn name(&self) -> &OsStr {
        OsStr::from_bytes(self.rest.split(|byte| *byte == 0).next().unwrap_or(self.rest))
    }
}

/// Finds the event's information record of type `kind`.
fn record(event: &[u8], kind: u8) -> Option<EventRecord<'_>> {
    let mut records = event.get(24..)?;
    loop {
        let [own, _, length @ ..] = *records.first_chunk::<4>()?;
        let (record, rest) = records.split_at_checked(u16::from_ne_bytes(length).max(4).into())?;
        if own == kind {
            let half = |at| Some(u32::from_ne_bytes(*record.get(at..)?.first_chunk()?));
            let file_system = FileSystemId(u64::from(half(4)?) | u64::from(half(8)?) << 32);
            let (handle, rest) = KernelHandle::split_off(record.get(12..)?)?;
            return Some(EventRecord { file_system, handle, rest });
        }
        records = rest;
    }
}
