//! `havre demo`: shows a failover on this machine.
//!
//! The demo builds a pair and a witness, lets a client write, kills the primary and counts the lost
//! writes. With `--farm` it builds three nodes that share a virtual IP address instead.
//!
//! Every machine runs in its own namespaces ([`crate::machines`]). Without root, the same faults
//! run in the simulator.

pub mod application;
mod console;
mod farm;
pub mod postgresql;
mod report;
mod simulated;
pub mod workload;

use std::{
    path::Path,
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use application::Application;
use havre_core::{effect::ModuleCommand, status::State};
use havre_runtime::{out, outln};
use report::{FailoverReport, FailoverRound};
use workload::{AcknowledgedRecords, Workload};

use crate::machines::{
    cluster::Cluster,
    directory::LaboratoryDirectory,
    pair::{LaboratoryPair, PairSpec},
};

/// Port of the application.
pub const PORT: u16 = 7000;
/// A node of the demo treats its peer as dead if no heartbeat arrives for this long.
const TIMEOUT: Duration = Duration::from_secs(1);
const PULSE: Duration = Duration::from_millis(100);
/// The number of records that must be acknowledged before and after each fault.
const RECORDS: u64 = 500;
/// The timeout for each step of the demo.
const LIMIT: Duration = Duration::from_secs(60);

/// Arguments of `havre demo`.
#[derive(Debug, Clone, clap::Args)]
pub struct DemoArgs {
    /// Show a farm of three nodes that share a virtual IP address, instead of a pair.
    #[arg(long)]
    pub farm: bool,
    /// Leave the cluster running, and print the address and password of its console.
    #[arg(long)]
    pub keep: bool,
    /// Run the bundled application even if PostgreSQL (nginx, with --farm) is installed.
    #[arg(long)]
    pub ledger: bool,
    /// How many times the primary (with --farm, a node) is killed.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1,
        value_parser = clap::value_parser!(u32).range(1..=1000)
    )]
    pub rounds: u32,
}

