//! Watches a file system to find out which processes change it. This uses fanotify(7), which rustix
//! does not support.
//!
//! The kernel does not report writes through a shared mapping.

use std::{
    io,
    os::{
        fd::{AsFd as _, AsRawFd as _, FromRawFd as _, OwnedFd},
        unix::ffi::OsStrExt as _,
    },
};

use havre_replication::files::directories::ReplicatedDirectories;
use rustix::io::Errno;

use super::{
    fs::{descriptor, magic_path},
    handles::KernelHandle,
};

mod links;
mod names;

pub(super) use links::{LinkWatch, LinkWatchError};
pub(super) use names::{NameWatch, Vigilance};

/// The size of the buffer for one read of events.
const BUFFER_BYTES: usize = 64 * 1024;

#[derive(Debug)]
struct FanotifyGroup(OwnedFd);

impl FanotifyGroup {
    /// Creates an fanotify group. The flags in `reports` select how an event identifies its file.
    fn new(reports: libc::c_uint) -> io::Result<Self> {
        // An unlimited queue is safe, because the kernel merges unread writes to the same file.
        let queue = libc::FAN_UNLIMITED_QUEUE;
        let flags = libc::FAN_CLASS_NOTIF | libc::FAN_CLOEXEC | libc::FAN_NONBLOCK | queue;
        let files = libc::O_RDONLY | libc::O_CLOEXEC | libc::O_LARGEFILE | libc::O_NOATIME;
        // SAFETY: the call takes only integers, and returns a new descriptor or -1.
        let group = unsafe { libc::fanotify_init(flags | reports, files.cast_unsigned()) };
        if group < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the descriptor was just created, so nothing else owns it.
        Ok(Self(unsafe { OwnedFd::from_raw_fd(group) }))
    }

    /// Watches the file systems of the replicated directories for file changes, and for the
    /// additional events in `more`.
    fn of_file_systems(
        places: &ReplicatedDirectories,
        reports: libc::c_uint,
        more: u64,
    ) -> io::Result<Self> {
        let group = Self::new(reports)?;
        // `FAN_CLOSE_WRITE` is the only event that a writable shared mapping causes.
        let events = more | libc::FAN_ATTRIB | libc::FAN_MODIFY | libc::FAN_CLOSE_WRITE;
        for root in places.roots().map(descriptor) {
            match group.mark(events, root) {
                // Btrfs can be watched only from its top subvolume, which need not be mounted.
                Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                    group.mark(events, &KernelHandle::top_of_btrfs().open(root)?)?;
                }
                marked => marked?,
            }
        }
        Ok(group)
    }

    fn mark(&self, events: u64, on: &OwnedFd) -> io::Result<()> {
        let path = magic_path(on.as_fd(), b"");
        let path = std::ffi::CString::new(path.as_os_str().as_bytes())?;
        let (group, flags) = (self.0.as_raw_fd(), libc::FAN_MARK_ADD | libc::FAN_MARK_FILESYSTEM);
        // SAFETY: the path is NUL-terminated, and the call only reads it.
        let result =
            unsafe { libc::fanotify_mark(group, flags, events, libc::AT_FDCWD, path.as_ptr()) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }

    /// Calls `taken` with the bytes of each pending event. Fails if the kernel has dropped events.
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
            // A busy file system produces events without end, so stop here and leave the rest for
            // the next call.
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

/// Finds the event's information record of type `kind`. Returns the record's file handle and the
/// bytes after that handle.
fn record(event: &[u8], kind: u8) -> Option<(KernelHandle, &[u8])> {
    let mut records = event.get(24..)?;
    loop {
        let [own, _, length @ ..] = *records.first_chunk::<4>()?;
        let (record, rest) = records.split_at_checked(u16::from_ne_bytes(length).max(4).into())?;
        if own == kind {
            // Skip the record's header and the `fsid`.
            return KernelHandle::split_off(record.get(4 + 8..)?);
        }
        records = rest;
    }
}
