//! The daemon of the primary dies alone, or is restarted: its application has seen a pause and
//! nothing else. If it stays away the guard ends the service and the other node takes over. Needs
//! root, and systemd for one test.

use std::{
    fs,
    net::SocketAddr,
    path::Path,
    process::Command,
    time::{Duration, Instant, SystemTime},
};

use havre_core::{effect::ModuleCommand, status::State};
use havre_lab::{
    demo::{PORT, spec, workload::Workload},
    ledger,
    machines::{
        cluster::{Cluster, ClusterSpec, ModuleSpec},
        pair::{LaboratoryPair, MODULE},
    },
};

use crate::{
    need,
    support::{HolderWatch, program},
};

const LIMIT: Duration = Duration::from_secs(60);
/// Silence after which a node is given up: time enough for a restart on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(4);

struct PairUnderLoad {
    pair: LaboratoryPair,
    workload: Workload,
    address: SocketAddr,
    _directory: tempfile::TempDir,
}

impl PairUnderLoad {
    fn start() -> Self {
        need::root();
        let program = program();
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut spec = spec(directory.path(), program).expect("a new directory");
        spec.timeout = TIMEOUT;
        let mut pair =
            LaboratoryPair::build(directory.path(), program, spec).expect("root may build it");
        pair.start_all().expect("the pair starts");
        let address: SocketAddr = (pair.virtual_address(), PORT).into();
        let place = pair.cluster.lab().client_namespace().expect("a copy of a descriptor");
        let workload = Workload::start(place, address);
        assert!(workload.wait_for(100, LIMIT), "nobody answers before the fault");
        Self { pair, workload, address, _directory: directory }
    }

    /// The process of the application on a node, and when its script noted it.
    fn application(&self, node: usize) -> (String, SystemTime) {
        let path = self.pair.cluster.state_dir(node).join("var").join(MODULE).join("pid");
        let noted = fs::metadata(&path).and_then(|about| about.modified());
        (fs::read_to_string(&path).unwrap_or_default(), noted.expect("start_prim noted it"))
    }

    /// Every acknowledged record is read back; returns the longest pause since `fault`.
    fn nothing_is_lost(self, fault: Instant) -> Duration {
        let seen = self.workload.stop();
        let read = || ledger::LedgerClient::connect(self.address, Duration::from_secs(10))?.read();
        let found = self.pair.cluster.lab().as_client(read).expect("it can be read back");
        let lost: Vec<u64> = seen.lost(&found).collect();
        assert!(lost.is_empty(), "{} of {} lost: {lost:?}", lost.len(), seen.acknowledged.len());
        seen.longest_gap(fault)
    }
}

fn watched(scene: &mut PairUnderLoad, fault: impl FnOnce(&mut PairUnderLoad)) {
    let watch = HolderWatch::start(&scene.pair);
    fault(scene);
    assert!(watch.end() > 10, "hardly looked");
}

#[test]
fn an_application_sees_only_a_pause_when_its_daemon_is_killed_and_restarted() {
    let mut scene = PairUnderLoad::start();
    let before = scene.application(0);
    let fault = Instant::now();
    watched(&mut scene, |scene| {
        scene.pair.cluster.kill_daemon(0).expect("the daemon runs");
        scene.pair.cluster.start(0).expect("it starts again");
        let limit = scene.workload.wait_for(100, LIMIT);
        assert!(
            limit,
            "nobody answers again: {:?} {:?}",
            scene.pair.status(0),
            scene.pair.status(1)
        );
        scene.pair.wait_for(0, State::Prim, LIMIT).expect("it goes on as primary");
        scene.pair.wait_for(1, State::Second, LIMIT).expect("its peer follows again");
    });
    assert_eq!(scene.application(0), before, "the application was started anew");
    assert!(scene.workload.wait_for(100, LIMIT), "nobody answers in the end");
    let pause = scene.nothing_is_lost(fault);
    eprintln!("pause {} ms", pause.as_millis());
    assert!(pause < TIMEOUT * 2, "{pause:?}");
}

#[test]
fn the_guard_ends_the_service_of_a_daemon_that_stays_away_and_the_peer_takes_over() {
    let mut scene = PairUnderLoad::start();
    let fault = Instant::now();
    watched(&mut scene, |scene| {
        scene.pair.cluster.kill_daemon(0).expect("the daemon runs");
        scene.pair.wait_for(1, State::Alone, LIMIT).expect("the peer takes over");
        assert!(scene.workload.wait_for(100, LIMIT), "nobody answers after the takeover");
        scene.pair.cluster.start(0).expect("it starts again");
        scene.pair.wait_for(0, State::Second, LIMIT).expect("it follows");
        scene.pair.wait_for(1, State::Prim, LIMIT).expect("the peer goes on");
    });
    assert!(scene.workload.wait_for(100, LIMIT), "nobody answers in the end");
    let pause = scene.nothing_is_lost(fault);
    eprintln!("service gap {} ms", pause.as_millis());
}

