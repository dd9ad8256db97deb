//! Fuzzing on many machines. Each machine runs one *shard* of the seeds and saves a summary, and
//! `havre-sim merge` combines the summaries into one report.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    str::FromStr,
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use havre_runtime::{outln, system::plain, terminal};
use serde::{Deserialize, Serialize};

use super::{INCONCLUSIVE, INTERNAL, VIOLATED, usage};
use crate::{
    results::{CaseSubject, RunResults, TestOutcome},
    run::Engine,
    syntax::SyntaxError,
};

/// The maximum number of failing seeds that get their own test case and HTML page. The limit exists
/// because one bug may fail thousands of seeds.
pub(super) const REPORTED_MAX: u64 = 20;
const SHARDS_MAX: u32 = 10_000;
/// A summary lists at most 20 failures, so it is much smaller than this limit.
const SUMMARY_MIB_MAX: usize = 1;

/// One of `count` equal parts of a campaign's seeds, written `I/N`. `index` counts from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct FuzzShard {
    index: u32,
    count: u32,
}

impl FuzzShard {
    /// The shard that has all seeds.
    pub const WHOLE: Self = Self { index: 1, count: 1 };

    /// Returns this shard's seeds, out of the `total` seeds that begin at `first`. The shards take
    /// turns, so they never overlap even if a time budget decides how many seeds each one runs.
    pub fn seeds(self, first: u64, total: u64) -> impl Iterator<Item = u64> {
        let offsets = (u64::from(self.index - 1)..total).step_by(self.count as usize);
        offsets.map_while(move |offset| first.checked_add(offset))
    }
}

impl FromStr for FuzzShard {
    type Err = SyntaxError;

    fn from_str(text: &str) -> Result<Self, SyntaxError> {
        let numbers = text.split_once('/').map(|(index, count)| (index.parse(), count.parse()));
        match numbers {
            Some((Ok(index @ 1..), Ok(count @ ..=SHARDS_MAX))) if index <= count => {
                Ok(Self { index, count })
            }
            _ => Err(SyntaxError::Invalid(format!(
                "write I/N, where I is from 1 to N, and N is at most {SHARDS_MAX}"
            ))),
        }
    }
}

impl TryFrom<String> for FuzzShard {
    type Error = SyntaxError;

    fn try_from(text: String) -> Result<Self, SyntaxError> {
        text.parse()
    }
}

impl From<FuzzShard> for String {
    fn from(shard: FuzzShard) -> Self {
        format!("{}/{}", shard.index, shard.count)
    }
}

/// What all shards of one campaign have in common.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FuzzCampaign {
    /// The simulator's version. Another version may generate other plans from the same seeds.
    pub version: String,
    pub engine: String,
    /// The kind of plans, such as `fuzz farm`.
    pub plans: String,
    pub first_seed: u64,
    /// The number of seeds of all shards together, or `None` if a time budget limits them.
    pub seeds: Option<u64>,
}

impl FuzzCampaign {
    pub(super) fn new(engine: Engine, plans: &str, first_seed: u64, seeds: Option<u64>) -> Self {
        let version = env!("CARGO_PKG_VERSION").to_owned();
        Self { version, engine: engine.name().into(), plans: plans.into(), first_seed, seeds }
    }
}

/// The result of one shard.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ShardSummary {
    pub campaign: FuzzCampaign,
    pub shard: FuzzShard,
    pub done: u64,
    pub failed: u64,
    pub simulated_s: u64,
    pub took_ms: u64,
    /// The first failures.
    pub failures: Vec<FailedSeed>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FailedSeed {
    pub seed: u64,
    pub property: String,
    pub text: String,
    /// The command that repeats the run.
    pub repeat: String,
}

impl ShardSummary {
    pub(super) const fn new(campaign: FuzzCampaign, shard: FuzzShard) -> Self {
        let failures = Vec::new();
        Self { campaign, shard, done: 0, failed: 0, simulated_s: 0, took_ms: 0, failures }
    }

    /// Writes the file if any, and returns the exit code of a shard that ended with `code`.
    pub(super) fn save(&self, file: Option<&Path>, code: u8) -> u8 {
        let Some((path, Err(error))) = file.map(|it| (it, self.write(it))) else { return code };
        eprintln!("--summary {}: {error}", path.display());
        if code == VIOLATED { code } else { INTERNAL }
    }

    /// Empties the file for a summary before the shard runs. If the shard is killed, an earlier
    /// summary therefore cannot pass for its result.
    ///
    /// # Errors
    /// Fails if the file cannot be written, or if it holds something else than a summary.
    pub fn reserve(path: &Path) -> Result<()> {
        if path.exists() {
            Self::read(path)?;
        }
        let created = path.parent().map_or(Ok(()), fs::create_dir_all);
        created.and_then(|()| fs::write(path, "")).with_context(|| path.display().to_string())
    }

    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        fs::write(path, serde_json::to_string_pretty(self)? + "\n")
    }

    /// Returns `None` if the shard did not finish.
    fn read(path: &Path) -> Result<Option<Self>> {
        let name = path.display();
        let bytes = plain::read_whole(path, SUMMARY_MIB_MAX).with_context(|| name.to_string())?;
        let summary = (!bytes.is_empty()).then(|| serde_json::from_slice(&bytes)).transpose();
        summary.with_context(|| format!("{name} is not a summary of `havre-sim fuzz`"))
    }
}

