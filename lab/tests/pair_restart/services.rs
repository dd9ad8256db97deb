//! Tests how a node without a partner treats an application that is a systemd service, or a process
//! of its start script.

use std::{fs, os::unix::fs::symlink, process::Command};

use havre_core::{effect::ModuleCommand, status::State};
use havre_lab::machines::{
    cluster::{Cluster, ClusterSpec, ModuleSpec},
    pair::MODULE,
};

use super::{LIMIT, unit, writer};
use crate::{console_support::comes_true, need, support::program};

const CHECKER: &str = r#"<check>
    <custom ident="app" when="prim" exec="probe" action="restart" interval="1"/></check>"#;

struct LoneNode {
    cluster: Cluster,
    directory: tempfile::TempDir,
}

impl LoneNode {
    /// The module starts the service `app`. Its program `probe` needs the link `shell`, and says
    /// that it cannot probe while the file `no-tool` exists. Otherwise it creates `no-tool.probed`.
    fn new(restart: &str, checks: &str) -> Self {
        Self::starting("systemctl start app", "absent, app", restart, checks)
    }

    fn starting(start: &str, services: &str, restart: &str, checks: &str) -> Self {
        need::systemd();
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (data, shell) = (directory.path().join("data"), directory.path().join("shell"));
        fs::create_dir(&data).expect("a new directory");
        symlink("/bin/sh", &shell).expect("links");
        let lack = directory.path().join("no-tool");
        let probe = format!(
            "[ -e {0} ] || exec touch {0}.probed; ! echo cannot probe: no tool",
            lack.display()
        );
        let module = writer(&data);
        let user = format!(r#"{checks}<user><var name="SERVICES" value="{services}"/>"#);
        let module = ModuleSpec {
            userconfig: module.userconfig.replace("<user>", &user),
            scripts: vec![
                ("start_prim".into(), format!("#!/bin/sh\ncd {}/..\n{start}\n", data.display())),
                ("probe".into(), format!("#!{}\n{probe}\n", shell.display())),
            ],
            ..module
        };
        let spec = ClusterSpec {
            nodes: vec!["a".to_owned(), "b".to_owned()],
            networks: 1,
            own_directories: vec![data],
            modules: vec![module],
            ..ClusterSpec::default()
        };
        let mut cluster = Cluster::build(directory.path(), program(), spec).expect("a cluster");
        let app = "[Unit]\nDefaultDependencies=no\n[Service]\nExecStart=/bin/sleep 600";
        let units = [
            ("havre.service".to_owned(), unit(&cluster.state_dir(0))),
            ("app.service".to_owned(), format!("{app}\nRestart={restart}\n")),
        ];
        cluster.lab_mut().machine_mut(0).start_services(&units).expect("systemd starts");
        Self { cluster, directory }
    }

    fn systemctl(&self, words: &str) -> bool {
        let child = self.cluster.spawn(0, Command::new("systemctl").args(words.split(' ')));
        child.expect("it starts").wait().expect("it ends").success()
    }

    fn reports(&self, words: &str) -> bool {
        self.cluster.havre(0, &["state", "-v"]).is_ok_and(|text| text.contains(words))
    }

    fn start_daemon(&self) {
        assert!(self.systemctl("start havre"));
        self.cluster.wait_for(0, MODULE, &[State::Stop], LIMIT).expect("the daemon answers");
    }

    fn serve(&self) {
        let prim = ModuleCommand::Prim { full_resync: false, force: false };
        self.cluster.command(0, MODULE, prim).expect("it is stopped");
        self.cluster.wait_for(0, MODULE, &[State::Alone], LIMIT).expect("it serves");
    }
}

#[test]
fn a_primary_that_is_fenced_kills_its_services_without_its_stop_script() {
    let node = LoneNode::new("always", "");
    assert!(node.systemctl("start app"));
    node.start_daemon();
    assert!(node.systemctl("is-active app"), "a stopped module leaves the service alone");
    node.serve();
    node.cluster.command(0, MODULE, ModuleCommand::ForceStop).expect("it runs");
    node.cluster.wait_for(0, MODULE, &[State::Stop], LIMIT).expect("it stops");
    assert!(!node.systemctl("is-active app"));
}

#[test]
fn a_service_that_dies_is_restarted_although_its_checker_cannot_run() {
    let node = LoneNode::new("no", CHECKER);
    node.start_daemon();
    node.serve();
    let is_unknown = |cause: &str| node.reports(&format!("cannot run its probe: {cause}"));
    fs::write(node.directory.path().join("no-tool"), "").expect("writes");
    assert!(comes_true(|| is_unknown("no tool")), "a running service proves nothing");
    fs::remove_file(node.directory.path().join("shell")).expect("it exists");
    assert!(comes_true(|| !is_unknown("no tool")));
    assert!(node.systemctl("stop app"));
    assert!(comes_true(|| node.systemctl("-q is-active app")), "the service stays down");
    assert!(comes_true(|| is_unknown("")));
}

#[test]
fn a_process_of_the_start_script_that_dies_is_restarted_although_its_checker_cannot_run() {
    let start = "touch alive; while [ -e alive ]; do sleep 0.1; done &";
    let node = LoneNode::starting(start, "", "no", CHECKER);
    node.start_daemon();
    node.serve();
    let path = |name| node.directory.path().join(name);
    assert!(comes_true(|| path("no-tool.probed").exists()));
    fs::write(path("no-tool"), "").expect("writes");
    assert!(comes_true(|| node.reports("cannot run its probe")));
    assert!(node.systemctl("restart havre"));
    assert!(comes_true(|| node.reports("cannot run its probe")));
    fs::remove_file(path("alive")).expect("it exists");
    assert!(comes_true(|| path("alive").exists()), "the application stays down");
}
