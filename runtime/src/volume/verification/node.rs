//! The parts of a verification that the primary and the secondary both use: the reader threads, the
//! stored record, and the desk. The desk passes commands and reports between the API and the data
//! path.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    task::Waker,
    time::Duration,
};

use havre_core::{effect::VolumeEvent, replication::StoreFailure};
use havre_replication::verify::{
    CopyDifference, CopyReader, ItemDescription, VerifiedItem, walk::VerifyProgress,
};

use super::{
    ReportedDifference, VerificationReport, desk::VerificationDesk, message::VerificationRecord,
};
use crate::volume::{helper::HelperThread, quarantine::QuarantineRecords};

const RECORD: &str = "verification";

pub struct VerificationSetup {
    /// The volume's state directory, `STATE/volume/AM`.
    pub folder: PathBuf,
    /// The paths of the replicated directories or images, in the order in which they are
    /// configured.
    pub roots: Vec<PathBuf>,
    /// The interval between scheduled runs, from the `verify` attribute of `<rfs>`.
    pub period: Option<Duration>,
    pub reader: Arc<dyn CopyReader>,
    /// Wakes the thread of the data path.
    pub waker: Waker,
}

pub(super) struct VerifyingNode {
    /// A queued job reads only while this token exists. The field is declared before `readers`, so
    /// that it is dropped first. The reader threads then skip their remaining jobs.
    wanted: Arc<()>,
    /// There are two readers, so that one can hash while the other waits for the disk.
    readers: [HelperThread<(u64, ItemDescription)>; 2],
    reads: usize,
    pub(super) writer: HelperThread<Result<(), StoreFailure>>,
    pub(super) setup: VerificationSetup,
    pub(super) desk: Arc<VerificationDesk>,
    /// The number of differences that was last reported to the control loop.
    reported_differences: usize,
}

/// Returns the stored record. An unreadable record counts as absent, so a verification run becomes
/// due.
fn stored(folder: &Path) -> VerificationRecord {
    QuarantineRecords::at(folder).read(RECORD).ok().flatten().unwrap_or_default()
}

/// Returns the verification results that this node has stored. If they list differences, this copy
/// may hold the only good version of a file. A resync must then quarantine files before it
/// overwrites them.
pub fn known_results(folder: &Path) -> VerifyProgress {
    stored(folder).progress
}

/// Durably makes a run due, whichever role this node takes. Call this before it takes one.
pub fn owe_run(folder: &Path) -> io::Result<()> {
    let record = VerificationRecord { is_owed: true, ..stored(folder) };
    QuarantineRecords::at(folder).write(RECORD, &record)
}

impl VerifyingNode {
    pub(super) fn new(setup: VerificationSetup) -> (Self, VerificationRecord) {
        let record = stored(&setup.folder);
        let node = Self {
            wanted: Arc::default(),
            readers: [(); 2].map(|()| HelperThread::new("havre-verify", setup.waker.clone())),
            reads: 0,
            writer: HelperThread::new("havre-verify", setup.waker.clone()),
            desk: VerificationDesk::open(&setup.folder, Default::default(), setup.waker.clone()),
            setup,
            reported_differences: 0,
        };
        (node, record)
    }

    /// Starts to describe an item on a reader thread, outside the data path.
    pub(super) fn begin_read(&mut self, number: u64, item: VerifiedItem) {
        let (reader, wanted) = (Arc::clone(&self.setup.reader), Arc::downgrade(&self.wanted));
        self.reads += 1;
        self.readers[number as usize % 2].run(move |results| {
            if Weak::strong_count(&wanted) > 0 {
                // Sending fails if the role has ended in the meantime.
                let _ = results.send((number, reader.describe(&item)));
            }
        });
    }

    pub(super) fn finished_read(&mut self) -> Option<(u64, ItemDescription)> {
        let readers = self.readers.iter().filter(|_| self.reads > 0);
        readers.filter_map(HelperThread::result).next().inspect(|_| self.reads -= 1)
    }

    /// Saves the record in the background. A failure does little harm, because the peer has the
    /// results too. At worst, a later run repeats some work.
    pub(super) fn save(&self, record: VerificationRecord) {
        let records = QuarantineRecords::at(&self.setup.folder);
        self.writer.run(move |_| {
            if let Err(error) = records.write(RECORD, &record) {
                tracing::warn!(%error, "the state of the verification cannot be saved");
            }
        });
    }

    pub(super) fn report(&self, record: &VerificationRecord) -> VerificationReport {
        let progress = &record.progress;
        let reported = |difference: &CopyDifference| ReportedDifference {
            path: path_of(&self.setup.roots, difference),
            kind: difference.kind,
            offset: difference.offset,
        };
        VerificationReport {
            bytes_done: progress.bytes,
            entries_done: progress.entries,
            unchecked_links: progress.unchecked_links,
            completed_ms: record.completed_ms,
            differences: progress.differences().iter().map(reported).collect(),
            is_cut_short: progress.is_cut_short,
            ..VerificationReport::default()
        }
    }

    /// Returns the event for the control loop, if the number of differences has changed or there is
    /// a `note` (a message for the log).
    pub(super) fn event(
        &mut self,
        differences: usize,
        note: Option<String>,
    ) -> Option<VolumeEvent> {
        let is_new = std::mem::replace(&mut self.reported_differences, differences) != differences;
        let differences = differences as u32;
        (is_new || note.is_some()).then_some(VolumeEvent::Verification { differences, note })
    }
}

pub(super) fn path_of(roots: &[PathBuf], difference: &CopyDifference) -> String {
    let place = &difference.place;
    let root = roots.get(usize::from(place.root)).cloned().unwrap_or_default();
    match &place.path[..] {
        [] => root.display().to_string(),
        path => root.join(&*String::from_utf8_lossy(path)).display().to_string(),
    }
}
