//! Opens `/dev/fuse`, mounts it over a directory, reads requests and writes replies.
//!
//! The connection survives the daemon if the descriptor store keeps a duplicate of the descriptor.
//! See [`super::FuseSession`].

use std::{
    ffi::CString,
    fs,
    io::{IoSlice, IoSliceMut},
    os::{
        fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::{Path, PathBuf},
};

use havre_replication::fs::ITSELF;
use havre_runtime::volume::syncfs_is_barrier;
use rustix::{
    fs::{Mode, OFlags, StatVfsMountFlags},
    io::Errno,
    mount::{MountFlags, UnmountFlags},
};

use super::{
    abi::{
        NOTIFY_INVAL_ENTRY, NOTIFY_INVAL_INODE, NOTIFY_RESEND, OUT_HEADER_BYTES, ReplyEncoder as _,
        UNIQUE_INTERRUPT,
    },
    loop_device, selinux,
    serve::WRITE_BYTES_MAX,
};
use crate::storage::volume::fs::{CheckedDirectory, magic_path};

/// The file-system type of Havre's mounts, as the mount table shows it.
const KIND: &str = "fuseblk.havre";
/// The file-system type that is used if no loop device is available. Releases up to 0.2.0 always
/// used this type.
const PLAIN_KIND: &str = "fuse.havre";
/// The maximum number of symbolic links to follow. The kernel has the same limit.
const LINKS_MAX: u32 = 40;
/// How far the kernel reads ahead of an application that reads a file sequentially.
pub(super) const READ_AHEAD_BYTES: u32 = 1 << 20;
/// From Linux `include/uapi/linux/fuse.h`.
const FUSE_DEV_IOC_CLONE: libc::Ioctl = libc::_IOR::<u32>(229, 0);
/// Where the kernel shows its FUSE connections.
const CONTROL: &str = "/sys/fs/fuse/connections";

/// An open connection to the kernel's FUSE.
#[derive(Debug)]
pub(super) struct FuseDevice {
    fd: OwnedFd,
    /// Keeps the mount namespace alive. Declared last, so that it is closed last.
    namespace: OwnedFd,
}

/// The result of one attempt to read a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Received {
    /// A request of this many bytes is in the buffer.
    Request(usize),
    /// No request is waiting.
    Nothing,
    /// The file system was unmounted, or the connection was aborted.
    Gone,
}

impl FuseDevice {
    /// Opens a new connection, not yet mounted.
    pub(super) fn open() -> Result<Self, Errno> {
        let flags = OFlags::RDWR | OFlags::CLOEXEC | OFlags::NONBLOCK;
        Self::adopt(rustix::fs::open("/dev/fuse", flags, Mode::empty())?)
    }

    /// Takes over a connection that another process has mounted.
    pub(super) fn adopt(fd: OwnedFd) -> Result<Self, Errno> {
        Ok(Self { fd, namespace: pin_namespace()? })
    }

    /// Returns the connection and its namespace for a process that sends notifications.
    ///
    /// The connection is a clone, if possible. The requests that this daemon has read then fail
    /// when the daemon and the descriptor store are gone, even if a notification still waits for
    /// them. Source: Linux `fs/fuse/dev.c` (`fuse_dev_release`).
    pub(super) fn for_notifications(&self) -> std::io::Result<[OwnedFd; 2]> {
        let original = self.fd.as_raw_fd();
        let clone = rustix::fs::open("/dev/fuse", OFlags::RDWR | OFlags::CLOEXEC, Mode::empty());
        let clone = clone.ok().filter(|clone| {
            // SAFETY: the call only reads one integer, which outlives it.
            unsafe { libc::ioctl(clone.as_raw_fd(), FUSE_DEV_IOC_CLONE, &raw const original) == 0 }
        });
        Ok([clone.map_or_else(|| self.fd.try_clone(), Ok)?, self.namespace.try_clone()?])
    }

