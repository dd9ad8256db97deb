//! Tests with real scripts that run, print, hang and fail.

use std::{
    fs,
    sync::mpsc::{Receiver, channel},
    time::Duration,
};

use havre_core::{
    effect::{ScriptAction, ScriptName},
    status::State,
};
use havre_runtime::{packages::places, system::script::launch};

use super::*;
use crate::{
    process::ProcessHandle,
    testing::{WAIT_LIMIT, sleeper_line},
};

pub(crate) struct TestModule {
    pub(crate) place: ScriptPlace,
    _directory: tempfile::TempDir,
}

impl TestModule {
    pub(crate) fn new() -> Self {
        // Use a directory next to this program, so that the commands can be links instead of
        // copies.
        let own = std::env::current_exe().expect("a path");
        let directory = tempfile::tempdir_in(own.parent().expect("a folder")).expect("made");
        let [safe, safe_bin, safe_var, user_bin, user_conf, user_var] =
            places(&directory.path().join("with blank"), "am").map(|(_, path)| path);
        [&user_bin, &user_var].into_iter().try_for_each(fs::create_dir_all).expect("made");
        let (module, variables) = ("am".to_owned(), vec![("BASE".to_owned(), "sales".to_owned())]);
        let place = ScriptPlace {
            module,
            safe,
            safe_bin,
            safe_var,
            user_bin,
            user_conf,
            user_var,
            variables,
            logging: true,
            envfiles: Vec::new(),
        };
        Self { place, _directory: directory }
    }

    pub(crate) fn batch(&self, name: &str, text: &str) {
        let text = format!("@echo off\n{text}\n").replace('\n', "\r\n");
        fs::write(self.place.user_bin.join(format!("{name}.cmd")), text).expect("written");
    }

    fn scripts(&self) -> (WindowsScripts, Receiver<String>) {
        let (sender, receiver) = channel();
        let sink = ScriptLineSink::new(move |_, line| drop(sender.send(line.to_owned())));
        (WindowsScripts::new(self.place.clone(), sink).expect("prepared"), receiver)
    }
}

/// Returns the processes in a job that were started with [`sleeper_line`].
pub(crate) fn sleepers(job: &Job) -> Vec<ProcessHandle> {
    let all = process::list().expect("listed");
    let own = all.iter().find(|process| process.pid == std::process::id()).expect("it runs");
    let members = job.processes().expect("listed");
    let found = all.iter().filter(|other| other.name == own.name && members.contains(&other.pid));
    found.flat_map(|process| ProcessHandle::open(process.pid)).collect()
}

fn call(name: ScriptName) -> ScriptCall {
    let (from, to, action) = (State::Wait, State::Alone, ScriptAction::Start);
    ScriptCall { name, force: false, from, to, action, limit: Some(WAIT_LIMIT), services: None }
}

#[test]
fn arguments_environment_and_exit_code_are_safekits() {
    let module = TestModule::new();
    module.batch(
        "stop_prim",
        r#"echo %1 %2 %3 %4 %5 %6
echo %SAFEMODULE% %BASE% 1>&2
if exist "%SAFE%safekit.exe" if exist "%SAFE%\safekit.exe" echo commands
if exist "%SAFEBIN%sleep.exe" if exist stop_prim.cmd echo tools
exit /b 300"#,
    );
    let (scripts, lines) = module.scripts();
    let services = Some("a & b, MSSQL$X".to_owned());
    let forced = ScriptCall { force: true, services, ..call(ScriptName::StopPrim) };
    assert_eq!(scripts.run(&forced), ScriptEnd::Exited(300));
    let first = r#"force WAIT ALONE start -Services "a & b, MSSQL$X""#;
    assert_eq!(Vec::from_iter(lines.try_iter()), [first, "am sales", "commands", "tools"]);
    assert_eq!(scripts.run(&call(ScriptName::StartPrim)), ScriptEnd::Absent);
}

#[test]
fn an_application_outlives_a_hanging_script_and_the_daemon_and_is_killed_by_the_next() {
    let module = TestModule::new();
    module.batch("start_prim", &format!("start \"\" /b {}", sleeper_line("application")));
    module.batch("stop_prim", &sleeper_line("hanging"));
    let (scripts, _) = module.scripts();
    assert_eq!(scripts.run(&call(ScriptName::StartPrim)), ScriptEnd::Exited(0));
    let application = sleepers(&scripts.job).pop().expect("it is in the job");
    let hanging = ScriptCall { limit: Some(Duration::from_secs(1)), ..call(ScriptName::StopPrim) };
    assert_eq!(scripts.run(&hanging), ScriptEnd::TimedOut);
    crate::testing::until("only the application runs", || sleepers(&scripts.job).len() == 1);
    drop(scripts);
    assert!(!application.has_ended());
    assert_ne!(module.scripts().0.kill().expect("killed"), 0);
    assert!(application.has_ended());
}

#[test]
fn a_family_of_processes_is_killed_without_a_job() {
    let module = TestModule::new();
    module.batch("parent", &sleeper_line("child"));
    let seen = Job::new().expect("a job");
    let mut command = launch(&module.place.user_bin.join("parent.cmd"));
    let mut parent = seen.spawn(command.stdout(Stdio::null()), None).expect("it starts");
    crate::testing::until("the child runs", || sleepers(&seen).len() == 1);
    // Ignore the result, because a console process that is slow to exit would count as an error.
    let _ = ProcessHandle::open(parent.id()).expect("it runs").kill_family();
    crate::testing::until("the child ends", || sleepers(&seen).is_empty());
    assert!(!parent.wait().expect("it ends").success());
}

#[test]
fn a_powershell_script_gets_the_same_arguments_and_environment() {
    let module = TestModule::new();
    let path = module.place.user_bin.join("start_prim.ps1");
    let mut shell = std::process::Command::new(launch(&path).get_program());
    if !shell.args(["-Command", "exit 5"]).output().is_ok_and(|end| end.status.code() == Some(5)) {
        havre_harness::need::missing("PowerShell");
    }
    fs::write(path, "Write-Output \"$args $env:BASE\"\r\nexit 3").expect("written");
    let (scripts, lines) = module.scripts();
    assert_eq!(scripts.run(&call(ScriptName::StartPrim)), ScriptEnd::Exited(3));
    assert_eq!(Vec::from_iter(lines.try_iter()), ["WAIT ALONE start sales"]);
}

#[test]
fn a_daemon_that_fences_turns_off_the_guest_of_the_module() {
    let module = TestModule::new();
    let (scripts, _) = module.scripts();
    outside::tests::assert_turns_off_its_guest(&module.place.user_var, || scripts.kill_services());
}
