//! Calls the module's test client repeatedly, and records which calls succeeded.
//!
//! A call to a dead server may hang for minutes, so the next call starts after [`OVERLAP`] even if
//! the previous call is still running. A gap between successful calls therefore measures the outage
//! of the service, not the timeout of the client.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    net::IpAddr,
    os::unix::process::CommandExt,
    path::PathBuf,
    process::{Child, Command},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process_group};

use super::description::ClientKind;
use crate::demo::workload::AcknowledgedRecords;

const OVERLAP: Duration = Duration::from_millis(200);
/// The pause after a successful call, so that the client leaves the CPUs to the servers.
const PAUSE: Duration = Duration::from_millis(40);
/// The maximum number of concurrent calls. When this limit is reached, the oldest call is killed
/// before a new one starts. By then the oldest call has run for at least 5 s.
const CALLS_MAX: usize = 25;
const POLL: Duration = Duration::from_millis(5);

/// A function that builds the command which runs the test client. The argument is the service's
/// address.
pub(super) type ClientCommand = Box<dyn Fn(IpAddr) -> Command + Send>;

#[derive(Debug, Clone, Default)]
pub(super) struct ClientRecord {
    pub(super) calls: AcknowledgedRecords,
    /// The last line of output from the most recent failed call.
    pub(super) complaint: String,
}

/// How the numbers that `client read` printed differ from the numbers that the client wrote.
#[derive(Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct ReadBack {
    /// The acknowledged numbers that are missing.
    pub(super) lost: Vec<u64>,
    /// The numbers that appear more than once.
    pub(super) duplicated: Vec<u64>,
    /// The numbers that the client never tried to write.
    pub(super) invented: Vec<u64>,
}

impl ClientRecord {
    /// Checks the output of `client read`. This record must date from before the read. `last` is
    /// the last number that the client had begun to write when the read ended.
    pub(super) fn compare(&self, read: &str, last: u64) -> ReadBack {
        let mut found = BTreeMap::<u64, usize>::new();
        for number in read.lines().filter_map(|line| line.trim().parse().ok()) {
            *found.entry(number).or_default() += 1;
        }
        let acknowledged = self.calls.acknowledged.iter().map(|(number, _)| *number);
        ReadBack {
            lost: acknowledged.filter(|number| !found.contains_key(number)).collect(),
            duplicated: found.iter().filter(|(_, count)| **count > 1).map(|(n, _)| *n).collect(),
            invented: found.into_keys().filter(|number| !(1..=last).contains(number)).collect(),
        }
    }
}

impl ReadBack {
    /// Fails with a description of every difference.
    pub(super) fn judge(&self) -> anyhow::Result<()> {
        let kinds = [
            (
                &self.lost,
                "acknowledged writes are lost",
                "Check that the application calls fsync before it replies, that all its data is in \
                 a replicated directory, and that `client read` prints one number per line.",
            ),
            (
                &self.duplicated,
                "numbers are stored twice",
                "Check that the application's recovery does not apply a write again, and that \
                 `client write` does not retry.",
            ),
            (
                &self.invented,
                "numbers are stored that were never written",
                "Check that the application discards torn writes, and that `client read` prints \
                 no other numbers.",
            ),
        ];
        let faults = kinds.iter().filter_map(|(numbers, what, advice)| {
            let (count, first, last) = (numbers.len(), numbers.first()?, numbers.last()?);
            Some(format!("{what}: {count} between number {first} and {last}\n{advice}"))
        });
        let text = faults.collect::<Vec<_>>().join("\n");
        anyhow::ensure!(text.is_empty(), text);
        Ok(())
    }
}

#[derive(Debug, Default)]
struct SharedRecord {
    record: Mutex<ClientRecord>,
    ending: AtomicBool,
}

