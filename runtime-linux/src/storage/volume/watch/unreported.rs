//! Finds writes that cause no fanotify event, if the daemon runs in a container.
//!
//! The kernel does not report a write through a memory mapping or through asynchronous I/O. Havre
//! normally finds such writers in `/proc`, but a container does not see the processes of its host.
//! The write still changes the file's timestamps. This audit therefore walks the directories, and
//! looks for files that were written later than their last event. A later change by the application
//! hides such a write until the writer closes the file.

use std::{
    collections::HashMap,
    fs, io,
    os::unix::fs::MetadataExt as _,
    time::{Duration, Instant},
};

use havre_core::replication::record::{FileTime, Location};
use havre_replication::{
    files::{directories::ReplicatedDirectories, links::walk},
    fs::{InodeKind, InodeStatus, OpenFor},
};
use rustix::{
    fs::{AtFlags, CWD, Stat, StatxFlags, makedev, statx},
    time::ClockId,
};

use super::{FanotifyGroup, FileSystemId, OwnWrites, record};
use crate::storage::volume::{
    detached::is_open_for_writing,
    elsewhere::CoveringHalt,
    fs::descriptor,
    handles::KernelHandle,
    offline_changes::{before_now, time},
};

/// The inode number of the first PID namespace. Source: Linux, include/linux/proc_ns.h.
const PROC_PID_INIT_INO: u64 = 0xEFFF_FFFC;
/// How often events are read. An unreported write is missed if it comes this soon after a reported
/// write to the same file.
const READ_PERIOD: Duration = Duration::from_millis(50);
/// The time that a write gets to cause its event.
const EVENT_DELAY_MAX: Duration = Duration::from_secs(1);
/// The time from one walk to the next, as a multiple of the time that the walk has worked.
const REST_PER_WALK: u32 = 100;

/// Returns whether processes may exist that this process cannot see.
pub(in crate::storage::volume) fn is_in_container() -> bool {
    fs::metadata("/proc/self/ns/pid").is_ok_and(|it| it.ino() != PROC_PID_INIT_INO)
}

pub(in crate::storage::volume) struct TimestampAudit {
    group: FanotifyGroup,
    places: ReplicatedDirectories,
    /// Whether an application writes to the directories through this process.
    serves: bool,
    /// For each file, the time at which its latest event was read.
    reported: HashMap<(FileSystemId, KernelHandle), FileTime>,
    read_at: Instant,
    /// The writes before this time have been audited.
    since: FileTime,
}

impl TimestampAudit {
    pub(in crate::storage::volume) fn new(
        places: &ReplicatedDirectories,
        serves: bool,
    ) -> io::Result<Self> {
        // A primary skips the files that it has open for writing, so it needs no event per write.
        let own = if serves { OwnWrites::Closing } else { OwnWrites::Reported };
        let group = FanotifyGroup::of_file_systems(places, libc::FAN_REPORT_FID, 0, own)?;
        let (places, reported, since) = (places.clone(), HashMap::new(), time(ClockId::Realtime));
        Ok(Self { group, places, serves, reported, read_at: Instant::now(), since })
    }

    /// Audits the directories until `halt`, and calls `found` for each unreported write.
    pub(in crate::storage::volume) fn run(
        mut self,
        halt: &CoveringHalt,
        found: impl Fn(Location),
    ) -> io::Result<()> {
        while !halt.is_halted() {
            let (begun, next_since) = (Instant::now(), before_now());
            let recent = self.recently_written(halt)?;
            let walked = begun.elapsed();
            self.rest(halt, Instant::now() + EVENT_DELAY_MAX)?;
            let (checking, mut has_found) = (Instant::now(), false);
            for (place, modified) in recent {
                if !halt.is_halted() && self.is_unreported(&place, modified)? {
                    found(place);
                    has_found = true;
                }
            }
            // Syncing a found file is slow, and must not delay the search for further writes.
            let checked = if has_found { Duration::ZERO } else { checking.elapsed() };
            let next_walk = begun + (walked + checked) * REST_PER_WALK;
            self.since = self.since.max(next_since).min(time(ClockId::Realtime));
            self.reported.retain(|_, read| *read >= self.since);
            self.rest(halt, next_walk)?;
        }
        Ok(())
    }

