//! The system calls that Havre makes to its own mount. They block until the daemon has replied, so
//! they run in [another process](super::own_process).
//!
//! Sources: Linux `fs/fuse/inode.c` (`fuse_fh_to_dentry`), `fs/fuse/dir.c` (`fuse_do_setattr`,
//! `fuse_update_get_attr`), `fs/fuse/file.c` (`fuse_flush`).

use std::{
    ffi::{CStr, CString},
    os::fd::{AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd},
};

use havre_core::replication::record::FileTime;
use rustix::{
    fs::{AtFlags, CWD, Mode, OFlags, ResolveFlags, SeekFrom, StatxFlags},
    io::Errno,
};
use serde::{Deserialize, Serialize};

use super::device::CacheExpiry;
use crate::storage::volume::fs::timestamps;

/// The access time that [`MountCall::Flush`] pretends to set. Before the kernel sends a request to
/// set a time, it writes back the file's cached data. The session refuses the request with
/// [`FLUSHED`], so the file's time stays unchanged. The time is a constant so that a restarted
/// daemon recognises the request too.
pub(super) const FLUSH_TIME: FileTime = FileTime { seconds: 0x4861, nanoseconds: 0x0076_7265 };
pub(super) const FLUSHED: Errno = Errno::CANCELED;

/// A regular file for which the kernel may have cached data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CachedFile {
    pub(super) number: u64,
    pub(super) generation: u32,
    /// If the kernel still shows this modification time, the file has no unwritten data.
    pub(super) clean_at: Option<(i64, u32)>,
}

/// After a failure for one file, a call still handles the remaining files.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum MountCall {
    Expire(CacheExpiry),
    /// Opens the root of the mount for the other calls. Fails with `ENODEV` if it is unmounted.
    OpenMount(CString),
    /// Looks up a path, and keeps it open as standard output. Only the separate process can do so.
    OpenPath(CString),
    /// Returns the files that may have unwritten data. The kernel sends no request for this.
    SelectWritten(Vec<CachedFile>),
    /// Writes back the files of a mount that has the write-back cache. Unlike opening and closing,
    /// this neither triggers a virus scanner nor breaks file leases.
    Flush(Vec<CachedFile>),
    /// Writes back files by opening and closing each. Without the write-back cache only mapped
    /// pages can be dirty, and only a close writes them back.
    Reopen(Vec<CachedFile>),
    /// Like `Reopen`, but fails for a file instead of waiting for the end of its lease.
    ReopenUnleased(Vec<CachedFile>),
    OpenFiles(Vec<CachedFile>),
    /// Waits for the writes that are in progress on the opened files, and writes these files back.
    CloseFiles,
    /// Reports any write that has failed since the mount was opened.
    Sync,
    /// Wakes the serving thread with a request that is never answered from a cache.
    Wake,
}

#[derive(Debug, Default)]
pub(super) struct CallExecutor {
    mount: Option<OwnedFd>,
    opened: Vec<OwnedFd>,
}

