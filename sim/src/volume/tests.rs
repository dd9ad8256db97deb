//! Tests a pair of volumes against a model of the acknowledged writes. A fault may occur at any
//! step.

use std::assert_matches;

use havre_core::{
    config::module::BarrierAcknowledgement,
    effect::{Outcome, VolumeRequest},
    ids::OpId,
    machine::Out,
    mutant::{self, Mutant},
    rng::Rng,
    time::Instant,
};

use super::{SimVolume, VolumeAction, VolumeInput};
use crate::disk::{Block, DiskDone, DiskError, DiskOp};
use world::{Profile, REGIONS, VolumePair};

mod world;

/// Runs a pair through random calls and faults.
fn run_randomly(seed: u64, contract: BarrierAcknowledgement) -> VolumePair {
    let mut rng = Rng::new(seed ^ 0x5eed);
    let mut world = VolumePair::new(seed, Profile::draw(&mut rng, contract));
    if rng.chance(800_000) {
        world.run_for(3_000_000);
    }
    let pace = [200, 2_000, 20_000][rng.below(3) as usize];
    for _ in 0..60 + rng.below(120) {
        match rng.below(100) {
            0..55 => world.write(rng.below(64), rng.chance(200_000)),
            55..70 => world.barrier(),
            70..73 => world.read(rng.below(64)),
            73..81 => inject_fault(&mut world, &mut rng),
            81..83 => world.run_for(11_000_000),
            83..90 => world.run_for(rng.below(300_000)),
            _ => world.fail_over(),
        }
        world.run_for(rng.below(pace));
        if !world.violations.is_empty() {
            return world;
        }
    }
    calm(&mut world);
    world
}

/// Injects one random fault.
fn inject_fault(world: &mut VolumePair, rng: &mut Rng) {
    let power = rng.chance(600_000);
    let node = rng.below(2) as usize;
    match rng.below(5) {
        0 => world.cut_stream(),
        1 => {
            world.kill(node, power);
            world.run_for(rng.below(2_000));
            world.kill(1 - node, power);
        }
        2 => {
            if let Some(primary) = world.primary() {
                world.kill(primary, power);
                world.fail_over();
            }
        }
        _ => world.kill(node, power),
    }
}

/// Ends the faults, and checks that the pair gets in sync, has equal copies and clears its dirty
/// regions.
fn calm(world: &mut VolumePair) {
    for _ in 0..10 {
        world.run_for(1_000_000);
        world.fail_over();
    }
    world.run_for(45_000_000);
    if world.violations.is_empty() && !world.is_whole() {
        let roles = (world.primary(), world.role(0), world.role(1));
        world.violations.push(format!("the pair does not get in sync: {roles:?}"));
    }
    if world.violations.is_empty() {
        world.check_equal();
    }
    if world.violations.is_empty() && world.dirty_regions() > 0 {
        let dirty_regions = world.dirty_regions();
        world.violations.push(format!("{dirty_regions} dirty regions are left in an idle pair"));
    }
}

#[track_caller]
fn assert_clean(seeds: std::ops::Range<u64>, contract: BarrierAcknowledgement) {
    let (mut caught_up, mut failovers, mut answered) = (0, 0, 0);
    for seed in seeds {
        let world = run_randomly(seed, contract);
        assert!(world.violations.is_empty(), "seed {seed} {contract:?}: {:#?}", world.violations);
        caught_up += world.caught_up;
        failovers += world.failovers;
        answered += world.answered;
    }
    assert!(caught_up > 20 && failovers > 20 && answered > 100, "the faults hit nothing");
}

#[test]
fn no_acknowledged_write_is_lost_when_barriers_wait_for_both_disks() {
    assert_clean(0..250, BarrierAcknowledgement::Durable);
}

#[test]
fn no_acknowledged_write_is_lost_when_barriers_wait_for_receipt() {
    assert_clean(1_000..1_250, BarrierAcknowledgement::Received);
}

#[test]
fn a_resync_after_a_power_cut_copies_only_dirty_regions() {
    let mut world = VolumePair::new(7, Profile::plain(BarrierAcknowledgement::Durable));
    world.run_for(2_000_000);
    for block in 0..REGIONS * 4 {
        world.write(block, false);
    }
    world.barrier();
    world.run_for(45_000_000);
    assert!(
        world.is_whole() && world.dirty_regions() == 0,
        "dirty regions are cleared when the pair is idle"
    );
    world.write(0, true);
    world.run_for(1_000_000);
    world.kill(1, true);
    world.run_for(100);
    world.write(1, true);
    world.run_for(5_000_000);
    assert!(world.is_whole() && world.caught_up == 2);
    assert!(world.bytes_copied <= 2 * 4_096, "copied {} bytes", world.bytes_copied);
    assert_eq!(world.violations, Vec::<String>::new());
}

#[test]
fn a_stream_that_was_cut_is_resumed_without_copying() {
    let mut world = VolumePair::new(8, Profile::plain(BarrierAcknowledgement::Durable));
    world.run_for(2_000_000);
    world.cut_stream();
    world.run_for(50);
    world.write(3, true);
    world.run_for(20_000);
    assert!(!world.is_whole());
    world.run_for(2_000_000);
    assert!(world.is_whole());
    world.check_equal();
    assert_eq!(world.violations, Vec::<String>::new());
}

