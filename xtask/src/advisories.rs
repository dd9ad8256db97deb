//! Checks the dependencies against the RustSec advisory database, and for yanked versions.
//!
//! The database is downloaded in a step of its own, so that a machine without a network is told
//! apart from a dependency with an advisory.

use std::{
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, bail};

use crate::{cargo, cargo_command, cross::Checked, forget_package, has_cargo_deny};

/// How long the download of the database may take.
const DOWNLOAD_SECONDS: &str = "120";

/// Downloads the database and runs the check. Skips the check if the download fails.
pub(crate) fn check(root: &Path) -> Result<Checked> {
    if !has_cargo_deny(root) {
        return Ok(Checked::Skipped("run `cargo install cargo-deny` first".to_owned()));
    }
    let mut fetch = Command::new("timeout");
    fetch.arg(DOWNLOAD_SECONDS).arg(cargo_command(root).get_program());
    forget_package(fetch.args(["deny", "fetch", "db"]).current_dir(root).stdin(Stdio::null()));
    let fetched = fetch.output().context("cannot run timeout")?;
    if !fetched.status.success() {
        let printed = String::from_utf8_lossy(&fetched.stderr);
        let reason = printed.lines().find(|line| !line.is_empty()).unwrap_or("it took too long");
        return Ok(Checked::Skipped(format!(
            "cannot download the advisory database ({reason}); run `cargo xtask advisories` on a \
             machine that reaches github.com"
        )));
    }
    cargo(root, &["deny", "--locked", "check", "--disable-fetch", "advisories"]).context(
        "update the crates that are named above, or add an exception with a reason to deny.toml",
    )?;
    Ok(Checked::Good)
}

/// Runs `cargo xtask advisories`. Unlike `ci`, it fails if the check cannot be made.
pub(crate) fn run(root: &Path) -> Result<()> {
    match check(root)? {
        Checked::Good => println!("ok      advisories"),
        Checked::Skipped(reason) => bail!("the advisories were NOT checked: {reason}"),
    }
    Ok(())
}
