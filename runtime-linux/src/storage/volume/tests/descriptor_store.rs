//! Tests that the descriptor store keeps the mounts alive when the daemon dies.

use std::{
    fs::{self, File},
    io::Write as _,
    os::fd::AsRawFd as _,
    path::PathBuf,
    time::Duration,
};

use havre_core::{
    config::module::{BarrierAcknowledgement, WriteMode},
    effect::VolumeRequest,
};
use havre_harness::need;
use tempfile::tempdir;

use super::{Pair, await_rounds, ended, pattern, until};

/// Runs `test` with the socket of a descriptor store.
pub(super) fn with_store(test: impl FnOnce(PathBuf)) {
    need::root();
    let socket_dir = tempdir().expect("tempdir");
    let socket = socket_dir.path().join("holder");
    let own = socket.clone();
    let descriptor_store = std::thread::spawn(move || crate::storage::descriptor_store::run(&own));
    let mut client = None;
    until("the descriptor store", || {
        client = crate::storage::descriptor_store::DescriptorStoreClient::connect(&socket).ok();
        client.is_some()
    });
    test(socket);
    client.expect("it is there").stop().expect("the descriptor store exits");
    descriptor_store.join().expect("no panic").expect("no error");
}

#[test]
fn an_application_sees_a_pause_when_the_sources_daemon_dies() {
    with_store(restart_beneath_an_application);
}

fn restart_beneath_an_application(socket: PathBuf) {
    let mut pair = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back);
    pair.source.settings.descriptor_store = Some(socket);
    // The test's own process is not watched, so only the scan after a restart can find its writes.
    // The file is not in the application's directory, which each resync compares anyway.
    fs::create_dir(pair.source.path("quiet")).expect("mkdir");
    let mut bypass = File::create(pair.source.path("quiet/bypass")).expect("create");
    let backing = File::open(&pair.source.dir).expect("open");
    let label = format!("/proc/self/fd/{}/.havre/label", backing.as_raw_fd());
    pair.source.boot();
    pair.serve();
    pair.admit(true);
    pair.follow();
    pair.in_sync();
    let root = pair.source.dir.clone();
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let (progress, rounds) = std::sync::mpsc::channel::<()>();
    let application = std::thread::spawn(move || {
        let mut file = File::create(root.join("log")).expect("create");
        let mut count = 0u32;
        while stopped.try_recv().is_err() {
            file.write_all(&count.to_le_bytes()).expect("write");
            file.sync_data().expect("fdatasync");
            fs::write(root.join(format!("f{}", count % 20)), pattern(3000, count as u8))
                .expect("write");
            count += 1;
            let _ = progress.send(());
        }
        file.sync_all().expect("fsync");
        count
    });
    for _ in 0..3 {
        await_rounds(&rounds, 20);
        let (handle, _) = pair.source.running.take().expect("it runs");
        handle.die();
        std::thread::sleep(Duration::from_millis(50));
        bypass.write_all(b"while no daemon ran").expect("write");
        let before = fs::read(&label).expect("a label");
        pair.source.boot();
        pair.generation += 1;
        pair.serve();
        pair.target.ask_ok(VolumeRequest::Close { clean: false });
        pair.admit(false);
        pair.follow();
        pair.in_sync();
        // An unchanged label would let a snapshot of the directory pass for the current copy.
        until("a new edition", || fs::read(&label).expect("a label") != before);
    }
    stop.send(()).expect("the application runs");
    let count = ended(application);
    let log = fs::read(pair.source.path("log")).expect("read");
    let expected: Vec<u8> = (0..count).flat_map(u32::to_le_bytes).collect();
    assert!(log == expected, "every write once, in order");
    pair.assert_equal_at_the_end();
}
