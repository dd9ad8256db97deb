//! Writes through chosen mounts: fanotify(7), which rustix lacks.
//!
//! Only the mounts through which other processes write are watched, never the one of the data path.
//! Shared mappings are not seen, and [`NameWatch`] sees the changes that are no writes.

use std::{
    io,
    os::{
        fd::{AsRawFd as _, FromRawFd as _, OwnedFd},
        unix::ffi::OsStrExt as _,
    },
    path::Path,
};

use rustix::io::Errno;

mod names;

pub(super) use names::NameWatch;

/// Room for events of one call.
const BUFFER_BYTES: usize = 64 * 1024;

/// A write that somebody made.
#[derive(Debug)]
pub(super) struct WatchedWrite {
    pub(super) file: OwnedFd,
    /// By whom; zero if the process cannot be seen from here.
    pub(super) pid: u32,
}

/// A set of watched mounts.
#[derive(Debug)]
pub(super) struct MountWatch(FanotifyGroup);

impl MountWatch {
    /// Makes one that watches nothing.
    ///
    /// # Errors
    /// The kernel has no fanotify, or forbids it.
    pub(super) fn new() -> io::Result<Self> {
        FanotifyGroup::new(0).map(Self)
    }

    /// Watches the mount on which `path` is.
    ///
    /// # Errors
    /// There is nothing any more, or the file system cannot be watched.
    pub(super) fn add(&self, path: &Path) -> io::Result<()> {
        self.0.mark(libc::FAN_MARK_MOUNT, libc::FAN_MODIFY | libc::FAN_CLOSE_WRITE, path)
    }

    /// Tells every write since the last call.
    ///
    /// # Errors
    /// Some writes may have been missed.
    pub(super) fn take(&self, mut written: impl FnMut(WatchedWrite)) -> io::Result<()> {
        self.0.take(|bytes| {
            if let Some(FanotifyEvent { fd: fd @ 0.., pid, .. }) = parse(bytes) {
                // SAFETY: the kernel has just opened it for the reader of this event.
                written(WatchedWrite { file: unsafe { OwnedFd::from_raw_fd(fd) }, pid });
            }
        })
    }
}

#[derive(Debug)]
struct FanotifyGroup(OwnedFd);

impl FanotifyGroup {
    /// `reports` are the flags that say how events name their files.
    fn new(reports: libc::c_uint) -> io::Result<Self> {
        // Writes to one file are one event until it is taken: there are not many at a time.
        let queue = libc::FAN_UNLIMITED_QUEUE;
        let flags = libc::FAN_CLASS_NOTIF | libc::FAN_CLOEXEC | libc::FAN_NONBLOCK | queue;
        let files = libc::O_RDONLY | libc::O_CLOEXEC | libc::O_LARGEFILE | libc::O_NOATIME;
        // SAFETY: the call takes numbers only, and returns a new descriptor or -1.
        let group = unsafe { libc::fanotify_init(flags | reports, files.cast_unsigned()) };
        if group < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the descriptor was just made and belongs to nobody else.
        Ok(Self(unsafe { OwnedFd::from_raw_fd(group) }))
    }

    /// Watches the mount or the file system of `path`, as `scope` says.
    fn mark(&self, scope: libc::c_uint, events: u64, path: &Path) -> io::Result<()> {
        let path = std::ffi::CString::new(path.as_os_str().as_bytes())?;
        let (group, flags) = (self.0.as_raw_fd(), libc::FAN_MARK_ADD | scope);
        // SAFETY: the path ends with zero and is only read.
        let result =
            unsafe { libc::fanotify_mark(group, flags, events, libc::AT_FDCWD, path.as_ptr()) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }

    /// Hands over the bytes of each event that waits. It fails if the kernel has dropped some.
    fn take(&self, mut taken: impl FnMut(&[u8])) -> io::Result<()> {
        let (mut buffer, mut complete) = (vec![0; BUFFER_BYTES], Ok(()));
        loop {
            let len = match rustix::io::read(&self.0, &mut buffer) {
                Ok(0) | Err(Errno::AGAIN) => return complete,
                Err(Errno::INTR) => continue,
                other => other?,
            };
            let mut rest = &buffer[..len];
            while let Some(event) = parse(rest)
                && let Some((bytes, after)) = rest.split_at_checked(event.len)
            {
                if event.mask & libc::FAN_Q_OVERFLOW != 0 {
                    complete = Err(Errno::OVERFLOW.into());
                }
                taken(bytes);
                rest = after;
            }
            // A busy file system never runs out of events, and the rest can wait for the next call.
            if len < BUFFER_BYTES / 2 {
                return complete;
            }
        }
    }
}

/// `struct fanotify_event_metadata`.
struct FanotifyEvent {
    len: usize,
    mask: u64,
    fd: i32,
    /// Zero if the process cannot be seen from here.
    pid: u32,
}

fn parse(events: &[u8]) -> Option<FanotifyEvent> {
    Some(FanotifyEvent {
        len: Some(u32::from_ne_bytes(*events.first_chunk()?) as usize).filter(|len| *len >= 24)?,
        mask: u64::from_ne_bytes(events.get(8..16)?.try_into().ok()?),
        fd: i32::from_ne_bytes(events.get(16..20)?.try_into().ok()?),
        pid: u32::from_ne_bytes(events.get(20..24)?.try_into().ok()?),
    })
}
