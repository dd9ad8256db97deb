//! The init process of a laboratory machine. It mounts the machine's disks, then waits until the
//! laboratory exits. It runs as a hidden command of the `havre` executable.

use std::{
    ffi::OsString,
    io::{self, Read, Write},
    path::Path,
};

use havre_runtime::outln;
use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_bind, mount_change};

use super::disks;

/// The name of the hidden command.
pub const COMMAND: &str = "lab-init";
/// The line printed when the disks are mounted.
pub const READY: &str = "ready";

/// Mounts the disks, prints [`READY`], and returns when standard input is closed. `arguments`
/// consists of pairs: a directory or a disk image, followed by its mount point.
pub fn run(arguments: &[OsString]) -> io::Result<()> {
    if let Err(error) = mount_disks(arguments) {
        outln!("{error}");
        return Err(error);
    }
    // SAFETY: setting a disposition to "ignore" installs no handler. The kernel then reaps orphans
    // automatically, which is otherwise the duty of an init process.
    unsafe { libc::signal(libc::SIGCHLD, libc::SIG_IGN) };
    outln!("{READY}");
    io::stdout().flush()?;
    // The laboratory keeps the other end of the pipe open for as long as it runs.
    let mut byte = [0];
    while io::stdin().read(&mut byte)? > 0 {}
    Ok(())
}

fn mount_disks(arguments: &[OsString]) -> io::Result<()> {
    // Without this call, mounts in this namespace would propagate to the host.
    let private = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
    mount_change("/", private).map_err(|e| named("make mounts private", e))?;
    for [from, to] in arguments.as_chunks().0 {
        let (from, to) = (Path::new(from), Path::new(to));
        if from.is_file() {
            disks::mount(from, to)?;
        } else {
            mount_bind(from, to).map_err(|e| named(&to.display().to_string(), e))?;
        }
    }
    // Mount a `/proc` for this PID namespace, because programs cannot find their own PIDs in the
    // host's `/proc`.
    mount("proc", "/proc", "proc", MountFlags::NOSUID | MountFlags::NODEV, None)
        .map_err(|e| named("/proc", e))
}

fn named(what: &str, error: rustix::io::Errno) -> io::Error {
    io::Error::other(format!("{what}: {}", io::Error::from(error)))
}
