//! `/dev/fuse` and the mount: open, mount over a directory, read requests, write replies.
//!
//! The descriptor survives its daemon when a holder keeps a duplicate; see [`super::FuseSession`].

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
};

/// Type of our mounts, as the kernel lists them.
const KIND: &str = "fuseblk.havre";
/// Their type where no loop device can be had, and in release 0.2.0 and older.
const PLAIN_KIND: &str = "fuse.havre";
/// Symbolic links that are followed, as many as the kernel follows.
const LINKS_MAX: u32 = 40;
/// Where the kernel shows its FUSE connections.
const CONTROL: &str = "/sys/fs/fuse/connections";

/// An open connection to the kernel's FUSE.
#[derive(Debug)]
pub(super) struct FuseDevice {
    fd: OwnedFd,
    /// Declared last, so that it is closed last.
    namespace: OwnedFd,
}

/// What one attempt to read a request gave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Received {
    /// A request of this many bytes is in the buffer.
    Request(usize),
    /// There is none now.
    Nothing,
    /// The file system was unmounted or the connection aborted.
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

    /// What a process must keep open to use the connection.
    pub(super) fn descriptors(&self) -> [BorrowedFd<'_>; 2] {
        [self.fd.as_fd(), self.namespace.as_fd()]
    }

    /// The descriptor, to wait for requests and to hand to a holder.
    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }

    /// Mounts this connection over `directory`, with the restrictions and the SELinux label of what
    /// is beneath. Returns warnings for the administrator.
    pub(super) fn mount(
        &self,
        directory: &Path,
        max_read: u32,
        source: &str,
    ) -> Result<Vec<String>, Errno> {
        let options = format!(
            "fd={},rootmode=40000,user_id=0,group_id=0,allow_other,default_permissions,\
             max_read={max_read}",
            self.fd.as_raw_fd()
        );
        let beneath = rustix::fs::statvfs(directory)?.f_flag;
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
        let directory = std::path::absolute(directory).map_err(|_| Errno::NOENT)?;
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
        loop_device::mount_on(source, &directory, on_device).or_else(|error| {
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
                // ENOENT: the request was aborted before it could be read; EINTR: a signal.
                Err(Errno::INTR | Errno::NOENT) => {}
                Err(Errno::NODEV | Errno::CONNABORTED) => return Ok(Received::Gone),
                Err(error) => return Err(error),
            }
        }
    }

    /// Sends the reply to request `unique`.
    ///
    /// `ENOENT` means that nobody waits for it any more.
    pub(super) fn reply(
        &self,
        unique: u64,
        error: Option<Errno>,
        body: &[u8],
    ) -> Result<(), Errno> {
        let code = error.map_or(0, |errno| -errno.raw_os_error());
        self.send(code, unique, body)
    }

    /// Tells the kernel not to report signals to a process that waits for a request: the process
    /// waits on in any case. `unique` is any request that has not been answered.
    pub(super) fn refuse_interrupts(&self, unique: u64) {
        // It fails if nobody waits for that request any more; the next request will do.
        let _ = self.reply(unique | UNIQUE_INTERRUPT, Some(Errno::NOSYS), &[]);
    }

    /// Makes the kernel forget the attributes of a node: it asks for them before the next write.
    pub(super) fn expire_attributes(&self, node: u64) -> Result<(), Errno> {
        // A negative offset keeps the contents.
        self.expire(node, u64::MAX, 0)
    }

    /// Makes the kernel drop these bytes of a file from its cache. Waits for requests about them,
    /// so another thread must serve them.
    pub(super) fn expire_content(&self, node: u64, offset: u64, len: u64) -> Result<(), Errno> {
        self.expire(node, offset, len)
    }

    /// Makes the kernel look a name up again. If it `stays`, the kernel keeps the entry meanwhile.
    /// Waits for requests about the directory, so another thread must serve them.
    pub(super) fn expire_name(&self, parent: u64, name: &[u8], stays: bool) -> Result<(), Errno> {
        let mut body = Vec::with_capacity(17 + name.len());
        body.put64(parent);
        body.put32(name.len() as u32);
        // `FUSE_EXPIRE_ONLY`.
        body.put32(u32::from(stays));
        body.extend(name.iter().chain(&[0]));
        self.send(NOTIFY_INVAL_ENTRY, 0, &body)
    }

    fn expire(&self, node: u64, offset: u64, len: u64) -> Result<(), Errno> {
        let mut body = Vec::with_capacity(24);
        body.put64(node);
        body.put64(offset);
        body.put64(len);
        self.send(NOTIFY_INVAL_INODE, 0, &body)
    }

    /// Asks the kernel to send every request again that has not been answered.
    pub(super) fn request_resend(&self) -> Result<(), Errno> {
        self.send(NOTIFY_RESEND, 0, &[])
    }

    fn send(&self, code: i32, unique: u64, body: &[u8]) -> Result<(), Errno> {
        let len = u32::try_from(OUT_HEADER_BYTES + body.len()).map_err(|_| Errno::INVAL)?;
        let mut header = [0; OUT_HEADER_BYTES];
        header[..4].copy_from_slice(&len.to_ne_bytes());
        header[4..8].copy_from_slice(&code.to_ne_bytes());
        header[8..].copy_from_slice(&unique.to_ne_bytes());
        loop {
            match rustix::io::writev(&self.fd, &[IoSlice::new(&header), IoSlice::new(body)]) {
                Ok(_) => return Ok(()),
                Err(Errno::INTR) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// Warnings about limits that the administrator has set for requests: the kernel ends the mount if
/// one takes longer. A barrier may have to wait longer, for the other node or for the next daemon.
pub(super) fn request_timeouts() -> Vec<String> {
    let names = ["fs.fuse.default_request_timeout", "fs.fuse.max_request_timeout"];
    let said = names.iter().filter_map(|name| {
        let value = fs::read_to_string(format!("/proc/sys/{}", name.replace('.', "/"))).ok()?;
        let value = value.trim();
        (value != "0").then(|| {
            format!(
                "{name} is {value}: the kernel takes the replicated directory away from the \
                 application if one request waits that many seconds; set it to 0 with sysctl and \
                 start the module again"
            )
        })
    });
    said.collect()
}

/// A warning if this machine could pass `syncfs` on, but not to the mount that an earlier daemon
/// has made over `directory`.
pub(super) fn lacks_syncfs(directory: &Path) -> Option<String> {
    let mounted = mounted_at(directory).ok()??;
    (mounted.kind == PLAIN_KIND && syncfs_is_barrier()).then(|| {
        "`sync` and syncfs(2) do not make data safe here, because the directory was mounted \
         without a loop device; switch the module over, or stop and start it"
            .to_owned()
    })
}

/// Whether a mount of this type serves a replicated directory.
pub fn is_replicated(kind: &str) -> bool {
    [KIND, PLAIN_KIND].contains(&kind)
}

/// Keeps this thread's mount namespace alive. Each process that has a connection open must do so.
///
/// The end of a namespace unmounts, and that waits for an answer unless the connection has ended. A
/// process that exits leaves its namespace before its descriptors are closed, so the last process
/// of a container would wait for itself.
///
/// # Errors
/// If `/proc` is not mounted, or no descriptor is free.
pub(crate) fn pin_namespace() -> Result<OwnedFd, Errno> {
    rustix::fs::open("/proc/thread-self/ns/mnt", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())
}

/// Takes the mount over `directory` away. If it serves a replicated directory, its connection ends
/// too, because the kernel would otherwise wait for an answer of a daemon that no longer serves.
///
/// # Errors
/// What the kernel says; `EINVAL` if nothing is mounted there.
pub fn unmount(directory: &Path) -> Result<(), Errno> {
    let mut flags = UnmountFlags::DETACH | UnmountFlags::NOFOLLOW;
    let top = mounted_at(directory).ok().flatten();
    flags.set(UnmountFlags::FORCE, top.is_some_and(|top| is_replicated(&top.kind)));
    rustix::mount::unmount(resolved(directory), flags)
}

/// The path without symbolic links, as the kernel lists it. The mount itself is not touched: nobody
/// may be serving it, or the caller may be.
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

/// Whether something is mounted at `directory`, and what kind of file system.
///
/// # Errors
/// If the list of mounts cannot be read.
pub fn mounted_at(directory: &Path) -> std::io::Result<Option<MountedFileSystem>> {
    Ok(mounts_at(directory)?.pop())
}

/// Everything that is mounted at `directory`, the topmost last.
///
/// # Errors
/// If the list of mounts cannot be read.
pub fn mounts_at(directory: &Path) -> std::io::Result<Vec<MountedFileSystem>> {
    let wanted = escape(&resolved(directory));
    let table = fs::read_to_string("/proc/self/mountinfo")?;
    let lines = table.lines().filter(|line| line.split(' ').nth(4) == Some(&wanted));
    Ok(lines.filter_map(MountedFileSystem::parse).collect())
}

/// Where something is mounted below `directory`, as `/proc/self/mountinfo` writes the paths.
///
/// # Errors
/// If the list of mounts cannot be read.
pub fn mounts_below(directory: &Path) -> std::io::Result<Vec<String>> {
    let above = format!("{}/", escape(&resolved(directory)));
    let table = fs::read_to_string("/proc/self/mountinfo")?;
    let places = table.lines().filter_map(|line| line.split(' ').nth(4));
    Ok(places.filter(|place| place.starts_with(&above)).map(str::to_owned).collect())
}

/// The source shown for mounts of the daemon `owner`; 0 is no particular one.
pub fn source(owner: u64) -> String {
    if owner == 0 { "havre".to_owned() } else { format!("havre-{owner:016x}") }
}

/// A mounted file system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountedFileSystem {
    /// Type as in the kernel's list: see [`is_replicated`].
    pub kind: String,
    /// The source, as given by whoever mounted it.
    pub source: String,
    /// Number of its FUSE connection.
    pub connection: u32,
}

impl MountedFileSystem {
    /// Reads a line of `/proc/PID/mountinfo`.
    pub fn parse(line: &str) -> Option<Self> {
        let (major, minor) = line.split(' ').nth(2)?.split_once(':')?;
        // The kernel's own form of a device number.
        let connection = major.parse::<u32>().ok()? << 20 | minor.parse::<u32>().ok()?;
        let mut fields = line.split_once(" - ")?.1.split(' ').map(str::to_owned);
        Some(Self { kind: fields.next()?, source: fields.next()?, connection })
    }

    /// Fails every request that waits for a daemon, at once and for good.
    ///
    /// # Errors
    /// If there is no such connection or its control file cannot be written.
    pub fn abort(&self) -> std::io::Result<()> {
        let control = Path::new(CONTROL);
        let path = control.join(self.connection.to_string()).join("abort");
        match fs::write(&path, "1") {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            other => return other,
        }
        // Systems without systemd do not mount the control files by themselves.
        rustix::mount::mount("fusectl", control, "fusectl", MountFlags::empty(), None)?;
        fs::write(path, "1")
    }
}

/// A path as `/proc/self/mountinfo` shows it.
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
