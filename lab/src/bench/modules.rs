//! `havre bench modules`: runs many modules at once on two real daemons in network namespaces.
//!
//! Four modules in five are mirrors, each with a virtual IP address and a replicated directory. The
//! rest are farms and light modules. The applications do nothing, so the figures show Havre's own
//! overhead. With `--images`, every module is a mirror, and its application writes to a disk image
//! ([`super::guest`]). Both nodes share the CPUs of one machine.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fmt, fs,
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use havre_core::{
    effect::ModuleCommand,
    status::{ModuleStatus, Phase, State},
};
use havre_runtime::{out, outln};

use super::{
    arguments::release,
    guest::{self, GuestFigures, GuestImage, GuestNotes},
    machine::{self, cpu_time, status_of},
    parse,
};
use crate::machines::{
    Lab,
    cluster::{Cluster, ClusterSpec, ModuleSpec},
    directory::LaboratoryDirectory,
};

/// The timeout for one phase of the benchmark.
const LIMIT: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_millis(5);

/// Runs many modules at once on two real daemons and measures the cost.
#[derive(Debug, Parser)]
#[command(name = "havre bench modules", max_term_width = 100)]
#[command(after_help = "Examples:\n  havre bench modules --count 100\n  \
    havre bench modules --images 1024 --filled 256")]
struct ModulesArguments {
    /// The number of modules.
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u8).range(5..=100))]
    count: u8,
    /// How long the idle daemons are observed, in seconds.
    #[arg(long, default_value_t = 20)]
    idle: u64,
    /// A node counts as dead if it sends no heartbeat for this many milliseconds.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(100..))]
    timeout: u64,
    /// Makes every module a mirror with a raw image of this size. During --idle and the takeover, a
    /// process writes to the image with direct I/O and flushes it, as a virtual machine does.
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u32).range(1..=1 << 20))]
    images: Option<u32>,
    /// How much of each image holds data at the start. Each of the two nodes needs this much space.
    /// Default: the whole image.
    #[arg(long, value_name = "MIB", requires = "images")]
    filled: Option<u32>,
    /// Measures the daemons of another release of havre.
    #[arg(long)]
    program: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy)]
pub struct ModulesPlan {
    /// The number of modules, from 5 to 100.
    pub count: u8,
    /// How long the CPU use of the idle daemon is measured.
    pub idle: Duration,
    /// A node counts as dead if it sends no heartbeat for this long.
    pub timeout: Duration,
    /// If set, every module is a mirror that runs a guest on such an image.
    pub image: Option<GuestImage>,
}

/// Results of one run.
#[derive(Debug, Clone)]
pub struct ModulesFigures {
    /// Mirrors among the modules.
    pub mirrors: usize,
    /// The time from the first command until every module runs and every mirror has an up-to-date
    /// secondary.
    pub start: Duration,
    /// The fraction of one CPU that the first node's daemon used while idle.
    pub idle_share: f64,
    /// Resident memory of that daemon while idle.
    pub resident_bytes: u64,
    /// Threads of that daemon while idle.
    pub threads: u64,
    /// For each mirror, the time from killing the first node until the mirror runs on the second
    /// node. The shortest time comes first.
    pub takeovers: Vec<Duration>,
    /// The time from the first switchover command until every mirror is back on the first node and
    /// has an up-to-date secondary.
    pub swap_back: Duration,
    /// What the guests measured when they started after the takeover.
    pub guests: Option<GuestFigures>,
}

