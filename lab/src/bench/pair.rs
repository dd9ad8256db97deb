//! `havre bench pair`: measures how long the clients of a mirror wait during a switchover or
//! failover, whether its heartbeat timeout holds under CPU load, and what an idle pair costs.
//!
//! The part `load` runs each workload for a few seconds in the replicated directory. It reports the
//! resident memory of each daemon and of each descriptor store (the process that keeps the mounts
//! open).
//!
//! The pair consists of real daemons and a witness in namespaces.
//! The application is the ledger test server on a replicated directory.

use std::{
    ffi::OsString,
    fs, io,
    net::SocketAddr,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Parser, ValueEnum};
use havre_core::{effect::ModuleCommand, status::State};
use havre_linux::storage::descriptor_store::socket_in;
use havre_runtime::outln;

use super::{
    arguments::{release, seconds},
    machine::{self, cpu_time, status_of},
    parse,
};
use crate::{
    demo::{PORT, spec, workload::Workload},
    machines::{
        directory::LaboratoryDirectory,
        hogs,
        pair::{LaboratoryPair, PairSpec, WITNESS},
    },
};

const LIMIT: Duration = Duration::from_secs(60);
const HOGS: usize = 16;

/// The workloads of `havre bench`. Each fills different buffers of the daemon.
const LOADS: [&str; 5] = [
    "sequential 1024 KiB",
    "4 KiB write + fdatasync",
    "4 KiB random, buffered",
    "4 KiB random, O_DIRECT, depth 16",
    "create 10 000 files of 4 KiB",
];

/// Measures a mirror with a witness, on real daemons in private network namespaces.
#[derive(Debug, Parser)]
#[command(name = "havre bench pair", max_term_width = 100)]
#[command(after_help = "As root. Example:\n  \
    havre bench pair failover hogs --timeout 250 --seconds 600")]
struct PairArguments {
    /// What to measure. Default: everything.
    parts: Vec<PairPart>,
    /// The number of switchovers and of failovers.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The heartbeat timeout in milliseconds. Heartbeats are sent ten times as often.
    #[arg(long, default_value_t = 1000)]
    #[arg(value_parser = clap::value_parser!(u64).range(100..=30_000))]
    timeout: u64,
    /// How long the parts `idle` and `hogs` take.
    #[arg(long, default_value = "60", value_parser = seconds)]
    seconds: Duration,
    /// Measures the daemons of another release of havre.
    #[arg(long)]
    program: Option<PathBuf>,
    /// Keeps the directory with the daemons' traces.
    #[arg(long)]
    keep: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum PairPart {
    /// The service gap of a switchover
    Swap,
    /// The service gap of a failover
    Failover,
    /// The CPU time and memory of idle daemons
    Idle,
    /// The memory of the daemons while the application writes
    Load,
    /// Whether 16 busy threads cause a false failover
    Hogs,
}

struct Bench {
    pair: LaboratoryPair,
    address: SocketAddr,
    program: PathBuf,
    /// The replicated directory.
    data: PathBuf,
}

/// Runs the benchmark. Fails if the busy threads have caused a change of state.
pub(super) fn run(words: &[OsString]) -> Result<ExitCode> {
    let arguments: PairArguments = match parse("havre bench pair", words) {
        Ok(arguments) => arguments,
        Err(code) => return Ok(code),
    };
    ensure!(rustix::process::geteuid().is_root(), "the measurement needs root: run it with sudo");
    let directory = LaboratoryDirectory::create("pair", arguments.keep)?;
    let program = match &arguments.program {
        Some(program) => release("--program", program)?,
        None => std::env::current_exe().context("this program")?,
    };
    let timeout = Duration::from_millis(arguments.timeout);
    let spec = PairSpec { timeout, pulse: timeout / 10, ..spec(directory.path(), &program)? };
    let data = spec.replicated.clone().context("the demonstration replicates a directory")?;
    outln!("{}\ntimeout {} ms", machine::description(), arguments.timeout);
    let mut pair = LaboratoryPair::build(directory.path(), &program, spec)?;
    pair.start_all()?;
    let address = (pair.virtual_address(), PORT).into();
    let mut bench = Bench { pair, address, program, data };
    let is_wanted = |part: &&PairPart| arguments.parts.is_empty() || arguments.parts.contains(part);
    for part in PairPart::value_variants().iter().filter(is_wanted) {
        match part {
            PairPart::Swap => bench.swap(arguments.rounds),
            PairPart::Failover => bench.failover(arguments.rounds),
            PairPart::Idle => bench.idle(arguments.seconds),
            PairPart::Load => bench.load(),
            PairPart::Hogs => bench.hogs(arguments.seconds),
        }?;
    }
    Ok(ExitCode::SUCCESS)
}

impl Bench {
    fn workload(&self) -> Result<Workload> {
        let workload = Workload::start(self.pair.cluster.lab().client_namespace()?, self.address);
        if !workload.wait_for(100, LIMIT) {
            bail!("the application does not respond");
        }
        Ok(workload)
    }

