//! Runs the programs of checkers and error handlers. Limits how long they run and how much of their
//! output is kept.
//!
//! A program counts as finished when its own process has exited, even if a child process still
//! holds the output pipe open. The rest of its process group is then killed. The group of a
//! successful repair program is spared, because it may contain the restarted application.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    future::pending,
    io,
    os::unix::process::CommandExt,
    path::PathBuf,
    process::{self, Stdio},
    rc::Rc,
    time::Duration,
};

use havre_core::probe::Finding;
use havre_runtime::{
    node::server::on_a_thread,
    system::{probe::ProbeError, script::ScriptPlace},
};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::{
    io::AsyncReadExt,
    process::{Child, ChildStdout, Command},
    time::timeout,
};

use super::CheckerKey;
use crate::process::script::{ModuleScripts, ordinary_command, remedy, written};

/// The number of output bytes that are kept for the message. The rest is read and discarded.
const KEPT_BYTES: usize = 512;

/// The programs that are running.
#[derive(Debug, Default)]
pub(super) struct CheckerPrograms {
    groups: RefCell<BTreeMap<CheckerKey, Pid>>,
    /// The programs that are being started. Removing an entry cancels that start.
    starting: RefCell<BTreeMap<CheckerKey, Rc<()>>>,
}

impl CheckerPrograms {
    /// Runs a checker's program until it exits, exceeds `limit`, or is killed.
    pub(super) async fn run(
        &self,
        asker: CheckerKey,
        exec: &str,
        args: &[String],
        place: &ScriptPlace,
        limit: Option<Duration>,
    ) -> Finding {
        let path = place.user_bin.join(exec);
        let mut command = ordinary_command(place, &path);
        command.args(args).process_group(0).stdout(Stdio::piped()).stderr(Stdio::null());
        match self.start(asker, Ok(command), path).await {
            Ok(child) => self.attend(asker, child, limit, false).await,
            Err(reason) => Finding::Unable(reason.to_string()),
        }
    }

    /// Runs a repair program as one of the module's scripts.
    pub(super) async fn repair(
        &self,
        asker: CheckerKey,
        exec: &str,
        scripts: &ModuleScripts,
        limit: Option<Duration>,
    ) -> Finding {
        let path = scripts.place().user_bin.join(exec);
        match self.start(asker, scripts.command(&path, exec), path).await {
            Ok(child) => {
                child.id().into_iter().for_each(|pid| scripts.started(pid));
                self.attend(asker, child, limit, true).await
            }
            Err(reason) => Finding::Unable(reason.to_string()),
        }
    }

    /// Starts a program on another thread, because `exec` may wait for the disk or a virus scanner.
    /// That wait says nothing about the application, so it does not count towards the checker's
    /// time limit.
    async fn start(
        &self,
        asker: CheckerKey,
        command: io::Result<process::Command>,
        path: PathBuf,
    ) -> Result<Child, ProbeError> {
        let ticket = Rc::new(());
        let wanted = Rc::downgrade(&ticket);
        self.starting.borrow_mut().insert(asker, ticket);
        let spawn = |command| Command::from(command).kill_on_drop(true).spawn();
        let started = move || {
            command.and_then(spawn).map_err(|error| ProbeError::Program(remedy(&path, &error)))
        };
        let child = on_a_thread(started).await?;
        if wanted.strong_count() == 0 {
            // An error means that the group has already exited.
            let _ = group_of(&child).map(|group| kill_process_group(group, Signal::KILL));
            return Err(ProbeError::Cancelled);
        }
        Ok(child)
    }

    async fn attend(
        &self,
        asker: CheckerKey,
        mut child: Child,
        limit: Option<Duration>,
        repairs: bool,
    ) -> Finding {
        let group = group_of(&child);
        let Some(group) = group else {
            return Finding::Unable("the program exited immediately".to_owned());
        };
        self.groups.borrow_mut().insert(asker, group);
        let mut end = ProgramCleanup { programs: self, asker, group, spares: false };
        let work = ended(&mut child);
        let ended = match limit {
            Some(limit) => timeout(limit, work).await.map_err(|_| limit),
            None => Ok(work.await),
        };
        end.spares = repairs && matches!(&ended, Ok(Ok((status, _))) if status.success());
        drop(end);
        match ended {
            Ok(Ok((status, _))) if status.success() => Finding::Up,
            Ok(Ok((status, kept))) if kept.is_empty() => Finding::Down(status.to_string()),
            Ok(Ok((status, kept))) => Finding::Down(format!("{status}: {kept}")),
            Ok(Err(error)) => Finding::Unable(error.to_string()),
            Err(limit) => Finding::Down(format!("it ran for more than {} ms", limit.as_millis())),
        }
    }

