//! Tests that the checks find each fault of a server, and report nothing else.

use std::assert_matches;

use super::*;
use crate::setup::{
    plan::tests::planned,
    survey::{FolderFacts, USERS},
};

const RULES: &str = "/etc/postgresql/15/main/pg_hba.conf";

/// Returns the warnings and errors for two servers, of which the second has a fault.
fn faults<T>(key: &str, fault: impl FnOnce(&mut ServerSurvey) -> T) -> Vec<SetupFinding> {
    // Notices depend on the networks of the machine that runs the test.
    let module = PlannedModule { notices: Vec::new(), ..planned(key) };
    let folder = FolderFacts { bytes: 5_000, owner: Some([101, 7]), ..FolderFacts::default() };
    let files = module.needs().files.into_iter().map(|path| (path, "host all all all md5".into()));
    let good = ServerSurvey {
        version: Some("15.1".to_owned()),
        services: [("app".to_owned(), ServiceFacts::default())].into(),
        folders: module.folders().into_iter().map(|path| (path, folder.clone())).collect(),
        files: files.chain([(USERS.into(), "db:x:101:7".into())]).collect(),
        ..ServerSurvey::default()
    };
    let mut surveys = [("a".to_owned(), good.clone()), ("b".to_owned(), good)];
    fault(&mut surveys[1].1);
    judge(Language::En, &module, &surveys)
        .into_iter()
        .filter(|f| matches!(f.tone, Tone::Warn | Tone::Bad))
        .collect()
}

#[track_caller]
fn finds<T>(key: &str, tone: Tone, text: &str, fault: impl FnOnce(&mut ServerSurvey) -> T) {
    let found = faults(key, fault);
    let is_it = |one: &SetupFinding| one.tone == tone && one.sentence.contains(text);
    assert_matches!(&found[..], [one] if is_it(one), "{found:#?}");
}

#[test]
fn problems_that_would_break_a_failover_are_found() {
    let key = "postgresql";
    finds(key, Tone::Bad, "missing on b", |b| b.version = None);
    finds(key, Tone::Warn, "b: 15.2", |b| b.version = Some("15.2".into()));
    finds(key, Tone::Bad, "ID 101", |b| b.files.insert(USERS.into(), "db:x:102:7".into()));
    finds(key, Tone::Bad, "/srv/db", |b| b.folders.clear());
    finds(key, Tone::Warn, "b lacks", |b| b.folders.insert("/srv/db".into(), Default::default()));
    let outside = AddressUse::Outside;
    finds(key, Tone::Bad, "networks of b", |b| b.addresses.insert("192.0.2.9".into(), outside));
    finds("service", Tone::Bad, "app is missing", |b| b.services.clear());
    let local_only =
        ServiceFacts { listens: vec![([127, 0, 0, 1], 80).into()], ..Default::default() };
    finds("service", Tone::Warn, "listens", |b| b.services.insert("app".into(), local_only));
}

#[test]
fn files_are_compared_without_comments_and_either_can_be_chosen() {
    let with = |text: &str| faults("postgresql", |b| b.files.insert(RULES.into(), text.into()));
    assert!(with("# rules\nhost  all\tall all md5 # everybody\n").is_empty());
    let found = &with("host all all all md5\nlocal all all peer")[0];
    assert_eq!(found.lines, ["b: local all all peer"]);
    assert!(found.offers.iter().map(|offer| &offer.repairs[0].0).eq(["b", "a"]));
}

#[test]
fn the_heartbeat_time_out_of_a_mirror_is_shown() {
    let shown = |key| {
        let surveys = ["a", "b"].map(|node| (node.to_owned(), ServerSurvey::default()));
        let findings = judge(Language::En, &planned(key), &surveys);
        findings.iter().any(|one| one.sentence.starts_with("A failover begins after 5"))
    };
    assert!(shown("postgresql") && shown("service") && !shown("farm"));
}
