//! Runs the programs of checkers and error handlers. Limits how long they run and how much of their
//! output is kept.
//!
//! A program counts as finished when its own process has exited. The other processes in its job
//! object are then killed. The exception is a successful *repair* (an error handler's program),
//! because the processes that it leaves running belong to the application.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    future::pending,
    io::{self, BufRead, BufReader, Read},
    path::Path,
    process::{Child, ChildStdout, Stdio},
    time::Duration,
};

use havre_core::probe::Finding;
use havre_runtime::{
    node::server::on_a_thread,
    system::{host::HostSystem, probe::CheckerKey, script::ScriptPlace},
};
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

use crate::{
    process::{ProcessEnd, job::Job, script::remedy},
    win32::codepage,
};

/// How much of a program's output is kept for the message. The rest is read and discarded.
const KEPT_BYTES: u64 = 512;
/// How long to wait for the output of a program that has exited.
const OUTPUT_LIMIT: Duration = Duration::from_secs(5);

pub(super) enum ProgramKind {
    /// A checker's program, with its arguments.
    Checker(Vec<String>),
    Repair,
}

/// The running program of each checker. Dropping a checker's sender kills its program.
#[derive(Debug, Default)]
pub(super) struct RunningPrograms(RefCell<BTreeMap<CheckerKey, oneshot::Sender<()>>>);

impl RunningPrograms {
    pub(super) async fn run(
        &self,
        asker: CheckerKey,
        exec: &str,
        kind: ProgramKind,
        place: &ScriptPlace,
        limit: Option<Duration>,
    ) -> Finding {
        let (wanted, unwanted) = oneshot::channel();
        self.0.borrow_mut().insert(asker, wanted);
        let (exec, place) = (exec.to_owned(), place.clone());
        // Start the program outside the agent's thread, because an antivirus may scan the program
        // for seconds.
        let started =
            on_a_thread(move || {
                let path = HostSystem::Windows.find_program(&place.user_bin, &exec).ok_or_else(|| {
                format!("{exec} does not exist: put the program into the module's bin folder and \
                    install the module again")
            })?;
                StartedProgram::start(&path, kind, &place).map_err(|error| remedy(&path, &error))
            });
        let work = async { started.await?.finding().await.map_err(|error| error.to_string()) };
        let late = async {
            let Some(limit) = limit else { return pending().await };
            sleep(limit).await;
            format!("it ran for more than {} ms", limit.as_millis())
        };
        tokio::select! {
            biased;
            _ = unwanted => Finding::Down("the program was killed".to_owned()),
            found = work => found.unwrap_or_else(Finding::Unable),
            text = late => Finding::Down(text),
        }
    }

    pub(super) fn kill(&self, asker: CheckerKey) {
        self.0.borrow_mut().remove(&asker);
    }
}

struct StartedProgram {
    child: Child,
    /// The program's job, which is killed when this value is dropped.
    job: Option<Job>,
    /// The module's job, if the program is a repair.
    module: Option<Job>,
}

impl StartedProgram {
    fn start(path: &Path, kind: ProgramKind, place: &ScriptPlace) -> io::Result<Self> {
        let (arguments, output, module) = match kind {
            ProgramKind::Checker(arguments) => (arguments, Stdio::piped(), None),
            ProgramKind::Repair => {
                (Vec::new(), Stdio::null(), Some(Job::of_module(&place.user_var)?))
            }
        };
        let (job, mut command) = (Job::new()?, place.command(path));
        command.args(arguments).stdout(output).stderr(Stdio::null());
        Ok(Self { child: job.spawn(&mut command, module.as_ref())?, job: Some(job), module })
    }

    async fn finding(mut self) -> io::Result<Finding> {
        let output_line = self.child.stdout.take().map(first_line).transpose()?;
        ProcessEnd::of(self.child.id())?.comes().await;
        let status = self.child.wait()?;
        if status.success() {
            if let Some(module) = &self.module
                && let Some(job) = self.job.take()
            {
                module.adopt(&job);
            }
            return Ok(Finding::Up);
        }
        // Kill the job first, because the program's children may keep its output open.
        drop(self);
        if let Some(output_line) = output_line
            && let Ok(Ok(line)) = timeout(OUTPUT_LIMIT, output_line).await
            && !line.is_empty()
        {
            return Ok(Finding::Down(format!("{status}: {line}")));
        }
        Ok(Finding::Down(status.to_string()))
    }
}

impl Drop for StartedProgram {
    fn drop(&mut self) {
        // This cannot fail, because the creator of a job may always terminate it.
        let _ = self.job.as_ref().map(Job::terminate);
    }
}

fn first_line(output: ChildStdout) -> io::Result<oneshot::Receiver<String>> {
    let (sender, receiver) = oneshot::channel();
    std::thread::Builder::new().spawn(move || {
        let (mut output, mut line) = (BufReader::new(output), Vec::new());
        output.by_ref().take(KEPT_BYTES).read_until(b'\n', &mut line)?;
        // Ignore a failed send. The receiver is gone if the program has succeeded, because the
        // output is then not needed.
        let _ = sender.send(codepage::decode(&line).trim().to_owned());
        io::copy(&mut output, &mut io::sink())
    })?;
    Ok(receiver)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use havre_core::ids::{CheckerId, ModuleId};

    use super::*;
    use crate::{
        process::script::tests::{TestModule, sleepers},
        testing::{block_on, sleeper_line, until},
    };

    const ASKER: CheckerKey = (ModuleId(1), CheckerId(0));

    fn ran(module: &TestModule, text: &str, kind: ProgramKind, limit: Option<Duration>) -> Finding {
        module.batch("check", text);
        block_on(RunningPrograms::default().run(ASKER, "check", kind, &module.place, limit))
    }

    #[test]
    fn the_exit_code_or_the_limit_decides_and_the_first_line_says_why() {
        let module = TestModule::new();
        let check =
            |text, limit| ran(&module, text, ProgramKind::Checker(vec!["db".into()]), limit);
        assert_eq!(check("exit /b 0", None), Finding::Up);
        let down = check("echo %1 is gone\necho more\nexit /b 3", None);
        assert_eq!(down, Finding::Down("exit code: 3: db is gone".to_owned()));
        let hanging = sleeper_line("checker");
        let late = check(&hanging, Some(Duration::from_millis(300)));
        assert_eq!(late, Finding::Down("it ran for more than 300 ms".to_owned()));
    }

    #[test]
    fn only_a_repair_that_succeeds_leaves_its_programs_to_the_module() {
        let module = TestModule::new();
        let job = Job::of_module(&module.place.user_var).expect("a job");
        let text = |code| format!("start \"\" /b {}\nexit /b {code}", sleeper_line("repaired"));
        assert_matches!(ran(&module, &text(1), ProgramKind::Repair, None), Finding::Down(_));
        until("nothing is left", || sleepers(&job).is_empty());
        assert_eq!(ran(&module, &text(0), ProgramKind::Repair, None), Finding::Up);
        assert_eq!(sleepers(&job).len(), 1);
        job.kill().expect("killed");
    }
}
