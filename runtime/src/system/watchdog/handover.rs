//! `STATE/guard` as the place where one run of the daemon hands its applications to the next.
//!
//! The next daemon reads there what is still guarded, and writes its own name there to relieve the
//! earlier guard. All releases agree on this file, so updates work in both directions. Its disk may
//! hang, so the daemon writes it and the guard reads it on threads that nobody waits for.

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

/// Longest time by which a disk that hangs may delay the guard, once.
const READ_LIMIT: Duration = Duration::from_millis(10);
/// How long a daemon that ends waits for its last write, so that it cannot follow the first write
/// of the next daemon.
const LAST_WRITE_LIMIT: Duration = Duration::from_secs(1);

/// The daemon's side: keeps the file up to date, as fast as its disk allows.
#[derive(Debug)]
pub(super) struct HandoverWriter {
    newest: Arc<Mutex<Deadlines>>,
    /// `None` only while this is dropped.
    wake: Option<SyncSender<()>>,
    /// Disconnected when the thread has ended.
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
                    warn!(%error, "applications may not survive a restart of the daemon");
                }
                is_failing = written.is_err();
            }
            drop(running);
        })?;
        Ok(Self { newest, wake: Some(wake), ended })
    }

    /// Has the deadlines written, in place of any that still wait. Returns at once.
    pub(super) fn copy(&self, deadlines: &Deadlines) {
        self.newest.lock().unwrap_or_else(PoisonError::into_inner).clone_from(deadlines);
        // If the channel is full, the thread is going to look anyway.
        self.wake.iter().for_each(|wake| _ = wake.try_send(()));
    }
}

impl Drop for HandoverWriter {
    fn drop(&mut self) {
        self.wake = None;
        let _ = self.ended.recv_timeout(LAST_WRITE_LIMIT);
    }
}

/// The guard's side: looks for a successor once the daemon is gone.
#[derive(Debug)]
pub(super) struct HandoverReader {
    ask: SyncSender<()>,
    answers: Receiver<Option<(u64, Deadlines)>>,
    /// Whether an earlier read has not been answered yet.
    is_reading: bool,
    /// Its lock tells the next daemon that the file may be believed.
    presence: File,
}

impl HandoverReader {
    /// `prepare` is called first on the thread that reads.
    pub(super) fn start(file: File, presence: File, prepare: fn()) -> io::Result<Self> {
        let ((ask, asked), (answer, answers)) = (sync_channel(1), channel());
        std::thread::Builder::new().spawn(move || {
            prepare();
            asked.iter().try_for_each(|()| answer.send(read(&file)))
        })?;
        Ok(Self { ask, answers, is_reading: false, presence })
    }

    /// Whether the file belongs to another run, whose own guard is at work. False if the disk does
    /// not answer: no daemon can start on it then. `guarded` is what the daemon said last.
    pub(super) fn is_relieved(&mut self, owner: u64, supervised: &Deadlines) -> bool {
        let limit = if self.is_reading { Duration::ZERO } else { READ_LIMIT };
        self.is_reading = self.is_reading || self.ask.try_send(()).is_ok();
        let Ok(answer) = self.answers.recv_timeout(limit) else { return false };
        self.is_reading = false;
        let Some((writer, written)) = answer else { return false };
        if writer == owner && allows_more(&written, supervised) {
            // The daemon died before it could write that a module must stop earlier. Without the
            // lock, the next daemon resumes nothing, and cleans up instead.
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

    /// A guard of run 7, whose daemon has written these deadlines and is gone.
    fn left(state_dir: &Path, written: &Deadlines) -> HandoverReader {
        let file = WatchdogFile::create(state_dir, 7).expect("creates");
        HandoverWriter::start(file).expect("a thread").copy(written);
        let lock = presence(state_dir).expect("opens");
        lock.lock_shared().expect("locks");
        let file = File::open(path_in(state_dir)).expect("opens");
        HandoverReader::start(file, lock, || {}).expect("a thread")
    }

    /// Asks until a read that began after this call has ended.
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
    fn the_next_daemon_finds_what_is_guarded_and_relieves_the_guard() {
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
