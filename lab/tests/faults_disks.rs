//! Tests two disk faults: the new primary's disk fails during a switchover, and the secondary
//! cannot write records to its state directory.

use std::{fs, process::Command, time::Duration};

use havre_core::{effect::ModuleCommand, status::State};
use havre_lab::machines::disks::Disks;

use crate::{faults_blocking::pair_with, fs_support::wait_for, need};

const LIMIT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "soak: breaks a disk at one more moment"]
fn the_former_primary_takes_over_if_the_start_breaks_the_only_disk_of_the_new_one() {
    need::disks();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (disk, armed) = (directory.path().join("disk"), directory.path().join("armed"));
    let command =
        format!("rm {} 2>/dev/null && mount -o remount,abort {}", armed.display(), disk.display());
    let mut pair = pair_with(directory.path(), Disks::One, "start_prim", &command);
    pair.start_all().expect("the pair starts");
    fs::write(&armed, "").expect("a new file");

    pair.command(0, ModuleCommand::Swap).expect("it is accepted");
    wait_for("the start on the other node", || !armed.exists());
    pair.wait_for(0, State::Alone, LIMIT).expect("the first node runs the application again");
}

#[test]
fn an_idle_secondary_whose_records_cannot_be_written_leaves_the_pair_until_they_can() {
    need::disks();
    need::programs(&["chattr"]);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut pair = pair_with(directory.path(), Disks::One, "start_prim", "exit 0");
    pair.start_all().expect("the pair starts");
    let records = pair.cluster.state_dir(1).join("records");
    let chattr = |change| {
        assert!(Command::new("chattr").arg(change).arg(&records).status().expect("runs").success());
    };

    chattr("+i");
    let left = pair.wait_for(0, State::Alone, LIMIT);
    chattr("-i");
    left.expect("the primary continues without that secondary");
    pair.wait_until_whole(LIMIT).expect("it returns");
}

#[test]
fn a_maintenance_tool_sees_the_real_file_system_while_the_pair_runs() {
    need::disks();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut pair = pair_with(directory.path(), Disks::One, "start_prim", "exit 0");
    pair.start_all().expect("the pair starts");
    let data = directory.path().join("disk/data").display().to_string();
    for node in [0, 1] {
        let words = ["volume", "maintain", "--", "findmnt", "-rno", "FSTYPE,OPTIONS", "-T", &data];
        let shown = pair.cluster.havre(node, &words).expect("the tool runs");
        assert!(shown.starts_with("ext4 rw"), "{shown}");
        pair.cluster.havre(node, &["volume", "maintain", "--", "false"]).expect_err("it fails");
    }
    assert_eq!(pair.wait_until_whole(LIMIT).expect("both serve"), 0);
}
