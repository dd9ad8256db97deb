//! Calls the module's test client repeatedly, and records which calls succeeded.
//!
//! A call to a dead server may hang for minutes, so the next call starts after [`OVERLAP`] even if
//! the previous call is still running. A gap between successful calls therefore measures the outage
//! of the service, not the timeout of the client.

use std::{
    collections::BTreeSet,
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

impl ClientRecord {
    /// Returns the acknowledged numbers that are missing from the output of `client read`.
    pub(super) fn lost(&self, read: &str) -> Vec<u64> {
        let found: BTreeSet<u64> = read.lines().filter_map(|l| l.trim().parse().ok()).collect();
        let numbers = self.calls.acknowledged.iter().map(|(number, _)| *number);
        numbers.filter(|number| !found.contains(number)).collect()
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
