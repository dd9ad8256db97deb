//! Tests a primary that was restored from a snapshot while both nodes were off. Its peer has newer
//! writes, and Havre must never discard these writes silently.

use havre_core::{effect::VolumeRequest, status::WaitReason};
use havre_sim::{
    fact::Fact,
    fuzz,
    plan::{ClusterSetup, Policy},
    run::{Engine, RunOptions},
    scenario::Scenario,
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

#[test]
fn the_advice_for_an_emptied_node_says_whether_the_other_copy_is_outdated() {
    for (alone, is_outdated) in [("0s", false), ("10s", true)] {
        let source = format!(
            "format = 1
            name = 'emptied'
            module.policy = 'none'
            timeline = [
              {{ at = '5s', power_cut = 'b' }},
              {{ after = '{alone}', power_cut = 'a' }},
              {{ after = '0s', disk = 'a', fault = 'empty' }},
              {{ after = '0s', power_on = 'a' }},
              {{ after = '0s', power_on = 'b' }},
              {{ after = '10s', end = true }},
            ]"
        );
        let plan = Scenario::parse("emptied", &source).expect("it is valid").plan;
        let options = RunOptions { record: true, ..RunOptions::default() };
        let told = format!("{:?}", fuzz::perform(Engine::Direct, &plan, 1, options).timeline);
        assert!(told.contains("on the other node"));
        assert_eq!(told.contains("the other node's copy is outdated"), is_outdated);
    }
}
