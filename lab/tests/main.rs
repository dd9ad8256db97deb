//! The system tests, which use real daemons, real mounts and the machines of the laboratory (Linux
//! namespaces).
//!
//! All tests are built into one program, because linking a separate program would often take longer
//! than running its tests. Each file is a module, and each test runs in its own process. [`load`]
//! decides which tests may run in parallel.
//!
//! `cargo test --test system pair_data::` runs the tests of one file.
#![cfg(target_os = "linux")]

mod backups;
mod backups_postgres;
mod block_iscsi;
mod block_pair;
mod block_support;
mod console_access;
mod console_alarms;
mod console_backups;
mod console_directory;
mod console_drill;
mod console_graphs;
mod console_history;
mod console_jobs;
mod console_membership;
mod console_overview;
mod console_servers;
mod console_settings;
mod console_setup;
mod console_support;
mod console_tokens;
mod console_verdict;
mod farm_filter;
mod farm_nodes;
mod farm_share;
mod farm_support;
mod fault_support;
mod faults_blocking;
mod faults_clones;
mod faults_disks;
mod faults_farm;
mod faults_pair;
mod faults_planned_work;
mod faults_quarantine;
mod faults_verification;
mod faults_wire;
mod filter_kernel;
mod fs_operations;
mod fs_random;
mod fs_resume;
mod fs_simulated;
mod fs_support;
mod health;
mod health_curl;
mod lab;
mod lab_checkers;
mod lab_scenarios;
mod load;
mod need;
mod package_support;
mod page_support;
mod pair_address;
mod pair_data;
mod pair_handover;
mod pair_pgbench;
mod pair_postgres;
mod pair_restart;
mod setup_support;
mod site;
mod site_applications;
mod site_balancers;
mod site_bench;
mod site_changes;
mod site_driving;
mod site_guests;
mod site_many;
mod site_modules;
mod site_operations;
mod site_package;
mod site_packages;
mod site_refusals;
mod site_safekit;
mod site_sick_nodes;
mod site_support;
mod site_trying;
mod site_tutorial;
mod site_whatif;
mod support;
mod units;
mod volume_direct;
mod volume_scripts;
mod windows_modules;
mod wine_disk;
mod wine_installer;
mod wine_pair;
mod wine_service;
mod wine_setup;
mod wine_support;

use std::{fs, path::Path};

havre_harness::install!(load::of_test);

#[test]
fn no_file_is_forgotten() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../lab/tests");
    for entry in fs::read_dir(folder).expect("the tests' folder").flatten() {
        let path = entry.path();
        if path.extension().is_none_or(|extension| extension != "rs") || path.ends_with("main.rs") {
            continue;
        }
        let name = path.file_stem().expect("a file has a name").display().to_string();
        let declared = include_str!("main.rs").lines().any(|line| line == format!("mod {name};"));
        assert!(declared, "tests/{name}.rs never runs: write `mod {name};` into tests/main.rs");
    }
}
