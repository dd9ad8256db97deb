//! How long the clients of a node wait when everything on it is killed and its cable cut, and
//! where that time goes.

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
/// Clients, each with a connection on which it asks four times per second.
const CLIENTS: usize = 300;
const LIMIT: Duration = Duration::from_secs(30);

/// Milliseconds from the death of a node to the stages of the recovery.
struct RecoveryTimes {
    /// Until the first, and until the last, of the other nodes declared it lost.
    noticed: [f64; 2],
    /// Until the other nodes owned all its buckets.
    shared: f64,
    /// Until the first, and until the last, of its clients was answered again.
    served: [f64; 2],
}

/// Milliseconds since midnight of a log's time stamp.
fn clock(stamp: &str) -> Option<f64> {
    let (_, clock) = stamp.split_once(' ')?;
    let add = |sum: f64, part: &str| Some(sum * 60.0 + part.parse::<f64>().ok()?);
    Some(clock.split(':').try_fold(0.0, add)? * 1e3)
}

/// Milliseconds from `since` until this node logged that a link to another one fell silent.
fn noticed(farm: &LaboratoryFarm, node: usize, since: &str) -> Result<f64> {
    let entries = log::read(&farm.cluster.state_dir(node), MODULE, 1_000, true)?;
    let silent = entries.iter().find(|entry| {
        let event = entry.event.as_ref().map(|event| &event.kind);
        entry.time.as_str() > since
            && matches!(event, Some(EventKind::LinkChanged { up: false, .. }))
    });
    let at = silent.and_then(|entry| clock(&entry.time));
    Ok(at.context("nothing noted")? - clock(since).context("a time")?)
}

fn wait_connected(crowd: &Crowd) -> Result<()> {
    let begun = Instant::now();
    while crowd.standing() < CLIENTS as u64 {
        ensure!(begun.elapsed() < LIMIT, "{} clients are connected", crowd.standing());
        thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

/// Kills one node, the leader if `leads`, measures the recovery and brings the node back.
fn die(farm: &mut LaboratoryFarm, leads: bool, clients: &[IpAddr]) -> Result<RecoveryTimes> {
    let crowd = farm.crowd(CrowdSpec::of(clients, CLIENTS))?;
    wait_connected(&crowd)?;
    let leader = farm.leader(0).context("somebody leads")?;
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
        noticed: ends(&noticed),
        shared: shared.as_secs_f64() * 1e3,
        served: ends(&served),
    })
}

/// The least and the greatest.
fn ends(figures: &[f64]) -> [f64; 2] {
    let of = |better: fn(f64, f64) -> f64| figures.iter().copied().fold(f64::NAN, better);
    [of(f64::min), of(f64::max)]
}

/// Measures and prints.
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
            let times = (0..rounds).map(|_| die(&mut farm, leads, &clients));
            let times = times.collect::<Result<Vec<_>>>()?;
            let row = |figure: fn(&RecoveryTimes) -> f64| {
                let figures: Vec<f64> = times.iter().map(figure).collect();
                let longest = ends(&figures)[1];
                format!("{:.0} (most {longest:.0})", median(figures))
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