    /// Returns the descriptor, for polling and for the descriptor store.
    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }

    /// Mounts this connection over `directory`, which was found at `path`. The mount has the same
    /// restrictions and SELinux label as the directory. Returns warnings for the administrator.
    pub(super) fn mount(
        &self,
        path: &Path,
        directory: &CheckedDirectory,
        source: &str,
    ) -> Result<Vec<String>, Errno> {
        let options = format!(
            "fd={},rootmode=40000,user_id=0,group_id=0,allow_other,default_permissions,\
             max_read={WRITE_BYTES_MAX}",
            self.fd.as_raw_fd()
        );
        let beneath = rustix::fs::fstatvfs(directory)?.f_flag;
        let mut flags = MountFlags::NOATIME;
        for (has, means) in [
            (StatVfsMountFlags::NODEV, MountFlags::NODEV),
            (StatVfsMountFlags::NOSUID, MountFlags::NOSUID),
            (StatVfsMountFlags::NOEXEC, MountFlags::NOEXEC),
        ] {
            if beneath.contains(has) {
                flags |= means;
            }
        }
        let path = std::path::absolute(path).map_err(|_| Errno::NOENT)?;
        let directory = magic_path(directory.as_fd(), ITSELF);
        let label = selinux::label(&directory);
        let mount = |kind: &str, options: &str| {
            let mount = |options: String| {
                let options = CString::new(options).map_err(|_| Errno::INVAL)?;
                rustix::mount::mount(source, &directory, kind, flags, options.as_c_str())
            };
            let Some(label) = &label else { return mount(options.to_owned()).map(|()| vec![]) };
            match mount(options.to_owned() + &selinux::option(label)) {
                Ok(()) => Ok(vec![]),
                Err(error) => {
                    mount(options.to_owned()).map(|()| vec![selinux::refused(label, error)])
                }
            }
        };
        let on_device = || mount(KIND, &format!("{options},blksize=4096"));
        loop_device::mount_on(source, &path, on_device).or_else(|error| {
            let mut warnings = mount(PLAIN_KIND, &options)?;
            warnings.push(format!(
                "`sync` and syncfs(2) do not make data safe here, because no loop device can be \
                 used ({error}); allow Havre to use /dev/loop-control and loop devices"
            ));
            Ok(warnings)
        })
    }

    pub(super) fn receive(&self, buffer: &mut [u8]) -> Result<Received, Errno> {
        loop {
            match rustix::io::readv(&self.fd, &mut [IoSliceMut::new(buffer)]) {
                Ok(len) => return Ok(Received::Request(len)),
                Err(Errno::AGAIN) => return Ok(Received::Nothing),
                // ENOENT means that the request was aborted before it could be read. EINTR means
                // that a signal arrived.
                Err(Errno::INTR | Errno::NOENT) => {}
                Err(Errno::NODEV | Errno::CONNABORTED) => return Ok(Received::Gone),
                Err(error) => return Err(error),
            }
        }
    }

    /// Sends the reply to request `unique`.
    ///
    /// `ENOENT` means that the request is no longer waiting for a reply.
    pub(super) fn reply(
        &self,
        unique: u64,
        error: Option<Errno>,
        body: &[u8],
    ) -> Result<(), Errno> {
        let code = error.map_or(0, |errno| -errno.raw_os_error());
        send(self.fd(), code, unique, body)
    }

    /// Tells the kernel to stop sending INTERRUPT requests. They are useless, because Havre never
    /// abandons a request when the application gets a signal. `unique` is the ID of any request
    /// that still awaits its reply.
    pub(super) fn refuse_interrupts(&self, unique: u64) {
        // This fails if request `unique` is no longer waiting. While a session is resumed, the next
        // INTERRUPT brings another attempt.
        let _ = self.reply(unique | UNIQUE_INTERRUPT, Some(Errno::NOSYS), &[]);
    }

    /// Invalidates a node's cached attributes, so that the kernel requests them before the next
    /// write.
    pub(super) fn expire_attributes(&self, node: u64) -> Result<(), Errno> {
        // A negative offset keeps the cached content.
        CacheExpiry::Content { node, offset: u64::MAX, len: 0 }.send(self.fd())
    }

    /// Asks the kernel to resend every request that has not been replied to.
    pub(super) fn request_resend(&self) -> Result<(), Errno> {
        send(self.fd(), NOTIFY_RESEND, 0, &[])
    }
}

/// A notification that invalidates a cache. Sending it waits for pending requests on the range or
/// the directory, so another thread must serve them.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub(super) enum CacheExpiry {
    /// Drops a range of a file from the page cache. A length of 0 means the whole file.
    Content { node: u64, offset: u64, len: u64 },
    /// Makes the kernel repeat its lookup of a name. If `stays` is set, the kernel keeps the entry
    /// until that lookup.
    Name { parent: u64, name: Box<[u8]>, stays: bool },
}

