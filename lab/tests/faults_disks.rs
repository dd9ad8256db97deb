//! Tests disk faults: the new primary's disk fails during a switchover, the secondary cannot write
//! records to its state directory, and a mirror and its dependency have full disks.

use std::{
    fs,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use havre_core::{effect::ModuleCommand, status::State};
use havre_lab::machines::{disks::Disks, pair::LaboratoryPair};

use crate::{
    fault_support::{mirror, two_nodes},
    faults_blocking::pair_with,
    fs_support::wait_for,
    need,
    site::OperatedCluster,
};

const LIMIT: Duration = Duration::from_secs(60);
/// This is longer than the 15 s after which a primary with a full disk hands over.
const STAY: Duration = Duration::from_secs(25);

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

/// The page for a choice of data takes these times from the log.
#[test]
fn a_node_remembers_after_a_power_cut_when_it_began_to_run_alone() {
    need::disks();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut pair = pair_with(directory.path(), Disks::Two, "start_prim", "exit 0");
    pair.start_all().expect("the pair starts");
    pair.cluster.power_off(0).expect("it is on");
    pair.wait_for(1, State::Alone, LIMIT).expect("it takes over");
    let log = |pair: &LaboratoryPair| pair.cluster.havre(1, &["log", "-A"]).unwrap_or_default();
    let alone = |log: String| {
        log.lines().find(|it| it.contains("Local state ALONE Ready")).map(String::from)
    };
    wait_for("the entry", || alone(log(&pair)).is_some());
    let entry = alone(log(&pair));
    // One thread writes all logs, so this later entry shows that the sync has returned.
    pair.cluster.havre(1, &["printe", "later"]).expect("it is logged");
    wait_for("the later entry", || log(&pair).contains("| later"));

    pair.cluster.power_off(1).expect("it is on");
    pair.cluster.revive(1).expect("it returns");
    wait_for("the log", || !log(&pair).is_empty());
    assert_eq!(alone(log(&pair)), entry);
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

/// Starts the mirror `db`, and the mirror `front` that depends on it, with the first node as
/// primary. Each copy is on a small tmpfs of its own, which is mounted on `data/MODULE`.
pub(crate) fn dependent_mirrors() -> OperatedCluster {
    let mut site = OperatedCluster::build(|place| {
        let own = place.join("data");
        let start = "#!/bin/sh\n[ ! -e \"$SAFEVAR/broken\" ] || exit 1\n\
                     sleep \"$(cat \"$SAFEVAR/life\" || echo 600)\" 0.0123 >/dev/null 2>&1 &\n";
        let mut front = mirror(&own.join("front/files"), &[("start_prim", start)]);
        let retries = r#"<service onstartfailure="stop" maxloop_retry="5s""#;
        front.userconfig = front.userconfig.replace("<service", retries);
        front.name = "front".into();
        let checker = r#"<check><module name="db"/></check><errd polltimer="3">
            <proc name="sleep" argregex="0123" class="prim" action="restart"/></errd></service>"#;
        front.userconfig = front.userconfig.replace("</service>", checker);
        two_nodes(&own, vec![mirror(&own.join("db/files"), &[]), front])
    });
    for node in [0, 1] {
        for disk in ["data/db", "data/front"] {
            let disk = site.path(disk).display().to_string();
            site.shell(node, &format!("mkdir {disk} && mount -t tmpfs -o size=40m tmpfs {disk}"));
            site.shell(node, &format!("mkdir {disk}/files"));
        }
        site.start(node);
    }
    for module in ["db", "front"] {
        site.commands(0, &format!("prim -m {module}"));
        site.reaches(0, module, &[State::Alone]);
        site.commands(1, &format!("second -m {module}"));
        assert_eq!(site.whole(module), 0);
    }
    site
}

#[test]
#[ignore = "soak: watches for 25 s that nothing moves"]
fn a_dependency_leaves_its_full_disk_only_when_its_dependent_has_room_on_the_other_node() {
    need::root();
    let site = dependent_mirrors();
    let data = site.path("data").display().to_string();
    let fill = |node, module: &str| {
        let output = site.shell(node, &format!("! LC_ALL=C cat /dev/zero >{data}/{module}/filler"));
        assert!(output.contains("No space left on device"), "{output}");
    };
    let starts = ["db", "front"].map(|module| (module, site.status(0, module).starts));

    fill(1, "front");
    site.shell(
        0,
        &format!("dd if=/dev/urandom of={data}/front/files/new bs=1M count=3 conv=fsync"),
    );
    let checksum = |node| site.shell(node, &format!("sha256sum {data}/front/files/new"));
    let written = checksum(0);
    site.reaches(0, "front", &[State::Alone]);
    fill(0, "db");

    let begun = Instant::now();
    while begun.elapsed() < STAY {
        for (module, before) in starts {
            let status = site.status(0, module);
            assert!(status.application && status.starts == before, "{}", site.log(0, module));
            assert!(!site.status(1, module).application, "{}", site.log(1, module));
        }
        thread::sleep(Duration::from_millis(200));
    }

    site.shell(1, &format!("rm {data}/front/filler"));
    for module in ["db", "front"] {
        site.reaches(1, module, &[State::Prim, State::Alone]);
        assert!(!site.status(0, module).application, "{}", site.log(0, module));
    }
    assert_eq!(checksum(1), written);
}
