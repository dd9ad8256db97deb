//! Tests a block volume (a whole replicated disk) on two real daemons. The machines suffer power
//! cuts, which discard all data that their disks have not yet written.
//!
//! Each power-cut test runs 4 × `HAVRE_ROUNDS` rounds, so `HAVRE_ROUNDS=25` runs 100 rounds.

use std::{fs, path::PathBuf, thread, time::Duration};

use havre_core::status::State;
use havre_lab::machines::cluster::{Cluster, ClusterSpec, ModuleSpec};
use havre_runtime::{
    iscsi::IscsiInitiator,
    volume::block::{BlockSettings, DiskAccess, HEADER_BYTES},
};

use crate::{
    block_support::BlockLedger,
    fs_support::wait_for,
    need,
    support::{program, rounds},
};

const MODULE: &str = "guest";
const LIMIT: Duration = Duration::from_secs(120);

struct DiskSite {
    cluster: Cluster,
    data: PathBuf,
    _directory: tempfile::TempDir,
}

impl DiskSite {
    /// Sets up and starts the pair with the commands of docs/user/disks.md.
    fn start(contract: &str, timeout_ms: u32) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let [system, data] = ["system", "data"].map(|name| directory.path().join(name));
        let userconfig = format!(
            r#"<safe><service mode="mirror" boot="auto">
            <heart pulse="100" timeout="{timeout_ms}"><heartbeat name="net0"/></heart>
            <rfs type="block" async="{contract}"><replicated dir="{}"/></rfs></service></safe>"#,
            data.display()
        );
        let spec = ClusterSpec {
            nodes: vec!["node1".into(), "node2".into()],
            witness: true,
            networks: 1,
            own_directories: vec![system.clone(), data.clone()],
            modules: vec![ModuleSpec { name: MODULE.into(), userconfig, scripts: Vec::new() }],
            ..ClusterSpec::default()
        };
        spec.own_directories.iter().try_for_each(fs::create_dir).expect("mount points");
        let cluster = Cluster::prepare(directory.path(), program(), spec, Some(system));
        let mut site = Self { cluster: cluster.expect("machines"), data, _directory: directory };
        site.cluster.install().expect("a cluster");
        (0..3).try_for_each(|machine| site.cluster.start(machine)).expect("daemons");
        site.havre(0, "volume create --size 32M");
        (0..2).for_each(|node| site.reaches(node, &[State::Stop]));
        site.havre(0, "prim");
        site.havre(1, "second");
        site
    }

    fn try_havre(&self, node: usize, arguments: &str) -> Result<String, String> {
        let arguments = Vec::from_iter(arguments.split(' ').chain(["-m", MODULE]));
        self.cluster.havre(node, &arguments).map_err(|error| format!("{error:#}"))
    }

    #[track_caller]
    fn havre(&self, node: usize, arguments: &str) -> String {
        self.try_havre(node, arguments).expect("the command succeeds")
    }

    #[track_caller]
    fn refuses(&self, node: usize, arguments: &str, why: &str) {
        let result = self.try_havre(node, arguments);
        assert!(result.as_ref().is_err_and(|text| text.contains(why)), "{result:?}");
    }

    #[track_caller]
    fn reaches(&self, node: usize, states: &[State]) {
        let status = || self.cluster.status(node, MODULE);
        wait_for("a state", || status().is_some_and(|status| states.contains(&status.state)));
    }

    fn primary(&self) -> usize {
        self.cluster.wait_until_whole(MODULE, LIMIT).expect("the nodes reach PRIM and SECOND")
    }

    fn disk(&self, node: usize) -> IscsiInitiator {
        let notes = BlockSettings::notes_of(&self.cluster.state_dir(node), MODULE);
        let access = DiskAccess::read(&notes).expect("readable").expect("the disk is served");
        let machine = self.cluster.lab().machine(node);
        machine.in_network(|| IscsiInitiator::connect(&access, 0)).expect("a login")
    }

    fn stop_and_compare(&self) {
        self.havre(self.primary(), "-H * stop");
        let [one, other] = [0, 1].map(|node| {
            self.reaches(node, &[State::Stop]);
            let folder = self.cluster.lab().machine(node).seen_from_outside(&self.data);
            folder.and_then(|folder| fs::read(folder.join("disk.img"))).expect("an image")
        });
        assert!(
            one[HEADER_BYTES as usize..] == other[HEADER_BYTES as usize..],
            "the copies differ"
        );
    }
}