    /// Kills the program of a checker, if it is running.
    pub(super) fn kill(&self, asker: CheckerKey) {
        self.starting.borrow_mut().remove(&asker);
        if let Some(group) = self.groups.borrow_mut().remove(&asker) {
            // An error means that the group has already exited.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Kills the rest of a program's process group. This happens when the program has exited, or when
/// the caller stops waiting for its result.
struct ProgramCleanup<'p> {
    programs: &'p CheckerPrograms,
    asker: CheckerKey,
    group: Pid,
    spares: bool,
}

impl Drop for ProgramCleanup<'_> {
    fn drop(&mut self) {
        let mut groups = self.programs.groups.borrow_mut();
        if groups.get(&self.asker) == Some(&self.group) {
            groups.remove(&self.asker);
            if !self.spares {
                let _ = kill_process_group(self.group, Signal::KILL);
            }
        }
    }
}

fn group_of(leader: &Child) -> Option<Pid> {
    leader.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw)
}

/// Waits for a program to exit. Returns its status and the first line of its output.
async fn ended(child: &mut Child) -> io::Result<(process::ExitStatus, String)> {
    let mut output = child.stdout.take();
    let mut kept = Vec::new();
    let status = loop {
        tokio::select! {
            biased;
            status = child.wait() => break status?,
            () = read(&mut output, &mut kept) => {}
        }
    };
    if let Some(output) = &output {
        kept.extend(written(output, KEPT_BYTES.saturating_sub(kept.len())));
    }
    let text = String::from_utf8_lossy(&kept);
    Ok((status, text.lines().next().unwrap_or_default().trim().to_owned()))
}

/// Reads from the output once, and keeps only the output's first bytes. After the end of the
/// output, this function never returns, so that the caller waits only for the program's exit.
async fn read(output: &mut Option<ChildStdout>, kept: &mut Vec<u8>) {
    let Some(open) = output else { return pending().await };
    let mut buffer = [0; 4096];
    match open.read(&mut buffer).await {
        Ok(length @ 1..) => {
            let room = KEPT_BYTES.saturating_sub(kept.len());
            kept.extend_from_slice(&buffer[..length.min(room)]);
        }
        _ => *output = None,
    }
}

#[cfg(test)]
mod tests {
    use std::{
        assert_matches, fs,
        os::unix::fs::PermissionsExt,
        path::{Path, PathBuf},
        rc::Rc,
    };

    use havre_core::ids::{CheckerId, ModuleId};
    use tempfile::TempDir;
    use tokio::{runtime::Builder, task::LocalSet};

    use super::*;

    const ASKER: CheckerKey = (ModuleId(1), CheckerId(0));
    const LONG: Duration = Duration::from_secs(30);

    fn place(dir: &Path) -> ScriptPlace {
        ScriptPlace {
            module: "db".to_owned(),
            safe: dir.to_owned(),
            safe_bin: dir.to_owned(),
            safe_var: dir.to_owned(),
            user_bin: dir.to_owned(),
            user_conf: dir.to_owned(),
            user_var: dir.to_owned(),
            variables: Vec::new(),
            logging: false,
            envfiles: Vec::new(),
        }
    }

    fn script(dir: &TempDir, text: &str) -> PathBuf {
        let path = dir.path().join("check");
        fs::write(&path, format!("#!/bin/sh\n{text}\n")).expect("written");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("made executable");
        path
    }

