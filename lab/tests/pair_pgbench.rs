//! Tests failovers of a real PostgreSQL under `pgbench` with several clients. No matter how the
//! primary fails, the database must hold every transaction that `pgbench` logged as committed. The
//! account balances must agree, and no page may be corrupt. Needs root and PostgreSQL.
//!
//! Each transaction is the standard TPC-B transaction plus one inserted row. The row identifies the
//! `pgbench` run, the client and the transaction, so that every acknowledgement can be checked.
//! `HAVRE_ROUNDS=10` runs ten failovers instead of one.

use std::{
    collections::BTreeSet,
    fs,
    net::IpAddr,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use havre_core::status::State;
use havre_lab::{
    demo::{PORT, application::Application, workload::Workload},
    machines::{ClientNamespace, pair::LaboratoryPair},
};

use crate::{
    need,
    support::{program, rounds},
};

const LIMIT: Duration = Duration::from_secs(120);
const CLIENTS: u32 = 4;
/// The duration of one `pgbench` run. A run's log is complete only once the run has ended.
const RUN_SECONDS: u32 = 3;
const SCALE: u32 = 2;
/// If a `pgbench` run is shorter than this, it has failed to connect to a server.
const REFUSED: Duration = Duration::from_millis(100);

/// The TPC-B transaction of `pgbench`, plus the insertion of a row that identifies the transaction.
const TRANSACTION: &str = "\
\\set aid random(1, 100000 * :scale)
\\set bid random(1, 1 * :scale)
\\set tid random(1, 10 * :scale)
\\set delta random(-5000, 5000)
BEGIN;
UPDATE pgbench_accounts SET abalance = abalance + :delta WHERE aid = :aid;
SELECT abalance FROM pgbench_accounts WHERE aid = :aid;
UPDATE pgbench_tellers SET tbalance = tbalance + :delta WHERE tid = :tid;
UPDATE pgbench_branches SET bbalance = bbalance + :delta WHERE bid = :bid;
INSERT INTO pgbench_history (tid, bid, aid, delta, mtime)
  VALUES (:tid, :bid, :aid, :delta, CURRENT_TIMESTAMP);
INSERT INTO done (run, client, number) VALUES (:run, :client_id, :number);
END;
\\set number :number + 1
";

/// Identifies a transaction by its run, its client and its number.
type TransactionKey = (u32, u32, u64);

/// Runs PostgreSQL's client programs against the server at the virtual IP address.
#[derive(Clone)]
struct PostgreSqlPrograms {
    bin: PathBuf,
    address: IpAddr,
    directory: PathBuf,
}

impl PostgreSqlPrograms {
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.bin.join(program));
        command.current_dir(&self.directory).stdin(Stdio::null());
        command
    }

    /// Returns the connection string. Its timeouts let a client detect a dead server in two ways. A
    /// sending client notices that its data is not acknowledged. A waiting client notices that its
    /// keepalive probes get no response.
    fn connection(&self) -> String {
        format!(
            "host={} port={PORT} user=postgres dbname=postgres connect_timeout=2 \
             tcp_user_timeout=1000 \
             keepalives_idle=1 keepalives_interval=1 keepalives_count=2",
            self.address
        )
    }

    fn ask(&self, query: &str) -> String {
        let mut psql = self.command("psql");
        // If `connect_timeout` is given twice, the last value applies.
        let connection = format!("{} connect_timeout=30", self.connection());
        psql.args(["-X", "-A", "-t", "-c", query]).arg(connection);
        let done = psql.output().expect("psql runs");
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        String::from_utf8_lossy(&done.stdout).trim().to_owned()
    }

    fn prepare(&self) {
        let mut make = self.command("pgbench");
        make.args(["-i", "-q", "-s", &SCALE.to_string()]).arg(self.connection());
        let made = make.output().expect("pgbench runs");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        self.ask("CREATE TABLE done (run int, client int, number bigint)");
        fs::write(self.directory.join("transaction.sql"), TRANSACTION).expect("a new file");
    }

    /// Runs `pgbench` once. Its exit status is ignored, because a failover may break its
    /// connections.
    fn run(&self, run: u32) {
        let mut bench = self.command("pgbench");
        bench.args(["-n", "-l", "-c", &CLIENTS.to_string(), "-j", "2"]);
        bench.args(["-T", &RUN_SECONDS.to_string(), "-f", "transaction.sql"]);
        bench.args(["-D", &format!("run={run}"), "-D", "number=1"]);
        bench.args(["-D", &format!("scale={SCALE}"), "--log-prefix", &format!("run{run}")]);
        bench.arg(self.connection()).stdout(Stdio::null()).stderr(Stdio::null());
        bench.status().expect("pgbench runs");
    }
}

/// A thread that runs `pgbench` repeatedly until `end` is called.
struct BenchmarkRuns {
    ending: Arc<AtomicBool>,
    thread: JoinHandle<u32>,
}

impl BenchmarkRuns {
    fn start(programs: PostgreSqlPrograms, place: ClientNamespace) -> Self {
        let ending = Arc::new(AtomicBool::new(false));
        let end = Arc::clone(&ending);
        let thread = std::thread::spawn(move || {
            place.move_in().expect("root may enter a namespace that it made");
            let mut run = 0;
            while !end.load(Ordering::Relaxed) {
                let begun = Instant::now();
                programs.run(run);
                run += 1;
                if begun.elapsed() < REFUSED {
                    std::thread::sleep(REFUSED);
                }
            }
            run
        });
        Self { ending, thread }
    }

