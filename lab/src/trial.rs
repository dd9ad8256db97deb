//! A pair under trial: a client writes records through its virtual address, and in the end every
//! acknowledged one is read back and both copies are compared beneath the mounts.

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

/// The ledger shuffles names if it finds this directory.
const EXCLUDED: &str = "ledger/shuffled/local";
/// Silence after which the nodes give each other up. Without a witness a busy machine must not
/// make two primaries.
const TIMEOUT: Duration = Duration::from_secs(3);
const PULSE: Duration = Duration::from_millis(200);
/// Longest wait for anything that copies no data.
pub(super) const LIMIT: Duration = Duration::from_secs(60);
/// How long the pair may take until it is in sync again.
const WHOLE_LIMIT: Duration = Duration::from_secs(240);
/// Pause of the client after each record.
const PAUSE: Duration = Duration::from_millis(1);
/// Longest wait until the copies are equal: writes that no barrier covers reach the secondary
/// within about a second.
const EQUAL_LIMIT: Duration = Duration::from_secs(20);

/// What a trial showed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TrialOutcome {
    /// Records that were acknowledged.
    pub acknowledged: usize,
    /// Those of them that the application lacks afterwards.
    pub lost: Vec<u64>,
    /// Names at which the copies differ.
    pub differences: Vec<String>,
    /// How long the pair took to be in sync after the last thing that was done to it.
    pub in_sync_after: Duration,
    /// Why the pair does not serve again by itself, if it does not.
    pub stuck: Option<String>,
}

impl TrialOutcome {
    /// Whether everything is as it should be.
    pub const fn is_right(&self) -> bool {
        self.lost.is_empty() && self.differences.is_empty() && self.stuck.is_none()
    }

    /// The outcome in one line.
    pub fn words(&self) -> String {
        if let Some(why) = &self.stuck {
            return format!("NOT IN SYNC by itself: {why}");
        }
        let copies = if self.differences.is_empty() { "copies equal" } else { "copies DIFFER" };
        let (all, lost) = (self.acknowledged, self.lost.len());
        let lost = if lost == 0 { "0 lost".to_owned() } else { format!("{lost} LOST") };
        let after = self.in_sync_after.as_secs_f64();
        format!("{all} acknowledged, {lost}, {copies}, in sync after {after:.1} s")
    }
}

/// Why a trial does not go on.
#[derive(Debug)]
pub(super) enum TrialError {
    /// The laboratory fails.
    Lab(anyhow::Error),
    /// The pair does not do what it should.
    Stuck(anyhow::Error),
}

impl<E: Into<anyhow::Error>> From<E> for TrialError {
    fn from(error: E) -> Self {
        Self::Lab(error.into())
    }
}

/// A pair that serves, and its client.
pub(super) struct Trial<'a> {
    pub(super) pair: LaboratoryPair,
    /// The replicated directory, as the nodes see it.
    pub(super) data: PathBuf,
    workload: Workload,
    /// What was acknowledged before this trial.
    before: Vec<u64>,
    tell: &'a mut dyn FnMut(&str),
}

/// What the application does with names besides keeping its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NameChanges {
    /// Nothing that an earlier release might replicate wrongly.
    Plain,
    /// It also renames and links files, into and out of an excluded directory.
    Shuffled,
}

/// Builds the machines of a pair and what they run; nothing is installed yet. Files are kept under
/// `directory`. The nodes see their data below `disk`, which must exist or lie below `directory`.
pub(super) fn prepare(
    ground: PairSetup,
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
    let pair = LaboratoryPair::prepare(ground, directory, program, spec)?;
    for node in [0, 1] {
        pair.cluster.lab().machine(node).enter(|| {
            symlink(program, &ledger)?;
            // If this is a directory, the ledger writes its records in several ways.
            fs::create_dir(data.join("ledger"))?;
            excluded.map_or(Ok(()), |path| fs::create_dir_all(data.join(path)))?;
            Ok(rustix::fs::syncfs(File::open(disk)?)?)
        })?;
    }
    Ok(pair)
}

