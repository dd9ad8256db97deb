//! `havre lab up`, `fault`, `status`, `exec` and `down`: the commands with which test code uses a
//! laboratory that stays up. They print JSON. The laboratory itself is a [`session`].

use std::{
    ffi::OsString,
    fs::{self, DirBuilder, File},
    net::Shutdown,
    os::unix::{fs::DirBuilderExt as _, net::UnixStream, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::{Args, Subcommand, ValueEnum};
use havre_core::{status::Phase, verdict::Protection};
use havre_runtime::{outln, terminal};
use havre_sim::scenario::parse_span;
use serde_json::json;

use super::{
    SiteArguments,
    description::DescribedModule,
    driving::{LastingFault, ServerFault, ServerName},
    fitting::FittedModule,
    session::{self, SessionReply, SessionRequest, SessionStatus},
    wrapping,
};
use crate::{
    command::{INTERNAL, USAGE, VIOLATED, may_try},
    machines::servers::Servers,
};

/// The directory with the socket, the lock and the log of each laboratory.
const SESSIONS: &str = "/run/havre-lab";
const POLL: Duration = Duration::from_millis(100);
/// The exit code of `exec` if it could not run the command, as with `env` and `docker exec`.
const NOT_RUN: u8 = 125;

#[derive(Debug, Subcommand)]
pub(crate) enum RemoteCommand {
    /// Boot two nodes, a witness and a client with a module, and leave them running. Needs root.
    #[command(after_help = "Example:\n  havre lab up modules/postgresql\n  \
        havre lab fault power-cut primary\n  havre lab status --wait serving --check\n  \
        havre lab down")]
    Up(Box<UpArguments>),
    /// Inject a fault into the laboratory of `havre lab up`, or end a fault.
    Fault(FaultArguments),
    /// Print the state of that laboratory as JSON.
    #[command(
        after_help = "Exit codes: 0 as expected, 1 the wait timed out, the data are wrong or \
        the application ran twice, 2 wrong usage or no laboratory."
    )]
    Status(StatusArguments),
    /// Run a command on a server of that laboratory, and exit with its exit code.
    Exec(ExecArguments),
    /// Switch that laboratory's servers off, and delete their disks.
    Down(LaboratoryName),
}

#[derive(Debug, Args)]
pub(crate) struct LaboratoryName {
    /// The laboratory's name. Laboratories with different names can run at the same time.
    #[arg(long, default_value = "default", global = true, value_parser = plain_name)]
    name: String,
}

#[derive(Debug, Args)]
pub(crate) struct UpArguments {
    /// A module package (X.safe) or a module folder.
    module: PathBuf,
    /// Use this case of try.toml instead of the first.
    #[arg(long, value_name = "NAME")]
    case: Option<String>,
    /// End the laboratory when it has received no command for this long.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_span)]
    idle_limit: Duration,
    #[command(flatten)]
    site: SiteArguments,
    #[command(flatten)]
    session: LaboratoryName,
}

#[derive(Debug, Args)]
pub(crate) struct FaultArguments {
    #[command(subcommand)]
    fault: ServerFault,
    #[command(flatten)]
    session: LaboratoryName,
}

