//! Disks for laboratory machines. These disks lose unwritten data in a power cut.
//!
//! Each disk is an ext4 file system in an image file. The machine mounts the image when it boots. A
//! power cut shuts the file system down with `EXT4_IOC_SHUTDOWN`, so that nothing more reaches the
//! disk, not even the journal.
//!
//! The loop devices and the mounts belong only to the machine's init process. The kernel releases
//! both when that process exits or is killed.
//!
//! Source: Linux 6.1 `fs/ext4/ext4.h`, `fs/ext4/ioctl.c` `ext4_shutdown`; loop(4).

use std::{
    fs::{self, File},
    io,
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use rustix::{
    fs::{FallocateFlags, fallocate},
    io::Errno,
    ioctl::{Setter, ioctl, opcode},
};

/// The default size of an image. Images are sparse, so only written data takes space.
pub(super) const BYTES: u64 = 2 << 30;
/// The bytes-per-inode ratio of the file system.
const BYTES_PER_FILE: &str = "32768";
/// How long the kernel may take to release the disks of a machine that was powered off.
const RELEASE_LIMIT: Duration = Duration::from_secs(30);
/// `EXT4_GOING_FLAGS_NOLOGFLUSH`.
const WITHOUT_FLUSH: u32 = 2;
const SHUTDOWN: rustix::ioctl::Opcode = opcode::read::<u32>(b'X', 125);

/// The programs that are needed to create and mount disks.
pub(crate) const PROGRAMS: [&str; 2] = ["mkfs.ext4", "mount"];

/// Where the files of a node are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Disks {
    /// In directories of the host. A power cut loses nothing that was written.
    #[default]
    Directories,
    /// On one disk, which holds the state directory and the data.
    One,
    /// On two disks, one for the state directory and one for the data.
    Two,
}

/// Creates an empty disk.
pub(super) fn format(image: &Path, bytes: u64) -> io::Result<()> {
    File::create(image)?.set_len(bytes)?;
    let mut command = Command::new("mkfs.ext4");
    // Turn off lazy initialisation, so that the kernel has nothing to write in the background.
    command.args(["-q", "-F", "-E", "nodiscard,lazy_itable_init=0", "-i", BYTES_PER_FILE]);
    command.args(["-J", "size=64"]).arg(image);
    run_checked(&mut command)
}

/// Mounts a disk in the calling process's mount namespace. The journal is replayed if necessary.
pub(super) fn mount(image: &Path, at: &Path) -> io::Result<()> {
    run_checked(Command::new("mount").args(["-t", "ext4", "-o", "loop"]).arg(image).arg(at))
}

fn run_checked(command: &mut Command) -> io::Result<()> {
    let done = command.stdin(Stdio::null()).output()?;
    if done.status.success() {
        return Ok(());
    }
    let (program, errors) =
        (command.get_program().display(), String::from_utf8_lossy(&done.stderr));
    Err(io::Error::other(format!("{program}: {}", errors.trim())))
}

/// Shuts down the file system that is mounted at `at`. Unwritten data is lost, and every later
/// access fails.
pub(super) fn lose_power(at: &Path) -> io::Result<()> {
    let top = File::open(at)?;
    // SAFETY: the kernel reads one `__u32` for this ioctl. The file is on the ext4 file system that
    // `mount` above mounted, and other file systems refuse the ioctl.
    unsafe { ioctl(&top, Setter::<SHUTDOWN, u32>::new(WITHOUT_FLUSH)) }?;
    Ok(())
}

/// Creates a file that takes all the free space of its disk. The disk's image file does not grow,
/// because the space is allocated but never written.
pub(super) fn fill(ballast: &Path) -> io::Result<()> {
    let file = File::create(ballast)?;
    let (mut taken, mut piece) = (0, 1 << 30);
    while piece >= 4096 {
        match fallocate(&file, FallocateFlags::empty(), taken, piece) {
            Ok(()) => taken += piece,
            Err(Errno::NOSPC) => piece /= 2,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Waits until no loop device uses any of the images. Only then may the images be mounted again.
pub(super) fn wait_released<'a>(images: impl Iterator<Item = &'a Path>) -> io::Result<()> {
    let begun = Instant::now();
    for image in images {
        while is_used(image) {
            if begun.elapsed() > RELEASE_LIMIT {
                let text =
                    format!("{} is still in use although its machine is off", image.display());
                return Err(io::Error::other(text));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }
    Ok(())
}

fn is_used(image: &Path) -> bool {
    let devices = fs::read_dir("/sys/block").into_iter().flatten().flatten();
    devices.into_iter().any(|device| {
        let file = fs::read_to_string(device.path().join("loop/backing_file"));
        file.is_ok_and(|file| Path::new(file.trim_end()) == image)
    })
}
