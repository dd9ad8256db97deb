//! Finds out whether other processes have a file open, including processes that this process cannot
//! see. The kernel refuses a file lease (see fcntl(2)) while a conflicting descriptor or mapping
//! exists. A lease that is granted is released at once.

use std::{
    io,
    os::fd::{AsRawFd as _, OwnedFd},
    sync::{PoisonError, RwLock},
    time::{Duration, Instant},
};

use rustix::io::Errno;

/// Source: Linux, include/uapi/asm-generic/fcntl.h.
const F_SETSIG: libc::c_int = 10;
/// How long an open waits for the lease of another process.
const FOREIGN_LEASE_MAX: Duration = Duration::from_secs(2);

/// Locked for writing while this process holds a lease.
static LEASE: RwLock<()> = RwLock::new(());

/// The users of a file that a test looks for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum OtherUsers {
    /// Any writer, including this process. The tested descriptor must be read-only.
    Writers,
    /// Any reader or writer, apart from the tested descriptor and its duplicates.
    All,
}

impl OtherUsers {
    /// Returns whether `file` has such users.
    pub(crate) fn exist(self, file: &OwnedFd) -> io::Result<bool> {
        let set = |command, value: libc::c_int| {
            // SAFETY: both commands take only an integer.
            let result = unsafe { libc::fcntl(file.as_raw_fd(), command, value) };
            if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
        };
        // An open during the lease sends a signal. The default, SIGIO, would end this process.
        set(F_SETSIG, libc::SIGURG)?;
        let kind = match self {
            Self::Writers => libc::F_RDLCK,
            Self::All => libc::F_WRLCK,
        };
        let _held = LEASE.write().unwrap_or_else(PoisonError::into_inner);
        match set(libc::F_SETLEASE, kind) {
            Ok(()) => set(libc::F_SETLEASE, libc::F_UNLCK).map(|()| false),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(true),
            Err(error) => Err(error),
        }
    }
}

/// Opens a file with `O_NONBLOCK`, and repeats the call if a lease made it fail. The lease may also
/// be that of a daemon in another container, which tests every new hard link on its file system.
pub(crate) fn open_unleased(open: impl Fn() -> Result<OwnedFd, Errno>) -> Result<OwnedFd, Errno> {
    let mut result = open();
    if matches!(result, Err(Errno::AGAIN)) {
        let _no_own_lease = LEASE.read().unwrap_or_else(PoisonError::into_inner);
        let end = Instant::now() + FOREIGN_LEASE_MAX;
        result = open();
        while matches!(result, Err(Errno::AGAIN)) && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(1));
            result = open();
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use std::{
        fs::File,
        sync::atomic::{AtomicBool, Ordering},
    };

    use rustix::fs::{Mode, OFlags};

    use super::*;

    #[test]
    fn an_open_waits_for_a_foreign_lease_but_not_for_ever() {
        let refusals = std::cell::Cell::new(3);
        let open = || match refusals.replace(refusals.get() - 1) {
            0 => rustix::fs::open("/", OFlags::CLOEXEC, Mode::empty()),
            _ => Err(Errno::AGAIN),
        };
        assert!(open_unleased(open).is_ok());
        assert_eq!(open_unleased(|| Err(Errno::AGAIN)).err(), Some(Errno::AGAIN));
    }

    #[test]
    fn an_open_never_fails_because_of_a_test() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("f");
        let file = OwnedFd::from(File::create(&path).expect("it can be created"));
        let has_ended = AtomicBool::new(false);
        let failures = std::thread::scope(|scope| {
            scope.spawn(|| {
                while !has_ended.load(Ordering::Relaxed) {
                    OtherUsers::All.exist(&file).expect("the owner may take a lease");
                }
            });
            let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
            let open = || rustix::fs::open(&path, flags, Mode::empty());
            let failures = (0..20_000).filter(|_| open_unleased(open).is_err()).count();
            has_ended.store(true, Ordering::Relaxed);
            failures
        });
        assert_eq!(failures, 0);
        let _reader = File::open(&path).expect("it exists");
        assert!(OtherUsers::All.exist(&file).expect("the owner may take a lease"));
    }
}
