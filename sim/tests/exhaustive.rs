//! Runs a sample of the plans in which up to two faults hit a pair at steps of its protocol.
//! `havre-sim --kind exhaustive fuzz --seeds 1947` runs all of these plans.

use havre_sim::{
    faults::exhaustive::{count, plan},
    fuzz,
    run::{Engine, RunOptions},
};

/// Every `STRIDE`-th plan is run. The sample must contain every fault and every fault time, so the
/// stride has no common factor with either count.
const STRIDE: usize = 31;

#[test]
fn two_faults_at_steps_of_the_protocol_are_survived() {
    let options = RunOptions { stop_at_violation: true, ..RunOptions::default() };
    for number in (1..=count(2)).step_by(STRIDE) {
        let report = fuzz::perform(Engine::Direct, &plan(number), number, options);
        assert_eq!(report.violations, [], "havre-sim --kind exhaustive replay --seed {number}");
    }
}
