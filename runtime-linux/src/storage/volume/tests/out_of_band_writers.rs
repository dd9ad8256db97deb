//! Tests out-of-band writers, which are processes that bypass the data path. Their writes are
//! prevented where possible. Otherwise the writes are detected and the copies are repaired. The
//! writers are child processes of the test, and no other process on the machine is scanned.

use std::{
    assert_matches,
    ffi::CString,
    io::{BufRead as _, BufReader, Write as _},
    os::fd::AsRawFd as _,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
};

use havre_harness::need;

use super::*;

/// A shell that runs the commands that the test sends to it.
struct Shell {
    child: Child,
    commands: ChildStdin,
    answers: BufReader<ChildStdout>,
}

impl Shell {
    fn start(program: &str, arguments: &[&str]) -> Self {
        let mut command = Command::new(program);
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.stderr(Stdio::null()).spawn().expect("a part of util-linux");
        let commands = child.stdin.take().expect("asked for");
        let answers = BufReader::new(child.stdout.take().expect("asked for"));
        Self { child, commands, answers }
    }

    /// Starts a shell in a private mount namespace, as in a container. Later mounts outside the
    /// namespace are not visible in it.
    fn apart() -> Self {
        Self::start("unshare", &["--mount", "--propagation", "private", "sh"])
    }

    /// Runs the command in a subshell, and returns whether it succeeded.
    #[track_caller]
    fn run(&mut self, command: &str) -> bool {
        writeln!(self.commands, "({command}); echo $?").expect("the shell listens");
        let mut answer = String::new();
        self.answers.read_line(&mut answer).expect("the shell answers");
        answer.trim() == "0"
    }

    /// Runs the command in the shell itself, so that any file opened by the command stays open.
    #[track_caller]
    fn keep(&mut self, command: &str) {
        writeln!(self.commands, "{command}; echo $?").expect("the shell listens");
        let mut answer = String::new();
        self.answers.read_line(&mut answer).expect("the shell answers");
        assert_eq!(answer.trim(), "0", "{command}");
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns a pair whose data paths detect out-of-band writers, as they do in a daemon.
fn detecting_pair() -> Pair {
    let mut pair = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back);
    for node in [&mut pair.source, &mut pair.target] {
        node.settings.descriptor_store = Some(node.state.path().join("no-holder"));
    }
    pair
}

fn begin(pair: &mut Pair) {
    pair.source.boot();
    pair.serve();
    // Use a full resync, so that existing files are copied regardless of their age.
    pair.admit(true);
    pair.follow();
    pair.in_sync();
}

#[test]
fn an_existing_container_writes_through_the_source_mount_and_cannot_write_on_the_target() {
    need::root();
    let mut pair = detecting_pair();
    let elsewhere = tempdir().expect("tempdir");
    let mut containers = [Shell::apart(), Shell::apart(), Shell::apart()];
    let [plain, bound, second] = &mut containers;
    // One container sees the directory at its normal path. Another sees a subdirectory at a
    // different path.
    fs::create_dir(pair.source.path("part")).expect("mkdir");
    let (source, target) = (pair.source.dir.display(), pair.target.dir.display());
    let (source, target) = (source.to_string(), target.to_string());
    let part = elsewhere.path().display().to_string();
    assert!(bound.run(&format!("mount --bind {source}/part {part}")));
    assert!(second.run(&format!("echo spoilt >{target}/before")));
    begin(&mut pair);
    until("a cover elsewhere", || !second.run(&format!("echo spoilt >{target}/after")));
    until("writes of a container at the other node", || {
        assert!(plain.run(&format!("echo plain >{source}/plain")));
        assert!(bound.run(&format!("echo bound >{part}/bound")));
        let there = |name, text| fs::read(pair.target.path(name)).is_ok_and(|found| found == text);
        there("plain", b"plain\n") && there("part/bound", b"bound\n")
    });
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    pair.target.ask_ok(VolumeRequest::Close { clean: false });
    assert_equal(&Tree::read(&pair.source.dir), &Tree::read(&pair.target.dir));
    assert!(bound.run(&format!("echo bare >{part}/bare")), "no mount is left there");
    assert_eq!(
        fs::read(pair.source.path("part/bare")).expect("in the backing directory"),
        b"bare\n"
    );
    assert!(second.run(&format!("echo bare >{target}/bare")));
}

/// Returns a pair in sync, just after a process has overwritten `f` on one node.
fn just_written_on(node: fn(&Pair) -> &TestVolume) -> Pair {
    let (mut pair, mut shell) = (detecting_pair(), Shell::start("sh", &[]));
    write_synced(&pair.source.path("f"), b"old\n");
    shell.keep(&format!("cd {}", node(&pair).dir.display()));
    begin(&mut pair);
    shell.keep("echo stray >f");
    pair
}

#[test]
fn a_target_that_was_written_a_moment_ago_does_not_take_over() {
    need::root();
    let outcome = just_written_on(|pair| &pair.target).target.ask(VolumeRequest::Settle);
    assert_matches!(outcome, Outcome::Failed(_));
}

#[test]
fn a_target_with_a_new_loop_device_does_not_take_over() {
    need::root();
    need::programs(&["losetup"]);
    let (mut pair, mut shell) = (detecting_pair(), Shell::start("sh", &[]));
    write_synced(&pair.source.path("image"), &pattern(1 << 20, 1));
    begin(&mut pair);
    let attach = "umount -l $0 && losetup --find --show $0/image";
    shell.keep(&format!("device=$(unshare -m sh -c '{attach}' {})", pair.target.dir.display()));
    let outcome = pair.target.ask(VolumeRequest::Settle);
    shell.keep("losetup --detach $device");
    assert_matches!(outcome, Outcome::Failed(_));
}

#[test]
fn a_process_that_blocks_the_scan_neither_hides_a_write_nor_prevents_a_takeover() {
    need::root();
    for (command, takes_over) in [("echo stray >f", false), ("true", true)] {
        let (mut pair, mut shell) = (detecting_pair(), Shell::start("sh", &[]));
        let (blocker, pipe) = (Shell::start("sh", &[]), pair.target.state.path().join("pipe"));
        shell.keep(&format!("cd {} && mkfifo {}", pair.target.dir.display(), pipe.display()));
        begin(&mut pair);
        // A read of the process's mappings now lasts until the pipe is closed.
        let maps = format!("/proc/{}/maps", blocker.child.id());
        let _writer = File::options().read(true).write(true).open(&pipe).expect("open");
        rustix::mount::mount_bind(&pipe, &maps).expect("mount");
        shell.keep(command);
        let outcome = pair.target.ask(VolumeRequest::Settle);
        // The kernel removes the mount together with the process.
        drop(blocker);
        assert_eq!(outcome == Outcome::Done, takes_over, "{outcome:?}");
    }
}

#[test]
fn a_takeover_waits_longer_for_a_slow_report_than_a_stop_does() {
    need::root();
    let (mut pair, mut shell) = (detecting_pair(), Shell::start("sh", &[]));
    let pipe = pair.target.state.path().join("pipe");
    shell.keep(&format!("cd {} && mkfifo {}", pair.target.dir.display(), pipe.display()));
    begin(&mut pair);
    // The report needs the writer's name, and reading that now lasts until the pipe is closed.
    let writer = File::options().read(true).write(true).open(&pipe).expect("open");
    rustix::mount::mount_bind(&pipe, format!("/proc/{}/comm", shell.child.id())).expect("mount");
    shell.keep("echo stray >f");
    let release = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_secs(12));
        drop((shell, writer));
    });
    let outcome = pair.target.ask(VolumeRequest::Settle);
    release.join().expect("no panic");
    assert_matches!(outcome, Outcome::Failed(_));
}

