//! Tests the frozen copy and the restore points on real daemons, with the real restic. Needs root.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use havre_core::status::WaitReason;
use havre_lab::{
    demo::{self, PORT, application::Application, workload::Workload},
    machines::{
        disks::Disks,
        firewall::{LinkFaults, MachineLink},
        output_within,
        pair::{LaboratoryPair, PairSetup, PairSpec},
    },
};

use crate::{console_support::comes_true, need, support::program};

pub(crate) const LIMIT: Duration = Duration::from_secs(120);
/// Lists everything about a tree that a restore must bring back.
const LISTING: &str = "find t -printf '%p %y %m %U %l\\n' -type f -printf '%s %T@\\n' \
    -exec cksum {} ';' | sort | cat -v; [ t/a -ef t/d/also ] && echo linked";
const TREE: &str = "mkdir -p t/d t/empty; echo one >t/a; ln t/a t/d/also; ln -s ../a t/d/link
    truncate -s 20M t/sparse; echo end >>t/sparse; head -c 3000000 /dev/urandom >'t/é [*]'
    ln -s $(printf 'caf\\351') t/latin
    mkfifo t/pipe; chown 7 t/a; chmod 4751 t/a; chmod 700 t/d; sync t/a t/sparse t/é*";

/// A running pair whose repository `office` is a folder that both nodes see.
pub(crate) struct BackupSite {
    pub(crate) pair: LaboratoryPair,
    pub(crate) data: PathBuf,
    pub(crate) directory: tempfile::TempDir,
}

