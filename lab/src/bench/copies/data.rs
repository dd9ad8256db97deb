//! The data that `havre bench copies` copies and changes. Compression cannot shorten them.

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
/// Files in one directory.
const NEIGHBOURS: u64 = 100;

/// Files of one size, in directories of [`NEIGHBOURS`].
#[derive(Debug, Clone, Copy)]
pub(super) struct CopiedData {
    pub(super) files: u64,
    pub(super) size: u64,
    /// Bytes of each file that are no hole, spread evenly in pieces of a MiB.
    pub(super) filled: u64,
}

/// Bytes that are other ones at each call.
struct Noise(Vec<u8>, Rng);

impl Noise {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        Self((0..2 * MIB / 8).flat_map(|_| rng.next_u64().to_le_bytes()).collect(), rng)
    }

    /// At most a MiB.
    fn next(&mut self, len: u64) -> &[u8] {
        &self.0[(self.1.next_u64() % MIB) as usize..][..len as usize]
    }
}

impl CopiedData {
    pub(super) const fn dense(files: u64, size: u64) -> Self {
        Self { files, size, filled: size }
    }

    /// Inodes and bytes that one copy takes, with a reserve.
    pub(super) const fn room(self) -> (u64, u64) {
        (self.files + self.files / 20 + 1_000, self.files * (self.filled + 512) / 7 * 8 + 128 * MIB)
    }

    fn path(top: &Path, number: u64) -> PathBuf {
        let folder = number / NEIGHBOURS;
        top.join(format!("{}/{folder}/file{number}", folder / NEIGHBOURS))
    }

    pub(super) fn write(self, top: &Path) -> Result<()> {
        let mut noise = Noise::new(1);
        for number in 0..self.files {
            let path = Self::path(top, number);
            if number % NEIGHBOURS == 0 {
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

    /// Overwrites so many pieces of a MiB, each at another place, in any order, and makes them
    /// durable.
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

/// A number of bytes, roughly.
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
