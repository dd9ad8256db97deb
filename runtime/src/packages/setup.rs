//! Runs a module's configuration scripts. Unlike its other scripts, they run when the configuration
//! changes, not when the state changes.
//!
//! | script | when it runs, on every node that receives the configuration |
//! |---|---|
//! | `confcheck` | before any node applies the configuration; a non-zero status rejects it |
//! | `config`, `postconfig` | after the configuration was applied, in this order |
//! | `deconfig` | before the configuration is removed |
//!
//! They get the same environment as the other scripts, and each may run for [`SETUP_LIMIT`]. The
//! daemon can also repeat `confcheck` while the module runs, with the argument `repeated`.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use havre_core::config::error::{Diagnostic, Severity};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{InstalledModule, PRIVATE_VARIABLES, places, put_commands};
use crate::system::{
    host::HostSystem,
    script::{launch, output_text, windows_tool},
};

/// The timeout of each configuration script.
pub const SETUP_LIMIT: Duration = Duration::from_secs(60);

/// The interval between checks of whether a script has exited.
const POLL: Duration = Duration::from_millis(10);
/// The limits on how much of each script's output is kept.
const OUTPUT_BYTES_MAX: u64 = 32 * 1024;
const LINES_MAX: usize = 200;
const REASON_CHARS_MAX: usize = 500;

/// The SafeKit scripts that Havre never calls, each with what replaces it.
const NEVER_CALLED: [(&str, &str); 3] = [
    ("update", "`havre module config` applies the changes that a running module allows"),
    ("state", "`havre state` needs no script"),
    ("level", "`havre level` needs no script"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
// Each variant is named after the script's file.
pub enum SetupScript {
    Confcheck,
    Config,
    Postconfig,
    Deconfig,
}

impl SetupScript {
    const fn file_name(self) -> &'static str {
        match self {
            Self::Confcheck => "confcheck",
            Self::Config => "config",
            Self::Postconfig => "postconfig",
            Self::Deconfig => "deconfig",
        }
    }
}

/// The output and result of configuration scripts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SetupReport {
    /// The output lines, each prefixed with the script's name.
    pub lines: Vec<String>,
    /// The name of the script that failed, and how it failed.
    pub failure: Option<String>,
}

impl SetupReport {
    /// Returns the failure, followed by all output lines. Returns `None` if every script succeeded.
    pub fn complaint(&self) -> Option<String> {
        let failure = self.failure.as_ref()?;
        let lines: String = self.lines.iter().map(|line| format!("\n    {line}")).collect();
        Some(format!("{failure}{lines}"))
    }
}

/// Returns a notice if `file` is a script that SafeKit would call but Havre does not.
pub fn diagnosis(file: &Path) -> Option<Diagnostic> {
    let name = if cfg!(windows) { file.file_stem() } else { file.file_name() }?.to_str()?;
    let known = NEVER_CALLED.iter().find(|(known, _)| *known == name);
    let remedy = match known {
        Some((_, instead)) => *instead,
        None if name.starts_with("_rfs_") => "replication calls no scripts",
        None => return None,
    };
    let message = format!("the script {name} is never called");
    let (file, remedy) = (file.to_owned(), remedy.to_owned());
    Some(Diagnostic {
        file,
        line: 1,
        column: 1,
        severity: Severity::Notice,
        message,
        remedy,
        ..Diagnostic::default()
    })
}

/// Runs `scripts` in order and stops at the first failure. Scripts that the module does not have
/// are skipped. Blocks until the scripts have exited.
///
/// The scripts are taken from `module.dir`, which need not be the active folder.
pub fn run(state_dir: &Path, module: &InstalledModule, scripts: &[SetupScript]) -> SetupReport {
    let mut report = SetupReport::default();
    // A module without a <user> element runs no scripts.
    if module.config.user.is_none() {
        return report;
    }
    for script in scripts {
        let name = script.file_name();
        let Some(path) = HostSystem::OWN.find_program(&module.dir.join("bin"), name) else {
            continue;
        };
        let (output, ended) = match run_one(state_dir, module, &path, None) {
            Ok(done) => done,
            Err(error) => (String::new(), Err(ScriptFailure::Start(error))),
        };
        let lines = output.lines().take(LINES_MAX);
        let lines = lines.map(|line| line.trim_end().replace(char::is_control, " "));
        report.lines.extend(lines.map(|line| format!("{name}: {line}")));
        if let Err(how) = ended {
            report.failure = Some(format!("{name} {how}"));
            return report;
        }
    }
    report
}

/// What a `confcheck` says about a running module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ConfcheckResult {
    /// Has the `same:` lines, as in a [`SetupReport`].
    Accepted(Vec<String>),
    /// The script's first error, or else its last line.
    Refused(String),
    /// The script could not be started, or was killed by somebody else.
    Unknown,
}

