//! The input journal, which records every input of a node's state machine. It consists of two files
//! of bounded size.
//!
//! `havre-sim replay --journal` replays the journal. Each file begins with an *image* (a serialised
//! copy) of the state machine, so each file can be replayed without the previous file.
//! [`havre_core::driver`] defines the format. When `inputs.journal` is full, it is rotated to
//! `inputs.journal.1`. A new daemon appends to the previous daemon's file, because the journal is
//! most often needed to find out why that daemon exited.
//!
//! A separate thread writes the entries in batches, so that a slow disk cannot stall the event
//! loop. If that thread falls too far behind, entries are dropped, and the next entry that is
//! written starts with a new image. If the daemon is killed, the last batch is lost.

mod files;

use std::{
    fs::File,
    io::{self, Write},
    path::Path,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread::JoinHandle,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use havre_core::{
    driver::{JournalEntry, SegmentOpening, digest},
    effect::{Effect, NodeInput},
    time::Instant,
};
use tracing::warn;

pub use self::files::read;
use crate::system::store;

/// The name of the current journal file. The previous file has the suffix `.1`.
pub const JOURNAL_NAME: &str = "inputs.journal";
/// The size at which a file is rotated, in bytes.
pub const JOURNAL_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// The maximum number of bytes that wait to be written.
const WAITING_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The interval between writes. Entries are batched because waking a thread costs more than writing
/// one entry.
const BATCH_PERIOD: Duration = Duration::from_millis(250);

/// Queues journal entries, which a separate thread writes to disk.
#[derive(Debug)]
pub struct InputJournal {
    shared: Arc<JournalQueue>,
    writer: Option<JoinHandle<()>>,
    next: JournalContinuation,
    /// The size of the current file, including the entries that are queued for it.
    bytes: u64,
    bytes_max: u64,
}

/// Whether the next entry must be preceded by an image of the state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum JournalContinuation {
    /// No image is needed, because the entry directly follows the previous one.
    Follows,
    /// An image is needed, because this is the first entry of this run.
    Begins,
    /// Entries were dropped, so an image is needed once the disk has caught up.
    Late,
}

#[derive(Debug, Default)]
struct JournalQueue {
    waiting: Mutex<WaitingEntries>,
    ended: Condvar,
}

#[derive(Debug, Default)]
struct WaitingEntries {
    entries: Vec<u8>,
    /// The offsets in `entries` at which a new file begins.
    cuts: Vec<usize>,
    ended: bool,
}

impl InputJournal {
    /// Opens the journal of a state directory for appending.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn begin(state_dir: &Path) -> io::Result<Self> {
        Self::with_limit(state_dir, JOURNAL_BYTES_MAX)
    }

    /// Like [`begin`](Self::begin), but rotates the file at `bytes_max`.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn with_limit(state_dir: &Path, bytes_max: u64) -> io::Result<Self> {
        let path = state_dir.join(JOURNAL_NAME);
        let file = open(&path)?;
        let bytes = file.metadata()?.len();
        let shared = Arc::new(JournalQueue::default());
        let own = Arc::clone(&shared);
        let writer = std::thread::Builder::new()
            .name("journal".to_owned())
            .spawn(move || own.write_all(file, &path))?;
        Ok(Self {
            shared,
            writer: Some(writer),
            next: JournalContinuation::Begins,
            bytes,
            bytes_max,
        })
    }

    /// Records an input before the state machine handles it. An `input` of `None` stands for a
    /// timeout. `image` is called only at the points where a replay can begin. Never waits for the
    /// disk.
    pub fn record(
        &mut self,
        now: Instant,
        input: Option<&NodeInput>,
        image: impl FnOnce() -> Option<Vec<u8>>,
    ) {
        let mut waiting = self.shared.lock();
        if waiting.ended || self.next == JournalContinuation::Late && !waiting.entries.is_empty() {
            return;
        }
        if waiting.entries.len() > WAITING_BYTES_MAX {
            warn!("the disk is too slow for the input journal: some entries are left out");
            self.next = JournalContinuation::Late;
            return;
        }
        let before = waiting.entries.len();
        let full = self.bytes >= self.bytes_max;
        if full || self.next != JournalContinuation::Follows {
            let Some(image) = image() else {
                waiting.ended = true;
                return warn!(
                    "cannot record the input journal, because the state of this node \
                    cannot be serialised"
                );
            };
            if full {
                waiting.cuts.push(before);
                self.bytes = 0;
            }
            let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let unix_us = u64::try_from(unix.as_micros()).unwrap_or(u64::MAX);
            let opening = SegmentOpening {
                now,
                unix_us,
                continues: self.next == JournalContinuation::Follows,
            };
            opening.encode(&image, &mut waiting.entries);
        }
        let noted = JournalEntry { now, input }.encode(&mut waiting.entries);
        self.next = if noted { JournalContinuation::Follows } else { JournalContinuation::Late };
        self.bytes += (waiting.entries.len() - before) as u64;
    }

    /// Records a digest of the effects that the state machine produced for the last input. A replay
    /// compares its own effects with this digest.
    pub fn commanded(&mut self, commands: &[Effect]) {
        let mut waiting = self.shared.lock();
        if !waiting.ended && self.next == JournalContinuation::Follows {
            let digest = digest(commands);
            waiting.entries.extend_from_slice(&digest);
            self.bytes += digest.len() as u64;
        }
    }
}

impl Drop for InputJournal {
    fn drop(&mut self) {
        self.shared.lock().ended = true;
        self.shared.ended.notify_one();
        if let Some(writer) = self.writer.take() {
            // If the writer panicked, the panic message has already been printed.
            drop(writer.join());
        }
    }
}

impl JournalQueue {
    fn lock(&self) -> MutexGuard<'_, WaitingEntries> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write_all(&self, mut file: File, path: &Path) {
        let (mut entries, mut cuts) = (Vec::new(), Vec::new());
        loop {
            let waited =
                self.ended.wait_timeout_while(self.lock(), BATCH_PERIOD, |waiting| !waiting.ended);
            let (mut waiting, _) = waited.unwrap_or_else(PoisonError::into_inner);
            std::mem::swap(&mut waiting.entries, &mut entries);
            std::mem::swap(&mut waiting.cuts, &mut cuts);
            let ended = waiting.ended;
            drop(waiting);
            if let Err(error) = put(&mut file, path, &entries, &cuts) {
                self.lock().ended = true;
                return warn!(%error, "cannot write the input journal; recording has stopped");
            }
            if ended {
                return;
            }
            entries.clear();
            cuts.clear();
        }
    }
}

/// Opens a journal file with mode 0600, because it contains the settings of every module.
fn open(path: &Path) -> io::Result<File> {
    let mut options = store::write_options();
    options.append(true).create(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}

/// Writes `entries`, and rotates the file at each offset in `cuts`.
fn put(file: &mut File, path: &Path, entries: &[u8], cuts: &[usize]) -> io::Result<()> {
    let mut written = 0;
    for cut in cuts {
        file.write_all(&entries[written..*cut])?;
        store::rename(path, files::older(path))?;
        (*file, written) = (open(path)?, *cut);
    }
    file.write_all(&entries[written..])
}

#[cfg(test)]
mod tests;
