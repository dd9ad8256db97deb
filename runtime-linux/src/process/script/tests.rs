//! Tests with real scripts that print, hang and fail.

use std::{
    os::unix::fs::PermissionsExt,
    path::Path,
    sync::{Mutex, PoisonError},
};

use havre_core::{
    effect::{ScriptAction, ScriptName},
    status::State,
};
use havre_harness::need;

use super::*;

fn reader() -> Arc<OutputReader> {
    OutputReader::start().expect("the thread starts")
}

struct Module {
    _directory: tempfile::TempDir,
    scripts: ModuleScripts,
    lines: Arc<Mutex<Vec<(String, String)>>>,
}

impl Module {
    fn new(start_prim: &str) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let lines = Arc::new(Mutex::new(Vec::new()));
        let taken = Arc::clone(&lines);
        let sink = ScriptLineSink::new(move |script, line| {
            let mut lines = taken.lock().unwrap_or_else(PoisonError::into_inner);
            lines.push((script.to_owned(), line.to_owned()));
        });
        let root = directory.path();
        fs::create_dir(root.join("bin")).expect("a new directory");
        let place = ScriptPlace {
            module: "am".to_owned(),
            safe: root.join("safe"),
            safe_bin: root.join("safe/bin"),
            safe_var: root.join("var"),
            user_bin: root.join("bin"),
            user_conf: root.join("conf"),
            user_var: root.join("uservar"),
            variables: vec![("DATABASE".to_owned(), "sales".to_owned())],
            logging: true,
            envfiles: Vec::new(),
        };
        let path = root.join("bin/start_prim");
        fs::write(&path, start_prim).expect("the script is written");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("made executable");
        let scripts = ModuleScripts::new(place, reader(), sink).expect("the module is prepared");
        Self { _directory: directory, scripts, lines }
    }

    fn root(&self) -> &Path {
        self.scripts.place.user_bin.parent().expect("bin has a parent")
    }

    fn run(&self, limit: Option<Duration>) -> ScriptEnd {
        let begun = Instant::now();
        loop {
            let end = self.scripts.run(&call(ScriptName::StartPrim, limit));
            // Retry if the script was busy. Another test may have had it open for writing, between
            // a fork and an exec.
            let busy =
                matches!(&end, ScriptEnd::NotStarted(text) if text.contains("being written"));
            if !busy || begun.elapsed() > Duration::from_secs(10) {
                return end;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    fn lines(&self) -> Vec<String> {
        let lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        lines.iter().map(|(_, line)| line.clone()).collect()
    }
}

fn call(name: ScriptName, limit: Option<Duration>) -> ScriptCall {
    ScriptCall {
        name,
        force: true,
        from: State::Wait,
        to: State::Alone,
        action: ScriptAction::Start,
        limit,
        services: None,
    }
}

#[test]
fn a_script_gets_its_arguments_and_variables_and_its_output_is_kept() {
    let module = Module::new(
        "#!/bin/sh\necho \"$@\"\necho $SAFEMODULE $DATABASE $SAFEUSERBIN >&2\nexit 7\n",
    );
    assert_eq!(module.run(None), ScriptEnd::Exited(7));
    let bin = module.scripts.place.user_bin.display().to_string();
    assert_eq!(module.lines(), ["force WAIT ALONE start".to_owned(), format!("am sales {bin}")]);
}

#[test]
fn a_script_finds_the_commands_where_safekit_has_them() {
    let module = Module::new(
        "#!/bin/sh\nreadlink $SAFE/safekit $SAFEBIN/havre\ntest \"$HAVRE_STATE_DIR\" = $SAFEVAR\n",
    );
    assert_eq!(module.run(None), ScriptEnd::Exited(0));
    let program = std::env::current_exe().expect("this test").display().to_string();
    assert_eq!(module.lines(), [program.clone(), program]);
    // A link to an older program is replaced.
    let link = module.scripts.place.safe.join("safekit");
    fs::remove_file(&link).expect("removed");
    std::os::unix::fs::symlink("/old/havre", &link).expect("linked");
    let place = &module.scripts.place;
    put_commands(&place.safe, &place.safe_bin).expect("put");
    assert_eq!(fs::read_link(&link).ok(), std::env::current_exe().ok());
}

#[test]
fn a_missing_script_is_absent_and_an_unrunnable_one_gives_the_remedy() {
    let module = Module::new("#!/no/such/interpreter\n");
    let end = module.scripts.run(&call(ScriptName::StopPrim, None));
    assert_eq!(end, ScriptEnd::Absent);
    let ScriptEnd::NotStarted(text) = module.run(None) else { panic!("it cannot start") };
    assert!(text.contains("the interpreter named in its first line"), "{text}");
    let path = module.root().join("bin/start_prim");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).expect("not executable");
    let ScriptEnd::NotStarted(text) = module.run(None) else { panic!("it cannot start") };
    assert!(text.contains("chmod +x"), "{text}");
    fs::write(&path, "echo no first line\n").expect("written");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("made executable");
    assert_eq!(module.run(None), ScriptEnd::Exited(0), "the shell runs it");
}

#[test]
fn a_script_on_a_noexec_mount_names_the_mount() {
    need::root();
    let module = Module::new("");
    let bin = module.scripts.place.user_bin.clone();
    let run = |words: &[&str]| {
        let done = Command::new(words[0]).args(&words[1..]).arg(&bin).status();
        assert!(done.expect("it is installed").success(), "{words:?}");
    };
    run(&["mount", "-t", "tmpfs", "-o", "noexec", "none"]);
    let path = bin.join("start_prim");
    fs::write(&path, "#!/bin/sh\n").expect("written");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("made executable");
    let end = module.run(None);
    run(&["umount"]);
    let ScriptEnd::NotStarted(text) = end else { panic!("it cannot start: {end:?}") };
    let mount = format!("{}, which is mounted with noexec", bin.display());
    assert!(text.contains(&mount) && !text.contains("chmod"), "{text}");
}

#[test]
fn a_program_that_was_waited_for_can_be_waited_for_again() {
    let mut child = Command::new("true").spawn().expect("it is installed");
    let ends = [(); 2].map(|()| wait(&mut child, None).expect("it has ended"));
    assert!(ends.iter().all(|end| end.is_some_and(|status| status.success())), "{ends:?}");
}

#[test]
fn a_script_that_hangs_is_killed_with_its_children_at_its_limit() {
    let module = Module::new("#!/bin/sh\ntrap '' TERM\nsleep 600 & echo $!\nsleep 600\n");
    let begun = Instant::now();
    let end = module.run(Some(Duration::from_secs(2)));
    assert_eq!(end, ScriptEnd::TimedOut);
    assert!(begun.elapsed() < Duration::from_secs(60), "{:?}", begun.elapsed());
    let child = module.lines()[0].clone();
    assert_dies(&child);
}

#[test]
fn a_signal_that_ends_a_script_is_reported() {
    let module = Module::new("#!/bin/sh\nkill -9 $$\n");
    assert_eq!(module.run(None), ScriptEnd::Signalled(9));
}

fn is_running(pid: &str) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with(['Z', 'X']))
}