    /// Runs the script, and retries while the script file is busy. The file is busy if another test
    /// has forked but not yet called exec, and so still has it open for writing.
    async fn run(
        programs: &CheckerPrograms,
        path: &Path,
        args: &[String],
        limit: Option<Duration>,
    ) -> Finding {
        let place = place(path.parent().expect("it is in a directory"));
        let begun = std::time::Instant::now();
        loop {
            let finding = programs.run(ASKER, "check", args, &place, limit).await;
            let busy = matches!(&finding, Finding::Unable(text) if text.contains("being written"));
            if !busy || begun.elapsed() > Duration::from_secs(10) {
                return finding;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    fn ran(text: &str, limit: Option<Duration>) -> Finding {
        let dir = TempDir::new().expect("a directory");
        let path = script(&dir, text);
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let args = ["db".to_owned(), "custom.app".to_owned(), "more".to_owned()];
        runtime.block_on(run(&CheckerPrograms::default(), &path, &args, limit))
    }

    #[test]
    fn the_exit_status_decides_and_the_first_line_says_why() {
        assert_eq!(ran("exit 0", None), Finding::Up);
        let down = ran("echo the site is gone; echo more; exit 3", None);
        assert_matches!(&down, Finding::Down(text) if text.ends_with("3: the site is gone"));
    }

    #[test]
    fn arguments_and_environment_are_safekits() {
        let text = "test \"$1 $2 $3\" = 'db custom.app more' && test $SAFEMODULE = db";
        assert_eq!(ran(text, None), Finding::Up);
    }

    #[test]
    fn a_program_does_not_inherit_the_daemons_notify_socket() {
        let command = place(Path::new("/")).command(Path::new("/check"));
        let hidden =
            |name: &str| command.get_envs().any(|(key, value)| key == name && value.is_none());
        assert!(hidden("NOTIFY_SOCKET") && hidden("WATCHDOG_USEC"));
    }

    #[test]
    fn a_program_that_hangs_or_floods_is_bounded() {
        let limit = Some(Duration::from_millis(300));
        assert_matches!(ran("sleep 60", limit), Finding::Down(text) if text.contains("300 ms"));
        let flood = ran("head -c 3000000 /dev/zero | tr '\\0' x; exit 1", None);
        assert_matches!(flood, Finding::Down(text) if text.len() < 2 * KEPT_BYTES);
    }

    #[test]
    fn a_program_has_ended_whatever_its_children_do() {
        for child in ["sleep 60 &", "setsid sleep 60 &", "yes &", "setsid yes &"] {
            assert_eq!(ran(&format!("{child}\nexit 0"), Some(LONG)), Finding::Up, "{child}");
            let down = ran(&format!("echo gone\n{child}\nexit 3"), Some(LONG));
            assert_matches!(&down, Finding::Down(text) if text.ends_with("3: gone"));
        }
        let closed = ran("exec >&- 2>&-; sleep 0.1; exit 4", Some(LONG));
        assert_matches!(&closed, Finding::Down(text) if text.ends_with('4'));
    }

    #[test]
    fn a_program_that_cannot_start_yet_neither_blocks_the_loop_nor_counts_as_down() {
        let dir = TempDir::new().expect("a directory");
        let path = script(&dir, "exit 0");
        let blocked = crate::process::script::tests::BlockedFile::new(&path);
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let (programs, begun) = (CheckerPrograms::default(), std::time::Instant::now());
        let others = async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            drop(blocked);
        };
        let checker = run(&programs, &path, &[], Some(LONG));
        let (finding, ()) = runtime.block_on(async { tokio::join!(checker, others) });
        assert_eq!(finding, Finding::Up);
        assert!(begun.elapsed() < Duration::from_secs(20), "the loop was blocked");
    }

    #[test]
    fn a_program_ends_when_its_checker_ends() {
        let dir = TempDir::new().expect("a directory");
        let path = script(&dir, "sleep 60");
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let programs = Rc::new(CheckerPrograms::default());
        let killer = Rc::clone(&programs);
        let work = async {
            tokio::task::spawn_local(async move {
                while !killer.groups.borrow().contains_key(&ASKER) {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                killer.kill(ASKER);
            });
            run(&programs, &path, &[], Some(Duration::from_secs(30))).await
        };
        let finding = LocalSet::new().block_on(&runtime, work);
        assert_matches!(finding, Finding::Down(text) if text.contains("signal"));
    }
}
