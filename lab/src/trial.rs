//! A *trial*: the common part of the power-cut and upgrade tests of a pair.
//!
//! A client writes records through the pair's virtual IP address while the caller injects faults.
//! At the end, every acknowledged record is read back, and the backing directories of the two
//! copies are compared.

use std::{
    fs::{self, File},
    net::SocketAddr,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow};

use super::copies::CopyListing;
use crate::{
    demo::{
        self, PORT,
        workload::{Workload, to_ledger},
    },
    ledger,
    machines::pair::{LaboratoryPair, MODULE, PairSetup, PairSpec},
};

/// The path that is excluded from replication. The test application renames and links files in the
/// parent directory, `ledger/shuffled`, if that directory exists.
const EXCLUDED: &str = "ledger/shuffled/local";
/// The heartbeat timeout. It is long, because on a busy host a short timeout could give a pair
/// without a witness two primaries.
const TIMEOUT: Duration = Duration::from_secs(3);
const PULSE: Duration = Duration::from_millis(200);
/// The timeout for a step that copies no data.
pub(super) const LIMIT: Duration = Duration::from_secs(60);
/// How long the pair may take to get back in sync.
const WHOLE_LIMIT: Duration = Duration::from_secs(240);
/// The client's pause after each record.
const PAUSE: Duration = Duration::from_millis(1);
/// How long the copies may take to become equal. If no barrier (such as `fsync`) follows a write,
/// the write reaches the secondary within about a second.
const EQUAL_LIMIT: Duration = Duration::from_secs(20);

/// The result of a trial.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TrialOutcome {
    /// The number of records that were acknowledged.
    pub acknowledged: usize,
    /// The acknowledged records that the application no longer has.
    pub lost: Vec<u64>,
    /// The paths at which the copies differ.
    pub differences: Vec<String>,
    /// How long the pair took to get in sync after the last fault or command.
    pub in_sync_after: Duration,
    /// Why the pair did not recover automatically. `None` if it did recover.
    pub stuck: Option<String>,
}

impl TrialOutcome {
    /// Returns whether the trial passed.
    pub const fn is_right(&self) -> bool {
        self.lost.is_empty() && self.differences.is_empty() && self.stuck.is_none()
    }

    /// Describes the outcome in one line.
    pub fn words(&self) -> String {
        if let Some(why) = &self.stuck {
            return format!("NOT IN SYNC (the pair did not recover automatically): {why}");
        }
        let copies = if self.differences.is_empty() { "copies equal" } else { "copies DIFFER" };
        let (all, lost) = (self.acknowledged, self.lost.len());
        let lost = if lost == 0 { "0 lost".to_owned() } else { format!("{lost} LOST") };
        let after = self.in_sync_after.as_secs_f64();
        format!("{all} acknowledged, {lost}, {copies}, in sync after {after:.1} s")
    }
}

/// Why a trial cannot continue.
#[derive(Debug)]
pub(super) enum TrialError {
    /// The laboratory itself has failed.
    Lab(anyhow::Error),
    /// The pair did not behave as expected.
    Stuck(anyhow::Error),
}

impl<E: Into<anyhow::Error>> From<E> for TrialError {
    fn from(error: E) -> Self {
        Self::Lab(error.into())
    }
}

/// A running pair and its client.
pub(super) struct Trial<'a> {
    pub(super) pair: LaboratoryPair,
    /// The replicated directory, as the nodes see it.
    pub(super) data: PathBuf,
    workload: Workload,
    /// The records that were acknowledged before this trial began.
    before: Vec<u64>,
    log: &'a mut dyn FnMut(&str),
}

/// Which operations on file names the application performs in addition to storing its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NameChanges {
    /// The application avoids operations that an older release might replicate incorrectly.
    Plain,
    /// The application also renames and links files, into and out of an excluded directory.
    Shuffled,
}

/// Builds the machines of a pair and prepares its application, but installs nothing.
///
/// The files go under `directory`. The nodes see their data under `disk`, which must either exist
/// or be under `directory`.
pub(super) fn prepare(
    setup: PairSetup,
    directory: &Path,
    disk: &Path,
    program: &Path,
    names: NameChanges,
) -> Result<LaboratoryPair> {
    let data = disk.join("data");
    let ledger = disk.join("havre");
    let excluded = (names == NameChanges::Shuffled).then_some(EXCLUDED);
    let spec =
        PairSpec { timeout: TIMEOUT, pulse: PULSE, excluded, ..demo::ledger_in(&data, &ledger) };
    let pair = LaboratoryPair::prepare(setup, directory, program, spec)?;
    for node in [0, 1] {
        pair.cluster.lab().machine(node).enter(|| {
            symlink(program, &ledger)?;
            // When given a directory instead of a file, the ledger writes its records in several
            // ways.
            fs::create_dir(data.join("ledger"))?;
            excluded.map_or(Ok(()), |path| fs::create_dir_all(data.join(path)))?;
            Ok(rustix::fs::syncfs(File::open(disk)?)?)
        })?;
    }
    Ok(pair)
}

impl<'a> Trial<'a> {
    /// Starts a pair and a client that writes. The pair must have been built by [`prepare`] and
    /// then installed.
    pub(super) fn start(
        mut pair: LaboratoryPair,
        disk: &Path,
        log: &'a mut dyn FnMut(&str),
    ) -> Result<Self> {
        pair.start_all()?;
        Self::resume(pair, disk, Vec::new(), log)
    }