#[track_caller]
fn assert_dies(pid: &str) {
    let begun = Instant::now();
    while is_running(pid) {
        assert!(begun.elapsed() < Duration::from_secs(5), "process {pid} still runs");
        std::thread::sleep(Duration::from_millis(5));
    }
}

const DAEMON: &str = "#!/bin/sh\nsetsid sh -c 'echo $$ > ../pid; echo up; sleep 600' </dev/null &\n\
     while [ ! -s ../pid ]; do sleep 0.01; done\nexit 0\n";

fn daemon_lives_until_killed(module: &Module) {
    assert_eq!(module.run(None), ScriptEnd::Exited(0));
    let pid = fs::read_to_string(module.root().join("pid")).expect("the daemon wrote it");
    let pid = pid.trim();
    assert!(is_running(pid), "a program left in the background lives on");
    let killed = module.scripts.kill().expect("its processes can be killed");
    assert!(killed >= 1, "{killed} processes killed");
    assert!(!is_running(pid), "none runs when kill returns");
    assert_eq!(module.scripts.kill().expect("nothing is left"), 0);
}

#[test]
fn a_program_left_in_the_background_lives_until_the_scripts_are_killed() {
    daemon_lives_until_killed(&Module::new(DAEMON));
}

#[test]
fn a_background_program_is_found_without_control_groups_too() {
    let mut module = Module::new(DAEMON);
    module.scripts.tracker.release();
    module.scripts.tracker = Arc::new(ProcessTracker::without_group(&key(&module.scripts.place)));
    daemon_lives_until_killed(&module);
}

