//! Tests that directory replication keeps its invariants on simulated file systems, and that the
//! simulator finds the bugs planted in that code.

use std::{
    assert_matches,
    path::{Path, PathBuf},
};

use havre_core::mutant::{self, Mutant};
use havre_sim::{
    command::directories::{FileScriptResult, run_script},
    files::{
        FileFault, FileRunOptions, FileRunTally, run, run_with_move,
        script::{FileScript, FileStep, PairAction},
        search::{FileSearch, FileSearchTally, drawn},
    },
};
use havre_sim::{
    fuzz::{ScenarioResult, run_scenario},
    run::Engine,
};

fn scripts() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/files");
    let entries = std::fs::read_dir(folder).expect("the folder of the scripts");
    entries.map(|entry| entry.expect("an entry").path()).collect()
}

fn searched(search: impl FnOnce(&mut FileSearch<'_>)) -> FileSearchTally {
    let mut fail = |finding| panic!("{finding:?}");
    let mut searching = FileSearch::new(FileRunOptions::default(), &mut fail);
    search(&mut searching);
    searching.tally
}

#[test]
fn every_regression_script_passes() {
    assert!(scripts().len() >= 18);
    for path in scripts() {
        let finding = run_script(&path).expect("it is a script");
        assert_matches!(finding, FileScriptResult::Passed, "{}: {finding:?}", path.display());
    }
}

#[test]
#[ignore = "soak: searches all scripts and up to 500 seeds for each bug"]
fn each_planted_bug_is_found_by_a_script_or_a_seed() {
    for planted in Mutant::ALL.iter().filter(|mutant| mutant.name().starts_with("File")) {
        mutant::select(Some(*planted));
        let fails =
            |seed| run(&drawn(seed), FileRunOptions { seed, ..Default::default() }).is_err();
        let is_found = scripts()
            .iter()
            .any(|path| matches!(run_script(path), Ok(FileScriptResult::Failed(_))))
            || (1..=500).any(fails);
        mutant::select(None);
        assert!(is_found, "{} is not found", planted.name());
    }
}

#[test]
fn the_file_workload_of_a_scenario_finds_planted_bugs_and_names_a_script_for_each() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../scenarios/replication/file-workload.toml");
    let scenario = havre_sim::scenario::load(path.as_ref()).expect("it is a scenario");
    let mut found = 0;
    for planted in Mutant::ALL.iter().filter(|mutant| mutant.name().starts_with("File")).take(4) {
        mutant::select(Some(*planted));
        if let ScenarioResult::Violated { seed, violation } =
            run_scenario(Engine::Direct, &scenario, 1, 5)
        {
            let (_, script) = violation.text.split_once("operations are: ").expect("a script");
            let options = FileRunOptions { seed, ..Default::default() };
            assert!(run(&script.parse().expect("it is a script"), options).is_err(), "{script}");
            found += 1;
        }
        mutant::select(None);
    }
    assert!(found > 0);
}

#[test]
fn no_single_operation_lets_the_copies_differ() {
    assert!(searched(|search| search.enumerate(1, 0, 1)).runs > 2_000);
}

#[test]
fn long_scripts_with_power_cuts_end_in_equal_copies() {
    let tally = searched(|search| assert!((1..=100).all(|seed| search.draw(seed))));
    assert!(tally.operations > 5_000, "{tally:?}");
}

fn with_backups(seed: u64) -> Result<FileRunTally, FileFault> {
    let options = FileRunOptions { seed, judges_every_step: false, ..Default::default() };
    run(&drawn(seed), FileRunOptions { makes_backups: true, ..options })
}

#[test]
fn frozen_copies_hold_one_moment_and_restores_leave_no_mixture() {
    let frozen_copies = (1..=150).map(|seed| match with_backups(seed) {
        Ok(tally) => tally.frozen_copies,
        Err(fault) => panic!("{fault}: havre-sim files fuzz --backups --first-seed {seed}"),
    });
    assert!(frozen_copies.sum::<u32>() > 300);
}

#[test]
fn each_planted_bug_of_the_frozen_copy_is_found_by_a_seed() {
    for planted in Mutant::ALL.iter().filter(|mutant| mutant.name().starts_with("Frozen")) {
        mutant::select(Some(*planted));
        let found = (1..=5_000).find_map(|seed| Some((seed, with_backups(seed).err()?)));
        mutant::select(None);
        let (seed, fault) = found.unwrap_or_else(|| panic!("{} is not found", planted.name()));
        assert!(with_backups(seed).is_ok(), "seed {seed} fails without a planted bug");
        println!("{}: seed {seed}: {fault}", planted.name());
    }
}

fn check_moves(seeds: u64) {
    let moves = (1..=seeds).map(|seed| {
        run_with_move(&drawn(seed), seed)
            .unwrap_or_else(|(fault, script)| panic!("seed {seed}: {fault}: {script}"))
    });
    assert!(moves.filter(|it| it.is_short && it.passes > 1).count() as u64 > seeds / 2);
}

#[test]
fn a_pre_copied_secondary_becomes_equal_without_a_full_resync() {
    check_moves(60);
    for planted in Mutant::ALL.iter().filter(|mutant| mutant.name().starts_with("Precopy")) {
        mutant::select(Some(*planted));
        let is_found = (1..=60).any(|seed| run_with_move(&drawn(seed), seed).is_err());
        mutant::select(None);
        assert!(is_found, "{} is not found", planted.name());
    }
}

#[test]
#[ignore = "soak: takes minutes"]
fn thousands_of_moves_end_in_equal_copies() {
    check_moves(5_000);
}

#[test]
fn a_peer_that_cannot_prune_gets_equal_copies_and_known_removals_first() {
    let recorder = "checkpoint; disk-full; away; create c; write c 0; remove d/a; resync";
    for script in (1..=20).map(drawn).chain([recorder.parse().expect("a script")]) {
        let options =
            FileRunOptions { protocol: 5, judges_every_step: false, ..Default::default() };
        assert_eq!(run(&script, options).err(), None, "{script}");
    }
}

/// A peer with protocol version 2 cannot preserve hard links, so these scripts use no hard links.
#[test]
fn a_peer_with_an_older_protocol_gets_equal_copies_of_files_without_hard_links() {
    let start: FileScript = "remove d/b; checkpoint".parse().expect("a script");
    for seed in 1..=100 {
        let links = |step: &FileStep| matches!(step, FileStep::Between(PairAction::Link, ..));
        let steps = drawn(seed).0.into_iter().filter(|step| !links(step));
        let script = FileScript(start.0.iter().cloned().chain(steps).collect());
        let options = FileRunOptions { seed, judges_every_step: false, ..Default::default() };
        let ended = run(&script, FileRunOptions { protocol: 2, ..options });
        assert!(ended.is_ok(), "seed {seed}: {ended:?}");
    }
}

#[test]
fn a_script_with_an_impossible_call_does_not_pass() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, "write a 0; write nosuch 0; resync").expect("it is writable");
    let result = run_script(file.path()).expect("it is a script");
    let FileScriptResult::Impossible(call) = result else { panic!("{result:?}") };
    assert_eq!(call.to_string(), "write nosuch 0");
}