impl SharedRecord {
    fn record(&self) -> MutexGuard<'_, ClientRecord> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
pub(super) struct RunningClient {
    shared: Arc<SharedRecord>,
    thread: Option<JoinHandle<()>>,
}

pub(super) struct ClientCaller {
    pub(super) command: ClientCommand,
    pub(super) kind: ClientKind,
    /// The service's addresses. Successive calls use them in turn.
    pub(super) addresses: Vec<IpAddr>,
    /// The directory for the output of the calls.
    pub(super) folder: PathBuf,
}

struct Call {
    number: u64,
    child: Child,
    output: PathBuf,
}

impl ClientCaller {
    pub(super) fn start(self) -> RunningClient {
        let shared = Arc::new(SharedRecord::default());
        let own = Arc::clone(&shared);
        RunningClient { shared, thread: Some(thread::spawn(move || self.call_repeatedly(&own))) }
    }

    fn call_repeatedly(&self, shared: &SharedRecord) {
        let (mut calls, mut next) = (Vec::<Call>::new(), Instant::now());
        let mut planned = (1..).zip(self.addresses.iter().cycle());
        while !shared.ending.load(Ordering::Relaxed) {
            calls.retain_mut(|call| {
                let Ok(Some(status)) = call.child.try_wait() else { return true };
                let mut record = shared.record();
                if status.success() {
                    record.calls.acknowledged.push((call.number, Instant::now()));
                    next = next.min(Instant::now() + PAUSE);
                } else {
                    record.complaint = call.last_line().unwrap_or_else(|| status.to_string());
                }
                false
            });
            if Instant::now() >= next
                && let Some((number, address)) = planned.next()
            {
                if calls.len() == CALLS_MAX {
                    calls.remove(0);
                    "no answer".clone_into(&mut shared.record().complaint);
                }
                shared.record().calls.last = number;
                match self.call(number, *address) {
                    Ok(call) => calls.push(call),
                    Err(error) => shared.record().complaint = error.to_string(),
                }
                next = Instant::now() + OVERLAP;
            }
            thread::sleep(POLL);
        }
    }

    fn call(&self, number: u64, address: IpAddr) -> io::Result<Call> {
        let output = self.folder.join(format!("call-{number}"));
        let file = File::create(&output)?;
        let mut command = (self.command)(address);
        match self.kind {
            ClientKind::Write => command.arg("write").arg(number.to_string()),
            ClientKind::Ask => command.arg("ask"),
        };
        let child = command.process_group(0).stdout(file.try_clone()?).stderr(file).spawn()?;
        Ok(Call { number, child, output })
    }
}

impl Call {
    fn last_line(&self) -> Option<String> {
        let printed = String::from_utf8_lossy(&fs::read(&self.output).ok()?).into_owned();
        Some(printed.trim_end().lines().next_back()?.chars().take(300).collect())
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        // Errors are ignored, because leftover processes and files are removed with the laboratory.
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
            let _ = self.child.wait();
        }
        let _ = fs::remove_file(&self.output);
    }
}

impl RunningClient {
    pub(super) fn record(&self) -> MutexGuard<'_, ClientRecord> {
        self.shared.record()
    }
}

impl Drop for RunningClient {
    fn drop(&mut self) {
        self.shared.ending.store(true, Ordering::Relaxed);
        // If the thread panicked, the panic has already been printed.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_duplicated_and_invented_numbers_are_found() {
        let mut record = ClientRecord::default();
        record.calls.acknowledged = [1, 2, 4].map(|number| (number, Instant::now())).into();
        // The writes of 3 and 5 were not acknowledged, so they may or may not be stored.
        assert!(record.compare("n\n1\n2\r\n4\n 5\n", 5).judge().is_ok());
        let read_back = record.compare("1\n4\n4\n6\n", 5);
        assert_eq!(read_back, ReadBack { lost: vec![2], duplicated: vec![4], invented: vec![6] });
        assert_eq!(read_back.judge().expect_err("three faults").to_string().lines().count(), 6);
    }
}
