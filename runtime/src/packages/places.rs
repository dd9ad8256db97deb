//! The folders and variables of a module. The module's scripts receive them as environment
//! variables, and its configuration can use them as `%NAME%`.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// The service manager's environment variables, which scripts must not inherit.
pub const PRIVATE_VARIABLES: [&str; 5] =
    ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "LISTEN_FDS", "LISTEN_PID"];

/// Returns the directory variables in the environment of a module's scripts, as names and paths.
pub fn places(state_dir: &Path, name: &str) -> [(&'static str, PathBuf); 6] {
    let state_dir = std::path::absolute(state_dir).unwrap_or_else(|_| state_dir.to_owned());
    let (safe, active) = (state_dir.join("safe"), state_dir.join("active").join(name));
    // Add a trailing separator, because Windows scripts write both `%SAFE%safekit` and
    // `%SAFE%\safekit`.
    let folder = |path: PathBuf| if cfg!(windows) { path.join("") } else { path };
    [
        ("SAFE", folder(safe.clone())),
        ("SAFEBIN", folder(safe.join("bin"))),
        ("SAFEVAR", state_dir.clone()),
        ("SAFEUSERBIN", active.join("bin")),
        ("SAFEUSERCONF", active.join("conf")),
        ("SAFEUSERVAR", state_dir.join("var").join(name)),
    ]
}

/// Returns the variables that a configuration may use as `%NAME%`. The process's environment is
/// excluded, because a technician's shell and the daemon would otherwise interpret the same file
/// differently.
pub fn environment(state_dir: &Path, name: &str) -> BTreeMap<String, String> {
    let places = places(state_dir, name);
    let places = places.iter().map(|(name, path)| ((*name).to_owned(), path.display().to_string()));
    places.chain([("SAFEMODULE".to_owned(), name.to_owned())]).collect()
}
