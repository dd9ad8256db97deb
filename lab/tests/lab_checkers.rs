//! Tests checkers on real daemons. A checker monitors a resource that a module depends on. The
//! tests need root, and cover these cases:
//!
//! - A checker program hangs, floods its output or loops for ever.
//! - A monitored process dies.
//! - A module on another node is monitored over TLS.
//! - A monitored address disappears or is duplicated.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use havre_core::{effect::ModuleCommand, resource::ResourceState, status::State};
use havre_lab::machines::cluster::{Cluster, ClusterSpec, ModuleSpec};
use havre_linux::network::{
    interface::{self, InterfaceAddress},
    netlink::{Netlink, NetlinkFamily},
};

use crate::{
    need,
    site::{LIMIT, OperatedCluster},
};

const POLL: Duration = Duration::from_millis(50);
/// The maximum memory that a daemon may use while checkers flood it with output.
const MEMORY_MAX_KIB: u64 = 150 * 1024;

/// Builds the nodes `a` and `b`, with `modules` installed on both. Starts the daemons of the first
/// `started` nodes.
fn site(modules: Vec<ModuleSpec>, started: usize) -> OperatedCluster {
    need::root();
    let mut site = OperatedCluster::build(|_| ClusterSpec {
        nodes: vec!["a".to_owned(), "b".to_owned()],
        others: vec!["thief".to_owned()],
        networks: 1,
        modules,
        ..ClusterSpec::default()
    });
    (0..started).for_each(|node| site.start(node));
    site
}

/// Returns a light module with these XML elements and scripts. A light module runs independently on
/// each node.
fn light(name: &str, elements: &str, scripts: &[(&str, &str)]) -> ModuleSpec {
    let userconfig = format!(
        "<!DOCTYPE safe>\n<safe><service mode=\"light\" boot=\"on\" maxloop=\"100\">\
         <user><var name=\"VALUE\" value=\"first\"/></user>{elements}\
         <failover period=\"100ms\" handle_time=\"200ms\"/></service></safe>"
    );
    let nothing = [("start_both", "exit 0"), ("stop_both", "exit 0")];
    let text = |(name, text): &(&str, &str)| ((*name).to_owned(), format!("#!/bin/sh\n{text}\n"));
    ModuleSpec {
        name: name.to_owned(),
        userconfig,
        scripts: nothing.iter().chain(scripts).map(text).collect(),
    }
}

impl OperatedCluster {
    /// Returns the state of a module's resource on the first node, and the detail that its checker
    /// reported.
    fn resource(&self, module: &str, name: &str) -> Option<(ResourceState, String)> {
        let status = self.cluster.status(0, module)?;
        let found = status.checks.resources.iter().find(|r| r.name.to_string() == name)?;
        Some((found.state, found.detail.clone()))
    }

    /// Returns how many times the module has been started on the first node.
    fn starts(&self, module: &str) -> u64 {
        self.cluster.status(0, module).map_or(0, |status| status.starts)
    }

    #[track_caller]
    fn until_resource(&self, module: &str, name: &str, state: ResourceState) -> String {
        let mut last = None;
        let found = comes_true(|| {
            last = self.resource(module, name);
            last.as_ref().is_some_and(|(is, _)| *is == state)
        });
        assert!(found, "{name} is {last:?} instead of {state}");
        last.map(|(_, detail)| detail).unwrap_or_default()
    }

    fn var(&self, module: &str) -> PathBuf {
        self.cluster.state_dir(0).join("var").join(module)
    }
}

fn comes_true(mut done: impl FnMut() -> bool) -> bool {
    let begun = Instant::now();
    while !done() {
        if begun.elapsed() > LIMIT {
            return false;
        }
        std::thread::sleep(POLL);
    }
    true
}