#[test]
fn a_write_that_a_switchover_leaves_behind_is_quarantined() {
    need::root();
    let mut pair = just_written_on(|pair| &pair.source);
    pair.source.ask_ok(VolumeRequest::Fence);
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    pair.swap_roles();
    pair.serve();
    pair.admit(false);
    pair.follow();
    pair.in_sync();
    let search = Command::new("grep")
        .args(["-rq", "stray"])
        .arg(pair.target.path(".havre/diverged"))
        .status();
    assert!(search.expect("it runs").success());
}

/// Waits for a warning that contains `name`.
#[track_caller]
fn named(node: &mut TestVolume, name: &str) {
    node.wait(|event| match event {
        VolumeEvent::Warning(text) => text.contains(name).then_some(()),
        _ => None,
    });
}

#[test]
fn writes_to_files_opened_before_the_start_are_detected_and_resynchronised() {
    need::root();
    let mut pair = detecting_pair();
    for node in [&pair.source, &pair.target] {
        write_synced(&node.path("log"), b"same\n");
    }
    let mut shells = [Shell::start("sh", &[]), Shell::start("sh", &[])];
    for (shell, node) in shells.iter_mut().zip([&pair.source, &pair.target]) {
        shell.keep(&format!("cd {} && exec 5>>log", node.dir.display()));
    }
    let [here, there] = &mut shells;
    pair.source.boot();
    pair.serve();
    pair.admit(false);
    pair.follow();
    named(&mut pair.target, &format!("sh (pid {})", there.child.id()));
    pair.in_sync();
    there.keep("echo spoilt >&5");
    let error = pair.target.wait(|event| match event {
        VolumeEvent::Failed { error } => Some(error.clone()),
        _ => None,
    });
    assert!(error.contains(&format!("sh (pid {})", there.child.id())), "{error}");
    assert!(error.contains(&pair.target.path("log").display().to_string()), "{error}");
    pair.source.wait_lost();
    pair.standalone();
    pair.admit(false);
    pair.follow();
    pair.in_sync();
    assert_eq!(fs::read(pair.target.path("log")).expect("there"), b"same\n");
    // On the source, out-of-band writes are replicated, including newly created files.
    here.keep("echo right >&5; mkdir new; echo x >new/file");
    let reason = pair.source.wait_lost();
    assert!(reason.contains(&format!("sh (pid {})", here.child.id())), "{reason}");
    pair.standalone();
    pair.admit(false);
    pair.follow();
    pair.in_sync();
    assert_eq!(fs::read(pair.target.path("log")).expect("there"), b"same\nright\n");
    assert_eq!(fs::read(pair.target.path("new/file")).expect("there"), b"x\n");
    // Stop the shells last, because closing their files counts as a write.
    pair.assert_equal_at_the_end();
    drop(shells);
}

/// Resynchronises after an out-of-band write has disconnected the target.
fn resync_after_loss(pair: &mut Pair) {
    pair.source.wait_lost();
    resync(pair);
}

