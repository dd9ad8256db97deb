//! Tests that membership changes keep the guarantees under faults, and that the simulator finds the
//! bugs planted in them.

use std::assert_matches;

use havre_core::mutant::{self, Mutant};
use havre_sim::{
    expect::Property,
    fact::Fact,
    faults::{ClusterKind, HealingSequence, PlanRecipe},
    fuzz::{self, ScenarioResult},
    run::{Engine, RunOptions, RunReport},
    scenario::{self, Scenario},
};

const RECIPE: PlanRecipe =
    PlanRecipe { subject: ClusterKind::Members, ending: HealingSequence::Heal };
const OPTIONS: RunOptions = RunOptions { record: true, stop_at_violation: true };

fn run(seed: u64) -> RunReport {
    fuzz::perform(Engine::Direct, &RECIPE.plan(seed), seed, OPTIONS)
}

#[test]
fn membership_changes_with_faults_keep_one_primary_and_every_write() {
    let changes = (1..=12).map(|seed| {
        let report = run(seed);
        assert_eq!(report.violations, [], "havre-sim members --first {seed} --seeds 1");
        report.timeline.iter().filter(|(_, it)| matches!(it, Fact::LayoutCommitted(..))).count()
    });
    assert!(changes.sum::<usize>() > 20);
}

#[test]
fn a_plan_with_membership_changes_survives_its_export() {
    for plan in (1..=40).map(|seed| RECIPE.plan(seed)) {
        let text = scenario::export(&plan, "", 1, &[]);
        let read = Scenario::parse("exported.toml", &text).expect("it is valid").plan;
        assert_eq!(scenario::export(&read, "", 1, &[]), text);
        assert_eq!(read.setup, plan.setup);
    }
}

#[test]
fn the_turmoil_engine_says_that_it_cannot_change_members() {
    assert!(fuzz::perform(Engine::Turmoil, &RECIPE.plan(1), 1, OPTIONS).obstacle.is_some());
}

#[test]
fn random_changes_expose_a_layout_that_is_applied_in_sync() {
    // The first seed exposes the bug. The search continues from there, so a change of the simulator
    // only makes the test slower. A seed counts only if it passes without the bug.
    assert!((218..2_218).any(|seed| {
        mutant::select(Some(Mutant::LayoutAppliedInSync));
        let fails = !run(seed).violations.is_empty();
        mutant::select(None);
        fails && run(seed).violations.is_empty()
    }));
}

/// `scenarios.rs` shows that these files pass without the bugs.
#[test]
fn scenarios_expose_the_other_planted_bugs_in_membership_changes() {
    let files = [
        (Mutant::LayoutHoldsNothing, "partition-between-two-witnesses"),
        (Mutant::LayoutAwaitsBrokenNode, "state-disk-fails-during-a-change"),
        (Mutant::LayoutOvertakesLeaver, "old-secondary-misses-the-end-of-a-move"),
        (Mutant::LayoutInstallsEarly, "new-node-waits-for-the-old-pair"),
        (Mutant::LayoutInheritsEdition, "forced-new-node-reboots"),
        (Mutant::LayoutNeedsLeaversWord, "primary-returns-to-a-forced-new-node"),
        (Mutant::LayoutKeepsOldData, "failover-after-the-vote"),
        (Mutant::LayoutTrustsSilentWitness, "new-witness-is-unreachable"),
        (Mutant::LayoutTrustsCopiedWitness, "original-of-a-copied-witness-returns"),
        (Mutant::LayoutCallsOldAddress, "node-boots-with-only-its-new-address"),
        (Mutant::LayoutTrustsPrecopy, "primary-dies-at-the-end-of-a-move"),
        (Mutant::LayoutTrustsOldRecord, "old-copy-of-the-witness-names-an-outdated-node"),
        (Mutant::LayoutPartsLate, "secondary-dies-while-witness-moves"),
        (Mutant::LayoutKeepsRetiredWitness, "partition-while-the-witness-retires"),
        (Mutant::LayoutRivalAccepted, "two-administrators"),
        (Mutant::LayoutTrustsAnyWitness, "partition-between-two-witnesses"),
    ];
    for (planted, name) in files {
        let path = format!("{}/../scenarios/members/{name}.toml", env!("CARGO_MANIFEST_DIR"));
        let file = scenario::load(path.as_ref()).expect("it is valid");
        mutant::select(Some(planted));
        let result = fuzz::run_scenario(Engine::Direct, &file, 1, file.runs);
        mutant::select(None);
        assert_matches!(result, ScenarioResult::Violated { .. }, "{planted:?}: {result:?}");
    }
    let planted = Mutant::ALL.iter().filter(|it| it.name().starts_with("Layout"));
    assert_eq!(planted.count(), files.len() + 2);
}

