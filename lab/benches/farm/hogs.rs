//! Checks whether a farm wrongly declares live nodes lost while all CPUs are fully loaded. The farm
//! uses the shortest sensible heartbeat timeout.

use std::{path::Path, thread, time::Duration};

use anyhow::{Result, ensure};
use havre_core::event::EventKind;
use havre_lab::machines::{
    farm::{FarmSpec, LaboratoryFarm, MODULE, WebServer},
    hogs,
};
use havre_runtime::events::log;

const NODES: usize = 3;
const WATCHED: Duration = Duration::from_secs(60);
/// A limit for reading a log. It is so high that every entry is read.
const ALL: usize = 1_000_000;

/// Counts two kinds of event in the logs of all nodes: membership changes, and heartbeat links that
/// went down.
fn changes(farm: &LaboratoryFarm) -> Result<[usize; 2]> {
    let mut counts = [0; 2];
    for node in 0..NODES {
        let entries = log::read(&farm.cluster.state_dir(node), MODULE, ALL, true)?;
        for event in entries.into_iter().filter_map(|entry| entry.event) {
            match event.kind {
                EventKind::FarmChanged { .. } => counts[0] += 1,
                EventKind::LinkChanged { up: false, .. } => counts[1] += 1,
                _ => {}
            }
        }
    }
    Ok(counts)
}

/// Runs the measurement and prints the result.
pub(crate) fn print(program: &Path) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let spec = FarmSpec {
        pulse: Duration::from_millis(10),
        lost_counts: (5, 20),
        ..FarmSpec::of(NODES, Some("vmac_invisible"), &WebServer::choose(program))
    };
    let mut farm = LaboratoryFarm::build(directory.path(), program, spec)?;
    farm.start_all()?;
    let cpus = thread::available_parallelism()?.get();
    let before = changes(&farm)?;
    ensure!(before[0] > 0, "the logs do not show that the nodes formed a farm");
    hogs::beside(cpus, || thread::sleep(WATCHED));
    let [members, links] = changes(&farm)?;
    println!(
        "{cpus} busy threads for {} s, {NODES} nodes, timeout {} ms: {} membership changes, \
         {} lost links",
        WATCHED.as_secs(),
        (farm.spec().pulse * farm.spec().lost_counts.0).as_millis(),
        members - before[0],
        links - before[1],
    );
    Ok(())
}
