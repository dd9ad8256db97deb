//! Tries each kernel feature once, in a way that no other process notices.
//!
//! Sources: the man pages of the system calls; Linux 6.1 `include/uapi/linux/fuse.h`,
//! `include/uapi/linux/inet_diag.h`.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    net::Ipv4Addr,
    os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd},
    path::Path,
    sync::OnceLock,
};

use aya::{programs::ProgramType, sys::BpfHelper};
use rustix::{
    fs::{AtFlags, CWD, Mode, OFlags, ResolveFlags, StatxFlags},
    io::Errno,
    mount::{FsOpenFlags, fsconfig_create, fsconfig_set_string, fsopen},
    net::{AddressFamily, SocketFlags, SocketType},
    process::{PidfdFlags, getpid, pidfd_open},
};

use crate::network::{
    netlink::{Netlink, NetlinkBody, NetlinkFamily, u32_at},
    tcp_reset,
};

fn offered(is_offered: bool) -> io::Result<()> {
    let lacks = || io::Error::new(io::ErrorKind::Unsupported, "this kernel does not offer it");
    is_offered.then_some(()).ok_or_else(lacks)
}

/// Judges a call that was given an invalid argument on purpose. A kernel that has the call answers
/// with the error `expected`.
fn refused_with(result: io::Result<()>, expected: Errno) -> io::Result<()> {
    match result {
        Err(error) if Errno::from_io_error(&error) == Some(expected) => Ok(()),
        other => other,
    }
}

