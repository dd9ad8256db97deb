//! Three machines on which Havre was just installed and started. The first two have systemd.

use std::{fs, os::unix::fs::PermissionsExt, path::PathBuf, process::Command};

use havre_lab::machines::cluster::{Cluster, ClusterSpec};
use havre_runtime::network::cluster::ClusterMembership;

use crate::{
    need,
    site::{CommandOutput, OperatedCluster, until},
    support::program,
};

/// Each machine's own, so that `systemctl enable` and `disable` leave the real machine alone.
const SERVICES: [&str; 2] = ["/etc/systemd/system", "/etc/init.d"];

impl OperatedCluster {
    /// `own`: existing directories that each machine has for itself.
    pub(crate) fn fresh(own: &[&str], units: &[(&str, String)]) -> Self {
        need::systemd();
        need::programs(&SERVICES);
        let directory = tempfile::tempdir().expect("a temporary directory");
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o755)).expect("our own");
        let spec = ClusterSpec {
            nodes: ["a", "b", "c"].map(String::from).into(),
            networks: 1,
            own_directories: SERVICES.iter().chain(own).map(PathBuf::from).collect(),
            ..ClusterSpec::default()
        };
        let mut cluster = Cluster::prepare(directory.path(), program(), spec, None).expect("built");
        // A unit must not pull in the boot of a real machine.
        let alone = |text: &str| format!("[Unit]\nDefaultDependencies=no\n{text}");
        let units: Vec<_> =
            units.iter().map(|(name, text)| ((*name).into(), alone(text))).collect();
        for node in (0..2).filter(|_| !units.is_empty()) {
            cluster.lab_mut().machine_mut(node).start_services(&units).expect("systemd starts");
        }
        (0..3).for_each(|node| cluster.start(node).expect("the daemon starts"));
        Self { cluster, directory }
    }

    /// Address and code, as `havre setup` prints them.
    pub(crate) fn printed(&self, node: usize) -> (String, String) {
        let said = until(|| self.cluster.havre(node, &["setup"]).ok(), || self.trace(node));
        let last_word = |line| said.lines().nth(line)?.rsplit(' ').next().map(String::from);
        last_word(1).zip(last_word(0)).expect("two lines")
    }

    /// `None` while it is no node of a cluster.
    pub(crate) fn node_name(&self, node: usize) -> Option<String> {
        Some(ClusterMembership::load(&self.cluster.state_dir(node)).ok()?.name().to_owned())
    }

    /// `havre setup` on the first machine, with these lines typed.
    pub(crate) fn typing(&self, lines: &[&str]) -> CommandOutput {
        let mut command = Command::new("sh");
        command.args(["-c", r#"printf '%s\n' "$@" | "$0" setup --ask"#]).arg(program()).args(lines);
        self.run(0, command.env("HAVRE_STATE_DIR", self.cluster.state_dir(0)))
    }
}
