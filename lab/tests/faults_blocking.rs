//! Tests that a healthy application keeps running when something else on its node blocks. The
//! faults are a frozen state disk, a hung log reader, a virus scanner, and another program's
//! attempt to bind the iSCSI port.

use std::{
    assert_matches,
    ffi::CString,
    fs::{self, File},
    io::{Read as _, Write as _},
    net::TcpListener,
    os::{
        fd::{AsRawFd as _, FromRawFd as _},
        unix::{ffi::OsStrExt as _, fs::OpenOptionsExt as _},
    },
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, mpsc::channel},
    thread,
    time::{Duration, Instant},
};

use havre_core::{effect::ModuleCommand, status::State};
use havre_lab::{
    demo::ledger_in,
    machines::{
        cluster::{Cluster, ClusterSpec, ModuleSpec},
        disks::Disks,
        pair::{LaboratoryPair, MODULE, PairSetup},
    },
};
use havre_runtime::{
    iscsi::IscsiInitiator,
    volume::{
        block::{BlockSettings, DiskAccess},
        room,
    },
};
use rustix::{
    fs::{CWD, FileType, Mode, mknodat},
    mount::{MountFlags, UnmountFlags, mount, unmount},
};

use crate::{
    fs_support::{ServedDirectory, temporary, wait_for},
    need,
    support::program,
};

const LIMIT: Duration = Duration::from_secs(60);
/// The heartbeat timeout. Each fault lasts for `FAULT`, which is longer.
const TIMEOUT: Duration = Duration::from_secs(3);
const FAULT: Duration = Duration::from_secs(6);

/// Builds a pair without starting it. Its `stop_prim` script creates the file `stopped` in
/// `directory`.
fn pair_in(directory: &Path, disks: Disks) -> LaboratoryPair {
    let touch = format!("touch {}/stopped", directory.display());
    pair_with(directory, disks, "stop_prim", &touch)
}

/// Builds a pair without starting it, and inserts `command` at the start of the script named
/// `script`.
pub(crate) fn pair_with(
    directory: &Path,
    disks: Disks,
    script: &str,
    command: &str,
) -> LaboratoryPair {
    let data = directory.join("disk/data");
    fs::create_dir_all(&data).expect("a new directory");
    let mut spec = ledger_in(&data, program());
    spec.timeout = TIMEOUT;
    for (_, text) in spec.scripts.iter_mut().filter(|(name, _)| name == script) {
        *text = text.replacen('\n', &format!("\n{command}\n"), 1);
    }
    let setup = PairSetup { disks, ..PairSetup::default() };
    LaboratoryPair::build_on(setup, directory, program(), spec).expect("root may build it")
}

/// Watches the pair for as long as a fault lasts. The first node must respond, run the application
/// and keep the virtual IP address. The second node must stay in the state `other_node`.
#[track_caller]
fn assert_keeps_serving(pair: &LaboratoryPair, other_node: State) {
    let (begun, address) = (Instant::now(), pair.holder_probe(0).expect("the machine exists"));
    while begun.elapsed() < FAULT {
        let states = [0, 1].map(|node| pair.status(node).map(|status| status.state));
        assert_matches!(states[0], Some(State::Prim | State::Alone), "{states:?}");
        assert_eq!(states[1], Some(other_node));
        assert!(address.holds(), "the address was removed");
        thread::sleep(Duration::from_millis(200));
    }
}

/// A disk of a laboratory machine that is frozen, as it would be for a snapshot. It is thawed on
/// drop.
struct FrozenDisk(PathBuf);

impl FrozenDisk {
    fn new(pair: &LaboratoryPair, mount_point: &Path) -> Self {
        let machine = pair.cluster.lab().machine(0);
        let frozen = Self(machine.seen_from_outside(mount_point).expect("the machine is on"));
        let device = |path: &Path| rustix::fs::stat(path).expect("it exists").st_dev;
        assert_ne!(device(&frozen.0), device(mount_point), "only the machine's own disk");
        assert!(frozen.fsfreeze("--freeze"));
        frozen
    }

    fn fsfreeze(&self, option: &str) -> bool {
        Command::new("fsfreeze").arg(option).arg(&self.0).status().is_ok_and(|it| it.success())
    }
}

