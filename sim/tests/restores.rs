//! Tests that an interrupted restore loses nothing and leaves no application down, and that the
//! simulator finds the bugs planted in restores.

use havre_core::mutant::{self, Mutant};
use havre_sim::direct::restores::{RestoreTally, run};

#[test]
fn after_an_interrupted_restore_the_mirror_recovers_by_itself() {
    let mut tally = RestoreTally::default();
    for seed in 1..=200 {
        if let Err(finding) = run(seed, &mut tally) {
            panic!("havre-sim restores --first {seed} --seeds 1: {}", finding.violation.text);
        }
    }
    assert!(tally.mixtures > 0 && tally.resumed > 0 && tally.restored > 0, "{tally:?}");
}

#[test]
#[ignore = "soak: searches up to 3,000 seeds for each bug"]
fn each_planted_bug_in_restores_is_found() {
    let passes = |seed| run(seed, &mut RestoreTally::default()).is_ok();
    for planted in Mutant::ALL.iter().filter(|it| it.name().starts_with("Restore")) {
        // A seed counts only if it passes without the bug.
        let is_found = (1..3_000).any(|seed| {
            mutant::select(Some(*planted));
            let fails = !passes(seed);
            mutant::select(None);
            fails && passes(seed)
        });
        assert!(is_found, "{} is not found", planted.name());
    }
}
