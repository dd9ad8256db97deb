//! Tests a primary that was restored from a snapshot while both nodes were off. Its peer has newer
//! writes, and Havre must never discard these writes silently.

use havre_core::{effect::VolumeRequest, status::WaitReason};
use havre_sim::{
    fact::Fact,
    plan::{ClusterSetup, Policy},
};

use crate::cluster::{A, B, TestCluster, mirror};

/// Returns a pair whose nodes are both off. The disks of `a`, the last primary, have been reverted
/// to a snapshot from 20 s earlier.
fn reverted() -> TestCluster {
    let mut w = TestCluster::pair(ClusterSetup { product_limits: true, ..mirror(Policy::None) });
    w.play("load = 'on'");
    w.run_ms(1_000);
    w.play("disk = 'a', fault = 'snapshot'");
    w.run_ms(20_000);
    w.play("load = 'off'");
    w.play("power_cut = 'a'");
    w.play("power_cut = 'b'");
    w.play("disk = 'a', fault = 'revert'");
    w
}

fn command(w: &mut TestCluster, node: &str, command: &str) {
    w.play(&format!("order = '{node}', do = '{command}'"));
    w.run_ms(3_000);
}

#[test]
fn forcing_the_restored_node_quarantines_the_copy_of_its_peer() {
    let mut w = reverted();
    w.play("power_on = 'a'");
    w.play("power_on = 'b'");
    w.run_ms(5_000);
    let (since, given_up) = (w.mark(), w.status(B).lineage.current);
    command(&mut w, "a", "stop");
    command(&mut w, "a", "prim force");
    let kept = w.timeline()[since..].iter().find_map(|(_, fact)| match fact {
        Fact::VolumeCommanded(B, VolumeRequest::Follow { quarantine_as, .. }) => {
            Some(*quarantine_as)
        }
        _ => None,
    });
    assert_eq!(kept, Some(given_up), "{}", w.story());
}

#[test]
fn a_restored_node_that_has_served_alone_causes_a_split_brain() {
    let mut w = reverted();
    w.play("power_on = 'a'");
    w.run_ms(5_000);
    for given in ["stop", "prim", "stop"] {
        command(&mut w, "a", given);
    }
    w.play("power_on = 'b'");
    w.run_ms(5_000);
    command(&mut w, "a", "start");
    assert!(w.status(A).wait.is_some(), "{}", w.story());
    assert_eq!(w.status(B).wait, Some(WaitReason::Diverged), "{}", w.story());
}
