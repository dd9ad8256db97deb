//! The Linux implementation of the file-system interface that the data path uses.
//!
//! Paths are resolved by `openat2` with `RESOLVE_BENEATH` and `RESOLVE_NO_SYMLINKS`, so they never
//! lead out of the starting directory.

use std::{
    any::Any,
    cell::RefCell,
    fs::File,
    io,
    ops::Range,
    os::fd::{AsFd as _, BorrowedFd, OwnedFd},
    path::Path,
    sync::Arc,
};

use havre_core::replication::record::{AllocateMode, FileTime, RenameMode};
use havre_replication::files::housekeeping;
use havre_replication::fs::{
    EntryOf, FileHandle, Handle, ITSELF, InodeKind, InodeStatus, NewEntry, OpenFor, Xattrs,
};
use rustix::{
    fs::{AtFlags, CWD, FileType, Gid, Mode, OFlags, RenameFlags, SeekFrom, Uid, XattrFlags},
    io::Errno,
};

pub use self::paths::{CheckedDirectory, DIRECTORY, magic_path, open_root};
pub(crate) use self::status::{device, device_number, timestamps};
use super::{system_mounts::despite_mounts, unnamed};
use crate::{
    fuse::pieces::{EarlyWriting, write_at},
    storage::leases::open_unleased,
};

mod btrfs;
mod content;
mod paths;
mod status;

const PRIVATE: Mode = Mode::RUSR.union(Mode::WUSR);

thread_local! {
    static EARLY: RefCell<EarlyWriting> = RefCell::default();
}

#[derive(Debug)]
struct LinuxHandle(Arc<OwnedFd>);

/// Wraps a descriptor in a [`Handle`].
pub fn handle(descriptor: OwnedFd) -> Handle {
    Arc::new(LinuxHandle(Arc::new(descriptor)))
}

/// Opens the directory that is currently at `path`, in the same way as [`open_root`].
pub fn root_handle(path: &Path) -> io::Result<Handle> {
    open_root(path).map(handle)
}

/// Returns the descriptor inside a handle. The handle must come from [`handle`].
pub fn descriptor(handle: &dyn FileHandle) -> &Arc<OwnedFd> {
    let own: Option<&LinuxHandle> = (handle as &dyn Any).downcast_ref();
    &own.expect("a server has no other kind of handle").0
}

/// Returns a handle with its own descriptor of an open file or directory.
pub fn duplicate(file: BorrowedFd<'_>) -> io::Result<Handle> {
    file.try_clone_to_owned().map(handle)
}

/// Opens a regular file in the housekeeping folder `own`. A new file is private.
pub(super) fn open_own_file(own: &dyn FileHandle, name: &[u8], flags: OFlags) -> io::Result<File> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let file =
        File::from(open_unleased(|| rustix::fs::openat(descriptor(own), name, flags, PRIVATE))?);
    if file.metadata()?.is_file() { Ok(file) } else { Err(Errno::INVAL.into()) }
}

/// Makes everything on the file system of the directory `root` durable.
///
/// On XFS, `syncfs` flushes the disk's cache only if it has to write the journal, and an overwrite
/// need not change the journal. Syncing any regular file always flushes the cache. Source: Linux
/// `fs/xfs/xfs_super.c` (`xfs_fs_sync_fs`) and `fs/xfs/xfs_file.c` (`xfs_file_fsync`).
pub fn sync_file_system(root: BorrowedFd<'_>) -> Result<(), Errno> {
    rustix::fs::syncfs(root)?;
    if rustix::fs::fstatfs(root)?.f_type as u32 != libc::XFS_SUPER_MAGIC as u32 {
        return Ok(());
    }
    // The label exists almost always, and opening it needs no free space.
    let own = duplicate(root).and_then(|root| housekeeping::open(&*root));
    let label = own.and_then(|own| open_own_file(&*own, housekeeping::LABEL, OFlags::RDONLY));
    let label = label.map(OwnedFd::from);
    let flags = OFlags::RDWR | OFlags::TMPFILE | OFlags::CLOEXEC;
    rustix::fs::fdatasync(label.or_else(|_| rustix::fs::openat(root, c".", flags, PRIVATE))?)
}