impl CacheExpiry {
    pub(super) fn send(&self, device: BorrowedFd<'_>) -> Result<(), Errno> {
        let mut body = Vec::with_capacity(24);
        let code = match self {
            Self::Content { node, offset, len } => {
                body.put64(*node);
                body.put64(*offset);
                body.put64(*len);
                NOTIFY_INVAL_INODE
            }
            Self::Name { parent, name, stays } => {
                body.put64(*parent);
                body.put32(name.len() as u32);
                // `FUSE_EXPIRE_ONLY`.
                body.put32(u32::from(*stays));
                body.extend(name.iter().chain(&[0]));
                NOTIFY_INVAL_ENTRY
            }
        };
        send(device, code, 0, &body)
    }
}

fn send(device: BorrowedFd<'_>, code: i32, unique: u64, body: &[u8]) -> Result<(), Errno> {
    let header = reply_header(code, unique, body.len())?;
    loop {
        match rustix::io::writev(device, &[IoSlice::new(&header), IoSlice::new(body)]) {
            Ok(_) => return Ok(()),
            Err(Errno::INTR) => {}
            Err(error) => return Err(error),
        }
    }
}

/// Returns the header of a reply or a notification whose body has `len` bytes.
pub(super) fn reply_header(
    code: i32,
    unique: u64,
    len: usize,
) -> Result<[u8; OUT_HEADER_BYTES], Errno> {
    let len = u32::try_from(OUT_HEADER_BYTES + len).map_err(|_| Errno::INVAL)?;
    let mut header = [0; OUT_HEADER_BYTES];
    header[..4].copy_from_slice(&len.to_ne_bytes());
    header[4..8].copy_from_slice(&code.to_ne_bytes());
    header[8..].copy_from_slice(&unique.to_ne_bytes());
    Ok(header)
}

/// Lets the kernel read [`READ_AHEAD_BYTES`] ahead on a new mount. FUSE itself can only lower the
/// default of 128 KiB. Source: Linux `fs/fuse/inode.c` (`fuse_bdi_init`, `process_init_reply`).
pub(super) fn widen_read_ahead(directory: &Path) {
    let Ok(Some(MountedFileSystem { kind, connection, .. })) = mounted_at(directory) else {
        return;
    };
    let (major, minor) = (connection >> 20, connection & 0xf_ffff);
    let suffix = if kind == KIND { "-fuseblk" } else { "" };
    let setting = format!("/sys/class/bdi/{major}:{minor}{suffix}/read_ahead_kb");
    if let Err(error) = fs::write(setting, (READ_AHEAD_BYTES >> 10).to_string()) {
        // In a container, `/sys` is usually read-only.
        tracing::debug!(%error, "sequential reads keep the default read-ahead");
    }
}

/// Returns a warning for each FUSE request timeout that the administrator has set. The kernel
/// aborts the mount if a request exceeds the timeout. An `fsync` can exceed it while waiting for
/// the other server or for a restarting daemon.
pub(super) fn request_timeouts() -> Vec<String> {
    let names = ["fs.fuse.default_request_timeout", "fs.fuse.max_request_timeout"];
    let found = names.iter().filter_map(|name| {
        let value = fs::read_to_string(format!("/proc/sys/{}", name.replace('.', "/"))).ok()?;
        let value = value.trim();
        (value != "0").then(|| {
            format!(
                "{name} is {value}: if a request waits that many seconds, the kernel aborts the \
                 mount and the application loses the replicated directory; set this parameter \
                 to 0 with sysctl and start the module again"
            )
        })
    });
    found.collect()
}

/// Returns a warning if the mount over `directory` cannot receive `syncfs` requests, although this
/// machine supports them. That can happen with a mount that an earlier daemon created.
pub(super) fn lacks_syncfs(directory: &Path) -> Option<String> {
    let mounted = mounted_at(directory).ok()??;
    (mounted.kind == PLAIN_KIND && syncfs_is_barrier()).then(|| {
        "`sync` and syncfs(2) do not make data safe here, because the directory was mounted \
         without a loop device; switch the module over, or stop and start it"
            .to_owned()
    })
}

/// Returns whether a mount of this type serves a replicated directory.
pub fn is_replicated(kind: &str) -> bool {
    [KIND, PLAIN_KIND].contains(&kind)
}

/// Keeps this thread's mount namespace alive. Every process that has a FUSE connection open must do
/// this.
///
/// Destroying a namespace unmounts its mounts. Unmounting a FUSE mount waits for a reply, unless
/// the connection has been closed. An exiting process leaves its namespace before its descriptors
/// are closed. The last process of a container would therefore wait for a reply that only it could
/// send. The returned descriptor prevents this, because it delays the end of the namespace.
///
/// # Errors
/// Fails if `/proc` is not mounted, or no descriptor is free.
pub(crate) fn pin_namespace() -> Result<OwnedFd, Errno> {
    rustix::fs::open("/proc/thread-self/ns/mnt", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())
}

