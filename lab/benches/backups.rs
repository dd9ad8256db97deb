//! Measures what a refresh of the frozen copy costs: for PostgreSQL under `pgbench`, after 100 MB
//! have changed in a sparse file of 100 GB, and after 100 MB have changed among a million files.
//!
//! `cargo bench --bench backups [-- none second sparse files]`. The first two parts run `pgbench`
//! with that value of `async`. `HAVRE_PROGRAM` names another build.

use std::{
    fs,
    ops::Range,
    os::unix::fs::{FileExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context as _, Result, ensure};
use havre_core::{
    config::module::BarrierAcknowledgement, effect::ModuleCommand, rng::mix, status::State,
};
use havre_lab::{
    demo::{self, PORT, application::Application, postgresql::PostgreSql},
    machines::pair::{LaboratoryPair, PairSetup, PairSpec},
};

const ROUNDS: usize = 30;
const WINDOW: Duration = Duration::from_secs(5);

fn main() -> Result<()> {
    let parts = Vec::from_iter(std::env::args().skip(1).filter(|argument| argument != "--bench"));
    let program = std::env::var_os("HAVRE_PROGRAM").unwrap_or(env!("CARGO_BIN_EXE_havre").into());
    let program = PathBuf::from(program).canonicalize()?;
    ensure!(rustix::process::geteuid().is_root(), "the benchmark needs root");
    for part in ["none", "second", "sparse", "files"] {
        if parts.is_empty() || parts.iter().any(|it| it == part) {
            let directory = tempfile::tempdir()?;
            fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o755))?;
            match part {
                "none" => database(directory.path(), &program, BarrierAcknowledgement::Durable)?,
                "second" => database(directory.path(), &program, BarrierAcknowledgement::Received)?,
                _ => changes(directory.path(), &program, part == "sparse")?,
            }
        }
    }
    Ok(())
}

/// Refreshes the secondary's frozen copy, and returns how many seconds that took.
fn refresh(pair: &LaboratoryPair) -> Result<f64> {
    let begun = Instant::now();
    pair.cluster.havre(1, &["backup", "run", "--", "true"])?;
    Ok(begun.elapsed().as_secs_f64())
}

fn resident_mb(pair: &LaboratoryPair, field: &str) -> Result<f64> {
    let pid = pair.cluster.daemon_pid(1).context("the daemon has died")?;
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(field)).context("no such field")?;
    Ok(line.trim_end_matches("kB").trim().parse::<f64>()? * 1.024e-3)
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn database(directory: &Path, program: &Path, contract: BarrierAcknowledgement) -> Result<()> {
    let server = PostgreSql::installed().context("PostgreSQL is not installed")?;
    let application = Application::PostgreSql(server.clone());
    let spec =
        PairSpec { timeout: Duration::from_secs(5), ..application.spec(directory, program)? };
    let setup = PairSetup { contract, ..PairSetup::default() };
    let mut pair = LaboratoryPair::build_on(setup, directory, program, spec)?;
    application.prepare(&pair.disk(0))?;
    pair.start_all()?;
    let address = pair.virtual_address();
    let target = format!("host={address} port={PORT} user=postgres");
    let pgbench = || Command::new(server.bin().join("pgbench"));
    pair.cluster.lab().as_client(|| pgbench().args(["-i", "-s", "10", &target]).output())?;
    refresh(&pair)?;
    let log = directory.join("commits");
    let mut load = pgbench();
    load.args(["-n", "-c", "8", "-T", "3600", "--log", "--log-prefix"]).arg(&log).arg(&target);
    let mut load = pair.cluster.lab().as_client(|| load.stdout(Stdio::null()).spawn())?;
    std::thread::sleep(WINDOW);
    // Each refresh lies between two windows without one, because the rate drifts over time.
    let mut windows = Vec::new();
    for index in 0..=2 * ROUNDS {
        let start = unix_seconds()?;
        match index % 2 {
            0 => std::thread::sleep(WINDOW),
            _ => drop(refresh(&pair)?),
        }
        windows.push(start..unix_seconds()?);
    }
    // This gives pgbench the time to write out the last window's log.
    std::thread::sleep(WINDOW);
    load.kill()?;
    load.wait()?;
    let commits = commit_times(&log.with_extension(load.id().to_string()))?;
    let windows = windows.into_iter().map(|span| LoadWindow::of(&commits, span));
    print!("pgbench, {contract:?}: ");
    report(&windows.collect::<Option<Vec<_>>>().context("pgbench has stopped")?);
    Ok(())
}

/// What pgbench has achieved during one refresh, or between two.
struct LoadWindow {
    seconds: f64,
    commits: f64,
    /// The longest time in which no client has committed. It begins in this window.
    pause_ms: f64,
}

