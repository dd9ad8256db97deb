//! Parses a TOML scenario file into a [`RunPlan`], and exports plans as scenario files.
//!
//! The format is documented in scenarios/README.md. Unknown keys are errors, and every error names
//! the file, the line and the column.

use std::{
    ops::{Range, RangeInclusive},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context;
use havre_core::config::{
    module::BarrierAcknowledgement,
    text::{TEXT_BYTES_MAX, decode},
};
use havre_runtime::system::plain;
use serde::Deserialize;
use toml::Spanned;

use crate::{
    direct,
    expect::Property,
    net::{HOSTS, HostId, NEW_MACHINES_MAX, NODES_MAX},
    plan::{
        ClusterSetup, Expectations, FarmSetup, FurtherModule, PlanAction, Policy, PreferredHost,
        RunPlan, Start,
    },
    syntax::SyntaxError,
};

mod checks;
mod expansion;
mod frame;
mod names;
mod step;
mod text;

pub use frame::{ends_of, farm_steps, first_steps, pair_steps};
pub(crate) use frame::{finish_steps, first_steps_for};
pub use step::parse_span;
pub(crate) use text::action_text;
pub use text::{command_word, export, step_text};

/// The version of the scenario file format.
const FORMAT: u64 = 1;
/// The number of runs of a scenario that does not specify a number.
const RUNS_DEFAULT: u32 = 20;
/// The largest number of runs that a file may ask for.
const RUNS_MAX: u64 = 1_000_000;
/// The largest number of blocks that the client may use.
const BLOCKS_MAX: u64 = 1 << 16;

/// A parsed and validated scenario file.
#[derive(Debug, Clone, PartialEq)]
pub struct Scenario {
    /// The setup, the steps and the expectations.
    pub plan: RunPlan,
    pub about: String,
    /// The number of runs. All have the same steps, but different random delays and losses.
    pub runs: u32,
    /// The line of the first `healed` condition. It is stored here because the step that checks
    /// these conditions is generated, and so has no line.
    pub healed_line: Option<usize>,
}

/// An error in a scenario file, with its position.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{file}:{line}:{column}: {message}")]
pub struct ScenarioError {
    file: String,
    line: usize,
    column: usize,
    message: String,
}

impl ScenarioError {
    pub const fn line(&self) -> usize {
        self.line
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFile {
    format: Spanned<u64>,
    name: String,
    #[serde(default)]
    about: String,
    #[serde(default)]
    start: Option<Spanned<String>>,
    timeline: Vec<Spanned<toml::Table>>,
    #[serde(default)]
    groups: expansion::RawGroups,
    #[serde(default)]
    module: RawModule,
    #[serde(default)]
    #[serde(rename = "guard")]
    restart_limit: checks::RawRestartLimit,
    #[serde(default)]
    rules: checks::RawRules,
    #[serde(default)]
    check: Vec<checks::RawCheck>,
    #[serde(default)]
    nodes: RawNodes,
    #[serde(default)]
    links: RawLinks,
    #[serde(default)]
    disk: RawDisk,
    #[serde(default)]
    load: RawLoad,
    farm: Option<RawFarm>,
    #[serde(default)]
    expect: RawExpect,
    #[serde(default)]
    sim: RawSim,
    #[serde(default)]
    origin: Option<toml::Table>,
}

type SpannedText = Option<Spanned<String>>;
type SpannedNumber = Option<Spanned<u64>>;
type SpannedPair = Option<Spanned<[String; 2]>>;

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct RawModule {
    count: SpannedNumber,
    policy: SpannedText,
    contract: SpannedText,
    timeout: SpannedText,
    pulse: SpannedText,
    product_limits: Option<bool>,
    unattended: Option<bool>,
    replicated: Option<bool>,
    failover: Option<bool>,
    default_primary: SpannedText,
    scripts: SpannedPair,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct RawNodes {
    new_machines: SpannedNumber,
    a: Option<RawNode>,
    b: Option<RawNode>,
    w: Option<RawNode>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawNode {
    drift_ppm: i32,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct RawLinks {
    nets: Option<Spanned<u8>>,
    delay: SpannedPair,
    loss: Option<Spanned<f64>>,
    duplicate: Option<Spanned<f64>>,
    reorder: Option<Spanned<f64>>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct RawDisk {
    read: SpannedPair,
    write: SpannedPair,
    flush: SpannedPair,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct RawLoad {
    files: SpannedText,
    every: SpannedText,
    blocks: SpannedNumber,
    region: SpannedNumber,
    writes: SpannedNumber,
    reads: Option<Spanned<f64>>,
    hot: SpannedNumber,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFarm {
    nodes: Spanned<u8>,
    leader_pulses: Option<u32>,
    clients: SpannedText,
    #[serde(default)]
    powers: Vec<u32>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct RawExpect {
    always: Option<Vec<Spanned<String>>>,
    #[serde(default)]
    violated: Vec<Spanned<String>>,
    #[serde(default)]
    healed: Vec<Spanned<String>>,
    healed_within: SpannedText,
    #[serde(default)]
    sometimes: Vec<Spanned<String>>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct RawSim {
    runs: SpannedNumber,
}

/// Appends `path` to `into`, or all scenario files below `path` if it is a directory.
///
/// # Errors
/// Fails if a directory cannot be read.
pub fn files_below(path: &Path, into: &mut Vec<PathBuf>) -> std::io::Result<()> {
    if !path.is_dir() {
        into.push(path.to_owned());
        return Ok(());
    }
    let mut entries: Vec<PathBuf> =
        std::fs::read_dir(path)?.map(|entry| entry.map(|e| e.path())).collect::<Result<_, _>>()?;
    entries.sort();
    for entry in entries {
        // A module's `try.toml` describes the cases of `havre lab try`.
        let is_scenario =
            entry.extension().is_some_and(|e| e == "toml") && !entry.ends_with("try/try.toml");
        if entry.is_dir() || is_scenario {
            files_below(&entry, into)?;
        }
    }
    Ok(())
}

/// Reads the text of a scenario file, in whichever encoding an editor saved it.
///
/// # Errors
/// Fails if the file cannot be read or is not text. The error gives the position and the remedy.
pub fn read(path: &Path) -> std::io::Result<String> {
    let text = decode(path, plain::read_whole(path, TEXT_BYTES_MAX >> 20)?);
    let text = text.map_err(std::io::Error::other)?;
    Ok(text.strip_prefix('\u{feff}').map_or(text.clone(), str::to_owned))
}

/// Reads and validates a scenario file.
///
/// # Errors
/// Fails if the file cannot be read, or with a [`ScenarioError`] if it is invalid.
pub fn load(path: &Path) -> anyhow::Result<Scenario> {
    let name = path.display().to_string();
    let source = read(path).with_context(|| name.clone())?;
    Ok(Scenario::parse(&name, &source)?)
}

/// The byte range of a mistake in the file, and the error message.
type SpannedError = (Range<usize>, String);

/// The shortest heartbeat timeout. With a shorter timeout, the simulated nodes would do nothing but
/// handle heartbeats.
pub(crate) const TIMEOUT_MIN: Duration = Duration::from_millis(10);
const PULSE_MIN: Duration = Duration::from_millis(1);

/// Checks that a fraction is between 0 and 1, and converts it to parts per million.
fn share(share: f64) -> Result<u32, SyntaxError> {
    if (0.0..=1.0).contains(&share) {
        return Ok((share * 1e6).round() as u32);
    }
    Err(SyntaxError::Invalid(format!(
        "{share} is not a fraction: write a number from 0 to 1, such as 0.3 for 30 %"
    )))
}

fn share_of(given: &Option<Spanned<f64>>) -> Result<u32, SpannedError> {
    let Some(given) = given else { return Ok(0) };
    share(*given.get_ref()).map_err(|message| (given.span(), message.to_string()))
}

fn parsed<T: std::str::FromStr<Err = SyntaxError>>(
    text: &Spanned<String>,
) -> Result<T, SpannedError> {
    text.get_ref().parse().map_err(|message: SyntaxError| (text.span(), message.to_string()))
}

fn span_of(text: &Spanned<String>) -> Result<Duration, SpannedError> {
    parse_span(text.get_ref()).map_err(|message| (text.span(), message.to_string()))
}

fn pair_us(pair: &Spanned<[String; 2]>) -> Result<(u64, u64), SpannedError> {
    step::range_us(pair.get_ref()).map_err(|error| (pair.span(), error.to_string()))
}

/// Returns the number that the file gives, after checking that it is in `range`.
fn number_in(
    range: RangeInclusive<u64>,
    given: &SpannedNumber,
) -> Result<Option<u64>, SpannedError> {
    match given {
        Some(given) if !range.contains(given.get_ref()) => {
            Err((given.span(), format!("write a number from {} to {}", range.start(), range.end())))
        }
        _ => Ok(given.as_ref().map(|given| *given.get_ref())),
    }
}

impl Scenario {
    /// Parses the scenario text `source`. `file` is the name that errors show.
    pub fn parse(file: &str, source: &str) -> Result<Self, ScenarioError> {
        let located = |span: Range<usize>, message: String| {
            let before = &source[..span.start.min(source.len())];
            let line = before.matches('\n').count() + 1;
            let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
            ScenarioError { file: file.into(), line, column, message }
        };
        let raw: RawFile = toml::from_str(source)
            .map_err(|error| located(error.span().unwrap_or(0..0), error.message().to_owned()))?;
        let line_ends: Vec<usize> = source.match_indices('\n').map(|(at, _)| at).collect();
        let line_of = |at: usize| line_ends.partition_point(|end| *end < at) + 1;
        raw.into_scenario(&line_of).map_err(|(span, message)| located(span, message))
    }
}

impl RawFile {
    fn into_scenario(self, line_of: &dyn Fn(usize) -> usize) -> Result<Scenario, SpannedError> {
        if *self.format.get_ref() != FORMAT {
            return Err((self.format.span(), format!("`format` must be {FORMAT}")));
        }
        let setup = self.setup()?;
        let (mut steps, checkers) = (frame::first_steps_for(&setup), direct::checkers(&setup));
        let (formed, groups) = (steps.len(), expansion::HostGroups::read(&self.groups)?);
        let mut places = Vec::new();
        for raw in &self.timeline {
            let located = |error: SyntaxError| (raw.span(), error.to_string());
            let room = expansion::STEPS_MAX - places.len();
            for keys in expansion::steps_of(raw.get_ref(), room).map_err(located)? {
                let step = step::read(keys, line_of(raw.span().start), &|it| groups.resolve(it));
                let step =
                    step.and_then(|it| checks::has_subject(&it.action, &checkers).map(|()| it));
                let step = step.map_err(located)?;
                names::check_action(&step.action, &setup).map_err(located)?;
                steps.push(step);
                places.push(raw.span());
            }
        }
        if let Some(index) = frame::first_step_too_late(&steps) {
            let place = places.get(index.saturating_sub(formed)).cloned().unwrap_or(0..0);
            return Err((place, "the timeline is longer than the limit of 48 hours".into()));
        }
        let expect = self.expectations(&groups)?;
        for (condition, raw) in expect.healed.iter().zip(&self.expect.healed) {
            names::check_condition(*condition, &setup)
                .map_err(|it| (raw.span(), it.to_string()))?;
        }
        // The check of `healed` begins where the file ends its timeline.
        let end = steps.pop_if(|it| it.action == PlanAction::End && !expect.healed.is_empty());
        let first_added = steps.len();
        frame::finish_steps(&mut steps, &expect);
        if let Some((end, calm)) = end.zip(steps.get_mut(first_added)) {
            calm.when = end.when;
        }
        let plan = RunPlan {
            name: self.name,
            setup,
            ends: ends_of(&steps),
            steps,
            expect,
            every_fault_must_hit: true,
        };
        Ok(Scenario {
            plan,
            about: self.about,
            runs: number_in(1..=RUNS_MAX, &self.sim.runs)?.map_or(RUNS_DEFAULT, |runs| runs as u32),
            healed_line: self.expect.healed.first().map(|first| line_of(first.span().start)),
        })
    }

    fn setup(&self) -> Result<ClusterSetup, SpannedError> {
        let mut setup = ClusterSetup::default();
        self.module.fill(&mut setup)?;
        setup.restart_limit = self.restart_limit.read()?;
        setup.checks = checks::read(&self.check, &self.rules)?;
        checks::watch_known_modules(&self.check, &setup)?;
        if let Some(farm) = &self.farm {
            setup.farm = Some(farm.setup()?);
            setup.start = Start::Farm;
            let count = self.module.count.as_ref().map(Spanned::span);
            if let Some(span) = count.or(self.load.files.as_ref().map(Spanned::span)) {
                return Err((span, "this key is only for mirrors".into()));
            }
        }
        if let Some(start) = &self.start {
            setup.start = match start.get_ref().as_str() {
                "pair" if setup.farm.is_none() => Start::Pair,
                "farm" if setup.farm.is_some() => Start::Farm,
                "blank" => Start::Blank,
                _ => {
                    return Err((start.span(), "`start` must be `pair`, `farm` or `blank`".into()));
                }
            };
        }
        let nodes = [&self.nodes.a, &self.nodes.b, &self.nodes.w];
        for (host, node) in nodes.into_iter().enumerate() {
            setup.drift_ppm[host] = node.as_ref().map_or(0, |node| node.drift_ppm);
        }
        if let Some(nets) = &self.links.nets {
            if !(1..=2).contains(nets.get_ref()) {
                return Err((nets.span(), "`nets` must be 1 or 2".into()));
            }
            setup.nets = *nets.get_ref();
        }
        if let Some(delay) = &self.links.delay {
            setup.weather.delay_us = pair_us(delay)?;
        }
        setup.weather.loss_ppm = share_of(&self.links.loss)?;
        setup.weather.duplicate_ppm = share_of(&self.links.duplicate)?;
        setup.weather.reorder_ppm = share_of(&self.links.reorder)?;
        for (raw, place) in [
            (&self.disk.read, &mut setup.disk.read_us),
            (&self.disk.write, &mut setup.disk.write_us),
            (&self.disk.flush, &mut setup.disk.flush_us),
        ] {
            if let Some(raw) = raw {
                *place = pair_us(raw)?;
            }
        }
        self.load.fill(&mut setup)?;
        let new_machines = &self.nodes.new_machines;
        setup.new_machines =
            number_in(0..=NEW_MACHINES_MAX.into(), new_machines)?.map(|it| it as u8);
        if let Some(key) = new_machines
            && (setup.farm.is_some() || setup.files.is_some())
        {
            return Err((key.span(), "this key is only for mirrors without `files`".into()));
        }
        Ok(setup)
    }

    fn expectations(&self, groups: &expansion::HostGroups) -> Result<Expectations, SpannedError> {
        let raw = &self.expect;
        let resolved = |it: &Spanned<String>| Spanned::new(it.span(), groups.resolve(it.get_ref()));
        let violated: Vec<Property> = raw.violated.iter().map(parsed).collect::<Result<_, _>>()?;
        let always: Vec<_> = match &raw.always {
            Some(always) => always.iter().map(parsed).collect::<Result<_, _>>()?,
            None => Property::ALL.into_iter().filter(|p| !violated.contains(p)).collect(),
        };
        // An exported file lists every property that was not switched off.
        let is_listed = raw.always.is_some() && self.origin.is_none();
        Ok(Expectations {
            listed: if is_listed { always.clone() } else { Vec::new() },
            always,
            violated,
            healed: raw
                .healed
                .iter()
                .map(resolved)
                .map(|it| parsed(&it))
                .collect::<Result<_, _>>()?,
            healed_within: match &raw.healed_within {
                Some(text) => span_of(text)?,
                None => Duration::from_secs(30),
            },
            sometimes: raw.sometimes.iter().map(parsed).collect::<Result<_, _>>()?,
        })
    }
}

impl RawModule {
    fn fill(&self, setup: &mut ClusterSetup) -> Result<(), SpannedError> {
        if let Some(policy) = &self.policy {
            setup.policy = match policy.get_ref().as_str() {
                "none" => Policy::None,
                "ping" => Policy::Ping,
                "lease" => Policy::Lease,
                _ => {
                    return Err((policy.span(), "policy must be lease, ping or none".into()));
                }
            };
        }
        if let Some(contract) = &self.contract {
            setup.contract = match contract.get_ref().as_str() {
                "durable" => BarrierAcknowledgement::Durable,
                "received" => BarrierAcknowledgement::Received,
                _ => {
                    return Err((contract.span(), "contract must be durable or received".into()));
                }
            };
        }
        if let Some(timeout) = &self.timeout {
            setup.timeout = span_of(timeout)?;
            setup.pulse = setup.timeout / 4;
            if setup.timeout < TIMEOUT_MIN {
                return Err((timeout.span(), "the timeout must be at least 10ms".into()));
            }
        }
        if let Some(pulse) = &self.pulse {
            setup.pulse = span_of(pulse)?;
            if !(PULSE_MIN..=setup.timeout).contains(&setup.pulse) {
                return Err((pulse.span(), "the pulse must be between 1ms and the timeout".into()));
            }
        }
        let count = number_in(1..=FurtherModule::NUMBER_MAX.into(), &self.count)?;
        setup.modules = count.map_or(1, |count| count as u8);
        setup.product_limits = self.product_limits.unwrap_or(false);
        setup.unattended = self.unattended.unwrap_or(false);
        setup.replicated = self.replicated.unwrap_or(true);
        setup.failover = self.failover.unwrap_or(true);
        if let Some(preferred) = &self.default_primary {
            setup.preferred = match preferred.get_ref().as_str() {
                "alone" => PreferredHost::Alone,
                "a" => PreferredHost::Node(HostId::A),
                "b" => PreferredHost::Node(HostId::B),
                "last" => PreferredHost::Last,
                _ => {
                    let message = "`default_primary` must be `alone`, `a`, `b` or `last`";
                    return Err((preferred.span(), message.into()));
                }
            };
        }
        if let Some(scripts) = &self.scripts {
            setup.script_us = pair_us(scripts)?;
        }
        Ok(())
    }
}

impl RawFarm {
    fn setup(&self) -> Result<FarmSetup, SpannedError> {
        let nodes = *self.nodes.get_ref();
        if !(2..=NODES_MAX).contains(&nodes) {
            return Err((self.nodes.span(), format!("a farm must have 2 to {NODES_MAX} nodes")));
        }
        let default = FarmSetup::default();
        Ok(FarmSetup {
            nodes,
            leader_pulses: self.leader_pulses.unwrap_or(default.leader_pulses).max(2),
            clients_every: match &self.clients {
                Some(text) => span_of(text)?,
                None => default.clients_every,
            },
            powers: self.powers.clone(),
        })
    }
}

impl RawLoad {
    fn fill(&self, setup: &mut ClusterSetup) -> Result<(), SpannedError> {
        setup.files = self.files.as_ref().map(parsed).transpose()?;
        let load = &mut setup.load;
        if let Some(every) = &self.every {
            load.every = span_of(every)?;
            if load.every.is_zero() {
                let remedy = "to stop the client, use the step `load = \"off\"`";
                return Err((every.span(), format!("`every` must not be 0; {remedy}")));
            }
        }
        load.blocks = number_in(1..=BLOCKS_MAX, &self.blocks)?.unwrap_or(load.blocks);
        let region = number_in(1..=BLOCKS_MAX, &self.region)?;
        load.region_blocks = region.unwrap_or(load.region_blocks).min(load.blocks);
        load.writes_max = number_in(1..=BLOCKS_MAX, &self.writes)?.unwrap_or(load.writes_max);
        if self.reads.is_some() {
            load.reads_ppm = share_of(&self.reads)?;
        }
        load.hot_blocks = number_in(0..=BLOCKS_MAX, &self.hot)?.unwrap_or(load.hot_blocks);
        // Round up to whole regions, so that every block can be marked as dirty.
        load.blocks = load.blocks.next_multiple_of(load.region_blocks);
        Ok(())
    }
}

/// If this number changes, update the list of hosts in scenarios/README.md.
const _: () = assert!(HOSTS == 5, "the README lists the hosts");

#[cfg(test)]
mod tests;