#[test]
fn an_unrelated_process_with_locked_memory_does_not_block_a_kill() {
    need::root();
    let mut module = Module::new(DAEMON);
    module.scripts.tracker.release();
    module.scripts.tracker = Arc::new(ProcessTracker::without_group(&key(&module.scripts.place)));
    crate::process::memory::while_blocked(1, "environ", || daemon_lives_until_killed(&module));
}

#[test]
fn processes_are_killed_even_if_listing_them_outlasts_the_limit() {
    let module = Module::new(DAEMON);
    assert_eq!(module.run(None), ScriptEnd::Exited(0));
    let _ = module.scripts.tracker.kill_within(Duration::ZERO);
    assert_dies(fs::read_to_string(module.root().join("pid")).expect("it was written").trim());
    module.scripts.kill().expect("its children die too");
    assert_eq!(module.scripts.tracker.kill_within(Duration::ZERO).expect("nothing is left"), 0);
}

#[test]
fn a_flood_of_output_neither_blocks_the_script_nor_is_kept() {
    let module = Module::new("#!/bin/sh\nseq 1 200000\n");
    assert_eq!(module.run(Some(Duration::from_secs(30))), ScriptEnd::Exited(0));
    let lines = module.lines();
    assert_eq!(lines[0], "1");
    assert!(lines.len() < 5_000, "{} lines", lines.len());
    let last = lines.last().expect("something was printed");
    assert!(last.starts_with("... ") && last.contains("lines left out"), "{last}");
}

#[test]
fn a_last_line_without_an_end_is_kept() {
    let module = Module::new("#!/bin/sh\nprintf 'one\\ntwo'\n");
    assert_eq!(module.run(None), ScriptEnd::Exited(0));
    assert_eq!(module.lines(), ["one", "two"]);
}

#[test]
fn output_of_a_program_that_outlived_the_daemon_is_read_by_the_next_run() {
    let module = Module::new(
        "#!/bin/sh\n(while [ ! -e ../go ]; do sleep 0.01; done; echo late; sleep 60) &\nexit 0\n",
    );
    assert_eq!(module.run(None), ScriptEnd::Exited(0));
    let Module { _directory, scripts, .. } = module;
    let place = scripts.place.clone();
    drop(scripts);
    let go = place.user_bin.parent().expect("bin has a parent").join("go");
    fs::write(go, "").expect("written");
    let (sender, receiver) = std::sync::mpsc::channel();
    let sink = ScriptLineSink::new(move |script, line| {
        let _ = sender.send((script.to_owned(), line.to_owned()));
    });
    let again = ModuleScripts::new(place, reader(), sink).expect("the module is prepared again");
    let line = receiver.recv_timeout(Duration::from_secs(10)).expect("the line arrives");
    assert_eq!(line, ("start_prim".to_owned(), "late".to_owned()));
    again.kill().expect("nothing is left");
}

/// A mock of `systemctl VERB NAME` and `service NAME VERB`. A service runs while its file exists.
const SERVICE_MANAGER: &str = "#!/bin/sh\n\
    for word in \"$@\"; do\n\
    case $word in start|stop|status|is-active) verb=$word ;; -*) ;; *) name=$word ;; esac\n\
    done\n\
    cd \"$RUNNING\" || exit 9\n\
    case $verb in start) touch \"$name\" ;; stop) rm -f \"$name\" ;; *) [ -e \"$name\" ] ;; esac\n";

