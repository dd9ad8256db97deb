//! Tests restore points of a real PostgreSQL under `pgbench`, with power cuts between and during
//! the points. Every listed point must restore with plain restic, start, pass `pg_amcheck`, and
//! hold every commit that was acknowledged before its time. `HAVRE_ROUNDS=10` makes 50 points.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::{Command, Stdio},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use havre_lab::{
    demo::{
        PORT,
        postgresql::PostgreSql,
        workload::{AcknowledgedRecords, Workload},
    },
    machines::{disks::Disks, pair::PairSpec},
};
use havre_runtime::events::time::now_ms;

use crate::{
    backups::{BackupSite, LIMIT},
    need,
    support::{program, rounds},
};

const POINTS_PER_ROUND: usize = 5;

#[track_caller]
fn as_postgres(server: &PostgreSql, program: &str, words: &[&str]) -> String {
    let mut command = Command::new("runuser");
    command.current_dir("/").args(["-u", "postgres", "--"]).arg(server.bin().join(program));
    let done = command.args(words).stdin(Stdio::null()).output().expect("it starts");
    assert!(done.status.success(), "{program}: {}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8_lossy(&done.stdout).into_owned()
}

fn start(server: &PostgreSql) -> BackupSite {
    let directory = tempfile::tempdir().expect("a directory");
    fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o755)).expect("it is ours");
    let data = directory.path().join("disk/data");
    fs::create_dir_all(&data).expect("a directory");
    let spec = PairSpec {
        timeout: Duration::from_secs(2),
        variables: server.variables(&data),
        scripts: server.scripts(directory.path()),
        ..havre_lab::demo::ledger_in(&data, program())
    };
    BackupSite::start(directory, spec, Disks::Two, |pair| {
        let disk = pair.cluster.lab().machine(0).seen_from_outside(&data).expect("it is on");
        let made = tempfile::tempdir().expect("a directory");
        fs::set_permissions(made.path(), fs::Permissions::from_mode(0o755)).expect("it is ours");
        server.create(made.path()).expect("a database");
        // Small segments and frequent checkpoints make the server rename and remove files.
        let database = made.path().join("database").display().to_string();
        as_postgres(server, "pg_resetwal", &["--wal-segsize=1", &database]);
        let settings = "min_wal_size = 2MB\nmax_wal_size = 8MB\n";
        fs::write(format!("{database}/postgresql.auto.conf"), settings).expect("a file");
        let copied = Command::new("cp").arg("-a").arg(&database).arg(disk).status();
        assert!(copied.is_ok_and(|status| status.success()));
    })
}

/// Cuts the power of the secondary during a point, or of the primary.
fn cut_power(site: &mut BackupSite, round: usize) {
    let primary = site.pair.wait_until_whole(LIMIT).expect("both serve");
    let victim = if round.is_multiple_of(2) { 1 - primary } else { primary };
    let mut now = Command::new(program());
    now.arg("--state-dir").arg(site.pair.cluster.own_state_dir(1 - victim)).args(["backup", "now"]);
    let mut now = site.pair.cluster.spawn(1 - victim, &mut now).expect("it starts");
    thread::sleep(Duration::from_millis(700 + 330 * (round as u64 % 7)));
    site.pair.cluster.power_off(victim).expect("a power cut");
    site.pair.cluster.revive(victim).expect("it returns");
    now.wait().expect("it ends");
    site.pair.wait_until_whole(LIMIT).expect("both serve");
}

