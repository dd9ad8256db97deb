//! Serves a directory through the replicating FUSE file system, for tests that compare the mount
//! with a plain directory.
//!
//! The FUSE server is a second instance of this test program. It must be a separate process,
//! because a process that waits for its own mount can be neither killed nor debugged.
//!
//! Any other process that waits for a hung mount cannot be killed either. The mount is therefore
//! always removed on drop, and a watchdog thread aborts the FUSE connection after a timeout.

use std::{
    collections::{BTreeMap, HashSet, VecDeque},
    fs,
    io::{self, BufRead as _, BufReader},
    os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use havre_core::{
    config::module::{DirectWrites, WriteMode},
    replication::record::{FileId, ReplicatedChange},
};
use havre_linux::{
    fuse::{
        AppliedOperation, FuseSession, Interceptor, KernelCache, MountOptions, Operation,
        PassThrough, ServedFiles, TurnOutcome, mounted_at, unmount,
    },
    storage::{
        descriptor_store::{self, DescriptorStoreClient},
        volume::fs::root_handle,
    },
};
use havre_replication::files::{
    apply::ChangeApplier, directories::ReplicatedDirectories, exclusions::ExcludedEntries,
};
use rustix::{
    event::{PollFd, PollFlags, Timespec},
    mount::MountFlags,
};

/// The name of the ignored test that [`ServedDirectory`] runs to start a helper process.
const HELPER: &str = "fs_support::helper_process";
const VARIABLE: &str = "HAVRE_TEST_HELPER";
const WATCHDOG: Duration = Duration::from_secs(300);

/// Creates a temporary directory on a real disk.
pub(crate) fn temporary() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("the build's own directory is there")
}

/// The entry point of a helper process. [`VARIABLE`] holds four lines: the role, the mode, the
/// directory and the socket. The role is `serve`, `supervise` or `holder`. The last of these runs
/// the descriptor store, which keeps a mount open while its server restarts.
#[test]
#[ignore = "not a test: started by other tests"]
fn helper_process() {
    let Ok(command) = std::env::var(VARIABLE) else {
        println!("not a test: started by other tests");
        return;
    };
    let lines: Vec<&str> = command.split('\n').collect();
    let [what, mode, directory, socket] = lines[..] else { panic!("malformed command: {command}") };
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))
        .expect("Linux has it");
    match what {
        "holder" => descriptor_store::run(Path::new(socket)).expect("the descriptor store runs"),
        "supervise" => supervise(Path::new(directory), mode, Path::new(socket)),
        _ => serve(Path::new(directory), mode, socket),
    }
}

fn serve(directory: &Path, mode: &str, socket: &str) {
    let write = if mode.ends_with("back") { WriteMode::Back } else { WriteMode::Through };
    let direct =
        if mode.contains("parallel") { DirectWrites::Parallel } else { DirectWrites::Serial };
    let cache =
        if mode.contains("inherited") { KernelCache::Inherited } else { KernelCache::WriteThrough };
    let options =
        MountOptions { direct, cache, copy_range: mode == "copy", ..MountOptions::new(0, write) };
    let client = (!socket.is_empty())
        .then(|| DescriptorStoreClient::connect(Path::new(socket)).expect("holder"));
    let held = client.as_ref().and_then(|client| client.fetch(directory).expect("fetch"));
    let mut session = match held {
        Some(held) => {
            FuseSession::resume(directory, held.parts, held.orphans, options).expect("resume")
        }
        None => FuseSession::mount(directory, options).expect("mount"),
    };
    if let Some(client) = &client {
        let parts = session.parts().expect("parts");
        session.set_keeper(Box::new(client.hold(directory, &parts).expect("hold")));
    }
    if mode.starts_with("ending") {
        end_without_answering(&mut session, &directory.with_file_name("end"));
    }
    if mode.starts_with("mirror") {
        let replica = directory.with_file_name("replica");
        run(&mut session, &mut LocalReplication::new(&replica));
    } else {
        run(&mut session, &mut PassThrough);
    }
}

/// Serves the mount until the file `command` exists. Then starts the collector, a thread that
/// flushes the kernel's write-back cache. From then on, the server replies to every request except
/// writes, so the collector blocks until the server is killed.
fn end_without_answering(session: &mut FuseSession, command: &Path) {
    struct WithholdReplies<'a>(&'a Path);
    impl Interceptor for WithholdReplies<'_> {
        fn submit(&mut self, _: &mut ServedFiles, _: Operation) {
            let _ = fs::remove_file(self.0);
        }

        fn closed(&mut self, _: FileId) {}
    }
    impl PendingWork for WithholdReplies<'_> {}

    while !command.exists() && session.turn(&mut PassThrough) != TurnOutcome::Ended {
        thread::sleep(Duration::from_millis(1));
    }
    // Rename the file, so that the next server of this mount serves normally.
    if fs::rename(command, command.with_extension("taken")).is_ok() {
        let collector = session.end_writing();
        thread::spawn(move || collector.collect());
        run(session, &mut WithholdReplies(&command.with_extension("taken")));
    }
}