impl CallExecutor {
    pub(super) fn execute(
        &mut self,
        call: &MountCall,
        device: Option<BorrowedFd<'_>>,
    ) -> Result<Vec<CachedFile>, Errno> {
        match call {
            MountCall::Expire(expiry) => expiry.send(device.ok_or(Errno::BADF)?)?,
            MountCall::OpenMount(directory) => {
                let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
                let mount = rustix::fs::open(&**directory, flags, Mode::empty())?;
                let is_mounted = rustix::fs::fstatfs(&mount)?.f_type == libc::FUSE_SUPER_MAGIC;
                self.mount = Some(is_mounted.then_some(mount).ok_or(Errno::NODEV)?);
            }
            MountCall::OpenPath(path) => {
                let (found, output) = (open_path(path)?, device.ok_or(Errno::BADF)?);
                // SAFETY: both descriptors are open, and the process prints nothing.
                if unsafe { libc::dup2(found.as_raw_fd(), output.as_raw_fd()) } < 0 {
                    return Err(Errno::BADF);
                }
            }
            MountCall::SelectWritten(files) => {
                return Ok(files
                    .iter()
                    .copied()
                    .filter(|it| self.is_clean(it) != Ok(true))
                    .collect());
            }
            MountCall::Flush(files) => for_all(files, |file| self.flush(file))?,
            MountCall::Reopen(files) => {
                for_all(files, |it| self.open(it, OFlags::RDONLY).map(drop))?
            }
            MountCall::ReopenUnleased(files) => {
                for_all(files, |it| self.open(it, OFlags::RDONLY | OFlags::NONBLOCK).map(drop))?;
            }
            MountCall::OpenFiles(files) => for_all(files, |file| {
                self.open(file, OFlags::RDONLY | OFlags::NONBLOCK).map(|it| self.opened.extend(it))
            })?,
            MountCall::CloseFiles => {
                for file in self.opened.drain(..) {
                    // Seeking to the end waits for any write that is in progress.
                    let _ = rustix::fs::seek(&file, SeekFrom::End(0));
                }
            }
            MountCall::Sync => rustix::fs::syncfs(self.mount()?)?,
            MountCall::Wake => rustix::fs::fstatfs(self.mount()?).map(drop)?,
        }
        Ok(Vec::new())
    }

    fn mount(&self) -> Result<&OwnedFd, Errno> {
        self.mount.as_ref().ok_or(Errno::NODEV)
    }

    fn is_clean(&self, file: &CachedFile) -> Result<bool, Errno> {
        let Some(clean_at) = file.clean_at else { return Ok(false) };
        let Some(file) = self.open(file, OFlags::PATH)? else { return Ok(true) };
        let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
        let time = rustix::fs::statx(file, c"", flags, StatxFlags::MTIME)?.stx_mtime;
        Ok((time.tv_sec, time.tv_nsec) == clean_at)
    }

    fn flush(&self, file: &CachedFile) -> Result<(), Errno> {
        let Some(file) = self.open(file, OFlags::PATH)? else { return Ok(()) };
        let times = timestamps(Some(FLUSH_TIME), None);
        match rustix::fs::utimensat(&file, c"", &times, AtFlags::EMPTY_PATH) {
            Err(FLUSHED) => Ok(()),
            other => other,
        }
    }

    /// Opens a file by its node number and generation. Returns `None` if the file no longer exists.
    fn open(
        &self,
        &CachedFile { number, generation, .. }: &CachedFile,
        flags: OFlags,
    ) -> Result<Option<OwnedFd>, Errno> {
        /// `struct file_handle` of a FUSE inode.
        #[repr(C)]
        struct Handle {
            bytes: u32,
            kind: i32,
            number_high: u32,
            number_low: u32,
            generation: u32,
        }
        /// `FILEID_INO64_GEN`.
        const KIND: i32 = 0x81;
        let mut handle = Handle {
            bytes: 12,
            kind: KIND,
            number_high: (number >> 32) as u32,
            number_low: number as u32,
            generation,
        };
        let (mount, flags) =
            (self.mount()?.as_raw_fd(), (flags | OFlags::CLOEXEC).bits().cast_signed());
        // SAFETY: the handle has the layout that the kernel reads, is as long as its `bytes` field
        // says, and outlives the call.
        let file = unsafe { libc::open_by_handle_at(mount, (&raw mut handle).cast(), flags) };
        if file >= 0 {
            // SAFETY: the kernel has just created the descriptor, so nothing else owns it.
            return Ok(Some(unsafe { OwnedFd::from_raw_fd(file) }));
        }
        match Errno::from_io_error(&std::io::Error::last_os_error()) {
            Some(Errno::STALE) => Ok(None),
            other => Err(other.unwrap_or(Errno::IO)),
        }
    }
}

pub(super) fn open_path(path: &CStr) -> Result<OwnedFd, Errno> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    rustix::fs::openat2(CWD, path, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS)
}

fn for_all(
    files: &[CachedFile],
    act: impl FnMut(&CachedFile) -> Result<(), Errno>,
) -> Result<(), Errno> {
    files.iter().map(act).fold(Ok(()), Result::and)
}
