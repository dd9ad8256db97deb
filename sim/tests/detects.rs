//! Tests the simulator itself, by checking that it finds bugs that were planted on purpose
//! (mutants).
//!
//! Each planted bug causes a violation with one known seed or scenario, which passes without the
//! bug. To measure how many seeds it takes to find each bug from scratch, run `cargo test --profile
//! dist -p havre-sim --test main detects:: -- --ignored --nocapture`. This takes some minutes. Set
//! `HAVRE_MUTANT=NAME` to search for only one bug.

use std::{assert_matches, path::Path};

use havre_core::mutant::{self, Mutant};
use havre_sim::{
    expect::Property,
    faults::{ClusterKind, PlanRecipe},
    fuzz::{self, ScenarioResult, run_scenario},
    run::{Engine, RunOptions, RunReport},
    scenario::Scenario,
};

/// The first seed of the search for planted bugs.
const FIRST: u64 = 1_000;
/// The number of seeds within which every planted bug must be found.
const SEEDS: u64 = 600;

/// For each bug, the seed of a short run that exposes it. When the plans or the state machines
/// change, search for new seeds with the command above.
pub(crate) const KNOWN: [(Mutant, u64); 28] = [
    (Mutant::LeaseOutlivesPromise, 1_003),
    (Mutant::NoBootHold, 1_173),
    (Mutant::WitnessGrantsBeforeDurable, 1_215),
    (Mutant::WitnessForgetsLeases, 1_040),
    (Mutant::StandaloneBeforeCommit, 1_035),
    (Mutant::OutdatedMayPromote, 1_518),
    (Mutant::ConsentBeforeDurable, 1_518),
    (Mutant::MemoryCountsAsDisk, 1_009),
    (Mutant::LabelIgnored, 1_170),
    (Mutant::ConsistentTooEarly, 1_050),
    (Mutant::FenceKeepsAddress, 1_028),
    (Mutant::BackingCountsFromHearing, 1_042),
    (Mutant::HealNotAnnounced, 1_003),
    (Mutant::IntentNotAwaited, 1_070),
    (Mutant::ClearDirtyRegionsEarly, 1_002),
    (Mutant::AckBeforeReceipt, 1_003),
    (Mutant::InSyncBeforeFinalPass, 1_000),
    (Mutant::FenceIgnored, 1_079),
    (Mutant::CaughtUpTooEarly, 1_008),
    (Mutant::PromoteWithoutDrain, 1_495),
    (Mutant::TargetDirtyRegionsIgnored, 1_010),
    (Mutant::VerdictTrustsInconsistentCopy, 1_001),
    (Mutant::FarmTakesBeforeRelease, 1_000),
    (Mutant::FarmForgetsHolders, 1_000),
    (Mutant::FarmNeverExpires, 1_000),
    (Mutant::FarmStopsBeforeClosing, 1_035),
    (Mutant::FarmCountsAnyConfiguration, 1_012),
    (Mutant::FarmForgetsReturned, 1_000),
];