/// An interceptor of file operations that has work to do between turns. A turn is one pass of the
/// FUSE session's request loop.
trait PendingWork: Interceptor {
    /// Continues the pending work. Returns whether any work is still pending.
    fn continue_work(&mut self, _: &mut ServedFiles) -> bool {
        false
    }
}

impl PendingWork for PassThrough {}

fn run(session: &mut FuseSession, interceptor: &mut impl PendingWork) {
    let second = Timespec { tv_sec: 1, tv_nsec: 0 };
    let mut settled = Instant::now();
    loop {
        let turn = session.turn(interceptor);
        let pending = interceptor.continue_work(session.files());
        match turn {
            TurnOutcome::Ended => break,
            TurnOutcome::Idle if !pending => {
                let fd = session.fd();
                let mut fds = [PollFd::new(&fd, PollFlags::IN)];
                let _ = rustix::event::poll(&mut fds, Some(&second));
            }
            _ => {}
        }
        if settled.elapsed() >= Duration::from_secs(1) {
            session.settle(interceptor);
            settled = Instant::now();
        }
    }
    session.settle(interceptor);
    while interceptor.continue_work(session.files()) {}
}

/// An interceptor that replicates without a network. It holds each operation for one turn. It then
/// applies the operation and repeats the changes in a second directory. The reply follows one turn
/// later.
struct LocalReplication {
    waiting: VecDeque<Operation>,
    applied: Vec<AppliedOperation>,
    applier: ChangeApplier,
    bound: HashSet<FileId>,
    closed: Vec<FileId>,
}

impl LocalReplication {
    fn new(replica: &Path) -> Self {
        let root = root_handle(replica).expect("the replica is there");
        Self {
            waiting: VecDeque::new(),
            applied: Vec::new(),
            applier: ChangeApplier::new(
                ReplicatedDirectories::new([(root, ExcludedEntries::default())]),
                usize::MAX,
            ),
            bound: HashSet::new(),
            closed: Vec::new(),
        }
    }

    fn bind(&mut self, files: &ServedFiles, id: FileId) {
        if self.bound.contains(&id) {
            return;
        }
        let location = files.location(id).expect("a file is bound before it loses its last name");
        self.perform(&ReplicatedChange::Open { id, location }, &[]);
        self.bound.insert(id);
    }

    #[track_caller]
    fn perform(&mut self, change: &ReplicatedChange, payload: &[u8]) {
        // Encode and decode the change, as happens when it is sent to a secondary.
        let mut bytes = Vec::new();
        change.encode(&mut bytes);
        let (change, _) = ReplicatedChange::decode(&bytes).expect("what was encoded");
        if let Err(error) = self.applier.apply(&change, payload) {
            panic!("the replica refuses {change:?}: {error}");
        }
    }
}

impl Interceptor for LocalReplication {
    fn submit(&mut self, files: &mut ServedFiles, mut operation: Operation) {
        operation.settle(files);
        self.waiting.push_back(operation);
    }

    fn closed(&mut self, id: FileId) {
        self.closed.push(id);
    }
}

impl PendingWork for LocalReplication {
    fn continue_work(&mut self, files: &mut ServedFiles) -> bool {
        for applied in std::mem::take(&mut self.applied) {
            files.reply(applied);
        }
        while let Some(operation) = self.waiting.pop_front() {
            if let Some(id) = operation.last_name_of() {
                self.bind(files, id);
            }
            let applied = files.apply(operation);
            for change in applied.changes() {
                for id in change.ids().into_iter().flatten() {
                    self.bind(files, id);
                }
                self.perform(change, applied.payload());
                if let ReplicatedChange::Create { id, .. }
                | ReplicatedChange::Temporary { id, .. } = change
                {
                    self.bound.insert(*id);
                }
            }
            self.applied.push(applied);
        }
        for id in std::mem::take(&mut self.closed) {
            if self.bound.remove(&id) {
                self.perform(&ReplicatedChange::Close { id }, &[]);
            }
        }
        !self.applied.is_empty()
    }
}

/// Restarts the FUSE server whenever it dies, as a service manager does.
///
/// The supervisor is a separate process, because a process with open files on the mount cannot
/// start the server. The new child process would inherit those files and close them. Closing a file
/// flushes its data, and the flush would wait for a server that is not running yet.
fn supervise(directory: &Path, mode: &str, socket: &Path) {
    loop {
        let mut server = helper("serve", mode, directory, Some(socket));
        fs::write(pid_file(socket), server.id().to_string()).expect("the socket's directory");
        server.wait().expect("it was started here");
        if mounted_at(directory).is_ok_and(|found| found.is_none()) {
            return;
        }
    }
}