impl FileHandle for LinuxHandle {
    fn open(&self, path: &[u8], purpose: OpenFor) -> io::Result<Handle> {
        let flags = match purpose {
            OpenFor::Entries => DIRECTORY,
            OpenFor::Reading => OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOATIME,
            OpenFor::Writing => OFlags::RDWR | OFlags::NONBLOCK,
            OpenFor::Status => OFlags::PATH,
        };
        let path = if path == ITSELF { b"." } else { path };
        match paths::open_beneath(self.0.as_fd(), path, flags) {
            // The path contains a symbolic link, names a socket, or leaves the directory.
            Err(Errno::LOOP | Errno::NXIO | Errno::XDEV) => Err(Errno::NOENT.into()),
            opened => Ok(handle(opened?)),
        }
    }

    fn open_parent(&self) -> io::Result<Handle> {
        Ok(handle(rustix::fs::openat(&self.0, c"..", DIRECTORY, Mode::empty())?))
    }

    fn entries(&self) -> io::Result<Vec<(Vec<u8>, InodeKind)>> {
        status::entries(self.0.as_fd())
    }

    fn create(&self, name: &[u8], mode: u16) -> io::Result<Handle> {
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        Ok(handle(rustix::fs::openat(&self.0, name, flags, Mode::from_raw_mode(mode.into()))?))
    }

    fn create_unnamed(&self) -> io::Result<Handle> {
        let flags = OFlags::RDWR | OFlags::TMPFILE | OFlags::CLOEXEC;
        Ok(handle(rustix::fs::openat(&self.0, c".", flags, PRIVATE)?))
    }

    fn make(&self, name: &[u8], entry: NewEntry<'_>) -> io::Result<()> {
        Ok(match entry {
            NewEntry::Directory => rustix::fs::mkdirat(&self.0, name, Mode::RWXU),
            NewEntry::Symlink(target) => rustix::fs::symlinkat(target, &self.0, name),
            NewEntry::Node(kind, number) => {
                let kind: FileType = status::file_type(kind);
                rustix::fs::mknodat(&self.0, name, kind, PRIVATE, device(number))
            }
        }?)
    }

    fn unlink(&self, name: &[u8]) -> io::Result<()> {
        Ok(despite_mounts(|| rustix::fs::unlinkat(&self.0, name, AtFlags::empty()))?)
    }

    fn remove_directory(&self, name: &[u8]) -> io::Result<()> {
        Ok(despite_mounts(|| rustix::fs::unlinkat(&self.0, name, AtFlags::REMOVEDIR))
            .map_err(as_not_empty)?)
    }

    fn rename(&self, name: &[u8], (to, to_name): EntryOf<'_>, mode: RenameMode) -> io::Result<()> {
        let rename = |flags| {
            despite_mounts(|| {
                rustix::fs::renameat_with(&self.0, name, descriptor(to), to_name, flags)
            })
        };
        Ok(match mode {
            RenameMode::Replace => rename(RenameFlags::empty()).map_err(as_not_empty),
            RenameMode::NoReplace => rename(RenameFlags::NOREPLACE),
            RenameMode::Exchange => rename(RenameFlags::EXCHANGE),
        }?)
    }

    fn link(&self, name: &[u8], (to, to_name): EntryOf<'_>) -> io::Result<()> {
        let to = descriptor(to);
        Ok(if name == ITSELF {
            let source = magic_path(self.0.as_fd(), ITSELF);
            rustix::fs::linkat(CWD, source, to, to_name, AtFlags::SYMLINK_FOLLOW)
        } else {
            rustix::fs::linkat(&self.0, name, to, to_name, AtFlags::empty())
        }?)
    }

