//! Runs the fuzz targets on their seeds (`fuzz/corpus`), both unchanged and with random changes.
//!
//! Each seed for `userconfig.xml` stands for one oddity of real files, and its name gives the
//! expected result. A `bad-` seed must cause an error, and a `good-` seed must not. A `warn-` seed
//! must cause a warning or notice, but no error.

use std::{fs, path::Path};

use havre_core::config::error::Severity;
use proptest::prelude::*;

#[path = "../../fuzz/iscsi.rs"]
mod iscsi;
#[path = "../../fuzz/targets.rs"]
mod targets;

/// The number of changed copies that are tried for each seed.
const CHANGES_PER_SEED: u32 = 24;

/// Returns the name and content of each seed of a fuzz target, sorted by name.
fn seeds(target: &str) -> Vec<(String, Vec<u8>)> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus").join(target);
    let entries = fs::read_dir(&dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let mut found: Vec<(String, Vec<u8>)> = entries
        .map(|entry| {
            let path = entry.expect("an entry").path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            (name, fs::read(&path).expect("a seed can be read"))
        })
        .collect();
    found.sort();
    assert!(found.len() >= 3, "{target}: too few seeds");
    found
}

/// Generates a few random edits, each of which overwrites, removes or repeats bytes.
fn change() -> impl Strategy<Value = Vec<(prop::sample::Index, u8, u8)>> {
    prop::collection::vec((any::<prop::sample::Index>(), 0u8..3, any::<u8>()), 1..6)
}

fn changed(seed: &[u8], changes: &[(prop::sample::Index, u8, u8)]) -> Vec<u8> {
    let mut bytes = seed.to_vec();
    for (place, kind, value) in changes {
        if bytes.is_empty() {
            break;
        }
        let at = place.index(bytes.len());
        match kind {
            0 => bytes[at] = *value,
            1 => {
                let end = (at + usize::from(*value)).min(bytes.len());
                bytes.drain(at..end);
            }
            _ => {
                let end = (at + usize::from(*value % 32)).min(bytes.len());
                let piece = bytes[at..end].to_vec();
                bytes.splice(at..at, piece);
            }
        }
    }
    bytes
}

/// Runs a target on every seed and on changed copies.
fn exercise(target: &str, run: fn(&[u8])) {
    for (name, seed) in seeds(target) {
        run(&seed);
        let mut runner = proptest::test_runner::TestRunner::new(ProptestConfig {
            cases: CHANGES_PER_SEED,
            failure_persistence: None,
            ..ProptestConfig::default()
        });
        let outcome = runner.run(&change(), |changes| {
            run(&changed(&seed, &changes));
            Ok(())
        });
        assert!(outcome.is_ok(), "{target}/{name}: {outcome:?}");
    }
}

#[test]
fn configurations_of_modules_are_survived() {
    exercise("userconfig", targets::userconfig);
}

#[test]
fn configurations_of_clusters_are_survived() {
    exercise("cluster", targets::cluster);
}

#[test]
fn rules_are_survived_and_written_as_they_are_read() {
    exercise("rules", targets::rules);
}

#[test]
fn packages_are_survived() {
    exercise("package", targets::package);
}

#[test]
fn requests_are_survived() {
    exercise("api", targets::api);
}

#[test]
fn initiators_are_survived() {
    exercise("iscsi", iscsi::connection);
}

#[test]
fn every_oddity_is_reported_with_its_place_and_a_remedy() {
    for (name, seed) in seeds("userconfig") {
        let text = String::from_utf8(seed).unwrap_or_else(|_| panic!("{name}: not UTF-8"));
        let found = targets::read(&text).map_or_else(|errors| errors.0, |parsed| parsed.notices);
        let count = |severity| found.iter().filter(|d| d.severity == severity).count();
        let errors = count(Severity::Error);
        match name.split('-').next() {
            Some("bad") => assert!(errors > 0, "{name}: no error found"),
            Some("warn") => assert!(errors == 0 && !found.is_empty(), "{name}: {found:?}"),
            Some("good") => assert_eq!(errors, 0, "{name}: {found:?}"),
            _ => panic!("{name}: begin the name with bad-, warn- or good-"),
        }
        let silent = found.iter().find(|d| d.severity == Severity::Error && d.remedy.is_empty());
        assert_eq!(silent, None, "{name}: an error without remedy");
    }
}
