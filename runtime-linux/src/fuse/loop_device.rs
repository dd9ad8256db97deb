//! Provides the empty loop device that a mount of type `fuseblk` needs.
//!
//! No data passes through the device. It only gives the mount its type, and a device number that is
//! the same after every start (docs/adr/0021-fuseblk.md).

use std::{
    ffi::CStr,
    os::{
        fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd},
        unix::ffi::OsStrExt as _,
    },
    path::Path,
};

use rustix::{
    fs::{FileType, MemfdFlags, Mode, OFlags},
    io::Errno,
    mount::{FsMountFlags, FsOpenFlags, MountAttrFlags},
    thread::UnshareFlags,
};

/// The first number for Havre's loop devices. It is high because `losetup --find` allocates the low
/// numbers first.
const NUMBER_FIRST: u32 = 1024;
const NUMBERS: u32 = 4096;
/// The maximum number of devices to try, since some may be in use.
const TRIES_MAX: u32 = 64;

// From Linux `include/uapi/linux/loop.h`.
const LOOP_CTL_ADD: libc::Ioctl = 0x4C80;
const LOOP_CONFIGURE: libc::Ioctl = 0x4C0A;
const LO_FLAGS_AUTOCLEAR: u32 = 4;

/// `struct loop_config`, with the fields that are used.
#[repr(C, align(8))]
struct LoopConfig {
    fd: i32,
    before: [u8; 56],
    flags: u32,
    after: [u8; 240],
}

/// Sets up a free loop device and calls `mount`. During the call, the relative path `source` leads
/// to that device. The kernel frees the device when the mount is removed.
///
/// # Errors
/// Fails if no loop device is available, or returns the error of `mount`.
pub(super) fn mount_on<T: Send>(
    source: &str,
    directory: &Path,
    mount: impl FnOnce() -> Result<T, Errno> + Send,
) -> Result<T, Errno> {
    let place = scratch_directory()?;
    let hash = blake3::hash(&[source.as_bytes(), directory.as_os_str().as_bytes()].concat());
    let first = u32::from(u16::from_be_bytes([hash.as_bytes()[0], hash.as_bytes()[1]]));
    let mut tries = (0..TRIES_MAX)
        .map(|more| attach(place.as_fd(), source, NUMBER_FIRST + (first + more) % NUMBERS));
    let _device = tries.find(|tried| !matches!(tried, Err(Errno::BUSY))).ok_or(Errno::BUSY)??;
    // Use a relative path, because the mount table shows `source` verbatim. Daemons recognise their
    // mounts by this name.
    std::thread::scope(|threads| {
        let thread = std::thread::Builder::new().spawn_scoped(threads, || {
            // SAFETY: only the working directory is unshared, not the descriptor table.
            unsafe { rustix::thread::unshare_unsafe(UnshareFlags::FS) }?;
            rustix::process::fchdir(&place)?;
            mount()
        });
        thread.map_err(|_| Errno::AGAIN)?.join().unwrap_or(Err(Errno::IO))
    })
}

/// Creates an empty, detached tmpfs to hold device files.
fn scratch_directory() -> Result<OwnedFd, Errno> {
    let context = rustix::mount::fsopen("tmpfs", FsOpenFlags::FSOPEN_CLOEXEC)?;
    rustix::mount::fsconfig_create(&context)?;
    rustix::mount::fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::empty())
}

/// Sets up loop device `number`, with a device file called `name`. Returns `EBUSY` if the device is
/// in use.
fn attach(place: BorrowedFd<'_>, name: &str, number: u32) -> Result<OwnedFd, Errno> {
    /// `losetup --list` shows this name.
    const BACKING_NAME: &CStr = c"havre";
    let flags = OFlags::RDWR | OFlags::CLOEXEC;
    let control = rustix::fs::open("/dev/loop-control", flags, Mode::empty())?;
    // SAFETY: the argument is a number.
    let added =
        unsafe { libc::ioctl(control.as_raw_fd(), LOOP_CTL_ADD, libc::c_ulong::from(number)) };
    match checked(added) {
        Ok(()) | Err(Errno::EXIST) => {}
        Err(error) => return Err(error),
    }
    // A container's `/dev` does not show new devices, so create the device file here.
    let device = device_number(number).ok_or(Errno::NODEV)?;
    let _ = rustix::fs::unlinkat(place, name, rustix::fs::AtFlags::empty());
    rustix::fs::mknodat(place, name, FileType::BlockDevice, Mode::RUSR | Mode::WUSR, device)?;
    let device = rustix::fs::openat(place, name, flags, Mode::empty())?;
    let backing = rustix::fs::memfd_create(BACKING_NAME, MemfdFlags::CLOEXEC)?;
    let config = LoopConfig {
        fd: backing.as_raw_fd(),
        before: [0; 56],
        flags: LO_FLAGS_AUTOCLEAR,
        after: [0; 240],
    };
    // SAFETY: the argument has the layout that the kernel reads, and outlives the call.
    checked(unsafe { libc::ioctl(device.as_raw_fd(), LOOP_CONFIGURE, &raw const config) })?;
    Ok(device)
}

/// Reads the device number of loop device `number`. The minor number differs from `number` if the
/// driver's `max_part` option is set.
fn device_number(number: u32) -> Option<rustix::fs::Dev> {
    let text = std::fs::read_to_string(format!("/sys/block/loop{number}/dev")).ok()?;
    let (major, minor) = text.trim().split_once(':')?;
    Some(rustix::fs::makedev(major.parse().ok()?, minor.parse().ok()?))
}

fn checked(returned: libc::c_int) -> Result<(), Errno> {
    let error = || Errno::from_io_error(&std::io::Error::last_os_error()).unwrap_or(Errno::IO);
    if returned < 0 { Err(error()) } else { Ok(()) }
}

const _: () = assert!(size_of::<LoopConfig>() == 304);