    fn wait_until_in_sync(&self) -> Result<usize> {
        let begun = Instant::now();
        while begun.elapsed() < LIMIT {
            if let Some(primary) = self.pair.primary()
                && self.pair.wait_for(primary, State::Prim, Duration::from_millis(20)).is_ok()
                && self.pair.wait_for(1 - primary, State::Second, Duration::from_millis(20)).is_ok()
            {
                return Ok(primary);
            }
        }
        bail!(
            "the pair does not reach PRIM and SECOND: {:?} {:?}",
            self.pair.status(0),
            self.pair.status(1)
        )
    }

    /// Measures the service gap of planned switchovers.
    fn swap(&self, rounds: u32) -> Result<()> {
        let mut gaps = Vec::new();
        for _ in 0..rounds {
            let primary = self.wait_until_in_sync()?;
            let workload = self.workload()?;
            let begun = Instant::now();
            self.pair.command(primary, ModuleCommand::Swap)?;
            self.pair.wait_for(1 - primary, State::Prim, LIMIT)?;
            if !workload.wait_for(100, LIMIT) {
                bail!("the application does not respond after the switchover");
            }
            gaps.push(workload.stop().longest_gap(begun));
        }
        print("planned switchover, service gap", &gaps);
        Ok(())
    }

    /// Measures the service gap of failovers. Each round kills all processes on the primary and
    /// cuts its cable.
    fn failover(&mut self, rounds: u32) -> Result<()> {
        let mut gaps = Vec::new();
        for _ in 0..rounds {
            let primary = self.wait_until_in_sync()?;
            let workload = self.workload()?;
            let begun = Instant::now();
            self.pair.cluster.power_off(primary)?;
            self.pair.wait_for_one_of(1 - primary, &[State::Alone, State::Prim], LIMIT)?;
            if !workload.wait_for(100, LIMIT) {
                bail!("the application does not respond after the failover");
            }
            gaps.push(workload.stop().longest_gap(begun));
            self.pair.cluster.revive(primary)?;
        }
        self.wait_until_in_sync()?;
        print("failover, service gap", &gaps);
        Ok(())
    }

    /// Measures the CPU time and memory of each daemon while no client writes.
    fn idle(&self, time: Duration) -> Result<()> {
        self.wait_until_in_sync()?;
        // The dirty regions of the last writes are cleared only after two checkpoints, so wait that
        // long.
        std::thread::sleep(Duration::from_secs(25));
        let names = ["node1", "node2", "witness"];
        let pids = [0, 1, WITNESS].map(|node| self.pair.cluster.daemon_pid(node));
        let before = pids.map(|pid| cpu_time(pid?).ok());
        let begun = Instant::now();
        std::thread::sleep(time);
        for (index, name) in names.into_iter().enumerate() {
            let pid = pids[index].with_context(|| format!("{name} does not run"))?;
            let used = cpu_time(pid)? - before[index].context("it ran")?;
            outln!(
                "idle {name}: {:.2} % of a CPU, {:.1} MB resident",
                used.as_secs_f64() * 100.0 / begun.elapsed().as_secs_f64(),
                resident(pid, "VmRSS:")?,
            );
        }
        Ok(())
    }

