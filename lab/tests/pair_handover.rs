//! Tests the data that the next primary finds after a switchover. The data must include what the
//! application wrote while it was being stopped.
//!
//! Also tests out-of-band writers, which are processes that bypass the replication. Havre must
//! either prevent such writes, or detect them and repair the copy. The tests need root.

use std::{
    fs,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use havre_core::{
    effect::ModuleCommand,
    status::{ModuleStatus, State},
};
use havre_lab::{
    demo::spec,
    machines::pair::{LaboratoryPair, MODULE},
};

use crate::{
    need,
    support::{program, rounds},
};

const LIMIT: Duration = Duration::from_secs(60);
/// The number of bytes that the stop script writes. It is more than can be in flight to the other
/// node at one time.
const SAVED_BYTES: u64 = 30_000_000;
/// The environment variable that tells [`a_shared_mapping_is_written_to`] which file to map.
const MAPPED: &str = "HAVRE_TEST_MAPPED";

#[test]
fn what_an_application_saves_while_it_stops_is_there_when_the_other_node_starts_it() {
    need::root();
    let program = program();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut spec = spec(directory.path(), program).expect("a new directory");
    let start = "#!/bin/sh\nstat -c %s $DATA/saved > $SAFEUSERVAR/found 2>/dev/null || true\n";
    let stop = format!("#!/bin/sh\nhead -c {SAVED_BYTES} /dev/urandom > $DATA/saved\n");
    spec.scripts =
        vec![("start_prim".to_owned(), start.to_owned()), ("stop_prim".to_owned(), stop)];
    let mut pair =
        LaboratoryPair::build(directory.path(), program, spec).expect("root may build it");
    pair.start_all().expect("the pair starts");
    for _ in 0..rounds().max(2) {
        let old = pair.wait_until_whole(LIMIT).expect("both serve");
        pair.command(old, ModuleCommand::Swap).expect("the command is accepted");
        pair.wait_for(1 - old, State::Prim, LIMIT).expect("it takes over");
        let found = pair.cluster.state_dir(1 - old).join("var").join(MODULE).join("found");
        let found = fs::read_to_string(found).expect("start_prim has recorded the size");
        assert_eq!(found.trim(), SAVED_BYTES.to_string());
    }
}

/// Starts a program on a machine that is powered on, whether or not the machine's daemon runs yet.
fn start(pair: &LaboratoryPair, number: usize, program: &str, arguments: &[&str]) -> Child {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    pair.cluster.lab().machine(number).spawn(&mut command).expect("the machine is on")
}

#[track_caller]
fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < LIMIT, "{what}: not after {LIMIT:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn size(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |about| about.len())
}

/// Returns whether the status reports the program `name` as an out-of-band writer of `file`, and
/// shows the copy as not up to date.
fn reports_writer(status: &ModuleStatus, name: &str, file: &str) -> bool {
    let problem = status.problem.as_deref().unwrap_or_default();
    problem.contains(name) && problem.contains(file) && !status.up_to_date
}

#[test]
fn out_of_band_writes_are_replicated_or_detected_and_repaired() {
    need::root();
    let program = program();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut spec = spec(directory.path(), program).expect("a new directory");
    spec.scripts.clear();
    let data = spec.replicated.clone().expect("it replicates").display().to_string();
    let mut pair =
        LaboratoryPair::build(directory.path(), program, spec).expect("root may build it");
    // On each node, imitate a container that was started before the daemon. Each container keeps
    // appending to a file.
    let writes = format!("while :; do echo x >>{data}/$0; sleep 0.1; done");
    let unshare_arguments = ["--mount", "--propagation", "private", "sh", "-c", &writes];
    let mut containers = [0, 1].map(|number| {
        start(&pair, number, "unshare", &[&unshare_arguments[..], &["cron"]].concat())
    });
    pair.start_all().expect("the pair starts");
    let [here, there] = [0, 1].map(|number| pair.disk(number));
    let before = size(&there.join("cron"));
    until("what a container writes on the other node", || size(&there.join("cron")) > before + 10);

    // Imitate a service that starts at boot, before the daemon.
    pair.cluster.power_off(1).expect("it runs");
    let _ = containers[1].wait();
    pair.cluster.power_on(1).expect("it was off");
    fs::write(there.join("table"), [0; 8192]).expect("the disk of a machine");
    let service = format!("exec >>{data}/table; while :; do echo bad; sleep 0.1; done");
    let mut service = start(&pair, 1, "sh", &["-c", &service]);
    let mut mapper = Command::new(std::env::current_exe().expect("this program"));
    mapper
        .args(["--ignored", "--exact", "pair_handover::a_shared_mapping_is_written_to"])
        .stdout(Stdio::null());
    mapper.env(MAPPED, format!("{data}/table"));
    let mut mapper = pair.cluster.lab().machine(1).spawn(&mut mapper).expect("the machine is on");
    until("a service that writes", || size(&there.join("table")) > 8192);
    pair.cluster.start(1).expect("the daemon starts");
    let state = || pair.status(1).filter(|status| status.state == State::Second);
    until("a report of the service", || {
        state().is_some_and(|s| reports_writer(&s, "sh (pid", "table"))
    });
    service.kill().expect("it runs");
    service.wait().expect("killed");
    until("a report of the process with the mapping", || {
        // The mapping process is this test program, whose file name is `system-` and a hash.
        state().is_some_and(|status| reports_writer(&status, "system-", "table"))
    });
    mapper.kill().expect("it runs");
    mapper.wait().expect("killed");
    pair.wait_for(1, State::Second, LIMIT).expect("the copy is repaired");
    containers[0].kill().expect("it runs");
    containers[0].wait().expect("killed");
    let status = pair.status(1).expect("it answers");
    assert!(status.up_to_date && status.problem.is_none(), "{status:?}");
    assert!(!there.join("table").exists(), "the primary has no such file");
    until("equal copies", || size(&here.join("cron")) == size(&there.join("cron")));
}

/// This is not a test, but a helper process of the previous test. It changes a file through a
/// shared mapping, without any system call.
#[test]
#[ignore = "not a test: started by another test"]
fn a_shared_mapping_is_written_to() {
    let Some(path) = std::env::var_os(MAPPED) else { return };
    let file = fs::File::options().read(true).write(true).open(path).expect("open");
    let (protection, kind) =
        (rustix::mm::ProtFlags::READ | rustix::mm::ProtFlags::WRITE, rustix::mm::MapFlags::SHARED);
    // SAFETY: the mapping is new and the kernel chooses its address, so it overlaps no other
    // memory.
    let map = unsafe { rustix::mm::mmap(std::ptr::null_mut(), 4096, protection, kind, &file, 0) };
    let map = map.expect("a mapping").cast::<u8>();
    drop(file);
    for count in 0..=u8::MAX {
        // SAFETY: this writes the first byte of the mapping, which stays valid because the file is
        // never truncated.
        unsafe { map.write_volatile(count) };
        std::thread::sleep(Duration::from_millis(250));
    }
}
