//! Tests many modules at once on two real daemons. All modules must start, fail over and switch
//! back. Needs root.
//!
//! `havre bench modules` does the same with 32 modules and reports the times.

use std::time::Duration;

use havre_lab::bench::{
    guest::GuestImage,
    modules::{ModulesPlan, measure},
};

use crate::{need, support::program};

#[test]
#[ignore = "soak: fails over ten modules"]
fn ten_modules_start_fail_over_and_switch_back_together() {
    need::root();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let program = program();
    let timeout = Duration::from_secs(3);
    let plan = ModulesPlan { count: 10, idle: Duration::from_secs(1), timeout, image: None };
    let figures = measure(directory.path(), program, plan).expect("every phase ends");
    assert_eq!((figures.mirrors, figures.takeovers.len()), (8, 8));
    assert!(figures.takeovers[0] > timeout / 2, "{figures}");
    eprintln!("{figures}");
}

#[test]
fn guests_that_fail_over_together_find_every_acknowledged_flush() {
    need::root();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let image = Some(GuestImage { size_mib: 16, filled_mib: 2 });
    let (idle, timeout) = (Duration::from_secs(1), Duration::from_secs(3));
    let plan = ModulesPlan { count: 5, idle, timeout, image };
    let figures = measure(directory.path(), program(), plan).expect("every phase ends");
    let guests = figures.guests.expect("guests ran");
    assert_eq!((figures.takeovers.len(), guests.lost), (5, 0), "{figures}");
    assert!(guests.acknowledged >= 5, "{figures}");
}