impl<'a> Trial<'a> {
    /// Starts a pair that [`prepare`] has built and that was installed since, and a client that
    /// writes.
    pub(super) fn start(
        mut pair: LaboratoryPair,
        disk: &Path,
        tell: &'a mut dyn FnMut(&str),
    ) -> Result<Self> {
        pair.start_all()?;
        Self::go_on(pair, disk, Vec::new(), tell)
    }

    /// Starts a client of a pair that has acknowledged these records already.
    pub(super) fn go_on(
        pair: LaboratoryPair,
        disk: &Path,
        before: Vec<u64>,
        tell: &'a mut dyn FnMut(&str),
    ) -> Result<Self> {
        let address: SocketAddr = (pair.virtual_address(), PORT).into();
        let place = pair.cluster.lab().client_namespace()?;
        // The record after the last acknowledged one may exist too: its number is left out.
        let last = before.iter().max().map_or(0, |last| last + 1);
        let workload = Workload::start_paced(place, to_ledger(address), PAUSE, last);
        Ok(Self { pair, data: disk.join("data"), workload, before, tell })
    }

    /// Says what happens to a machine.
    pub(super) fn say(&mut self, what: &str, node: usize) {
        let records = self.workload.acknowledged();
        let name = self.pair.cluster.lab().machine(node).name();
        (self.tell)(&format!("{name} {what} ({records} records)"));
    }

    /// Waits until more records are acknowledged.
    pub(super) fn records(&self, count: u64) -> Result<(), TrialError> {
        if self.workload.wait_for(count, LIMIT) {
            return Ok(());
        }
        let states = [0, 1].map(|node| self.pair.status(node).map(|s| (s.state, s.phase)));
        Err(TrialError::Stuck(anyhow!("no more records are acknowledged: {states:?}")))
    }

    /// Waits until both nodes serve and are in sync; returns how long it took.
    pub(super) fn whole(&mut self) -> Result<Duration, TrialError> {
        let begun = Instant::now();
        let primary = self.pair.wait_until_whole(WHOLE_LIMIT).map_err(TrialError::Stuck)?;
        let took = begun.elapsed();
        self.say("is primary of a pair in sync", primary);
        Ok(took)
    }

    /// Ends the client; returns the pair and what was acknowledged.
    pub(super) fn end(self) -> (LaboratoryPair, Vec<u64>) {
        let seen = self.workload.stop().acknowledged;
        (self.pair, self.before.into_iter().chain(seen.into_iter().map(|(n, _)| n)).collect())
    }

    /// Ends the client and says what is left of its records. `played`: how long the pair took to
    /// be in sync in the end, or why it is not.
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

/// The names at which the copies differ once they had the time to become equal.
fn differences(pair: &LaboratoryPair, data: &Path) -> Result<Vec<String>> {
    let begun = Instant::now();
    loop {
        // The application's last change may have cost a resync, which removes files while they are
        // listed. So a failed listing is repeated too.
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

/// What `havre verify` objects to. Nothing, if a node has a release without that command.
fn verified(pair: &LaboratoryPair) -> Vec<String> {
    let has_it = |node| pair.cluster.havre(node, &["verify", "--help"]).is_ok();
    let said = (has_it(0) && has_it(1)).then(|| pair.cluster.havre(0, &["verify", "-m", MODULE]));
    Vec::from_iter(said.and_then(Result::err).map(|error| format!("{error:#}")))
}

/// Puts state and logs of the module beside the traces, where they outlive the disks.
fn keep_logs(pair: &LaboratoryPair) {
    for node in [0, 1] {
        let place = pair.cluster.lab().machine(node).directory();
        let logs: [(_, &[&str]); 2] =
            [("state.txt", &["state", "-v"]), ("module.log", &["log", "-m", MODULE, "-s", "400"])];
        for (name, words) in logs {
            let said = pair.cluster.havre(node, words);
            let text = said.unwrap_or_else(|error| format!("{error:#}"));
            // If this fails, the traces are still there.
            let _ = fs::write(place.join(name), text);
        }
    }
}