    fn status(&self, name: &[u8]) -> io::Result<InodeStatus> {
        status::of(self.0.as_fd(), name)
    }

    fn read_link(&self, name: &[u8]) -> io::Result<Vec<u8>> {
        Ok(rustix::fs::readlinkat(&self.0, name, Vec::new())?.into_bytes())
    }

    fn set_owner(&self, name: &[u8], uid: Option<u32>, gid: Option<u32>) -> io::Result<()> {
        let (uid, gid) = (uid.map(Uid::from_raw), gid.map(Gid::from_raw));
        Ok(rustix::fs::chownat(&self.0, name, uid, gid, status::ENTRY)?)
    }

    fn set_mode(&self, name: &[u8], mode: u16) -> io::Result<()> {
        let mode = Mode::from_raw_mode(mode.into());
        if name == ITSELF {
            return Ok(rustix::fs::fchmod(&self.0, mode)?);
        }
        let entry = paths::open_beneath(self.0.as_fd(), name, OFlags::PATH)?;
        match rustix::fs::chmod(magic_path(entry.as_fd(), ITSELF), mode) {
            // Permission bits of a symbolic link have no meaning.
            Err(Errno::OPNOTSUPP | Errno::LOOP) => Ok(()),
            other => Ok(other?),
        }
    }

    fn set_times(
        &self,
        name: &[u8],
        accessed: Option<FileTime>,
        modified: Option<FileTime>,
    ) -> io::Result<()> {
        let times = timestamps(accessed, modified);
        Ok(match name {
            ITSELF => rustix::fs::futimens(&self.0, &times),
            name => rustix::fs::utimensat(&self.0, name, &times, AtFlags::SYMLINK_NOFOLLOW),
        }?)
    }

    fn xattrs(&self, name: &[u8]) -> io::Result<Xattrs> {
        if name == ITSELF {
            let get = |key: &[u8], value: &mut [u8]| rustix::fs::fgetxattr(&self.0, key, value);
            return match status::xattrs(|list| rustix::fs::flistxattr(&self.0, list), get) {
                // The descriptor was opened with `O_PATH`, so use its `/proc` path instead. If the
                // file is a symbolic link, this path refers to the link itself.
                Err(error) if Errno::from_io_error(&error) == Some(Errno::BADF) => {
                    let path = magic_path(self.0.as_fd(), ITSELF);
                    let get =
                        |key: &[u8], value: &mut [u8]| rustix::fs::getxattr(&path, key, value);
                    status::xattrs(|list| rustix::fs::listxattr(&path, list), get)
                }
                read => read,
            };
        }
        let path = magic_path(self.0.as_fd(), name);
        let get = |key: &[u8], value: &mut [u8]| rustix::fs::lgetxattr(&path, key, value);
        status::xattrs(|list| rustix::fs::llistxattr(&path, list), get)
    }

    fn set_xattr(&self, name: &[u8], key: &[u8], value: &[u8]) -> io::Result<()> {
        let flags = XattrFlags::empty();
        Ok(match name {
            ITSELF => rustix::fs::fsetxattr(&self.0, key, value, flags),
            name => rustix::fs::lsetxattr(magic_path(self.0.as_fd(), name), key, value, flags),
        }?)
    }

    fn remove_xattr(&self, name: &[u8], key: &[u8]) -> io::Result<()> {
        let removed = match name {
            // Check first whether the attribute exists, because that is cheaper than trying to
            // remove a missing ACL.
            ITSELF => rustix::fs::fgetxattr_query(&self.0, key)
                .and_then(|_| rustix::fs::fremovexattr(&self.0, key)),
            name => rustix::fs::lremovexattr(magic_path(self.0.as_fd(), name), key),
        };
        match removed {
            Err(Errno::NODATA | Errno::OPNOTSUPP) => Ok(()),
            other => Ok(other?),
        }
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        content::read_at(self.0.as_fd(), buffer, offset)
    }