    fn rest(&mut self, halt: &CoveringHalt, until: Instant) -> io::Result<()> {
        while Instant::now() < until && !halt.is_halted() {
            halt.rest(READ_PERIOD, None);
            self.read_events()?;
        }
        Ok(())
    }

    fn read_events(&mut self) -> io::Result<()> {
        self.read_at = Instant::now();
        self.group.take(|bytes| {
            let file = record(bytes, libc::FAN_EVENT_INFO_TYPE_FID);
            let read = |file: super::EventRecord<'_>| {
                ((file.file_system, file.handle), time(ClockId::Realtime))
            };
            self.reported.extend(file.map(read));
        })
    }

    fn recently_written(&mut self, halt: &CoveringHalt) -> io::Result<Vec<(Location, FileTime)>> {
        let (places, mut recent, mut read) = (self.places.clone(), Vec::new(), Ok(()));
        for top in places.tops() {
            // A walk fails if a disk fails. Other parts of the data path handle that.
            let _ = walk(&places, &top, &mut |place, status: InodeStatus| {
                // Creating a file sets its times too, without an event that names the file.
                let has_data = status.kind == InodeKind::File && status.size > 0;
                let modified = status.attributes.modified;
                recent.extend((has_data && modified >= self.since).then_some((place, modified)));
                if self.read_at.elapsed() >= READ_PERIOD {
                    read = self.read_events();
                }
                read.is_ok() && !halt.is_halted()
            });
        }
        read.map(|()| recent)
    }

    /// Returns whether the write that gave a file the time `modified` has caused no event.
    fn is_unreported(&mut self, place: &Location, modified: FileTime) -> io::Result<bool> {
        let Ok(opened) = self.places.open(place, OpenFor::Status) else { return Ok(false) };
        let file = descriptor(&*opened);
        let (Ok(stat), Ok(handle)) = (rustix::fs::fstat(file), KernelHandle::of(file)) else {
            return Ok(false);
        };
        let key = (self.group.file_systems[usize::from(place.root)], handle);
        let is_reported = |this: &Self| this.reported.get(&key).is_some_and(|at| *at >= modified);
        // A write sets both times. If they differ, a program has set the modification time.
        let is_written = (stat.st_mtime, stat.st_mtime_nsec) == (stat.st_ctime, stat.st_ctime_nsec);
        // The application's own writes are reported only when it closes the file.
        if !is_written || is_reported(self) || self.serves && is_open_here(&stat) {
            return Ok(false);
        }
        self.read_events()?;
        if is_reported(self) || modified > time(ClockId::Realtime) {
            return Ok(false);
        }
        self.reported.insert(key, modified);
        // A write through a mapping changes the times only if the page is clean, so clean it.
        let readable = self.places.open(place, OpenFor::Reading);
        let _ = readable.map(|file| rustix::fs::fdatasync(descriptor(&*file)));
        Ok(true)
    }
}

/// Returns whether this process has the file open for writing.
fn is_open_here(file: &Stat) -> bool {
    let links = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten().map(|it| it.path());
    // Use cached attributes only, because another descriptor may lead to a hung file system.
    let status = |link: std::path::PathBuf| {
        statx(CWD, &link, AtFlags::STATX_DONT_SYNC, StatxFlags::INO).ok()
    };
    links.filter(|link| is_open_for_writing(link)).filter_map(status).any(|it| {
        (makedev(it.stx_dev_major, it.stx_dev_minor), it.stx_ino) == (file.st_dev, file.st_ino)
    })
}