    /// Measures the memory of each daemon and each descriptor store while a workload writes to the
    /// replicated directory.
    fn load(&self) -> Result<()> {
        let primary = self.wait_until_in_sync()?;
        let mut processes = Vec::new();
        for (node, role) in [(primary, "primary"), (1 - primary, "secondary")] {
            let pid = self.pair.cluster.daemon_pid(node).with_context(|| format!("no {role}"))?;
            processes.push((role.to_owned(), pid));
            if let Some(pid) = descriptor_store_of(&self.pair.cluster.state_dir(node))? {
                processes.push((format!("{role}'s descriptor store"), pid));
            }
        }
        for (index, work) in LOADS.iter().enumerate() {
            for (_, pid) in &processes {
                // Resets the peak that the kernel reports as `VmHWM` (proc(5)).
                fs::write(format!("/proc/{pid}/clear_refs"), "5")?;
            }
            let directory = self.data.join(format!("load{index}"));
            let mut command = Command::new(&self.program);
            command.args(["bench", "--seconds", "4", "--work", work]).arg(&directory);
            // The replicated directory is mounted only in the primary's mount namespace.
            let machine = self.pair.cluster.lab().machine(primary);
            machine.enter(|| fs::create_dir(&directory))?;
            let worker = machine.spawn(command.stdout(Stdio::piped()))?;
            let done = worker.wait_with_output()?;
            if !done.status.success() {
                bail!("{work}: {}", done.status);
            }
            let rate = String::from_utf8_lossy(&done.stdout).trim().parse::<f64>()?;
            outln!(
                "load: {work}, {rate:.0} per second; resident memory now and at its peak, in MB:"
            );
            for (role, pid) in &processes {
                let [now, most] = [resident(*pid, "VmRSS:")?, resident(*pid, "VmHWM:")?];
                outln!("  {role:28} {now:6.1} {most:6.1}");
            }
        }
        Ok(())
    }

    /// Checks whether fully loaded CPUs cause a failover.
    fn hogs(&self, time: Duration) -> Result<()> {
        let primary = self.wait_until_in_sync()?;
        let transitions = || [0, 1].map(|node| self.pair.status(node).map(|s| s.since));
        let before = transitions();
        let (begun, seen) = hogs::beside(HOGS, || -> Result<_> {
            let workload = self.workload()?;
            let begun = Instant::now();
            std::thread::sleep(time);
            Ok((begun, workload.stop()))
        })?;
        let same = transitions() == before && self.pair.primary() == Some(primary);
        outln!(
            "{HOGS} busy threads for {} s: {}; longest wait of a client {} ms, {} records",
            time.as_secs(),
            if same { "no transition" } else { "TRANSITIONS" },
            seen.longest_gap(begun).as_millis(),
            seen.acknowledged.len(),
        );
        ensure!(same, "the timeout is too short for this machine: --keep preserves the traces");
        Ok(())
    }
}

/// Returns the PID of a node's descriptor store, or `None` if the node has none.
fn descriptor_store_of(state_dir: &Path) -> io::Result<Option<u32>> {
    let socket = socket_in(state_dir);
    for entry in fs::read_dir("/proc")? {
        let entry = entry?;
        // A process may exit during the scan, so read errors are ignored.
        let arguments = fs::read(entry.path().join("cmdline")).unwrap_or_default();
        let arguments: Vec<&[u8]> = arguments.split(|byte| *byte == 0).collect();
        if arguments.contains(&b"holder".as_slice())
            && arguments.contains(&socket.as_os_str().as_bytes())
            && let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok())
        {
            return Ok(Some(pid));
        }
    }
    Ok(None)
}

/// Returns a memory field of `/proc/PID/status`, in MB.
fn resident(pid: u32, field: &str) -> Result<f64> {
    Ok(status_of(pid, field)? as f64 * 1.024 / 1_000.0)
}

fn print(what: &str, gaps: &[Duration]) {
    let mut gaps: Vec<u128> = gaps.iter().map(Duration::as_millis).collect();
    gaps.sort_unstable();
    let (least, most) = (gaps.first().copied(), gaps.last().copied());
    let median = gaps.get(gaps.len() / 2).copied();
    let [least, median, most] = [least, median, most].map(Option::unwrap_or_default);
    outln!("{what}: {least} / {median} / {most} ms (minimum / median / maximum of {})", gaps.len());
}
