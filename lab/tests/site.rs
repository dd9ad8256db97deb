//! Real daemons on the machines of a laboratory, used as an operator uses them: tests give commands
//! there and read the answers, `havre state` and `havre log`.

use std::{
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use havre_core::status::{ModuleStatus, State};
use havre_lab::machines::{
    cluster::{Cluster, ClusterSpec},
    output_within,
};

use crate::support::program;

/// How long a daemon or a transition may take.
pub(crate) const LIMIT: Duration = Duration::from_secs(120);
/// How long a command may take.
const COMMAND_LIMIT: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_millis(50);

/// What a command said.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    /// Both outputs, as a terminal shows them.
    pub(crate) text: String,
    /// Whether its exit code was 0.
    pub(crate) ok: bool,
}

/// A cluster and the directory in which it lives.
pub(crate) struct OperatedCluster {
    pub(crate) cluster: Cluster,
    pub(crate) directory: tempfile::TempDir,
}

/// Waits until `there` returns a value.
#[track_caller]
pub(crate) fn until<T>(mut there: impl FnMut() -> Option<T>, missing: impl Fn() -> String) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = there() {
            return found;
        }
        assert!(begun.elapsed() < LIMIT, "{}", missing());
        std::thread::sleep(POLL);
    }
}

impl OperatedCluster {
    /// Builds it; no daemon runs yet. The replicated directories are made under a directory of the
    /// site; `spec` gets it.
    pub(crate) fn build(spec: impl FnOnce(&Path) -> ClusterSpec) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let spec = spec(directory.path());
        for own in &spec.own_directories {
            std::fs::create_dir_all(own).expect("a new directory");
        }
        let lab = directory.path().join("lab");
        std::fs::create_dir(&lab).expect("a new directory");
        let cluster = Cluster::build(&lab, program(), spec);
        Self { cluster: cluster.expect("root may build a cluster"), directory }
    }

    /// A place under the site's directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Starts a node's daemon and waits until it answers.
    #[track_caller]
    pub(crate) fn start(&mut self, node: usize) {
        self.cluster.start(node).expect("the daemon starts");
        self.answers(node);
    }

    /// Waits until the daemon of a node answers.
    #[track_caller]
    pub(crate) fn answers(&self, node: usize) {
        until(|| self.cluster.snapshot(node), || format!("no answer: {}", self.trace(node)));
    }

    /// Tells a node's daemon to end, as the service manager does, and waits until it has.
    #[track_caller]
    pub(crate) fn stop(&mut self, node: usize) {
        let stopped = self.cluster.stop(node, LIMIT);
        stopped.unwrap_or_else(|error| panic!("{error:#}: {}", self.trace(node)));
    }

    /// Runs any program on a node, as its operator would.
    #[track_caller]
    pub(crate) fn run(&self, node: usize, command: &mut Command) -> CommandOutput {
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let said = self.ended(self.cluster.spawn(node, command).expect("the program starts"));
        let machine = self.cluster.lab().machine(node);
        let words: Vec<_> = command.get_args().map(|word| word.to_string_lossy()).collect();
        let place = machine.directory().display().to_string();
        let shown = format!("{} {}", command.get_program().display(), words.join(" "));
        let shown = shown.replace(&program().display().to_string(), "havre");
        let shown = shown.replace(&format!(" --state-dir {place}/state"), "");
        eprintln!("{}$ {shown}\n{}", machine.name(), said.text);
        said
    }

    /// Waits for the end of a program; returns its output.
    #[track_caller]
    pub(crate) fn ended(&self, child: Child) -> CommandOutput {
        let output = output_within(child, COMMAND_LIMIT).expect("the program ends");
        let text = [output.stdout, output.stderr].concat();
        CommandOutput {
            text: String::from_utf8_lossy(&text).into_owned(),
            ok: output.status.success(),
        }
    }

    /// Runs a shell command on a node that must succeed.
    #[track_caller]
    pub(crate) fn shell(&self, node: usize, line: &str) -> String {
        let said = self.run(node, Command::new("sh").args(["-c", line]));
        assert!(said.ok, "{line}: {}", said.text);
        said.text
    }

    /// Runs `havre` on a node, whether it succeeds or not.
    #[track_caller]
    pub(crate) fn havre(&self, node: usize, line: &str) -> CommandOutput {
        self.run(node, &mut self.command(node, line))
    }

    /// Runs `havre` on a node; it must succeed.
    #[track_caller]
    pub(crate) fn does(&self, node: usize, line: &str) -> String {
        let said = self.havre(node, line);
        assert!(said.ok, "refused: {}", said.text);
        said.text
    }

    /// Runs `havre` on a node; it must fail.
    #[track_caller]
    pub(crate) fn refused(&self, node: usize, line: &str) -> String {
        let said = self.havre(node, line);
        assert!(!said.ok, "accepted: {}", said.text);
        said.text
    }

    /// Gives an order, and repeats it while it is refused: a node that has just started has not
    /// heard its peer yet.
    #[track_caller]
    pub(crate) fn commands(&self, node: usize, line: &str) {
        until(|| self.havre(node, line).ok.then_some(()), || format!("refused: {line}"));
    }

    /// Begins to run `havre` on a node.
    pub(crate) fn spawn(&self, node: usize, line: &str) -> Child {
        let mut command = self.command(node, line);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        self.cluster.spawn(node, &mut command).expect("the program starts")
    }

    fn command(&self, node: usize, line: &str) -> Command {
        let mut command = Command::new(program());
        command.arg("--state-dir").arg(self.cluster.state_dir(node));
        command.args(line.split_whitespace());
        command
    }

    /// Waits until a module is in one of some states.
    #[track_caller]
    pub(crate) fn reaches(&self, node: usize, module: &str, states: &[State]) {
        if let Err(error) = self.cluster.wait_for(node, module, states, LIMIT) {
            self.havre(node, "state -v");
            self.havre(node, "log");
            panic!("{error:#}\n{}", self.trace(node));
        }
    }

    /// Waits until a mirror has a primary and a secondary; returns the primary.
    #[track_caller]
    pub(crate) fn whole(&self, module: &str) -> usize {
        self.cluster.wait_until_whole(module, LIMIT).unwrap_or_else(|error| {
            panic!("{error:#}\n{}\n{}", self.log(0, module), self.log(1, module))
        })
    }

    /// Waits until what a command says contains all of `parts`.
    #[track_caller]
    pub(crate) fn says(&self, node: usize, line: &str, parts: &[&str]) {
        let asked = || self.ended(self.spawn(node, line)).text;
        let complete = || Some(asked()).filter(|said| parts.iter().all(|part| said.contains(part)));
        let missing =
            || format!("`havre {line}` on node {node} never says {parts:?}:\n{}", asked());
        let said = until(complete, missing);
        eprintln!("node{}$ havre {line}\n{said}", node + 1);
    }

    /// How often what a command says contains `part`.
    pub(crate) fn count(&self, node: usize, line: &str, part: &str) -> usize {
        self.ended(self.spawn(node, line)).text.matches(part).count()
    }

    #[track_caller]
    pub(crate) fn status(&self, node: usize, module: &str) -> ModuleStatus {
        self.cluster.status(node, module).expect("the module is configured")
    }

    /// The log of a module, as an administrator reads it.
    pub(crate) fn log(&self, node: usize, module: &str) -> String {
        self.ended(self.spawn(node, &format!("log -m {module} -A"))).text
    }

    /// What the daemon of a node wrote into its trace, the service manager's journal.
    pub(crate) fn trace(&self, node: usize) -> String {
        std::fs::read_to_string(self.cluster.trace_file(node)).unwrap_or_default()
    }
}