    fn end(self) -> u32 {
        self.ending.store(true, Ordering::Relaxed);
        self.thread.join().expect("pgbench can be started")
    }
}

/// Returns the transactions that `pgbench` logged as committed. A log line has the fields `client
/// transaction time script seconds microseconds`, and each client numbers its transactions from 1.
fn acknowledged(directory: &Path) -> BTreeSet<TransactionKey> {
    let mut all = BTreeSet::new();
    for entry in fs::read_dir(directory).expect("the test owns the directory").flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let Some(rest) = name.strip_prefix("run") else { continue };
        let run = rest.split('.').next().and_then(|run| run.parse().ok()).expect("a number");
        for line in fs::read_to_string(entry.path()).expect("readable").lines() {
            let mut words = line.split(' ');
            let mut word = || words.next().and_then(|word| word.parse::<u64>().ok());
            // A truncated line does not count as an acknowledgement.
            let (Some(client), Some(number), Some(_)) = (word(), word(), word()) else { continue };
            all.insert((run, u32::try_from(client).expect("few clients"), number));
        }
    }
    all
}

/// Injects this round's fault into the primary, waits for the failover, and removes the fault.
fn fail_over(pair: &mut LaboratoryPair, round: usize, workload: &Workload) {
    let primary = pair.wait_until_whole(LIMIT).expect("both serve");
    let fault = ["everything killed", "cable cut", "daemon stopped"][round % 3];
    let begun = Instant::now();
    match round % 3 {
        0 => pair.cluster.power_off(primary).expect("the machine can be killed"),
        1 => pair.cluster.lab().isolate(primary, 0).expect("it is cut"),
        _ => pair.cluster.freeze_daemon(primary, true).expect("the daemon runs"),
    }
    pair.wait_for_one_of(1 - primary, &[State::Alone, State::Prim], LIMIT)
        .expect("the other node takes over");
    assert!(workload.wait_for(100, LIMIT), "round {round}: no commits after the fault");
    eprintln!("round {round}: {fault}: 100 rows {} ms later", begun.elapsed().as_millis());
    match round % 3 {
        0 => pair.cluster.revive(primary).expect("the machine starts again"),
        1 => pair.cluster.lab().repair(primary, 0).expect("it is repaired"),
        _ => pair.cluster.freeze_daemon(primary, false).expect("the daemon exists"),
    }
    pair.wait_until_whole(LIMIT).expect("both serve");
}

/// Checks that every acknowledged transaction is in the database, and that the TPC-B balances
/// agree. Returns the number of acknowledged transactions.
fn verify(pair: &LaboratoryPair, programs: &PostgreSqlPrograms) -> usize {
    let done = acknowledged(&programs.directory);
    let rows =
        pair.cluster.lab().as_client(|| programs.ask("SELECT run, client, number FROM done"));
    let found: BTreeSet<TransactionKey> = (rows.lines())
        .map(|row| {
            let mut parts = row.split('|').map(|part| part.parse::<u64>().expect("a number"));
            let mut part = || parts.next().expect("three columns");
            let (run, client) = (part(), part());
            (run as u32, client as u32, part())
        })
        .collect();
    assert_eq!(found.len(), rows.lines().count(), "no transaction is there twice");
    let lost: Vec<&TransactionKey> = done.difference(&found).collect();
    assert!(lost.is_empty(), "{} of {} lost: {lost:?}", lost.len(), done.len());
    let sums = pair.cluster.lab().as_client(|| {
        programs.ask(
            "SELECT (SELECT sum(abalance) FROM pgbench_accounts), \
             (SELECT sum(tbalance) FROM pgbench_tellers), \
             (SELECT sum(bbalance) FROM pgbench_branches), \
             (SELECT coalesce(sum(delta), 0) FROM pgbench_history)",
        )
    });
    let sums: Vec<&str> = sums.split('|').collect();
    assert!(sums.iter().all(|sum| *sum == sums[0]), "{sums:?}");
    let history =
        pair.cluster.lab().as_client(|| programs.ask("SELECT count(*) FROM pgbench_history"));
    assert_eq!(history, found.len().to_string(), "each row has its transaction");
    done.len()
}

#[test]
#[ignore = "soak: fails over several times under pgbench"]
fn no_transaction_that_pgbench_saw_done_is_lost_when_the_primary_fails() {
    let server = need::postgresql();
    need::that(server.bin().join("pgbench").is_file(), "pgbench");
    let bin = server.bin().to_owned();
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
    let logs = tempfile::tempdir().expect("a temporary directory");
    let address = pair.virtual_address();
    let programs = PostgreSqlPrograms { bin, address, directory: logs.path().to_owned() };
    pair.cluster.lab().as_client(|| programs.prepare());
    let place = || pair.cluster.lab().client_namespace().expect("a copy of a descriptor");
    let load = BenchmarkRuns::start(programs.clone(), place());
    let workload = Workload::start_with(place(), application.client(address));
    for round in 0..rounds() {
        assert!(workload.wait_for(100, LIMIT), "round {round}: no commits before the fault");
        fail_over(&mut pair, round, &workload);
    }
    let runs = load.end();
    workload.stop();
    let done = verify(&pair, &programs);
    assert!(done >= 100, "only {done} transactions were acknowledged");
    eprintln!("{done} transactions in {runs} runs of pgbench acknowledged, 0 lost");
    eprintln!("{}", application.verify(&pair).expect("no page is damaged"));
}
