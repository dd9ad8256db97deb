//! Tests what happens when the primary's daemon dies or is restarted while its machine keeps
//! running. If the daemon comes back in time, the application sees nothing but a pause. Otherwise
//! the watchdog stops the application and the other node takes over.
//!
//! The tests need root, and some need systemd.

mod blocked;
mod services;

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant, SystemTime},
};

use havre_core::{effect::ModuleCommand, status::State};
use havre_lab::{
    demo::{PORT, spec, workload::Workload},
    ledger,
    machines::{
        cluster::{Cluster, ClusterSpec, ModuleSpec},
        pair::{LaboratoryPair, MODULE, PairSpec},
    },
};
use havre_linux::storage::descriptor_store::{self, DescriptorStoreClient};

use crate::{
    console_support::comes_true,
    need,
    site::until,
    support::{HolderWatch, program},
};

const LIMIT: Duration = Duration::from_secs(60);
/// The heartbeat timeout. It leaves enough time to restart a daemon on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(4);

struct PairUnderLoad {
    pair: LaboratoryPair,
    workload: Workload,
    address: SocketAddr,
    replicated: PathBuf,
    _directory: tempfile::TempDir,
}

impl PairUnderLoad {
    fn start() -> Self {
        Self::start_with(|_| {})
    }

    fn start_with(adjust: impl FnOnce(&mut PairSpec)) -> Self {
        need::root();
        let program = program();
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut spec = spec(directory.path(), program).expect("a new directory");
        spec.timeout = TIMEOUT;
        adjust(&mut spec);
        let replicated = spec.replicated.clone().expect("the demo replicates a directory");
        let mut pair =
            LaboratoryPair::build(directory.path(), program, spec).expect("root may build it");
        pair.start_all().expect("the pair starts");
        let address: SocketAddr = (pair.virtual_address(), PORT).into();
        let place = pair.cluster.lab().client_namespace().expect("a copy of a descriptor");
        let workload = Workload::start(place, address);
        assert!(workload.wait_for(100, LIMIT), "the application does not respond before the fault");
        Self { pair, workload, address, replicated, _directory: directory }
    }

    /// Returns the PID of the application on a node, and the time at which the start script
    /// recorded that PID.
    fn application(&self, node: usize) -> (String, SystemTime) {
        let path = self.pair.cluster.state_dir(node).join("var").join(MODULE).join("pid");
        let recorded = fs::metadata(&path).and_then(|about| about.modified());
        (
            fs::read_to_string(&path).unwrap_or_default(),
            recorded.expect("start_prim has recorded the PID"),
        )
    }

    /// Reads back every acknowledged record. Returns the longest pause that the client saw after
    /// `fault`.
    fn nothing_is_lost(self, fault: Instant) -> Duration {
        let seen = self.workload.stop();
        let read = || ledger::LedgerClient::connect(self.address, Duration::from_secs(10))?.read();
        let found = self.pair.cluster.lab().as_client(read).expect("it can be read back");
        let lost: Vec<u64> = seen.lost(&found).collect();
        assert!(lost.is_empty(), "{} of {} lost: {lost:?}", lost.len(), seen.acknowledged.len());
        seen.longest_gap(fault)
    }
}

fn assert_single_holder_during(
    fixture: &mut PairUnderLoad,
    fault: impl FnOnce(&mut PairUnderLoad),
) {
    let watch = HolderWatch::start(&fixture.pair);
    fault(fixture);
    assert!(watch.end() > 10, "the address was checked too rarely");
}

#[test]
fn an_application_sees_only_a_pause_when_its_daemon_is_killed_and_restarted() {
    let mut fixture = PairUnderLoad::start();
    let before = fixture.application(0);
    let fault = Instant::now();
    assert_single_holder_during(&mut fixture, |fixture| {
        fixture.pair.cluster.kill_daemon(0).expect("the daemon runs");
        fixture.pair.cluster.start(0).expect("it starts again");
        let limit = fixture.workload.wait_for(100, LIMIT);
        assert!(
            limit,
            "the application does not respond after the restart: {:?} {:?}",
            fixture.pair.status(0),
            fixture.pair.status(1)
        );
        fixture.pair.wait_for(0, State::Prim, LIMIT).expect("it resumes as primary");
        fixture.pair.wait_for(1, State::Second, LIMIT).expect("its peer follows again");
    });
    assert_eq!(fixture.application(0), before, "the application was restarted");
    assert!(fixture.workload.wait_for(100, LIMIT), "the application does not respond at the end");
    let pause = fixture.nothing_is_lost(fault);
    eprintln!("pause {} ms", pause.as_millis());
    assert!(pause < TIMEOUT * 2, "{pause:?}");
}