impl Drop for FrozenDisk {
    fn drop(&mut self) {
        self.fsfreeze("--unfreeze");
    }
}

#[test]
fn a_frozen_state_disk_causes_no_failover_and_commands_still_work() {
    need::disks();
    need::programs(&["fsfreeze"]);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (disk, stopped) = (directory.path().join("disk"), directory.path().join("stopped"));
    let mut pair = pair_in(directory.path(), Disks::One);
    pair.start_all().expect("the pair starts");
    let _ = fs::remove_file(&stopped);

    let frozen = FrozenDisk::new(&pair, &disk);
    assert_keeps_serving(&pair, State::Second);
    let output = pair.cluster.havre(0, &["state"]).expect("it answers");
    assert!(output.contains("PRIM") && output.contains("verdict"), "{output}");
    assert!(!stopped.exists());
    pair.cluster.havre(0, &["swap", "-m", MODULE]).expect("it is accepted");
    wait_for("the start of stop_prim", || stopped.exists());
    pair.cluster.havre(0, &["forcestop", "-m", MODULE]).expect("it is accepted");
    drop(frozen);

    pair.wait_for(1, State::Alone, LIMIT).expect("the other node takes over");
}

#[test]
#[ignore = "soak: blocks one more output of the daemon"]
fn a_log_reader_that_hangs_stops_no_application() {
    need::root();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut pair = pair_in(directory.path(), Disks::Directories);
    let path = pair.cluster.trace_file(0);
    mknodat(CWD, &path, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).expect("a pipe");
    let mut options = File::options();
    let opened = options.read(true).write(true).custom_flags(libc::O_NONBLOCK).open(&path);
    let mut pipe = opened.expect("it opens");
    // Remove the pipe's name as soon as the daemon has opened the pipe. Otherwise the report of a
    // failed test would block when it reads the trace file.
    pair.cluster.start(0).expect("it starts");
    fs::remove_file(&path).expect("it is there");
    [1, 2].into_iter().try_for_each(|machine| pair.cluster.start(machine)).expect("they start");
    let prim = ModuleCommand::Prim { full_resync: false, force: false };
    pair.bring_to(0, State::Alone, prim).expect("a primary");
    pair.bring_to(1, State::Second, ModuleCommand::Second { full_resync: false }).expect("a pair");
    while pipe.write(b"\n").is_ok() {}

    pair.command(1, ModuleCommand::Stop).expect("it is accepted");
    pair.wait_for(1, State::Stop, LIMIT).expect("it stops");
    assert_keeps_serving(&pair, State::Stop);
    pair.cluster.stop(0, LIMIT).expect("the daemon can exit although its log is not read");
}

/// Imitates an on-access virus scanner. Every `open` in `directory` blocks until the scanner has
/// opened the same file by name and read it. An `open` by this process is allowed without a scan.
/// The scanner stops after `files` events.
fn scan_by_name(directory: &Path, files: usize) {
    let path = CString::new(directory.as_os_str().as_bytes()).expect("a path");
    let (events, flags) = (libc::FAN_OPEN_PERM | libc::FAN_EVENT_ON_CHILD, libc::FAN_MARK_ADD);
    // SAFETY: `fanotify_init` takes only integers and returns a new descriptor, which is checked
    // before use. `fanotify_mark` only reads the path, which is NUL-terminated.
    let group = unsafe {
        let group = libc::fanotify_init(libc::FAN_CLASS_CONTENT | libc::FAN_CLOEXEC, 0);
        assert!(group >= 0, "the kernel has no permission events of fanotify");
        assert_eq!(libc::fanotify_mark(group, flags, events, libc::AT_FDCWD, path.as_ptr()), 0);
        Arc::new(File::from_raw_fd(group))
    };
    thread::spawn(move || {
        // The buffer holds a `struct fanotify_event_metadata`, whose last two fields are the
        // descriptor and the PID.
        let mut event = [0; 24];
        for _ in 0..files {
            (&*group).read_exact(&mut event).expect("an event");
            let number = |at: usize| i32::from_ne_bytes(event[at..at + 4].try_into().expect("4"));
            // SAFETY: the kernel has just opened this descriptor for the reader of the event, so
            // nothing else owns it.
            let (file, pid) = (unsafe { File::from_raw_fd(number(16)) }, number(20));
            let group = Arc::clone(&group);
            thread::spawn(move || {
                if pid.cast_unsigned() != std::process::id() {
                    let name = fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()));
                    let _ = name.and_then(fs::read);
                }
                let allow = [file.as_raw_fd().to_ne_bytes(), libc::FAN_ALLOW.to_ne_bytes()];
                (&*group).write_all(&allow.concat()).expect("the answer is taken");
            });
        }
    });
}