impl fmt::Display for ModulesFigures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = |share: usize| {
            let last = self.takeovers.len().saturating_sub(1);
            self.takeovers.get(last * share / 100).map_or(0, Duration::as_millis)
        };
        writeln!(f, "start all                    {:>7} ms", self.start.as_millis())?;
        let load = if self.guests.is_some() { "busy" } else { "idle" };
        writeln!(
            f,
            "{load} CPU time                {:>7.2} % of one core",
            self.idle_share * 100.0
        )?;
        let megabytes = self.resident_bytes as f64 / 1e6;
        writeln!(f, "resident memory              {megabytes:>7.1} MB")?;
        writeln!(f, "threads                      {:>7}", self.threads)?;
        let (least, median, most) = (at(0), at(50), at(100));
        writeln!(
            f,
            "takeover of {:>2} mirrors       {least} / {median} / {most} ms (least, median, \
             most)",
            self.mirrors
        )?;
        if let Some(GuestFigures { start_max, acknowledged, lost }) = self.guests {
            writeln!(f, "of it a guest's start, most  {:>7} ms", start_max.as_millis())?;
            writeln!(f, "acknowledged flushes lost    {lost:>7} of {acknowledged}")?;
        }
        writeln!(f, "swap all back                {:>7} ms", self.swap_back.as_millis())
    }
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// Fails if the caller is not root or if a phase times out. After a timeout, the error lists the
/// states of the modules.
pub fn run(words: &[OsString]) -> Result<ExitCode> {
    let arguments: ModulesArguments = match parse("havre bench modules", words) {
        Ok(arguments) => arguments,
        Err(code) => return Ok(code),
    };
    let directory = LaboratoryDirectory::create("modules", false)?;
    let plan = ModulesPlan {
        count: arguments.count,
        idle: Duration::from_secs(arguments.idle),
        timeout: Duration::from_millis(arguments.timeout),
        image: arguments.images.map(|size_mib| GuestImage {
            size_mib,
            filled_mib: arguments.filled.unwrap_or(size_mib),
        }),
    };
    outln!("{}", machine::description());
    if let Some(image @ GuestImage { size_mib, filled_mib }) = plan.image {
        ensure_free_space(directory.path(), plan.count, image)?;
        outln!("writing and copying images of {size_mib} MiB, {filled_mib} MiB of data in each");
    }
    let program = match &arguments.program {
        Some(program) => release("--program", program)?,
        None => std::env::current_exe().context("this program")?,
    };
    let measured = measure(directory.path(), &program, plan)?;
    out!("{} modules, time-out {} ms\n{measured}", plan.count, arguments.timeout);
    ensure!(measured.guests.is_none_or(|guests| guests.lost == 0), "acknowledged data were lost");
    Ok(ExitCode::SUCCESS)
}

fn ensure_free_space(directory: &Path, count: u8, image: GuestImage) -> Result<()> {
    /// An allowance for the data that a guest writes into the holes of its image within a few
    /// minutes.
    const GROWTH_MIB: u32 = 64;
    ensure!(image.filled_mib <= image.size_mib, "--filled must not be more than --images");
    let needed =
        2 * u64::from(count) * u64::from(image.size_mib.min(image.filled_mib + GROWTH_MIB));
    let disk = rustix::fs::statvfs(directory)?;
    let free = (disk.f_bavail * disk.f_frsize) >> 20;
    ensure!(
        needed < free,
        "{}: the images need {needed} MiB, and {free} MiB are free: lower --filled or --count",
        directory.display()
    );
    Ok(())
}