#[derive(Debug, Args)]
pub(crate) struct StatusArguments {
    /// First wait until this is true.
    #[arg(long, value_name = "CONDITION")]
    wait: Option<AwaitedService>,
    /// How long to wait.
    #[arg(long, value_name = "DURATION", default_value = "2min", value_parser = parse_span)]
    timeout: Duration,
    /// Read the test client's data back, and list the lost, duplicated and invented numbers.
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    session: LaboratoryName,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum AwaitedService {
    /// A new call of the test client succeeds. Without a client, a node runs the application.
    Serving,
    /// In addition, the verdict is "protected".
    Protected,
}

#[derive(Debug, Args)]
pub(crate) struct ExecArguments {
    server: ServerName,
    /// Print the exit code and the output as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    session: LaboratoryName,
    #[arg(required = true, trailing_var_arg = true)]
    command: Vec<OsString>,
}

fn plain_name(name: &str) -> Result<String, String> {
    let is_plain = name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
    match is_plain && (1..=64).contains(&name.len()) {
        true => Ok(name.to_owned()),
        false => Err("use 1 to 64 letters, digits, - and _".to_owned()),
    }
}

/// An error, with the exit code that it causes.
struct RemoteFailure(u8, anyhow::Error);

impl<E: Into<anyhow::Error>> From<E> for RemoteFailure {
    fn from(error: E) -> Self {
        Self(USAGE, error.into())
    }
}

impl RemoteCommand {
    /// `words` are the arguments of `havre lab`.
    pub(crate) fn run(&self, words: &[OsString]) -> ExitCode {
        let done = match self {
            Self::Up(arguments) => arguments.run(words),
            Self::Fault(FaultArguments { fault, session }) => {
                session.status(SessionRequest::Fault(*fault)).and_then(|it| print(&it))
            }
            Self::Status(arguments) => arguments.run(),
            Self::Exec(arguments) => arguments.run().map_err(|it| RemoteFailure(NOT_RUN, it.1)),
            Self::Down(session) => session.end(),
        };
        ExitCode::from(done.unwrap_or_else(|RemoteFailure(code, error)| {
            eprintln!("havre: {}", terminal::lines(&format!("{error:#}")));
            outln!("{}", json!({ "error": format!("{error:#}") }));
            code
        }))
    }
}

fn print(value: &impl serde::Serialize) -> Result<u8, RemoteFailure> {
    outln!("{}", serde_json::to_string_pretty(value)?);
    Ok(0)
}

impl LaboratoryName {
    fn file(&self, extension: &str) -> PathBuf {
        Path::new(SESSIONS).join(&self.name).with_extension(extension)
    }

    /// Returns `None` if the laboratory is not up.
    fn ask(&self, request: SessionRequest) -> Result<Option<SessionReply>> {
        ensure!(rustix::process::geteuid().is_root(), "the laboratory needs root: use sudo");
        let Ok(stream) = UnixStream::connect(self.file("socket")) else { return Ok(None) };
        serde_json::to_writer(&stream, &request)?;
        stream.shutdown(Shutdown::Write)?;
        let reply = serde_json::from_reader(std::io::BufReader::new(stream));
        reply.with_context(|| {
            format!("the laboratory has ended: see {}", self.file("log").display())
        })
    }

    fn status(&self, request: SessionRequest) -> Result<SessionStatus, RemoteFailure> {
        match self.ask(request)? {
            Some(SessionReply::Status(status)) => Ok(*status),
            Some(SessionReply::Failed(why)) => Err(RemoteFailure(VIOLATED, anyhow!(why))),
            _ => Err(anyhow!("no laboratory {} is up: run `havre lab up`", self.name).into()),
        }
    }

    fn end(&self) -> Result<u8, RemoteFailure> {
        let was_up = self.ask(SessionRequest::Down)?.is_some();
        // The lock is free once the laboratory's process has exited.
        if let Some(lock) = File::open(self.file("lock")).ok().filter(|_| was_up) {
            lock.lock()?;
        }
        print(&json!({ "was_up": was_up }))
    }
}

impl UpArguments {
    fn module(&self) -> Result<FittedModule> {
        let module = DescribedModule::read(&self.module, self.site.with.as_deref())?;
        let mut cases = module.cases.iter();
        let Some(case) = cases.find(|it| self.case.as_ref().is_none_or(|name| it.name == *name))
        else {
            let names = Vec::from_iter(module.cases.iter().map(|case| &*case.name));
            bail!("the module has only these cases: {}", names.join(", "));
        };
        let missing = case.missing(&self.site.root);
        ensure!(missing.is_empty(), "needs {}", missing.join(", "));
        let mut fitted = FittedModule::new(&module, case, &self.site)?;
        wrapping::let_start_fail(&mut fitted.package);
        Ok(fitted)
    }