fn checked(returned: libc::c_long) -> io::Result<()> {
    if returned < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn open_device(path: &str) -> rustix::io::Result<OwnedFd> {
    rustix::fs::open(path, OFlags::RDWR | OFlags::CLOEXEC | OFlags::NONBLOCK, Mode::empty())
}

pub(super) fn pidfd() -> io::Result<()> {
    Ok(pidfd_open(getpid(), PidfdFlags::empty()).map(drop)?)
}

pub(super) fn openat2() -> io::Result<()> {
    let (flags, resolve) = (OFlags::PATH | OFlags::CLOEXEC, ResolveFlags::NO_SYMLINKS);
    Ok(rustix::fs::openat2(CWD, "/", flags, Mode::empty(), resolve).map(drop)?)
}

pub(super) fn mount_ids() -> io::Result<()> {
    let root = rustix::fs::statx(CWD, "/", AtFlags::STATX_DONT_SYNC, StatxFlags::MNT_ID)?;
    offered(root.stx_mask & StatxFlags::MNT_ID.bits() != 0)
}

pub(super) fn close_range() -> io::Result<()> {
    // SAFETY: only integers are passed, and no descriptor has a number in this range.
    checked(unsafe { libc::syscall(libc::SYS_close_range, u32::MAX, u32::MAX, 0) })
}

pub(super) fn mount_setattr() -> io::Result<()> {
    let (path, attributes) = (c"".as_ptr(), std::ptr::null::<u8>());
    // SAFETY: the path ends with a NUL. The attributes have the length 0, so they are not read.
    let result = unsafe { libc::syscall(libc::SYS_mount_setattr, -1, path, 0, attributes, 0usize) };
    refused_with(checked(result), Errno::INVAL)
}

/// Creates a FUSE file system that is never mounted, and returns the flags that the kernel offers
/// in its first request. Only a success is remembered, because the administrator may load the
/// kernel module later.
fn fuse_flags() -> io::Result<u64> {
    /// The offset of `fuse_init_in.flags`, after the request's header. `flags2` follows it.
    const FLAGS_AT: usize = 52;
    /// The kernel refuses to read a request into less than `FUSE_MIN_READ_BUFFER`.
    const BUFFER_BYTES: usize = 8192;
    static FLAGS: OnceLock<u64> = OnceLock::new();
    if let Some(flags) = FLAGS.get() {
        return Ok(*flags);
    }
    let mut device = File::from(open_device("/dev/fuse")?);
    let context = fsopen("fuse", FsOpenFlags::FSOPEN_CLOEXEC)?;
    let fd = device.as_raw_fd().to_string();
    for (key, value) in [("fd", &*fd), ("rootmode", "40000"), ("user_id", "0"), ("group_id", "0")] {
        fsconfig_set_string(&context, key, value)?;
    }
    fsconfig_create(&context)?;
    let mut request = [0; BUFFER_BYTES];
    let len = device.read(&mut request)?;
    // The request of a kernel before 5.17 ends after the first word of flags.
    let word = |at| u64::from(u32_at(&request[..len], at).unwrap_or(0));
    Ok(*FLAGS.get_or_init(|| word(FLAGS_AT) | word(FLAGS_AT + 4) << 32))
}

pub(super) fn fuse() -> io::Result<()> {
    fuse_flags().map(drop)
}

fn fuse_offers(bit: u32) -> io::Result<()> {
    let needs_fuse = |error: io::Error| io::Error::new(error.kind(), "it needs FUSE");
    offered(fuse_flags().map_err(needs_fuse)? & 1 << bit != 0)
}

pub(super) fn fuse_setxattr() -> io::Result<()> {
    fuse_offers(29)
}

pub(in crate::daemon::platform) fn fuse_resend() -> io::Result<()> {
    fuse_offers(39)
}

pub(super) fn packet_socket() -> io::Result<()> {
    // A socket without a protocol receives no packets.
    let (family, kind) = (AddressFamily::PACKET, SocketType::RAW);
    Ok(rustix::net::socket_with(family, kind, SocketFlags::CLOEXEC, None).map(drop)?)
}

/// Loads a tiny XDP program that calls the newest helper function that the packet filter uses.
pub(super) fn xdp() -> io::Result<()> {
    if !crate::network::xdp::capability::missing().is_empty() {
        return Err(Errno::PERM.into());
    }
    let helper = BpfHelper::BPF_FUNC_ktime_get_boot_ns;
    offered(aya::sys::is_helper_supported(ProgramType::Xdp, helper).map_err(io::Error::other)?)
}

pub(super) fn loop_control() -> io::Result<()> {
    Ok(open_device("/dev/loop-control").map(drop)?)
}

pub(super) fn io_uring() -> io::Result<()> {
    io_uring::IoUring::new(1).map(drop)
}

pub(super) fn fanotify() -> io::Result<()> {
    let flags = libc::FAN_CLOEXEC | libc::FAN_UNLIMITED_QUEUE | libc::FAN_REPORT_DFID_NAME;
    // SAFETY: the call takes only integers, and returns a new descriptor or -1.
    let group = unsafe { libc::fanotify_init(flags, libc::O_RDONLY.cast_unsigned()) };
    checked(group.into())?;
    // SAFETY: the descriptor was just created, so nothing else owns it.
    drop(unsafe { OwnedFd::from_raw_fd(group) });
    Ok(())
}

/// Looks for `cgroup.kill` in systemd's `system.slice`, because the root cgroup never has that
/// file.
pub(super) fn cgroup_kill() -> io::Result<()> {
    let slices = ["/sys/fs/cgroup/system.slice", "/sys/fs/cgroup/unified/system.slice"];
    let has_kill = slices.iter().any(|slice| Path::new(slice).join("cgroup.kill").exists());
    // Without systemd there are no services to kill.
    offered(has_kill || fs::metadata("/run/systemd/system").is_err())
}

/// Asks the kernel to destroy a TCP socket with port 0, which cannot exist.
pub(super) fn socket_destroy() -> io::Result<()> {
    const DESTROY: u16 = 21;
    /// The size of `struct inet_diag_req_v2`, which begins with the family and the protocol.
    const REQUEST_BYTES: usize = 56;
    // A kernel without `tcp_diag` also answers ENOENT, so first check that it lists sockets.
    tcp_reset::connections_of(Ipv4Addr::UNSPECIFIED.into())?;
    let mut request = [0; REQUEST_BYTES];
    request[..2].copy_from_slice(&[libc::AF_INET as u8, libc::IPPROTO_TCP as u8]);
    let mut netlink = Netlink::open(NetlinkFamily::SockDiag)?;
    refused_with(netlink.command(DESTROY, 0, &NetlinkBody::new(&request)), Errno::NOENT)
}