/// Returns whether the service is back although `victim` dies `delay_ms` after a commit.
fn survives(step: &str, module: &str, victim: &str, delay_ms: u32) -> bool {
    let outcome = if victim == "a" { "b runs" } else { "a never stopped" };
    let text = format!(
        r#"format = 1
        name = "a member dies during a change"
        timeline = [
          {{ at = "5s", members = "a", do = "{step}" }},
          {{ when = "layout", delay = "{delay_ms}ms", power_cut = "{victim}" }},
          {{ after = "3s", expect = "{outcome}, primary serves", within = "15s" }},
        ]
        module = {{ {module} }}
        nodes = {{ new_machines = 3 }}"#
    );
    let plan = Scenario::parse("death.toml", &text).expect("it is valid").plan;
    fuzz::perform(Engine::Direct, &plan, delay_ms.into(), OPTIONS).violations.is_empty()
}

#[test]
fn a_change_of_witness_or_address_survives_the_death_of_either_node_at_any_moment() {
    for (step, module) in [
        ("set-witness", "count = 2"),
        ("set-witness", "replicated = false"),
        ("set-witness", "policy = 'none'"),
        ("remove-witness", ""),
        ("set-address w", ""),
        ("set-address a", ""),
        ("set-address b", "replicated = false"),
    ] {
        for (victim, ms) in (0..600).step_by(45).flat_map(|ms| [("a", ms), ("b", ms)]) {
            assert!(survives(step, module, victim, ms), "{step} {module}: {victim} at {ms} ms");
        }
    }
    mutant::select(Some(Mutant::LayoutRetiresNoWitness));
    let is_unnoticed = (0..600).step_by(45).all(|ms| survives("set-witness", "", "a", ms));
    mutant::select(None);
    assert!(!is_unnoticed);
}

#[test]
fn the_secondary_takes_over_from_a_primary_that_cannot_store_the_layout() {
    for (step, fault) in ["set-witness", "remove-witness", "set-address b"]
        .into_iter()
        .flat_map(|step| [(step, "fails"), (step, "hangs")])
    {
        let text = format!(
            r#"format = 1
            name = "a state disk breaks during a change"
            timeline = [
              {{ at = "5s", members = "a", do = "{step}" }},
              {{ when = "layout", delay = "110ms", disk = "a", fault = "state {fault}" }},
              {{ expect = "b runs, primary serves", within = "60s" }},
            ]
            nodes = {{ new_machines = 1 }}"#
        );
        let plan = Scenario::parse("disk.toml", &text).expect("it is valid").plan;
        for seed in 1..=3 {
            let report = fuzz::perform(Engine::Direct, &plan, seed, OPTIONS);
            assert_eq!(report.violations, [], "{step}, {fault}, seed {seed}");
        }
    }
}

#[test]
fn two_holders_of_a_lease_end_their_split_brain() {
    let text = r#"format = 1
        name = "each node holds the lease of another witness"
        timeline = [
          { at = "5s", clone = "w" },
          { cut = "a+w | b+n3" },
          { expect = "a runs, b runs", within = "15s" },
          { after = "2s", heal = "all" },
          { cut = "a | n3" },
          { cut = "b | w" },
          { expect = "a runs, b idle", within = "10s" },
          { after = "0s", end = true },
        ]
        nodes = { new_machines = 1 }"#;
    let plan = Scenario::parse("split.toml", text).expect("it is valid").plan;
    let options = RunOptions { stop_at_violation: false, ..OPTIONS };
    let found = fuzz::perform(Engine::Direct, &plan, 1, options).violations;
    assert!(
        !found.is_empty() && found.iter().all(|it| it.property != Property::Expected),
        "{found:?}"
    );
}
