//! `cargo xtask kernels`: runs the kernel-dependent tests on kernels other than this machine's, and
//! prints a table of results.
//!
//! Each of Debian's kernels runs in a virtual machine without hardware acceleration, so that the
//! command works anywhere. That takes minutes, so the command is not part of `ci`. Downloaded and
//! generated files go under `target/kernels`. See also docs/internals/kernels.md.
//!
//! [`packages`] finds and downloads the kernels, and [`machine`] runs the virtual machine.

use std::{fmt::Write as _, path::Path, process::Command};

use anyhow::{Context as _, Result, bail};

mod machine;
mod packages;

use machine::VirtualMachine;
use packages::{Archive, Version};

/// The kernel series that are tested by default: the oldest supported series, one with long-term
/// support, and the newest.
const SERIES: [&str; 3] = ["6.1", "6.12", "newest"];

/// The programs that this command needs, each with the package that provides it.
const PROGRAMS: [(&str, &str); 7] = [
    ("qemu-system-x86_64", "qemu-system-x86"),
    ("busybox", "busybox-static"),
    ("mke2fs", "e2fsprogs"),
    ("strip", "binutils"),
    ("timeout", "coreutils"),
    ("dpkg-deb", "dpkg (Debian or Ubuntu)"),
    ("apt-get", "apt (Debian or Ubuntu)"),
];

/// A test that depends on the kernel.
pub(crate) struct Test {
    /// What the test shows if it passes.
    title: &'static str,
    /// The test program, as cargo names it.
    program: &'static str,
    name: &'static str,
    /// The oldest kernel on which the test is run.
    since: &'static str,
}

const fn test(title: &'static str, program: &'static str, name: &'static str) -> Test {
    Test { title, program, name, since: "6.1" }
}

/// The library's own tests.
const LIBRARY: &str = "lib";
/// The tests of real machines, daemons and mounts.
const MACHINES: &str = "system";
/// The oldest kernel on which a new daemon can take over a FUSE mount.
const RESENDS: &str = "6.9";

const TESTS: [Test; 11] = [
    test(
        "a stop keeps what was written to open files",
        LIBRARY,
        "storage::volume::tests::ending::\
         a_stop_takes_what_was_written_to_files_that_are_still_open",
    ),
    test(
        "a write during a stop is kept or refused",
        LIBRARY,
        "storage::volume::tests::ending::what_a_process_writes_during_a_stop_is_kept_or_refused",
    ),
    test(
        "barriers wait for the other node",
        LIBRARY,
        "storage::volume::tests::barriers::what_the_guide_calls_a_barrier_waits_for_the_other_node",
    ),
    test(
        "both copies are equal",
        LIBRARY,
        "storage::volume::tests::what_is_written_on_the_source_is_on_the_target",
    ),
    test(
        "the secondary's directory is read-only",
        LIBRARY,
        "storage::volume::tests::the_targets_directory_is_read_only_for_everyone_else",
    ),
    test(
        "flushes by io_uring",
        LIBRARY,
        "storage::volume::uring::tests::each_flush_is_reported_once",
    ),
    Test {
        title: "a new daemon takes a mount over",
        program: LIBRARY,
        name: "storage::volume::tests::descriptor_store::\
               an_application_sees_a_pause_when_the_sources_daemon_dies",
        since: RESENDS,
    },
    Test {
        title: "the same under load, write-back",
        program: MACHINES,
        name: "fs_resume::applications_see_no_error_when_the_daemon_is_killed_with_write_back",
        since: RESENDS,
    },
    Test {
        title: "the same under load, write-through",
        program: MACHINES,
        name: "fs_resume::applications_see_no_error_when_the_daemon_is_killed_with_write_through",
        since: RESENDS,
    },
    test(
        "file operations, write-back",
        MACHINES,
        "fs_operations::every_operation_behaves_as_beneath_with_write_back",
    ),
    test(
        "file operations, write-through",
        MACHINES,
        "fs_operations::every_operation_behaves_as_beneath_with_write_through",
    ),
];

/// The result of a test on one kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KernelTestResult {
    Passed,
    Failed,
    /// The virtual machine stopped before the test had finished.
    Missing,
    /// The kernel is too old for the test.
    TooOld,
}

