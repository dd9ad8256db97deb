//! What a module's scripts are told on every system: `[force] FROM TO ACTION` as arguments, and
//! SafeKit's variables in their environment.

mod lines;

use std::{
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use havre_core::effect::{ScriptCall, ScriptEnd};

pub use self::lines::{ScriptLineSink, ScriptLines, decode_output_with, output_text};
use crate::packages::{InstalledModule, PRIVATE_VARIABLES, places};

/// The scripts of one module. All calls block.
pub trait ScriptRunner: Send + Sync + 'static {
    /// Runs a script to its end, or kills it with its children at its limit.
    fn run(&self, call: &ScriptCall) -> ScriptEnd;

    /// Kills every process that the module's scripts started and that still runs; says how many.
    /// Returns when they have ended, or fails after ten seconds.
    fn kill(&self) -> io::Result<u32>;

    /// Kills the services that the scripts have started through the service manager, which `kill`
    /// does not reach. Without this, they run until the forced stop script has ended them.
    fn kill_services(&self) {}
}

/// Where a module's scripts are, and what is in their environment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScriptPlace {
    /// Name of the module (`SAFEMODULE`).
    pub module: String,
    /// Where scripts find the commands `safekit` and `havre` (`SAFE`). Made if need be.
    pub safe: PathBuf,
    /// The same commands, where SafeKit keeps its own programs (`SAFEBIN`). Made if need be.
    pub safe_bin: PathBuf,
    /// The node's state directory (`SAFEVAR`, and `HAVRE_STATE_DIR` for the commands).
    pub safe_var: PathBuf,
    /// The module's scripts (`SAFEUSERBIN`).
    pub user_bin: PathBuf,
    /// The module's configuration (`SAFEUSERCONF`).
    pub user_conf: PathBuf,
    /// The module's working files (`SAFEUSERVAR`).
    pub user_var: PathBuf,
    /// `<var>`s of the configuration.
    pub variables: Vec<(String, String)>,
    /// Whether what scripts print is kept.
    pub logging: bool,
}

impl ScriptPlace {
    /// `None`: the module has no `<user>`, so no script runs.
    pub fn of(state_dir: &Path, module: &InstalledModule) -> Option<Self> {
        let user = module.config.user.as_ref()?;
        let places = places(state_dir, &module.name).map(|(_, path)| path);
        let [safe, safe_bin, safe_var, user_bin, user_conf, user_var] = places;
        Some(Self {
            module: module.name.clone(),
            safe,
            safe_bin,
            safe_var,
            user_bin,
            user_conf,
            user_var,
            variables: user.variables.clone(),
            logging: user.logging,
        })
    }

    /// The environment of the module's programs.
    fn environment(&self) -> Vec<(String, OsString)> {
        let paths = [
            ("SAFE", &self.safe),
            ("SAFEBIN", &self.safe_bin),
            ("SAFEVAR", &self.safe_var),
            ("HAVRE_STATE_DIR", &self.safe_var),
            ("SAFEUSERBIN", &self.user_bin),
            ("SAFEUSERCONF", &self.user_conf),
            ("SAFEUSERVAR", &self.user_var),
        ];
        let mut all = vec![("SAFEMODULE".to_owned(), OsString::from(&self.module))];
        all.extend(paths.map(|(name, path)| (name.to_owned(), path.clone().into_os_string())));
        all.extend(self.variables.iter().map(|(name, value)| (name.clone(), value.into())));
        all
    }

    /// Prepares a program of the module.
    pub fn command(&self, path: &Path) -> Command {
        let mut command = launch(path);
        command.current_dir(&self.user_bin).envs(self.environment()).stdin(Stdio::null());
        for variable in PRIVATE_VARIABLES {
            command.env_remove(variable);
        }
        command
    }
}

/// Prepares a program, with the interpreter that its ending asks for on Windows. The standard
/// library gives `.cmd` and `.bat` to cmd.exe, and quotes their arguments so that they stay text.
pub fn launch(path: &Path) -> Command {
    let ending = path.extension().filter(|_| cfg!(windows)).unwrap_or_default();
    let (interpreter, options): (_, &[_]) = match ending.to_ascii_lowercase().to_str() {
        Some("ps1") => (
            r"WindowsPowerShell\v1.0\powershell.exe",
            &["-NoProfile", "-NonInteractive", "-ExecutionPolicy", "Bypass", "-File"],
        ),
        Some("vbs") => ("cscript.exe", &["//NoLogo"]),
        _ => return Command::new(path),
    };
    let mut command = windows_tool(interpreter);
    command.args(options).arg(path);
    command
}

/// A program that comes with Windows, whatever `PATH` says.
pub fn windows_tool(name: &str) -> Command {
    let root = std::env::var_os("SystemRoot").unwrap_or_else(|| r"C:\Windows".into());
    Command::new(Path::new(&root).join("System32").join(name))
}

/// `[force] FROM TO ACTION`, and `-Services "a, b"` if only some services are meant.
pub fn arguments(call: &ScriptCall) -> Vec<String> {
    let force = call.force.then(|| "force".to_owned());
    let change = [call.from.to_string(), call.to.to_string(), call.action.word().to_owned()];
    let services = call.services.iter().flat_map(|names| ["-Services".to_owned(), names.clone()]);
    force.into_iter().chain(change).chain(services).collect()
}