/// Resynchronises after each loss until the target has the text. One write may be reported several
/// times, so the resync that brings the text may be running already, and no loss need follow.
fn await_text(pair: &mut Pair, name: &str, text: &str) {
    until("the text on the target", || {
        let (_, events) = pair.source.running.as_mut().expect("the node runs");
        if let Ok(VolumeEvent::PeerLost { .. }) = events.try_recv() {
            resync(pair);
        }
        fs::read_to_string(pair.target.path(name)).is_ok_and(|found| found == text)
    });
}

fn resync(pair: &mut Pair) {
    pair.standalone();
    pair.admit(false);
    pair.follow();
    pair.in_sync();
}

#[test]
fn out_of_band_metadata_changes_are_replicated_and_seen_by_the_application() {
    need::root();
    let mut pair = detecting_pair();
    fs::create_dir(pair.source.path("old")).expect("mkdir");
    for name in ["old/open", "mode", "gone", "text"] {
        write_synced(&pair.source.path(name), b"same\n");
    }
    let mut shell = Shell::start("sh", &[]);
    shell.keep(&format!("cd {}", pair.source.dir.display()));
    begin(&mut pair);
    let open = File::options().append(true).open(pair.source.path("old/open")).expect("open");
    let read = |pair: &Pair, name| fs::read(pair.source.path(name)).ok();
    assert!(["gone", "text"].iter().all(|name| read(&pair, name).is_some()));
    assert_eq!(read(&pair, "link"), None);
    for change in
        ["mv old new", "chmod 600 mode", "rm gone", "ln -s mode link", "echo longer >text"]
    {
        shell.keep(change);
        resync_after_loss(&mut pair);
    }
    until("the new content in the mount", || {
        let seen = ["text", "link", "gone"].map(|name| read(&pair, name));
        seen == [Some(b"longer\n".to_vec()), Some(b"same\n".to_vec()), None]
    });
    (&open).write_all(b"more\n").and_then(|()| open.sync_all()).expect("it is still served");
    drop(open);
    until("the write under the new name", || {
        fs::read(pair.target.path("new/open")).is_ok_and(|found| found == b"same\nmore\n")
    });
    pair.assert_equal_at_the_end();
}

#[test]
fn the_mounts_on_a_file_survive_a_change_of_that_file_in_every_namespace() {
    need::root();
    let (mut pair, host) = (detecting_pair(), tempdir().expect("tempdir"));
    for name in ["here", "there", "plain"] {
        write_synced(&pair.source.path(name), b"");
    }
    write_synced(&host.path().join("hosts"), b"mounted");
    let mut bypass = Shell::start("sh", &[]);
    bypass.keep(&format!("cd {}", pair.source.dir.display()));
    begin(&mut pair);
    let mut users = [(Shell::apart(), "there"), (Shell::start("sh", &[]), "here")];
    for (shell, name) in &mut users {
        let (from, to) = (host.path().join("hosts"), pair.source.path(name));
        assert!(shell.run(&format!("mount --bind -o ro {} {}", from.display(), to.display())));
    }
    assert_eq!(fs::read(pair.source.path("plain")).expect("read"), b"");
    for (change, content) in
        [("touch here there; echo 1 >plain", "1\n"), ("echo 22 >plain", "22\n")]
    {
        bypass.keep(change);
        resync_after_loss(&mut pair);
        until("the new content", || {
            fs::read_to_string(pair.source.path("plain")).is_ok_and(|found| found == content)
        });
    }
    let are_mounted = users
        .each_mut()
        .map(|(shell, name)| shell.run(&format!("umount {}", pair.source.path(name).display())));
    assert_eq!(are_mounted, [true, true]);
}

#[test]
fn the_timestamp_reveals_unreported_writes_to_a_file_that_another_process_holds() {
    need::root();
    let mut pair = detecting_pair();
    write_synced(&pair.source.path("f"), b"old");
    // The watch treats this process as the daemon, and ignores its writes. Only the file's
    // modification time can therefore reveal the change.
    let file = File::options().read(true).write(true).open(pair.source.path("f")).expect("open");
    let mut shell = Shell::start("sh", &[]);
    shell.keep(&format!("exec 5>>{}", pair.source.path("f").display()));
    begin(&mut pair);
    (&file).write_all(b"new").expect("write");
    resync_after_loss(&mut pair);
    assert_eq!(fs::read(pair.target.path("f")).expect("there"), b"new");
}

#[test]
fn what_is_written_after_the_secondarys_directory_was_unmounted_is_quarantined() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    write_synced(&pair.source.path("f"), b"right");
    until("the file", || fs::read(pair.target.path("f")).is_ok_and(|found| found == b"right"));
    crate::fuse::unmount(&pair.target.dir).expect("unmount");
    fs::write(pair.target.path("f"), b"other").expect("nothing covers it");
    resync_after_loss(&mut pair);
    assert_eq!(fs::read(pair.target.path("f")).expect("there"), b"right");
    let folders = fs::read_dir(pair.target.path(".havre/diverged")).expect("a quarantine");
    let kept: Vec<_> = folders.flatten().flat_map(|it| fs::read(it.path().join("f"))).collect();
    assert_eq!(kept, [b"other"]);
}

#[test]
fn a_primary_whose_mount_is_made_read_only_fails() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    let flags = rustix::mount::MountFlags::BIND | rustix::mount::MountFlags::RDONLY;
    rustix::mount::mount_remount(&pair.source.dir, flags, c"").expect("remount");
    pair.source.wait(|event| {
        matches!(event, VolumeEvent::Failed { error } if error.contains("read-only")).then_some(())
    });
}