#[test]
fn files_that_are_changed_while_both_nodes_are_stopped_are_those_of_the_last_primary_afterwards() {
    let scene = PairUnderLoad::start();
    let pair = &scene.pair;
    let mut primary = 0;
    for content in ["first", "second"] {
        // Everything is on both nodes when the primary ends; the other one goes on alone.
        for node in [primary, 1 - primary] {
            pair.command(node, ModuleCommand::Stop).expect("it runs");
            pair.wait_for(node, State::Stop, LIMIT).expect("it stops");
            pair.wait_for_one_of(1 - node, &[State::Alone, State::Stop], LIMIT)
                .expect("it goes on");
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
    assert!(scene.workload.wait_for(100, LIMIT), "nobody answers in the end");
}

/// Scripts that note each start and stop, with an application that writes to the replicated
/// directory.
const START_PRIM: &str = "#!/bin/sh\necho start >>\"$SAFEUSERVAR/calls\"\n\
    (while date >>\"$DATA/log\"; do sleep 0.1; done; echo failed >>\"$SAFEUSERVAR/calls\") \
    >/dev/null 2>&1 &\necho $! >\"$SAFEUSERVAR/pid\"\n";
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
    let scripts = [("start_prim", START_PRIM), ("stop_prim", STOP_PRIM)];
    let scripts = scripts.map(|(name, text)| (name.to_owned(), text.to_owned())).to_vec();
    ModuleSpec { name: MODULE.to_owned(), userconfig, scripts }
}

/// The packaged unit, with the program and paths of this test, and without the settings that
/// concern other units and directories of this machine.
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

#[test]
fn a_restart_by_systemd_leaves_the_application_running_and_a_stop_stops_it() {
    need::systemd();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let data = directory.path().join("data");
    fs::create_dir(&data).expect("a new directory");
    let spec = ClusterSpec {
        nodes: vec!["a".to_owned(), "b".to_owned()],
        networks: 1,
        own_directories: vec![data.clone()],
        modules: vec![writer(&data)],
        ..ClusterSpec::default()
    };
    let program = program();
    let mut cluster = Cluster::build(directory.path(), program, spec).expect("a cluster");
    for node in [0, 1] {
        let units = [("havre.service".to_owned(), unit(&cluster.state_dir(node)))];
        cluster.lab_mut().machine_mut(node).start_services(&units).expect("systemd starts");
    }
    let systemctl = |cluster: &Cluster, node: usize, verb: &str| {
        let mut command = Command::new("systemctl");
        let mut child = cluster.spawn(node, command.args([verb, "havre"])).expect("it starts");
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
        // Neither starts at boot: they go on because they ran.
        reaches(&cluster, 1, State::Second);
        reaches(&cluster, 0, State::Prim);
        assert_eq!((read("calls").as_str(), read("pid")), ("start\n", pid.clone()), "node {node}");
    }
    systemctl(&cluster, 0, "stop");
    assert_eq!(read("calls"), "start\nstop\n");
    reaches(&cluster, 1, State::Alone);
    systemctl(&cluster, 0, "start");
    reaches(&cluster, 0, State::Stop);
}

#[test]
fn a_primary_that_is_fenced_kills_its_services_without_its_stop_script() {
    need::systemd();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let data = directory.path().join("data");
    fs::create_dir(&data).expect("a new directory");
    let mut module = writer(&data);
    let variable = "<user><var name=\"SERVICES\" value=\"app\"/>";
    module.userconfig = module.userconfig.replace("<user>", variable);
    module.scripts = vec![("start_prim".into(), "#!/bin/sh\nsystemctl start app\n".into())];
    let spec = ClusterSpec {
        nodes: vec!["a".to_owned(), "b".to_owned()],
        networks: 1,
        own_directories: vec![data],
        modules: vec![module],
        ..ClusterSpec::default()
    };
    let mut cluster = Cluster::build(directory.path(), program(), spec).expect("a cluster");
    let app =
        "[Unit]\nDefaultDependencies=no\n[Service]\nExecStart=/bin/sleep 600\nRestart=always\n";
    let units = [
        ("havre.service".to_owned(), unit(&cluster.state_dir(0))),
        ("app.service".to_owned(), app.to_owned()),
    ];
    cluster.lab_mut().machine_mut(0).start_services(&units).expect("systemd starts");
    let succeeds = |words: &[&str]| {
        let mut child = cluster.spawn(0, Command::new("systemctl").args(words)).expect("it starts");
        child.wait().expect("it ends").success()
    };
    assert!(succeeds(&["start", "app"]) && succeeds(&["start", "havre"]));
    cluster.wait_for(0, MODULE, &[State::Stop], LIMIT).expect("the daemon answers");
    assert!(succeeds(&["is-active", "app"]), "a stopped module leaves the service alone");
    let prim = ModuleCommand::Prim { full_resync: false, force: false };
    cluster.command(0, MODULE, prim).expect("it is stopped");
    cluster.wait_for(0, MODULE, &[State::Alone], LIMIT).expect("it serves");
    cluster.command(0, MODULE, ModuleCommand::ForceStop).expect("it runs");
    cluster.wait_for(0, MODULE, &[State::Stop], LIMIT).expect("it stops");
    assert!(!succeeds(&["is-active", "app"]));
}