impl LoadWindow {
    fn of(commits: &[f64], span: Range<f64>) -> Option<Self> {
        let [first, end] = [span.start, span.end].map(|at| commits.partition_point(|it| *it < at));
        let pauses = commits.get(first..=end)?.windows(2).map(|two| two[1] - two[0]);
        let pause_ms = pauses.reduce(f64::max)? * 1e3;
        Some(Self { seconds: span.end - span.start, commits: (end - first) as f64, pause_ms })
    }

    fn rate(&self) -> f64 {
        self.commits / self.seconds
    }
}

/// The windows with an odd index are the refreshes.
fn report(windows: &[LoadWindow]) {
    let every_other = |first| windows.iter().skip(first).step_by(2);
    // The commits during each refresh, and those that the rate in its two neighbours would give.
    let rounds = Vec::from_iter(windows.windows(3).step_by(2).map(|three| {
        (three[1].commits, three[1].seconds * three[0].rate().midpoint(three[2].rate()))
    }));
    let (made, expected) = rounds.iter().fold((0.0, 0.0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
    let (ratio, seconds) = (made / expected, every_other(1).map(|it| it.seconds).sum::<f64>());
    let squares = rounds.iter().map(|(made, expected)| (made - ratio * expected).powi(2));
    println!(
        "{:.0} tps during {ROUNDS} refreshes, and {:.0} tps beside them ({ratio:.3}, standard \
         error {:.3}); a refresh takes {:.2} s",
        made / seconds,
        expected / seconds,
        squares.sum::<f64>().sqrt() / expected,
        median(every_other(1).map(|it| it.seconds).collect()),
    );
    for (first, kind) in [(1, "during a refresh"), (0, "between two refreshes")] {
        let pauses = Vec::from_iter(every_other(first).map(|it| it.pause_ms));
        let (longest, typical) = (pauses.iter().copied().fold(0.0, f64::max), median(pauses));
        println!("  longest pause {kind}: median {typical:.0} ms, at most {longest:.0} ms");
    }
}

fn unix_seconds() -> Result<f64> {
    Ok(SystemTime::UNIX_EPOCH.elapsed()?.as_secs_f64())
}

/// Reads pgbench's log. The last two of the six fields of a line are seconds and microseconds.
fn commit_times(log: &Path) -> Result<Vec<f64>> {
    let time = |line: &str| {
        let mut fields = line.split(' ').skip(4).map(|field| field.parse::<f64>().ok());
        Some(fields.next()?? + fields.next()?? * 1e-6)
    };
    Ok(fs::read_to_string(log)?.lines().filter_map(time).collect())
}

fn changes(directory: &Path, program: &Path, is_sparse: bool) -> Result<()> {
    let spec = PairSpec { timeout: Duration::from_secs(5), ..demo::spec(directory, program)? };
    let data = spec.replicated.clone().context("the module replicates nothing")?;
    let mut pair = LaboratoryPair::build(directory, program, spec)?;
    if is_sparse {
        fs::File::create(pair.disk(0).join("image"))?.set_len(100_000_000_000)?;
    }
    for folder in (0..1_000).filter(|_| !is_sparse).map(|it| pair.disk(0).join(it.to_string())) {
        fs::create_dir(&folder)?;
        (0..1_000).try_for_each(|file| fs::write(folder.join(file.to_string()), ""))?;
    }
    // The initial sync of a million files may take longer than `start_all` waits.
    (0..3).try_for_each(|machine| pair.cluster.start(machine))?;
    pair.bring_to(0, State::Alone, ModuleCommand::Prim { full_resync: false, force: false })?;
    drop(pair.command(1, ModuleCommand::Second { full_resync: false }));
    pair.wait_until_whole(Duration::from_mins(20))?;
    let since = |node| pair.status(node).map(|status| status.since);
    let in_sync_since = [since(0), since(1)];
    let (before_mb, first) = (resident_mb(&pair, "VmRSS:")?, refresh(&pair)?);
    let (unchanged, mut times) = (refresh(&pair)?, Vec::new());
    for round in 0..3 {
        pair.cluster.lab().machine(0).enter(|| {
            for piece in 0..1_000 {
                let place = mix(round * 1_000 + piece) % 1_000_000;
                let (name, offset) = match is_sparse {
                    true => ("image".to_owned(), place * 100_000),
                    false => (format!("{}/{}", place / 1_000, place % 1_000), 0),
                };
                let file = fs::File::options().write(true).open(data.join(name))?;
                file.write_all_at(&vec![1; 100_000], offset)?;
            }
            fs::File::create(data.join("last"))?.sync_all()
        })?;
        times.push(refresh(&pair)?);
    }
    ensure!([since(0), since(1)] == in_sync_since, "the pair has not stayed in sync");
    println!(
        "{}: first refresh {first:.1} s; nothing changed {unchanged:.2} s; 100 MB changed in 1,000 \
         places {:.2} s; the daemon had {before_mb:.0} MB before, and {:.0} MB at its peak",
        if is_sparse { "a sparse file of 100 GB" } else { "a million files" },
        median(times),
        resident_mb(&pair, "VmHWM:")?
    );
    Ok(())
}
