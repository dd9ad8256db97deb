//! A laboratory whose nodes run `havre.exe` under wine, with a witness on Linux.
//!
//! `cargo xtask windows` sets the three environment variables that this fixture needs. Drive C: of
//! each node is a disk that loses all unflushed data in a power cut.

use std::{
    env, fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Duration,
};

use havre_core::status::{ModuleStatus, Phase, State};
use havre_lab::machines::cluster::{Cluster, ClusterSpec};
use havre_runtime::api::NodeSnapshot;

use crate::{
    need,
    site::{OperatedCluster, until},
    support::program,
};

const VARIABLES: [&str; 3] = ["HAVRE_WINDOWS_EXE", "WINELOADER", "WINEPREFIX"];
/// The pause between two polls. It is long because each poll starts a program under wine.
const PAUSE: Duration = Duration::from_millis(300);
/// The heartbeat settings. The timeout is long enough for a busy machine.
pub(crate) const HEART: &str =
    r#"<heart pulse="500" timeout="6000"><heartbeat name="default" ident="flow"/></heart>"#;

pub(crate) struct WineCluster {
    pub(crate) site: OperatedCluster,
}

impl WineCluster {
    /// Starts two nodes and a witness. The nodes that are listed in `windows` run under wine, and
    /// the others run on Linux.
    pub(crate) fn start(windows: &[usize]) -> Self {
        for name in VARIABLES {
            need::that(env::var_os(name).is_some(), &format!("{name}: run cargo xtask windows"));
        }
        need::root();
        let mut wine = Self::machines();
        for &node in windows {
            let script = wine.script(node);
            fs::write(&script, include_str!("node.sh")).expect("writes");
            fs::set_permissions(&script, fs::Permissions::from_mode(0o755))
                .expect("the test owns the file");
            wine.windows(node, &["--install"]);
            wine.windows(node, &["--boot"]);
            wine.site.cluster.set_program(node, &script);
        }
        let names = ["node1", "node2", "witness"];
        let xml = havre_lab::machines::servers::cluster_xml(&names, &["default".to_owned()]);
        fs::write(wine.site.path("cluster.xml"), xml).expect("writes");
        let top = wine.site.directory.path().display().to_string();
        wine.does(0, &format!("cluster init --config {top}/cluster.xml --node node1 --out {top}"));
        for (node, name) in names.iter().enumerate() {
            if node > 0 {
                wine.does(node, &format!("cluster join {top}/havre-{name}.bundle"));
            }
            wine.site.cluster.start(node).expect("it starts");
        }
        wine.says(0, "-H * state", "node2");
        wine
    }

    fn machines() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let drive = directory.path().join("c");
        fs::create_dir(&drive).expect("a new directory");
        let spec = ClusterSpec {
            nodes: vec!["node1".to_owned(), "node2".to_owned()],
            witness: true,
            networks: 1,
            own_directories: vec![drive.clone()],
            ..ClusterSpec::default()
        };
        let cluster = Cluster::prepare(directory.path(), program(), spec, Some(drive));
        Self { site: OperatedCluster { cluster: cluster.expect("root may build it"), directory } }
    }

    pub(crate) fn script(&self, node: usize) -> PathBuf {
        self.site.cluster.lab().machine(node).directory().join("node.sh")
    }

    /// Translates `path` on a node's drive C: into a path that the test process can open.
    pub(crate) fn on_c(&self, node: usize, path: &str) -> PathBuf {
        let machine = self.site.cluster.lab().machine(node);
        machine.seen_from_outside(&self.site.path("c").join(path)).expect("the machine is on")
    }

    /// Runs a Windows program on a node and asserts that it succeeds. Returns its output.
    #[track_caller]
    pub(crate) fn windows(&self, node: usize, arguments: &[&str]) -> String {
        let output = self.site.run(node, Command::new(self.script(node)).args(arguments));
        assert!(output.ok, "{arguments:?}: {}", output.text);
        output.text
    }

    /// Runs `havre` on a node. Returns its output as `Ok` if it succeeded, and as `Err` otherwise.
    pub(crate) fn havre(&self, node: usize, line: &str) -> Result<String, String> {
        let arguments: Vec<&str> = line.split_whitespace().collect();
        self.site.cluster.havre(node, &arguments).map_err(|error| format!("{error:#}"))
    }

    #[track_caller]
    pub(crate) fn does(&self, node: usize, line: &str) -> String {
        self.havre(node, line).unwrap_or_else(|output| panic!("{output}\n{}", self.traces()))
    }

    #[track_caller]
    pub(crate) fn refuses(&self, node: usize, line: &str, reason: &str) {
        let output = self.havre(node, line).expect_err("it is refused");
        assert!(output.contains(reason), "{output}");
    }

    /// Repeats a `havre` command until it succeeds and its output contains `part`.
    #[track_caller]
    pub(crate) fn says(&self, node: usize, line: &str, part: &str) {
        let probe = || self.havre(node, line).ok().filter(|output| output.contains(part));
        self.until(probe, || format!("`{line}` never says {part}: {:?}", self.havre(node, line)));
    }

    /// Waits until the node's only module is in `state` and Ready.
    #[track_caller]
    pub(crate) fn reaches(&self, node: usize, state: State) {
        let probe = || self.status(node).filter(|it| (it.state, it.phase) == (state, Phase::Ready));
        self.until(probe, || format!("node {node} is never {state:?}: {:?}", self.status(node)));
    }

    fn status(&self, node: usize) -> Option<ModuleStatus> {
        let json = self.havre(node, "state --json").ok()?;
        serde_json::from_str::<NodeSnapshot>(&json).expect("a node's state").node.modules.pop()
    }

    #[track_caller]
    pub(crate) fn until<T>(
        &self,
        probe: impl Fn() -> Option<T>,
        missing: impl Fn() -> String,
    ) -> T {
        let slowly = || {
            thread::sleep(PAUSE);
            probe()
        };
        until(slowly, || format!("{}\n{}", missing(), self.traces()))
    }

    fn traces(&self) -> String {
        format!("node1:\n{}\nnode2:\n{}", self.site.trace(0), self.site.trace(1))
    }

    /// Writes a module's folder with Windows line endings, and returns its path.
    pub(crate) fn module(&self, name: &str, files: &[(&str, &str)]) -> String {
        let folder = self.site.path(name);
        for (path, text) in files {
            let path = folder.join(path);
            fs::create_dir_all(path.parent().unwrap_or(Path::new("."))).expect("a directory");
            fs::write(path, text.replace('\n', "\r\n")).expect("writes");
        }
        folder.display().to_string()
    }

    pub(crate) fn begin_mirror(&self) {
        self.says(0, "prim", "");
        self.reaches(0, State::Alone);
        self.says(1, "second", "");
        self.whole(0);
    }

    #[track_caller]
    pub(crate) fn whole(&self, primary: usize) {
        self.reaches(1 - primary, State::Second);
        self.reaches(primary, State::Prim);
    }

    /// Boots a machine again after a power cut, and starts its daemon.
    pub(crate) fn revive(&mut self, node: usize) {
        self.site.cluster.power_on(node).expect("the machine starts");
        self.windows(node, &["--boot"]);
        self.site.cluster.start(node).expect("the daemon starts");
    }
}
