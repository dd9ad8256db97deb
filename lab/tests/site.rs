//! A fixture that operates real daemons on laboratory machines as an administrator would. Tests run
//! commands such as `havre state` and `havre log` on the machines, and check the output.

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

/// The timeout for a daemon to start or stop, and for a state transition.
pub(crate) const LIMIT: Duration = Duration::from_secs(120);
/// The timeout of one command.
const COMMAND_LIMIT: Duration = Duration::from_secs(300);
/// The pause between two probes, most of which start the `havre` program.
const POLL: Duration = Duration::from_millis(150);

/// The result of a command.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    /// The command's stdout, followed by its stderr.
    pub(crate) text: String,
    /// Whether the exit code was 0.
    pub(crate) ok: bool,
}

/// A laboratory cluster, and the temporary directory that holds its files.
pub(crate) struct OperatedCluster {
    pub(crate) cluster: Cluster,
    pub(crate) directory: tempfile::TempDir,
}

/// Polls until `probe` returns a value, and returns that value. After [`LIMIT`], panics with the
/// message from `missing`.
#[track_caller]
pub(crate) fn until<T>(mut probe: impl FnMut() -> Option<T>, missing: impl Fn() -> String) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = probe() {
            return found;
        }
        assert!(begun.elapsed() < LIMIT, "{}", missing());
        std::thread::sleep(POLL);
    }
}

impl OperatedCluster {
    /// Builds the cluster without starting any daemon. The closure `spec` receives the site's
    /// temporary directory, and should place the replicated directories there.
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

    /// Returns a path in the site's temporary directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Starts a node's daemon and waits until it responds.
    #[track_caller]
    pub(crate) fn start(&mut self, node: usize) {
        self.cluster.start(node).expect("the daemon starts");
        self.answers(node);
    }

    /// Waits until the daemon of a node responds.
    #[track_caller]
    pub(crate) fn answers(&self, node: usize) {
        until(|| self.cluster.snapshot(node), || format!("no answer: {}", self.trace(node)));
    }

    /// Asks a node's daemon to exit, as the service manager does, and waits until it has exited.
    #[track_caller]
    pub(crate) fn stop(&mut self, node: usize) {
        let stopped = self.cluster.stop(node, LIMIT);
        stopped.unwrap_or_else(|error| panic!("{error:#}: {}", self.trace(node)));
    }

    /// Runs a program on a node, and prints the command line and the output.
    #[track_caller]
    pub(crate) fn run(&self, node: usize, command: &mut Command) -> CommandOutput {
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let result = self.ended(self.cluster.spawn(node, command).expect("the program starts"));
        let machine = self.cluster.lab().machine(node);
        let arguments: Vec<_> = command.get_args().map(|word| word.to_string_lossy()).collect();
        let place = machine.directory().display().to_string();
        let shown = format!("{} {}", command.get_program().display(), arguments.join(" "));
        let shown = shown.replace(&program().display().to_string(), "havre");
        let shown = shown.replace(&format!(" --state-dir {place}/state"), "");
        eprintln!("{}$ {shown}\n{}", machine.name(), result.text);
        result
    }

    /// Waits for a program to exit, and returns its output.
    #[track_caller]
    pub(crate) fn ended(&self, child: Child) -> CommandOutput {
        let output = output_within(child, COMMAND_LIMIT).expect("the program ends");
        let text = [output.stdout, output.stderr].concat();
        CommandOutput {
            text: String::from_utf8_lossy(&text).into_owned(),
            ok: output.status.success(),
        }
    }

    /// Runs a shell command on a node and asserts that it succeeds. Returns its output.
    #[track_caller]
    pub(crate) fn shell(&self, node: usize, line: &str) -> String {
        let result = self.run(node, Command::new("sh").args(["-c", line]));
        assert!(result.ok, "{line}: {}", result.text);
        result.text
    }

    /// Runs `havre` on a node and returns the result, whether it succeeded or not.
    #[track_caller]
    pub(crate) fn havre(&self, node: usize, line: &str) -> CommandOutput {
        self.run(node, &mut self.command(node, line))
    }

    /// Runs `havre` on a node and asserts that it succeeds. Returns its output.
    #[track_caller]
    pub(crate) fn does(&self, node: usize, line: &str) -> String {
        let result = self.havre(node, line);
        assert!(result.ok, "refused: {}", result.text);
        result.text
    }

    /// Runs `havre` on a node and asserts that it fails. Returns its output.
    #[track_caller]
    pub(crate) fn refused(&self, node: usize, line: &str) -> String {
        let result = self.havre(node, line);
        assert!(!result.ok, "accepted: {}", result.text);
        result.text
    }

    /// Runs `havre` on a node, and repeats the command until it is accepted. A daemon that has just
    /// started may refuse a command because it has no heartbeat from its peer yet.
    #[track_caller]
    pub(crate) fn commands(&self, node: usize, line: &str) {
        until(|| self.havre(node, line).ok.then_some(()), || format!("refused: {line}"));
    }

    /// Starts `havre` on a node without waiting for it.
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

    /// Waits until a module is in one of `states`.
    #[track_caller]
    pub(crate) fn reaches(&self, node: usize, module: &str, states: &[State]) {
        if let Err(error) = self.cluster.wait_for(node, module, states, LIMIT) {
            self.havre(node, "state -v");
            self.havre(node, "log");
            panic!("{error:#}\n{}", self.trace(node));
        }
    }

    /// Waits until a mirror has a primary and a secondary, and returns the primary.
    #[track_caller]
    pub(crate) fn whole(&self, module: &str) -> usize {
        self.cluster.wait_until_whole(module, LIMIT).unwrap_or_else(|error| {
            panic!("{error:#}\n{}\n{}", self.log(0, module), self.log(1, module))
        })
    }

    /// Repeats a `havre` command until its output contains all of `parts`.
    #[track_caller]
    pub(crate) fn says(&self, node: usize, line: &str, parts: &[&str]) {
        let current_output = || self.ended(self.spawn(node, line)).text;
        let complete = || {
            Some(current_output()).filter(|result| parts.iter().all(|part| result.contains(part)))
        };
        let missing =
            || format!("`havre {line}` on node {node} never says {parts:?}:\n{}", current_output());
        let result = until(complete, missing);
        eprintln!("node{}$ havre {line}\n{result}", node + 1);
    }

    /// Returns how many times `part` occurs in the output of a `havre` command.
    pub(crate) fn count(&self, node: usize, line: &str, part: &str) -> usize {
        self.ended(self.spawn(node, line)).text.matches(part).count()
    }

    #[track_caller]
    pub(crate) fn status(&self, node: usize, module: &str) -> ModuleStatus {
        self.cluster.status(node, module).expect("the module is configured")
    }

    /// Returns the full log of a module, as `havre log -A` prints it.
    pub(crate) fn log(&self, node: usize, module: &str) -> String {
        self.ended(self.spawn(node, &format!("log -m {module} -A"))).text
    }

    /// Returns the trace of a node's daemon. On a real server, this output goes to the service
    /// manager's journal.
    pub(crate) fn trace(&self, node: usize) -> String {
        std::fs::read_to_string(self.cluster.trace_file(node)).unwrap_or_default()
    }
}