/// The bugs that random plans do not expose. They appear only if the module has checkers, or if a
/// particular fault persists. Each bug is listed with a scenario that exposes it.
const BY_SCENARIO: [(Mutant, &str); 47] = [
    (Mutant::OutdatedSettingsBlock, "unattended/mirror-without-data-has-other-settings"),
    (Mutant::BootOverrulesChoice, "quorum/none-keeps-writes-after-a-choice"),
    (Mutant::OutdatedSettingsBlock, "unattended/equal-copies-have-other-settings"),
    (Mutant::BootOverrulesChoice, "quorum/none-keeps-a-chosen-copy"),
    (Mutant::RivalWritesForgotten, "quorum/none-keeps-a-chosen-copy"),
    (
        Mutant::WitnessKeepsIdentity,
        "members/a-survivor-tells-the-witness-from-a-copy-of-its-memory",
    ),
    (Mutant::NeverRejoins, "unattended/switchover-stays-in-sync"),
    (Mutant::ResyncUndoesConsent, "regressions/resync-after-a-consent"),
    (Mutant::NeverRetries, "unattended/start-fails-on-both-nodes"),
    (Mutant::RoleNotLent, "unattended/new-primary-dies-before-it-writes"),
    (Mutant::IdleStaysNotFlushed, "unattended/power-cut-while-idle"),
    (Mutant::OutdatedSettingsBlock, "unattended/outdated-node-has-other-settings"),
    (Mutant::IdlePrimaryOutdates, "unattended/primary-dies-while-the-secondary-reboots"),
    (Mutant::FailoverOutdatesAtOnce, "unattended/failover-never-starts"),
    (Mutant::LastManStops, "unattended/last-man-keeps-running"),
    (Mutant::ClientNetworkIgnored, "unattended/card-of-the-primary-hangs"),
    (Mutant::ClientPathsIgnored, "unattended/firewall-of-the-primary-blocks-clients"),
    (Mutant::HeldNodeKeepsData, "unattended/held-node-passes-its-data-on"),
    (Mutant::WitnessIgnoresHistory, "unattended/witness-misses-a-resync"),
    (Mutant::LastManOutlastsResync, "unattended/last-man-needs-the-lease-again"),
    (Mutant::LoanCountsAsConsent, "unattended/lent-role-acknowledges-nothing"),
    (Mutant::CompleteBarrierWhilePeerLost, "quorum/commits-wait-for-the-witness"),
    (Mutant::TargetAcksBeforeSync, "replication/both-lose-power-after-a-commit"),
    (Mutant::PromoteBeforeSettled, "sick/power-cut-in-a-slow-takeover"),
    (Mutant::FlushedTargetAcksEarly, "unattended/power-cut-at-the-first-commit"),
    (Mutant::NewestRunWins, "clones/clone-of-the-primary"),
    (Mutant::LoopForever, "checkers/t-chk-01a-process-restart"),
    (Mutant::CountNotAwaited, "checkers/count-is-awaited"),
    (Mutant::WakesTooEarly, "checkers/held-until-reported"),
    (Mutant::SharedIgnored, "checkers/t-chk-03b-shared-target"),
    (Mutant::VerdictIgnoresWitness, "quorum/verdict-without-witness"),
    (Mutant::VerdictIgnoresStorage, "sick/disk-of-primary-hangs"),
    (Mutant::HangNotNoticed, "sick/disk-of-primary-hangs"),
    (Mutant::OutdatesWithoutProof, "sick/disk-of-primary-fails"),
    (Mutant::WaitsForSickSecondary, "sick/replication-network-down"),
    (Mutant::NoFailback, "sick/failed-start-resynchronises-the-peer"),
    (Mutant::GenerationBegunEarly, "sick/disk-fails-during-the-start"),
    (Mutant::BarrierBeforeGeneration, "sick/disk-fails-after-a-commit-during-the-start"),
    (Mutant::SourceDirtyRegionsForgotten, "sick/both-lose-power-after-a-young-snapshot"),
    (Mutant::RecentDirtyRegionsCleared, "regressions/0020-checkpoint-after-a-snapshot"),
    (Mutant::FullDiskNotNoticed, "sick/disk-of-an-idle-secondary-is-full"),
    (Mutant::ResumesUnfinishedScripts, "regressions/0023-daemon-killed-during-the-scripts"),
    (Mutant::ResumeWaitsForDataPath, "regressions/resume-whose-data-path-hangs"),
    (Mutant::TakesOverUnrecorded, "regressions/0024-primary-dies-before-it-records-the-resync"),
    (Mutant::ReconnectsOnOldHeartbeat, "regressions/0025-stream-breaks-before-the-next-heartbeat"),
    (Mutant::FailedStopForgotten, "sick/failed-stop-is-repeated"),
    (Mutant::SnapshotNotNoticed, "sick/secondary-restored-from-a-snapshot"),
];

/// Returns the kind of plans that can expose a bug.
pub(crate) fn recipe(mutant: Mutant) -> PlanRecipe {
    let farm = mutant.name().starts_with("Farm");
    let subject = if farm { ClusterKind::Farm } else { ClusterKind::Mirror };
    PlanRecipe { subject, ..PlanRecipe::default() }
}

