//! `cargo xtask windows`: lints the crates for Windows and builds the program. Then it uses Wine to
//! run the tests of `runtime-windows` and a laboratory with two Windows nodes.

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
/// The compiler for the C parts of `ring`, and the package that provides it.
const COMPILER: (&str, &str) = ("x86_64-w64-mingw32-gcc", "gcc-mingw-w64-x86-64-win32");
/// Where Debian's package `wine64` installs Wine. `WINELOADER` overrides this path.
const WINE: &str = "/usr/lib/wine/wine64";
/// The prerequisites that Wine lacks. Tests that need one of them are ignored, even in CI.
const WINE_LACKS: &str = "PowerShell,junctions,sparse files,an iSCSI initiator";
const PROGRAM: [&str; 6] =
    ["--profile", "wine", "--package", "havre-windows", "--package", "havre-cli"];

/// How much of the check to run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WindowsSteps {
    Build,
    BuildAndTest,
}

/// Runs the check. It is skipped if the C compiler or the target's standard library is missing. If
/// only Wine is missing, only the tests are skipped.
pub(crate) fn check(root: &Path, steps: WindowsSteps) -> Result<Checked> {
    let (compiler, package) = COMPILER;
    if !Command::new(compiler).arg("--version").output().is_ok_and(|done| done.status.success()) {
        return Ok(Checked::Skipped(format!("no {compiler}: install the package {package}")));
    }
    let Some(tools) = Tools::install(root, TARGET)? else {
        return Ok(Checked::Skipped(
            "Rust's standard library for Windows is not available on this machine".to_owned(),
        ));
    };
    let mut clippy = tools.cargo("clippy")?;
    // Use the same profile as the build, so that macros and C code are compiled only once.
    clippy.args(["--quiet", "--keep-going", "--profile", "wine"]);
    clippy.args(PACKAGES.iter().flat_map(|package| ["--package", package]));
    step(root, "clippy", clippy.args(["--", "-D", "warnings"]))?;
    step(root, "build", tools.cargo("build")?.arg("--quiet").args(PROGRAM))?;
    if steps == WindowsSteps::Build {
        let mut tests = tools.cargo("test")?;
        tests.args(PROGRAM).args(["--quiet", "--no-run", "--lib", "--test", "main"]);
        return step(root, "build of the tests", &mut tests).map(|()| Checked::Good);
    }

    let wine = env::var_os("WINELOADER").map_or(WINE.into(), PathBuf::from);
    if !wine.exists() {
        return Ok(Checked::Skipped(
            "the code compiles, but the tests need the package wine64".into(),
        ));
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
            // `lab/tests/wine_support/node.sh` explains the use of setarch.
            .env(
                "CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER",
                format!("setarch -R {}", wine.display()),
            )
            .env("HAVRE_WINDOWS_EXE", built.join("wine/havre.exe"))
            .env("HAVRE_TESTS_MAY_LACK", WINE_LACKS)
            .env("RUST_TEST_THREADS", "1");
        step(root, what, command)
    };
    run("wine's prefix", Command::new("setarch").args(["-R", "sh", "xtask/wine-prefix.sh"]))?;
    run("tests under wine", tools.cargo("test")?.args(PROGRAM).arg("--lib"))?;
    run("self-test", tools.cargo("test")?.args(PROGRAM).args(["--test", "main", "selftest::"]))?;
    // Build the whole workspace. A single package would get different features than under `cargo
    // test --workspace`, and would therefore be compiled again.
    let tests = ["test", "--locked", "--workspace", "--test", "system", "wine_"];
    // Whoever asks for a number of power cuts has time for the longer tests too.
    let skipped = env::var_os("HAVRE_ROUNDS").is_none().then_some("--skip=::thoroughly_");
    run(
        "nodes under wine",
        Command::new("cargo").args(tests).args(["--", "--ignored"]).args(skipped),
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
