//! Measures the cost of one change on the fast path of the source (the node whose application
//! writes). On the fast path, the changed region is already recorded on disk as dirty. The source
//! sends the change to the other node and receives acknowledgements in batches.
//!
//! For comparison, the benchmark also measures an update of a `BTreeMap` with one key per dirty
//! region.
//!
//! `cargo bench -p havre-core --bench replication`

use std::{collections::BTreeMap, hint::black_box, time::Duration};

use havre_core::{
    config::module::{BarrierAcknowledgement, WriteMode},
    generation::{Generation, Origin},
    ids::{ModuleId, NodeId, OpId, Seq},
    machine::{Machine, Out},
    replication::{
        intent::{DirtyRegionId, DirtyRegionSet, Intent},
        source::{
            ApplyOutcome, PeerInput, ReplicationSource, RequestTicket, ResyncInput, SourceAction,
            SourceCommand, SourceConfig, SourceInput, SourceMode, SourceRequest, SourceRequestKind,
        },
        stream::{STREAM_PROTOCOL, StreamHello},
    },
    rng::{Rng, mix},
    time::Instant,
};

const DIRTY_REGIONS: u64 = 1_000;
const CHANGES: u64 = 2_000_000;

fn main() {
    let reference = map_update();
    println!("BTreeMap update, {DIRTY_REGIONS} keys: {reference:.0} ns");
    for (name, in_sync) in [("without target", false), ("shipped to a target", true)] {
        let cost = changes(in_sync);
        println!("change {name}: {cost:.0} ns = {:.1} x the map update", cost / reference);
    }
}

#[expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "it measures real time")]
fn measure(mut act: impl FnMut(u64)) -> f64 {
    (0..CHANGES / 10).for_each(&mut act);
    let start = std::time::Instant::now();
    (0..CHANGES).for_each(&mut act);
    start.elapsed().as_nanos() as f64 / CHANGES as f64
}

fn map_update() -> f64 {
    let mut map: BTreeMap<u64, u64> = (0..DIRTY_REGIONS).map(|key| (key, 0)).collect();
    measure(|n| {
        if let Some(value) = map.get_mut(&(mix(n) % DIRTY_REGIONS)) {
            *value = black_box(n);
        }
    })
}

fn changes(in_sync: bool) -> f64 {
    let mut out = Out::new();
    let mut source = source(in_sync, &mut out);
    let mut shipped = 0;
    let mut now = 1_000_000_000;
    let cost = measure(|n| {
        now += 1_000;
        let at = Instant::from_nanos(now);
        let ticket = RequestTicket((n % 16) as u32);
        let dirty_regions = DirtyRegionSet::one(DirtyRegionId(mix(n) % DIRTY_REGIONS));
        let change = SourceRequest {
            kind: SourceRequestKind::Change,
            bytes: 4_096,
            dirty_regions,
            commutes: true,
        };
        source.handle(at, SourceInput::Submit { ticket, change }, &mut out);
        let applied = ApplyOutcome::Changed;
        source.handle(at, SourceInput::Applied { ticket, applied }, &mut out);
        for action in out.drain() {
            if let SourceAction::Ship { seq, .. } = black_box(action) {
                shipped = seq.0;
            }
        }
        if in_sync && n % 32 == 0 {
            acknowledge(&mut source, at, shipped, &mut out);
        }
    });
    assert_eq!(shipped > 0, in_sync, "changes take the path that is measured");
    cost
}

fn acknowledge(
    source: &mut ReplicationSource,
    now: Instant,
    seq: u64,
    out: &mut Out<SourceAction>,
) {
    let (received, durable) = (Seq(seq), Seq(seq));
    source.handle(now, SourceInput::Peer(PeerInput::Ack { received, durable }), out);
    out.drain();
}

fn source(in_sync: bool, out: &mut Out<SourceAction>) -> ReplicationSource {
    let generation = Generation { number: 1, creator: NodeId(0), nonce: 1, origin: Origin::Forced };
    let config = SourceConfig {
        module: ModuleId(1),
        signature: 7,
        contract: BarrierAcknowledgement::Received,
        mode: WriteMode::Back,
        lock_timeout: Duration::from_secs(100),
        send_timeout: Duration::from_secs(30),
        resync_bytes_per_second_max: None,
        item_bytes_max: 4 << 20,
        checkpoint_period: Duration::from_secs(10),
        syncs_prove: true,
    };
    let intent = Intent::recovered((0..DIRTY_REGIONS).map(DirtyRegionId));
    let mut source = ReplicationSource::new(config, generation, intent, Rng::new(1));
    if in_sync {
        enter_sync(&mut source, generation, out);
    }
    source
}

fn enter_sync(source: &mut ReplicationSource, generation: Generation, out: &mut Out<SourceAction>) {
    let hello = StreamHello {
        protocol: STREAM_PROTOCOL,
        module: ModuleId(1),
        signature: 7,
        generation,
        resume: None,
    };
    let command = SourceCommand::Admit { full: false };
    let inputs = [
        SourceInput::Command { op: OpId(1), command },
        SourceInput::Peer(PeerInput::Connected(hello)),
        SourceInput::Peer(PeerInput::DirtyRegions { dirty_regions: Vec::new(), last: true }),
    ];
    for input in inputs {
        source.handle(Instant::from_nanos(1), input, out);
    }
    while source.mode() != SourceMode::InSync {
        let actions: Vec<SourceAction> = out.drain().collect();
        for command in actions {
            if let SourceAction::CopyItem { item } = command {
                let (bytes_compared, bytes_copied) = (1, 0);
                let done = ResyncInput::Done { item, bytes_compared, bytes_copied };
                source.handle(Instant::from_nanos(1), SourceInput::Resync(done), out);
            }
        }
    }
    out.drain();
}
