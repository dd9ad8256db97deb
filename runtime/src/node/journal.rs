//! The input journal: everything an agent's machine was told, in a bounded pair of files.
//!
//! `havre-sim replay --journal` repeats it. Each file begins with an image of the machine, so it
//! can be replayed without the one before; [`havre_core::driver`] defines the format. When
//! `inputs.journal` is full it becomes `inputs.journal.1`. A daemon that starts appends to the file
//! of the one before: why that one ended is asked most often.
//!
//! Entries are written by a thread of their own, some at a time: a slow disk must not hold the
//! loop. If it falls too far behind, entries are left out, and the next one that is written
//! begins with an image again. A daemon that is killed loses the last moment.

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

/// Name of the file that is written; the one before has `.1` behind it.
pub const JOURNAL_NAME: &str = "inputs.journal";
/// Size at which a file is put aside, in bytes.
pub const JOURNAL_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Bytes that may wait for the disk.
const WAITING_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Time between two writes: to wake a thread for each entry costs more than the entry.
const GATHERING: Duration = Duration::from_millis(250);

/// Takes entries and writes them from a thread of its own.
#[derive(Debug)]
pub struct InputJournal {
    shared: Arc<JournalQueue>,
    writer: Option<JoinHandle<()>>,
    next: JournalContinuation,
    /// Size of the present file, with what waits for it.
    bytes: u64,
    bytes_max: u64,
}

/// What the next entry needs in front of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum JournalContinuation {
    /// Nothing: it follows the last one.
    Follows,
    /// An image: it is the first one of this run.
    Begins,
    /// An image, once the disk has caught up: entries were left out.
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
    /// Offsets in `entries` at which a new file begins.
    cuts: Vec<usize>,
    ended: bool,
}

impl InputJournal {
    /// Goes on with the journal of a state directory.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn begin(state_dir: &Path) -> io::Result<Self> {
        Self::with_limit(state_dir, JOURNAL_BYTES_MAX)
    }

    /// The same with files of another size.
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

    /// Records an input before the machine handles it; `None` stands for a time-out. `image` is
    /// called only where a replay may begin. Returns at once.
    pub fn told(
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
                return warn!("no input journal: the state of this node has no encoding");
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

    /// Records a digest of the orders that the machine gave for the last input: a replay compares
    /// its own with it.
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
            // A writer that panicked has already said so.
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
                self.ended.wait_timeout_while(self.lock(), GATHERING, |waiting| !waiting.ended);
            let (mut waiting, _) = waited.unwrap_or_else(PoisonError::into_inner);
            std::mem::swap(&mut waiting.entries, &mut entries);
            std::mem::swap(&mut waiting.cuts, &mut cuts);
            let ended = waiting.ended;
            drop(waiting);
            if let Err(error) = put(&mut file, path, &entries, &cuts) {
                self.lock().ended = true;
                return warn!(%error, "the input journal ends here");
            }
            if ended {
                return;
            }
            entries.clear();
            cuts.clear();
        }
    }
}

/// Opens a file with mode 0600: the settings of every module are in it.
fn open(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.append(true).create(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}

/// Writes whole entries, and begins a new file at each cut.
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
