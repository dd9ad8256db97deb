//! Tests that a restart of the primary's daemon always ends, in a pause or in a failover.

use std::{fs::File, os::unix::fs::PermissionsExt as _};

use super::*;

/// Direct writes, cached reads of the same file, writes through a mapping, and `syncfs`.
const LOAD: &str = "fio --size=4m --time_based --runtime=1d --filename=image \
    --name=guest --rw=randwrite --bs=256k --direct=1 --ioengine=libaio --iodepth=8 --rate_iops=100 \
    --name=reader --rw=read --bs=1m --invalidate=0 --rate_iops=100 \
    --name=mapper --filename=mapped --rw=randwrite --ioengine=mmap --rate_iops=200 &
    while sync -f .; do sleep 0.02; done";
/// Starts the daemon as if a service manager restarted it at each SIGTERM.
const RESTARTING: &str = "PATH=${0%/*}:$PATH NOTIFY_SOCKET=${0%/*}/notify exec";

fn restart_under_load(rounds: usize) {
    need::programs(&["fio"]);
    let mut fixture = PairUnderLoad::start_with(|spec| {
        let data = spec.replicated.as_ref().expect("the demo replicates a directory").display();
        let start = spec.scripts.iter_mut().find(|(name, _)| name == "start_prim");
        let (_, start) = start.expect("the demo has this script");
        *start = start.replacen('\n', &format!("\n(cd {data}; {LOAD}) >/dev/null 2>&1 &\n"), 1);
    });
    let tools = fixture._directory.path().to_owned();
    let havre = format!("{RESTARTING} {} \"$@\"", program().display());
    for (name, line) in [("systemctl", "echo 1 havre.service restart"), ("restarting", &havre)] {
        fs::write(tools.join(name), format!("#!/bin/sh\n{line}\n")).expect("a file");
        fs::set_permissions(tools.join(name), fs::Permissions::from_mode(0o755)).expect("chmod");
    }
    let (begun, mut primary, mut pauses) = (Instant::now(), 0, 0);
    for round in 0..rounds {
        let (before, cluster) = (fixture.application(primary), &mut fixture.pair.cluster);
        cluster.set_program(primary, &tools.join("restarting"));
        let ended = if round % 2 == 0 {
            cluster.kill_daemon(primary)
        } else {
            cluster.stop(primary, LIMIT)
        };
        ended.and_then(|()| cluster.start(primary)).expect("the daemon restarts");
        assert!(fixture.workload.wait_for(50, LIMIT), "the application hangs in round {round}");
        let trace = fixture.pair.cluster.trace_file(primary);
        primary = fixture.pair.wait_until_whole(LIMIT).unwrap_or_else(|error| {
            panic!("{}round {round}: {error}", fs::read_to_string(trace).unwrap_or_default())
        });
        pauses += usize::from(fixture.application(primary) == before);
    }
    assert!(fixture.pair.disk(1 - primary).join("mapped").exists(), "the load has not run");
    assert!(pauses > 0, "every restart has stopped the application");
    fixture.pair.cluster.havre(primary, &["verify"]).expect("the copies are equal");
    let longest = fixture.nothing_is_lost(begun);
    eprintln!("{pauses} of {rounds} restarts were only a pause; the longest gap took {longest:?}");
}

#[test]
fn restarts_under_direct_writes_and_syncfs_end() {
    restart_under_load(4);
}

#[test]
#[ignore = "soak: 200 restarts"]
fn two_hundred_restarts_under_direct_writes_and_syncfs_end() {
    restart_under_load(200);
}

#[test]
fn the_application_fails_over_if_the_writes_of_the_killed_daemon_never_end() {
    let (mut fixture, fault) = (PairUnderLoad::start(), Instant::now());
    let folder = fixture.pair.cluster.state_dir(0).join("volume").join(MODULE);
    fixture.pair.cluster.kill_daemon(0).expect("the daemon runs");
    let lock = File::open(folder).and_then(|it| it.lock().map(|()| it)).expect("a lock");
    fixture.pair.cluster.start(0).expect("it starts again");
    fixture.pair.wait_for(1, State::Alone, LIMIT).expect("the peer takes over");
    drop(lock);
    assert_eq!(fixture.pair.wait_until_whole(LIMIT).expect("both serve"), 1);
    fixture.nothing_is_lost(fault);
}

#[test]
fn forcestop_frees_the_users_of_a_mount_whose_thread_is_blocked() {
    let (fixture, fault) = (PairUnderLoad::start(), Instant::now());
    let pair = &fixture.pair;
    let daemon = pair.cluster.daemon_pid(0).expect("it runs");
    let mut threads = fs::read_dir(format!("/proc/{daemon}/task")).expect("it runs").flatten();
    let thread =
        threads.find(|it| fs::read(it.path().join("comm")).is_ok_and(|it| it == b"havre-m1\n"));
    let thread: libc::pid_t =
        thread.and_then(|it| it.file_name().to_str()?.parse().ok()).expect("a data path");
    // SAFETY: these requests take no memory.
    let trace = |request| unsafe { libc::ptrace(request, thread, 0_usize, 0_usize) } == 0;
    need::that(trace(libc::PTRACE_SEIZE) && trace(libc::PTRACE_INTERRUPT), "ptrace");
    let user = pair.cluster.spawn(0, Command::new("mkdir").arg(fixture.replicated.join("new")));
    pair.command(0, ModuleCommand::ForceStop).expect("it is accepted");
    let ended = havre_lab::machines::output_within(user.expect("it starts"), LIMIT / 2);
    let stopped =
        pair.wait_for(0, State::Stop, LIMIT).and_then(|()| pair.wait_for(1, State::Alone, LIMIT));
    assert!(trace(libc::PTRACE_DETACH));
    assert!(!ended.expect("the mount is aborted").status.success());
    stopped.expect("the peer takes over");
    pair.command(0, ModuleCommand::Start).expect("it is stopped");
    assert_eq!(pair.wait_until_whole(LIMIT).expect("both serve"), 1);
    fixture.nothing_is_lost(fault);
}
