//! The test data that `havre bench copies` copies and changes. The data is incompressible.

use std::{
    fmt,
    fs::{self, File},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use anyhow::Result;
use havre_core::rng::Rng;

use crate::bench::interrupt;

pub(super) const MIB: u64 = 1 << 20;
/// The number of files in one directory.
const FILES_PER_DIRECTORY: u64 = 100;

/// Files of equal size, [`FILES_PER_DIRECTORY`] in each directory.
#[derive(Debug, Clone, Copy)]
pub(super) struct CopiedData {
    pub(super) files: u64,
    pub(super) size: u64,
    /// How many bytes of each file hold data. The data is spread evenly in pieces of 1 MiB, with
    /// holes in between.
    pub(super) filled: u64,
}

/// A source of random bytes that returns different bytes on each call.
struct Noise(Vec<u8>, Rng);

impl Noise {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        Self((0..2 * MIB / 8).flat_map(|_| rng.next_u64().to_le_bytes()).collect(), rng)
    }

    /// Returns `len` random bytes. `len` must not exceed 1 MiB.
    fn next(&mut self, len: u64) -> &[u8] {
        &self.0[(self.1.next_u64() % MIB) as usize..][..len as usize]
    }
}

impl CopiedData {
    pub(super) const fn dense(files: u64, size: u64) -> Self {
        Self { files, size, filled: size }
    }

    /// Returns the inodes and bytes that one copy needs, including a margin.
    pub(super) const fn room(self) -> (u64, u64) {
        (self.files + self.files / 20 + 1_000, self.files * (self.filled + 512) / 7 * 8 + 128 * MIB)
    }

    fn path(top: &Path, number: u64) -> PathBuf {
        let folder = number / FILES_PER_DIRECTORY;
        top.join(format!("{}/{folder}/file{number}", folder / FILES_PER_DIRECTORY))
    }

    pub(super) fn write(self, top: &Path) -> Result<()> {
        let mut noise = Noise::new(1);
        for number in 0..self.files {
            let path = Self::path(top, number);
            if number % FILES_PER_DIRECTORY == 0 {
                fs::create_dir_all(path.parent().unwrap_or(top))?;
            }
            interrupt::check()?;
            let file = File::create(path)?;
            let spread = self.size.checked_div(self.filled).unwrap_or(1);
            for done in (0..self.filled).step_by(MIB as usize) {
                file.write_all_at(noise.next(MIB.min(self.filled - done)), done * spread)?;
            }
            if self.filled < self.size {
                file.set_len(self.size)?;
            }
        }
        Ok(rustix::fs::syncfs(File::open(top)?)?)
    }

    /// Overwrites `pieces` different pieces of 1 MiB in random order, then syncs the files.
    pub(super) fn change(self, top: &Path, pieces: u64, seed: u64) -> Result<()> {
        let (mut noise, mut rng, each) = (Noise::new(seed), Rng::new(seed), self.size / MIB);
        let mut places = Vec::from_iter((0..self.files * each).map(|at| (rng.next_u64(), at)));
        places.sort_unstable();
        let open = |number| File::options().write(true).open(Self::path(top, number));
        let files = (0..self.files).map(open).collect::<Result<Vec<File>, _>>()?;
        for (_, at) in places.into_iter().take(pieces as usize) {
            interrupt::check()?;
            files[(at / each) as usize].write_all_at(noise.next(MIB), at % each * MIB)?;
        }
        Ok(files.iter().try_for_each(File::sync_all)?)
    }
}

/// Formats a number of bytes, rounded to a suitable unit.
pub(super) fn amount(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (0, "bytes")];
    let (shift, unit) = units.into_iter().find(|(shift, _)| bytes >> shift > 0).unwrap_or(units[3]);
    let number = format!("{:.1}", bytes as f64 / (1_u64 << shift) as f64);
    format!("{} {unit}", number.trim_end_matches(".0"))
}

impl fmt::Display for CopiedData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { files, size, filled } = *self;
        match filled {
            0 => write!(f, "{files} empty files"),
            _ if filled < size => {
                write!(f, "a file of {} with {} of data", amount(size), amount(filled))
            }
            _ => write!(f, "{} in {files} files", amount(files * size)),
        }
    }
}
