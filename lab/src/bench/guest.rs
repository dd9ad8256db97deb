//! A *guest*: a process that writes to a raw disk image like a virtual machine with `cache=none`.
//!
//! `havre bench modules --images` runs one guest for each mirror. The guest keeps the image open
//! with `O_DIRECT` and numbers its flushes. Before each flush, it writes the number into the image.
//! After the flush has returned, it also writes the number into a *note*, a file outside the nodes.
//! The next guest that opens the image compares the two numbers to detect lost flushes.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};

use super::{
    aio::{AlignedBlock, BLOCK},
    work::{Offsets, direct},
};

/// The number of data blocks that a guest writes before each flush. One more block holds the
/// flush's number.
const BLOCKS_PER_FLUSH: usize = 4;
/// The pause after each flush. It limits the load, because all guests (32, for example) and both
/// nodes share one disk.
const PAUSE: Duration = Duration::from_millis(100);
const MIB: usize = 1 << 20;
const IMAGE: &str = "guest.raw";

/// The start script. It exits after the guest's first flush.
const START: &str = r#"#!/bin/sh
{ "$PROGRAM" bench run-guest "$DIRECTORY" "$NOTES" & echo $! >"$SAFEUSERVAR/pid"; } | read -r _
"#;
const STOP: &str = r#"#!/bin/sh
read -r pid <"$SAFEUSERVAR/pid" || exit 0
while grep -qsF "$NOTES" "/proc/$pid/cmdline"; do kill "$pid"; sleep 0.02; done
"#;

/// The raw image of each guest.
#[derive(Debug, Clone, Copy)]
pub struct GuestImage {
    pub size_mib: u32,
    /// How much of the image holds data at the start. The data is spread evenly, and the rest is
    /// holes.
    pub filled_mib: u32,
}

impl GuestImage {
    pub(super) fn create(self, directory: &Path) -> io::Result<()> {
        let file = File::create(directory.join(IMAGE))?;
        let (size, filled) = (u64::from(self.size_mib), u64::from(self.filled_mib));
        file.set_len(size << 20)?;
        let data = vec![7; MIB];
        for piece in 0..filled {
            file.write_all_at(&data, (piece * size / filled) << 20)?;
        }
        file.write_all_at(&0u64.to_le_bytes(), 0)?;
        file.sync_all()
    }
}

/// The totals of what the guests measured at their latest start.
#[derive(Debug, Clone, Copy, Default)]
pub struct GuestFigures {
    /// The longest time from opening an image until its first flush had returned.
    pub start_max: Duration,
    /// The number of flushes that had been acknowledged to the previous guests.
    pub acknowledged: u64,
    /// The number of acknowledged flushes that were missing from the images.
    pub lost: u64,
}

/// The base path of the note files of one image. A guest writes these files for the next guest and
/// for the benchmark.
#[derive(Debug)]
pub(super) struct GuestNotes(pub(super) PathBuf);

impl GuestNotes {
    fn flushes(&self) -> PathBuf {
        self.0.with_extension("flushes")
    }

    fn start(&self) -> PathBuf {
        self.0.with_extension("start")
    }

    fn busy(&self) -> PathBuf {
        self.0.with_extension("busy")
    }

    /// Makes the guest write continuously. Until this call, the guest is idle after its first
    /// flush.
    ///
    /// The load must not begin before the initial sync has ended. Scattered writes to many images
    /// make regions dirty faster than one machine can compare them, so the sync would need many
    /// passes.
    pub(super) fn begin_load(&self) -> io::Result<()> {
        fs::write(self.busy(), "")
    }

    pub(super) fn end_load(&self) -> io::Result<()> {
        fs::remove_file(self.busy())
    }

    /// Adds the measurements from the latest start of the guest to `figures`.
    pub(super) fn add_to(&self, figures: &mut GuestFigures) -> Result<()> {
        let context = || format!("{}: the guest has not started", self.0.display());
        let text = fs::read(self.start()).with_context(context)?;
        let (start, acknowledged, found): (Duration, u64, u64) = serde_json::from_slice(&text)?;
        figures.start_max = figures.start_max.max(start);
        figures.acknowledged += acknowledged;
        figures.lost += acknowledged.saturating_sub(found);
        Ok(())
    }

    /// Removes the note of the latest start, so that it cannot be mistaken for the note of the next
    /// start.
    pub(super) fn forget_start(&self) -> Result<()> {
        let context = || format!("{}: the guest has not started", self.0.display());
        fs::remove_file(self.start()).with_context(context)
    }
}

/// Returns the scripts of a module that runs a guest.
pub(super) fn scripts(
    program: &Path,
    directory: &Path,
    notes: &GuestNotes,
) -> Vec<(String, String)> {
    let quoted = |path: &Path| format!("'{}'", path.display().to_string().replace('\'', r"'\''"));
    let [program, directory, notes] = [program, directory, &notes.0].map(quoted);
    let values = format!("\nPROGRAM={program} DIRECTORY={directory} NOTES={notes}\n");
    let script = |(name, text): (&str, &str)| (name.to_owned(), text.replacen('\n', &values, 1));
    [("start_prim", START), ("stop_prim", STOP)].map(script).into()
}

/// Runs the guest until the process is killed. Prints a line after the first flush.
pub(super) fn run(directory: &Path, notes: &GuestNotes) -> Result<ExitCode> {
    let begun = Instant::now();
    let mut guest = RunningGuest::open(directory, notes)?;
    let (acknowledged, found) = (number_in(&fs::read(notes.flushes())?), guest.number);
    guest.write_and_flush()?;
    fs::write(notes.start(), serde_json::to_vec(&(begun.elapsed(), acknowledged, found))?)?;
    writeln!(io::stdout(), "runs")?;
    loop {
        std::thread::sleep(PAUSE);
        if notes.busy().exists() {
            guest.write_and_flush()?;
        }
    }
}

struct RunningGuest {
    image: File,
    flushes: File,
    memory: AlignedBlock,
    offsets: Offsets,
    /// The number of the latest flush.
    number: u64,
}

impl RunningGuest {
    fn open(directory: &Path, notes: &GuestNotes) -> Result<Self> {
        let path = directory.join(IMAGE);
        let image = OpenOptions::new().read(true).write(true).custom_flags(direct()).open(&path);
        let image = image.with_context(|| path.display().to_string())?;
        let flushes =
            OpenOptions::new().write(true).create(true).truncate(false).open(notes.flushes())?;
        let mut memory = AlignedBlock::new(0);
        image.read_exact_at(memory.block_mut(), 0)?;
        let number = number_in(memory.block());
        let offsets = Offsets::within(image.metadata()?.len(), number);
        Ok(Self { image, flushes, memory, offsets, number })
    }

    fn write_and_flush(&mut self) -> io::Result<()> {
        self.number += 1;
        let number = self.number.to_le_bytes();
        self.memory.block_mut().copy_from_slice(&number.repeat(BLOCK / number.len()));
        for _ in 0..BLOCKS_PER_FLUSH {
            self.image.write_all_at(self.memory.block(), self.offsets.next())?;
        }
        self.image.write_all_at(self.memory.block(), 0)?;
        self.image.sync_data()?;
        self.flushes.write_all_at(&number, 0)
    }
}

fn number_in(bytes: &[u8]) -> u64 {
    bytes.first_chunk().copied().map_or(0, u64::from_le_bytes)
}