#[test]
fn generic_modules_notice_a_dead_service_and_restart_only_those_that_are_meant() {
    for (module, start, stop) in
        [("mirror", "start_prim", "stop_prim"), ("farm", "start_both", "stop_both")]
    {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (programs, running) = (directory.path().join("bin"), directory.path().join("running"));
        for new in [&programs, &running] {
            fs::create_dir(new).expect("a new directory");
        }
        for name in ["systemctl", "service"] {
            let path = programs.join(name);
            fs::write(&path, SERVICE_MANAGER).expect("written");
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("our own");
        }
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").expect("a path"));
        let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../modules").join(module);
        let run = |script: &str, arguments: &[&str]| {
            let mut command = Command::new(scripts.join("bin").join(script));
            command.args(arguments).env("SERVICES", "a, b, c");
            let done = command.env("PATH", &path).env("RUNNING", &running).output();
            done.expect("the script runs").status.success()
        };
        let runs = || {
            let names = ["a", "b", "c"].into_iter().filter(|name| running.join(name).exists());
            names.collect::<String>()
        };
        assert!(run(start, &["WAIT", "ALONE", "start"]) && run("check_services", &["am", "x"]));
        assert_eq!(runs(), "abc");
        assert!(run(stop, &["ALONE", "ALONE", "start", "-Services", "b, c"]));
        assert_eq!(runs(), "a", "{module}");
        assert!(!run("check_services", &["am", "custom.services"]));
        assert!(run(start, &["ALONE", "ALONE", "start", "-Services", "b, c"]));
        assert_eq!(runs(), "abc", "{module}");
    }
}

/// A mock of systemd. It keeps the state of each service in a file named after the service.
const SYSTEMD: &str = "#!/bin/sh\n\
    for name in \"$@\"; do :; done\ncd \"$RUNNING\" || exit 9\n\
    [ \"$(cat \"$name\" 2>/dev/null)\" != silent ] || exec sleep 60\n\
    case \" $* \" in\n\
    *' is-active '*) cat \"$name\"; [ \"$(cat \"$name\")\" = active ] ;;\n\
    *' --no-block '*) ;;\n\
    *' stop '*) shift; for unit in \"$@\"; do echo inactive >\"$unit\"; done ;;\n\
    *TriggeredBy*) ! [ -e \"$name.socket\" ] || echo \"$name.socket\" ;;\n\
    *UnitFileState*) [ \"$name\" != boots ] || echo enabled ;;\n\
    esac\n";

#[test]
fn generic_modules_stop_starting_or_triggered_services_and_name_those_enabled_at_boot() {
    need::root();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let program = directory.path().join("systemctl");
    fs::write(&program, SYSTEMD).expect("written");
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).expect("our own");
    let path = format!("{}:{}", directory.path().display(), std::env::var("PATH").expect("a path"));
    // Make the scripts believe that the machine runs systemd.
    let machine = "mount -t tmpfs none /run && mkdir -p /run/systemd/system && exec \"$@\"";
    for module in ["mirror", "farm"] {
        let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../modules").join(module);
        let prestart = |services: &str, limit_s: &str| {
            let mut command = Command::new("unshare");
            command.args(["--mount", "sh", "-c", machine, "sh"]).arg(scripts.join("bin/prestart"));
            command.env("PATH", &path).env("RUNNING", directory.path()).env("SERVICES", services);
            let done = command.env("ANSWER_LIMIT_S", limit_s).env("STOP_LIMIT_S", limit_s).output();
            let done = done.expect("the script runs");
            let printed = [done.stdout, done.stderr].concat();
            (done.status.success(), String::from_utf8_lossy(&printed).into_owned())
        };
        let state = |name: &str| fs::read_to_string(directory.path().join(name));
        let all = [("starts", "activating"), ("boots", "active"), ("waits", "inactive")];
        for (name, state) in all.into_iter().chain([("waits.socket", "active")]) {
            fs::write(directory.path().join(name), format!("{state}\n")).expect("written");
        }
        let (ok, printed) = prestart("starts, boots, waits", "10");
        assert!(ok, "{printed}");
        for name in ["starts", "boots", "waits", "waits.socket"] {
            assert_eq!(state(name).expect("it is there"), "inactive\n", "{name}: {printed}");
        }
        assert!(printed.contains("systemctl disable boots"), "{printed}");
        assert!(!printed.contains("disable starts"), "{printed}");

        // The modules share these scripts, so only one of them waits for all the timeouts.
        if module == "mirror" {
            fs::write(directory.path().join("mute"), "silent").expect("written");
            let (ok, printed) = prestart("mute", "1");
            assert!(!ok && printed.contains("the service manager does not answer"), "{printed}");
        }
    }
}

