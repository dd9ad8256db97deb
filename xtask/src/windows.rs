//! `cargo xtask windows`: lints the crates for Windows, builds the program, and runs under wine the
//! tests of `runtime-windows` and a laboratory with two such nodes.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use anyhow::{Context, Result, ensure};

use crate::cross::{Checked, Tools};

const TARGET: &str = "x86_64-pc-windows-gnu";
const PACKAGES: [&str; 6] =
    ["havre-core", "havre-runtime", "havre-sim", "havre-console", "havre-windows", "havre-cli"];
/// Compiles the C parts of `ring`; and the package that has it.
const COMPILER: (&str, &str) = ("x86_64-w64-mingw32-gcc", "gcc-mingw-w64-x86-64-win32");
/// Where Debian's package `wine64` puts it; `WINELOADER` names another.
const WINE: &str = "/usr/lib/wine/wine64";
/// Tests that need one of these are ignored under wine, also in CI.
const WINE_LACKS: &str = "PowerShell,junctions,sparse files,an iSCSI initiator";
const PROGRAM: [&str; 6] =
    ["--profile", "wine", "--package", "havre-windows", "--package", "havre-cli"];

/// Skipped without the C compiler or the target's standard library; the tests without wine.
pub(crate) fn check(root: &Path) -> Result<Checked> {
    let (compiler, package) = COMPILER;
    if !Command::new(compiler).arg("--version").output().is_ok_and(|done| done.status.success()) {
        return Ok(Checked::Skipped(format!("no {compiler}: install the package {package}")));
    }
    let Some(tools) = Tools::install(root, TARGET)? else {
        return Ok(Checked::Skipped("its standard library cannot be had here".to_owned()));
    };
    let mut clippy = tools.cargo("clippy")?;
    // With the profile of the build, so that macros and C parts are compiled once.
    clippy.args(["--quiet", "--keep-going", "--profile", "wine"]);
    clippy.args(PACKAGES.iter().flat_map(|package| ["--package", package]));
    step(root, "clippy", clippy.args(["--", "-D", "warnings"]))?;
    step(root, "build", tools.cargo("build")?.arg("--quiet").args(PROGRAM))?;

    let wine = env::var_os("WINELOADER").map_or(WINE.into(), PathBuf::from);
    if !wine.exists() {
        return Ok(Checked::Skipped("it compiles, but its tests need the package wine64".into()));
    }
    under_wine(root, &tools, &wine).map(|()| Checked::Good)
}

fn under_wine(root: &Path, tools: &Tools, wine: &Path) -> Result<()> {
    let built = root.join(env::var_os("CARGO_TARGET_DIR").unwrap_or("target".into())).join(TARGET);
    let run = |what, command: &mut Command| {
        command
            .env("WINELOADER", wine)
            .env("WINEPREFIX", built.join("prefix"))
            .env("WINEDEBUG", "-all")
            .env("LC_ALL", "C.UTF-8")
            .env("CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER", wine)
            .env("HAVRE_WINDOWS_EXE", built.join("wine/havre.exe"))
            .env("HAVRE_TESTS_MAY_LACK", WINE_LACKS)
            .env("RUST_TEST_THREADS", "1");
        step(root, what, command)
    };
    run("wine's prefix", Command::new("sh").arg("xtask/wine-prefix.sh"))?;
    run("tests under wine", tools.cargo("test")?.args(PROGRAM).arg("--lib"))?;
    run("self-test", tools.cargo("test")?.args(PROGRAM).args(["--test", "main", "selftest::"]))?;
    // A single package would have other features than `cargo test --workspace` has built.
    let tests = ["test", "--locked", "--workspace", "--test", "system", "wine_"];
    run(
        "nodes under wine",
        Command::new("cargo").args(tests).args(["--", "--ignored", "--nocapture"]),
    )
}

fn step(root: &Path, what: &str, command: &mut Command) -> Result<()> {
    let begun = Instant::now();
    eprintln!("Windows: {what}");
    crate::forget_package(command);
    let status =
        command.current_dir(root).status().with_context(|| format!("cannot run {what}"))?;
    ensure!(status.success(), "Windows: {what} failed");
    eprintln!("Windows: {what} took {} s", begun.elapsed().as_secs());
    Ok(())
}
