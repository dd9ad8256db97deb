//! The file through which the daemon passes deadlines to the watchdog. A watchdog also holds a
//! lock, to show that it is running. A *deadline* is the time until which a module may run its
//! application on this node.

#[cfg(unix)]
use std::os::unix::fs::FileExt;
#[cfg(windows)]
use std::os::windows::fs::FileExt;
use std::{
    collections::BTreeMap,
    fmt,
    fs::{File, TryLockError},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use havre_core::{ids::ModuleId, time::Instant};

use crate::system::store::open_private;

/// The maximum number of modules that the watchdog can supervise.
const MODULES_MAX: usize = 512;
/// A deadline that is extended by less than this is not written again.
const STEP: Duration = Duration::from_millis(20);
const MAGIC: u64 = 0x4755_4152_4456_0001;
/// The size of the longest content of a [`DeadlineStore`].
pub const DEADLINES_BYTES_MAX: usize = 8 * (4 + 2 * MODULES_MAX);

/// A file or an area of memory that the daemon writes and the watchdog reads.
pub trait DeadlineStore: fmt::Debug + Send {
    /// Replaces the content. If the process is killed or suspended during this call, the store must
    /// still hold either the old or the new content.
    fn store(&self, bytes: &[u8]) -> io::Result<()>;

    /// Copies the content, and returns its length. The length is zero before the first write.
    fn load(&self, bytes: &mut [u8]) -> io::Result<usize>;
}

/// A store in memory, with the name under which the watchdog opens that store.
pub type DeadlineMemory = (Box<dyn DeadlineStore>, PathBuf);

impl DeadlineStore for File {
    fn store(&self, bytes: &[u8]) -> io::Result<()> {
        #[cfg(unix)]
        return self.write_all_at(bytes, 0);
        #[cfg(windows)]
        return self.seek_write(bytes, 0).map(drop);
    }

    fn load(&self, bytes: &mut [u8]) -> io::Result<usize> {
        #[cfg(unix)]
        return self.read_at(bytes, 0);
        #[cfg(windows)]
        return self.seek_read(bytes, 0);
    }
}

/// For each module, the time until which it may run its application.
pub type Deadlines = BTreeMap<ModuleId, Instant>;

/// A view of the deadlines in the watchdog's file. A daemon thread consults it before acting for a
/// module, because the watchdog may already have fenced that module. The value is `None` until this
/// daemon first writes the file.
#[derive(Debug, Clone, Default)]
pub struct PublishedDeadlines(Arc<Mutex<Option<Deadlines>>>);

impl PublishedDeadlines {
    fn lock(&self) -> MutexGuard<'_, Option<Deadlines>> {
        // A poisoned lock is safe to use, because the map is valid between any two statements.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lowers each published deadline to the earlier of its old and new values. Call this before
    /// writing `deadlines`, because the write may be slow and either version may be in force
    /// meanwhile. Returns `true` if the change is too small to need a write.
    fn narrow(&self, deadlines: &Deadlines) -> bool {
        let mut written = self.lock();
        let Some(present) = written.as_mut() else { return false };
        if is_close(present, deadlines) {
            return true;
        }
        present.retain(|module, until| {
            let next = deadlines.get(module);
            *until = next.map_or(*until, |next| (*until).min(*next));
            next.is_some()
        });
        false
    }

    /// Returns whether a module may run its application now. If the daemon was suspended past the
    /// deadline, the result is `false`, even though the state machine has not noticed yet.
    pub fn allows(&self, module: ModuleId, clock: fn() -> Instant) -> bool {
        let written = self.lock();
        written.as_ref().and_then(|w| w.get(&module)).is_some_and(|until| clock() < *until)
    }
}

/// Writes deadlines for the watchdog to read.
#[derive(Debug)]
pub(super) struct WatchdogFile {
    file: Box<dyn DeadlineStore>,
    owner: u64,
    pub(super) written: PublishedDeadlines,
}

impl WatchdogFile {
    /// Opens the file in a state directory for the daemon run `owner`. This run's deadlines are
    /// enforced from the first [`publish`](Self::publish). Until then, the previous run's watchdog
    /// keeps enforcing the old deadlines.
    ///
    /// # Errors
    /// The file cannot be created.
    pub(super) fn create(state_dir: &Path, owner: u64) -> io::Result<Self> {
        Ok(Self::new(Box::new(open_private(&path_in(state_dir))?), owner))
    }

    pub(super) fn new(file: Box<dyn DeadlineStore>, owner: u64) -> Self {
        Self { file, owner, written: PublishedDeadlines::default() }
    }

    /// Writes the deadlines. A module that is not listed does not run its application.
    ///
    /// # Errors
    /// The file cannot be written. The previous deadlines then stay in force until the next call.
    pub(super) fn publish(&mut self, deadlines: &Deadlines) -> io::Result<()> {
        if self.written.narrow(deadlines) {
            return Ok(());
        }
        self.file.store(&encode(self.owner, deadlines))?;
        *self.written.lock() = Some(deadlines.clone());
        Ok(())
    }
}

/// Returns whether the new `deadlines` are too similar to need a write. That is the case if no
/// module was added or removed, and no deadline was shortened or was extended by a whole `STEP`.
fn is_close(written: &Deadlines, deadlines: &Deadlines) -> bool {
    written.len() == deadlines.len()
        && deadlines.iter().all(|(module, until)| {
            let written = written.get(module);
            written.is_some_and(|written| written <= until && until.since(*written) < STEP)
        })
}

pub(super) fn path_in(state_dir: &Path) -> PathBuf {
    state_dir.join("guard")
}

/// Creates an in-memory file, and returns it with the path by which a child process can open it.
/// Sources: memfd_create(2), proc_pid_fd(5).
#[cfg(target_os = "linux")]
pub(crate) fn in_memory() -> Option<DeadlineMemory> {
    use std::os::fd::AsRawFd as _;

    use rustix::fs::{MemfdFlags, Mode, fchmod, memfd_create};

    let make = || -> io::Result<DeadlineMemory> {
        let file = File::from(memfd_create("havre-guard", MemfdFlags::CLOEXEC)?);
        fchmod(&file, Mode::RUSR | Mode::WUSR)?;
        // Resolve `/proc/self`, because `/proc` may belong to a different PID namespace than this
        // process.
        let process = std::fs::canonicalize("/proc/self")?;
        let path = process.join("fd").join(file.as_raw_fd().to_string());
        File::open(&path)?;
        Ok((Box::new(file), path))
    };
    let warn = |error: &io::Error| {
        tracing::warn!(%error, "cannot keep the watchdog's file in memory, so it is kept in the \
            state directory: do not freeze the file system of that directory");
    };
    make().inspect_err(warn).ok()
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn in_memory() -> Option<DeadlineMemory> {
    None
}

/// Encodes the magic number, owner, count, entries and checksum as 64-bit words. The checksum
/// reveals a torn read.
fn encode(owner: u64, deadlines: &Deadlines) -> Vec<u8> {
    let mut words = vec![MAGIC, owner, deadlines.len() as u64];
    for (module, until) in deadlines {
        words.extend([u64::from(module.0), until.as_nanos()]);
    }
    words.push(sum(&words));
    words.iter().flat_map(|word| word.to_le_bytes()).collect()
}

fn sum(words: &[u64]) -> u64 {
    words.iter().fold(0, |sum, word| havre_core::rng::mix(sum ^ *word))
}

/// Decodes the owner and the deadlines. Returns `None` if the bytes are torn or invalid.
fn decode(bytes: &[u8]) -> Option<(u64, Deadlines)> {
    let words: Vec<u64> = bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
    let [MAGIC, owner, count, rest @ ..] = words.as_slice() else { return None };
    let count = usize::try_from(*count).ok().filter(|count| *count <= MODULES_MAX)?;
    let entries = rest.get(..count * 2)?;
    if *rest.get(count * 2)? != sum(&words[..3 + count * 2]) {
        return None;
    }
    let deadline = |&[module, at]: &[u64; 2]| {
        Some((ModuleId(u16::try_from(module).ok()?), Instant::from_nanos(at)))
    };
    let deadlines = entries.as_chunks().0.iter().map(deadline).collect::<Option<_>>()?;
    Some((*owner, deadlines))
}

pub(super) fn read(file: &dyn DeadlineStore) -> Option<(u64, Deadlines)> {
    let mut bytes = vec![0; DEADLINES_BYTES_MAX];
    let length = file.load(&mut bytes).ok()?;
    let read = decode(&bytes[..length]);
    if read.is_none() {
        // The file is being written, or has not been written yet.
        std::thread::sleep(Duration::from_millis(1));
    }
    read
}

/// Opens the file that a running watchdog keeps locked. Windows needs a separate file, because a
/// lock on the deadline file would block writes to it.
pub(super) fn presence(state_dir: &Path) -> io::Result<File> {
    let path = path_in(state_dir);
    if cfg!(windows) { open_private(&path.with_extension("lock")) } else { File::open(path) }
}

/// Returns the unexpired deadlines that an earlier run's watchdog still enforces. The result is
/// empty if that watchdog has gone, for example after a reboot. In that case, the applications of
/// the earlier run have stopped too.
pub(super) fn left_by_earlier_run(
    state_dir: &Path,
    clock: fn() -> Instant,
) -> io::Result<Deadlines> {
    match presence(state_dir)?.try_lock() {
        Ok(()) => return Ok(Deadlines::new()),
        Err(TryLockError::WouldBlock) => {}
        Err(TryLockError::Error(error)) => return Err(error),
    }
    let (file, now) = (File::open(path_in(state_dir))?, clock());
    let (_, mut deadlines) = read(&file).unwrap_or_default();
    deadlines.retain(|_, until| *until > now);
    Ok(deadlines)
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;

    pub(crate) fn deadlines(entries: &[(u16, u64)]) -> Deadlines {
        let typed = |(module, ms): &(u16, u64)| (ModuleId(*module), Instant::from_millis(*ms));
        entries.iter().map(typed).collect()
    }

    #[test]
    fn the_watchdog_reads_what_the_daemon_wrote_last() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut writer = WatchdogFile::create(directory.path(), 7).expect("creates");
        let file = File::open(path_in(directory.path())).expect("opens");
        assert_eq!(read(&file), None);
        for expected in [deadlines(&[(1, 500), (2, 700)]), deadlines(&[(2, 900)]), deadlines(&[])] {
            writer.publish(&expected).expect("writes");
            assert_eq!(read(&file), Some((7, expected)));
        }
    }

    #[test]
    fn small_extensions_are_not_written_but_an_earlier_deadline_is() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut writer = WatchdogFile::create(directory.path(), 7).expect("creates");
        let file = File::open(path_in(directory.path())).expect("opens");
        writer.publish(&deadlines(&[(1, 500)])).expect("writes");
        writer.publish(&deadlines(&[(1, 510)])).expect("nothing to do");
        assert_eq!(read(&file), Some((7, deadlines(&[(1, 500)]))));
        writer.publish(&deadlines(&[(1, 499)])).expect("writes");
        assert_eq!(read(&file), Some((7, deadlines(&[(1, 499)]))));
    }

    #[test]
    fn a_run_that_serves_nothing_replaces_what_an_earlier_one_left() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut earlier = WatchdogFile::create(directory.path(), 7).expect("creates");
        earlier.publish(&deadlines(&[(1, 500)])).expect("writes");
        let mut later = WatchdogFile::create(directory.path(), 8).expect("opens");
        let file = File::open(path_in(directory.path())).expect("opens");
        assert_eq!(read(&file), Some((7, deadlines(&[(1, 500)]))));
        later.publish(&Deadlines::new()).expect("writes");
        assert_eq!(read(&file), Some((8, Deadlines::new())));
    }

    proptest! {
        #[test]
        fn random_bytes_cause_no_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = decode(&bytes);
        }

        #[test]
        fn a_torn_record_is_never_taken_for_a_whole_one(cut in 1usize..64) {
            let old = encode(7, &deadlines(&[(1, 500), (2, 700)]));
            let new = encode(7, &deadlines(&[(1, 900), (2, 950)]));
            let mut torn = new[..cut].to_vec();
            torn.extend_from_slice(&old[cut..]);
            prop_assert!(torn == old || torn == new || decode(&torn).is_none());
        }
    }
}