/// Unmounts the top mount at `directory`. If it is one of Havre's mounts, also aborts its
/// connection. Without the abort, the kernel would wait for a reply from a daemon that no longer
/// serves the mount.
///
/// # Errors
/// Returns the kernel's error, which is `EINVAL` if nothing is mounted there.
pub fn unmount(directory: &Path) -> Result<(), Errno> {
    let mut flags = UnmountFlags::DETACH | UnmountFlags::NOFOLLOW;
    let top = mounted_at(directory).ok().flatten();
    flags.set(UnmountFlags::FORCE, top.is_some_and(|top| is_replicated(&top.kind)));
    rustix::mount::unmount(resolved(directory), flags)
}

/// Resolves the symbolic links in a path, so that it matches the mount table. Does not access the
/// mount itself. Such an access could block if no process serves the mount, or if the calling
/// thread is the one that serves it.
pub(crate) fn resolved(directory: &Path) -> PathBuf {
    let mut path = directory.to_owned();
    for _ in 0..LINKS_MAX {
        let Ok(to) = fs::read_link(&path) else { break };
        path = path.parent().unwrap_or(&path).join(to);
    }
    let parent = path.parent().and_then(|parent| fs::canonicalize(parent).ok());
    match (parent, path.file_name()) {
        (Some(parent), Some(name)) => parent.join(name),
        _ => path,
    }
}

/// Returns the top file system that is mounted at `directory`, if there is one.
///
/// # Errors
/// Fails if the mount table cannot be read.
pub fn mounted_at(directory: &Path) -> std::io::Result<Option<MountedFileSystem>> {
    Ok(mounts_at(directory)?.pop())
}

/// Returns every file system that is mounted at `directory`, with the top one last.
///
/// # Errors
/// Fails if the mount table cannot be read.
pub fn mounts_at(directory: &Path) -> std::io::Result<Vec<MountedFileSystem>> {
    let wanted = escape(&resolved(directory));
    let table = fs::read_to_string("/proc/self/mountinfo")?;
    let lines = table.lines().filter(|line| line.split(' ').nth(4) == Some(&wanted));
    Ok(lines.filter_map(MountedFileSystem::parse).collect())
}

/// Returns the name that appears as the source in the mount table, for the daemon with ID `owner`.
/// The ID 0 stands for no particular daemon.
pub fn source(owner: u64) -> String {
    if owner == 0 { "havre".to_owned() } else { format!("havre-{owner:016x}") }
}

/// A mounted file system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountedFileSystem {
    /// The type, as the mount table shows it. See [`is_replicated`].
    pub kind: String,
    /// The source name that was given to `mount`.
    pub source: String,
    /// The number of the mount's FUSE connection.
    pub connection: u32,
}

impl MountedFileSystem {
    /// Reads a line of `/proc/PID/mountinfo`.
    pub fn parse(line: &str) -> Option<Self> {
        let (major, minor) = line.split(' ').nth(2)?.split_once(':')?;
        // The connection number is the device number in the kernel's internal encoding.
        let connection = major.parse::<u32>().ok()? << 20 | minor.parse::<u32>().ok()?;
        let mut fields = line.split_once(" - ")?.1.split(' ').map(str::to_owned);
        Some(Self { kind: fields.next()?, source: fields.next()?, connection })
    }

    /// Aborts the connection, so that all pending and future requests fail immediately.
    ///
    /// # Errors
    /// Fails if the connection does not exist or its control file cannot be written.
    pub fn abort(&self) -> std::io::Result<()> {
        let control = Path::new(CONTROL);
        let path = control.join(self.connection.to_string()).join("abort");
        match fs::write(&path, "1") {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            other => return other,
        }
        // Systems without systemd do not mount the control file system automatically.
        rustix::mount::mount("fusectl", control, "fusectl", MountFlags::empty(), None)?;
        fs::write(path, "1")
    }
}

/// Escapes a path as `/proc/self/mountinfo` does.
fn escape(path: &Path) -> String {
    let mut shown = Vec::new();
    for byte in path.as_os_str().as_bytes() {
        match byte {
            b' ' | b'\t' | b'\n' | b'\\' => {
                shown.extend_from_slice(format!("\\{byte:03o}").as_bytes());
            }
            _ => shown.push(*byte),
        }
    }
    String::from_utf8_lossy(&shown).into_owned()
}
