//! Whether a farm with the shortest time-out that is sensible loses nodes that live, when every
//! processor computes without a pause.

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
/// More entries than a log holds.
const ALL: usize = 1_000_000;

/// Counts in the logs of all nodes: changes of the farm's members, and links that fell silent.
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

/// Measures and prints.
pub(crate) fn print(program: &Path) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let spec = FarmSpec {
        pulse: Duration::from_millis(10),
        lost_counts: (5, 20),
        ..FarmSpec::of(NODES, Some("vmac_invisible"), &WebServer::choose(program))
    };
    let mut farm = LaboratoryFarm::build(directory.path(), program, spec)?;
    farm.start_all()?;
    let processors = thread::available_parallelism()?.get();
    let before = changes(&farm)?;
    ensure!(before[0] > 0, "the logs do not tell that the nodes have begun to share");
    hogs::beside(processors, || thread::sleep(WATCHED));
    let [members, links] = changes(&farm)?;
    println!(
        "{processors} busy threads for {} s, {NODES} nodes, time-out {} ms: {} changes of who \
         shares, {} silent links",
        WATCHED.as_secs(),
        (farm.spec().pulse * farm.spec().lost_counts.0).as_millis(),
        members - before[0],
        links - before[1],
    );
    Ok(())
}
