//! Reports of the kernel on who changes a file system: fanotify(7), which rustix lacks.
//!
//! Writes to a shared mapping are not reported.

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

pub(super) use links::LinkWatch;
pub(super) use names::NameWatch;

/// Room for events of one call.
const BUFFER_BYTES: usize = 64 * 1024;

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

    /// Watches the file systems of replicated directories for changes of files, and for `more`.
    fn of_file_systems(
        places: &ReplicatedDirectories,
        reports: libc::c_uint,
        more: u64,
    ) -> io::Result<Self> {
        let group = Self::new(reports)?;
        // Only its end tells of a shared mapping.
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
    /// Zero if the process cannot be seen from here.
    pid: u32,
}

fn parse(events: &[u8]) -> Option<FanotifyEvent> {
    Some(FanotifyEvent {
        len: Some(u32::from_ne_bytes(*events.first_chunk()?) as usize).filter(|len| *len >= 24)?,
        mask: u64::from_ne_bytes(events.get(8..16)?.try_into().ok()?),
        pid: u32::from_ne_bytes(events.get(20..24)?.try_into().ok()?),
    })
}

/// The file handle in the record of this kind that follows an event, and what follows the handle.
fn record(event: &[u8], kind: u8) -> Option<(KernelHandle, &[u8])> {
    let mut records = event.get(24..)?;
    loop {
        let [own, _, length @ ..] = *records.first_chunk::<4>()?;
        let (record, rest) = records.split_at_checked(u16::from_ne_bytes(length).max(4).into())?;
        if own == kind {
            // Before the handle are the header of the record and the `fsid`.
            return KernelHandle::split_off(record.get(4 + 8..)?);
        }
        records = rest;
    }
}
