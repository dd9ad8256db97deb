//! How long clients of a pair wait when roles change, and what a pair costs while nothing happens:
//! `cargo bench --bench pair [-- swap|failover|hogs|idle|load] [ROUNDS]`.
//!
//! `load` writes into the replicated directory for some seconds per kind of work and tells how much
//! memory each daemon and each holder has had resident.
//!
//! Real daemons, a witness and the ledger on a replicated directory, in namespaces; time-out 1 s.
//! With `HAVRE_KEEP=1` the directory with the daemons' traces stays.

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
/// How long idle processor time is measured, and how long failovers are watched for while all
/// processors are busy.
const WATCHED: Duration = Duration::from_secs(60);
const HOGS: usize = 16;
/// Clock ticks per second in `/proc/PID/stat`.
const TICKS: f64 = 100.0;

/// Kinds of work of `havre bench`. Each fills different buffers of the daemon.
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
    let words: Vec<String> = std::env::args().skip(1).filter(|word| word != "--bench").collect();
    let rounds = words.iter().find_map(|word| word.parse().ok()).unwrap_or(10);
    let wanted = |part: &str| {
        let named = ["swap", "failover", "hogs", "idle", "load"];
        words.iter().any(|w| w == part) || !words.iter().any(|w| named.contains(&w.as_str()))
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
            bail!("the application does not answer");
        }
        Ok(workload)
    }

    fn whole(&self) -> Result<usize> {
        let begun = Instant::now();
        while begun.elapsed() < LIMIT {
            if let Some(primary) = self.pair.primary()
                && self.pair.wait_for(primary, State::Prim, Duration::from_millis(20)).is_ok()
                && self.pair.wait_for(1 - primary, State::Second, Duration::from_millis(20)).is_ok()
            {
                return Ok(primary);
            }
        }
        bail!("the pair does not become whole: {:?} {:?}", self.pair.status(0), self.pair.status(1))
    }

    /// Planned exchanges of the roles.
    fn swap(&self, rounds: usize) -> Result<()> {
        let mut gaps = Vec::new();
        for _ in 0..rounds {
            let primary = self.whole()?;
            let workload = self.workload()?;
            let begun = Instant::now();
            self.pair.command(primary, ModuleCommand::Swap)?;
            self.pair.wait_for(1 - primary, State::Prim, LIMIT)?;
            if !workload.wait_for(100, LIMIT) {
                bail!("the application does not answer after the swap");
            }
            gaps.push(workload.stop().longest_gap(begun));
        }
        print("planned swap, service gap", &gaps);
        Ok(())
    }

    /// Everything on the primary is killed and its cable cut.
    fn failover(&mut self, rounds: usize) -> Result<()> {
        let mut gaps = Vec::new();
        for _ in 0..rounds {
            let primary = self.whole()?;
            let workload = self.workload()?;
            let begun = Instant::now();
            self.pair.cluster.power_off(primary)?;
            self.pair.wait_for_one_of(1 - primary, &[State::Alone, State::Prim], LIMIT)?;
            if !workload.wait_for(100, LIMIT) {
                bail!("the application does not answer after the failover");
            }
            gaps.push(workload.stop().longest_gap(begun));
            self.pair.cluster.revive(primary)?;
        }
        self.whole()?;
        print("failover, service gap", &gaps);
        Ok(())
    }

    /// Processor time and memory of each daemon while no client writes.
    fn idle(&self) -> Result<()> {
        self.whole()?;
        // Marks of the last writes are cleared after two checkpoints.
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
                "idle {name}: {:.2} % of a processor, {:.1} MB resident",
                used * 100.0 / begun.elapsed().as_secs_f64(),
                resident(pid, "VmRSS:")?,
            );
        }
        Ok(())
    }

    /// Memory of each daemon and each holder while the replicated directory is written.
    fn load(&self) -> Result<()> {
        let primary = self.whole()?;
        let mut processes = Vec::new();
        for (node, role) in [(primary, "primary"), (1 - primary, "secondary")] {
            let pid = self.pair.cluster.daemon_pid(node).with_context(|| format!("no {role}"))?;
            processes.push((role.to_owned(), pid));
            if let Some(pid) = holder_of(&self.pair.cluster.state_dir(node))? {
                processes.push((format!("{role}'s holder"), pid));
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
            // The replicated directory is mounted in that machine's mount namespace only.
            let machine = self.pair.cluster.lab().machine(primary);
            machine.enter(|| fs::create_dir(&directory))?;
            let worker = machine.spawn(command.stdout(Stdio::piped()))?;
            let done = worker.wait_with_output()?;
            if !done.status.success() {
                bail!("{work}: {}", done.status);
            }
            let rate = String::from_utf8_lossy(&done.stdout).trim().parse::<f64>()?;
            println!("load: {work}, {rate:.0} per second; resident now, at most, in MB:");
            for (role, pid) in &processes {
                let [now, most] = [resident(*pid, "VmRSS:")?, resident(*pid, "VmHWM:")?];
                println!("  {role:20} {now:6.1} {most:6.1}");
            }
        }
        Ok(())
    }

    /// Whether busy processors cause a failover.
    fn hogs(&self) -> Result<()> {
        let primary = self.whole()?;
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

/// Processor time of a process so far, in seconds.
fn cpu(pid: u32) -> Option<f64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, rest) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let ticks = |index: usize| fields.get(index).and_then(|field| field.parse::<f64>().ok());
    Some((ticks(11)? + ticks(12)?) / TICKS)
}

/// The process that keeps the mounts of a node, if it has one.
fn holder_of(state_dir: &Path) -> io::Result<Option<u32>> {
    let socket = socket_in(state_dir);
    for entry in fs::read_dir("/proc")? {
        let entry = entry?;
        // Processes end while they are looked at.
        let words = fs::read(entry.path().join("cmdline")).unwrap_or_default();
        let words: Vec<&[u8]> = words.split(|byte| *byte == 0).collect();
        if words.contains(&b"holder".as_slice())
            && words.contains(&socket.as_os_str().as_bytes())
            && let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok())
        {
            return Ok(Some(pid));
        }
    }
    Ok(None)
}

/// A memory field of `/proc/PID/status`, in MB.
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
    println!("{what}: {least} / {median} / {most} ms (least / median / most of {})", gaps.len());
}
