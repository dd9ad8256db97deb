//! Toolchains for cross-compiling. Each toolchain contains the standard library, built from the
//! sources of exactly this rustc. It also contains a linker if the target needs a special one. A
//! toolchain is installed only once, under the build directory.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail};

/// The exit code of the installation script if the standard library's sources are not available.
const UNAVAILABLE: i32 = 3;

/// The result of a check that this machine may be unable to make. A failed check is an error.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Checked {
    Good,
    /// A prerequisite is not available on this machine. The text names it.
    Skipped(String),
}

/// The toolchain for a target.
pub(crate) struct Tools {
    place: PathBuf,
    target: &'static str,
}

impl Tools {
    /// Installs the missing parts of the toolchain. Returns `None` if the toolchain is not
    /// available.
    pub(crate) fn install(root: &Path, target: &'static str) -> Result<Option<Self>> {
        let place = place(root);
        let script = root.join("xtask/cross-toolchain.sh");
        let status =
            Command::new("sh").arg(&script).arg(target).arg(&place).current_dir(root).status();
        let status = status.with_context(|| format!("cannot run {}", script.display()))?;
        match status.code() {
            Some(0) => Ok(Some(Self { place, target })),
            Some(UNAVAILABLE) => Ok(None),
            _ => bail!("{} ended with {status}", script.display()),
        }
    }

    pub(crate) fn place(&self) -> &Path {
        &self.place
    }

    /// Returns a cargo command that builds for the target.
    pub(crate) fn cargo(&self, command: &str) -> Result<Command> {
        let path = env::var_os("PATH").unwrap_or_default();
        let paths = std::iter::once(self.place.join("bin")).chain(env::split_paths(&path));
        let target = self.target.to_uppercase().replace('-', "_");
        let mut cargo = Command::new("cargo");
        cargo
            .args([command, "--locked", "--target", self.target])
            .env_remove("RUSTFLAGS")
            .env_remove("CARGO_ENCODED_RUSTFLAGS")
            .env("PATH", env::join_paths(paths).context("a directory name contains a colon")?)
            .env(
                format!("CARGO_TARGET_{target}_RUSTFLAGS"),
                format!("--sysroot {}", self.place.join("sysroot").display()),
            );
        Ok(cargo)
    }
}

/// Returns where the toolchains are kept: in `HAVRE_CROSS_TOOLS` if that is set, and otherwise
/// under the build directory.
pub(crate) fn place(root: &Path) -> PathBuf {
    match env::var_os("HAVRE_CROSS_TOOLS") {
        Some(place) => PathBuf::from(place),
        None => root.join("target/cross-tools"),
    }
}