    fn read_uncached(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        content::read_uncached(self.0.as_fd(), buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        Ok(write_at(&self.0, bytes, offset).1?)
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        Ok(rustix::fs::ftruncate(&self.0, size)?)
    }

    fn allocate(&self, mode: AllocateMode, range: Range<u64>) -> io::Result<()> {
        if range.is_empty() {
            return Ok(());
        }
        content::allocate(self.0.as_fd(), mode, range.start, range.end - range.start)
    }

    fn copy_range(&self, from: &dyn FileHandle, range: Range<u64>, offset: u64) -> io::Result<()> {
        content::copy_range(descriptor(from).as_fd(), range, self.0.as_fd(), offset)
    }

    fn next_data(&self, offset: u64) -> io::Result<Option<u64>> {
        match rustix::fs::seek(&self.0, SeekFrom::Data(offset)) {
            Ok(at) => Ok(Some(at)),
            Err(Errno::NXIO) => Ok(None),
            // If the file system cannot report holes, treat the whole file as data.
            Err(Errno::INVAL | Errno::OPNOTSUPP) => Ok(Some(offset)),
            Err(error) => Err(error.into()),
        }
    }

    fn next_hole(&self, offset: u64) -> io::Result<u64> {
        match rustix::fs::seek(&self.0, SeekFrom::Hole(offset)) {
            Ok(at) => Ok(at),
            Err(Errno::NXIO) => Ok(offset),
            Err(Errno::INVAL | Errno::OPNOTSUPP) => Ok(u64::MAX),
            Err(error) => Err(error.into()),
        }
    }

    fn sync(&self) -> io::Result<()> {
        Ok(rustix::fs::fsync(&self.0)?)
    }

    fn sync_file_system(&self) -> io::Result<()> {
        Ok(sync_file_system(self.0.as_fd())?)
    }

    fn own_user(&self) -> u32 {
        rustix::process::geteuid().as_raw()
    }

    fn total_bytes(&self) -> Option<u64> {
        let room = rustix::fs::fstatvfs(&self.0).ok().filter(|room| room.f_blocks > 0)?;
        Some(room.f_blocks.saturating_mul(room.f_frsize))
    }

    fn free_bytes(&self) -> Option<u64> {
        let room = rustix::fs::fstatvfs(&self.0).ok().filter(|room| room.f_blocks > 0)?;
        let promised = btrfs::promised_bytes(&self.0).unwrap_or(0);
        Some(room.f_bavail.saturating_mul(room.f_frsize).saturating_sub(promised))
    }

    fn reflink(&self, from: &dyn FileHandle) -> bool {
        rustix::fs::ioctl_ficlone(&self.0, descriptor(from)).is_ok()
    }

    fn expect_sync(&self, range: Range<u64>) {
        let len = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
        EARLY.with_borrow_mut(|early| early.written(&self.0, range.start, len));
    }

    fn keeps_replaced_data(&self) -> bool {
        btrfs::holds(&self.0)
    }

    fn stash(&self, file: &dyn FileHandle, number: u64) -> io::Result<()> {
        Ok(unnamed::keep(self.0.as_fd(), descriptor(file).as_fd(), number)?)
    }

    fn open_stashed(&self, number: u64) -> io::Result<Handle> {
        Ok(handle(unnamed::open(self.0.as_fd(), number)?))
    }

    fn drop_stashed(&self, number: Option<u64>) {
        match number {
            Some(number) => unnamed::remove(self.0.as_fd(), number),
            None => unnamed::clear(self.0.as_fd()),
        }
    }
}

/// Maps `EEXIST` to `ENOTEMPTY`, because XFS returns `EEXIST` for a directory that is not empty.
fn as_not_empty(error: Errno) -> Errno {
    if error == Errno::EXIST { Errno::NOTEMPTY } else { error }
}
