//! Tests how `havre whatif` reads a site. `sim/tests/whatif.rs` tests its predictions.

use std::{fs, path::Path, process::Command};

use havre_lab::{demo, machines::pair::LaboratoryPair};
use serde_json::Value;

use crate::{need, support::program};

fn whatif(folder: &Path, line: &str) -> Result<String, String> {
    let mut command = Command::new(program());
    command.args(["--state-dir", "absent", "whatif"]).args(line.split_whitespace());
    let done = command.current_dir(folder).output().expect("the program starts");
    let text = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    if done.status.success() { Ok(text) } else { Err(text) }
}

#[test]
fn a_snapshot_gives_the_nodes_and_the_measured_start_time() {
    need::root();
    let folder = tempfile::tempdir().expect("a temporary directory");
    let mut spec = demo::spec(folder.path(), program()).expect("a module");
    // A mirror without data has fewer faults, and is quicker to simulate.
    spec.replicated = None;
    let mut pair = LaboratoryPair::build(folder.path(), program(), spec).expect("a laboratory");
    pair.start_all().expect("both serve");
    let snapshot = folder.path().join("site.zip").display().to_string();
    pair.cluster.havre(0, &["snapshot", &snapshot]).expect("it is written");
    drop(pair);
    let json = whatif(folder.path(), "site.zip --json --html page.html").expect("it is simulated");
    let forecast = &serde_json::from_str::<Value>(&json).expect("JSON")[0];
    assert!(forecast["assumptions"][1].to_string().contains("in its last 1 run"), "{forecast}");
    assert_eq!(forecast["single_faults"][0]["runs_on"][0], "node2");
    let page = fs::read_to_string(folder.path().join("page.html")).expect("it was written");
    assert!(page.contains("node1 loses power"), "{page}");
    let refusal = whatif(folder.path(), "site.zip -m shop").expect_err("there is no such module");
    assert!(refusal.contains("there is no module shop, only demo"), "{refusal}");
}

#[test]
fn missing_and_wrong_input_is_named() {
    let modules = Path::new(env!("CARGO_MANIFEST_DIR")).join("../modules");
    for (line, words) in [
        ("", "name a cluster.xml"),
        ("redis", "name a cluster.xml"),
        ("redis --set PORTT=1", "PORTT"),
        ("redis redis", "two modules have the name redis"),
        ("absent.safe", "absent.safe"),
        ("redis --start-time 1h", "the limit is 10min"),
    ] {
        let refusal = whatif(&modules, line).expect_err(line);
        assert!(refusal.contains(words), "{line}: {refusal}");
    }
}