/// Runs the demo. The exit code is non-zero if an acknowledged write was lost.
///
/// # Errors
/// Fails if the cluster does not start. The error names the trace file of the affected daemon.
pub fn run(args: &DemoArgs) -> Result<ExitCode> {
    if args.farm {
        return farm::run(args);
    }
    if !rustix::process::geteuid().is_root() {
        return simulated::pair();
    }
    let application = Application::choose(args.ledger);
    let directory = LaboratoryDirectory::create("demo", false)?;
    let program = std::env::current_exe().context("cannot find the path of this program")?;
    say(&format!("the application is {}", application.name()));
    say("building two nodes and a witness in network namespaces");
    let spec = application.spec(directory.path(), &program)?;
    let mut pair = LaboratoryPair::build(directory.path(), &program, spec)?;
    application.prepare(&pair.disk(0))?;
    say("starting the daemons; node1 becomes primary, and node2 copies the data from node1");
    pair.start_all()?;
    say(&format!("the application answers at the virtual IP address {}", pair.virtual_address()));
    let report = rounds(&mut pair, &application, args.rounds)?;
    out!("{report}");
    if args.keep {
        say("the cluster keeps running. From another terminal, as root:");
        keep(&mut pair.cluster, "state", None, directory.path())?;
        start_again(&pair)?;
    }
    application.verify(&pair)?.lines().for_each(say);
    drop(pair);
    Ok(if report.lost() == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Starts the module again on both nodes if the user has stopped it, because the final checks need
/// a pair that is in sync.
fn start_again(pair: &LaboratoryPair) -> Result<()> {
    let begun = Instant::now();
    while let Err(error) = pair.wait_until_whole(TIMEOUT) {
        if begun.elapsed() > LIMIT {
            return Err(error);
        }
        for node in [0, 1] {
            // A node on which the module is already started refuses the command.
            let _ = pair.command(node, ModuleCommand::Start);
        }
    }
    Ok(())
}

fn say(text: &str) {
    outln!("demo: {text}");
}

/// Returns the specification of the demo's pair, and creates its replicated directory inside
/// `directory`. The pair runs the ledger, which is the bundled application.
///
/// # Errors
/// Fails if the directory cannot be created.
pub fn spec(directory: &Path, program: &Path) -> Result<PairSpec> {
    let data = directory.join("data");
    std::fs::create_dir(&data).with_context(|| data.display().to_string())?;
    Ok(ledger_in(&data, program))
}

/// Returns the specification of a pair that runs the ledger, with its file in the replicated
/// directory `data`.
pub fn ledger_in(data: &Path, program: &Path) -> PairSpec {
    let start = format!(
        "#!/bin/sh\n\
         # The application: appends lines durably. It goes on in the background.\n\
         {} ledger $DATA/ledger 0.0.0.0:{PORT} &\n\
         echo $! > $SAFEUSERVAR/pid\n",
        program.display()
    );
    let stop = "#!/bin/sh\n\
         [ -r $SAFEUSERVAR/pid ] || exit 0\n\
         kill $(cat $SAFEUSERVAR/pid) 2>/dev/null\n\
         rm -f $SAFEUSERVAR/pid\n"
        .to_owned();
    PairSpec {
        timeout: TIMEOUT,
        pulse: PULSE,
        variables: vec![("DATA".to_owned(), data.display().to_string())],
        excluded: None,
        replicated: Some(data.to_owned()),
        scripts: vec![("start_prim".to_owned(), start), ("stop_prim".to_owned(), stop)],
    }
}

/// Kills the primary `count` times under load, then reads all records back.
fn rounds(
    pair: &mut LaboratoryPair,
    application: &Application,
    count: u32,
) -> Result<FailoverReport> {
    let address = pair.virtual_address();
    let place = pair.cluster.lab().client_namespace()?;
    let workload = Workload::start_with(place, application.client(address));
    let mut rounds = Vec::new();
    for number in 1..=count {
        rounds.push(round(pair, &workload, number)?);
    }
    let seen = workload.stop();
    say("reading every acknowledged record back");
    let found = read_back(pair, application)?;
    for round in &mut rounds {
        round.gap = seen.longest_gap_between(round.fault_at, round.whole_at);
    }
    Ok(FailoverReport::new(&seen, &found, rounds))
}

fn round(pair: &mut LaboratoryPair, workload: &Workload, number: u32) -> Result<FailoverRound> {
    await_records(workload, "before the fault")?;
    let primary = pair.primary().context("the pair does not have exactly one primary")?;
    let name = |node: usize| format!("node{}", node + 1);
    say(&format!(
        "round {number}: {} records acknowledged; killing everything on {} and cutting its cable",
        workload.acknowledged(),
        name(primary)
    ));
    let fault_at = Instant::now();
    pair.cluster.power_off(primary)?;
    let other = 1 - primary;
    pair.wait_for(other, State::Alone, LIMIT)?;
    say(&format!("{} has taken over after {} ms", name(other), fault_at.elapsed().as_millis()));
    await_records(workload, "after the takeover")?;
    say(&format!(
        "bringing {} back: it resynchronises what changed while it was off",
        name(primary)
    ));
    pair.cluster.revive(primary)?;
    let copied = follow_resync(pair, other, primary)?;
    say(&format!("{} is up to date again", name(primary)));
    await_records(workload, "after the resynchronisation")?;
    Ok(FailoverRound { fault_at, whole_at: Instant::now(), gap: Duration::ZERO, copied })
}

fn await_records(workload: &Workload, when: &str) -> Result<()> {
    if workload.wait_for(RECORDS, LIMIT) {
        return Ok(());
    }
    bail!("the application has stopped acknowledging records {when}")
}

/// Prints the progress of a resync until the target is up to date. Returns the number of bytes that
/// were copied.
fn follow_resync(pair: &LaboratoryPair, source: usize, target: usize) -> Result<u64> {
    let begun = Instant::now();
    loop {
        let status = pair.status(target);
        if let Some(progress) = status.as_ref().and_then(|status| status.resync) {
            let percent = progress.bytes_done * 100 / progress.bytes_total.max(1);
            say(&format!("resynchronising: {percent} %, {} bytes copied", progress.bytes_copied));
        }
        if status.is_some_and(|s| s.state == State::Second && s.up_to_date) {
            pair.wait_for(source, State::Prim, LIMIT)?;
            return pair.bytes_resynchronised(target);
        }
        if begun.elapsed() > LIMIT {
            bail!(
                "the resync did not finish in time; see {}",
                pair.cluster.trace_file(target).display()
            );
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Returns every record that the application holds now.
///
/// # Errors
/// Fails if the application does not respond.
pub fn read_back(pair: &LaboratoryPair, application: &Application) -> Result<Vec<String>> {
    let connect = application.client(pair.virtual_address());
    pair.cluster
        .lab()
        .as_client(move || connect(Duration::from_secs(10))?.read())
        .context("cannot read the records back from the application")
}

/// Prints how to enter the nodes and the clients' machine. Then keeps everything running until the
/// user ends the demo. `words` holds the arguments of the `havre` command that is suggested for
/// each node.
fn keep(cluster: &mut Cluster, words: &str, clients: Option<&str>, directory: &Path) -> Result<()> {
    (0..cluster.nodes()).try_for_each(|node| say_how_to_enter(cluster, node, words))?;
    clients.iter().for_each(|line| outln!("  {line}"));
    say(&format!("files are in {}", directory.display()));
    console::offer(cluster)?;
    console::switch_power(cluster)
}

fn say_how_to_enter(cluster: &Cluster, node: usize, words: &str) -> Result<()> {
    let machine = cluster.lab().machine(node);
    let Some(first) = machine.first_process() else { return Ok(()) };
    outln!(
        "  {}: nsenter -n -m -p -t {first} {} --state-dir {} {words}",
        machine.name(),
        std::env::current_exe()?.display(),
        cluster.state_dir(node).display()
    );
    Ok(())
}