    /// Starts a client for a running pair that has already acknowledged the records in `before`.
    pub(super) fn resume(
        pair: LaboratoryPair,
        disk: &Path,
        before: Vec<u64>,
        log: &'a mut dyn FnMut(&str),
    ) -> Result<Self> {
        let address: SocketAddr = (pair.virtual_address(), PORT).into();
        let place = pair.cluster.lab().client_namespace()?;
        // Skip one record number. The record after the last acknowledged one may have been stored
        // without an acknowledgement.
        let last = before.iter().max().map_or(0, |last| last + 1);
        let workload = Workload::start_paced(place, to_ledger(address), PAUSE, last);
        Ok(Self { pair, data: disk.join("data"), workload, before, log })
    }

    /// Logs what is happening to a machine.
    pub(super) fn log_event(&mut self, what: &str, node: usize) {
        let records = self.workload.acknowledged();
        let name = self.pair.cluster.lab().machine(node).name();
        (self.log)(&format!("{name} {what} ({records} records)"));
    }

    /// Waits until `count` more records are acknowledged.
    pub(super) fn records(&self, count: u64) -> Result<(), TrialError> {
        if self.workload.wait_for(count, LIMIT) {
            return Ok(());
        }
        let states = [0, 1].map(|node| self.pair.status(node).map(|s| (s.state, s.phase)));
        Err(TrialError::Stuck(anyhow!("no more records are acknowledged: {states:?}")))
    }

    /// Waits until the pair is in sync, and returns how long that took.
    pub(super) fn whole(&mut self) -> Result<Duration, TrialError> {
        let begun = Instant::now();
        let primary = self.pair.wait_until_whole(WHOLE_LIMIT).map_err(TrialError::Stuck)?;
        let took = begun.elapsed();
        self.log_event("is primary, and the pair is in sync", primary);
        Ok(took)
    }

    /// Stops the client. Returns the pair and the acknowledged records.
    pub(super) fn end(self) -> (LaboratoryPair, Vec<u64>) {
        let seen = self.workload.stop().acknowledged;
        (self.pair, self.before.into_iter().chain(seen.into_iter().map(|(n, _)| n)).collect())
    }

    /// Stops the client, checks the records and the copies, and returns the outcome. `played` holds
    /// how long the pair took to get in sync at the end, or the reason why the pair is not in sync.
    pub(super) fn judge(self, played: Result<Duration, TrialError>) -> Result<TrialOutcome> {
        let in_sync_after = match played {
            Ok(after) => after,
            Err(TrialError::Lab(error)) => {
                self.workload.stop();
                return Err(error);
            }
            Err(TrialError::Stuck(error)) => {
                keep_logs(&self.pair);
                let acknowledged = self.workload.stop().acknowledged.len();
                let stuck = Some(format!("{error:#}"));
                return Ok(TrialOutcome { acknowledged, stuck, ..TrialOutcome::default() });
            }
        };
        let address: SocketAddr = (self.pair.virtual_address(), PORT).into();
        let mut seen = self.workload.stop();
        seen.acknowledged.extend(self.before.iter().map(|record| (*record, Instant::now())));
        let read = || ledger::LedgerClient::connect(address, LIMIT)?.read();
        let found =
            self.pair.cluster.lab().as_client(read).context("the records cannot be read back")?;
        let outcome = TrialOutcome {
            acknowledged: seen.acknowledged.len(),
            lost: seen.lost(&found).collect(),
            differences: differences(&self.pair, &self.data)?,
            in_sync_after,
            stuck: None,
        };
        if !outcome.is_right() {
            keep_logs(&self.pair);
        }
        Ok(outcome)
    }
}

/// Gives the copies time to become equal, then returns the paths that still differ.
fn differences(pair: &LaboratoryPair, data: &Path) -> Result<Vec<String>> {
    let begun = Instant::now();
    loop {
        // Retry a failed listing too. The application's last change may have caused a resync, which
        // removes files while they are being listed.
        let found = pair.wait_until_whole(WHOLE_LIMIT).and_then(|_| {
            let [one, two] =
                [0, 1].map(|node| CopyListing::beneath(pair.cluster.lab().machine(node), data));
            let mut found = one?.differences(&two?);
            found.retain(|difference| !difference.starts_with(EXCLUDED));
            Ok(found)
        });
        if found.as_ref().is_ok_and(Vec::is_empty) {
            return Ok(verified(pair));
        } else if begun.elapsed() > EQUAL_LIMIT {
            return found;
        }
        thread::sleep(Duration::from_millis(500));
    }
}

/// Runs `havre verify` and returns its error, if any. Skips the check if a node runs a release
/// without that command.
fn verified(pair: &LaboratoryPair) -> Vec<String> {
    let has_it = |node| pair.cluster.havre(node, &["verify", "--help"]).is_ok();
    let output = (has_it(0) && has_it(1)).then(|| pair.cluster.havre(0, &["verify", "-m", MODULE]));
    Vec::from_iter(output.and_then(Result::err).map(|error| format!("{error:#}")))
}

/// Saves the module's state and log next to the daemons' trace files. These files remain when the
/// machines' disks are gone.
fn keep_logs(pair: &LaboratoryPair) {
    for node in [0, 1] {
        let place = pair.cluster.lab().machine(node).directory();
        let logs: [(_, &[&str]); 2] =
            [("state.txt", &["state", "-v"]), ("module.log", &["log", "-m", MODULE, "-s", "400"])];
        for (name, words) in logs {
            let output = pair.cluster.havre(node, words);
            let text = output.unwrap_or_else(|error| format!("{error:#}"));
            // If this fails, the traces are still available.
            let _ = fs::write(place.join(name), text);
        }
    }
}