#[test]
fn a_resync_finishes_under_constant_writes() {
    // Each item of the resync needs a round trip of up to 80 ms, while the application keeps
    // changing every region.
    let profile =
        Profile { network_us: 40_000, ..Profile::plain(BarrierAcknowledgement::Received) };
    let mut world = VolumePair::new(11, profile);
    let mut rng = Rng::new(12);
    for _ in 0..60_000 {
        world.write(rng.below(64), false);
        world.run_for(1_000);
        if world.caught_up > 0 {
            break;
        }
    }
    assert!(world.caught_up > 0, "not within a minute: {:?}", world.role(0));
    world.run_for(20_000_000);
    assert!(world.is_whole());
    world.check_equal();
    assert_eq!(world.violations, Vec::<String>::new());
}

#[test]
fn a_volume_does_not_start_if_a_dirty_region_cannot_be_logged_again() {
    let profile = Profile::plain(BarrierAcknowledgement::Durable);
    let mut volume = SimVolume::new(profile.volume(), Rng::new(1));
    volume.distrust_cache();
    let (mut out, mut failed) = (Out::new(), false);
    let prepare = VolumeInput::Request { op: OpId(1), request: VolumeRequest::Prepare };
    volume.handle(Instant::ZERO, prepare, &mut out);
    while !out.is_empty() {
        for action in out.drain().collect::<Vec<_>>() {
            let VolumeAction::Disk { id, op } = action else {
                let VolumeAction::Completed { outcome, .. } = action else { continue };
                assert_matches!(outcome, Outcome::Failed(_));
                return;
            };
            let done = match op {
                DiskOp::Read(_) => DiskDone::Block(Block::whole(1)),
                DiskOp::Write(..) if !std::mem::replace(&mut failed, true) => {
                    DiskDone::Failed(DiskError::Io)
                }
                _ => DiskDone::Ok,
            };
            volume.handle(Instant::ZERO, VolumeInput::Disk { id, done }, &mut out);
        }
    }
    panic!("the request never completed");
}

/// The number of seeds within which each planted bug must be found.
const SEEDS_MAX: u64 = 150;

#[track_caller]
fn assert_found(bug: Mutant, contract: BarrierAcknowledgement) {
    mutant::select(Some(bug));
    let found = (0..SEEDS_MAX).find(|seed| {
        let run = std::panic::catch_unwind(|| run_randomly(*seed, contract).violations.is_empty());
        !run.unwrap_or(false)
    });
    mutant::select(None);
    assert!(found.is_some(), "{bug:?} was not found within {SEEDS_MAX} seeds");
    println!("{bug:?} found at seed {found:?}");
}

#[test]
fn a_change_applied_before_its_write_intent_is_durable_is_found() {
    assert_found(Mutant::IntentNotAwaited, BarrierAcknowledgement::Received);
}

#[test]
fn dirty_regions_cleared_early_are_found() {
    assert_found(Mutant::ClearDirtyRegionsEarly, BarrierAcknowledgement::Received);
}

#[test]
fn a_barrier_completed_before_receipt_is_found() {
    assert_found(Mutant::AckBeforeReceipt, BarrierAcknowledgement::Received);
}

#[test]
fn a_target_in_sync_before_the_final_pass_is_found() {
    assert_found(Mutant::InSyncBeforeFinalPass, BarrierAcknowledgement::Received);
}

#[test]
fn a_barrier_completed_while_the_peer_is_lost_is_found() {
    assert_found(Mutant::CompleteBarrierWhilePeerLost, BarrierAcknowledgement::Received);
}

#[test]
fn a_target_that_acknowledges_before_its_sync_is_found() {
    assert_found(Mutant::TargetAcksBeforeSync, BarrierAcknowledgement::Durable);
}

#[test]
fn a_target_that_reports_the_end_of_its_resync_too_early_is_found() {
    assert_found(Mutant::CaughtUpTooEarly, BarrierAcknowledgement::Received);
}

/// Promotes a target while many received writes are still waiting for its slow disk. Returns the
/// violations.
fn promote_with_a_backlog() -> Vec<String> {
    let profile =
        Profile { slowdown: [1, 200], ..Profile::plain(BarrierAcknowledgement::Received) };
    let mut world = VolumePair::new(9, profile);
    world.run_for(20_000_000);
    assert!(world.is_whole());
    for block in 0..20 {
        world.write(block, false);
    }
    world.run_for(8_000);
    world.barrier();
    world.run_for(4_000);
    assert_eq!(world.answered, 21, "the barrier has returned");
    world.kill(0, true);
    world.fail_over();
    world.run_for(3_000_000);
    world.violations
}

#[test]
fn a_promoted_target_first_applies_the_writes_that_it_has_received() {
    assert_eq!(promote_with_a_backlog(), Vec::<String>::new());
}

#[test]
fn a_promotion_without_drain_is_found() {
    mutant::select(Some(Mutant::PromoteWithoutDrain));
    let violations = promote_with_a_backlog();
    mutant::select(None);
    assert!(!violations.is_empty());
}

/// Returns the number of calls that a fenced source completes successfully.
fn answered_after_fence() -> u32 {
    let mut world = VolumePair::new(10, Profile::plain(BarrierAcknowledgement::Received));
    world.run_for(2_000_000);
    world.write(1, false);
    world.barrier();
    world.fence();
    let before = world.answered;
    world.write(2, true);
    world.barrier();
    world.run_for(1_000_000);
    world.answered - before
}

#[test]
fn a_fenced_source_answers_no_change_with_success() {
    assert_eq!(answered_after_fence(), 0);
}

#[test]
fn a_fence_that_is_ignored_is_found() {
    mutant::select(Some(Mutant::FenceIgnored));
    let answered = answered_after_fence();
    mutant::select(None);
    assert!(answered > 0);
}

#[test]
fn ignoring_the_dirty_regions_of_the_target_is_found() {
    assert_found(Mutant::TargetDirtyRegionsIgnored, BarrierAcknowledgement::Received);
}
