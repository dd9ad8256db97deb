//! The file in which the daemon tells the guard until when each module may serve, and the lock by
//! which a guard shows that it is at work.

#[cfg(unix)]
use std::os::unix::fs::FileExt;
#[cfg(windows)]
use std::os::windows::fs::FileExt;
use std::{
    collections::BTreeMap,
    fs::{File, TryLockError},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use havre_core::{ids::ModuleId, time::Instant};

use crate::system::store::open_private;

/// Modules of a node that can be guarded.
const MODULES_MAX: usize = 512;
/// A deadline that moves by less than this is not written again.
const STEP: Duration = Duration::from_millis(20);
const MAGIC: u64 = 0x4755_4152_4456_0001;

/// Until when each module may serve.
pub type Deadlines = BTreeMap<ModuleId, Instant>;

/// What the guard's file says, for threads of the daemon that must not act after the guard has.
/// `None` until the first write: the file still says what an earlier run wrote.
#[derive(Debug, Clone, Default)]
pub struct PublishedDeadlines(Arc<Mutex<Option<Deadlines>>>);

impl PublishedDeadlines {
    fn lock(&self) -> MutexGuard<'_, Option<Deadlines>> {
        // The map is whole between any two statements: a panic elsewhere leaves it usable.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Call this before `deadlines` are written, which may take time on a slow disk: meanwhile a
    /// module may serve only as long as both the old and the new deadlines allow. Returns true if
    /// the old ones may stay in the file.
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

    /// Whether a module may serve now. It may not if the daemon was stopped for longer than its
    /// guard waits, whatever the daemon still believes.
    pub fn allows(&self, module: ModuleId, clock: fn() -> Instant) -> bool {
        let written = self.lock();
        written.as_ref().and_then(|w| w.get(&module)).is_some_and(|until| clock() < *until)
    }
}

/// Writes deadlines for the guard to read.
#[derive(Debug)]
pub(super) struct WatchdogFile {
    file: File,
    owner: u64,
    pub(super) written: PublishedDeadlines,
}

impl WatchdogFile {
    /// Takes over the file of a state directory for the run named `owner`. Nothing is guarded
    /// until the first [`publish`](Self::publish), except what an earlier run left, which its own
    /// guard goes on guarding.
    ///
    /// # Errors
    /// The file cannot be created.
    pub(super) fn create(state_dir: &Path, owner: u64) -> io::Result<Self> {
        Ok(Self::new(open_private(&path_in(state_dir))?, owner))
    }

    pub(super) fn new(file: File, owner: u64) -> Self {
        Self { file, owner, written: PublishedDeadlines::default() }
    }

    /// Writes until when each module may serve; a module that is not named serves nothing.
    ///
    /// # Errors
    /// The file cannot be written. What it said before stands, so the guard errs on the safe side.
    pub(super) fn publish(&mut self, deadlines: &Deadlines) -> io::Result<()> {
        if self.written.narrow(deadlines) {
            return Ok(());
        }
        let bytes = encode(self.owner, deadlines);
        #[cfg(unix)]
        self.file.write_all_at(&bytes, 0)?;
        #[cfg(windows)]
        self.file.seek_write(&bytes, 0)?;
        *self.written.lock() = Some(deadlines.clone());
        Ok(())
    }
}

/// Whether the written deadlines may stay: none is later than the new one, or earlier by a `STEP`.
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

/// A new file that lies on no disk, and the path by which a child of this process can open it.
/// Sources: memfd_create(2), proc_pid_fd(5).
#[cfg(target_os = "linux")]
pub(super) fn in_memory() -> Option<(File, PathBuf)> {
    use std::os::fd::AsRawFd as _;

    use rustix::fs::{MemfdFlags, Mode, fchmod, memfd_create};

    let make = || -> io::Result<(File, PathBuf)> {
        let file = File::from(memfd_create("havre-guard", MemfdFlags::CLOEXEC)?);
        fchmod(&file, Mode::RUSR | Mode::WUSR)?;
        // `/proc` may number processes differently than the namespace of this one does.
        let process = std::fs::canonicalize("/proc/self")?;
        let path = process.join("fd").join(file.as_raw_fd().to_string());
        File::open(&path)?;
        Ok((file, path))
    };
    let warn = |error: &io::Error| {
        tracing::warn!(%error, "the guard uses the state directory: do not freeze its disk");
    };
    make().inspect_err(warn).ok()
}

#[cfg(not(target_os = "linux"))]
pub(super) fn in_memory() -> Option<(File, PathBuf)> {
    None
}

/// Magic, owner, count, entries, sum: all 64-bit words, so that a torn read is noticed.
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

/// The owner and its deadlines; `None` if the bytes are torn.
fn decode(bytes: &[u8]) -> Option<(u64, Deadlines)> {
    let words: Vec<u64> = bytes
        .chunks_exact(8)
        .map(|word| u64::from_le_bytes(word.try_into().expect("chunks of eight bytes")))
        .collect();
    let [MAGIC, owner, count, rest @ ..] = words.as_slice() else { return None };
    let count = usize::try_from(*count).ok().filter(|count| *count <= MODULES_MAX)?;
    let entries = rest.get(..count * 2)?;
    if *rest.get(count * 2)? != sum(&words[..3 + count * 2]) {
        return None;
    }
    let deadline =
        |pair: &[u64]| Some((ModuleId(u16::try_from(pair[0]).ok()?), Instant::from_nanos(pair[1])));
    let deadlines = entries.chunks_exact(2).map(deadline).collect::<Option<_>>()?;
    Some((*owner, deadlines))
}

pub(super) fn read(file: &File) -> Option<(u64, Deadlines)> {
    let mut bytes = vec![0; 8 * (4 + 2 * MODULES_MAX)];
    #[cfg(unix)]
    let length = file.read_at(&mut bytes, 0).ok()?;
    #[cfg(windows)]
    let length = file.seek_read(&mut bytes, 0).ok()?;
    let read = decode(&bytes[..length]);
    if read.is_none() {
        // Torn by a write under way, or not yet written.
        std::thread::sleep(Duration::from_millis(1));
    }
    read
}

/// What a guard keeps locked. Under Windows a lock on the deadlines would forbid to write them.
pub(super) fn presence(state_dir: &Path) -> io::Result<File> {
    let path = path_in(state_dir);
    if cfg!(windows) { open_private(&path.with_extension("lock")) } else { File::open(path) }
}

/// What a guard of an earlier run watches and has not ended yet. Without such a guard (the
/// machine was switched off meanwhile) nothing that it watched runs any more.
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
    fn the_guard_reads_what_the_daemon_wrote_last() {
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
    fn small_moves_are_not_written_and_a_withdrawn_right_is_at_once() {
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
        fn any_bytes_are_survived(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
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
