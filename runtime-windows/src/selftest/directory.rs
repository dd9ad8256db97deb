//! The self-test of a replicated directory. It takes one directory through its whole life cycle,
//! with Windows' own iSCSI initiator and NTFS but without a peer.

use std::{
    fs::{self, File},
    io::{Read, Write},
    os::windows::fs::OpenOptionsExt,
    path::Path,
    sync::Arc,
    time::Instant,
};

use super::SelftestOptions;
use anyhow::{Context as _, Result, ensure};
use havre_runtime::{
    terminal::bytes,
    volume::block::{BLOCK_BYTES, BlockBuffer, DiskAccess, DiskImage},
};
use windows_sys::Win32::Storage::FileSystem::{FILE_FLAG_NO_BUFFERING, FILE_FLAG_WRITE_THROUGH};

use super::{
    machine, pressure,
    report::{SelftestReport, not_tried},
    server::{self, DiskServer, PIECE_BYTES, piece},
};
use crate::storage::{
    disk::{
        adoption::DiskAdoption,
        attachment::{DiskAttachment, DismountKind},
        host::DiskHost as _,
        native::{DriveRoom, NativeDisks, set_power_protected},
        place::DiskPlace,
    },
    image::SYSTEM,
};

const GIB: u64 = 1 << 30;
const PIECES: u64 = 16;
const BARRIERS: u32 = 100;

type TrialStep = fn(&mut DirectoryTrial) -> Result<String>;

/// The steps in order. Each step needs the steps before it.
const STEPS: [(&str, TrialStep); 10] = [
    ("iSCSI initiator", |it| it.disks.inspect().map(|()| "its service answers".into())),
    ("adoption", DirectoryTrial::adopt),
    ("mount", DirectoryTrial::mount),
    // The next two steps show that the repaired setting really takes effect.
    ("flush setting", DirectoryTrial::flush_setting),
    ("flush", |it| it.barriers(0, File::sync_all)),
    // SQL Server writes its log in this way.
    ("write-through", |it| {
        it.barriers(FILE_FLAG_NO_BUFFERING | FILE_FLAG_WRITE_THROUGH, |_| Ok(()))
    }),
    ("daemon restarted", DirectoryTrial::restart),
    ("fence", DirectoryTrial::fence),
    ("dismount", DirectoryTrial::dismount),
    ("growth", DirectoryTrial::grow),
];

struct DirectoryTrial {
    place: DiskPlace,
    disks: DiskAttachment,
    server: Option<DiskServer>,
}

pub(super) fn check(report: &mut SelftestReport, folder: &Path, args: &SelftestOptions) {
    let place = DiskPlace::of(&folder.join("data"), &[]);
    let settings = server::settings(&place);
    let (target, places) = (DiskAccess::target_of(&settings), vec![place.clone()]);
    let disks = DiskAttachment::new(Arc::new(NativeDisks), target, &settings.notes, places);
    let mut trial = DirectoryTrial { place, disks, server: None };
    let fill: TrialStep = match args.beyond_memory {
        true => DirectoryTrial::fill,
        false => |_| not_tried("give --beyond-memory, but only if a hang is acceptable"),
    };
    let large = [("beyond memory", fill), ("failing secondary", DirectoryTrial::stall)];
    let mut missing = None;
    for (name, step) in STEPS.into_iter().chain(large) {
        let passed = report.check(name, || match missing {
            Some(first) => not_tried(format!("needs \"{first}\"")),
            None => step(&mut trial),
        });
        missing = missing.or((!passed).then_some(name));
    }
    if trial.place.image().exists() {
        report.check("logout", || trial.disks.detach(DismountKind::Forced).map(|()| "done".into()));
    }
}

impl DirectoryTrial {
    fn write(&self, name: &str, pieces: u64) -> Result<File> {
        let mut file = File::create(self.place.dir.join(name))?;
        for number in 0..pieces {
            file.write_all(&piece(number))?;
            show_progress("written", number, pieces);
        }
        Ok(file)
    }

    /// Compares a file with its expected contents, bypassing the cache.
    fn compare(&self, name: &str, pieces: u64) -> Result<()> {
        let path = self.place.dir.join(name);
        let mut file =
            File::options().read(true).custom_flags(FILE_FLAG_NO_BUFFERING).open(path)?;
        let mut found = BlockBuffer::new(PIECE_BYTES);
        for number in 0..pieces {
            file.read_exact(&mut found)?;
            ensure!(*found == piece(number), "the file \"{name}\" differs at {number} MiB");
            show_progress("compared", number, pieces);
        }
        Ok(())
    }

    fn counts(&mut self) -> Result<[u64; 3]> {
        self.server.as_mut().context("the disk is not served")?.counts()
    }

    fn adopt(&mut self) -> Result<String> {
        let begun = Instant::now();
        fs::create_dir(&self.place.dir)?;
        self.write("adopted", PIECES)?;
        DiskAdoption { host: Arc::new(NativeDisks), place: &self.place, report: &drop }
            .run(Some(GIB))?;
        Ok(format!("disk made, formatted, filled and compared in {:.1?}", begun.elapsed()))
    }

    fn mount(&mut self) -> Result<String> {
        self.server = Some(DiskServer::start(&self.place)?);
        let begun = Instant::now();
        self.disks.attach()?;
        let (elapsed, [.., refused]) = (begun.elapsed(), self.counts()?);
        self.compare("adopted", PIECES)?;
        fs::canonicalize(&self.place.dir).context("programs cannot resolve the directory")?;
        Ok(format!("attached after {elapsed:.1?}; the target refused {refused} commands"))
    }