/// Runs the `confcheck` of a running module. Blocks until the script has exited.
pub(crate) fn repeat_confcheck(state_dir: &Path, module: &InstalledModule) -> ConfcheckResult {
    let name = SetupScript::Confcheck.file_name();
    let Some(path) = HostSystem::OWN.find_program(&module.dir.join("bin"), name) else {
        return ConfcheckResult::Accepted(Vec::new());
    };
    let Ok((output, ended)) = run_one(state_dir, module, &path, Some("repeated")) else {
        return ConfcheckResult::Unknown;
    };
    let plain = |line: &str| line.trim().replace(char::is_control, " ");
    let lines = Vec::from_iter(output.lines().map(plain).filter(|line| !line.is_empty()));
    match ended {
        Ok(()) => {
            let same = lines.iter().filter(|line| line.starts_with("same:")).take(LINES_MAX);
            let same = Vec::from_iter(same.map(|line| format!("{name}: {line}")));
            let (file, text) = (same_values_file(state_dir, &module.name), same.join("\n"));
            if !fs::read_to_string(&file).is_ok_and(|old| old == text) {
                // The next run tries again, and the peer allows for one interval of old values.
                let _ = fs::write(file, text);
            }
            ConfcheckResult::Accepted(same)
        }
        Err(ScriptFailure::Status(status)) if status.code().is_none() => ConfcheckResult::Unknown,
        Err(ScriptFailure::Status(status)) => {
            let error = lines.iter().find_map(|line| line.strip_prefix("error: "));
            let reason = error.or(lines.last().map(String::as_str));
            let reason = reason.map_or(status.to_string(), str::to_owned);
            ConfcheckResult::Refused(reason.chars().take(REASON_CHARS_MAX).collect())
        }
        Err(failure) => ConfcheckResult::Refused(format!("it {failure}")),
    }
}

/// Returns the `same:` lines of the last repeated `confcheck` that has accepted this node.
pub(crate) fn last_same_values(state_dir: &Path, module: &str) -> Vec<String> {
    let text = fs::read_to_string(same_values_file(state_dir, module)).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

fn same_values_file(state_dir: &Path, module: &str) -> PathBuf {
    let [.., (_, user_var)] = places(state_dir, module);
    user_var.join("confcheck.same")
}

#[derive(Debug, thiserror::Error)]
enum ScriptFailure {
    #[error("cannot be run: {0}")]
    Start(io::Error),
    #[error("failed ({0})")]
    Status(std::process::ExitStatus),
    #[error("was killed: it ran for more than {} s", SETUP_LIMIT.as_secs())]
    TimedOut,
}

/// Runs one script until it exits or times out. Returns its output and its result.
fn run_one(
    state_dir: &Path,
    module: &InstalledModule,
    path: &Path,
    argument: Option<&str>,
) -> io::Result<(String, Result<(), ScriptFailure>)> {
    static RUNS: AtomicU64 = AtomicU64::new(0);
    let places = places(state_dir, &module.name);
    let [(_, safe), (_, safe_bin), (_, safe_var), _, _, (_, user_var)] = &places;
    put_commands(safe, safe_bin)?;
    fs::create_dir_all(user_var)?;
    let (bin, conf) = (module.dir.join("bin"), module.dir.join("conf"));
    let script = path.file_name().unwrap_or_default().display();
    let (process, run) = (std::process::id(), RUNS.fetch_add(1, Ordering::Relaxed));
    let printed = ScriptOutput(user_var.join(format!("{script}.{process}.{run}.txt")));
    let file = File::create(&printed.0)?;
    let mut command = launch(path);
    command
        .args(argument)
        .current_dir(&bin)
        .env("SAFEMODULE", &module.name)
        .env("HAVRE_STATE_DIR", safe_var)
        .envs(places.iter().map(|(name, place)| (name, place)))
        .envs([("SAFEUSERBIN", &bin), ("SAFEUSERCONF", &conf)])
        .envs(module.config.user.iter().flat_map(|user| user.variables.iter().cloned()))
        .stdin(Stdio::null())
        .stdout(file.try_clone()?)
        .stderr(file);
    for variable in PRIVATE_VARIABLES {
        command.env_remove(variable);
    }
    // Use a new process group, so that a timeout also kills the script's children.
    #[cfg(unix)]
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    let begun = Instant::now();
    let mut child = loop {
        match command.spawn() {
            // Retry, because a script cannot be executed while it is open for writing. A process
            // that another thread is spawning may briefly hold an inherited handle to the script.
            Err(error)
                if error.kind() == io::ErrorKind::ExecutableFileBusy
                    && begun.elapsed() < Duration::from_secs(1) =>
            {
                std::thread::sleep(POLL);
            }
            started => break started?,
        }
    };
    let ended = match wait(&mut child, SETUP_LIMIT)? {
        Some(status) if status.success() => Ok(()),
        Some(status) => Err(ScriptFailure::Status(status)),
        None => Err(ScriptFailure::TimedOut),
    };
    let mut bytes = Vec::new();
    File::open(&printed.0)?.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok((output_text(&bytes), ended))
}

/// Waits up to `limit` for a process to exit. On timeout, kills the process and its children and
/// returns `None`.
pub(crate) fn wait(child: &mut Child, limit: Duration) -> io::Result<Option<ExitStatus>> {
    let end = Instant::now() + limit;
    while Instant::now() < end {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        std::thread::sleep(POLL);
    }
    let pid = child.id().to_string();
    // Kill the children. A failure is ignored, because the process itself is killed below.
    let _ = if cfg!(windows) {
        windows_tool("taskkill.exe").args(["/F", "/T", "/PID", &pid]).stdout(Stdio::null()).status()
    } else {
        Command::new("sh").args(["-c", "kill -s KILL -- \"-$0\"", &pid]).status()
    };
    child.kill()?;
    child.wait()?;
    Ok(None)
}

/// The temporary file that captures a script's output. It is removed on drop.
struct ScriptOutput(PathBuf);

impl Drop for ScriptOutput {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}