fn pid_file(socket: &Path) -> PathBuf {
    socket.with_extension("pid")
}

fn helper(what: &str, mode: &str, directory: &Path, socket: Option<&Path>) -> Child {
    let command = [
        what,
        mode,
        directory.to_str().expect("test paths are text"),
        socket.map_or("", |path| path.to_str().expect("test paths are text")),
    ];
    Command::new(std::env::current_exe().expect("this program has a path"))
        .args(["--ignored", "--exact", HELPER, "--nocapture", "--test-threads=1"])
        .env(VARIABLE, command.join("\n"))
        .spawn()
        .expect("this program can be started")
}

/// A directory that is mounted through FUSE. It is unmounted on drop.
pub(crate) struct ServedDirectory {
    pub(crate) directory: PathBuf,
    server: Child,
    descriptor_store: Option<(Child, PathBuf)>,
    _cancel_watchdog: mpsc::Sender<()>,
}

impl ServedDirectory {
    /// Mounts and serves `directory`. `mode` is `back`, `through` or `copy`. The modes
    /// `mirror-back` and `mirror-through` also replicate all changes to the sibling directory
    /// `replica`. `inherited-back` mounts as release 0.3.0 did.
    pub(crate) fn start(directory: &Path, mode: &str) -> Self {
        Self::begin(directory, mode, None)
    }

    /// Works like [`Self::start`], but also starts a descriptor store that listens at `socket`. The
    /// mount then survives a crash of the server.
    pub(crate) fn start_held(directory: &Path, mode: &str, socket: &Path) -> Self {
        let descriptor_store = helper("holder", mode, directory, Some(socket));
        wait_for("the descriptor store", || DescriptorStoreClient::connect(socket).is_ok());
        Self::begin(directory, mode, Some((descriptor_store, socket.to_owned())))
    }

    fn begin(directory: &Path, mode: &str, descriptor_store: Option<(Child, PathBuf)>) -> Self {
        let socket = descriptor_store.as_ref().map(|(_, socket)| socket.as_path());
        let what = if socket.is_some() { "supervise" } else { "serve" };
        let server = helper(what, mode, directory, socket);
        let (cancel_watchdog, cancelled) = mpsc::channel();
        let watched = directory.to_owned();
        thread::spawn(move || {
            if cancelled.recv_timeout(WATCHDOG) == Err(mpsc::RecvTimeoutError::Timeout) {
                eprintln!("watchdog: the mount hangs, aborting it");
                abort(&watched);
            }
        });
        let served = Self {
            directory: directory.to_owned(),
            server,
            descriptor_store,
            _cancel_watchdog: cancel_watchdog,
        };
        wait_for("the mount", || mounted_at(directory).is_ok_and(|found| found.is_some()));
        served
    }

    fn server_pid(&self) -> String {
        let (_, socket) = self
            .descriptor_store
            .as_ref()
            .expect("a mount survives a crash only with a descriptor store");
        let mut number = String::new();
        wait_for("a server", || {
            // This call returns only once a server is running.
            rustix::fs::statfs(&self.directory).expect("the mount is there");
            number = fs::read_to_string(pid_file(socket)).unwrap_or_default();
            Path::new(&format!("/proc/{number}/status")).exists()
        });
        number
    }

    /// Runs `work` while strace watches the server. Strace kills the server just before it makes
    /// the system call `call` for the `nth` time. Returns whether the server got that far and was
    /// killed.
    pub(crate) fn crash_before(&self, call: &str, nth: u32, work: impl FnOnce()) -> bool {
        let server = self.server_pid();
        let mut tracer = Command::new("strace")
            .args(["-f", "-o", "/dev/null", "-p", &server])
            .arg(format!("--inject={call}:signal=KILL:when={nth}"))
            .stderr(Stdio::piped())
            .spawn()
            .expect("strace starts");
        let mut output_lines = BufReader::new(tracer.stderr.as_mut().expect("piped")).lines();
        assert!(output_lines.any(|line| line.is_ok_and(|line| line.contains("attached"))));
        work();
        tracer.kill().and_then(|()| tracer.wait()).expect("it was started here");
        self.server_pid() != server
    }

    /// Kills the server to simulate a crash, and waits until the supervisor has started a new one.
    pub(crate) fn crash(&self) {
        let (_, socket) = self
            .descriptor_store
            .as_ref()
            .expect("a mount survives a crash only with a descriptor store");
        let number = fs::read_to_string(pid_file(socket)).expect("the supervisor wrote it");
        let pid = number.parse().ok().and_then(rustix::process::Pid::from_raw).expect("a number");
        rustix::process::kill_process(pid, rustix::process::Signal::KILL).expect("it runs");
        wait_for("the next server", || {
            fs::read_to_string(pid_file(socket)).is_ok_and(|now| now != number && !now.is_empty())
        });
    }
}