#[test]
fn a_hard_link_between_two_replicated_directories_is_named_and_never_in_sync() {
    need::root();
    let mut pair = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back);
    let others = [(); 2].map(|()| tempdir().expect("tempdir"));
    for (node, other) in [&mut pair.source, &mut pair.target].into_iter().zip(&others) {
        let config = ReplicatedConfig { dir: other.path().into(), ..ReplicatedConfig::default() };
        node.settings.rfs.directories.push(config);
    }
    write_synced(&pair.source.path("f"), b"both");
    fs::hard_link(pair.source.path("f"), others[0].path().join("g")).expect("link");
    pair.source.boot();
    pair.serve();
    pair.admit(true);
    pair.follow();
    let reason = pair.source.wait_lost();
    assert!(reason.contains("hard links between two replicated directories"), "{reason}");
    pair.target.wait(|event| format!("{event:?}").contains("hard links between").then_some(()));
    drop(pair);
}

/// Creates the source's replicated directory as the only entry of `parent`, and puts the file `f`
/// into it.
fn with_parent(pair: &mut Pair, parent: &Path) {
    pair.source.dir = parent.join("data");
    fs::create_dir_all(&pair.source.dir).expect("mkdir");
    pair.source.settings.rfs.directories[0].dir = pair.source.dir.clone();
    write_synced(&pair.source.path("f"), b"old\n");
}

#[test]
fn a_write_through_a_later_bind_mount_of_the_parent_is_compared_also_after_a_lazy_unmount() {
    need::root();
    let mut pair = detecting_pair();
    let [parent, view] = [(); 2].map(|()| tempdir().expect("tempdir"));
    with_parent(&mut pair, parent.path());
    begin(&mut pair);
    assert_eq!(fs::read(pair.source.path("f")).expect("read"), b"old\n");
    let mut shell = Shell::start("sh", &[]);
    shell.keep("true");
    rustix::mount::mount_bind(parent.path(), view.path()).expect("mount");
    shell.keep(&format!("cd {}/data && echo new >f", view.path().display()));
    resync_after_loss(&mut pair);
    assert_eq!(fs::read(pair.target.path("f")).expect("there"), b"new\n");
    // The next role must not cover the bind mount either.
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    pair.generation += 1;
    begin(&mut pair);
    assert!(!crate::fuse::mounts_at(&view.path().join("data")).is_ok_and(|it| !it.is_empty()));
    crate::fuse::unmount(view.path()).expect("unmount");
    shell.keep("echo last >f");
    resync_after_loss(&mut pair);
    assert_eq!(fs::read(pair.target.path("f")).expect("there"), b"last\n");
    until("the new content", || fs::read(pair.source.path("f")).is_ok_and(|it| it == b"last\n"));
}

#[test]
fn a_mount_that_was_unmounted_lazily_before_the_start_is_watched() {
    need::root();
    let uses = [
        ("cd VIEW/data", "echo new >f"),
        ("cd VIEW", "echo new >data/f"),
        ("exec 5>VIEW/data/f", "echo new >&5"),
    ];
    for (hold, write) in uses {
        let mut pair = detecting_pair();
        let [parent, view] = [(); 2].map(|()| tempdir().expect("tempdir"));
        with_parent(&mut pair, parent.path());
        rustix::mount::mount_bind(parent.path(), view.path()).expect("mount");
        let mut shell = Shell::start("sh", &[]);
        shell.keep(&hold.replace("VIEW", &view.path().display().to_string()));
        crate::fuse::unmount(view.path()).expect("unmount");
        begin(&mut pair);
        shell.keep(write);
        resync_after_loss(&mut pair);
        assert_eq!(fs::read(pair.target.path("f")).expect("there"), b"new\n", "{hold}");
    }
}

#[test]
fn a_write_through_a_hard_link_outside_the_directory_is_compared() {
    need::root();
    let mut pair = detecting_pair();
    let parent = tempdir().expect("tempdir");
    with_parent(&mut pair, parent.path());
    let outside = parent.path().join("outside");
    fs::hard_link(pair.source.path("f"), &outside).expect("link");
    begin(&mut pair);
    let mut shell = Shell::start("sh", &[]);
    for (name, text) in [("f", "new"), ("renamed", "last")] {
        fs::rename(pair.source.path("f"), pair.source.path(name)).expect("rename");
        // The second write comes from this process, which counts as the daemon. The daemon would
        // make such a write if the outside link were in another module.
        match name {
            "f" => shell.keep(&format!("echo {text} >{}", outside.display())),
            _ => fs::write(&outside, text).expect("write"),
        }
        resync_after_loss(&mut pair);
        assert_eq!(fs::read_to_string(pair.target.path(name)).expect("there").trim(), text);
    }
}

#[test]
fn a_later_mapping_through_a_detached_mount_or_an_outside_link_is_found() {
    need::root();
    for is_linked in [false, true] {
        let mut pair = detecting_pair();
        let [parent, view] = [(); 2].map(|()| tempdir().expect("tempdir"));
        with_parent(&mut pair, parent.path());
        let mut shell = Shell::start("sh", &[]);
        if is_linked {
            shell.keep(&format!("cd {} && ln data/f f", parent.path().display()));
        } else {
            rustix::mount::mount_bind(parent.path(), view.path()).expect("mount");
            shell.keep(&format!("cd {}/data", view.path().display()));
            crate::fuse::unmount(view.path()).expect("unmount");
        }
        begin(&mut pair);
        // A file that is open for reading and writing can be mapped at any time.
        shell.keep("exec 5<>f");
        pair.source.wait_lost();
    }
}