#[test]
fn a_primary_does_not_resume_on_a_directory_that_was_restored_while_its_daemon_was_dead() {
    fails_over_after("find . -mindepth 1 -delete && cp -a ../backup/. .");
}

#[test]
fn a_primary_does_not_resume_on_files_that_were_edited_while_its_daemon_was_dead() {
    fails_over_after("sleep 0.3 && truncate --size 0 *");
}

#[test]
fn a_resumed_application_sees_the_out_of_band_edits_that_its_killed_daemon_had_not_detected() {
    let mut fixture = PairUnderLoad::start();
    let (disk, before) = (fixture.pair.disk(0), fixture.application(0));
    let replicated = fixture.replicated.clone();
    let shell = |pair: &LaboratoryPair, line: &str| {
        let line = format!("cd {} && {line}", replicated.display());
        let child = pair.cluster.spawn(0, Command::new("sh").args(["-c", &line]));
        child.and_then(|mut child| child.wait()).expect("a shell").success()
    };
    let fill_cache = "mkdir d && seq 9999 | tee d/edited >d/removed && sync d/* && ! test -e d/new";
    assert!(shell(&fixture.pair, fill_cache));
    // A frozen daemon cannot detect the edits before it dies.
    fixture.pair.cluster.freeze_daemon(0, true).expect("the daemon runs");
    fs::write(disk.join("d/edited"), "old").expect("a file");
    fs::write(disk.join("d/new"), "new").expect("a file");
    fs::remove_file(disk.join("d/removed")).expect("a file");
    fixture.pair.cluster.kill_daemon(0).expect("the daemon runs");
    fixture.pair.cluster.start(0).expect("it starts again");
    assert_eq!(fixture.pair.wait_until_whole(LIMIT).expect("both serve"), 0);
    assert_eq!(fixture.application(0), before, "the application was restarted");
    let is_fresh = "test $(stat -c %s d/edited) = 3 && test -e d/new && ! test -e d/removed";
    assert!(comes_true(|| shell(&fixture.pair, is_fresh)), "the cache is stale");
    assert!(shell(&fixture.pair, "printf + >>d/edited && sync d/edited"));
    for node in [0, 1] {
        assert_eq!(fs::read(fixture.pair.disk(node).join("d/edited")).expect("a file"), b"old+");
    }
    fixture.nothing_is_lost(Instant::now());
}

