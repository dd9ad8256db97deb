//! Measures the time from the death of a process until its recovery script runs: `cargo bench
//! --bench deaths [-- DEATHS]`.
//!
//! Three supervisors are measured in the same run, on machines of the same laboratory. Each time
//! counts from the kill:
//!
//! - Havre: a real daemon monitors the process with `<errd>` and `action="restart"`, with the
//!   restart limit enabled. The time ends at the first line of `stop_both`.
//! - systemd with `Restart=always`. The time ends at the first line of `ExecStopPost`.
//! - monit, if it is installed, with its shortest polling period of 1 s. The time ends at the first
//!   line of the program that monit starts.
//!
//! In all three cases the script is a bash script, and bash itself reads the clock.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use havre_core::status::State;
use havre_lab::machines::cluster::{Cluster, ClusterSpec, ModuleSpec};

const MODULE: &str = "app";
const LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(5);
/// The maximum number of kills under monit. The limit is low because monit polls only once per
/// second, so each measurement takes seconds.
const MONIT_DEATHS_MAX: usize = 10;
/// How long a process runs before it is killed.
const LIFE: Duration = Duration::from_millis(200);
/// How long a process runs under monit. This is more than two polling periods.
const MONIT_LIFE: Duration = Duration::from_millis(2_500);

/// A program that restarts dead processes: Havre, systemd or monit.
struct ProcessSupervisor {
    name: &'static str,
    /// The index of the supervisor's machine in the laboratory.
    machine: usize,
    /// The directory that holds the files `pid` and `times`. The process writes its PID to `pid`,
    /// and each script appends the current time to `times`.
    folder: PathBuf,
    life: Duration,
    deaths: usize,
}

fn main() -> Result<()> {
    let arguments = std::env::args().skip(1);
    let deaths = arguments.filter_map(|word| word.parse().ok()).next().unwrap_or(100);
    if !rustix::process::geteuid().is_root() {
        println!("skipped: needs root");
        return Ok(());
    }
    let directory = tempfile::tempdir()?;
    let program = PathBuf::from(env!("CARGO_BIN_EXE_havre"));
    let mut cluster = Cluster::build(directory.path(), &program, spec())?;
    let mut supervisors = vec![havre(&mut cluster, deaths)?];
    supervisors.extend(systemd(&mut cluster, deaths).map_err(|e| println!("systemd: {e:#}")).ok());
    supervisors.extend(monit(&cluster, deaths).map_err(|e| println!("monit: {e:#}")).ok());
    println!("from death to script, in ms: deaths, p50, p99, longest");
    for supervisor in &supervisors {
        let times = supervisor.measure(&cluster)?;
        // Percentile by nearest rank.
        let at = |share: f64| times[((times.len() as f64 * share).ceil() as usize).max(1) - 1];
        println!(
            "{:8} {:4} {:8.2} {:8.2} {:8.2}",
            supervisor.name,
            times.len(),
            at(0.5),
            at(0.99),
            at(1.0)
        );
    }
    Ok(())
}

fn spec() -> ClusterSpec {
    let userconfig = "<!DOCTYPE safe>\n<safe>\
        <service mode=\"light\" boot=\"on\" maxloop=\"1000\"><user/>\
        <errd polltimer=\"30\"><proc name=\"sleep\" argregex=\"infinity\" class=\"both\" \
        action=\"restart\"/></errd></service></safe>";
    let start = "#!/bin/bash\nsleep infinity &\necho $! >\"$SAFEUSERVAR/pid\"\n";
    let stop = "#!/bin/bash\necho $EPOCHREALTIME >>\"$SAFEUSERVAR/times\"\n";
    let scripts = [("start_both", start), ("stop_both", stop)];
    let module = ModuleSpec {
        name: MODULE.to_owned(),
        userconfig: userconfig.to_owned(),
        scripts: scripts.map(|(name, text)| (name.to_owned(), text.to_owned())).to_vec(),
    };
    ClusterSpec {
        nodes: vec!["a".to_owned(), "b".to_owned()],
        others: vec!["systemd".to_owned(), "monit".to_owned()],
        networks: 1,
        modules: vec![module],
        ..ClusterSpec::default()
    }
}

fn havre(cluster: &mut Cluster, deaths: usize) -> Result<ProcessSupervisor> {
    cluster.start(0)?;
    cluster.wait_for(0, MODULE, &[State::Up], LIMIT)?;
    let folder = cluster.state_dir(0).join("var").join(MODULE);
    Ok(ProcessSupervisor { name: "havre", machine: 0, folder, life: LIFE, deaths })
}