    /// Turns flushes off as the box in Device Manager does, and lets the daemon's code repair that.
    fn flush_setting(&mut self) -> Result<String> {
        let target = DiskAccess::target_of(&server::settings(&self.place));
        let disk = NativeDisks.disks(&target)?.pop().context("the disk is gone")?;
        let was_off = set_power_protected(&disk, true)?;
        ensure!(NativeDisks.restore_flushes(&disk)?, "Havre does not notice that flushes are off");
        ensure!(!NativeDisks.restore_flushes(&disk)?, "Havre cannot turn flushes on again");
        let at_first = if was_off { "off" } else { "on" };
        Ok(format!("flushes were {at_first} at first; turning them off is noticed and undone"))
    }

    /// Checks that every barrier (a flush or a write-through) reaches the iSCSI target. A barrier
    /// that does not reach the target would not wait for the secondary either.
    fn barriers(&mut self, flags: u32, after: fn(&File) -> std::io::Result<()>) -> Result<String> {
        self.write("log", 1)?.sync_all()?;
        let path = self.place.dir.join("log");
        let mut file = File::options().write(true).custom_flags(flags).open(path)?;
        let (block, before, begun) =
            (BlockBuffer::new(BLOCK_BYTES), self.counts()?, Instant::now());
        (0..BARRIERS).try_for_each(|_| file.write_all(&block).and_then(|()| after(&file)))?;
        let (each, counts) = (begun.elapsed() / BARRIERS, self.counts()?);
        let [flushes, through] = [0, 1].map(|index| counts[index] - before[index]);
        let seen = format!(
            "{BARRIERS} barriers arrived as {flushes} flushes and {through} writes with FUA"
        );
        ensure!(flushes + through >= BARRIERS.into(), "{seen}: a takeover could lose commits");
        Ok(format!("{seen}, {each:.1?} each"))
    }

    fn restart(&mut self) -> Result<String> {
        let mut file = self.write("open", PIECES)?;
        let begun = Instant::now();
        self.server = None;
        self.mount()?;
        file.write_all(&piece(PIECES)).and_then(|()| file.sync_all())?;
        let pause = begun.elapsed();
        self.compare("open", PIECES + 1)?;
        Ok(format!("an open file was writable again after {pause:.1?}"))
    }

    fn fence(&mut self) -> Result<String> {
        let mut file = self.write("fenced", PIECES)?;
        file.sync_all()?;
        self.server = None;
        eprintln!(
            "  The test has killed the iSCSI target. Windows may take two minutes to notice."
        );
        let begun = Instant::now();
        self.disks.detach(DismountKind::Forced)?;
        let elapsed = begun.elapsed();
        self.mount()?;
        let late = file.write_all(&piece(0)).and_then(|()| file.sync_all());
        ensure!(late.is_err(), "a file that was opened before the fence can still be written");
        self.compare("fenced", PIECES)?;
        Ok(format!(
            "the disk was gone {elapsed:.1?} after its target was killed; flushed data are kept"
        ))
    }

    fn dismount(&mut self) -> Result<String> {
        self.write("cached", PIECES)?;
        let begun = Instant::now();
        self.disks.detach(DismountKind::Orderly)?;
        let elapsed = begun.elapsed();
        ensure!(
            self.write("stray", 0).is_err(),
            "files can be created in the directory while its disk is detached"
        );
        self.disks.attach()?;
        self.compare("cached", PIECES)?;
        Ok(format!("detached after {elapsed:.1?}; cached data are kept"))
    }

    fn grow(&mut self) -> Result<String> {
        self.grow_to(2 * GIB).map(|total| format!("the file system has {} now", bytes(total)))
    }

    fn grow_to(&mut self, size: u64) -> Result<u64> {
        self.disks.detach(DismountKind::Orderly)?;
        self.server = None;
        DiskImage::open(SYSTEM.open, &self.place.image())?.enlarge(size)?;
        self.mount().and_then(|_| self.disks.extend())?;
        let total = DriveRoom::at(&self.place.dir)?.total;
        ensure!(total > size - GIB / 2, "the file system has only {}", bytes(total));
        Ok(total)
    }

    fn fill(&mut self) -> Result<String> {
        let amount = machine::memory_bytes()?.next_multiple_of(GIB) + GIB;
        let (size, pieces) = (amount + 2 * GIB, amount / PIECE_BYTES as u64);
        if DriveRoom::at(&self.place.folder)?.free < size {
            return not_tried(format!(
                "this test needs a --dir with {} of free space",
                bytes(size)
            ));
        }
        self.grow_to(size)?;
        let begun = Instant::now();
        self.write("large", pieces)?.sync_all()?;
        let elapsed = begun.elapsed();
        self.compare("large", pieces)?;
        Ok(format!("{} written through the cache in {elapsed:.0?}, and compared", bytes(amount)))
    }

    /// Overwrites the file that `fill` has left, because a new file would wait for NTFS to find
    /// room on the stalled disk, long before the cache is full.
    fn stall(&mut self) -> Result<String> {
        let mut large = File::options().write(true).open(self.place.dir.join("large"))?;
        let pieces = large.metadata()?.len() / PIECE_BYTES as u64 - 1;
        // The first write changes the file's times, which may need the disk.
        large.write_all(&piece(0))?;
        let server = self.server.as_ref().context("the disk is not served")?;
        let state_dir = self.place.folder.join("state");
        let seen = pressure::check(|| server.stall(), (large.try_clone()?, pieces), &state_dir)?;
        large.sync_all().context("the disk did not recover from the stall")?;
        Ok(seen)
    }
}

/// Prints progress to standard error, because the report may be redirected to a file.
fn show_progress(verb: &str, number: u64, pieces: u64) {
    if number > 0 && number.is_multiple_of(GIB / PIECE_BYTES as u64) {
        eprintln!("  {verb} {number} of {pieces} MiB");
    }
}