impl Drop for ServedDirectory {
    fn drop(&mut self) {
        let mounted = mounted_at(&self.directory).ok().flatten();
        let _ = unmount(&self.directory);
        if let Some((_, socket)) = &self.descriptor_store
            && let Ok(client) = DescriptorStoreClient::connect(socket)
        {
            let _ = client.stop();
        }
        let deadline = Instant::now() + Duration::from_secs(2);
        while matches!(self.server.try_wait(), Ok(None)) && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(5));
        }
        if matches!(self.server.try_wait(), Ok(None))
            && let Some(mounted) = mounted
        {
            let _ = mounted.abort();
        }
        let _ = self.server.kill();
        let _ = self.server.wait();
        if let Some((descriptor_store, _)) = &mut self.descriptor_store {
            let _ = descriptor_store.kill();
            let _ = descriptor_store.wait();
        }
    }
}

fn abort(directory: &Path) {
    if let Ok(Some(mounted)) = mounted_at(directory) {
        // The FUSE control file system may not be mounted yet. If it is already mounted, this call
        // fails harmlessly.
        let at = "/sys/fs/fuse/connections";
        let _ = rustix::mount::mount("none", at, "fusectl", MountFlags::empty(), None);
        let _ = mounted.abort();
    }
}

/// Polls until `condition` holds, and panics after 120 s. `what` names the awaited event in the
/// panic message.
#[track_caller]
pub(crate) fn wait_for(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !condition() {
        assert!(Instant::now() < deadline, "{what} did not come within 120 s");
        thread::sleep(Duration::from_millis(5));
    }
}

/// Returns a description of every entry in a tree. It covers everything except inode numbers and
/// timestamps.
pub(crate) fn snapshot(top: &Path) -> BTreeMap<PathBuf, String> {
    let mut seen = BTreeMap::new();
    let mut links: BTreeMap<u64, PathBuf> = BTreeMap::new();
    let mut open = vec![top.to_owned()];
    while let Some(path) = open.pop() {
        let about = fs::symlink_metadata(&path).expect("the tree stands still");
        let name = path.strip_prefix(top).expect("found below the top").to_owned();
        let mut line = format!(
            "mode {:o} owner {}:{} links {} size {} device {:x}",
            about.permissions().mode(),
            about.uid(),
            about.gid(),
            about.nlink(),
            if about.is_dir() { 0 } else { about.size() },
            about.rdev(),
        );
        let kind = about.file_type();
        if kind.is_dir() {
            let entries = fs::read_dir(&path).expect("a directory can be read");
            open.extend(entries.map(|entry| entry.expect("an entry can be read").path()));
            open.sort();
        } else if kind.is_symlink() {
            line += &format!(" -> {:?}", fs::read_link(&path).expect("a link can be read"));
        } else if kind.is_file() {
            line += &format!(" content {}", digest(&path));
            if about.nlink() > 1 {
                // Record the file's first name, so that the hard links of both trees are compared
                // too.
                let first = links.entry(about.ino()).or_insert_with(|| name.clone());
                line += &format!(" same as {}", first.display());
            }
        } else if kind.is_fifo() || kind.is_socket() {
            line += " pipe or socket";
        }
        line += &xattrs(&path);
        seen.insert(name, line);
    }
    seen
}

fn digest(path: &Path) -> String {
    blake3::hash(&fs::read(path).expect("a file can be read")).to_hex()[..16].to_owned()
}

fn xattrs(path: &Path) -> String {
    let mut names = vec![0u8; 4096];
    let len = rustix::fs::llistxattr(path, &mut names[..]).unwrap_or(0);
    let mut shown = Vec::new();
    for name in names[..len].split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let mut value = vec![0u8; 4096];
        let len = rustix::fs::lgetxattr(path, name, &mut value[..]).unwrap_or(0);
        shown.push(format!(" {}={}", name.escape_ascii(), value[..len].escape_ascii()));
    }
    shown.sort();
    shown.concat()
}

/// Asserts that two trees are equal, and reports the first difference.
#[track_caller]
pub(crate) fn assert_same_trees(left: &Path, right: &Path) {
    let (left, right) = (snapshot(left), snapshot(right));
    for (path, line) in &left {
        assert_eq!(Some(line), right.get(path), "{}", path.display());
    }
    for path in right.keys() {
        assert!(left.contains_key(path), "only on the right: {}", path.display());
    }
}

/// Creates two empty directories, `mounted` and `plain`.
pub(crate) fn pair(top: &Path) -> io::Result<(PathBuf, PathBuf)> {
    let (mounted, plain) = (top.join("mounted"), top.join("plain"));
    fs::create_dir(&mounted)?;
    fs::create_dir(&plain)?;
    Ok((mounted, plain))
}