/// Runs the tests on the newest kernel of each series in `series`. An empty list means [`SERIES`].
pub(crate) fn run(root: &Path, series: &[&str]) -> Result<()> {
    let place = root.join("target/kernels");
    let (archive, versions) = find(&place, series)?;
    let machine = VirtualMachine::make(root, &place, &machine::build(root, &TESTS)?)?;
    let mut results = Vec::new();
    for version in versions {
        println!("Linux {version}");
        let kernel = archive.fetch(&version)?;
        let asked = |test: &Test| version.is_since(test.since);
        let ended = machine.run(&kernel, &TESTS, asked)?;
        results.push((version, ended));
    }
    print!("\n{}", table(&results));
    let bad = |ended: &KernelTestResult| {
        matches!(ended, KernelTestResult::Failed | KernelTestResult::Missing)
    };
    let failed = results.iter().flat_map(|(_, ended)| ended).filter(|ended| bad(ended)).count();
    if failed > 0 {
        bail!(
            "{failed} test(s) failed: their output is above, and the virtual machines' logs are \
             in {}",
            place.display()
        );
    }
    Ok(())
}

/// Prints the report of `program selftest` on the newest kernel of each series in `series`.
pub(crate) fn selftest(root: &Path, program: &Path, series: &[&str]) -> Result<()> {
    let place = root.join("target/kernels");
    let (archive, versions) = find(&place, series)?;
    let machine = VirtualMachine::make(root, &place, &[("havre".into(), program.into())])?;
    for version in versions {
        println!("{}", machine.selftest(&archive.fetch(&version)?)?);
    }
    Ok(())
}

/// Returns Debian's archive, and its newest kernel of each series.
fn find(place: &Path, series: &[&str]) -> Result<(Archive, Vec<Version>)> {
    check_programs()?;
    let series = if series.is_empty() { &SERIES } else { series };
    let archive = Archive::open(place, series)?;
    let versions = series.iter().map(|series| archive.newest(series)).collect::<Result<_>>()?;
    Ok((archive, versions))
}

fn check_programs() -> Result<()> {
    let is_there = |program: &str| {
        let found = Command::new("sh").args(["-c", "command -v \"$0\"", program]).output();
        found.is_ok_and(|output| output.status.success())
    };
    let missing = PROGRAMS.iter().filter(|(program, _)| !is_there(program));
    let missing: Vec<String> =
        missing.map(|(program, package)| format!("{program} from {package}")).collect();
    if missing.is_empty() {
        return Ok(());
    }
    bail!("missing: {}; install them with apt-get install, then run this again", missing.join(", "))
}

/// Formats the results as a Markdown table, with one row for each test and one column for each
/// kernel.
fn table(results: &[(Version, Vec<KernelTestResult>)]) -> String {
    let mut text = String::from("| |");
    results.iter().for_each(|(version, _)| write!(text, " {} |", version.short()).expect("a text"));
    text += "\n|---|";
    results.iter().for_each(|_| text += "---|");
    for (number, test) in TESTS.iter().enumerate() {
        write!(text, "\n| {} |", test.title).expect("a text");
        for (_, ended) in results {
            text += match ended[number] {
                KernelTestResult::Passed => " ok |",
                KernelTestResult::Failed => " **FAILED** |",
                KernelTestResult::Missing => " **no result** |",
                KernelTestResult::TooOld => " – |",
            };
        }
    }
    text + "\n"
}

/// Runs a program and returns its standard output. If the program fails, the error contains the
/// program's standard error output.
fn ask(command: &mut Command) -> Result<String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command.output().with_context(|| format!("cannot run {name}"))?;
    if !output.status.success() {
        bail!("{name} ended with {}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_distinguishes_failures_from_tests_that_were_not_run() {
        let mut ended = vec![KernelTestResult::Passed; TESTS.len()];
        ended[1..4].copy_from_slice(&[
            KernelTestResult::Failed,
            KernelTestResult::Missing,
            KernelTestResult::TooOld,
        ]);
        let version = Version::parse("6.12.95+deb12-cloud-amd64").expect("a version");
        let table = table(&[(version, ended)]);
        let lines: Vec<&str> = table.lines().collect();
        assert_eq!(lines[..2], ["| | 6.12.95 |", "|---|---|"]);
        let ends = lines[2..6].iter().map(|line| line.rsplit('|').nth(1));
        assert_eq!(
            ends.collect::<Option<Vec<_>>>().expect("cells"),
            [" ok ", " **FAILED** ", " **no result** ", " – "]
        );
    }

    #[test]
    fn every_test_that_is_asked_for_is_there() {
        let root = crate::root();
        for test in &TESTS {
            let folder = if test.program == LIBRARY { "runtime-linux/src" } else { "lab/tests" };
            let (modules, name) = test.name.rsplit_once("::").expect("a test is in a module");
            let path = root.join(format!("{folder}/{}.rs", modules.replace("::", "/")));
            let text = std::fs::read_to_string(&path).expect("it can be read");
            assert!(text.contains(&format!("fn {name}()")), "{name} is not in {}", path.display());
        }
    }
}
