//! The self-test of a secondary that fails while the cache is full. The primary's virtual disk then
//! stalls, so its dirty pages stay in the cache. The primary must still renew the watchdog's
//! deadline, and write the record that lets it continue alone.

use std::{
    fs::File,
    io::{self, Write},
    path::{Path, PathBuf},
    sync::mpsc::{Receiver, RecvTimeoutError, channel},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use havre_core::{effect::Outcome, ids::ModuleId};
use havre_runtime::{
    events::log::{LogEntry, LogWriter, NODE_LOG},
    system::{
        storage::{DiskProbe, PROBE_FILE},
        store::Store,
        watchdog::DeadlineStore as _,
    },
    terminal::bytes,
};

use super::{
    report::not_tried,
    server::{PIECE_BYTES, piece},
};
use crate::process::watchdog::memory::SharedDeadlines;

/// A write that takes this long counts as blocked. The shipped modules have a heartbeat timeout of
/// 5 s.
const BLOCKED: Duration = Duration::from_secs(2);
/// The longest time for filling the cache. Windows gives up a disk that stalls for a minute.
const FILLING_LIMIT: Duration = Duration::from_secs(30);

/// Stalls the disk, and overwrites `large` until Windows accepts no more. The disk resumes when the
/// result of `stall` is dropped. `large` has `pieces` pieces, and is larger than the machine's
/// memory. The daemon's files are written in `state_dir`.
pub(super) fn check<S>(
    stall: impl FnOnce() -> Result<S>,
    (mut large, pieces): (File, u64),
    state_dir: &Path,
) -> Result<String> {
    // A primary has written all these files before, so do that first.
    own_writes(state_dir)?;
    let mut ordinary = File::create(state_dir.join("ordinary"))?;
    let content = piece(0);
    let stall = stall()?;
    let (report, progress) = channel();
    let filler = thread::spawn(move || -> io::Result<()> {
        for _ in 0..pieces {
            large.write_all(&content)?;
            if report.send(()).is_err() {
                break;
            }
        }
        Ok(())
    });
    let seen = await_block(&progress).and_then(|cached| {
        let state_dir = PathBuf::from(state_dir);
        let is_throttled = in_time(move || ordinary.write_all(&piece(0))).is_none();
        let took = in_time(move || own_writes(&state_dir)).context(
            "the daemon's own writes wait for the stalled disk: if the secondary fails during a \
             large copy, the primary stops too",
        )??;
        let others = if is_throttled { "were blocked" } else { "were not blocked" };
        Ok(format!(
            "with {} stuck in the cache, ordinary writes to this drive {others}; deadline, probe, \
             record and log took {took:.1?}",
            bytes(cached)
        ))
    });
    drop((progress, stall));
    let filled = filler.join().expect("the thread only writes");
    let seen = seen?;
    filled.context("the disk did not recover from the stall")?;
    Ok(seen)
}

/// Waits until the writer is blocked, and returns how many bytes it has written by then.
fn await_block(progress: &Receiver<()>) -> Result<u64> {
    let (begun, mut written) = (Instant::now(), 0);
    while begun.elapsed() < FILLING_LIMIT {
        match progress.recv_timeout(BLOCKED) {
            Ok(()) => written += PIECE_BYTES as u64,
            Err(RecvTimeoutError::Timeout) if written > 0 => return Ok(written),
            Err(_) => break,
        }
    }
    not_tried(format!("{} were written, which did not fill the cache", bytes(written)))
}

/// Runs `work` on a thread of its own. Returns `None` if the work is blocked.
fn in_time<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (sender, result) = channel();
    thread::spawn(move || sender.send(work()));
    result.recv_timeout(BLOCKED).ok()
}

/// Makes the writes that a primary needs to continue alone, and returns how long they took.
fn own_writes(state_dir: &Path) -> Result<Duration> {
    let begun = Instant::now();
    let (memory, name) = SharedDeadlines::create()?;
    memory.store(b"deadline")?;
    ensure!(SharedDeadlines::open(&name)?.load(&mut [0; 8])? == 8, "the deadline is not shared");
    Store::open(state_dir.join("records"))?.write("generation", b"alone")?;
    let probe = DiskProbe { module: ModuleId(1), max_age: Duration::ZERO };
    if let Outcome::Failed(text) = probe.at(&state_dir.join(PROBE_FILE)) {
        bail!(text);
    }
    LogWriter::open(state_dir)?.write(NODE_LOG, &LogEntry::of_script("the secondary is lost"))?;
    Ok(begun.elapsed())
}

#[cfg(test)]
mod tests {
    use std::{io::Read as _, os::windows::io::OwnedHandle};

    use super::*;

    #[test]
    fn the_daemons_writes_are_timed_while_a_writer_is_blocked() -> Result<()> {
        // A pipe stands in for the cache. Its reader takes two pieces, and then stalls.
        let (folder, (mut cache, large)) = (tempfile::tempdir()?, io::pipe()?);
        let (resume, resumed) = channel::<()>();
        let disk = thread::spawn(move || {
            cache.read_exact(&mut vec![0; 2 * PIECE_BYTES])?;
            let _ = resumed.recv();
            io::copy(&mut cache, &mut io::sink())
        });
        let large = File::from(OwnedHandle::from(large));
        let seen = check(|| Ok(resume), (large, 100), folder.path())?;
        assert!(seen.contains(&bytes(2 << 20)) && seen.contains("were not blocked"), "{seen}");
        assert_eq!(disk.join().expect("it ends")?, PIECE_BYTES as u64);
        Ok(())
    }
}
