//! Tests that `havre bench` measures what it is asked to measure and leaves nothing behind. The
//! measured times are not checked. Needs root.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use havre_lab::machines::{
    cluster::{Cluster, ClusterSpec},
    output_within,
};

use crate::{need, support::program};

const BRIEF: [&str; 6] = ["--rounds", "1", "--seconds", "0.05", "--only", "write + fdatasync"];

/// Returns the numbers in the first line of `table` that starts with `row`.
#[track_caller]
fn figures(table: &str, row: &str) -> Vec<f64> {
    let line =
        table.lines().find(|line| line.starts_with(row)).unwrap_or_else(|| panic!("{table}"));
    line.split("  ").filter_map(|cell| cell.trim().parse().ok()).collect()
}

#[track_caller]
fn assert_empty(directory: &Path) {
    let left = Vec::from_iter(fs::read_dir(directory).expect("it is there").flatten());
    assert!(left.is_empty(), "{left:?}");
}

/// Runs `havre bench` in a new directory, and returns the printed table. The option `--beside`
/// normally names another release. Here it names the program under test.
#[track_caller]
fn bench_beside(before: &[&str], after: &[&str]) -> String {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut command = Command::new(program());
    command.arg("bench").args(before).arg(directory.path()).arg("--beside").arg(program());
    let done = command.args(after).output().expect("it starts");
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    assert_empty(directory.path());
    String::from_utf8_lossy(&done.stdout).into_owned()
}

#[test]
#[ignore = "soak: runs one more benchmark"]
fn another_release_gets_a_column_of_its_own() {
    need::root();
    let places = ["--place", "parallel", "--place", "second"];
    let table = bench_beside(&[], &[&BRIEF[..], &places].concat());
    assert!(table.contains("native     second   parallel old second"), "{table}");
    assert_eq!(figures(&table, "4 KiB write").len(), 4, "{table}");
}

#[test]
#[ignore = "soak: runs a benchmark"]
fn initial_syncs_and_resyncs_are_timed_beside_rsync() {
    need::root();
    need::programs(&["rsync"]);
    let table = bench_beside(&["copies"], &["--rounds", "1", "--shrink", "1000"]);
    for (row, columns) in [
        ("initial sync of 6.1 MiB", 3),
        ("return after 1 MiB", 3),
        ("initial sync of 1.2 MiB", 3),
        ("initial sync of a file of 1 TiB", 2),
        ("return after 60ms of quiet", 2),
        ("  the writer's rate", 2),
    ] {
        assert_eq!(figures(&table, row).len(), columns, "{row}: {table}");
    }
}

#[test]
fn a_real_pair_is_measured_by_a_module_that_is_removed_from_both_nodes() {
    need::root();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let data = directory.path().join("the disk's top");
    fs::create_dir(&data).expect("mkdir");
    let spec = ClusterSpec {
        nodes: vec!["node1".to_owned(), "node2".to_owned()],
        witness: true,
        networks: 1,
        own_directories: vec![data.clone()],
        ..ClusterSpec::default()
    };
    let mut cluster = Cluster::build(directory.path(), program(), spec).expect("a laboratory");
    (0..3).for_each(|member| cluster.start(member).expect("it starts"));
    let begun = Instant::now();
    while cluster.havre(0, &["-H", "node2", "module", "list"]).is_err() {
        assert!(begun.elapsed().as_secs() < 60, "the daemons do not answer");
    }
    let bench = |node: &str| {
        let arguments = ["bench", data.to_str().expect("text"), "--remote", node];
        let places = ["--place", "second", "--place", "none"];
        cluster.havre(0, &[&arguments[..], &BRIEF, &places].concat())
    };
    let refused = bench("node3").expect_err("there is none").to_string();
    assert!(refused.contains("the other nodes of this cluster are: node2"), "{refused}");
    let table = bench("node2").expect("it measures");
    assert_eq!(figures(&table, "4 KiB write").len(), 3, "{table}");
    for node in [0, 1] {
        assert!(cluster.snapshot(node).expect("it runs").node.modules.is_empty());
        assert_empty(&cluster.lab().machine(node).disk(0));
    }
}

#[test]
#[ignore = "soak: runs one more benchmark"]
fn a_target_whose_disk_is_full_ends_the_measurement_with_that_reason() {
    need::root();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let script = r#"cd "$1" && mkdir a b && mount -t tmpfs -o size=24m none b &&
        "$0" bench a --target b --place second --rounds 1 --only "write + fdatasync""#;
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", script]).arg(program()).arg(directory.path());
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
    let done = output_within(child, Duration::from_secs(120)).expect("it ends");
    let output = String::from_utf8_lossy(&done.stderr);
    assert!(
        output.contains("the secondary was lost during the measurement: the other node says"),
        "{output}"
    );
    assert_empty(&directory.path().join("a"));
}