#[test]
fn a_change_of_the_link_count_from_outside_is_no_change_of_the_file() {
    need::root();
    let mut pair = detecting_pair();
    let parent = tempdir().expect("tempdir");
    with_parent(&mut pair, parent.path());
    let mut shell = Shell::start("sh", &[]);
    shell.keep(&format!("cd {} && >data/g && ln data/f data/g .", parent.path().display()));
    begin(&mut pair);
    shell.keep("ln f more && rm f && chmod 600 g");
    let reason = pair.source.wait_lost();
    assert!(reason.contains("data/g") && !reason.contains("data/f"), "{reason}");
}

#[test]
fn an_outside_link_is_watched_if_its_file_was_excluded_or_the_link_is_made_later() {
    need::root();
    for is_later in [false, true] {
        let mut pair = detecting_pair();
        let parent = tempdir().expect("tempdir");
        with_parent(&mut pair, parent.path());
        let mut shell = Shell::start("sh", &[]);
        shell.keep(&format!("cd {}/data", parent.path().display()));
        shell.keep(if is_later { "true" } else { "mv f f.tmp && ln f.tmp ../out && cd .." });
        begin(&mut pair);
        if is_later {
            shell.keep("ln f ../out && cd ..");
        } else {
            fs::rename(pair.source.path("f.tmp"), pair.source.path("f")).expect("rename");
        }
        resync_after_loss(&mut pair);
        shell.keep("echo new >out");
        resync_after_loss(&mut pair);
        assert_eq!(fs::read(pair.target.path("f")).expect("there"), b"new\n");
    }
}

#[test]
fn a_hard_link_between_two_modules_is_named_until_it_is_replaced() {
    need::root();
    let [mut pair, mut other] = [(); 2].map(|()| detecting_pair());
    write_synced(&pair.source.path("f"), b"both");
    fs::hard_link(pair.source.path("f"), other.source.path("g")).expect("link");
    begin(&mut pair);
    other.source.boot();
    other.serve();
    let reason = pair.source.wait_lost();
    assert!(reason.contains("/g are hard links between two modules"), "{reason}");
    fs::remove_file(other.source.path("g")).expect("unlink");
    pair.standalone();
    pair.admit(false);
    pair.follow();
    pair.in_sync();
}

/// Runs `test` with the source's directory on a separate file system. The argument `mount` is a
/// shell command. It must mount that file system at `$m`, and may use the temporary directory `$t`.
fn on_file_system(mount: &str, test: impl FnOnce(&mut Pair, &mut Shell)) {
    let (mut pair, top) = (detecting_pair(), tempdir().expect("tempdir"));
    let (mut shell, at) = (Shell::start("sh", &[]), top.path().join("m"));
    shell.keep(&format!("t={}; m=$t/m; mkdir $m && {mount}", top.path().display()));
    with_parent(&mut pair, &at);
    shell.keep("cd $m/data");
    let tested = catch_unwind(AssertUnwindSafe(|| test(&mut pair, &mut shell)));
    drop((shell, pair));
    crate::fuse::unmount(&at).expect("unmount");
    tested.unwrap_or_else(|panic| resume_unwind(panic));
}

#[test]
fn an_out_of_band_rename_is_detected_in_a_btrfs_subvolume() {
    need::root();
    need::programs(&["mkfs.btrfs"]);
    let mount = "truncate -s 512M $t/disk && mkfs.btrfs -q $t/disk >&2 && mount $t/disk $m && \
        btrfs subvolume create $m/data >&2";
    on_file_system(mount, |pair, shell| {
        begin(pair);
        shell.keep("mv f g");
        resync_after_loss(pair);
        assert!(pair.target.path("g").exists() && !pair.target.path("f").exists());
    });
}

/// Mounts an overlay, which has no file handles and therefore cannot be watched.
const OVERLAY: &str = "mkdir $t/l $t/u $t/w && \
    mount -t overlay o -o lowerdir=$t/l,upperdir=$t/u,workdir=$t/w $m";

/// Waits until the source refuses every target for a reason that contains `text`.
#[track_caller]
fn barred(pair: &mut Pair, text: &str) {
    pair.source.wait(|event| match event {
        VolumeEvent::Trouble { reason } => reason.contains(text).then_some(()),
        _ => None,
    });
}

#[test]
fn no_secondary_is_admitted_while_another_process_can_write_undetected() {
    need::root();
    let detached = |part| format!("mount --bind $m/{part} $t/v && cd $t/v && umount -l $t/v");
    let uses = [
        ("true".to_owned(), "echo new >f; cd /", "sh (pid"),
        ("ln f ../out && cd /".to_owned(), "echo new >$m/out; rm $m/out", "data/f has a hard link"),
        (detached("."), "echo new >data/f; cd /", "sh (pid"),
        (detached("data"), "echo new >f; cd /", "sh (pid"),
        (detached(".") + " && exec 5>data/f && cd /", "echo new >&5; exec 5>&-", "sh (pid"),
    ];
    for (hold, write_and_leave, reason) in uses {
        on_file_system(OVERLAY, |pair, shell| {
            shell.keep(&format!("mkdir $t/v && {hold}"));
            pair.source.boot();
            pair.serve();
            barred(pair, reason);
            shell.keep(write_and_leave);
            pair.admit(false);
            pair.follow();
            pair.in_sync();
            assert_eq!(fs::read(pair.target.path("f")).expect("there"), b"new\n", "{hold}");
        });
    }
}

