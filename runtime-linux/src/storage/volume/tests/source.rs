//! Tests a source without its thread. Each test drives the source's loop itself.

use std::{
    fs,
    sync::Arc,
    time::{Duration, Instant},
};

use havre_core::{
    config::module::{BarrierAcknowledgement, WriteMode},
    effect::VolumeEvent,
    ids::OpId,
    replication::source::SourceCommand,
};
use havre_harness::need;
use havre_replication::driver::{SourceDriver as _, TargetDriver as _};

use super::{
    super::{source::SourceDataPath, target::TargetDataPath},
    Pair, TestVolume, WAIT_LIMIT, assert_equal, generation, pattern,
};
use crate::{process::waker::Waker, storage::volume::testkit::Tree};

fn start(node: &TestVolume) -> SourceDataPath {
    let waker = Arc::new(Waker::new().expect("a descriptor"));
    let made = SourceDataPath::start(
        &node.settings,
        node.settings.open_dirty_set().expect("a log"),
        generation(1),
        None,
        &waker,
    );
    made.unwrap_or_else(|(_, error)| panic!("{error}"))
}

#[test]
fn a_stalled_target_stops_the_source_from_reading_ahead() {
    /// More than the send window, and more than the reading thread buffers.
    const KEPT_MAX: usize = 16 << 20;
    need::root();
    let pair = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back);
    fs::write(pair.source.path("big"), pattern(4 * KEPT_MAX, 3)).expect("write");
    let mut source = start(&pair.source);
    source.command(OpId(1), SourceCommand::Admit { full: true });
    let waker = Arc::new(Waker::new().expect("a descriptor"));
    let settings = &pair.target.settings;
    let table = settings.open_dirty_set().expect("a log");
    let target = TargetDataPath::start(settings, table, generation(1), None, &waker);
    let mut target = target.unwrap_or_else(|(_, error)| panic!("{error}"));
    let begun = Instant::now();
    while source.kept_bytes() < 1 << 18 {
        source.turn();
        if source.kept_bytes() < 1 << 18 {
            target.turn();
        }
        assert!(begun.elapsed() < WAIT_LIMIT, "nothing is copied");
    }
    let (mut kept, mut still) = (0, 0);
    while still < 200 {
        source.turn();
        still = if source.kept_bytes() == kept { still + 1 } else { 0 };
        kept = source.kept_bytes();
        assert!(kept < KEPT_MAX, "{kept} bytes wait for the target");
        std::thread::sleep(Duration::from_millis(1));
    }
    let caught_up = |event: &VolumeEvent| matches!(event, VolumeEvent::CaughtUp { .. });
    while !target.state().reports.events.iter().any(caught_up) {
        let active = source.turn() | target.turn();
        assert!(
            begun.elapsed() < 3 * WAIT_LIMIT,
            "the resync makes no progress: {:?}",
            source.state.reports.events
        );
        if !active {
            std::thread::sleep(Duration::from_micros(100));
        }
    }
    source.end(&pair.source.settings);
    target.end();
    assert_equal(&Tree::read(&pair.source.dir), &Tree::read(&pair.target.dir));
}

#[test]
fn an_external_unmount_is_reported_once_and_the_mount_is_no_longer_polled() {
    need::root();
    let node = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back).source;
    let mut source = start(&node);
    let polled = source.descriptors().len();
    source.turn();
    assert!(source.state.reports.events.is_empty());
    crate::fuse::unmount(&node.dir).expect("unmount");
    let begun = Instant::now();
    while source.state.reports.events.is_empty() {
        source.turn();
        assert!(begun.elapsed() < WAIT_LIMIT, "the unmount was not detected");
    }
    assert!(!source.turn(), "nothing is left to do");
    let [VolumeEvent::Failed { error }] = &source.state.reports.events[..] else {
        panic!("{:?}", source.state.reports.events)
    };
    assert!(error.contains("was unmounted"), "{error}");
    assert_eq!(source.descriptors().len(), polled - 1, "it would always be ready");
    let table = source.end(&node.settings);
    assert!(table.is_everything(), "writes to the backing directory are unknown");
}

#[test]
fn a_nested_file_system_is_reported_when_it_is_accessed() {
    need::root();
    let node = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back).source;
    let inside = node.path("inside");
    fs::create_dir(&inside).expect("mkdir");
    let flags = rustix::mount::MountFlags::empty();
    rustix::mount::mount("test", &inside, "tmpfs", flags, None).expect("mount");
    let mut source = start(&node);
    let asked = inside.clone();
    let application = std::thread::spawn(move || fs::metadata(asked).expect_err("EXDEV"));
    while !application.is_finished() {
        source.turn();
    }
    let error = application.join().expect("no panic");
    assert_eq!(error.kind(), std::io::ErrorKind::CrossesDevices);
    let events = std::mem::take(&mut source.state.reports.events);
    source.end(&node.settings);
    assert!(crate::fuse::unmount(&inside).is_err(), "a misplaced tmpfs ends with the role");
    let [VolumeEvent::Warning(text)] = &events[..] else { panic!("{events:?}") };
    assert!(text.contains(": inside is another file system"), "{text}");
}
