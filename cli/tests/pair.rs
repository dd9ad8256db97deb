//! Tests of two whole daemons on the loopback network. The nodes, sockets, message authentication
//! and files are real. The operating system is replaced by a stub (`toy`), in which scripts,
//! address changes and replication succeed immediately.

use std::{
    fs,
    path::{Path, PathBuf},
    thread::JoinHandle,
};

use anyhow::Result;
use havre_core::{
    driver::replay,
    effect::ModuleCommand,
    node::Node,
    status::{ModuleStatus, Phase, State},
};
use havre_runtime::{
    api::client::AdminClient,
    network::cluster::{self, ClusterMembership},
    node::{daemon, journal},
    packages::ModuleFolders,
};

use crate::toy::{self, Stop, ToyPlatform, until};

const MODULE: &str = r#"<safe><service mode="mirror" boot="auto">
    <heart pulse="100" timeout="3000"><heartbeat name="default" ident="flow"/></heart>
    <user/>
</service></safe>"#;

/// Both daemons share this machine's addresses, so neither can use the default ports.
const NO_PORTS: daemon::Ports = daemon::Ports { health: None, admin: None, console: None };

const PRIM: ModuleCommand = ModuleCommand::Prim { full_resync: false, force: false };

/// A daemon that runs on its own thread.
struct Daemon {
    client: AdminClient,
    stop: Stop,
    thread: Option<JoinHandle<Result<()>>>,
}

impl Daemon {
    fn start(dir: &Path) -> Self {
        let (stop, state_dir) = (Stop::new(), dir.to_owned());
        let platform = ToyPlatform { stop: stop.clone() };
        let thread = Some(std::thread::spawn(move || daemon::run(&platform, &state_dir, NO_PORTS)));
        let daemon = Self { client: AdminClient::of(dir), stop, thread };
        until("the API answers", || toy::status(&daemon.client));
        daemon
    }

    fn module(&self) -> Option<ModuleStatus> {
        self.module_named("db")
    }

    fn module_named(&self, name: &str) -> Option<ModuleStatus> {
        let modules = toy::status(&self.client)?.node.modules;
        modules.into_iter().find(|module| module.name == name)
    }

    #[track_caller]
    fn reload(&self) {
        toy::ask(&self.client, async |client| client.reload().await).expect("accepted");
    }

    #[track_caller]
    fn command(&self, command: ModuleCommand) {
        toy::ask(&self.client, async |client| client.give("db", command, None).await)
            .expect("accepted");
    }

    #[track_caller]
    fn becomes(&self, state: State, phase: Phase) {
        let wanted = (state, phase);
        until(&format!("{state} {phase}, is {:?}", self.module()), || {
            self.module().filter(|module| (module.state, module.phase) == wanted)
        });
    }

    fn log(&self) -> Vec<String> {
        let reply = toy::ask(&self.client, async |c| c.log(Some("db"), 1_000, true).await);
        reply.expect("answers").entries.into_iter().map(|entry| entry.text).collect()
    }

    fn stop(mut self) {
        self.stop.stop();
        let thread = self.thread.take().expect("stopped once");
        thread.join().expect("no panic").expect("a clean end");
    }
}

/// Creates the state directories of two nodes, each with one installed and applied module.
fn new_pair(dir: &Path) -> [PathBuf; 2] {
    let socket = std::net::UdpSocket::bind(("127.0.0.1", 0)).expect("a free port");
    let port = socket.local_addr().expect("bound").port();
    let xml = format!(
        r#"<cluster><lans port="{port}"><lan name="default">
        <node name="node1" addr="127.0.0.1"/><node name="node2" addr="127.0.0.2"/>
        </lan></lans></cluster>"#
    );
    let made = cluster::create(Path::new("cluster.xml"), &xml, "node1", 1).expect("good");
    let second = ClusterMembership::of(made.others[0].clone()).expect("good");
    let source = dir.join("db");
    fs::create_dir_all(source.join("conf")).expect("creates");
    fs::write(source.join("conf/userconfig.xml"), MODULE).expect("writes");
    [("a", made.own), ("b", second)].map(|(name, membership)| {
        let state = dir.join(name);
        membership.install(&state, false).expect("installs");
        let modules = ModuleFolders::of(&state);
        modules.install("db", &source, Some(1), membership.config()).expect("installs");
        modules.apply("db", membership.config()).expect("applies");
        state
    })
}