#[test]
fn a_mount_in_another_namespace_ends_the_sync_where_writes_cannot_be_watched() {
    need::root();
    on_file_system(OVERLAY, |pair, shell| {
        shell.keep("cd /");
        begin(pair);
        let mut container = Shell::apart();
        container.keep(&format!("umount -l {}", pair.source.dir.display()));
        let reason = pair.source.wait_lost();
        assert!(reason.contains(&format!("sh (pid {})", container.child.id())), "{reason}");
    });
}

#[test]
fn a_write_through_a_short_lived_mount_in_another_namespace_is_compared() {
    need::root();
    let mut pair = detecting_pair();
    write_synced(&pair.source.path("f"), b"old\n");
    begin(&mut pair);
    let mut shell = Shell::start("sh", &[]);
    let mut bypass = |dir: &Path, change: &str| {
        let dir = dir.display();
        shell.keep(&format!("unshare --mount sh -c 'umount -l {dir} && cd {dir} && {change}'"));
    };
    bypass(&pair.source.dir, "mv f g");
    resync_after_loss(&mut pair);
    assert!(pair.target.path("g").exists() && !pair.target.path("f").exists());
    bypass(&pair.target.dir, "echo spoilt >g");
    resync_after_loss(&mut pair);
    assert_eq!(fs::read(pair.target.path("g")).expect("there"), b"old\n");
}

#[test]
fn a_write_through_a_short_lived_mapping_in_another_namespace_is_compared() {
    need::root();
    need::programs(&["python3"]);
    let mut pair = detecting_pair();
    write_synced(&pair.source.path("f"), b"old");
    begin(&mut pair);
    let script = "import mmap; f = open('f', 'r+b'); mmap.mmap(f.fileno(), 0)[:] = b'new'";
    let bypass = "umount -l $0 && cd $0 && exec python3 -c \"$1\"";
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", bypass]).arg(&pair.source.dir).arg(script);
    assert!(command.status().expect("it starts").success());
    resync_after_loss(&mut pair);
    assert_eq!(fs::read(pair.target.path("f")).expect("there"), b"new");
}

#[test]
fn a_change_on_one_file_system_is_not_taken_for_a_change_on_another() {
    need::root();
    need::programs(&["mkfs.ext4"]);
    // The root directories of all ext4 file systems have the same file handle.
    let mount = "for d in $m $t/n; do mkdir -p $d && truncate -s 64M $d.disk && \
        mkfs.ext4 -q $d.disk && mount $d.disk $d; done";
    on_file_system(mount, |pair, shell| {
        shell.keep("cd /");
        let whole = pair.source.dir.ancestors().nth(2).expect("$t").join("n");
        let other = tempdir().expect("tempdir");
        for (node, dir) in [(&mut pair.source, whole.as_path()), (&mut pair.target, other.path())] {
            let config = ReplicatedConfig { dir: dir.into(), ..ReplicatedConfig::default() };
            node.settings.rfs.directories.push(config);
        }
        begin(pair);
        shell.keep("touch $m/outside; unshare --mount sh -c \"umount -l $m/data; rm $m/data/f\"");
        let reason = pair.source.wait_lost();
        pair.source.ask_ok(VolumeRequest::Close { clean: true });
        pair.target.ask_ok(VolumeRequest::Close { clean: false });
        crate::fuse::unmount(&whole).expect("unmount");
        assert!(reason.contains("data/f") && !reason.contains("outside"), "{reason}");
    });
}

#[test]
fn a_loop_device_or_an_overlay_ends_the_sync_only_if_it_bypasses_the_mount() {
    need::root();
    need::programs(&["losetup"]);
    let overlay = "mount -t overlay o -o lowerdir=$PWD/l,upperdir=$PWD/u,workdir=$PWD/w $view";
    let uses = [
        ("device=$(losetup --find --show image)", "losetup --detach $device", "the loop device"),
        (overlay, "umount $view", "the overlay at"),
        (&overlay.replace("$PWD/", ""), "umount $view", "the overlay at"),
    ];
    for (attach, detach, reason) in uses {
        let (mut pair, view) = (detecting_pair(), tempdir().expect("tempdir"));
        let (mut shell, dir) = (Shell::start("sh", &[]), pair.source.dir.display().to_string());
        shell.keep(&format!("view={}", view.path().display()));
        shell.keep(&format!("cd {dir} && truncate -s 1M image && mkdir l u w"));
        shell.keep(&format!("{attach} && cd /"));
        pair.source.boot();
        pair.serve();
        barred(&mut pair, reason);
        shell.keep(&format!("{detach} && cd {dir} && {attach} && cd /"));
        pair.admit(false);
        pair.follow();
        pair.in_sync();
        shell.keep(detach);
    }
}

