//! Storage probes: one small write and a sync, which show whether a disk works.
//!
//! A probe overwrites one block of a file of its own in place. It therefore needs no room and no
//! commit of the file system's journal, and a disk that is merely busy answers it soon.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Write as _},
    path::Path,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use havre_core::{effect::Outcome, ids::ModuleId};

/// The name of the file that a probe writes.
pub const PROBE_FILE: &str = "probe";
/// A file system with less free space counts as full.
const ROOM_MIN_BYTES: u64 = 1 << 20;
const BLOCK: [u8; 4096] = [b'\n'; 4096];

/// For each file system, who began the last probe that succeeded, and when.
static PASSED: Mutex<BTreeMap<u64, (ModuleId, Instant)>> = Mutex::new(BTreeMap::new());

/// The probes of one module. They block for as long as the disk does, so each needs a thread.
#[derive(Debug, Clone, Copy)]
pub struct DiskProbe {
    pub module: ModuleId,
    /// A probe of the same file system for another module will do if it is no older than this.
    pub max_age: Duration,
}

impl DiskProbe {
    /// Probes the disk of a file, which is made if it is missing.
    pub fn at(self, path: &Path) -> Outcome {
        let mut options = File::options();
        options.create(true).truncate(false).write(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        self.through(path, options.open(path))
    }

    /// Probes a disk through a file that was opened for writing; `place` names it in the message.
    pub fn through(self, place: &Path, file: io::Result<File>) -> Outcome {
        match file.and_then(|file| self.write(file)) {
            Err(error) if is_disk_failure(&error) => {
                Outcome::Failed(format!("{}: {error}", place.display()))
            }
            // The disk has answered. Whoever needs the room or the folder reports their lack.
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

/// The outcome of the probes of several places. Each comes with its free bytes, if they are known.
pub fn worst_of<'a>(probes: impl Iterator<Item = (&'a Path, Outcome, Option<u64>)>) -> Outcome {
    let mut worst = Outcome::Done;
    for (place, outcome, free_bytes) in probes {
        if outcome != Outcome::Done {
            return outcome;
        }
        if free_bytes.is_some_and(|free| free < ROOM_MIN_BYTES) {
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
#[expect(clippy::unnecessary_wraps, reason = "the other system can fail")]
fn device_of(_: &File) -> io::Result<Option<u64>> {
    Ok(None)
}

/// Whether an error says that the disk or its file system is broken, rather than full or misused.
pub fn is_disk_failure(error: &io::Error) -> bool {
    /// EIO, ENXIO, ENODEV, EROFS, EBADMSG and EUCLEAN (corruption), ENOLINK, ESHUTDOWN, ETIMEDOUT,
    /// ESTALE, EREMOTEIO. Source: Linux, include/uapi/asm-generic/errno*.h. ENOTCONN is left out,
    /// because it comes from a stale mount of Havre's own, which the next start removes.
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
        let ends =
            |code| PROBE.through(Path::new("/data"), Err(io::Error::from_raw_os_error(code)));
        let (input_output, missing, full) = (5, 2, 28);
        assert!(matches!(ends(input_output), Outcome::Failed(text) if text.starts_with("/data: ")));
        assert_eq!([ends(missing), ends(full)], [Outcome::Done, Outcome::Done]);
    }
}
