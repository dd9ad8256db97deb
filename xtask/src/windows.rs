//! `cargo xtask windows`: checks that the parts that any operating system can use compile for
//! Windows, without warnings. Nothing runs there yet: a crate `runtime-windows` is still missing.

use std::{path::Path, process::Command};

use anyhow::{Context, Result, bail};

use crate::cross::{Checked, Tools};

const TARGET: &str = "x86_64-pc-windows-gnu";
const PACKAGES: [&str; 4] = ["havre-core", "havre-runtime", "havre-sim", "havre-console"];
/// Compiles the C parts of `ring`; and the package that has it.
const COMPILER: (&str, &str) = ("x86_64-w64-mingw32-gcc", "gcc-mingw-w64-x86-64-win32");

/// Runs clippy for the target. Skipped without the C compiler or the target's standard library.
pub(crate) fn check(root: &Path) -> Result<Checked> {
    let (compiler, package) = COMPILER;
    if !Command::new(compiler).arg("--version").output().is_ok_and(|done| done.status.success()) {
        return Ok(Checked::Skipped(format!("no {compiler}: install the package {package}")));
    }
    let Some(tools) = Tools::install(root, TARGET)? else {
        return Ok(Checked::Skipped("its standard library cannot be had here".to_owned()));
    };
    let packages = PACKAGES.iter().flat_map(|package| ["--package", package]);
    let mut cargo = tools.cargo("clippy")?;
    cargo.args(["--quiet", "--keep-going"]).args(packages).args(["--", "-D", "warnings"]);
    let status = cargo.current_dir(root).status().context("cannot run cargo")?;
    if !status.success() {
        bail!("{} do not compile for {TARGET} without warnings", PACKAGES.join(", "));
    }
    Ok(Checked::Good)
}
