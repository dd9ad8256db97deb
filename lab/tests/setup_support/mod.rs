//! The fixture of the set-up tests: three machines on which Havre has just been installed and
//! started. The first two run systemd.

use std::{fs, os::unix::fs::PermissionsExt, path::PathBuf, process::Command};

use havre_lab::machines::cluster::{Cluster, ClusterSpec};
use havre_runtime::network::cluster::ClusterMembership;

use crate::{
    need,
    site::{CommandOutput, OperatedCluster, until},
    support::program,
};

/// The directories that hold service definitions. Each machine gets a private copy, so that
/// `systemctl enable` and `systemctl disable` do not affect the host.
const SERVICES: [&str; 2] = ["/etc/systemd/system", "/etc/init.d"];

impl OperatedCluster {
    /// Builds the machines and starts their daemons. Each machine gets a private copy of the
    /// directories in `own`, which must exist.
    pub(crate) fn fresh(own: &[&str], units: &[(&str, String)]) -> Self {
        need::systemd();
        need::programs(&SERVICES);
        let directory = tempfile::tempdir().expect("a temporary directory");
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o755))
            .expect("the test owns the directory");
        let spec = ClusterSpec {
            nodes: ["a", "b", "c"].map(String::from).into(),
            networks: 1,
            own_directories: SERVICES.iter().chain(own).map(PathBuf::from).collect(),
            ..ClusterSpec::default()
        };
        let mut cluster = Cluster::prepare(directory.path(), program(), spec, None).expect("built");
        // Disable the default dependencies, so that starting a unit does not pull in the boot units
        // of a real machine.
        let without_dependencies = |text: &str| format!("[Unit]\nDefaultDependencies=no\n{text}");
        let units: Vec<_> =
            units.iter().map(|(name, text)| ((*name).into(), without_dependencies(text))).collect();
        for node in (0..2).filter(|_| !units.is_empty()) {
            cluster.lab_mut().machine_mut(node).start_services(&units).expect("systemd starts");
        }
        (0..3).for_each(|node| cluster.start(node).expect("the daemon starts"));
        Self { cluster, directory }
    }

    /// Returns a machine's console address and setup code, as `havre setup` prints them.
    pub(crate) fn printed(&self, node: usize) -> (String, String) {
        let output = until(|| self.cluster.havre(node, &["setup"]).ok(), || self.trace(node));
        let last_word = |line| output.lines().nth(line)?.rsplit(' ').next().map(String::from);
        last_word(1).zip(last_word(0)).expect("two lines")
    }

    /// Returns a machine's node name, or `None` if the machine has not joined a cluster as a node.
    pub(crate) fn node_name(&self, node: usize) -> Option<String> {
        Some(ClusterMembership::load(&self.cluster.state_dir(node)).ok()?.name().to_owned())
    }

    /// Runs the interactive `havre setup` on the first machine, with `lines` as its input.
    pub(crate) fn typing(&self, lines: &[&str]) -> CommandOutput {
        let mut command = Command::new("sh");
        command.args(["-c", r#"printf '%s\n' "$@" | "$0" setup --ask"#]).arg(program()).args(lines);
        self.run(0, command.env("HAVRE_STATE_DIR", self.cluster.state_dir(0)))
    }
}
