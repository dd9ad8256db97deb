//! Measures how long the clients of a mirror pair wait during a switchover or failover, and what an
//! idle pair costs: `cargo bench --bench pair [-- swap|failover|hogs|idle|load] [ROUNDS]`.
//!
//! The part `load` runs each workload for a few seconds in the replicated directory. It reports the
//! resident memory of each daemon and of each descriptor store (the process that keeps the mounts
//! open).
//!
//! The pair consists of real daemons and a witness in namespaces, with a heartbeat timeout of 1 s.
//! The application is the ledger test server on a replicated directory. With `HAVRE_KEEP=1`, the
//! directory with the daemons' traces is not deleted.

use std::{
    fs, io,
    net::SocketAddr,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use havre_core::{effect::ModuleCommand, status::State};
use havre_lab::{
    demo::{PORT, spec, workload::Workload},
    machines::{
        hogs,
        pair::{LaboratoryPair, WITNESS},
    },
};
use havre_linux::storage::descriptor_store::socket_in;

const LIMIT: Duration = Duration::from_secs(60);
/// The duration of the parts `idle` and `hogs`. The part `idle` measures the CPU time of an idle
/// pair, and `hogs` watches for false failovers while all CPUs are busy.
const WATCHED: Duration = Duration::from_secs(60);
const HOGS: usize = 16;
/// Clock ticks per second in `/proc/PID/stat`.
const TICKS: f64 = 100.0;

/// The workloads of `havre bench`. Each fills different buffers of the daemon.
const LOADS: [&str; 5] = [
    "sequential 1024 KiB",
    "4 KiB write + fdatasync",
    "4 KiB random, buffered",
    "4 KiB random, O_DIRECT, depth 16",
    "create 10 000 files of 4 KiB",
];

struct Bench {
    pair: LaboratoryPair,
    address: SocketAddr,
    program: PathBuf,
    /// The replicated directory.
    data: PathBuf,
    _directory: tempfile::TempDir,
}

fn main() -> Result<()> {
    let arguments: Vec<String> =
        std::env::args().skip(1).filter(|argument| argument != "--bench").collect();
    let rounds = arguments.iter().find_map(|argument| argument.parse().ok()).unwrap_or(10);
    let wanted = |part: &str| {
        let named = ["swap", "failover", "hogs", "idle", "load"];
        arguments.iter().any(|w| w == part)
            || !arguments.iter().any(|w| named.contains(&w.as_str()))
    };
    if !rustix::process::geteuid().is_root() {
        println!("skipped: needs root");
        return Ok(());
    }
    let mut directory = tempfile::tempdir()?;
    if std::env::var_os("HAVRE_KEEP").is_some() {
        directory.disable_cleanup(true);
        println!("traces: {}", directory.path().display());
    }
    let program = PathBuf::from(env!("CARGO_BIN_EXE_havre"));
    let spec = spec(directory.path(), &program)?;
    let data = spec.replicated.clone().context("the demonstration replicates a directory")?;
    let mut pair = LaboratoryPair::build(directory.path(), &program, spec)?;
    pair.start_all()?;
    let address = (pair.virtual_address(), PORT).into();
    let mut bench = Bench { pair, address, program, data, _directory: directory };
    if wanted("swap") {
        bench.swap(rounds)?;
    }
    if wanted("failover") {
        bench.failover(rounds)?;
    }
    if wanted("idle") {
        bench.idle()?;
    }
    if wanted("load") {
        bench.load()?;
    }
    if wanted("hogs") {
        bench.hogs()?;
    }
    Ok(())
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
    fn swap(&self, rounds: usize) -> Result<()> {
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
    fn failover(&mut self, rounds: usize) -> Result<()> {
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
    fn idle(&self) -> Result<()> {
        self.wait_until_in_sync()?;
        // The dirty regions of the last writes are cleared only after two checkpoints, so wait that
        // long.
        std::thread::sleep(Duration::from_secs(25));
        let names = ["node1", "node2", "witness"];
        let pids = [0, 1, WITNESS].map(|node| self.pair.cluster.daemon_pid(node));
        let before = pids.map(|pid| pid.and_then(cpu));
        let begun = Instant::now();
        std::thread::sleep(WATCHED);
        for (index, name) in names.into_iter().enumerate() {
            let pid = pids[index].with_context(|| format!("{name} does not run"))?;
            let used = cpu(pid).context("it runs")? - before[index].context("it ran")?;
            println!(
                "idle {name}: {:.2} % of a CPU, {:.1} MB resident",
                used * 100.0 / begun.elapsed().as_secs_f64(),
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
            println!(
                "load: {work}, {rate:.0} per second; resident memory now and at its peak, in MB:"
            );
            for (role, pid) in &processes {
                let [now, most] = [resident(*pid, "VmRSS:")?, resident(*pid, "VmHWM:")?];
                println!("  {role:28} {now:6.1} {most:6.1}");
            }
        }
        Ok(())
    }

    /// Checks whether fully loaded CPUs cause a failover.
    fn hogs(&self) -> Result<()> {
        let primary = self.wait_until_in_sync()?;
        let transitions = || [0, 1].map(|node| self.pair.status(node).map(|s| s.since));
        let before = transitions();
        let (begun, seen) = hogs::beside(HOGS, || -> Result<_> {
            let workload = self.workload()?;
            let begun = Instant::now();
            std::thread::sleep(WATCHED);
            Ok((begun, workload.stop()))
        })?;
        let same = transitions() == before && self.pair.primary() == Some(primary);
        println!(
            "{HOGS} busy threads for {} s: {}; longest wait of a client {} ms, {} records",
            WATCHED.as_secs(),
            if same { "no transition" } else { "TRANSITIONS" },
            seen.longest_gap(begun).as_millis(),
            seen.acknowledged.len(),
        );
        Ok(())
    }
}

/// Returns the CPU time that a process has used so far, in seconds.
fn cpu(pid: u32) -> Option<f64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, rest) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let ticks = |index: usize| fields.get(index).and_then(|field| field.parse::<f64>().ok());
    Some((ticks(11)? + ticks(12)?) / TICKS)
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
fn resident(pid: u32, field: &str) -> io::Result<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kib = line.and_then(|rest| rest.trim().split(' ').next()?.parse::<f64>().ok());
    Ok(kib.unwrap_or(0.0) * 1.024 / 1_000.0)
}

fn print(what: &str, gaps: &[Duration]) {
    let mut gaps: Vec<u128> = gaps.iter().map(Duration::as_millis).collect();
    gaps.sort_unstable();
    let (least, most) = (gaps.first().copied(), gaps.last().copied());
    let median = gaps.get(gaps.len() / 2).copied();
    let [least, median, most] = [least, median, most].map(Option::unwrap_or_default);
    println!(
        "{what}: {least} / {median} / {most} ms (minimum / median / maximum of {})",
        gaps.len()
    );
}