/// The shards of one campaign, by their index.
type CampaignShards = BTreeMap<u32, ShardSummary>;

fn read_campaigns(paths: &[PathBuf]) -> Result<(BTreeMap<FuzzCampaign, CampaignShards>, usize)> {
    let (mut campaigns, mut unfinished) = (BTreeMap::<_, CampaignShards>::new(), 0);
    for path in paths {
        let name = path.display();
        let Some(summary) = ShardSummary::read(path)? else {
            outln!("{name}: the shard did not finish");
            unfinished += 1;
            continue;
        };
        let (shards, shard) =
            (campaigns.entry(summary.campaign.clone()).or_default(), summary.shard);
        let count = shards.values().next().map_or(shard.count, |other| other.shard.count);
        ensure!(count == shard.count, "{name} is one of {} shards, not of {count}", shard.count);
        if shards.insert(shard.index, summary).is_some() {
            bail!("{name}: shard {} is given twice", String::from(shard));
        }
    }
    Ok((campaigns, unfinished))
}

/// Prints one report for the summaries in `paths`, and returns the exit code. The result is
/// inconclusive if a shard is missing.
pub fn merge(paths: &[PathBuf], results: &mut RunResults<'_>) -> u8 {
    let (campaigns, unfinished) = match read_campaigns(paths) {
        Ok(read) => read,
        Err(error) => return usage(&format!("{error:#}")),
    };
    let codes: Vec<u8> = campaigns.iter().map(|(it, shards)| report(it, shards, results)).collect();
    if unfinished > 0 {
        let why = TestOutcome::Broken(format!("shards that did not finish: {unfinished}"));
        results.add(CaseSubject::Seeds("unfinished shards"), Duration::ZERO, why);
    }
    if codes.contains(&VIOLATED) {
        VIOLATED
    } else if codes.contains(&INCONCLUSIVE) || unfinished > 0 {
        INCONCLUSIVE
    } else {
        0
    }
}

fn report(campaign: &FuzzCampaign, shards: &CampaignShards, results: &mut RunResults<'_>) -> u8 {
    let sum = |of: fn(&ShardSummary) -> u64| shards.values().map(of).fold(0, u64::saturating_add);
    let (done, failed, simulated_s) = (sum(|s| s.done), sum(|s| s.failed), sum(|s| s.simulated_s));
    let FuzzCampaign { version, engine, plans, first_seed, .. } = campaign;
    let name = format!("{plans}, engine {engine}");
    let count = shards.values().next().map_or(0, |summary| summary.shard.count);
    // Only `fuzz` counts the simulated time.
    let time = if simulated_s > 0 { format!(", {simulated_s} simulated s") } else { String::new() };
    let head = format!(
        "{name}, version {version}, from seed {first_seed}: {} of {count} shards, {done} seeds, \
         {failed} failed{time}",
        shards.len()
    );
    outln!("{}", terminal::line(&head));
    for FailedSeed { seed, property, text, repeat } in shards.values().flat_map(|s| &s.failures) {
        outln!("{}", terminal::lines(&format!("  seed {seed}: {property}: {text}\n    {repeat}")));
        let outcome = TestOutcome::Failed(format!("{property}: {text}\nRepeat it: {repeat}"));
        results.add(CaseSubject::Seeds(&format!("{name}, seed {seed}")), Duration::ZERO, outcome);
    }
    let missing = (1..=count).filter(|index| !shards.contains_key(index));
    let missing = missing.map(|index| index.to_string()).collect::<Vec<_>>().join(", ");
    let gap = (!missing.is_empty()).then(|| format!("missing shards: {missing}"));
    let gap = gap.or_else(|| (done == 0).then(|| "no seed has finished".to_owned()));
    if let Some(gap) = &gap {
        outln!("  {gap}");
    }
    let (outcome, code) = match (failed, gap) {
        (0, None) => (TestOutcome::Passed, 0),
        (0, Some(gap)) => (TestOutcome::Broken(gap), INCONCLUSIVE),
        _ => (TestOutcome::Failed(format!("{failed} of {done} seeds failed")), VIOLATED),
    };
    results.add(CaseSubject::Seeds(&name), Duration::from_millis(sum(|s| s.took_ms)), outcome);
    code
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_shards_together_run_every_seed_once(count in 1..20_u32, total in 0..100_u64) {
            let shards = (1..=count).map(|index| FuzzShard { index, count });
            let mut seeds: Vec<u64> = shards.flat_map(|shard| shard.seeds(7, total)).collect();
            seeds.sort_unstable();
            prop_assert_eq!(seeds, (7..7 + total).collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_shard_outside_its_campaign_is_refused() {
        for text in ["0/4", "5/4", "1/0", "1", "1/10001", "-1/2"] {
            assert!(text.parse::<FuzzShard>().is_err(), "{text}");
        }
    }
}
