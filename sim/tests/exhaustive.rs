//! Runs a sample of the plans in which up to two faults hit a pair at steps of its protocol.
//! `havre-sim --kind exhaustive fuzz --seeds 1947` runs all of these plans.

use havre_sim::{
    faults::exhaustive::{count, plan},
    fuzz,
    run::{Engine, RunOptions},
};

/// Every `STRIDE`-th plan is run. The stride has no common factor with the number of faults or with
/// the number of fault times, so the sample contains every fault and every time.
const STRIDE: usize = 31;

#[test]
fn two_faults_at_steps_of_the_protocol_are_survived() {
    let options = RunOptions { stop_at_violation: true, ..RunOptions::default() };
    for number in (1..=count(2)).step_by(STRIDE) {
        let report = fuzz::perform(Engine::Direct, &plan(number), number, options);
        assert_eq!(report.violations, [], "havre-sim --kind exhaustive replay --seed {number}");
    }
}
