//! Kernel file handles (`name_to_handle_at`), which rustix does not support. A handle identifies a
//! file, no matter which path or mount was used to open the file.

use std::{
    io,
    os::{
        fd::{AsFd as _, AsRawFd, FromRawFd as _, OwnedFd},
        unix::ffi::OsStrExt as _,
    },
    path::PathBuf,
};

use havre_core::replication::record::Location;
use havre_replication::{files::directories::ReplicatedDirectories, fs::OpenFor};
use rustix::fs::OFlags;

use super::fs::{descriptor, magic_path};

/// The size of the header of a `struct file_handle`, which holds the handle's length and type.
const HEADER_BYTES: usize = 8;
/// The type of a handle that holds a `struct btrfs_fid` without a parent.
const BTRFS_HANDLE: u32 = 0x4d;

/// A `struct file_handle`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::storage) struct KernelHandle(Vec<u8>);

impl KernelHandle {
    pub(in crate::storage) fn of(file: &impl AsRawFd) -> io::Result<Self> {
        Self::with_flags(file, libc::AT_EMPTY_PATH)
    }

    /// Returns the handle by which fanotify names a file. Since Linux 6.7, every file system
    /// provides this kind of handle, but the handle cannot always be used to open the file.
    pub(super) fn in_events(file: &OwnedFd) -> io::Result<Self> {
        Self::with_flags(file, libc::AT_EMPTY_PATH | libc::AT_HANDLE_FID)
    }

    fn with_flags(file: &impl AsRawFd, flags: libc::c_int) -> io::Result<Self> {
        let mut bytes = libc::MAX_HANDLE_SZ.to_ne_bytes().to_vec();
        bytes.resize(HEADER_BYTES + libc::MAX_HANDLE_SZ as usize, 0);
        let (file, buffer, mut mount) = (file.as_raw_fd(), bytes.as_mut_ptr().cast(), 0);
        // SAFETY: the buffer is as long as its header says, and the path is NUL-terminated.
        let result =
            unsafe { libc::name_to_handle_at(file, c"".as_ptr(), buffer, &raw mut mount, flags) };
        if result != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(Self::split_off(&bytes).ok_or(io::ErrorKind::InvalidData)?.0)
    }

    /// Returns the handle of the top-level subvolume's root directory. This handle is the same on
    /// every Btrfs file system: a `struct btrfs_fid` without a parent.
    pub(super) fn top_of_btrfs() -> Self {
        let (length, kind, inode, subvolume) = (20u32, BTRFS_HANDLE, 256u64, 5u64);
        let header = [length, kind].map(u32::to_ne_bytes).concat();
        Self([header, [inode, subvolume].map(u64::to_ne_bytes).concat(), vec![0; 4]].concat())
    }

    /// Returns the number of the file's subvolume, or `None` if the file is not on Btrfs.
    pub(in crate::storage) fn btrfs_subvolume(&self) -> Option<u64> {
        let is_btrfs = self.0.get(4..HEADER_BYTES)? == BTRFS_HANDLE.to_ne_bytes();
        let number = self.0.get(HEADER_BYTES + 8..)?.first_chunk().filter(|_| is_btrfs)?;
        Some(u64::from_ne_bytes(*number))
    }

    /// Splits `bytes` into the handle at their start and the remaining bytes.
    pub(super) fn split_off(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let length = HEADER_BYTES + u32::from_ne_bytes(*bytes.first_chunk()?) as usize;
        let (handle, rest) = bytes.split_at_checked(length)?;
        Some((Self(handle.to_vec()), rest))
    }

    /// Opens the file through the mount of `beside`, even if the file lies outside that mount's
    /// root.
    pub(super) fn open(&self, beside: &OwnedFd) -> io::Result<OwnedFd> {
        let flags = (OFlags::PATH | OFlags::CLOEXEC).bits().cast_signed();
        let handle = self.0.as_ptr().cast_mut().cast();
        // SAFETY: the handle is as long as its header says, and the kernel only reads it.
        let file = unsafe { libc::open_by_handle_at(beside.as_raw_fd(), handle, flags) };
        if file < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the kernel has just created the descriptor, so nothing else owns it.
        Ok(unsafe { OwnedFd::from_raw_fd(file) })
    }

    /// Returns the index of the replicated directory that now contains the file, and the file's
    /// path within it. Returns `None` if the file is deleted or outside the replicated directories.
    ///
    /// A handle of one file system can be valid on another by chance. So the search is limited to
    /// the directories for which `may_contain` returns `true`.
    pub(super) fn find(
        &self,
        places: &ReplicatedDirectories,
        may_contain: impl Fn(u8) -> bool,
    ) -> Option<(usize, PathBuf)> {
        let identity =
            |file: &OwnedFd| rustix::fs::fstat(file).ok().map(|it| (it.st_dev, it.st_ino));
        let mut roots = places.roots().zip(0..=u8::MAX).filter(|(_, root)| may_contain(*root));
        roots.find_map(|(root, number)| {
            let file = self.open(descriptor(root)).ok()?;
            let path = path_of(&file)?;
            let inside = path.strip_prefix(path_of(descriptor(root))?).ok()?;
            // Check that the path leads to the same file. For a file outside a detached mount, the
            // kernel wrongly reports the mount's root as the path.
            let place = Location::new(number, inside.as_os_str().as_bytes());
            let there = places.open(&place, OpenFor::Status).ok()?;
            (identity(descriptor(&*there)) == identity(&file))
                .then(|| (number.into(), inside.into()))
        })
    }
}

pub(super) fn path_of(file: &OwnedFd) -> Option<PathBuf> {
    std::fs::read_link(magic_path(file.as_fd(), b"")).ok()
}