#[test]
fn a_node_gives_up_its_role_if_the_path_of_its_directory_leads_elsewhere() {
    need::root();
    let changes = [
        ("mv p old && mkdir -p p/data", "true"),
        ("mount -t tmpfs t p && mkdir p/data", "umount p && umount -l p/data"),
    ];
    for ((change, undo), is_source) in changes.iter().flat_map(|it| [(it, true), (it, false)]) {
        let (mut pair, top) = (detecting_pair(), tempdir().expect("tempdir"));
        let node = if is_source { &mut pair.source } else { &mut pair.target };
        node.dir = top.path().join("p/data");
        node.settings.rfs.directories[0].dir = node.dir.clone();
        fs::create_dir_all(&node.dir).expect("mkdir");
        begin(&mut pair);
        let mut shell = Shell::start("sh", &[]);
        shell.keep(&format!("(cd {} && {change})", top.path().display()));
        let node = if is_source { &mut pair.source } else { &mut pair.target };
        node.wait(|event| {
            matches!(event, VolumeEvent::Failed { error } if error.contains("moved")).then_some(())
        });
        drop(pair);
        shell.run(&format!("cd {} && {undo}", top.path().display()));
        assert_eq!(
            crate::storage::volume::system_mounts::storage_inside(top.path()),
            None,
            "{change}"
        );
    }
}

#[test]
fn only_a_mount_of_unreplicated_storage_inside_the_primarys_directory_ends_the_sync() {
    need::root();
    let (mut pair, outside) = (detecting_pair(), tempdir().expect("tempdir"));
    begin(&mut pair);
    let (mut shell, dir) = (Shell::apart(), pair.source.dir.display().to_string());
    let overlay =
        |at: &str| format!("mount -t overlay o -o lowerdir={at}/l,upperdir={at}/u,workdir={at}/w");
    let outside = outside.path().display().to_string();
    shell.keep(&format!("cd {outside} && mkdir l u w && cd {dir} && mkdir l u w a b c x.tmp"));
    shell.keep(&format!("mount --bind l a && {} b", overlay(&dir)));
    for mount in ["mount -t tmpfs t", "mount --bind x.tmp", &overlay(&outside)] {
        shell.keep(&format!("{mount} c"));
        let reason = pair.source.wait_lost();
        assert!(reason.contains(&format!("is mounted at {dir}/c in the mount")), "{reason}");
        shell.keep("umount c");
        pair.standalone();
        pair.admit(false);
        pair.follow();
        pair.in_sync();
    }
    shell.keep("umount a b && cd /");
}

#[test]
fn a_secondary_does_not_adopt_a_file_system_that_was_mounted_over_its_directory() {
    need::root();
    let mut pair = detecting_pair();
    begin(&mut pair);
    let mut shell = Shell::start("sh", &[]);
    shell.keep(&format!("mount -t tmpfs t {}", pair.target.dir.display()));
    pair.source.wait_lost();
    let settings = &pair.target.settings;
    let checked = crate::storage::volume::usable::check(settings, &settings.rfs.directories[0]);
    crate::fuse::unmount(&pair.target.dir).expect("unmount");
    assert!(checked.is_err_and(|error| error.to_string().contains("was mounted over")));
}

#[test]
fn a_write_through_a_temporary_hard_link_is_compared() {
    need::root();
    let mut pair = detecting_pair();
    let parent = tempdir().expect("tempdir");
    with_parent(&mut pair, parent.path());
    begin(&mut pair);
    let mut shell = Shell::start("sh", &[]);
    shell.keep(&format!("cd {}", parent.path().display()));
    let link = "unshare --mount sh -c 'umount -l data && ln data/f out'";
    // The last command removes the outside link, and writes only after a long pause.
    let writes = ["echo 0 >out && rm out", "exec 5<>out && rm out && sleep 1 && echo 1 >&5"];
    for (number, write) in writes.iter().enumerate() {
        shell.keep(&format!("{link} && {write}"));
        await_text(&mut pair, "f", &format!("{number}\n"));
    }
}

#[test]
fn a_write_through_a_temporary_hard_link_just_before_a_stop_is_compared() {
    need::root();
    let mut pair = detecting_pair();
    let parent = tempdir().expect("tempdir");
    with_parent(&mut pair, parent.path());
    let mut shell = Shell::start("sh", &[]);
    shell.keep(&format!("cd {}", parent.path().display()));
    begin(&mut pair);
    // While the removed link is open, the kernel reports that name, so only a walk finds the file.
    let link = "unshare --mount sh -c 'umount -l data && ln data/f out'";
    shell.keep(&format!("{link} && exec 5<>out && rm out && echo new >&5"));
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    drop(shell);
    pair.target.ask_ok(VolumeRequest::Close { clean: false });
    pair.generation += 1;
    pair.serve();
    pair.admit(false);
    pair.follow();
    pair.in_sync();
    assert_eq!(fs::read(pair.target.path("f")).expect("there"), b"new\n");
}

#[test]
fn a_short_lived_mount_is_detected_on_a_file_system_without_handles() {
    need::root();
    on_file_system(OVERLAY, |pair, shell| {
        shell.keep("cd /");
        begin(pair);
        let mut bypass = |change: &str| {
            shell.keep(&format!("unshare --mount sh -c \"umount -l $m/data; {change}\""));
        };
        fs::create_dir_all(pair.source.path("a/b")).expect("mkdir");
        fs::rename(pair.source.path("a"), pair.source.path("c")).expect("rename");
        bypass("mv $m/data/f $m/data/c/b");
        resync_after_loss(pair);
        bypass("echo new >$m/data/c/b/f");
        resync_after_loss(pair);
        assert_eq!(fs::read(pair.target.path("c/b/f")).expect("there"), b"new\n");
    });
}