/// Returns the number of commits that the restored database must have.
fn check(server: &PostgreSql, top: &Path, data: &Path, records: &AcknowledgedRecords) -> usize {
    let (socket, database) =
        (top.display().to_string(), format!("{}{}/database", top.display(), data.display()));
    fs::remove_file(format!("{database}/postmaster.pid")).expect("the server was running");
    assert!(Command::new("chown").arg("postgres").arg(top).status().is_ok_and(|it| it.success()));
    let options = format!("-c listen_addresses= -c fsync=off -k {socket} -p 5432");
    let log = format!("{socket}/log");
    as_postgres(server, "pg_ctl", &["start", "-D", &database, "-l", &log, "-o", &options]);
    let results = std::panic::catch_unwind(|| {
        let ask = |query| as_postgres(server, "psql", &["-XAt", "-h", &socket, "-c", query]);
        let all = ["--install-missing", "--heapallindexed", "-h", &socket, "-d", "postgres"];
        as_postgres(server, "pg_amcheck", &all);
        let balanced = "SELECT (SELECT sum(abalance) FROM pgbench_accounts) = \
            (SELECT coalesce(sum(delta), 0) FROM pgbench_history)";
        (ask(balanced), ask("SELECT record FROM records"))
    });
    as_postgres(server, "pg_ctl", &["stop", "-D", &database, "-m", "immediate"]);
    let (balanced, found) = results.expect("the database is sound");
    let found = Vec::from_iter(found.lines().map(str::to_owned));
    assert_eq!((balanced.trim(), records.lost(&found).count()), ("t", 0));
    records.acknowledged.len()
}

#[test]
#[ignore = "soak: cuts the power between many restore points"]
fn every_listed_point_is_a_sound_database_with_every_earlier_commit() {
    need::disks();
    let server = need::postgresql();
    let mut site = start(&server);
    let connection = format!(
        "host={} port={PORT} user=postgres connect_timeout=2 tcp_user_timeout=1000 \
         keepalives_idle=1 keepalives_interval=1 keepalives_count=2",
        site.pair.virtual_address()
    );
    let pgbench = |words: &[&str]| {
        Command::new(server.bin().join("pgbench")).args(words).arg(&connection).output()
    };
    assert!(
        site.pair.cluster.lab().as_client(|| pgbench(&["-i"])).is_ok_and(|it| it.status.success())
    );
    let [one, other] =
        [(); 2].map(|()| site.pair.cluster.lab().client_namespace().expect("a namespace"));
    let workload =
        Workload::start_with(one, PostgreSql::client((site.pair.virtual_address(), PORT).into()));
    let (ending, origin) = (AtomicBool::new(false), (Instant::now(), now_ms()));
    thread::scope(|scope| {
        scope.spawn(|| {
            other.move_in().expect("the namespace exists");
            while !ending.load(Ordering::Relaxed) {
                drop(pgbench(&["-n", "-c", "2", "-T", "3", "-R", "200"]));
                thread::sleep(Duration::from_millis(50));
            }
        });
        let made = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            for round in 0..rounds() {
                assert!(workload.wait_for(20, LIMIT), "round {round}: no commits");
                (0..POINTS_PER_ROUND).for_each(|_| eprint!("{}", site.does(0, "backup now")));
                cut_power(&mut site, round);
            }
        }));
        ending.store(true, Ordering::Relaxed);
        made.expect("the points are made");
    });
    let (mut records, points) = (workload.stop(), site.points(0));
    assert!(points.len() >= POINTS_PER_ROUND * rounds());
    site.pair.cluster.havre(0, &["-H", "*", "stop"]).expect("it stops");
    site.restic(&["unlock", "--remove-all"]);
    site.restic(&["check"]);
    // The newest point comes first, so the list of commits only shrinks.
    for point in &points {
        let time = origin.0 + Duration::from_millis(point.time_ms - origin.1 - 1);
        records.acknowledged.retain(|(_, at)| *at < time);
        let top = site.path("restored");
        fs::create_dir(&top).expect("a directory");
        site.restic(&["restore", &point.id, "--target", &top]);
        let commits = check(&server, Path::new(&top), &site.data, &records);
        eprintln!(
            "{} from {}: sound, with all {commits} earlier commits",
            point.short_id(),
            point.node
        );
        fs::remove_dir_all(top).expect("it is ours");
    }
    eprintln!("{} points and {} power cuts", points.len(), rounds());
}
