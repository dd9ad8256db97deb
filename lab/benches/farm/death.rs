//! Measures how long the clients of a farm node wait after the node loses power, and how long each
//! stage of the recovery takes. To simulate the power loss, the benchmark kills the node's
//! processes and cuts its cable.

use std::{
    net::IpAddr,
    path::Path,
    thread,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context as _, Result, ensure};
use havre_core::event::EventKind;
use havre_lab::machines::farm::{
    FarmSpec, LaboratoryFarm, MODULE, WebServer,
    crowd::{Crowd, CrowdSpec},
};
use havre_runtime::events::{log, time::stamp};

use crate::median;

const NODES: usize = 3;
/// The number of clients. Each keeps one connection and sends four requests per second.
const CLIENTS: usize = 300;
const LIMIT: Duration = Duration::from_secs(30);

/// The times from the failure of a node to each stage of the recovery, in milliseconds.
struct RecoveryTimes {
    /// The times at which the first and the last surviving node declared the node lost.
    noticed: [f64; 2],
    /// The time at which the surviving nodes had taken over all of the failed node's buckets
    /// (groups of clients).
    shared: f64,
    /// The times at which the first and the last client of the failed node got a reply again.
    served: [f64; 2],
}

/// Converts a log timestamp to milliseconds since midnight.
fn clock(stamp: &str) -> Option<f64> {
    let (_, clock) = stamp.split_once(' ')?;
    let add = |sum: f64, part: &str| Some(sum * 60.0 + part.parse::<f64>().ok()?);
    Some(clock.split(':').try_fold(0.0, add)? * 1e3)
}

/// Returns the milliseconds from `since` until `node` logged that a heartbeat link went down.
fn noticed(farm: &LaboratoryFarm, node: usize, since: &str) -> Result<f64> {
    let entries = log::read(&farm.cluster.state_dir(node), MODULE, 1_000, true)?;
    let silent = entries.iter().find(|entry| {
        let event = entry.event.as_ref().map(|event| &event.kind);
        entry.time.as_str() > since
            && matches!(event, Some(EventKind::LinkChanged { up: false, .. }))
    });
    let at = silent.and_then(|entry| clock(&entry.time));
    Ok(at.context("the log has no entry for a lost link")? - clock(since).context("a time")?)
}

fn wait_connected(crowd: &Crowd) -> Result<()> {
    let begun = Instant::now();
    while crowd.standing() < CLIENTS as u64 {
        ensure!(begun.elapsed() < LIMIT, "{} clients are connected", crowd.standing());
        thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

/// Powers off one node, measures the recovery and boots the node again. The node is the leader if
/// `leads` is set, and a follower otherwise.
fn measure_failure(
    farm: &mut LaboratoryFarm,
    leads: bool,
    clients: &[IpAddr],
) -> Result<RecoveryTimes> {
    let crowd = farm.crowd(CrowdSpec::of(clients, CLIENTS))?;
    wait_connected(&crowd)?;
    let leader = farm.leader(0).context("the farm has no leader")?;
    let dead = if leads { leader } else { (leader + 1) % NODES };
    let live: Vec<usize> = (0..NODES).filter(|node| *node != dead).collect();
    let (fault, since) = (Instant::now(), stamp(SystemTime::now()));
    farm.cluster.power_off(dead)?;
    farm.wait_shared(&live, LIMIT)?;
    let shared = fault.elapsed();
    wait_connected(&crowd)?;
    thread::sleep(Duration::from_millis(500));
    let (seen, name) = (crowd.stop(), format!("node{}", dead + 1));
    let noticed =
        live.iter().map(|node| noticed(farm, *node, &since)).collect::<Result<Vec<_>>>()?;
    let concerned = seen.clients_of(&name, fault);
    let served = concerned.iter().filter_map(|one| seen.served_again(fault, &name, |c| c == *one));
    let served: Vec<f64> = served.map(|after| after.as_secs_f64() * 1e3).collect();
    farm.cluster.revive(dead)?;
    farm.wait_shared(&(0..NODES).collect::<Vec<_>>(), LIMIT)?;
    Ok(RecoveryTimes {
        noticed: min_and_max(&noticed),
        shared: shared.as_secs_f64() * 1e3,
        served: min_and_max(&served),
    })
}

/// Returns the minimum and the maximum.
fn min_and_max(figures: &[f64]) -> [f64; 2] {
    let of = |better: fn(f64, f64) -> f64| figures.iter().copied().fold(f64::NAN, better);
    [of(f64::min), of(f64::max)]
}

/// Runs the measurement and prints its table.
pub(crate) fn print(rounds: usize, program: &Path) -> Result<()> {
    println!("| ms after a death | noticed, first and last | shared | served, first and last |");
    println!("|---|---|---|---|");
    for interface in ["vmac_invisible", "vmac_directed"] {
        let directory = tempfile::tempdir()?;
        let spec = FarmSpec::of(NODES, Some(interface), &WebServer::choose(program));
        let mut farm = LaboratoryFarm::build(directory.path(), program, spec)?;
        farm.start_all()?;
        let clients = farm.add_clients(CLIENTS)?.into_iter().map(IpAddr::from).collect::<Vec<_>>();
        for (who, leads) in [("a follower", false), ("the leader", true)] {
            let times = (0..rounds).map(|_| measure_failure(&mut farm, leads, &clients));
            let times = times.collect::<Result<Vec<_>>>()?;
            let row = |figure: fn(&RecoveryTimes) -> f64| {
                let figures: Vec<f64> = times.iter().map(figure).collect();
                let longest = min_and_max(&figures)[1];
                format!("{:.0} (max {longest:.0})", median(figures))
            };
            println!(
                "| {who}, {interface} | {}, {} | {} | {}, {} |",
                row(|times| times.noticed[0]),
                row(|times| times.noticed[1]),
                row(|times| times.shared),
                row(|times| times.served[0]),
                row(|times| times.served[1]),
            );
        }
    }
    Ok(())
}
