//! Tests failovers of a real PostgreSQL while a client commits one row after another. Every
//! acknowledged transaction must survive, and no page may be corrupt. Needs root and PostgreSQL.
//!
//! `HAVRE_ROUNDS=10` runs ten failovers instead of one.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    time::{Duration, Instant},
};

use havre_core::status::State;
use havre_lab::{
    demo::{application::Application, read_back, workload::Workload},
    machines::pair::LaboratoryPair,
};

use crate::{
    need,
    support::{program, rounds},
};

const LIMIT: Duration = Duration::from_secs(120);

#[test]
fn no_acknowledged_transaction_is_lost_when_the_primary_dies() {
    let server = need::postgresql();
    let application = Application::PostgreSql(server);
    let program = program();
    let directory = tempfile::tempdir().expect("a temporary directory");
    // PostgreSQL runs as a different user, which must be able to enter the directory.
    fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o755))
        .expect("the test owns the directory");
    let spec = application.spec(directory.path(), program).expect("a new directory");
    let mut pair =
        LaboratoryPair::build(directory.path(), program, spec).expect("root may build a pair");
    application.prepare(&pair.disk(0)).expect("a new database");
    pair.start_all().expect("the pair starts");
    let place = pair.cluster.lab().client_namespace().expect("a copy of a descriptor");
    let workload = Workload::start_with(place, application.client(pair.virtual_address()));
    for round in 0..rounds() {
        assert!(workload.wait_for(100, LIMIT), "round {round}: no commits before the fault");
        let primary = pair.wait_until_whole(LIMIT).expect("both serve");
        let fault_at = Instant::now();
        pair.cluster.power_off(primary).expect("the machine can be killed");
        pair.wait_for_one_of(1 - primary, &[State::Alone, State::Prim], LIMIT)
            .expect("the other node takes over");
        assert!(workload.wait_for(100, LIMIT), "round {round}: no commits after the fault");
        eprintln!("round {round}: 100 commits {} ms after", fault_at.elapsed().as_millis());
        pair.cluster.revive(primary).expect("the machine starts again");
        pair.wait_until_whole(LIMIT).expect("both serve");
    }
    let seen = workload.stop();
    let found = read_back(&pair, &application).expect("the database can be read");
    let lost: Vec<u64> = seen.lost(&found).collect();
    assert!(lost.is_empty(), "{} of {} lost: {lost:?}", lost.len(), seen.acknowledged.len());
    assert!(seen.acknowledged.len() >= 200, "{} acknowledged", seen.acknowledged.len());
    eprintln!("{} acknowledged, 0 lost", seen.acknowledged.len());
    eprintln!("{}", application.verify(&pair).expect("no page is damaged"));
}