/// Runs every phase of the benchmark once. The files go under `directory`, which must exist and be
/// empty.
///
/// # Errors
/// See [`run`].
pub fn measure(directory: &Path, program: &Path, plan: ModulesPlan) -> Result<ModulesFigures> {
    let data = directory.join(DATA);
    fs::create_dir(&data).with_context(|| data.display().to_string())?;
    let notes = |module: &ModuleSpec| GuestNotes(directory.join(&module.name));
    let mut modules = modules(&data, plan);
    let mut guests = Vec::new();
    for module in modules.iter_mut().filter(|_| plan.image.is_some()) {
        module.scripts = guest::scripts(program, &data.join(&module.name), &notes(module));
        guests.push(notes(module));
    }
    let mut cluster = build(directory, program, &modules, plan.image)?;
    let all =
        |state: fn(&ModuleStatus) -> bool| move |status: &[ModuleStatus]| status.iter().all(state);
    for number in 0..2 {
        reach(&cluster, number, all(|module| module.state == State::Stop))?;
    }
    let begun = Instant::now();
    send_to_all(&cluster, 0, to_mirrors(ModuleCommand::Prim { full_resync: false, force: false }))?;
    reach(&cluster, 0, all(serves))?;
    send_to_all(&cluster, 1, to_mirrors(ModuleCommand::Second { full_resync: false }))?;
    reach(&cluster, 0, all(|module| serves(module) && !is_alone(module)))?;
    reach(&cluster, 1, all(follows))?;
    let start = begun.elapsed();

    guests.iter().try_for_each(GuestNotes::begin_load)?;
    let pid = cluster.daemon_pid(0).context("the daemon is not running")?;
    if plan.image.is_none() {
        // The last dirty regions of the initial sync are cleared only after two checkpoints.
        std::thread::sleep(plan.idle.min(Duration::from_secs(25)));
    }
    let (before, idle_since) = (cpu_time(pid)?, Instant::now());
    std::thread::sleep(plan.idle);
    let used = cpu_time(pid)?.saturating_sub(before).as_secs_f64();
    let idle_share = used / idle_since.elapsed().as_secs_f64();
    let (resident_bytes, threads) = (1024 * status_of(pid, "VmRSS:")?, status_of(pid, "Threads:")?);

    let mirrors = modules.iter().filter(|module| module.name.starts_with(MIRROR)).count();
    guests.iter().try_for_each(GuestNotes::forget_start)?;
    let takeovers = fail_over(&mut cluster, mirrors)?;
    guests.iter().try_for_each(GuestNotes::end_load)?;
    let mut found = GuestFigures::default();
    guests.iter().try_for_each(|notes| notes.add_to(&mut found))?;
    let guests = plan.image.map(|_| found);
    cluster.revive(0)?;
    // A restarted node first cleans up after its previous run. Its modules reach STOP only
    // afterwards.
    let stopped = |module: &ModuleStatus| module.state == State::Stop;
    reach(&cluster, 0, |status| status.len() == modules.len() && status.iter().all(stopped))?;
    send_to_all(&cluster, 0, to_mirrors(ModuleCommand::Start))?;
    reach(&cluster, 0, all(follows))?;
    reach(&cluster, 1, all(|module| serves(module) && !is_alone(module)))?;
    let begun = Instant::now();
    send_to_all(&cluster, 0, to_mirrors(ModuleCommand::Swap))?;
    reach(&cluster, 0, all(|module| serves(module) && !is_alone(module)))?;
    reach(&cluster, 1, all(follows))?;
    let swap_back = begun.elapsed();
    Ok(ModulesFigures {
        mirrors,
        start,
        idle_share,
        resident_bytes,
        threads,
        takeovers,
        swap_back,
        guests,
    })
}

/// Starts two daemons, with the modules installed but stopped. Only the first node has the images.
fn build(
    directory: &Path,
    program: &Path,
    modules: &[ModuleSpec],
    image: Option<GuestImage>,
) -> Result<Cluster> {
    let spec = ClusterSpec {
        nodes: vec!["node1".to_owned(), "node2".to_owned()],
        networks: 1,
        own_directories: vec![directory.join(DATA)],
        modules: modules.to_vec(),
        ..ClusterSpec::default()
    };
    let lab = directory.join("lab");
    fs::create_dir(&lab).with_context(|| lab.display().to_string())?;
    // Each node gets its own file system, because a daemon examines the changes that other
    // processes make on the file system of its directories. Images need more space than that.
    let state_on = image.is_none().then(|| directory.join(DATA));
    let mut cluster = Cluster::prepare(&lab, program, spec, state_on)?;
    cluster.install().context("cannot install the cluster and its modules")?;
    for number in 0..2 {
        for module in modules {
            let own = directory.join(DATA).join(&module.name);
            let create = || {
                fs::create_dir_all(&own)?;
                image.filter(|_| number == 0).map_or(Ok(()), |image| image.create(&own))
            };
            cluster
                .lab()
                .machine(number)
                .enter(create)
                .with_context(|| own.display().to_string())?;
        }
        cluster.start(number)?;
    }
    Ok(cluster)
}

/// The directory that contains the replicated directories.
const DATA: &str = "data";
const MIRROR: &str = "mirror";

fn is_mirror(module: &ModuleStatus) -> bool {
    module.name.starts_with(MIRROR)
}

fn is_alone(module: &ModuleStatus) -> bool {
    module.state == State::Alone
}

fn serves(module: &ModuleStatus) -> bool {
    let states = [State::Prim, State::Alone, State::Up];
    module.phase == Phase::Ready && states.contains(&module.state)
}

fn follows(module: &ModuleStatus) -> bool {
    module.phase == Phase::Ready && [State::Second, State::Up].contains(&module.state)
}

