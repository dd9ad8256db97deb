//! Tests the shipped modules with their real applications on full servers. Each test runs a
//! switchover, a power cut with a reboot, and a kill of the application, and reads the data back
//! after each fault. Needs root and the application.

use crate::{
    need,
    site_trying::{lab_try, shipped},
};

const NOT_INSTALLED: i32 = 3;

fn is_protected(module: &str) {
    case_is_protected(module, module);
}

fn case_is_protected(module: &str, case: &str) {
    need::servers();
    let tried = lab_try(&shipped(module), &format!("--case {case} --faults swap,power-cut,kill"));
    if tried.code == Some(NOT_INSTALLED) {
        let needs = tried.output.lines().find_map(|line| Some(line.split_once("needs ")?.1));
        let needs = needs.unwrap_or_else(|| panic!("inconclusive: {}", tried.output));
        need::missing(needs.trim_end_matches([' ', '|']));
    }
    tried.ends(0, "| pass |");
}

#[test]
fn a_guest_is_protected() {
    case_is_protected("kvm", "qemu");
}

#[test]
#[ignore = "soak: tries one more application under faults"]
fn a_container_and_a_pod_are_protected() {
    case_is_protected("container", "podman,pod");
}

#[test]
#[ignore = "soak: tries one more application under faults"]
fn apache_is_protected() {
    is_protected("apache");
}

#[test]
#[ignore = "soak: tries one more application under faults"]
fn firebird_is_protected() {
    is_protected("firebird");
}

#[test]
fn mariadb_is_protected() {
    is_protected("mariadb");
}

#[test]
fn redis_is_protected() {
    is_protected("redis");
}

#[test]
#[ignore = "soak: tries one more application under faults"]
fn samba_is_protected() {
    is_protected("samba");
}