fn systemd(cluster: &mut Cluster, deaths: usize) -> Result<ProcessSupervisor> {
    let machine = cluster.machine_named("systemd").context("built above")?;
    let folder = cluster.lab().machine(machine).directory().join("app");
    fs::create_dir_all(&folder)?;
    let place = folder.display();
    let unit = format!(
        "[Unit]\nDefaultDependencies=no\nStartLimitIntervalSec=0\n[Service]\n\
         ExecStart=/bin/bash -c 'echo $$$$ >{place}/pid; exec sleep infinity'\n\
         ExecStopPost=/bin/bash -c 'echo $$EPOCHREALTIME >>{place}/times'\n\
         Restart=always\nRestartSec=0\n"
    );
    let units = [("app.service".to_owned(), unit)];
    cluster.lab_mut().machine_mut(machine).start_services(&units)?;
    run(cluster, machine, &["systemctl", "start", "app"])?;
    Ok(ProcessSupervisor { name: "systemd", machine, folder, life: LIFE, deaths })
}

fn monit(cluster: &Cluster, deaths: usize) -> Result<ProcessSupervisor> {
    let machine = cluster.machine_named("monit").context("built above")?;
    let folder = cluster.lab().machine(machine).directory().join("app");
    fs::create_dir_all(&folder)?;
    let place = folder.display();
    let start = folder.join("start");
    fs::write(
        &start,
        format!(
            "#!/bin/bash\necho $EPOCHREALTIME >>{place}/times\n\
             setsid sleep infinity >/dev/null 2>&1 &\necho $! >{place}/pid\n"
        ),
    )?;
    run(cluster, machine, &["chmod", "755", &start.display().to_string()])?;
    run(cluster, machine, &[&start.display().to_string()])?;
    let control = folder.join("monitrc");
    fs::write(
        &control,
        format!(
            "set daemon 1\nset pidfile {place}/monit.pid\nset statefile {place}/monit.state\n\
             set idfile {place}/monit.id\ncheck process app with pidfile {place}/pid\n\
             start program = \"{}\"\nif does not exist then start\n",
            start.display()
        ),
    )?;
    run(cluster, machine, &["chmod", "600", &control.display().to_string()])?;
    run(cluster, machine, &["monit", "-c", &control.display().to_string()])
        .context("is it installed?")?;
    let deaths = deaths.min(MONIT_DEATHS_MAX);
    Ok(ProcessSupervisor { name: "monit", machine, folder, life: MONIT_LIFE, deaths })
}

/// Runs a program on a machine, waits for it to exit and returns its output.
fn run(cluster: &Cluster, machine: usize, arguments: &[&str]) -> Result<String> {
    let mut command = Command::new(arguments[0]);
    command.args(&arguments[1..]).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let output = cluster.lab().machine(machine).spawn(&mut command)?.wait_with_output()?;
    if !output.status.success() {
        bail!("{} ended with {}", arguments.join(" "), output.status);
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

impl ProcessSupervisor {
    /// Kills the process repeatedly. Returns the times from the kill to the script in milliseconds,
    /// shortest first.
    fn measure(&self, cluster: &Cluster) -> Result<Vec<f64>> {
        let mut times = Vec::new();
        let mut last = String::new();
        for number in 0..self.deaths {
            let pid = until(|| {
                let pid = read(&self.folder.join("pid")).trim().to_owned();
                (!pid.is_empty() && pid != last).then_some(pid)
            })
            .context("no new process")?;
            // The delay varies, so that the kills do not synchronise with a polling period.
            std::thread::sleep(self.life + self.life / 8 * (number as u32 % 8));
            let before = self.script_times().len();
            let script = format!("echo $EPOCHREALTIME; kill -9 {pid}");
            let killed = run(cluster, self.machine, &["bash", "-c", &script])?;
            let killed = seconds(&killed).context("bash reads the clock")?;
            let ran =
                until(|| self.script_times().get(before).copied()).context("no script ran")?;
            times.push((ran - killed) * 1_000.0);
            last = pid;
        }
        times.sort_by(f64::total_cmp);
        Ok(times)
    }

    fn script_times(&self) -> Vec<f64> {
        read(&self.folder.join("times")).lines().filter_map(seconds).collect()
    }
}

/// Returns the text of a file, or an empty string if the file does not exist yet.
fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// Parses bash's `EPOCHREALTIME`, whose decimal separator is a comma in some locales.
fn seconds(text: &str) -> Option<f64> {
    text.trim().replace(',', ".").parse().ok()
}

fn until<T>(mut found: impl FnMut() -> Option<T>) -> Result<T> {
    let begun = Instant::now();
    loop {
        if let Some(found) = found() {
            return Ok(found);
        }
        if begun.elapsed() > LIMIT {
            bail!("nothing within {LIMIT:?}");
        }
        std::thread::sleep(POLL);
    }
}