#[test]
fn a_scanner_that_opens_files_again_by_name_does_not_deadlock_the_directory() {
    need::root();
    let directory = temporary();
    let file = directory.path().join("scanned-by-havre-test");
    fs::write(&file, "text").expect("written");
    scan_by_name(directory.path(), 1);
    let _served = ServedDirectory::start(directory.path(), "through");
    let (done, read) = channel();
    thread::spawn(move || done.send(fs::read_to_string(file).ok()));
    assert_eq!(read.recv_timeout(Duration::from_secs(20)), Ok(Some("text".to_owned())));
}

#[test]
fn the_iscsi_port_stays_bound_on_the_secondary_and_while_the_primarys_daemon_is_down() {
    need::root();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let data = directory.path().join("data");
    fs::create_dir(&data).expect("a mount point");
    let userconfig = format!(
        r#"<safe><service mode="mirror" boot="auto">
        <heart pulse="200" timeout="10000"><heartbeat name="net0"/></heart>
        <rfs type="block"><replicated dir="{}"/></rfs></service></safe>"#,
        data.display()
    );
    let spec = ClusterSpec {
        nodes: vec!["node1".into(), "node2".into()],
        networks: 1,
        own_directories: vec![data],
        modules: vec![ModuleSpec { name: MODULE.into(), userconfig, scripts: Vec::new() }],
        ..ClusterSpec::default()
    };
    let mut cluster = Cluster::build(directory.path(), program(), spec).expect("root may build it");
    for node in [0, 1] {
        cluster.start(node).expect("it starts");
        cluster.wait_for(node, MODULE, &[State::Stop], LIMIT).expect("it answers");
    }
    cluster.havre(0, &["volume", "create", "--size", "16M", "-m", MODULE]).expect("a disk");
    cluster.havre(0, &["prim", "-m", MODULE]).expect("it is accepted");
    cluster.wait_for(0, MODULE, &[State::Alone], LIMIT).expect("a primary");
    cluster.havre(1, &["second", "-m", MODULE]).expect("it is accepted");
    assert_eq!(cluster.wait_until_whole(MODULE, LIMIT).expect("a pair"), 0);
    let notes = BlockSettings::notes_of(&cluster.state_dir(0), MODULE);
    let access = DiskAccess::read(&notes).expect("readable").expect("the disk is served");

    cluster.kill_daemon(0).expect("the daemon runs");
    for node in [0, 1] {
        let taken = cluster.lab().machine(node).in_network(|| TcpListener::bind(access.portal));
        assert!(taken.is_err(), "another program got the port on node {node}");
    }
    cluster.start(0).expect("it starts again");
    assert_eq!(cluster.wait_until_whole(MODULE, LIMIT).expect("a pair"), 0);
    let login = cluster.lab().machine(0).in_network(|| IscsiInitiator::connect(&access, 0));
    login.expect("the next daemon serves on the same socket, with the same secret");
}

#[test]
fn a_file_system_without_free_inodes_is_distinguished_from_a_full_one() {
    need::root();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let place = directory.path();
    mount("tmpfs", place, "tmpfs", MountFlags::empty(), c"nr_inodes=64").expect("root may mount");
    let before = room::remedy(place);
    let made = (0..100).take_while(|name| fs::write(place.join(name.to_string()), "").is_ok());
    let (made, after) = (made.count(), room::remedy(&place.join("missing/disk.img")));
    unmount(place, UnmountFlags::DETACH).expect("it was mounted");
    assert!(made < 100 && !before.contains("inodes") && after.contains("inodes"), "{after}");
}
