//! The project's maintenance commands, run as `cargo xtask COMMAND`. If a command fails, it prints
//! what to do.
//!
//! `ci` is the check that every change must pass. It changes nothing, and continues after a failure
//! so that one run shows all failures. It does not run the tests (`cargo test --workspace`) or
//! install their prerequisites (`.ci/run`).

use std::{
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use anyhow::{Context, Result, bail};

mod advisories;
mod bpf;
mod cross;
mod docs;
mod kernels;
mod soak;
mod tidy;
mod windows;

use cross::Checked;
use windows::WindowsSteps;

#[cfg(test)]
havre_harness::install!();

const USAGE: &str = "usage: cargo xtask COMMAND
  ci             run every automatic check except the tests; changes nothing
  fix            format, apply clippy's corrections and regenerate the documents
  tidy           check sizes, dependencies between crates and modules, bans, retired words,
                 machine-specific paths, tests that skip silently, and the documents' links and
                 word budgets
  advisories     check the dependencies against the RustSec advisory database; fails if the
                 database cannot be downloaded, whereas `ci` only says so
  soak [tests [PART_OF_NAME] | sim [BUDGET]]
                 run the tests that take too long for `cargo test`, then long campaigns of the
                 simulator; takes more than an hour
  docs [--check] generate docs/user/reference and docs/man, or check that they are up to date
  dist [--help]  build for release and create the .deb, the .rpm and the tarball in
                 target/packages; `dist msi zip` creates the installer and the archive for Windows,
                 and `dist witness` the static witness for aarch64 and x86-64
  bpf [--write]  build the packet filter and compare it with ebpf/prebuilt, or with --write replace
                 ebpf/prebuilt; installs its toolchain under target/cross-tools
  windows [--no-run]
                 lint and build for Windows, and test under Wine unless --no-run is given; installs
                 its toolchain, except the C compiler, under target/cross-tools
  kernels [--selftest PROGRAM] [SERIES...]
                 run the kernel-dependent tests in virtual machines, on the given kernel series
                 (default: 6.1, 6.12 and the newest); takes minutes, needs Debian's packages;
                 with --selftest, only run `PROGRAM selftest` on each kernel";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let root = root();
    let done = match words.as_slice() {
        ["ci"] => ci(&root),
        ["fix"] => fix(&root),
        ["advisories"] => advisories::run(&root),
        ["soak", arguments @ ..] => soak::run(&root, arguments),
        ["tidy"] => tidy::run(&root),
        ["docs"] => docs::write(&root),
        ["docs", "--check"] => docs::check(&root),
        ["dist", options @ ..] => return dist(&root, options),
        ["bpf"] => print_result("the packet filter", "matches its sources", bpf::check(&root)),
        ["bpf", "--write"] => bpf::write(&root),
        ["windows"] => {
            let checked = windows::check(&root, WindowsSteps::BuildAndTest);
            print_result("the check for Windows", "passes", checked)
        }
        ["windows", "--no-run"] => {
            let checked = windows::check(&root, WindowsSteps::Build);
            print_result("the build for Windows", "succeeds", checked)
        }
        ["kernels", "--selftest", program, series @ ..] => {
            kernels::selftest(&root, Path::new(program), series)
        }
        ["kernels", series @ ..] => kernels::run(&root, series),
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the workspace's directory, which is this package's parent.
fn root() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.parent().expect("the package lies inside the workspace").to_path_buf()
}

fn ci(root: &Path) -> Result<()> {
    let mut failed: Vec<&str> = Vec::new();
    let mut step = |name: &'static str, done: Result<()>| match &done {
        Ok(()) => println!("ok      {name}"),
        Err(error) => {
            println!("FAILED  {name}\n{error:#}");
            failed.push(name);
        }
    };
    step("fmt", cargo(root, &["fmt", "--all", "--check"]));
    step("tidy", tidy::run(root));
    step("docs", docs::check(root));
    let clippy = [
        "clippy",
        "--workspace",
        "--all-targets",
        "--locked",
        "--keep-going",
        "--",
        "-D",
        "warnings",
    ];
    step("clippy", cargo(root, &clippy));
    if has_cargo_deny(root) {
        step("deny", cargo(root, &["deny", "check", "bans", "licenses", "sources"]));
    } else {
        println!("skipped deny: cargo-deny is not installed (cargo install cargo-deny)");
    }
    match advisories::check(root) {
        Ok(Checked::Skipped(reason)) => println!("SKIPPED advisories: {reason}"),
        checked => step("advisories", checked.map(drop)),
    }
    if failed.is_empty() {
        return Ok(());
    }
    bail!("failed: {} (cargo xtask fix applies the automatic corrections)", failed.join(", "))
}

/// Prints the result of a check for another compilation target. If the check passed, the message is
/// `subject` followed by `good`.
fn print_result(subject: &str, good: &str, checked: Result<Checked>) -> Result<()> {
    match checked? {
        Checked::Good => println!("ok      {subject} {good}"),
        Checked::Skipped(reason) => println!("SKIPPED {subject}: {reason}"),
    }
    Ok(())
}

fn fix(root: &Path) -> Result<()> {
    let clippy = ["clippy", "--fix", "--allow-dirty", "--allow-staged", "--workspace"];
    cargo(root, &[clippy.as_slice(), &["--all-targets"]].concat())?;
    cargo(root, &["fmt", "--all"])?;
    docs::write(root)
}

/// Runs the packaging script, which parses the options and explains its own failures.
fn dist(root: &Path, options: &[&str]) -> ExitCode {
    let script = root.join("runtime-linux/packaging/pack.sh");
    match Command::new("sh").arg(&script).args(options).status() {
        Ok(status) => status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1).into(),
        Err(error) => {
            eprintln!("cannot run {}: {error}", script.display());
            ExitCode::FAILURE
        }
    }
}

fn has_cargo_deny(root: &Path) -> bool {
    let mut command = cargo_command(root);
    let output = command.args(["deny", "--version"]).output();
    output.is_ok_and(|output| output.status.success())
}

fn cargo_command(root: &Path) -> Command {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.current_dir(root);
    forget_package(&mut command);
    command
}

/// Removes the environment variables that cargo sets to describe this package. Build scripts watch
/// these variables. If a nested cargo inherited them, it would rebuild every crate that has such a
/// script.
fn forget_package(command: &mut Command) {
    let is_ours =
        |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_ours)) {
        command.env_remove(name);
    }
}

fn cargo(root: &Path, arguments: &[&str]) -> Result<()> {
    let status = cargo_command(root).args(arguments).status();
    let status = status.with_context(|| format!("cannot run cargo {}", arguments.join(" ")))?;
    if status.success() {
        return Ok(());
    }
    bail!("cargo {} ended with {status}", arguments.join(" "))
}