impl BackupSite {
    fn with_ledger(disks: Disks) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let data = directory.path().join("disk/data");
        fs::create_dir_all(&data).expect("a directory");
        let spec = demo::ledger_in(&data, program());
        let spec = PairSpec { timeout: Duration::from_secs(5), excluded: Some("own"), ..spec };
        Self::start(directory, spec, disks, |_| {})
    }

    pub(crate) fn start(
        directory: tempfile::TempDir,
        spec: PairSpec,
        disks: Disks,
        prepare: impl FnOnce(&LaboratoryPair),
    ) -> Self {
        need::programs(&["restic"]);
        let (data, setup) = (spec.replicated.clone(), PairSetup { disks, ..PairSetup::default() });
        let mut pair = LaboratoryPair::build_on(setup, directory.path(), program(), spec);
        let started = pair.as_mut().expect("a laboratory");
        prepare(started);
        started.start_all().expect("the pair starts");
        let site = Self { pair: pair.expect("built"), data: data.expect("a directory"), directory };
        let (location, password) = (site.path("repository"), site.path("password"));
        fs::write(&password, "open-sesame-7\r\n").expect("a file");
        site.does(
            0,
            &format!("backup repository add office {location} --password-file {password}"),
        );
        site
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    pub(crate) fn tries(&self, node: usize, line: &str) -> Result<String, String> {
        let words = Vec::from_iter(line.split(' '));
        self.pair.cluster.havre(node, &words).map_err(|error| format!("{error:#}"))
    }

    #[track_caller]
    pub(crate) fn does(&self, node: usize, line: &str) -> String {
        self.tries(node, line).unwrap_or_else(|error| panic!("{error}"))
    }

    #[track_caller]
    fn refuses(&self, node: usize, line: &str, why: &str) {
        let result = self.tries(node, line);
        assert!(result.as_ref().is_err_and(|text| text.contains(why)), "{why}: {result:?}");
    }

    /// Checks that a restore is refused before it has stopped the module.
    #[track_caller]
    fn refuses_at_once(&self, node: usize, line: &str, why: &str) {
        let text = self.tries(node, line).expect_err("it is refused");
        assert!(text.contains(why) && !text.contains("is stopped."), "{text}");
    }

    /// Begins to restore the latest point, and returns when the command has printed `step`.
    fn restore_until(&self, node: usize, step: &str) -> Child {
        let mut restore = self.spawn(node, &["backup", "restore", "--point", "latest", "--yes"]);
        let mut steps = BufReader::new(restore.stdout.as_mut().expect("a pipe")).lines();
        assert!(steps.any(|line| line.is_ok_and(|it| it.contains(step))));
        restore
    }

    /// Runs a script in the replicated directory of a node.
    #[track_caller]
    fn shell(&self, node: usize, script: &str) -> String {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("cd {}; {script}", self.data.display())]);
        shell.stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = self.pair.cluster.spawn(node, &mut shell).expect("a shell");
        let done = output_within(child, LIMIT).expect("it ends");
        assert!(done.status.success(), "{script}: {}", String::from_utf8_lossy(&done.stderr));
        String::from_utf8_lossy(&done.stdout).into_owned()
    }

    /// Runs a script in the frozen copy of a node.
    fn frozen(&self, node: usize, script: &str) -> Result<String, String> {
        let script = format!("cd {}; {script}", self.data.display());
        let done = self.pair.cluster.havre(node, &["backup", "run", "--", "sh", "-ec", &script]);
        done.map_err(|error| format!("{error:#}"))
    }

    fn spawn(&self, node: usize, words: &[&str]) -> Child {
        let mut havre = Command::new(program());
        havre.arg("--state-dir").arg(self.pair.cluster.own_state_dir(node)).args(words);
        self.pair.cluster.spawn(node, havre.stdout(Stdio::piped())).expect("it starts")
    }

    /// Starts a backup program that runs a script, and then lives until the file `go` exists.
    fn slow_backup(&self, node: usize, script: &str) -> Child {
        let (go, begun) = (self.path("go"), self.path(&format!("begun-{node}")));
        let script = format!("{script}; >{begun}; until [ -e {go} ]; do sleep 0.1; done");
        let run = self.spawn(node, &["backup", "run", "--", "sh", "-ec", &script]);
        assert!(comes_true(|| Path::new(&begun).exists()));
        run
    }

    /// Runs restic as somebody would who has only the recovery sheet.
    #[track_caller]
    pub(crate) fn restic(&self, words: &[&str]) {
        let mut restic = Command::new("restic");
        restic.args(["--no-cache", "-r", &self.path("repository"), "-p", &self.path("password")]);
        let done = restic.args(words).output().expect("restic starts");
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    }

    pub(crate) fn points(&self, node: usize) -> Vec<havre_console::backup::points::RestorePoint> {
        serde_json::from_str(&self.does(node, "backup list --json")).expect("a list")
    }

    #[track_caller]
    fn is_protected(&self) {
        assert!(comes_true(|| self
            .does(0, "state --json")
            .contains(r#""protection": "protected""#)));
    }
}

#[test]
fn a_point_under_load_undoes_the_destruction_of_every_file() {
    need::root();
    let site = BackupSite::with_ledger(Disks::Directories);
    site.shell(0, TREE);
    let place = site.pair.cluster.lab().client_namespace().expect("a namespace");
    let workload = Workload::start(place, (site.pair.virtual_address(), PORT).into());
    assert!(workload.wait_for(50, LIMIT));
    for node in [1, 0] {
        assert_eq!(site.frozen(node, LISTING), Ok(site.shell(0, LISTING)));
        let written = site.frozen(node, "echo x >t/a");
        assert!(written.is_err_and(|it| it.contains("Read-only file system")));
    }
    site.shell(
        0,
        "mv t/d t/e; echo two >>t/e/also; mv t/e t/d; rmdir t/empty; mkdir own; sync t/a",
    );
    let (tree, acknowledged) = (site.shell(0, LISTING), workload.acknowledged());
    assert_eq!(site.frozen(0, &format!("[ ! -e own ]; {LISTING}")), Ok(tree.clone()));
    assert!(site.does(0, "backup now --name good").contains("node2 has frozen"));
    let mut records = workload.stop();
    records.acknowledged.truncate(acknowledged as usize);
    assert_eq!(site.pair.wait_until_whole(Duration::ZERO).ok(), Some(0));

    site.shell(0, "find t -type f -exec shred -n1 {} +; mv t locked; echo pay >ledger; >own/kept");
    let into = site.path("old");
    site.does(1, &format!("backup restore --point good --only t/d --into {into}"));
    let unpacked = Path::new(&into).join(site.data.strip_prefix("/").expect("absolute"));
    assert_eq!(fs::read_to_string(unpacked.join("t/d/also")).expect("a file"), "one\ntwo\n");
    site.refuses(1, "backup restore --point good", "confirm that with --yes");
    assert!(site.does(1, "backup restore --point latest --yes").contains("Both nodes have"));
    for node in [0, 1] {
        assert_eq!(site.shell(node, &format!("[ ! -e locked ]; {LISTING}")), tree);
    }
    site.shell(0, "[ -e own/kept ]; [ $(du -k t/sparse | cut -f1) -lt 1000 ]");
    assert!(comes_true(|| demo::read_back(&site.pair, &Application::Ledger).is_ok()));
    let found = demo::read_back(&site.pair, &Application::Ledger).expect("it runs");
    assert_eq!(records.lost(&found).count(), 0);
    site.does(0, "verify");
    let names = Vec::from_iter(site.points(0).into_iter().filter_map(|point| point.name));
    assert_eq!(names, ["before-restore", "good"]);
    site.restic(&["check", "--read-data"]);
}

#[test]
fn the_lock_of_a_living_program_is_respected_and_does_not_stop_the_application() {
    need::root();
    let site = BackupSite::with_ledger(Disks::Directories);
    site.shell(0, "echo old >a; sync a");
    site.does(0, "backup now");
    // `restic key passwd` holds an exclusive lock while it waits for the new password. The nodes
    // have this host's name, but they cannot see its processes.
    let mut restic = Command::new("restic");
    restic.args(["--no-cache", "-r", &site.path("repository"), "-p", &site.path("password")]);
    restic.args(["key", "passwd"]).stdin(Stdio::piped()).stderr(Stdio::null());
    let mut holder = restic.stdout(Stdio::null()).spawn().expect("restic starts");
    let locks = || fs::read_dir(site.path("repository/locks")).expect("a folder").count();
    assert!(comes_true(|| locks() == 1));
    let point = site.tries(0, "backup now");
    let restore = site.tries(0, "backup restore --point latest --yes");
    holder.kill().and_then(|()| holder.wait()).expect("restic ends");
    assert!(point.is_err_and(|it| it.contains("is already locked")));
    assert!(restore.is_err_and(|it| it.contains("--no-save") && !it.contains("is stopped")));
    assert_eq!(locks(), 1);
    site.shell(0, "echo new >a; sync a");
    site.does(0, "backup restore --point latest --no-save --yes");
    assert_eq!(site.shell(0, "cat a"), "old\n");
}

#[test]
#[ignore = "soak: needs enough data to keep restic busy"]
fn a_cancelled_job_leaves_no_lock_in_the_repository() {
    need::root();
    let site = BackupSite::with_ledger(Disks::Directories);
    site.shell(0, "truncate -s 20G large; sync large");
    let mut point = site.spawn(0, &["backup", "now"]);
    let locks = || fs::read_dir(site.path("repository/locks")).expect("a folder").count();
    assert!(comes_true(|| locks() == 1));
    std::thread::sleep(Duration::from_secs(1));
    site.does(0, "backup cancel");
    assert!(!point.wait().expect("it ends").success());
    assert_eq!(locks(), 0);
}

#[test]
#[ignore = "soak: waits for several intervals"]
fn scheduled_points_follow_a_failover_and_a_lost_repository_is_reported() {
    need::root();
    let mut site = BackupSite::with_ledger(Disks::Directories);
    let (location, wrong) = (site.path("repository"), site.path("wrong"));
    fs::write(&wrong, "guess").expect("a file");
    let add = format!("backup repository add other {location}");
    site.refuses(0, &format!("{add} --password-file {wrong}"), "wrong password");
    site.refuses(0, &add, "give its password");
    site.refuses(0, "backup repository add other rest:http://a:b@localhost/", "--location-file");
    site.does(0, "backup schedule --to office --every 10s --keep 10s");
    site.refuses(0, "backup repository remove office", "change its schedule");
    assert!(comes_true(|| site.does(0, "state").contains("The newest restore point is")));

    fs::rename(&location, site.path("away")).expect("a folder");
    site.refuses(0, "backup now", "failed on repository office");
    assert!(comes_true(|| site.does(0, "state").contains("The last attempt has failed: node2")));
    site.is_protected();
    fs::rename(site.path("away"), &location).expect("a folder");
    site.pair.cluster.power_off(1).expect("a power cut");
    assert!(comes_true(|| !site.does(0, "state").contains("The last attempt")));
    // Only the newest point is kept.
    assert!(comes_true(|| site.points(0).iter().all(|point| point.node == "node1")));

    let archive = site.path("support.zip");
    site.does(0, &format!("snapshot {archive}"));
    let mut archive = zip::ZipArchive::new(fs::File::open(archive).expect("a file")).expect("zip");
    for index in 0..archive.len() {
        let mut content = Vec::new();
        std::io::copy(&mut archive.by_index(index).expect("a file"), &mut content).expect("reads");
        assert!(!String::from_utf8_lossy(&content).contains("open-sesame"));
    }
}

#[test]
fn a_mixture_is_never_served() {
    need::root();
    let site = site_with_changed_files(Disks::Directories);
    // An immutable file makes the restore fail halfway.
    site.does(0, "-H * stop");
    site.does(0, "-H * waitstop");
    site.shell(0, "chattr +i z");
    let result = site.tries(0, "backup restore --point latest --no-save --yes");
    assert_eq!(site.shell(0, "chattr -i z; cat a z"), "old\nnew\n");
    assert!(result.is_err_and(|it| it.contains("the restore is unfinished")));
    assert!(site.does(0, "state").contains("data not up to date"));
    assert!(comes_true(|| site.does(1, "state").contains("a restore on node1 is unfinished")));
    site.refuses(0, "prim --force", "holds a mixture");
    // The mark on the data disk suffices, even if the state directory has lost its note.
    let note = site.pair.cluster.state_dir(0).join("volume/demo/restore-unfinished");
    fs::remove_file(note).expect("it exists");
    site.does(0, "prim --force");
    assert!(comes_true(|| site.does(0, "log -A").contains("holds a mixture")));
    // Each attempt to promote counts as a running application until the data path has refused.
    assert!(comes_true(|| site
        .pair
        .status(0)
        .is_some_and(|it| it.wait.is_some() && !it.application)));
    site.does(0, "backup restore --point latest --yes");
    assert_eq!(site.shell(1, "cat a z"), "old\nold\n");

    let primary = site.pair.wait_until_whole(LIMIT).expect("both serve");
    site.shell(primary, "echo newer >a; sync a");
    site.refuses_at_once(primary, "backup restore --frozen --no-save --yes", "no complete frozen");
    assert_eq!(site.frozen(1 - primary, "cat a"), Ok("newer\n".to_owned()));
    site.shell(primary, "rm a; sync .");
    site.does(1 - primary, "backup restore --frozen --no-save --yes");
    assert_eq!(site.shell(primary, "cat a"), "newer\n");
}

/// Returns a site whose point has the files `a` and `z`, which have changed since.
fn site_with_changed_files(disks: Disks) -> BackupSite {
    let site = BackupSite::with_ledger(disks);
    site.shell(0, "echo old >a; echo old >z; sync a z");
    site.does(0, "backup now");
    site.shell(0, "echo new >a; echo new >z; sync a z");
    site
}

/// Makes a restore on node1 fail between the files `a` and `z`. `z` stays immutable.
fn leave_mixture(site: &BackupSite, node: usize) {
    let mut restore = site.restore_until(node, "is stopped");
    site.shell(node, "chattr +i z");
    assert!(!restore.wait().expect("it ends").success());
}

#[test]
#[ignore = "soak: waits for several timeouts"]
fn after_a_mixture_the_former_data_are_served_or_the_restore_is_resumed() {
    need::root();
    let mut site = site_with_changed_files(Disks::Directories);
    leave_mixture(&site, 0);
    let started = site.tries(1, "waitstate PRIM --timeout 60");
    drop(site.tries(0, "stop"));
    site.does(0, "waitstop");
    site.shell(0, "chattr -i z");
    started.expect("the other node serves");
    assert_eq!(site.shell(0, "cat a z") + &site.shell(1, "cat a z"), "new\n".repeat(4));

    site.does(0, "start");
    site.does(1, "waitstate PRIM --timeout 60");
    site.does(1, "swap");
    site.does(0, "waitstate PRIM --timeout 60");
    site.pair.cluster.power_off(1).expect("a power cut");
    site.does(0, "waitstate ALONE --timeout 60");
    leave_mixture(&site, 0);
    assert_eq!(site.shell(0, "chattr -i z; cat a z"), "old\nnew\n");
    site.pair.cluster.power_off(0).expect("a power cut");
    site.pair.cluster.revive(0).expect("it boots");
    assert!(comes_true(|| site.tries(0, "waitstate ALONE --timeout 120").is_ok()));
    assert_eq!(site.shell(0, "cat a z"), "old\nold\n");
    site.pair.cluster.revive(1).expect("it boots");
    assert_eq!(site.pair.wait_until_whole(LIMIT).ok(), Some(0));
    assert_eq!(site.shell(1, "cat a z"), "old\nold\n");
}

#[test]
fn killed_commands_neither_change_a_frozen_copy_nor_leave_the_application_down() {
    need::root();
    let mut site = BackupSite::with_ledger(Disks::Directories);
    site.does(0, "backup now");
    let mut run = site.slow_backup(1, "true");
    run.kill().and_then(|()| run.wait()).expect("it is killed");
    site.refuses(1, "backup run -- true", "another backup or restore");
    fs::write(site.path("go"), "").expect("a file");

    site.shell(0, ">later; sync .");
    let mut restore = site.restore_until(0, "is stopped");
    site.does(0, "backup cancel");
    assert!(!restore.wait().expect("it ends").success());
    let primary = site.pair.wait_until_whole(LIMIT).expect("the module runs again");

    let mut restore = site.restore_until(primary, "is stopped");
    site.pair.cluster.kill_daemon(primary).expect("it is killed");
    assert!(!restore.wait().expect("it ends").success());
    site.pair.cluster.start(primary).expect("it starts");
    let primary = site.pair.wait_until_whole(LIMIT).expect("the module runs again");
    site.shell(primary, "[ -e later ]");
}

#[test]
#[ignore = "soak: waits for several timeouts"]
fn a_restore_never_claims_success_while_the_other_node_runs_the_application() {
    const RESTORE: &str = "backup restore --point latest --no-save --yes";
    need::root();
    need::programs(&["nft"]);
    let site = BackupSite::with_ledger(Disks::Directories);
    site.does(0, "backup now");
    site.shell(0, ">later; sync .");
    let links = [(0, 1), (1, 0)].map(|(from, to)| MachineLink { from, to, network: 0 });
    let mut faults = LinkFaults::default();
    faults.cut(site.pair.cluster.lab(), &links, true).expect("a cut");
    let waits = || site.pair.status(1).and_then(|status| status.wait);
    assert!(comes_true(|| matches!(waits(), Some(WaitReason::LeaseHeld(_)))));
    site.refuses_at_once(1, RESTORE, "the witness says");
    // A stopped node does not ask the witness, so it learns the truth only when it starts.
    site.does(1, "stop");
    site.does(1, "waitstop");
    site.refuses(1, RESTORE, "NO EFFECT");
    faults.cut(site.pair.cluster.lab(), &links, false).expect("a repair");
    assert_eq!(site.pair.wait_until_whole(LIMIT).ok(), Some(0));
    site.shell(1, "[ -e later ]");

    let mut restore = site.restore_until(0, "is stopped");
    site.does(1, "prim --force");
    assert!(!restore.wait().expect("it ends").success());
    let primary = site.pair.wait_until_whole(LIMIT).expect("the module runs again");
    site.shell(primary, "[ -e later ]");
}

#[test]
#[ignore = "soak: stops and starts both nodes several times"]
fn a_forced_primary_is_restored_before_the_other_node_has_followed_it() {
    need::root();
    let site = site_with_changed_files(Disks::Directories);
    for line in ["stop", "waitstop"] {
        site.does(1, line);
    }
    site.shell(0, ">later; sync .");
    for line in ["stop", "waitstop"] {
        site.does(0, line);
    }
    site.does(1, "prim --force");
    site.does(1, "waitstate ALONE");
    assert!(site.does(1, "backup restore --point latest --yes").contains("Both nodes have"));
    assert_eq!(site.shell(0, "cat a; find .havre/diverged -name later | wc -l"), "old\n1\n");
}

/// Returns a pair whose second node is a forced primary. The first node is stopped and switched
/// off, and has the only copy of the file `later`.
fn site_with_forced_primary() -> BackupSite {
    let mut site = site_with_changed_files(Disks::Directories);
    site.pair.cluster.power_off(1).expect("a power cut");
    site.does(0, "waitstate ALONE --timeout 60");
    site.shell(0, ">later; sync .");
    for line in ["stop", "waitstop"] {
        site.does(0, line);
    }
    force_second_node(&mut site);
    site
}

fn force_second_node(site: &mut BackupSite) {
    site.pair.cluster.power_off(0).expect("a power cut");
    site.pair.cluster.revive(1).expect("it boots");
    assert!(comes_true(|| site.tries(1, "prim --force").is_ok()));
    site.does(1, "waitstate ALONE --timeout 60");
}

#[test]
#[ignore = "soak: waits for several timeouts"]
fn a_restore_waits_until_a_node_that_has_missed_a_forced_primary_has_followed_it() {
    need::root();
    let mut site = site_with_forced_primary();
    site.pair.cluster.revive(0).expect("it boots");
    assert!(comes_true(|| site.pair.status(1).is_some_and(|it| it.peers[0].alive)));
    site.refuses_at_once(1, "backup restore --point latest --yes", "has data that this node");
    site.does(0, "start");
    assert_eq!(site.pair.wait_until_whole(LIMIT).ok(), Some(1));
    assert!(site.does(1, "backup restore --point latest --yes").contains("Both nodes have"));
}

#[test]
#[ignore = "soak: waits for several timeouts"]
fn a_forced_primary_serves_again_if_the_other_node_returns_during_its_restore() {
    need::root();
    for is_mixture in [false, true] {
        let mut site = site_with_forced_primary();
        if is_mixture {
            leave_mixture(&site, 1);
            site.pair.cluster.revive(0).expect("it boots");
            site.refuses(1, "waitstate ALONE --timeout 15", "");
            site.refuses(0, "prim", "gives the restore up");
            assert!(!site.does(0, "state").contains("changes may be lost"));
            site.shell(1, "chattr -i z");
        } else {
            let mut restore = site.restore_until(1, "is stopped");
            site.pair.cluster.power_off(1).expect("a power cut");
            restore.wait().expect("it ends");
            [0, 1].into_iter().for_each(|node| site.pair.cluster.revive(node).expect("it boots"));
        }
        assert!(comes_true(|| site.tries(1, "waitstate ALONE --timeout 120").is_ok()));
        let content = if is_mixture { "old\nold\n" } else { "new\nnew\n" };
        assert_eq!(site.shell(1, "cat a z"), content);
        // A resumed restore starts the other node itself.
        drop(site.tries(0, "start"));
        assert_eq!(site.pair.wait_until_whole(LIMIT).ok(), Some(1));
        assert_eq!(site.shell(0, "find .havre/diverged -name later | wc -l"), "1\n");
    }
}

#[test]
#[ignore = "soak: waits for several timeouts"]
fn a_node_that_returns_during_a_restore_neither_advises_nor_accepts_prim() {
    need::disks();
    let mut site = site_with_changed_files(Disks::Two);
    site.pair.cluster.power_off(1).expect("a power cut");
    site.does(0, "waitstate ALONE --timeout 60");
    force_second_node(&mut site);
    let mut restore = site.restore_until(1, "is stopped");
    site.shell(1, "fsfreeze -f ..");
    let revived = site.pair.cluster.revive(0);
    comes_true(|| site.tries(0, "state").is_ok_and(|it| it.contains("node2 is restoring")));
    let state = site.tries(0, "waitstate WAIT --timeout 20").and(site.tries(0, "state"));
    let commands = [(0, "prim"), (0, "start"), (1, "prim"), (1, "start")];
    let replies = commands.map(|(node, line)| site.tries(node, line));
    site.shell(1, "fsfreeze -u ..");
    revived.expect("it boots");
    let (state, wrong) = (state.expect("it waits"), ["`prim`", "`havre start", "data up to date"]);
    assert!(!wrong.iter().any(|it| state.contains(it)), "{state}");
    for reply in replies {
        assert!(reply.as_ref().is_err_and(|it| it.contains("wait until")), "{reply:?}");
    }
    assert!(restore.wait().expect("it ends").success());
    assert_eq!(site.pair.wait_until_whole(LIMIT).ok(), Some(1));
    assert_eq!(site.shell(0, "cat a z"), "old\nold\n");
}

#[test]
#[ignore = "soak: waits for several timeouts"]
fn without_a_witness_an_interrupted_restore_never_falls_back_to_rejected_data() {
    need::root();
    let mut site = site_with_changed_files(Disks::Directories);
    site.does(0, "cluster remove-witness");
    for line in ["stop", "waitstop"] {
        site.does(1, line);
    }
    site.does(0, "waitstate ALONE --timeout 60");
    site.shell(0, ">rejected; sync .");
    site.pair.cluster.power_off(1).expect("a power cut");
    force_second_node(&mut site);
    leave_mixture(&site, 1);
    site.pair.cluster.revive(0).expect("it boots");
    assert!(comes_true(|| site.does(1, "cmdlog").contains("has data of its own")));
    site.refuses(0, "waitstate ALONE --timeout 10", "");
    site.shell(1, "chattr -i z");
    assert!(comes_true(|| site.tries(1, "backup restore --point latest --no-save --yes").is_ok()));
    assert_eq!(site.shell(0, "[ ! -e rejected ]; cat a z"), "old\nold\n");
    assert_eq!(site.shell(0, "find .havre -name rejected | wc -l"), "1\n");
}

#[test]
#[ignore = "soak: waits until a node counts as lost"]
fn the_other_node_continues_if_the_restoring_node_loses_power() {
    need::root();
    let mut site = BackupSite::with_ledger(Disks::Directories);
    site.does(0, "backup now");
    site.shell(0, ">later; sync .");
    let mut restore = site.restore_until(0, "is stopped");
    site.pair.cluster.power_off(0).expect("a power cut");
    restore.wait().expect("it ends");
    site.does(1, "waitstate ALONE --timeout 120");
    site.shell(1, "[ -e later ]");
}

#[test]
#[ignore = "soak: waits until a disk counts as hung"]
fn the_other_node_continues_if_a_restore_on_a_hung_disk_is_cancelled() {
    need::disks();
    let site = BackupSite::with_ledger(Disks::Two);
    site.does(0, "backup now");
    site.shell(0, ">later; sync .");
    let mut restore = site.restore_until(0, "is stopped");
    // A process that writes to a frozen file system cannot even be killed.
    site.shell(0, "fsfreeze -f ..; sleep 5");
    let advice = site.tries(1, "state");
    let started = site.tries(0, "backup cancel").and(site.tries(1, "waitstate ALONE --timeout 40"));
    site.shell(0, "fsfreeze -u ..");
    started.expect("the other node serves");
    assert!(advice.as_ref().is_ok_and(|it| it.contains("Do not start it")), "{advice:?}");
    assert!(!restore.wait().expect("it ends").success());
    assert_eq!(site.pair.wait_until_whole(LIMIT).ok(), Some(1));
    site.shell(0, "[ -e later ]");
}

#[test]
#[ignore = "soak: fills two disks"]
fn a_frozen_copy_of_reflinks_never_makes_an_overwrite_fail() {
    need::disks();
    need::programs(&["mkfs.xfs", "mkfs.btrfs"]);
    let directory = tempfile::tempdir().expect("a directory");
    let spec = demo::spec(directory.path(), program()).expect("a module");
    let spec = PairSpec { timeout: Duration::from_secs(5), ..spec };
    let (top, data) = (directory.path().to_owned(), spec.replicated.clone().expect("a directory"));
    let site = BackupSite::start(directory, spec, Disks::Directories, |pair| {
        for (node, kind) in ["xfs", "btrfs"].into_iter().enumerate() {
            let (image, data) = (top.join(kind).display().to_string(), data.display());
            let make =
                format!("truncate -s 1500M {image}; mkfs.{kind} -q {image}; mount {image} {data}");
            let child = pair.cluster.spawn(node, Command::new("sh").args(["-ec", &make]));
            assert!(child.and_then(|mut it| it.wait()).is_ok_and(|status| status.success()));
        }
    });
    let write =
        |text| format!("yes {text} | dd of=db bs=1M count=750 iflag=fullblock conv=notrunc,fsync");
    // XFS would allocate hundreds of megabytes beyond the end of a growing file.
    site.shell(0, &format!("truncate -s 750M db; {}", write("one")));
    // Unlinking a file does not free its blocks while a backup program has it open.
    let reads = format!("exec 3<{}/db", data.display());
    let readers = [0, 1].map(|node| site.slow_backup(node, &reads));
    site.shell(0, &write("two"));
    fs::write(site.path("go"), "").expect("a file");
    for mut reader in readers {
        assert!(!reader.wait().expect("it ends").success(), "the backup is incomplete");
    }
    for node in 0..2 {
        let log = site.does(node, "log");
        assert!(log.contains("was removed") && !log.contains("No space"), "{log}");
    }
    let whole = site.pair.wait_until_whole(Duration::ZERO).ok();
    assert_eq!(whole, Some(0), "{}{}", site.does(0, "log"), site.does(1, "log"));
}

#[test]
#[ignore = "soak: fills a disk"]
fn the_frozen_copy_gives_way_to_replication() {
    need::disks();
    let site = BackupSite::with_ledger(Disks::Two);
    let free_mib = || site.shell(1, "df -m --output=avail . | tail -1").trim().parse::<u64>();
    let part_mib = free_mib().expect("a number") * 30 / 100;
    let grow = |name| format!("yes | head -c {part_mib}M >{name}; sync {name}");
    site.shell(0, &grow("one"));
    site.frozen(1, "[ -s one ]").expect("there is room");
    site.shell(0, &grow("two"));
    assert!(site.does(1, "log").contains("the frozen copy for backups was removed"));
    site.refuses(0, "backup now", "too little room for the frozen copy");
    assert_eq!(site.pair.wait_until_whole(Duration::ZERO).ok(), Some(0));
    assert!(!site.does(1, "log").contains("No space"));
}
