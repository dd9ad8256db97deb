//! Places of a module: what its scripts find in their environment, and `%NAME%` in its
//! configuration.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// Variables of the service manager that scripts must not see.
pub const PRIVATE_VARIABLES: [&str; 5] =
    ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "LISTEN_FDS", "LISTEN_PID"];

/// The directories that scripts of a module find in their environment, by variable.
pub fn places(state_dir: &Path, name: &str) -> [(&'static str, PathBuf); 6] {
    let state_dir = std::path::absolute(state_dir).unwrap_or_else(|_| state_dir.to_owned());
    let (safe, active) = (state_dir.join("safe"), state_dir.join("active").join(name));
    // Scripts for Windows write `%SAFE%safekit` as well as `%SAFE%\safekit`.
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

/// Variables that `%NAME%` in a configuration may use. Not those of the process: the shell of a
/// technician and the daemon would then read one file differently.
pub fn environment(state_dir: &Path, name: &str) -> BTreeMap<String, String> {
    let places = places(state_dir, name);
    let places = places.iter().map(|(name, path)| ((*name).to_owned(), path.display().to_string()));
    places.chain([("SAFEMODULE".to_owned(), name.to_owned())]).collect()
}
