//! Scripts that belong to the configuration of a module, not to its states.
//!
//! | script | when it runs, on every node that takes the configuration |
//! |---|---|
//! | `confcheck` | before any node applies it: another status than 0 refuses it |
//! | `config`, `postconfig` | after it was applied, in this order |
//! | `deconfig` | before it is taken away |
//!
//! They get the environment of the other scripts, and may run for [`SETUP_LIMIT`] each.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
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

/// How long such a script may run.
pub const SETUP_LIMIT: Duration = Duration::from_secs(60);

/// Pause between two checks whether a script has ended.
const POLL: Duration = Duration::from_millis(10);
/// What is kept of its output.
const OUTPUT_BYTES_MAX: u64 = 32 * 1024;
const LINES_MAX: usize = 200;

/// Scripts of SafeKit that are never called, and what there is instead.
const NEVER_CALLED: [(&str, &str); 3] = [
    ("update", "what may change while the module runs does so by `havre module config`"),
    ("state", "`havre state` needs no help of the module"),
    ("level", "`havre level` needs no help of the module"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
// The names are the scripts' file names.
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

/// What scripts of a configuration said and how they ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SetupReport {
    /// What they printed, line by line, each with the script's name before it.
    pub lines: Vec<String>,
    /// The first that failed, and how.
    pub failure: Option<String>,
}

impl SetupReport {
    /// The failure with all that was printed before it; `None` if all went well.
    pub fn complaint(&self) -> Option<String> {
        let failure = self.failure.as_ref()?;
        let lines: String = self.lines.iter().map(|line| format!("\n    {line}")).collect();
        Some(format!("{failure}{lines}"))
    }
}

/// Says that a file of `bin` is a script that SafeKit would call and Havre never does, if so.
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

/// Runs those of the scripts that the module has, up to the first that fails. Blocks.
///
/// They come from the module's own folder, which need not be the active one.
pub fn run(state_dir: &Path, module: &InstalledModule, scripts: &[SetupScript]) -> SetupReport {
    let mut report = SetupReport::default();
    // Without <user>, no script of a module runs.
    if module.config.user.is_none() {
        return report;
    }
    for script in scripts {
        let name = script.file_name();
        let Some(path) = HostSystem::OWN.find_program(&module.dir.join("bin"), name) else {
            continue;
        };
        let (output, ended) = match run_one(state_dir, module, &path) {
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

#[derive(Debug, thiserror::Error)]
enum ScriptFailure {
    #[error("cannot be run: {0}")]
    Start(io::Error),
    #[error("failed ({0})")]
    Status(std::process::ExitStatus),
    #[error("was killed: it ran for more than {} s", SETUP_LIMIT.as_secs())]
    TimedOut,
}

/// Runs one script to its end, or to its limit: what it printed, and how it failed.
fn run_one(
    state_dir: &Path,
    module: &InstalledModule,
    path: &Path,
) -> io::Result<(String, Result<(), ScriptFailure>)> {
    let places = places(state_dir, &module.name);
    let [(_, safe), (_, safe_bin), (_, safe_var), _, _, (_, user_var)] = &places;
    put_commands(safe, safe_bin)?;
    fs::create_dir_all(user_var)?;
    let (bin, conf) = (module.dir.join("bin"), module.dir.join("conf"));
    let script = path.file_name().unwrap_or_default().display();
    let printed = ScriptOutput(user_var.join(format!("{script}.{}.txt", std::process::id())));
    let file = File::create(&printed.0)?;
    let mut command = launch(path);
    command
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
    // A group of its own, so that everything it started ends at the limit.
    #[cfg(unix)]
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    let begun = Instant::now();
    let mut child = loop {
        match command.spawn() {
            // A process that is being started elsewhere may hold the script open for a moment.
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

/// Waits for the end of a process; `None`: it did not come in time, and the process was killed.
pub(crate) fn wait(child: &mut Child, limit: Duration) -> io::Result<Option<ExitStatus>> {
    let end = Instant::now() + limit;
    while Instant::now() < end {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        std::thread::sleep(POLL);
    }
    let pid = child.id().to_string();
    // The process itself is killed below, whatever becomes of this.
    let _ = if cfg!(windows) {
        windows_tool("taskkill.exe").args(["/F", "/T", "/PID", &pid]).stdout(Stdio::null()).status()
    } else {
        Command::new("sh").args(["-c", "kill -s KILL -- \"-$0\"", &pid]).status()
    };
    child.kill()?;
    child.wait()?;
    Ok(None)
}

/// A file that takes what a script prints; removed when it has been read.
struct ScriptOutput(PathBuf);

impl Drop for ScriptOutput {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}