fn text_of(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

const PROGRAMS: &str = "<check>\
    <custom ident=\"hang\" when=\"both\" exec=\"hang\" interval=\"1\" timeout=\"1\"/>\
    <custom ident=\"flood\" when=\"both\" exec=\"flood\" interval=\"1\" timeout=\"2\"/>\
    <custom ident=\"loop\" when=\"both\" exec=\"loop\" interval=\"1\" timeout=\"10\"/></check>";

/// A checker that never exits, like SafeKit's checkers. It appends its PID and the variable `VALUE`
/// to the file `lives`. It then reports its resource as `up` every second.
const LOOP: &str = "echo \"$$ $VALUE\" >>\"$SAFEUSERVAR/lives\"\n\
    while :; do \"$SAFE/safekit\" set -m \"$1\" -r \"$2\" -v up; sleep 1; done";

#[test]
fn programs_that_hang_or_flood_are_bounded_and_one_that_loops_lives_until_the_next_configuration() {
    let scripts = [
        ("hang", "echo $$ >>\"$SAFEUSERVAR/hangs\"; exec sleep 86399"),
        ("flood", "exec yes 'a line that nobody will ever want to read'"),
        ("loop", LOOP),
    ];
    let site = site(vec![light("app", PROGRAMS, &scripts)], 1);
    site.reaches(0, "app", &[State::Up]);
    let hung = site.until_resource("app", "custom.hang", ResourceState::Down);
    assert_eq!(hung, "no answer within 1000 ms");
    site.until_resource("app", "custom.flood", ResourceState::Down);
    site.until_resource("app", "custom.loop", ResourceState::Up);

    // The hanging checker is killed before it is started again.
    let hangs = site.var("app").join("hangs");
    assert!(comes_true(|| text_of(&hangs).lines().count() >= 4), "{}", text_of(&hangs));
    let daemon = site.cluster.daemon_pid(0).expect("it runs");
    let sleepers = || {
        let all = fs::read_dir("/proc").expect("/proc").flatten();
        let own = fs::read_link(format!("/proc/{daemon}/ns/pid")).expect("a namespace");
        all.filter(|entry| text_of(&entry.path().join("cmdline")).contains("86399"))
            .filter(|entry| fs::read_link(entry.path().join("ns/pid")).ok() == Some(own.clone()))
            .count()
    };
    // One search may see a checker that is being killed, and then its successor.
    assert!(comes_true(|| sleepers() <= 1), "{} programs hang", sleepers());
    let status = text_of(&PathBuf::from(format!("/proc/{daemon}/status")));
    let memory = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let memory = memory.and_then(|text| text.split_whitespace().next()?.parse::<u64>().ok());
    assert!(memory.is_some_and(|kib| kib < MEMORY_MAX_KIB), "{memory:?} KiB");
    let log = site.cluster.state_dir(0).join("log/app.jsonl");
    assert!(text_of(&log).len() < 200_000, "the flooded output is in the log");
    assert!(!text_of(&log).contains("ever want to read"), "the flooded output is in the log");

    // The looping checker keeps running, although it has outlasted the timeouts of the other
    // checkers.
    let lives = site.var("app").join("lives");
    assert_eq!(text_of(&lives).lines().count(), 1, "{}", text_of(&lives));
    assert!(text_of(&lives).trim().ends_with("first"));
    let conf = site.cluster.state_dir(0).join("modules/app/conf/userconfig.xml");
    fs::write(&conf, text_of(&conf).replace("first", "second")).expect("written");
    let starts = site.starts("app");
    // A variable's new value is applied without stopping the module.
    site.does(0, "config -m app --local");
    assert!(comes_true(|| text_of(&lives).lines().count() > 1), "it is started again");
    let again = text_of(&lives);
    assert!(again.lines().nth(1).is_some_and(|line| line.ends_with("second")), "{again}");
    assert_eq!(site.starts("app"), starts, "the application is not restarted");
}

const WATCHED: &str = "<errd polltimer=\"2s\">\
    <proc name=\"secapp\" atleast=\"1\" class=\"both\" action=\"mend\"/></errd>";
/// A script that starts a program named `secapp` in the background and records its PID.
const RUN: &str = "cp \"$(command -v sleep)\" \"$SAFEUSERVAR/secapp\" 2>/dev/null\n\
    \"$SAFEUSERVAR/secapp\" 86397 &\necho $! >>\"$SAFEUSERVAR/pids\"";
/// A script that an unprivileged user runs. It imitates the application by renaming its own process
/// to `secapp`.
const OUTSIDER: &str = "printf secapp >/proc/self/comm; while :; do sleep 1; done";

#[test]
fn a_handler_restarts_the_application_once_and_another_users_process_does_not_hide_its_death() {
    need::programs(&["setpriv"]);
    let modules = vec![light("app", WATCHED, &[("start_both", RUN), ("mend", RUN)])];
    let site = site(modules, 1);
    site.reaches(0, "app", &[State::Up]);
    site.until_resource("app", "proc.secapp", ResourceState::Up);
    let mut unprivileged = Command::new("setpriv");
    unprivileged
        .args(["--reuid=65534", "--clear-groups", "sh", "-c", OUTSIDER])
        .stdin(Stdio::null());
    let mut outsider = site.cluster.spawn(0, &mut unprivileged).expect("setpriv is installed");
    let name = PathBuf::from(format!("/proc/{}/comm", outsider.id()));
    assert!(comes_true(|| text_of(&name).trim() == "secapp"), "{}", text_of(&name));

    let daemon = site.cluster.daemon_pid(0).expect("it runs");
    fs::write(format!("/proc/{daemon}/oom_score_adj"), "300").expect("root may do it");
    let pids = site.var("app").join("pids");
    for repairs in 1..=2 {
        let last = text_of(&pids).lines().last().map(str::to_owned).expect("it was started");
        let kill = format!("kill -KILL {last}");
        let mut command = Command::new("sh");
        let killed = site.cluster.spawn(0, command.args(["-c", &kill]));
        assert!(killed.and_then(|mut child| child.wait()).expect("a shell").success());
        assert!(comes_true(|| text_of(&pids).lines().count() > repairs), "its death is not seen");
        site.until_resource("app", "proc.secapp", ResourceState::Up);
    }
    // Wait long enough to notice if a second instance of the program is started.
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(text_of(&pids).lines().count(), 3, "{}", text_of(&pids));
    assert_eq!(site.starts("app"), 1, "the handler has repaired it");
    let all = fs::read_dir("/proc").expect("/proc").flatten().map(|entry| entry.path());
    let own = all.filter(|p| text_of(&p.join("cmdline")).ends_with("secapp\u{0}86397\u{0}"));
    let scores: Vec<String> = own.map(|p| text_of(&p.join("oom_score_adj"))).collect();
    assert_eq!(scores, ["0\n"], "the program runs, and does not inherit the daemon's OOM score");
    outsider.kill().and_then(|()| outsider.wait()).expect("it ran all the time");
}

#[test]
fn a_module_of_another_node_is_watched_under_tls_and_its_restart_is_seen() {
    let elements = "<check><module ident=\"db\" name=\"db\">\
        <to addr=\"10.77.0.2\" secure=\"on\" interval=\"1\"/></module></check>";
    let modules = vec![light("front", elements, &[]), light("db", "", &[])];
    let site = site(modules, 2);
    site.reaches(0, "front", &[State::Up]);
    site.until_resource("front", "module.db", ResourceState::Up);
    let starts = site.starts("front");
    let command = |command| {
        site.cluster.command(1, "db", command).expect("it is accepted");
    };
    command(ModuleCommand::Restart);
    assert!(comes_true(|| site.starts("front") > starts), "a stopstart follows");
    command(ModuleCommand::Stop);
    site.until_resource("front", "module.db", ResourceState::Down);
    let waits = || site.cluster.status(0, "front").is_some_and(|s| s.state == State::Wait);
    assert!(comes_true(waits), "it waits");
    command(ModuleCommand::Start);
    site.reaches(0, "front", &[State::Up]);
}

#[test]
fn an_address_that_vanishes_or_that_another_host_has_too_is_down() {
    let addr: std::net::IpAddr = "10.77.0.77".parse().expect("an address");
    let elements = "<check><ip ident=\"own\" when=\"both\">\
        <to addr=\"10.77.0.77\" interval=\"1\"/></ip></check>";
    let mut site = site(vec![light("app", elements, &[])], 0);
    let change = |cluster: &Cluster, machine: usize, set: bool| {
        let changed = cluster.lab().machine(machine).in_network(|| {
            let mut netlink = Netlink::open(NetlinkFamily::Route)?;
            let nics = interface::interfaces(&mut netlink)?;
            let nic = nics.iter().find(|nic| nic.name == "net0").expect("every machine has net0");
            let address = InterfaceAddress { index: nic.index, addr, prefix: 24 };
            if set {
                interface::set_address_for_ever(&mut netlink, address)
            } else {
                interface::remove_address(&mut netlink, address).map(drop)
            }
        });
        changed.expect("the kernel accepts");
    };
    change(&site.cluster, 0, true);
    site.start(0);
    site.reaches(0, "app", &[State::Up]);
    site.until_resource("app", "ip.own", ResourceState::Up);
    let mut starts = site.starts("app");

    change(&site.cluster, 0, false);
    assert!(comes_true(|| site.starts("app") > starts), "a stopstart follows");
    change(&site.cluster, 0, true);
    site.until_resource("app", "ip.own", ResourceState::Up);
    starts = site.starts("app");

    let thief = site.cluster.machine_named("thief").expect("built above");
    change(&site.cluster, thief, true);
    let detail = site.until_resource("app", "ip.own", ResourceState::Down);
    assert!(detail.contains("also answers for 10.77.0.77"), "{detail}");
    assert!(comes_true(|| site.starts("app") > starts), "a stopstart follows");
    change(&site.cluster, thief, false);
    site.until_resource("app", "ip.own", ResourceState::Up);
}