    /// Starts this program again as the laboratory's process, and waits until that process listens.
    fn run(&self, words: &[OsString]) -> Result<u8, RemoteFailure> {
        const IS_SESSION: &str = "HAVRE_LAB_SESSION";
        let module = self.module().with_context(|| self.module.display().to_string())?;
        let (program, socket) = (may_try()?, self.session.file("socket"));
        if std::env::var_os(IS_SESSION).is_some() {
            // Leave the caller's terminal and process group, whose end must not end the laboratory.
            rustix::process::setsid()?;
            session::serve(&module, &program, &socket, self.idle_limit)?;
            return Ok(0);
        }
        DirBuilder::new().recursive(true).mode(0o700).create(SESSIONS)?;
        let (lock, log) = (File::create(self.session.file("lock"))?, self.session.file("log"));
        lock.try_lock().map_err(|_| {
            anyhow!("the laboratory {} is already up: end it, or use --name", self.session.name)
        })?;
        // A laboratory that was killed has left its socket.
        let _ = fs::remove_file(&socket);
        let mut command = Command::new(program);
        command.arg("lab").args(words).env(IS_SESSION, "1");
        // As its standard input, the lock stays with the laboratory's process.
        let output = File::create(&log)?;
        let mut child = command.stdin(lock).stdout(output.try_clone()?).stderr(output).spawn()?;
        drop(command);
        // The socket's file exists a moment before the laboratory listens on it.
        while UnixStream::connect(&socket).is_err() {
            if child.try_wait()?.is_some() {
                return Err(RemoteFailure(INTERNAL, failure_in(&log)));
            }
            std::thread::sleep(POLL);
        }
        print(&self.session.status(SessionRequest::Status)?)
    }
}

/// Returns the error with which the log of a laboratory ends.
fn failure_in(log: &Path) -> anyhow::Error {
    let text = fs::read_to_string(log).unwrap_or_default();
    let last = text.lines().next_back().and_then(|line| serde_json::from_str(line).ok());
    let last: serde_json::Value = last.unwrap_or_default();
    let why = last["error"].as_str().unwrap_or("its process has ended");
    anyhow!("the laboratory did not come up: {why}\nits log is {}", log.display())
}

impl StatusArguments {
    fn run(&self) -> Result<u8, RemoteFailure> {
        let (begun, mut status) = (Instant::now(), self.session.status(SessionRequest::Status)?);
        let calls = status.client.as_ref().map_or(0, |client| client.calls);
        let is_reached = |status: &SessionStatus| {
            let mut servers = status.servers.iter();
            let serves = match &status.client {
                Some(client) => client.last_acknowledged > calls,
                None => servers.any(|it| it.runs_application && it.phase == Some(Phase::Ready)),
            };
            match self.wait {
                None => true,
                Some(AwaitedService::Serving) => serves,
                Some(AwaitedService::Protected) => {
                    serves && status.protection == Protection::Protected && !status.verdict_may_lag
                }
            }
        };
        while !is_reached(&status) && begun.elapsed() < self.timeout {
            std::thread::sleep(POLL);
            status = self.session.status(SessionRequest::Status)?;
        }
        let has_waited = is_reached(&status);
        if has_waited && self.check {
            status = self.session.status(SessionRequest::Check)?;
        }
        print(&status)?;
        let timeout = (!has_waited).then(|| format!("the wait timed out after {:?}", self.timeout));
        let data = status.data.and_then(|data| data.judge().err()).map(|it| it.to_string());
        let Some(why) = timeout.or(data).or(status.ran_twice) else { return Ok(0) };
        eprintln!("havre: {}", terminal::lines(&why));
        Ok(VIOLATED)
    }
}

impl ExecArguments {
    fn run(&self) -> Result<u8, RemoteFailure> {
        let status = self.session.status(SessionRequest::Status)?;
        let is_primary = |name: &String| status.primary.as_ref() == Some(name);
        let primary = || status.servers.iter().position(|it| is_primary(&it.name));
        let server = &status.servers[self.server.number(primary)?];
        if [LastingFault::Off, LastingFault::Frozen].iter().any(|it| server.faults.contains(it)) {
            return Err(anyhow!("{} is off or frozen", server.name).into());
        }
        let mut command = Servers::through(&status.commands.join(&server.name), &self.command[0]);
        command.args(&self.command[1..]).stdin(Stdio::inherit());
        command.env("VIRTUAL_IP", status.address.to_string());
        if !self.json {
            return Err(command.exec().into());
        }
        let (output, text) = (command.output()?, String::from_utf8_lossy);
        let (stdout, stderr) = (text(&output.stdout), text(&output.stderr));
        let code = output.status.code();
        print(&json!({ "exit_code": code, "stdout": stdout, "stderr": stderr }))?;
        Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(NOT_RUN))
    }
}