/// Acts like a hung virus scanner: every `open` and `exec` of a file blocks until this value is
/// dropped. It uses a write lease; see fcntl(2).
pub(crate) struct BlockedFile(File);

impl BlockedFile {
    pub(crate) fn new(path: &Path) -> Self {
        let blocked = Self(File::open(path).expect("it exists"));
        let begun = Instant::now();
        // Retry, because another test that is between fork and exec may have the file open.
        while !blocked.control(libc::F_SETLEASE, libc::F_WRLCK) {
            assert!(begun.elapsed() < Duration::from_secs(10), "{}", io::Error::last_os_error());
        }
        assert!(blocked.control(libc::F_SETOWN, 0), "no signal is wanted");
        blocked
    }

    fn control(&self, command: i32, value: i32) -> bool {
        // SAFETY: the descriptor is open, and the commands used here take an integer.
        unsafe { libc::fcntl(std::os::fd::AsRawFd::as_raw_fd(&self.0), command, value) == 0 }
    }
}

impl Drop for BlockedFile {
    fn drop(&mut self) {
        self.control(libc::F_SETLEASE, libc::F_UNLCK);
    }
}

#[test]
fn a_script_that_cannot_even_start_ends_at_its_limit_and_does_not_run_later() {
    let module = Module::new("#!/bin/sh\nsleep 2\ntouch ../ran\n");
    let blocked = BlockedFile::new(&module.root().join("bin/start_prim"));
    let begun = Instant::now();
    assert_eq!(module.run(Some(Duration::from_millis(100))), ScriptEnd::TimedOut);
    assert!(begun.elapsed() < Duration::from_secs(20), "it waited for the file");
    drop(blocked);
    std::thread::sleep(Duration::from_secs(3));
    assert!(!module.root().join("ran").exists());
}

#[test]
fn a_kill_that_waits_for_a_frozen_disk_spares_the_scripts_that_follow() {
    need::root();
    need::programs(&["mkfs.ext4", "fsfreeze"]);
    let module = Module::new(
        "#!/bin/sh\n[ -e ../began ] && exec sleep 0.5\n\
         (touch ../began; echo data >../disk/file) &\nsleep 0.5\n",
    );
    let shell = |line: &str| {
        let status = Command::new("sh").args(["-ec", line]).current_dir(module.root()).status();
        assert!(status.is_ok_and(|status| status.success()), "{line}");
    };
    shell("truncate -s 16M image; mkfs.ext4 -q image; mkdir disk; mount -o loop image disk");
    shell("fsfreeze -f disk");
    let first = module.run(None);
    let (second, killed) = std::thread::scope(|scope| {
        let killing = scope.spawn(|| module.scripts.kill());
        std::thread::sleep(Duration::from_millis(500));
        let (second, waits) = (module.run(None), !killing.is_finished());
        shell("fsfreeze -u disk");
        (second, killing.join().map(|count| waits && count.is_ok()))
    });
    shell("umount disk");
    assert_eq!([first, second], [ScriptEnd::Exited(0), ScriptEnd::Exited(0)]);
    assert!(killed.is_ok_and(|has_waited| has_waited));
}
