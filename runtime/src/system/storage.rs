//! Storage probes. A probe tests whether a disk works by making one small write and syncing it.
//!
//! A probe overwrites one block of a dedicated file in place. It therefore needs no free space and
//! no commit of the file system's journal, and completes quickly even on a busy disk.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Write as _},
    path::Path,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use havre_core::{effect::Outcome, ids::ModuleId};

mod batch;

/// The name of the file that a probe writes.
pub const PROBE_FILE: &str = "probe";
/// A file system counts as full if it has fewer free bytes than this.
const FREE_BYTES_MIN: u64 = 1 << 20;
const BLOCK: [u8; 4096] = [b'\n'; 4096];

/// For each file system, the module that ran the last successful probe, and the time at which that
/// probe began.
static PASSED: Mutex<BTreeMap<u64, (ModuleId, Instant)>> = Mutex::new(BTreeMap::new());

/// The storage probes of one module. A probe blocks until the disk responds, so it must be
/// started with [`run`](Self::run).
#[derive(Debug, Clone, Copy)]
pub struct DiskProbe {
    pub module: ModuleId,
    /// If another module has probed the same file system within this time, its successful result is
    /// reused.
    pub max_age: Duration,
}

impl DiskProbe {
    /// Probes the disk by writing the file `path`, which is created if it is missing.
    pub fn at(self, path: &Path) -> Outcome {
        let mut options = super::store::write_options();
        options.create(true).truncate(false);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        self.through(path, options.open(path))
    }

    /// Probes the disk through a file that is open for writing. `place` names the location in the
    /// error message.
    pub fn through(self, place: &Path, file: io::Result<File>) -> Outcome {
        match file.and_then(|file| self.write(file)) {
            Err(error) if is_disk_failure(&error) => {
                Outcome::Failed(format!("{}: {error}", place.display()))
            }
            // The disk responded. Other errors, such as a lack of space or a missing folder, are
            // reported by the code that needs the space or the folder.
            _ => Outcome::Done,
        }
    }

    fn write(self, mut file: File) -> io::Result<()> {
        let passed = || PASSED.lock().unwrap_or_else(PoisonError::into_inner);
        let (device, begun) = (device_of(&file)?, Instant::now());
        let last = device.and_then(|device| passed().get(&device).copied());
        if last.is_some_and(|(by, at)| by != self.module && at.elapsed() < self.max_age) {
            return Ok(());
        }
        file.write_all(&BLOCK)?;
        file.sync_data()?;
        passed().extend(device.map(|device| (device, (self.module, begun))));
        Ok(())
    }
}

/// Takes the probe results of several locations and returns the worst outcome. Each item also
/// carries the location's free bytes, if they are known.
pub fn worst_of<'a>(probes: impl Iterator<Item = (&'a Path, Outcome, Option<u64>)>) -> Outcome {
    let mut worst = Outcome::Done;
    for (place, outcome, free_bytes) in probes {
        if outcome != Outcome::Done {
            return outcome;
        }
        if free_bytes.is_some_and(|free| free < FREE_BYTES_MIN) {
            worst = Outcome::Full(place.display().to_string());
        }
    }
    worst
}

#[cfg(unix)]
fn device_of(file: &File) -> io::Result<Option<u64>> {
    Ok(Some(std::os::unix::fs::MetadataExt::dev(&file.metadata()?)))
}

#[cfg(windows)]
#[expect(clippy::unnecessary_wraps, reason = "the Unix version can fail")]
fn device_of(_: &File) -> io::Result<Option<u64>> {
    Ok(None)
}

/// Returns whether an error means that the disk or its file system is broken, rather than full or
/// misused.
pub fn is_disk_failure(error: &io::Error) -> bool {
    /// EIO, ENXIO, ENODEV, EROFS, EBADMSG and EUCLEAN (corruption), ENOLINK, ESHUTDOWN, ETIMEDOUT,
    /// ESTALE, EREMOTEIO. Source: Linux, include/uapi/asm-generic/errno*.h. ENOTCONN is excluded,
    /// because it comes from a stale mount of Havre's own. The next start removes that mount.
    #[cfg(unix)]
    const CODES: &[i32] = &[5, 6, 19, 30, 74, 117, 67, 108, 110, 116, 121];
    /// WRITE_PROTECT, NOT_READY, CRC, WRITE_FAULT, READ_FAULT, GEN_FAILURE, DEV_NOT_EXIST,
    /// SEM_TIMEOUT, NO_SUCH_DEVICE, DEVICE_HARDWARE_ERROR, FILE_INVALID, IO_DEVICE,
    /// DEVICE_NOT_CONNECTED, FILE_CORRUPT, DISK_CORRUPT: `ERROR_*` of the crate windows-sys.
    #[cfg(windows)]
    const CODES: &[i32] =
        &[19, 21, 23, 29, 30, 31, 55, 121, 433, 483, 1006, 1117, 1167, 1392, 1393];
    error.raw_os_error().is_some_and(|code| CODES.contains(&code))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const PROBE: DiskProbe = DiskProbe { module: ModuleId(1), max_age: Duration::ZERO };

    #[test]
    fn a_probe_overwrites_one_block() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let path = folder.path().join(PROBE_FILE);
        assert_eq!([PROBE.at(&path), PROBE.at(&path)], [Outcome::Done, Outcome::Done]);
        assert_eq!(std::fs::read(&path).expect("the probe has made it"), BLOCK);
    }

    #[cfg(unix)]
    #[test]
    fn only_a_broken_disk_fails_a_probe() {
        let outcome_of =
            |code| PROBE.through(Path::new("/data"), Err(io::Error::from_raw_os_error(code)));
        let (input_output, missing, full) = (5, 2, 28);
        let failed = outcome_of(input_output);
        assert_matches!(failed, Outcome::Failed(text) if text.starts_with("/data: "));
        assert_eq!([outcome_of(missing), outcome_of(full)], [Outcome::Done, Outcome::Done]);
    }
}
