//! Makes the data disk of a running server fail or hang. The server's system disk keeps working.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader},
    os::unix::{fs::MetadataExt, process::CommandExt},
    path::Path,
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, ensure};

use super::{DISKS, Servers, output_of};

/// The index of the data disk in [`DISKS`].
const DATA_DISK: usize = 1;
/// A script that freezes a file system, and thaws it when the script's standard input is closed.
/// The file system is passed as an open directory on standard error.
///
/// As a separate process, the script thaws the disk even if the laboratory is killed. Otherwise the
/// processes that wait for the disk would hang for ever, because they cannot be killed.
const FREEZER: &str = "trap '' HUP INT PIPE TERM; exec 3<&2 2>&1
    fsfreeze --freeze /dev/fd/3 || exit; echo frozen; read -r _; fsfreeze --unfreeze /dev/fd/3";

/// A data disk on which every write blocks until this value is dropped.
#[derive(Debug)]
pub struct HangingDisk(Child);

impl Servers {
    /// Aborts the file system of a server's data disk, as ext4 does after an I/O error. The disk
    /// works again after the server's next boot.
    ///
    /// # Errors
    /// Fails if the server is off or the remount fails.
    pub fn fail_data_disk(&self, number: usize) -> Result<()> {
        self.open_data_disk(number)?;
        let first = self.lab.machine(number).first_process().context("the server is off")?;
        let mut command = Command::new("nsenter");
        command.args(["--mount", "--pid", "--target", &first.to_string()]);
        command.args(["mount", "-o", "remount,abort"]);
        output_of(command.arg(self.lab.directory.join(DISKS[DATA_DISK]))).map(drop)
    }

    /// Freezes the file system of a server's data disk.
    ///
    /// # Errors
    /// Fails if the server is off or `fsfreeze` fails.
    pub fn hang_data_disk(&self, number: usize) -> Result<HangingDisk> {
        let mut command = Command::new("sh");
        command.args(["-c", FREEZER]).envs(super::ENVIRONMENT).process_group(0);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(self.open_data_disk(number)?);
        let mut disk = HangingDisk(command.spawn()?);
        let mut reply = String::new();
        BufReader::new(disk.0.stdout.take().expect("it is piped")).read_line(&mut reply)?;
        ensure!(reply == "frozen\n", "the data disk cannot be frozen: {}", reply.trim_end());
        Ok(disk)
    }

    /// Opens the root directory of the data disk, and checks that it really is on the server's
    /// image and not on one of the host's file systems.
    fn open_data_disk(&self, number: usize) -> Result<File> {
        let top = File::open(self.on_disk(number, DISKS[DATA_DISK])?)?;
        let device = top.metadata()?.dev();
        let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
        let backing =
            fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/loop/backing_file"));
        let image = self.lab.machine(number).disk(DATA_DISK).canonicalize()?;
        ensure!(
            backing.is_ok_and(|file| Path::new(file.trim_end()) == image),
            "the data disk of {} is not mounted from {}",
            self.name(number),
            image.display()
        );
        Ok(top)
    }
}

impl Drop for HangingDisk {
    fn drop(&mut self) {
        // `wait` first closes the script's standard input, which thaws the disk. If the disk stays
        // frozen, the next step that waits for the server fails.
        let _ = self.0.wait();
    }
}
