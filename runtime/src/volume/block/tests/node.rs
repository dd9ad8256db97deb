//! A test node, which is a block volume with its own folder. The tests send it roughly the commands
//! that a control loop would send.

use std::{
    net::{SocketAddr, TcpListener},
    sync::{
        LazyLock,
        atomic::{AtomicU16, Ordering},
    },
    time::Duration,
};

use havre_core::{
    config::module::BarrierAcknowledgement,
    effect::{OverwriteRight, StorageProbe, VolumeEvent, VolumeRequest},
    generation::{Generation, Origin},
    ids::NodeId,
    rng::Rng,
    status::StorageTarget,
    time::Instant,
};
use tokio::sync::mpsc::UnboundedReceiver;

use super::disk::{self, MemoryImage};
use crate::{
    iscsi::IscsiInitiator,
    volume::{
        block::{BlockSettings, BlockSystem, BlockVolume, DiskAccess, DiskImage},
        link::PeerLink,
        path::DataPath as _,
        testkit::until,
    },
};

/// The sizes of the two disks. The first size is not a multiple of a region or of a piece.
pub(super) const SIZES: [u64; 2] = [(8 << 20) + (68 << 10), 64 << 20];

pub(super) struct TestNode {
    volume: Option<(BlockVolume, UnboundedReceiver<VolumeEvent>)>,
    pub(super) settings: BlockSettings,
    _folder: tempfile::TempDir,
}

pub(super) const fn generation(number: u32) -> Generation {
    Generation { number, creator: NodeId(0), nonce: 0, origin: Origin::Standalone }
}

fn clock() -> Instant {
    static START: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
    Instant::ZERO + START.elapsed()
}

/// Returns a free address. The port is below the system's ephemeral range, so that it stays free
/// while no socket listens on it.
fn free_address() -> SocketAddr {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let first = 20_000 + (std::process::id() % 1_000) as u16 * 10;
    let next = || SocketAddr::from(([127, 0, 0, 1], first + NEXT.fetch_add(1, Ordering::Relaxed)));
    std::iter::repeat_with(next)
        .find(|address| TcpListener::bind(address).is_ok())
        .expect("the iterator is endless")
}

/// Creates two nodes. The first node has disks and serves generation 1. The second node has no
/// disks yet.
pub(super) fn pair(contract: BarrierAcknowledgement) -> [TestNode; 2] {
    let addresses = [free_address(), free_address()];
    let nodes = [0, 1].map(|node| {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let (at, system) = (
            folder.path(),
            BlockSystem { open: disk::open, clock, free_bytes: |_| None, open_folder: None },
        );
        let mut settings = BlockSettings::lone("test", &at.join("a/disk.img"), at, system);
        settings.images.push(at.join("b/disk.img"));
        settings.link = PeerLink::plain(addresses[node], addresses[1 - node]);
        settings.iscsi_port = free_address().port();
        settings.rfs.contract = contract;
        TestNode { volume: BlockVolume::start(settings.clone()).ok(), settings, _folder: folder }
    });
    for (path, size) in nodes[0].settings.images.iter().zip(SIZES) {
        DiskImage::create(disk::open, path, size).expect("an image");
    }
    nodes[0].serve(1);
    nodes
}

impl TestNode {
    pub(super) fn try_command(&self, request: VolumeRequest) -> Result<(), String> {
        let (volume, _) = self.volume.as_ref().expect("it runs");
        volume.send_command_and_wait(request).map_err(|error| error.to_string())
    }

    #[track_caller]
    pub(super) fn command(&self, request: VolumeRequest) {
        assert_eq!(self.try_command(request), Ok(()));
    }

    #[track_caller]
    pub(super) fn serve(&self, number: u32) {
        self.command(VolumeRequest::Serve { generation: generation(number), held: false });
        self.command(VolumeRequest::Admit { peer: NodeId(1), full: false });
    }

    pub(super) fn probe(&self) {
        let (volume, _) = self.volume.as_ref().expect("it runs");
        let probe = StorageProbe { target: StorageTarget::DataDisk, max_age: Duration::ZERO };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        runtime.expect("a runtime").block_on(volume.command(VolumeRequest::Probe(probe)));
    }

    pub(super) fn close(&self) {
        self.command(VolumeRequest::Close { clean: true });
    }

    pub(super) fn follow(&mut self, number: u32, quarantine_as: Option<Generation>) {
        self.close();
        while self.volume.as_mut().is_some_and(|(_, events)| events.try_recv().is_ok()) {}
        let (source, generation) = (NodeId(0), generation(number));
        self.command(VolumeRequest::Follow {
            source,
            generation,
            quarantine_as,
            full: false,
            overwrites: OverwriteRight::Always,
        });
    }

    /// Follows the source until the resync is complete, and returns the number of bytes that were
    /// copied.
    pub(super) fn catch_up(&mut self, number: u32) -> u64 {
        self.follow(number, None);
        let VolumeEvent::CaughtUp { bytes_copied, .. } = self.hear("CaughtUp") else { panic!() };
        bytes_copied
    }

    #[track_caller]
    pub(super) fn hear(&mut self, words: &str) -> VolumeEvent {
        let (_, events) = self.volume.as_mut().expect("it runs");
        let mut last = None;
        until(words, || {
            last = events.try_recv().ok().inspect(|event| println!("{event:?}"));
            format!("{last:?}").contains(words)
        });
        last.expect("the event contains the text")
    }

    /// Returns the events that have not been consumed yet.
    pub(super) fn pending_events(&mut self) -> Vec<VolumeEvent> {
        let (_, events) = self.volume.as_mut().expect("it runs");
        std::iter::from_fn(|| events.try_recv().ok()).collect()
    }

    pub(super) fn access(&self) -> DiskAccess {
        DiskAccess::read(&self.settings.notes).expect("readable").expect("it serves")
    }

    pub(super) fn initiator(&self, disk: u8) -> IscsiInitiator {
        IscsiInitiator::connect(&self.access(), disk).expect("a login")
    }

    pub(super) fn disks(&self) -> [MemoryImage; 2] {
        [0, 1].map(|disk| MemoryImage::at(&self.settings.images[disk]).expect("an image"))
    }

    pub(super) fn restart_with(&mut self, disks: usize) {
        self.volume = None;
        let images = self.settings.images[..disks].to_vec();
        self.volume = BlockVolume::start(BlockSettings { images, ..self.settings.clone() }).ok();
    }

    /// Cuts the power and restarts the node.
    pub(super) fn reboot(&mut self, rng: &mut Rng) {
        self.disks().iter().for_each(|disk| disk.state().is_off = true);
        self.volume = None;
        self.disks().iter().for_each(|disk| disk.power_on(rng));
        self.volume = BlockVolume::start(self.settings.clone()).ok();
    }
}

/// Stops both nodes and asserts that their disks are equal.
#[track_caller]
pub(super) fn assert_equal(source: &TestNode, target: &TestNode) {
    source.close();
    target.close();
    for (one, other) in source.disks().iter().zip(target.disks()) {
        assert_eq!(one.state().bytes, other.state().bytes);
        assert!(one.content() == other.content(), "the copies differ");
    }
}