#[test]
fn a_restore_point_of_a_busy_disk_holds_every_acknowledged_block() {
    need::disks();
    need::programs(&["restic"]);
    let (mut site, ledger) = (DiskSite::start("second", 6_000), BlockLedger::default());
    let repository = site.data.with_file_name("repository").display().to_string();
    site.primary();
    let add = ["backup", "repository", "add", "office", &repository];
    site.cluster.havre(0, &add).expect("a repository");
    let saved = thread::scope(|scope| {
        let disk = site.disk(0);
        scope.spawn(|| ledger.write(disk));
        ledger.wait_for_more(100);
        let first = site.try_havre(0, "backup now");
        let saved = ledger.fork();
        let second = site.try_havre(0, "backup now");
        site.havre(0, "-H * stop");
        assert!(first.is_ok() && second.is_ok(), "{first:?} {second:?}");
        saved
    });
    (0..2).for_each(|node| site.reaches(node, &[State::Stop]));
    for node in 0..2 {
        let folder = site.cluster.lab().machine(node).seen_from_outside(&site.data);
        folder.and_then(|folder| fs::remove_file(folder.join("disk.img"))).expect("an image");
    }
    site.havre(0, "backup restore --point latest --no-save --yes");
    let primary = site.primary();
    site.cluster.power_off(primary).expect("a power cut");
    site.reaches(1 - primary, &[State::Alone]);
    wait_for("the disk", || site.try_havre(1 - primary, "waitstate ALONE").is_ok());
    saved.check(&mut site.disk(1 - primary));

    // The point that a restore makes first holds only the image, like every other point.
    let folder = site.cluster.lab().machine(1 - primary).seen_from_outside(&site.data);
    folder.and_then(|folder| fs::write(folder.join("stray"), "x")).expect("a file");
    site.havre(1 - primary, "backup restore --point latest --yes");
    let list = site.try_havre(1 - primary, "backup list --json").expect("a list");
    let points: Vec<serde_json::Value> = serde_json::from_str(&list).expect("JSON");
    assert!(points.iter().all(|point| point["bytes"] == points[1]["bytes"]), "{list}");

    // Even a node that has missed the restore keeps its former disk.
    site.cluster.revive(primary).expect("it boots");
    site.reaches(primary, &[State::Second]);
    let folder = site.cluster.lab().machine(primary).seen_from_outside(&site.data).expect("a path");
    wait_for("the quarantine", || folder.join("diverged").exists());

    // Without its image, the node would have nothing to serve, but would outdate the other node.
    site.havre(primary, "-H * stop");
    (0..2).for_each(|node| site.reaches(node, &[State::Stop]));
    fs::remove_file(folder.join("disk.img")).expect("an image");
    let forced = site.try_havre(primary, "prim --force");
    assert!(forced.is_err_and(|it| format!("{it:#}").contains("move the image back")));
}

/// Cuts the power in four patterns, in rotation:
///
/// 1. The primary loses power.
/// 2. Both nodes lose power.
/// 3. The secondary loses power, and later the primary does.
/// 4. The secondary loses power and resyncs, and then the primary loses power.
fn survive_power_cuts(contract: &str) {
    need::disks();
    let (mut site, ledger) = (DiskSite::start(contract, 1500), BlockLedger::default());
    for round in 0..4 * rounds() {
        let primary = site.primary();
        let (other, mut disk) = (1 - primary, site.disk(primary));
        ledger.check(&mut disk);
        thread::scope(|scope| {
            scope.spawn(|| ledger.write(disk));
            ledger.wait_for_more(50);
            match round % 4 {
                1 => site.cluster.lose_power(other).expect("a power cut"),
                2 | 3 => {
                    site.cluster.power_off(other).expect("a power cut");
                    ledger.wait_for_more(50);
                }
                _ => {}
            }
            if round % 4 == 3 {
                site.cluster.revive(other).expect("it returns");
                site.primary();
                ledger.wait_for_more(200);
            }
            site.cluster.power_off(primary).expect("a power cut");
        });
        if round % 4 == 1 {
            site.cluster.power_off(other).expect("its processes end");
        }
        if let 1 | 2 = round % 4 {
            site.cluster.revive(other).expect("it returns");
        } else {
            site.cluster.wait_for(other, MODULE, &[State::Alone], LIMIT).expect("a takeover");
            ledger.check(&mut site.disk(other));
        }
        site.cluster.revive(primary).expect("it returns");
    }
    ledger.check(&mut site.disk(site.primary()));
    site.stop_and_compare();
    println!(
        "{contract}: {} rounds, {} acknowledged, none lost",
        4 * rounds(),
        ledger.acknowledged()
    );
}

#[test]
#[ignore = "soak: an ordinary test does this with async=none, as in the shipped modules"]
fn power_cuts_lose_no_acknowledged_block_under_async_second() {
    survive_power_cuts("second");
}

#[test]
fn power_cuts_lose_no_acknowledged_block_under_async_none() {
    survive_power_cuts("none");
}

#[test]
fn a_disk_survives_a_daemon_restart_a_switchover_and_growth() {
    need::disks();
    let (mut site, ledger) = (DiskSite::start("second", 10_000), BlockLedger::default());
    let url = site.havre(site.primary(), "volume url");
    site.refuses(1, "volume url", "only the primary");
    site.refuses(0, "volume grow --size 1G", "is in use");
    thread::scope(|scope| {
        let disk = site.disk(0);
        scope.spawn(|| ledger.write(disk));
        ledger.wait_for_more(50);
        site.cluster.kill_daemon(0).and_then(|()| site.cluster.start(0)).expect("a restart");
    });
    assert_eq!(site.havre(site.primary(), "volume url"), url, "initiators can log in again");
    let generation = |node| site.cluster.status(node, MODULE).expect("it replies").lineage.current;
    let before = generation(0);
    site.havre(0, "swap");
    site.reaches(1, &[State::Prim]);
    assert_eq!(generation(1), before, "no copy was outdated");
    assert_ne!(site.havre(1, "volume url"), url);
    ledger.check(&mut site.disk(1));
    let folder = site.cluster.lab().machine(0).seen_from_outside(&site.data).expect("it is on");
    fs::remove_file(folder.join("disk.img")).expect("the secondary's image");
    wait_for("a new copy", || folder.join("disk.img").exists());

    site.stop_and_compare();
    site.refuses(1, "volume create --size 1G", "already");
    site.refuses(1, "volume grow --size 16M", "cannot shrink");
    site.havre(1, "volume grow --size 48M");
    site.havre(0, "volume grow --size 48M");
    site.havre(0, "-H * start");
    assert_eq!(site.disk(site.primary()).size(), 48 << 20);
    site.stop_and_compare();

    let mut unmount = std::process::Command::new("umount");
    let unmounted = site.cluster.spawn(0, unmount.arg(&site.data)).and_then(|mut it| it.wait());
    assert!(unmounted.is_ok_and(|status| status.success()));
    site.havre(0, "start");
    wait_for("the remedy", || site.havre(0, "log").contains("mount that file system"));
}
