//! The conventions for calling a module's scripts, which are the same on every system. Scripts get
//! `[force] FROM TO ACTION` as arguments, and SafeKit's variables in their environment.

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

/// Runs the scripts of one module. All methods block.
pub trait ScriptRunner: Send + Sync + 'static {
    /// Runs a script until it exits. On timeout, kills the script and its children.
    fn run(&self, call: &ScriptCall) -> ScriptEnd;

    /// Kills all remaining processes that the module's scripts have started, and returns their
    /// number. Waits until they have exited, and fails after ten seconds.
    fn kill(&self) -> io::Result<u32>;

    /// Kills the services that the scripts started through the service manager. `kill` does not
    /// reach these services, so they would keep running until the stop script is run with `force`.
    fn kill_services(&self) {}
}

/// The location and environment of a module's scripts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScriptPlace {
    /// The name of the module (`SAFEMODULE`).
    pub module: String,
    /// The folder with the commands `safekit` and `havre` (`SAFE`). It is created if necessary.
    pub safe: PathBuf,
    /// The folder in which SafeKit keeps its own programs (`SAFEBIN`). It contains the same
    /// commands, and is created if necessary.
    pub safe_bin: PathBuf,
    /// The node's state directory (`SAFEVAR`, and `HAVRE_STATE_DIR` for the commands).
    pub safe_var: PathBuf,
    /// The module's scripts (`SAFEUSERBIN`).
    pub user_bin: PathBuf,
    /// The module's configuration (`SAFEUSERCONF`).
    pub user_conf: PathBuf,
    /// The module's working files (`SAFEUSERVAR`).
    pub user_var: PathBuf,
    /// The `<var>` elements of the configuration.
    pub variables: Vec<(String, String)>,
    /// Whether the scripts' output is logged.
    pub logging: bool,
    /// The files that scripts source to get a virtual host name (`<vhost>`).
    pub envfiles: Vec<PathBuf>,
}

impl ScriptPlace {
    /// Returns the script location of a module, or `None` if the module has no `<user>` element and
    /// therefore runs no scripts.
    pub fn of(state_dir: &Path, module: &InstalledModule) -> Option<Self> {
        let user = module.config.user.as_ref()?;
        let places = places(state_dir, &module.name).map(|(_, path)| path);
        let [safe, safe_bin, safe_var, user_bin, user_conf, user_var] = places;
        let hosts = module.config.virtual_hosts.iter();
        Some(Self {
            envfiles: hosts.map(|host| user_bin.join(&host.envfile)).collect(),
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

    /// Returns the environment of the module's programs.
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

    /// Builds the command that runs one of the module's programs.
    pub fn command(&self, path: &Path) -> Command {
        let mut command = launch(path);
        command.current_dir(&self.user_bin).envs(self.environment()).stdin(Stdio::null());
        for variable in PRIVATE_VARIABLES {
            command.env_remove(variable);
        }
        command
    }
}

/// Builds the command that runs `path`. On Windows, the file's extension selects the interpreter.
/// The standard library itself passes `.cmd` and `.bat` files to cmd.exe, and quotes their
/// arguments so that cmd.exe does not interpret them.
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

/// Builds the command for a program that comes with Windows, without consulting `PATH`.
pub fn windows_tool(name: &str) -> Command {
    let root = std::env::var_os("SystemRoot").unwrap_or_else(|| r"C:\Windows".into());
    Command::new(Path::new(&root).join("System32").join(name))
}

/// Returns a script's arguments: `[force] FROM TO ACTION`, followed by `-Services "a, b"` if the
/// call concerns only some services.
pub fn arguments(call: &ScriptCall) -> Vec<String> {
    let force = call.force.then(|| "force".to_owned());
    let change = [call.from.to_string(), call.to.to_string(), call.action.word().to_owned()];
    let services = call.services.iter().flat_map(|names| ["-Services".to_owned(), names.clone()]);
    force.into_iter().chain(change).chain(services).collect()
}
