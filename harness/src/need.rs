//! Prerequisites of tests. If one is missing, the test stops and is reported as ignored.
//!
//! Under `CI=true` the test fails instead, unless `HAVRE_TESTS_MAY_LACK` lists the prerequisite.
//! The test also fails if its program does not call [`install!`](crate::install). A test therefore
//! never passes by mistake.

use std::{
    env,
    fs::{self, OpenOptions},
    io::Write,
    panic,
    path::Path,
};

use crate::{MISSING_FILE, STOPPED};

/// This environment variable lists the prerequisites that a CI machine is allowed to lack,
/// separated by commas.
const MAY_LACK: &str = "HAVRE_TESTS_MAY_LACK";

/// Stops the test because `what` is missing. `what` completes the sentence "The test needs ...".
#[track_caller]
pub fn missing(what: &str) -> ! {
    record(what, true);
    panic::resume_unwind(Box::new(format!("needs {what}")))
}

/// Stops the test unless `what` is present.
#[track_caller]
pub fn that(present: bool, what: &str) {
    if !present {
        missing(what);
    }
}

/// Declares a prerequisite of only one part of a test, and returns `present`.
///
/// If the prerequisite is missing, the other parts still run and can fail, but the test cannot
/// pass.
#[track_caller]
#[must_use = "the part must be left out if its prerequisite is missing"]
pub fn for_part(present: bool, what: &str) -> bool {
    if !present {
        record(what, false);
    }
    present
}

/// Stops the test unless it runs as root and may create namespaces and mount file systems.
///
/// In a container, even root often lacks these permissions.
#[track_caller]
pub fn root() {
    // CAP_NET_ADMIN and CAP_SYS_ADMIN. Source: Linux 6.1 include/uapi/linux/capability.h.
    const CAPABILITIES: u64 = 1 << 12 | 1 << 21;
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    that(field("Uid:").split_whitespace().nth(1) == Some("0"), "root");
    let effective = u64::from_str_radix(field("CapEff:").trim(), 16).unwrap_or_default();
    that(effective & CAPABILITIES == CAPABILITIES, "CAP_SYS_ADMIN and CAP_NET_ADMIN");
    that(Path::new("/dev/fuse").exists(), "/dev/fuse");
    programs(&["mount"]);
}

/// Stops the test unless each program is in `PATH`. An absolute path may name any file.
#[track_caller]
pub fn programs(names: &[&str]) {
    for name in names {
        that(is_installed(name), name);
    }
}

/// Like [`for_part`], where the prerequisite is an installed program.
#[track_caller]
#[must_use = "the part must be left out if its program is missing"]
pub fn program_for_part(name: &str) -> bool {
    for_part(is_installed(name), name)
}

fn is_installed(name: &str) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    Path::new(name).is_absolute() && Path::new(name).exists()
        || env::split_paths(&path).any(|folder| folder.join(name).is_file())
}

#[track_caller]
fn record(what: &str, stops: bool) {
    let what = what.split_whitespace().collect::<Vec<_>>().join(" ");
    let excused = env::var(MAY_LACK).is_ok_and(|list| list.split(',').any(|it| it.trim() == what));
    let in_ci = env::var("CI").is_ok_and(|value| value == "true");
    assert!(excused || !in_ci, "this test needs {what}; under CI=true it may not be ignored");
    let Some(path) = env::var_os(MISSING_FILE) else {
        panic!("this test needs {what}; only havre_harness::install!() can report it as ignored");
    };
    let lines = if stops { format!("{what}\n{STOPPED}\n") } else { format!("{what}\n") };
    let file = OpenOptions::new().append(true).open(path);
    let written = file.and_then(|mut file| file.write_all(lines.as_bytes()));
    written
        .unwrap_or_else(|error| panic!("this test needs {what}, and cannot record that: {error}"));
}