/// Runs a shell command in the primary's backing directory while its daemon is dead.
fn fails_over_after(command: &str) {
    let mut fixture = PairUnderLoad::start();
    let disk = fixture.pair.disk(0);
    let shell = |line: &str| {
        let done = std::process::Command::new("sh").args(["-c", line]).current_dir(&disk).status();
        assert!(done.expect("a shell").success(), "{line}");
    };
    shell("cp -a . ../backup");
    assert!(fixture.workload.wait_for(100, LIMIT), "the application does not respond");
    let fault = Instant::now();
    fixture.pair.cluster.kill_daemon(0).expect("the daemon runs");
    shell(command);
    fixture.pair.cluster.start(0).expect("it starts again");
    assert!(fixture.workload.wait_for(100, LIMIT), "the application does not respond at the end");
    assert_eq!(fixture.pair.wait_until_whole(LIMIT).expect("both serve"), 1);
    let state = || fixture.pair.cluster.havre(0, &["state", "--json"]).unwrap_or_default();
    assert!(comes_true(|| state().contains(r#""protection": "protected""#)), "{}", state());
    fixture.nothing_is_lost(fault);
}

/// Returns the PID of the daemon's live child that runs the hidden subcommand `command`.
fn helper_of(daemon: u32, command: &str) -> Option<String> {
    let threads = fs::read_dir(format!("/proc/{daemon}/task")).ok()?.flatten();
    let lists = threads.filter_map(|it| fs::read_to_string(it.path().join("children")).ok());
    let mut children = lists.flat_map(|it| Vec::from_iter(it.split_whitespace().map(String::from)));
    children.find(|pid| {
        let words = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        words.split('\0').nth(1) == Some(command)
    })
}

#[test]
fn a_killed_watchdog_and_descriptor_store_are_replaced_so_that_a_restart_is_still_a_pause() {
    let mut fixture = PairUnderLoad::start();
    let (before, fault) = (fixture.application(0), Instant::now());
    let daemon = fixture.pair.cluster.daemon_pid(0).expect("the daemon runs");
    for command in ["guard", "holder"] {
        let old = helper_of(daemon, command).expect("the daemon has started it");
        // For three seconds, a folder takes the place of the store's socket.
        let script = r#"socket=$(tr '\0' '\n' </proc/$0/cmdline | sed -n 3p)
            [ $1 = guard ] || { rm $socket && mkdir $socket; } || exit; kill -9 $0
            [ $1 = guard ] || { sleep 3; rmdir $socket; }"#;
        let killed = Command::new("sh").args(["-c", script, &old, command]).status();
        assert!(killed.is_ok_and(|status| status.success()));
        let is_replaced = || helper_of(daemon, command).is_some_and(|new| new != old);
        assert!(comes_true(is_replaced), "{command} is not started again");
    }
    // A new store may still have met the folder, and exit. Only the handover proves the repair.
    let socket = descriptor_store::socket_in(&fixture.pair.cluster.state_dir(0));
    let held = || DescriptorStoreClient::connect(&socket)?.directories();
    assert!(comes_true(|| held().is_ok_and(|it| !it.is_empty())), "no store keeps the mount");
    assert!(fixture.workload.wait_for(100, LIMIT), "the application does not respond");
    fixture.pair.cluster.kill_daemon(0).expect("the daemon runs");
    fixture.pair.cluster.start(0).expect("it starts again");
    fixture.pair.wait_for(0, State::Prim, LIMIT).expect("it resumes as primary");
    assert_eq!(fixture.application(0), before, "the application was restarted");
    fixture.nothing_is_lost(fault);
}

#[test]
fn the_watchdog_stops_the_application_of_a_dead_daemon_and_the_peer_takes_over() {
    let mut fixture = PairUnderLoad::start();
    let fault = Instant::now();
    assert_single_holder_during(&mut fixture, |fixture| {
        fixture.pair.cluster.kill_daemon(0).expect("the daemon runs");
        fixture.pair.wait_for(1, State::Alone, LIMIT).expect("the peer takes over");
        assert!(
            fixture.workload.wait_for(100, LIMIT),
            "the application does not respond after the takeover"
        );
        fixture.pair.cluster.start(0).expect("it starts again");
        fixture.pair.wait_for(0, State::Second, LIMIT).expect("it follows");
        fixture.pair.wait_for(1, State::Prim, LIMIT).expect("the peer goes on");
    });
    assert!(fixture.workload.wait_for(100, LIMIT), "the application does not respond at the end");
    let pause = fixture.nothing_is_lost(fault);
    eprintln!("service gap {} ms", pause.as_millis());
}

#[test]
fn offline_changes_on_the_last_primary_are_replicated_at_the_next_start() {
    let fixture = PairUnderLoad::start();
    let pair = &fixture.pair;
    let mut primary = 0;
    for content in ["first", "second"] {
        // Stop the primary first. The other node has all data, and continues standalone until it is
        // stopped too.
        for node in [primary, 1 - primary] {
            pair.command(node, ModuleCommand::Stop).expect("it runs");
            pair.wait_for(node, State::Stop, LIMIT).expect("it stops");
            pair.wait_for_one_of(1 - node, &[State::Alone, State::Stop], LIMIT)
                .expect("the peer is ALONE or STOP");
        }
        primary = 1 - primary;
        fs::create_dir_all(pair.disk(primary).join("etc")).expect("mkdir");
        fs::write(pair.disk(primary).join("etc/conf"), content).expect("write");
        for node in [0, 1] {
            pair.command(node, ModuleCommand::Start).expect("it is stopped");
        }
        assert_eq!(pair.wait_until_whole(LIMIT).expect("both serve"), primary);
        let there = fs::read_to_string(pair.disk(1 - primary).join("etc/conf"));
        assert_eq!(there.expect("it is there"), content);
    }
    assert!(fixture.workload.wait_for(100, LIMIT), "the application does not respond at the end");
}

/// The start and stop scripts of an application that writes to the replicated directory. Each
/// script records its call in the file `calls`.
const START_PRIM: &str = "#!/bin/sh\necho start >>\"$SAFEUSERVAR/calls\"\n\
    (while date >>\"$DATA/log\"; do sleep 0.1; done; echo failed >>\"$SAFEUSERVAR/calls\") \
    >/dev/null 2>&1 &\necho $! >\"$SAFEUSERVAR/pid\"\n[ ! -e \"$SAFEUSERVAR/slow\" ] || sleep 3\n";
const PRESTART: &str = "#!/bin/sh\n[ ! -e \"$SAFEUSERVAR/slow\" ] || sleep 3\n";
const STOP_PRIM: &str = "#!/bin/sh\n[ \"$1\" != force ] || exit 0\n\
    echo stop >>\"$SAFEUSERVAR/calls\"\nkill \"$(cat \"$SAFEUSERVAR/pid\")\"\n";

fn writer(data: &Path) -> ModuleSpec {
    let userconfig = format!(
        "<!DOCTYPE safe>\n<safe><service mode=\"mirror\" boot=\"off\">\
         <heart pulse=\"200\" timeout=\"20000\"><heartbeat name=\"net0\"/></heart>\
         <rfs><replicated dir=\"{0}\"/></rfs>\
         <user><var name=\"DATA\" value=\"{0}\"/></user></service></safe>",
        data.display()
    );
    let scripts = [("prestart", PRESTART), ("start_prim", START_PRIM), ("stop_prim", STOP_PRIM)];
    let scripts = scripts.map(|(name, text)| (name.to_owned(), text.to_owned())).to_vec();
    ModuleSpec { name: MODULE.to_owned(), userconfig, scripts }
}

/// Returns the packaged systemd unit, adapted to the program and paths of this test. Settings that
/// refer to other units or to the host's directories are removed.
fn unit(state: &Path) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../runtime-linux/packaging/systemd/havre.service");
    let text = fs::read_to_string(path).expect("it is packaged");
    let text = text.replace("/usr/bin/havre", &program().display().to_string());
    let text = text.replace("/var/lib/havre", &state.display().to_string());
    let text = text.replace("[Unit]", "[Unit]\nDefaultDependencies=no");
    let foreign = ["StateDirectory", "After=", "Wants="];
    let lines = text.lines().filter(|line| !foreign.iter().any(|word| line.starts_with(word)));
    lines.map(|line| format!("{line}\n")).collect()
}

/// Builds two nodes whose daemons systemd can start. `tools` comes first in their `PATH`.
fn under_systemd(directory: &Path, tools: &Path) -> Cluster {
    let data = directory.join("data");
    fs::create_dir(&data).expect("a new directory");
    let spec = ClusterSpec {
        nodes: vec!["a".to_owned(), "b".to_owned()],
        networks: 1,
        own_directories: vec![data.clone()],
        modules: vec![writer(&data)],
        ..ClusterSpec::default()
    };
    let mut cluster = Cluster::build(directory, program(), spec).expect("a cluster");
    let path = format!("[Service]\nEnvironment=PATH={}:/usr/sbin:/usr/bin:/bin", tools.display());
    for node in [0, 1] {
        let unit = unit(&cluster.state_dir(node)).replace("[Service]", &path);
        let units = [("havre.service".to_owned(), unit)];
        cluster.lab_mut().machine_mut(node).start_services(&units).expect("systemd starts");
    }
    cluster
}

#[test]
fn a_restart_by_systemd_leaves_the_application_running_and_a_stop_stops_it() {
    need::systemd();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let broken_tools = directory.path().join("broken");
    let cluster = under_systemd(directory.path(), &broken_tools);
    let systemctl = |cluster: &Cluster, node: usize, verb: &str| {
        let mut command = Command::new("systemctl");
        let mut child =
            cluster.spawn(node, command.args(verb.split(' ')).arg("havre")).expect("it starts");
        assert!(child.wait().expect("it ends").success(), "systemctl {verb} on node {node}");
    };
    let reaches = |cluster: &Cluster, node, state| {
        let reached = cluster.wait_for(node, MODULE, &[state], LIMIT);
        reached.unwrap_or_else(|error| {
            let trace = fs::read_to_string(cluster.state_dir(node).join("log/demo.jsonl"));
            panic!("{error:#}: {}", trace.unwrap_or_default())
        });
    };
    systemctl(&cluster, 0, "start");
    systemctl(&cluster, 1, "start");
    cluster
        .command(0, MODULE, ModuleCommand::Prim { full_resync: false, force: false })
        .expect("it is stopped");
    reaches(&cluster, 0, State::Alone);
    cluster
        .command(1, MODULE, ModuleCommand::Second { full_resync: false })
        .expect("it is stopped");
    reaches(&cluster, 1, State::Second);
    reaches(&cluster, 0, State::Prim);

    let place = cluster.state_dir(0).join("var").join(MODULE);
    let read = |name: &str| fs::read_to_string(place.join(name)).unwrap_or_default();
    let pid = read("pid");
    for node in [1, 0] {
        systemctl(&cluster, node, "restart");
        // The module has `boot="off"`, so it resumes only because it was running before the
        // restart.
        reaches(&cluster, 1, State::Second);
        reaches(&cluster, 0, State::Prim);
        assert_eq!((read("calls").as_str(), read("pid")), ("start\n", pid.clone()), "node {node}");
    }
    // The module also resumes if the daemon cannot learn why it must exit.
    fs::create_dir(&broken_tools).expect("a new directory");
    std::os::unix::fs::symlink("/bin/false", broken_tools.join("systemctl")).expect("links");
    systemctl(&cluster, 1, "restart");
    fs::remove_dir_all(&broken_tools).expect("it exists");
    reaches(&cluster, 1, State::Second);
    reaches(&cluster, 0, State::Prim);
    systemctl(&cluster, 0, "stop");
    assert_eq!(read("calls"), "start\nstop\n");
    reaches(&cluster, 1, State::Alone);
    systemctl(&cluster, 0, "start");
    reaches(&cluster, 0, State::Stop);

    // A restart waits for a `prim` that has no role yet, and may become a stop meanwhile.
    cluster.command(1, MODULE, ModuleCommand::Stop).expect("it runs");
    reaches(&cluster, 1, State::Stop);
    fs::write(place.join("slow"), "").expect("writes");
    cluster
        .command(0, MODULE, ModuleCommand::Prim { full_resync: false, force: false })
        .expect("it is stopped");
    systemctl(&cluster, 0, "restart --no-block");
    until(|| (read("calls") == "start\nstop\nstart\n").then_some(()), || read("calls"));
    systemctl(&cluster, 0, "stop");
    assert_eq!(read("calls"), "start\nstop\nstart\nstop\n");
}

#[test]
fn a_module_can_be_removed_without_a_daemon_only_if_it_was_stopped() {
    let PairUnderLoad { mut pair, workload, _directory, .. } = PairUnderLoad::start();
    workload.stop();
    let remove = ["module", "remove", MODULE];
    pair.cluster.stop(1, LIMIT).expect("the secondary's daemon stops");
    pair.cluster.kill_daemon(0).expect("the primary's daemon runs");
    let refusal = pair.cluster.havre(0, &remove).expect_err("the application may still run");
    assert!(format!("{refusal:#}").contains("without stopping"), "{refusal:#}");
    pair.cluster.havre(1, &remove).expect("this daemon has stopped its module");

    pair.cluster.start(0).expect("the daemon starts again");
    let is_configured = || pair.cluster.status(0, MODULE).is_some();
    assert!(comes_true(is_configured), "the module is still configured");
    let state = pair.cluster.havre(0, &["state", MODULE]).expect("the daemon answers");
    assert!(state.contains(&format!("virtual IP     {}", pair.virtual_address())), "{state}");
    assert!(state.contains("https://"), "{state}");
    pair.cluster.havre(0, &["failover", MODULE, "off"]).expect("the switch is accepted");
    let settings = pair.cluster.havre(0, &["config", "show"]).expect("the settings are readable");
    assert!(settings.contains("failover = off (set by"), "{settings}");
    assert!(settings.contains("quorum = lease (default)"), "{settings}");
    assert!(settings.contains(" port = 5600 (default)"), "{settings}");
    pair.cluster.stop(0, LIMIT).expect("the daemon stops");
    pair.cluster.havre(0, &remove).expect("the module is stopped now");
}

#[test]
fn the_verdict_points_to_a_reinstalled_node_that_may_have_the_newest_copy() {
    let PairUnderLoad { pair, workload, _directory, .. } = PairUnderLoad::start();
    workload.stop();
    let run = |node, words: &[&str]| pair.cluster.havre(node, words).expect("it is accepted");
    for node in [1, 0] {
        run(node, &["stop", MODULE]);
        run(node, &["waitstop", MODULE]);
        assert!(node == 0 || pair.wait_for(0, State::Alone, LIMIT).is_ok());
    }
    run(0, &["module", "remove", MODULE]);
    assert!(run(0, &["module", "deconfig", MODULE]).contains("was not configured"));
    run(1, &["module", "config", MODULE]);
    run(1, &["-H", "*", "start", MODULE]);
    let state = || run(1, &["state", MODULE]).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(comes_true(|| state().contains("reinstalled on node1")), "{}", state());
}
