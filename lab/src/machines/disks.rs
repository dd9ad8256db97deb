//! Disks of machines that can lose their power. Each is an ext4 file system in an image file, which
//! the machine itself mounts at its start. A power cut shuts the file system down
//! (`EXT4_IOC_SHUTDOWN`): what was not written yet never reaches the disk, not even the journal.
//!
//! Loop devices and mounts belong to the machine's first process alone; the kernel takes both back
//! when that ends, however it ends.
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

/// Usual size of an image. It takes room only for what is written.
pub(super) const BYTES: u64 = 2 << 30;
/// Room on a disk for each file that it can hold.
const BYTES_PER_FILE: &str = "32768";
/// How long the kernel may take to let go of the disks of a machine without power.
const RELEASE_LIMIT: Duration = Duration::from_secs(30);
/// `EXT4_GOING_FLAGS_NOLOGFLUSH`.
const WITHOUT_FLUSH: u32 = 2;
const SHUTDOWN: rustix::ioctl::Opcode = opcode::read::<u32>(b'X', 125);

/// What makes disks.
pub(crate) const PROGRAMS: [&str; 2] = ["mkfs.ext4", "mount"];

/// Where the files of a node are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Disks {
    /// In directories of this machine: a power cut loses nothing that was written.
    #[default]
    Directories,
    /// On one disk, which holds the state directory and the data.
    One,
    /// On two disks, one for the state directory and one for the data.
    Two,
}

/// Makes an empty disk.
pub(super) fn format(image: &Path, bytes: u64) -> io::Result<()> {
    File::create(image)?.set_len(bytes)?;
    let mut command = Command::new("mkfs.ext4");
    // No lazy initialisation: nothing is left for the kernel to write in the background.
    command.args(["-q", "-F", "-E", "nodiscard,lazy_itable_init=0", "-i", BYTES_PER_FILE]);
    command.args(["-J", "size=64"]).arg(image);
    succeed(&mut command)
}

/// Mounts a disk for the calling process's mount namespace; the journal is replayed if need be.
pub(super) fn mount(image: &Path, at: &Path) -> io::Result<()> {
    succeed(Command::new("mount").args(["-t", "ext4", "-o", "loop"]).arg(image).arg(at))
}

fn succeed(command: &mut Command) -> io::Result<()> {
    let done = command.stdin(Stdio::null()).output()?;
    if done.status.success() {
        return Ok(());
    }
    let (program, said) = (command.get_program().display(), String::from_utf8_lossy(&done.stderr));
    Err(io::Error::other(format!("{program}: {}", said.trim())))
}

/// Shuts the file system at a path down: what it has not written is lost, and every later access
/// fails.
pub(super) fn lose_power(at: &Path) -> io::Result<()> {
    let top = File::open(at)?;
    // SAFETY: the kernel reads one `__u32` for this order, and the file is of the ext4 that
    // `mount` above put there; another file system refuses the order.
    unsafe { ioctl(&top, Setter::<SHUTDOWN, u32>::new(WITHOUT_FLUSH)) }?;
    Ok(())
}

/// Makes a file that takes all free room of its disk. The image does not grow by it.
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

/// Waits until no loop device has any of the images: only then may they be mounted again.
pub(super) fn wait_released<'a>(images: impl Iterator<Item = &'a Path>) -> io::Result<()> {
    let begun = Instant::now();
    for image in images {
        while is_used(image) {
            if begun.elapsed() > RELEASE_LIMIT {
                let text = format!("{} is still in use without a machine", image.display());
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
