//! Hands running applications over from one daemon to the next, through the file `STATE/guard`.
//!
//! The next daemon reads from this file which modules the old watchdog still supervises. It then
//! writes its own id into the file as the *owner*, which makes the old watchdog exit. All releases
//! use the same file format, so both upgrades and downgrades work.
//!
//! The file's disk may hang. The daemon therefore writes the file on a background thread, and the
//! watchdog reads it on one too.

use std::{
    fs::File,
    io,
    sync::{
        Arc, Mutex, PoisonError,
        mpsc::{Receiver, SyncSender, channel, sync_channel},
    },
    time::Duration,
};

use tracing::warn;

use super::file::{Deadlines, WatchdogFile, read};

/// The longest time for which a hung disk can delay the watchdog. The delay occurs only once for
/// each hung read.
const READ_LIMIT: Duration = Duration::from_millis(10);
/// An exiting daemon waits this long for its last write. That write must not land after the next
/// daemon's first write.
const LAST_WRITE_LIMIT: Duration = Duration::from_secs(1);

/// The daemon's side of the handover. It updates the file as fast as the disk allows.
#[derive(Debug)]
pub(super) struct HandoverWriter {
    newest: Arc<Mutex<Deadlines>>,
    /// Wakes the writer thread. It is `None` only during drop.
    wake: Option<SyncSender<()>>,
    /// Becomes disconnected when the writer thread has exited.
    ended: Receiver<()>,
}

impl HandoverWriter {
    pub(super) fn start(mut file: WatchdogFile) -> io::Result<Self> {
        let newest = Arc::new(Mutex::new(Deadlines::new()));
        let ((wake, woken), (running, ended)) = (sync_channel(1), channel());
        let shared = Arc::clone(&newest);
        std::thread::Builder::new().name("guard-file".to_owned()).spawn(move || {
            let mut is_failing = false;
            for () in woken {
                let deadlines = shared.lock().unwrap_or_else(PoisonError::into_inner).clone();
                let written = file.publish(&deadlines);
                if let (Err(error), false) = (&written, is_failing) {
                    warn!(%error, "cannot write the watchdog's file: applications may not survive \
                        a restart of the daemon");
                }
                is_failing = written.is_err();
            }
            drop(running);
        })?;
        Ok(Self { newest, wake: Some(wake), ended })
    }

    /// Queues the deadlines for writing, replacing any that are still queued. Does not block.
    pub(super) fn copy(&self, deadlines: &Deadlines) {
        self.newest.lock().unwrap_or_else(PoisonError::into_inner).clone_from(deadlines);
        // If the channel is full, the thread already has a wake-up pending.
        self.wake.iter().for_each(|wake| _ = wake.try_send(()));
    }
}

impl Drop for HandoverWriter {
    fn drop(&mut self) {
        self.wake = None;
        let _ = self.ended.recv_timeout(LAST_WRITE_LIMIT);
    }
}

/// The watchdog's side of the handover. Once the daemon has exited, it checks the file for a
/// successor.
#[derive(Debug)]
pub(super) struct HandoverReader {
    ask: SyncSender<()>,
    answers: Receiver<Option<(u64, Deadlines)>>,
    /// Whether an earlier read has not finished yet.
    is_reading: bool,
    /// The lock on this file tells the next daemon that the deadlines on disk can be trusted.
    presence: File,
}

impl HandoverReader {
    /// Starts the reader thread, which calls `prepare` first.
    pub(super) fn start(file: File, presence: File, prepare: fn()) -> io::Result<Self> {
        let ((ask, asked), (answer, answers)) = (sync_channel(1), channel());
        std::thread::Builder::new().spawn(move || {
            prepare();
            asked.iter().try_for_each(|()| answer.send(read(&file)))
        })?;
        Ok(Self { ask, answers, is_reading: false, presence })
    }

    /// Returns whether another run of the daemon now owns the file. If so, that run's watchdog has
    /// taken over. Returns `false` if the disk does not respond, because no daemon can start on
    /// such a disk. `supervised` contains the daemon's last deadlines.
    pub(super) fn is_relieved(&mut self, owner: u64, supervised: &Deadlines) -> bool {
        let limit = if self.is_reading { Duration::ZERO } else { READ_LIMIT };
        self.is_reading = self.is_reading || self.ask.try_send(()).is_ok();
        let Ok(answer) = self.answers.recv_timeout(limit) else { return false };
        self.is_reading = false;
        let Some((writer, written)) = answer else { return false };
        if writer == owner && allows_more(&written, supervised) {
            // The daemon shortened or removed a deadline, but died before the change reached the
            // disk. The file now allows too much. Release the lock, so that the next daemon ignores
            // the file and cleans up instead of resuming the modules.
            let _ = self.presence.unlock();
        }
        writer != owner
    }
}

fn allows_more(written: &Deadlines, supervised: &Deadlines) -> bool {
    written.iter().any(|(module, until)| supervised.get(module).is_none_or(|own| own < until))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use havre_core::time::Instant;

    use super::*;
    use crate::system::watchdog::file::{left_by_earlier_run, path_in, presence, tests::deadlines};

    /// Simulates run 7 of a daemon, which writes these deadlines and then exits. Returns the reader
    /// that its watchdog would use.
    fn left(state_dir: &Path, written: &Deadlines) -> HandoverReader {
        let file = WatchdogFile::create(state_dir, 7).expect("creates");
        HandoverWriter::start(file).expect("a thread").copy(written);
        let lock = presence(state_dir).expect("opens");
        lock.lock_shared().expect("locks");
        let file = File::open(path_in(state_dir)).expect("opens");
        HandoverReader::start(file, lock, || {}).expect("a thread")
    }

    /// Calls `is_relieved` repeatedly, until no read of the file is in progress any more.
    fn is_relieved(reader: &mut HandoverReader, supervised: &Deadlines) -> bool {
        loop {
            let is_relieved = reader.is_relieved(7, supervised);
            if !reader.is_reading {
                return is_relieved;
            }
            std::thread::yield_now();
        }
    }

    fn found(state_dir: &Path) -> Deadlines {
        left_by_earlier_run(state_dir, || Instant::ZERO).expect("reads")
    }

    #[test]
    fn the_next_daemon_finds_the_deadlines_and_relieves_the_watchdog() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (written, supervised) = (deadlines(&[(1, 500)]), deadlines(&[(1, 600)]));
        let mut reader = left(directory.path(), &written);
        assert!(!is_relieved(&mut reader, &supervised));
        assert_eq!(found(directory.path()), written);
        let mut next = WatchdogFile::create(directory.path(), 8).expect("opens");
        next.publish(&written).expect("writes");
        assert!(is_relieved(&mut reader, &supervised));
    }

    #[test]
    fn the_next_daemon_resumes_nothing_if_a_withdrawal_did_not_reach_the_disk() {
        for supervised in [deadlines(&[]), deadlines(&[(1, 400)])] {
            let directory = tempfile::tempdir().expect("a temporary directory");
            let mut reader = left(directory.path(), &deadlines(&[(1, 500)]));
            assert!(!is_relieved(&mut reader, &supervised));
            assert_eq!(found(directory.path()), Deadlines::new());
        }
    }
}