/// Returns the planted bugs that random plans expose.
fn by_seed() -> impl Iterator<Item = &'static Mutant> {
    // The bugs in directory replication are tested in `files.rs`, those in membership changes
    // in `layouts.rs`, and those in restores in `restores.rs`.
    let is_elsewhere = |name: &str| {
        ["File", "Frozen", "Layout", "Precopy", "Restore"].iter().any(|it| name.starts_with(it))
    };
    Mutant::ALL.iter().filter(move |mutant| !by_scenario(mutant) && !is_elsewhere(mutant.name()))
}

fn run(recipe: PlanRecipe, mutant: Option<Mutant>, seed: u64) -> RunReport {
    mutant::select(mutant);
    let options = RunOptions { stop_at_violation: true, ..RunOptions::default() };
    let report = fuzz::perform(Engine::Direct, &recipe.plan(seed), seed, options);
    mutant::select(None);
    report
}

/// Returns whether this seed fails with the bug and passes without it.
fn exposes(mutant: Mutant, seed: u64) -> bool {
    let recipe = recipe(mutant);
    !run(recipe, Some(mutant), seed).violations.is_empty()
        && run(recipe, None, seed).violations.is_empty()
}

fn by_scenario(mutant: &Mutant) -> bool {
    BY_SCENARIO.iter().any(|(known, _)| known == mutant)
}

fn load_scenario(name: &str) -> (Engine, Scenario) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios");
    let path = folder.join(name).with_extension("toml");
    let source = std::fs::read_to_string(&path).expect("a scenario is readable");
    let scenario = Scenario::parse(name, &source).unwrap_or_else(|error| panic!("{error}"));
    let engine = if name.starts_with("clones/") { Engine::Turmoil } else { Engine::Direct };
    (engine, scenario)
}

#[test]
#[ignore = "soak: an ordinary test runs only the seed that exposes each bug"]
fn the_scenarios_of_planted_bugs_pass_every_run_without_them() {
    for (_, name) in BY_SCENARIO {
        let (engine, scenario) = load_scenario(name);
        let clean = run_scenario(engine, &scenario, 1, scenario.runs);
        assert_matches!(clean, ScenarioResult::Passed, "{name} without a bug: {clean:?}");
    }
}

#[test]
fn some_planted_bugs_are_found_by_their_scenarios() {
    let mut missed = Vec::new();
    for (mutant, name) in BY_SCENARIO {
        let (engine, scenario) = load_scenario(name);
        mutant::select(Some(mutant));
        let verdict = run_scenario(engine, &scenario, 1, scenario.runs);
        mutant::select(None);
        let ScenarioResult::Violated { seed, .. } = verdict else {
            missed.push((mutant, name, verdict));
            continue;
        };
        let report = fuzz::perform(engine, &scenario.plan, seed, RunOptions::default());
        let clean = fuzz::judge(&scenario.plan, [report]);
        assert!(
            !matches!(clean, ScenarioResult::Violated { .. }),
            "{name} without a bug: {clean:?}"
        );
    }
    assert!(missed.is_empty(), "not found: {missed:?}");
}

#[test]
#[ignore = "takes long if a change has given the seeds other plans"]
fn random_plans_find_the_planted_bugs_that_only_leave_the_application_down() {
    /// Some of these bugs need a long idle time without any other fault.
    const SEEDS: u64 = 5_000;
    let recipe = PlanRecipe { subject: ClusterKind::Unattended, ..PlanRecipe::default() };
    let mut missed = Vec::new();
    // The seed that last found a bug is tried first, because the whole search is slow.
    for (mutant, known) in [
        (Mutant::NeverRetries, 1),
        (Mutant::HeldNodeKeepsData, 326),
        (Mutant::RoleNotLent, 26),
        (Mutant::LayoutPartsLate, 64),
        (Mutant::LayoutAwaitsBrokenNode, 40),
        (Mutant::LayoutTrustsSilentWitness, 296),
        (Mutant::LayoutRetiresNoWitness, 496),
        (Mutant::IdlePrimaryOutdates, 211),
        (Mutant::FailoverOutdatesAtOnce, 148),
        (Mutant::OutdatedSettingsBlock, 859),
        (Mutant::IdleStaysNotFlushed, 686),
        (Mutant::ClientNetworkIgnored, 186),
        (Mutant::ClientPathsIgnored, 3_367),
        (Mutant::WitnessIgnoresHistory, 67),
        (Mutant::LastManStops, 27),
        (Mutant::NeverRejoins, 532),
    ] {
        let stays_down =
            |bug, seed| run(recipe, bug, seed).violated().contains(&Property::ComesBack);
        let mut seeds = std::iter::once(known).chain(1..=SEEDS);
        match seeds.find(|seed| stays_down(Some(mutant), *seed) && !stays_down(None, *seed)) {
            Some(seed) => println!("{}: seed {seed}", mutant.name()),
            None => missed.push(mutant),
        }
    }
    assert!(missed.is_empty(), "not found within {SEEDS} seeds: {missed:?}");
}