#[test]
fn a_pair_starts_switches_over_and_survives_the_loss_of_a_node() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let [a, b] = new_pair(dir.path());
    let (one, two) = (Daemon::start(&a), Daemon::start(&b));
    one.command(PRIM);
    one.becomes(State::Alone, Phase::Ready);
    two.command(ModuleCommand::Second { full_resync: false });
    two.becomes(State::Second, Phase::Ready);
    one.becomes(State::Prim, Phase::Ready);

    one.command(ModuleCommand::Swap);
    two.becomes(State::Prim, Phase::Ready);
    one.becomes(State::Second, Phase::Ready);

    one.reload();
    one.becomes(State::Second, Phase::Ready);

    two.stop();
    one.becomes(State::Alone, Phase::Ready);
    let log = one.log();
    for words in ["Action prim called by root", "Local state ALONE Ready", "Remote state"] {
        assert!(log.iter().any(|line| line.starts_with(words)), "{words:?} is not in {log:#?}");
    }

    // The module restarts automatically, because it has boot="auto" and was running when its daemon
    // stopped.
    let two = Daemon::start(&b);
    two.becomes(State::Second, Phase::Ready);
    one.becomes(State::Prim, Phase::Ready);

    for daemon in [&one, &two] {
        daemon.command(ModuleCommand::Stop);
        daemon.becomes(State::Stop, Phase::NotReady);
    }
    one.reload();
    one.becomes(State::Stop, Phase::NotReady);
    one.stop();
    two.stop();
    [a, b].iter().for_each(|state_dir| assert_journal_replays(state_dir));
}

/// Replays a node's journal, and checks that the state machines repeat the recorded run.
#[track_caller]
fn assert_journal_replays(state_dir: &Path) {
    let files = journal::read(state_dir).expect("a journal");
    let replay = replay::<Node>(&files, |_, _, _| {});
    assert!(replay.steps > 20, "{replay:?}");
    assert_eq!((replay.difference, replay.unread), (None, vec![]));
}

#[test]
fn a_module_is_added_changed_and_removed_while_another_one_runs() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let [a, _] = new_pair(dir.path());
    let one = Daemon::start(&a);
    one.command(PRIM);
    one.becomes(State::Alone, Phase::Ready);
    let before = one.module().expect("it runs");
    let (modules, cluster) =
        (ModuleFolders::of(&a), ClusterMembership::load(&a).expect("a member"));
    let cluster = cluster.config();
    modules.install("web", &dir.path().join("db"), None, cluster).expect("installs");
    modules.apply("web", cluster).expect("applies");
    one.reload();
    let web = one.module_named("web").expect("it has been added");
    assert_eq!((web.state, web.starts), (State::Stop, 0), "boot=\"auto\", and never started");

    let command = |command| {
        let ask = async |client: &AdminClient| client.give("web", command, None).await;
        toy::ask(&one.client, ask).expect("accepted");
    };
    let shows = |state| {
        until("the other module", || one.module_named("web").filter(|m| m.state == state));
    };
    command(PRIM);
    shows(State::Alone);
    let file = a.join("modules/web/conf/userconfig.xml");
    let other = MODULE.replace("mode=\"mirror\"", "mode=\"mirror\" failover=\"off\"");
    fs::write(&file, other).expect("writes");
    modules.apply("web", cluster).expect("applies");
    let refused = toy::ask(&one.client, async |client| client.reload().await);
    let refused = refused.expect_err("it runs").to_string();
    assert!(refused.ends_with("stop first: web"), "{refused}");
    command(ModuleCommand::Stop);
    shows(State::Stop);
    one.reload();
    command(PRIM);
    shows(State::Alone);
    command(ModuleCommand::Stop);
    shows(State::Stop);
    let log = toy::ask(&one.client, async |c| c.log(Some("web"), 100, true).await);
    let log = log.expect("answers").entries;
    assert_eq!(log.iter().filter(|e| e.text == "Action prim called by root").count(), 2);

    modules.deactivate("web").expect("deactivates");
    one.reload();
    assert_eq!(one.module_named("web"), None);
    let after = one.module().expect("it runs");
    assert_eq!((after.state, after.starts, after.lineage), (State::Alone, 1, before.lineage));
    one.command(ModuleCommand::Stop);
    one.becomes(State::Stop, Phase::NotReady);
    one.stop();
    assert_journal_replays(&a);
}

#[test]
fn a_module_that_an_earlier_release_applied_starts_although_a_setting_is_refused_now() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let [a, _] = new_pair(dir.path());
    let rfs = format!("<rfs syncat='1 0 * * *'><replicated dir='{}'/></rfs>", dir.path().display());
    let old = MODULE.replace("<user/>", &(rfs + "<user/>"));
    fs::write(a.join("active/db/conf/userconfig.xml"), old).expect("writes");
    let one = Daemon::start(&a);
    one.command(PRIM);
    one.becomes(State::Alone, Phase::Ready);
    let is_warning = |line: &String| line.starts_with("Setting ignored") && line.contains("syncat");
    until("the warning", || one.log().into_iter().find(is_warning));
    one.stop();
}

#[test]
fn a_second_daemon_on_the_same_state_directory_is_refused() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let [a, _] = new_pair(dir.path());
    let one = Daemon::start(&a);
    let error = daemon::run(&ToyPlatform { stop: Stop::new() }, &a, NO_PORTS).expect_err("in use");
    assert!(error.to_string().contains("--state-dir"), "{error}");
    one.stop();
}