#[test]
fn copies_are_verified_continuously_if_either_node_cannot_watch_its_file_system() {
    need::root();
    for is_on_secondary in [false, true] {
        on_file_system(OVERLAY, |pair, shell| {
            shell.keep("cd /");
            if is_on_secondary {
                std::mem::swap(&mut pair.source.dir, &mut pair.target.dir);
                for node in [&mut pair.source, &mut pair.target] {
                    node.settings.rfs.directories[0].dir = node.dir.clone();
                }
                write_synced(&pair.source.path("f"), b"old\n");
            }
            begin(pair);
            // No watch reports a write through a temporary hard link on this file system.
            let bypass = "umount -l $m/data; ln $m/data/f $m/out; echo new >$m/out; rm $m/out";
            shell.keep(&format!("unshare --mount sh -c \"{bypass}\""));
            pair.source.wait(|event| {
                matches!(event, VolumeEvent::Verification { differences: 1, .. }).then_some(())
            });
        });
    }
}

/// Starts a process that maps a file, and writes the first three bytes of each command that it gets
/// to the start of the mapping.
fn start_mapping(directory: &Path, name: &str) -> Shell {
    let script = "import mmap, sys\n\
        with open(sys.argv[1], 'r+b') as f: m = mmap.mmap(f.fileno(), 0)\n\
        for line in sys.stdin: m[:3] = line[:3].encode(); print(0, flush=True)";
    let mut mapper =
        Shell::start("python3", &["-c", script, &directory.join(name).to_string_lossy()]);
    mapper.keep("old");
    mapper
}

#[test]
fn no_secondary_is_admitted_while_a_mapping_exists_whose_writes_change_no_timestamp() {
    need::root();
    need::programs(&["python3"]);
    on_file_system("mount -t tmpfs t $m", |pair, shell| {
        shell.keep("cd /");
        let mut mapper = start_mapping(&pair.source.dir, "f");
        pair.source.boot();
        pair.serve();
        barred(pair, "does not report writes through a mapping");
        mapper.keep("new");
        drop(mapper);
        pair.admit(false);
        pair.follow();
        pair.in_sync();
        assert_eq!(fs::read(pair.target.path("f")).expect("there"), b"new\n");
    });
}

#[test]
fn a_write_under_an_excluded_name_of_a_replicated_file_is_compared() {
    need::root();
    need::programs(&["python3"]);
    let mut pair = detecting_pair();
    write_synced(&pair.source.path("f"), b"old\n");
    fs::hard_link(pair.source.path("f"), pair.source.path("f.tmp")).expect("link");
    let mut mapper = start_mapping(&pair.source.dir, "f.tmp");
    let mut shell = Shell::start("sh", &[]);
    shell.keep(&format!("cd {}", pair.source.dir.display()));
    write_synced(&pair.source.path("g"), b"old\n");
    begin(&mut pair);
    mapper.keep("new");
    await_text(&mut pair, "f", "new\n");
    fs::hard_link(pair.source.path("g"), pair.source.path("g.tmp")).expect("link");
    for (write, text) in [("echo 1 >g.tmp", "1\n"), ("echo 2 >g.tmp && rm g.tmp", "2\n")] {
        shell.keep(write);
        await_text(&mut pair, "g", text);
    }
}

#[test]
fn an_overlay_is_verified_continuously_even_if_it_has_file_handles() {
    need::root();
    on_file_system(&OVERLAY.replace("-o ", "-o index=on,nfs_export=on,"), |pair, shell| {
        shell.keep("cd /");
        pair.source.boot();
        pair.serve();
        named(&mut pair.source, "verifies the copies continuously");
    });
}

#[test]
fn a_hung_mount_elsewhere_does_not_stop_the_detection() {
    need::root();
    let (mut pair, top) = (detecting_pair(), tempdir().expect("tempdir"));
    write_synced(&pair.source.path("f"), b"old\n");
    begin(&mut pair);
    // The overlay's upper layer is given as a symbolic link. The test later points that link into a
    // FUSE mount that no process serves, so resolving the link hangs.
    let mut container = Shell::apart();
    container.keep(&format!("t={}; cd $t && mkdir l u w o hung", top.path().display()));
    container.keep("ln -s u up && mount -t overlay o -o lowerdir=l,upperdir=$t/up,workdir=w o");
    let device = File::options().read(true).write(true).open("/dev/fuse").expect("open");
    let options = format!("fd={},rootmode=40000,user_id=0,group_id=0", device.as_raw_fd());
    let (options, hung) = (CString::new(options).expect("text"), top.path().join("hung"));
    let flags = rustix::mount::MountFlags::empty();
    rustix::mount::mount("hung", &hung, "fuse", flags, Some(&*options)).expect("mount");
    let tested = catch_unwind(AssertUnwindSafe(|| {
        container.keep("rm up && ln -s hung/u up");
        named(&mut pair.source, "a mounted file system does not respond");
        let dir = pair.source.dir.display().to_string();
        container.keep(&format!("unshare --mount sh -c 'umount -l {dir} && echo new >{dir}/f'"));
        resync_after_loss(&mut pair);
        container.keep(&format!("mkdir {dir}/c && mount -t tmpfs t {dir}/c"));
        assert!(pair.source.wait_lost().contains("storage that is not replicated"));
    }));
    drop(device);
    crate::fuse::unmount(&hung).expect("unmount");
    tested.unwrap_or_else(|panic| resume_unwind(panic));
    assert_eq!(fs::read(pair.target.path("f")).expect("there"), b"new\n");
}
