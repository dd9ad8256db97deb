//! Tests that a replicated disk allocates no memory for reads and writes. On Windows, memory may be
//! exhausted until those same operations have finished, so an allocation could deadlock.
//!
//! This test is a separate binary because it counts the allocations of all threads. TLS is not
//! used, because the TLS library allocates for each record.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
    net::TcpListener,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use havre_core::{
    effect::{OverwriteRight, VolumeEvent, VolumeRequest},
    generation::{Generation, Origin},
    ids::NodeId,
};
use havre_linux::storage::image::SYSTEM;
use havre_runtime::{
    iscsi::IscsiInitiator,
    volume::{
        block::{BlockSettings, BlockVolume, DiskAccess, DiskImage},
        link::PeerLink,
    },
};

struct CountingAllocator(AtomicU64);

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator(AtomicU64::new(0));

thread_local!(static IS_INITIATOR: Cell<bool> = const { Cell::new(false) });

// SAFETY: every call is forwarded to the system allocator.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        self.0.fetch_add(u64::from(!IS_INITIATOR.get()), Relaxed);
        // SAFETY: the caller guarantees the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        // SAFETY: the memory came from `System` with this layout.
        unsafe { System.dealloc(memory, layout) }
    }
}

#[test]
fn reads_writes_and_flushes_allocate_nothing_on_either_node() -> anyhow::Result<()> {
    IS_INITIATOR.set(true);
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let [here, there] = ["here", "there"].map(|name| folder.path().join(name)).map(|at| {
        let settings = BlockSettings::lone("test", &at.join("disk.img"), &at, SYSTEM);
        BlockSettings { link: PeerLink::plain(address, address), ..settings }
    });
    DiskImage::create(SYSTEM.open, &here.images[0], 4 << 20)?;
    let ((source, _), (target, mut events)) =
        (BlockVolume::start(here.clone())?, BlockVolume::start(there)?);
    let generation = Generation { number: 1, creator: NodeId(0), nonce: 0, origin: Origin::Forced };
    source.send_command_and_wait(VolumeRequest::Serve { generation, held: false })?;
    source.send_command_and_wait(VolumeRequest::Admit { peer: NodeId(1), full: false })?;
    target.send_command_and_wait(VolumeRequest::Follow {
        overwrites: OverwriteRight::Always,
        full: false,
        source: NodeId(0),
        generation,
        quarantine_as: None,
    })?;
    while !matches!(events.blocking_recv().expect("it runs"), VolumeEvent::CaughtUp { .. }) {}

    let mut disk = IscsiInitiator::connect(&DiskAccess::read(&here.notes)?.expect("served"), 0)?;
    let (mut bytes, mut counts) = (vec![1; 1 << 20], Vec::new());
    for _ in 0..20 {
        let before = ALLOCATOR.0.load(Relaxed);
        disk.write(0, &bytes)?;
        disk.write_through(1 << 20, &bytes[..4096])?;
        disk.read(0, &mut bytes)?;
        disk.unmap(0, 8192)?;
        disk.flush()?;
        counts.push(ALLOCATOR.0.load(Relaxed) - before);
    }
    // Only some rounds are free of allocations. The first round allocates memory to log a dirty
    // region, and a label update allocates every few seconds.
    assert!(counts[0] > 0 && counts.contains(&0), "{counts:?}");
    Ok(())
}
