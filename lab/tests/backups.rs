//! Tests the frozen copy and the restore points on real daemons, with the real restic. Needs root.

mod interrupted;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use havre_lab::{
    demo::{self, PORT, application::Application, workload::Workload},
    machines::{
        disks::Disks,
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
#[ignore = "soak: an ordinary test covers the usual case"]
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

#[test]
#[ignore = "soak: an ordinary test covers the usual case"]
fn a_restore_neither_saves_the_mounts_of_a_chroot_nor_fails_on_them() {
    need::root();
    let site = BackupSite::with_ledger(Disks::Directories);
    site.does(0, "backup now --name early");
    site.shell(0, "mkdir -p jail/dev; touch jail/dev/stored; sync jail/dev");
    for (node, command) in [(1, "stop"), (1, "waitstop"), (0, "stop"), (0, "waitstop")] {
        site.does(node, command);
    }
    for node in [0, 1] {
        site.shell(node, "mount -t tmpfs t jail/dev; touch jail/dev/mounted");
        site.does(node, "start");
    }
    site.pair.wait_until_whole(LIMIT).expect("both serve");
    site.does(0, "backup restore --point early --yes");
    site.shell(1, "test ! -e jail");
    site.does(0, "backup restore --point before-restore --no-save --yes");
    assert_eq!(site.shell(0, "ls jail/dev"), "stored\n");
}