fn modules(data: &Path, plan: ModulesPlan) -> Vec<ModuleSpec> {
    let heart = format!(
        "<heart pulse=\"{0}ms\" timeout=\"{1}ms\"><heartbeat name=\"net0\" ident=\"flow\"/>\
         </heart>",
        plan.timeout.as_millis() / 10,
        plan.timeout.as_millis()
    );
    let [a, b, c, _] = Lab::virtual_v4(0).octets();
    let module = |number: u8| {
        let (kind, body) = match number % 10 {
            4 if plan.image.is_none() => ("farm", "<farm><lan name=\"net0\"/></farm>".to_owned()),
            9 if plan.image.is_none() => ("light", String::new()),
            _ => {
                let name = format!("{MIRROR}{number}");
                let body = format!(
                    "{heart}<vip><interface_list><interface check=\"off\"><real_interface>\
                     <virtual_addr addr=\"{a}.{b}.{c}.{}\" where=\"one_side_alias\" check=\"off\"/>\
                     </real_interface></interface></interface_list></vip>\
                     <rfs async=\"none\"><replicated dir=\"{}\"/></rfs>",
                    number + 100,
                    data.join(name).display()
                );
                (MIRROR, body)
            }
        };
        let userconfig = format!("<safe><service mode=\"{kind}\">{body}<user/></service></safe>");
        let script = "#!/bin/sh\nexit 0\n".to_owned();
        let name = if kind == "farm" { "start_both" } else { "start_prim" };
        let scripts = vec![(name.to_owned(), script)];
        ModuleSpec { name: format!("{kind}{number}"), userconfig, scripts }
    };
    (0..plan.count).map(module).collect()
}

/// Returns a function that chooses `command` for mirrors and `Start` for all other modules.
fn to_mirrors(command: ModuleCommand) -> impl Fn(&ModuleStatus) -> ModuleCommand {
    move |module| if is_mirror(module) { command } else { ModuleCommand::Start }
}

fn send_to_all(
    cluster: &Cluster,
    number: usize,
    command: impl Fn(&ModuleStatus) -> ModuleCommand,
) -> Result<()> {
    let snapshot = cluster.snapshot(number).context("the daemon does not respond")?;
    for module in &snapshot.node.modules {
        let command = command(module);
        if command != ModuleCommand::Start || module.state == State::Stop {
            cluster.command(number, &module.name, command)?;
        }
    }
    Ok(())
}

/// Waits until the modules of a node satisfy `wanted`.
fn reach(cluster: &Cluster, number: usize, wanted: impl Fn(&[ModuleStatus]) -> bool) -> Result<()> {
    let begun = Instant::now();
    loop {
        let modules = cluster.snapshot(number).map(|snapshot| snapshot.node.modules);
        let modules = modules.unwrap_or_default();
        if !modules.is_empty() && wanted(&modules) {
            return Ok(());
        }
        if begun.elapsed() > LIMIT {
            let describe =
                |m: &ModuleStatus| format!("{} {} {} ({})", m.name, m.state, m.phase, m.reason);
            let shown: Vec<String> = modules.iter().map(describe).collect();
            bail!("node {number} after {LIMIT:?}: {}", shown.join(", "));
        }
        std::thread::sleep(POLL);
    }
}

/// Kills the first node. Returns how long each mirror took to run on the second node.
fn fail_over(cluster: &mut Cluster, mirrors: usize) -> Result<Vec<Duration>> {
    let killed = Instant::now();
    cluster.power_off(0)?;
    let mut taken: BTreeMap<String, Duration> = BTreeMap::new();
    while taken.len() < mirrors {
        if killed.elapsed() > LIMIT {
            bail!("{} of {mirrors} mirrors were taken over within {LIMIT:?}", taken.len());
        }
        let Some(snapshot) = cluster.snapshot(1) else { continue };
        for module in snapshot.node.modules.iter().filter(|m| is_mirror(m) && serves(m)) {
            taken.entry(module.name.clone()).or_insert_with(|| killed.elapsed());
        }
        std::thread::sleep(POLL);
    }
    let mut taken: Vec<Duration> = taken.into_values().collect();
    taken.sort();
    Ok(taken)
}
