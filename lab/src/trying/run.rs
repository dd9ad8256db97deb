//! Runs one test case, from booting its servers to saving their logs. A case stops at its first
//! failure, because later steps would only show the consequences of that failure.

use std::{
    fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::Result;
use clap::ValueEnum;
use havre_core::rng::Rng;
use havre_runtime::outln;
use havre_sim::{plan::RunPlan, results::TestOutcome};

use super::{
    TryArguments,
    description::ClientKind,
    faults::{self, StandardFault},
    fitting::FittedModule,
    scripted,
    site::{MACHINES, MACHINES_AND_CLIENT, NODES, TriedSite},
    table::{TriedCase, TriedStep},
};
use crate::machines::directory::LaboratoryDirectory;

const START: &str = "start";
/// The report of a failure includes this many lines from each node's log.
const LOG_LINES: usize = 60;

pub(super) fn case(
    module: &FittedModule,
    scenarios: &[RunPlan],
    program: &Path,
    arguments: &TryArguments,
) -> TriedCase {
    let mut case = TriedCase::begin(module);
    let missing = module.case.missing(&module.servers.root);
    if !missing.is_empty() {
        let why = format!("needs {}", missing.join(", "));
        case.add(TriedStep::unplayed(START, TestOutcome::Skipped(why)));
    } else if let Some(why) = scenarios.iter().find_map(|plan| scripted::obstacle(plan, module)) {
        case.add(TriedStep::unplayed(START, TestOutcome::Skipped(why)));
    } else if let Err(error) = on_servers(&mut case, module, scenarios, program, arguments) {
        case.add(TriedStep::unplayed("laboratory", TestOutcome::Broken(format!("{error:#}"))));
    }
    outln!();
    case
}

fn on_servers(
    case: &mut TriedCase,
    module: &FittedModule,
    scenarios: &[RunPlan],
    program: &Path,
    arguments: &TryArguments,
) -> Result<()> {
    let directory = LaboratoryDirectory::create("try", false)?.with_sweeper()?;
    let machines: &[&str] = if scenarios.is_empty() { &MACHINES } else { &MACHINES_AND_CLIENT };
    let mut site = TriedSite::boot(directory.path(), program, machines, module, arguments.verbose)?;
    case.add(TriedStep { gap: None, ..step(&mut site, START.to_owned(), TriedSite::install) });
    case.version = site.version();
    if scenarios.is_empty() {
        for fault in sequence(&site, arguments) {
            play(case, &mut site, fault, arguments.max_gap);
        }
    }
    for plan in scenarios {
        if !case.has_failed() {
            let played = step(&mut site, plan.name.clone(), |site| scripted::play(site, plan));
            case.add(played.limited_to(arguments.max_gap));
        }
    }
    if !case.has_failed() && !module.servers.data.is_empty() {
        let verify =
            step(&mut site, "verify the copies".to_owned(), |site| site.havre(0, "verify"));
        case.add(TriedStep { gap: None, ..verify });
    }
    if let Some(folder) = &arguments.logs {
        keep_logs(case, &mut site, &folder.join(&module.case.name))?;
    } else if case.has_failed() {
        keep_logs(case, &mut site, &LaboratoryDirectory::create("logs", true)?.keep())?;
    }
    if let Some(script) = &arguments.shell {
        let doors = site.servers.doors();
        outln!(
            "  the servers are up. To run a command on node1, use {}/node1 COMMAND (likewise \
            for node2 and witness)",
            doors.display()
        );
        let path = std::env::var_os("PATH").unwrap_or_default();
        let path = std::env::join_paths([doors].into_iter().chain(std::env::split_paths(&path)))?;
        let status = Command::new("sh").args(["-c", script]).env("PATH", path).status()?;
        if !status.success() {
            case.add(TriedStep::unplayed("--shell", TestOutcome::Failed(status.to_string())));
        }
    }
    Ok(())
}

/// Returns the faults to inject, in order.
fn sequence(site: &TriedSite<'_>, arguments: &TryArguments) -> Vec<StandardFault> {
    let all = StandardFault::value_variants();
    let chosen = if arguments.faults.is_empty() { all } else { &arguments.faults };
    let applies = |it: &&StandardFault| !it.steps().is_empty() && it.reason_to_skip(site).is_none();
    let (possible, mut rng) =
        (Vec::from_iter(chosen.iter().filter(applies)), Rng::new(arguments.seed));
    match arguments.random.filter(|_| !possible.is_empty()) {
        Some(count) => {
            (0..count).map(|_| *possible[rng.below(possible.len() as u64) as usize]).collect()
        }
        None => chosen.to_vec(),
    }
}

fn play(
    case: &mut TriedCase,
    site: &mut TriedSite<'_>,
    fault: StandardFault,
    max_gap: Option<Duration>,
) {
    let after_failure = case.has_failed().then(|| "an earlier step failed".to_owned());
    if let Some(why) = after_failure.or_else(|| fault.reason_to_skip(site)) {
        for (name, _) in fault.steps() {
            case.add(TriedStep::unplayed(name, TestOutcome::Skipped(why.clone())));
        }
        return;
    }
    let victims = faults::victims(site, fault);
    for &node in &victims {
        for (name, act) in fault.steps() {
            let place = (victims.len() > 1).then(|| format!(", {}", MACHINES[node]));
            let name = format!("{name}{}", place.unwrap_or_default());
            let step = TriedStep { fault, ..step(site, name, |site| act(site, node)) };
            case.add(step.limited_to(max_gap));
            if case.has_failed() {
                return;
            }
        }
    }
}

/// Performs one step on the servers, then reads all data back.
fn step<'m>(
    site: &mut TriedSite<'m>,
    name: String,
    act: impl FnOnce(&mut TriedSite<'m>) -> Result<()>,
) -> TriedStep {
    site.log_progress(&name);
    let (begun, before) = (Instant::now(), site.record().calls.acknowledged.len());
    let (mut gap, mut lost) = (None::<Duration>, None);
    let result = act(site).and_then(|()| {
        gap = Some(site.record().calls.longest_gap(begun));
        if site.module.client == ClientKind::Ask {
            return Ok(());
        }
        let read_back = site.read_back()?;
        lost = Some(read_back.lost.len());
        read_back.judge()
    });
    TriedStep {
        name,
        fault: StandardFault::None,
        outcome: match result {
            Ok(()) => TestOutcome::Passed,
            Err(error) if error.is::<scripted::Inconclusive>() => {
                TestOutcome::Skipped(error.to_string())
            }
            Err(error) => TestOutcome::Failed(format!("{error:#}")),
        },
        took: begun.elapsed(),
        served: site.record().calls.acknowledged.len() - before,
        remarks: std::mem::take(&mut site.remarks),
        gap,
        lost,
    }
}

fn keep_logs(case: &mut TriedCase, site: &mut TriedSite<'_>, folder: &Path) -> Result<()> {
    fs::create_dir_all(folder)?;
    let log = format!("havre log -m {} -A", site.module.name);
    for node in NODES.into_iter().filter(|node| site.servers.group(*node).is_some()) {
        let output_on_node =
            |command| site.servers.shell(node, command).unwrap_or_else(|e| format!("{e:#}"));
        let (name, log) = (MACHINES[node], output_on_node(&log));
        fs::write(folder.join(format!("{name}-module.log")), &log)?;
        fs::write(
            folder.join(format!("{name}-system.log")),
            output_on_node("journalctl -o short-precise"),
        )?;
        let last = log.lines().skip(log.lines().count().saturating_sub(LOG_LINES));
        case.log.extend(last.map(|line| format!("{name} {line}\n")));
    }
    outln!("  logs of the servers: {}", folder.display());
    Ok(())
}