/// These seeds have a full state disk, a peer that boots beside a last man standing, a primary that
/// has parted, a dead replication network, the first commit after a failover, a silent death
/// beside a secondary that has left a failing application, a missing process whose probe stops, a
/// short cut while the former primary rejoins, and a farm's leader on the wrong side of an uplink.
#[test]
fn the_application_comes_back_after_rare_sequences_of_faults() {
    let recipe = PlanRecipe { subject: ClusterKind::Unattended, ..PlanRecipe::default() };
    for seed in [1_761, 4_226, 5_931, 31_184, 10_525, 14_581, 22_953, 697, 26_535, 3_540, 8_295] {
        assert_eq!(run(recipe, None, seed).violations, [], "seed {seed}");
    }
}

/// With these seeds, a new PRIM's report to the witness is lost. The pair is then in sync, but the
/// cluster must not call it "protected".
#[test]
fn a_verdict_waits_for_the_record_of_the_witness() {
    for seed in [1_027, 1_029] {
        assert_eq!(run(PlanRecipe::default(), None, seed).violations, []);
    }
}

#[test]
fn each_known_seed_fails_with_its_planted_bug_and_passes_without_it() {
    let mut missed = Vec::new();
    for mutant in by_seed() {
        let known = KNOWN.iter().find(|(known, _)| known == mutant);
        let (_, seed) = known.unwrap_or_else(|| panic!("no seed shows {}", mutant.name()));
        if !exposes(*mutant, *seed) {
            missed.push((mutant.name(), *seed));
        }
    }
    assert!(missed.is_empty(), "not shown: {missed:?}");
}

#[test]
#[ignore = "takes minutes in a release build"]
fn planted_bugs_of_a_pair_are_found_within_the_seed_limit() {
    search_for_planted_bugs(ClusterKind::Mirror);
}

#[test]
#[ignore = "takes minutes in a release build"]
fn planted_bugs_of_a_farm_are_found_within_the_seed_limit() {
    search_for_planted_bugs(ClusterKind::Farm);
}

/// Searches for every planted bug from scratch, and prints a seed for each bug.
#[track_caller]
fn search_for_planted_bugs(subject: ClusterKind) {
    let mut missed = Vec::new();
    let only_mutant = std::env::var("HAVRE_MUTANT").ok();
    let wanted = |mutant: &&Mutant| {
        recipe(**mutant).subject == subject
            && only_mutant.as_ref().is_none_or(|name| *name == mutant.name())
    };
    for mutant in by_seed().filter(wanted) {
        let mut found = (FIRST..FIRST + SEEDS).filter(|seed| exposes(*mutant, *seed));
        let Some(first) = found.next() else {
            println!("{}: not within {SEEDS} seeds", mutant.name());
            missed.push(mutant.name());
            continue;
        };
        // Among the first few seeds that expose the bug, choose the seed with the shortest run.
        let recipe = recipe(*mutant);
        let events = |bug, seed: &u64| run(recipe, bug, *seed).events;
        let cost = |seed: &u64| events(Some(*mutant), seed) + events(None, seed);
        let short = found.take(4).chain([first]).min_by_key(cost).unwrap_or(first);
        println!("{}: {} seeds; short: {short}", mutant.name(), first - FIRST + 1);
    }
    assert!(missed.is_empty(), "not found within {SEEDS} seeds: {missed:?}");
}
