//! Tests that the shipped modules follow the same rules as users' modules.
#![cfg(unix)]

#[path = "modules/clients.rs"]
mod clients;
#[path = "modules/damage.rs"]
mod damage;
#[path = "modules/durability.rs"]
mod durability;
#[path = "modules/edits.rs"]
mod edits;
#[path = "modules/postgresql.rs"]
mod postgresql;
#[path = "modules/settings.rs"]
mod settings;

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use havre_core::config::{cluster, module, script};

havre_harness::install!(|_| havre_harness::TestLoad::Moderate);

const CLUSTER: &str = "<cluster><lans><lan name=\"default\"><node name=\"a\" addr=\"10.0.0.1\"/>\
                       <node name=\"b\" addr=\"10.0.0.2\"/></lan></lans></cluster>";

fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten();
    entries.map(|entry| entry.expect("the folder is readable").path()).collect()
}

fn modules() -> Vec<PathBuf> {
    let mut found = entries(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../modules"));
    found.retain(|path| path.is_dir() && !path.ends_with("common") && !path.ends_with("windows"));
    assert!(found.len() >= 2, "mirror and postgresql at least");
    found
}

/// Returns the modules' shell scripts: every file in `bin` except awk programs, and the files in
/// `try` and its folders that begin with `#!/bin/sh`.
fn scripts() -> Vec<PathBuf> {
    let is_script = |path: &PathBuf| fs::read(path).is_ok_and(|it| it.starts_with(b"#!/bin/sh"));
    let of = |module: &PathBuf| {
        let tried = entries(&module.join("try"));
        let nested = tried.iter().flat_map(|folder| entries(folder)).collect();
        let tried = [tried, nested].concat().into_iter().filter(is_script);
        entries(&module.join("bin")).into_iter().chain(tried)
    };
    let is_shell = |path: &PathBuf| path.extension().is_none_or(|ending| ending != "awk");
    modules().iter().flat_map(of).filter(is_shell).collect()
}

#[test]
fn every_template_is_correct_once_its_placeholders_are_filled_in() {
    let cluster = cluster::parse(Path::new("cluster.xml"), CLUSTER).expect("the sample is correct");
    for module in modules() {
        let path = module.join("conf/userconfig.xml");
        let text = fs::read_to_string(&path).expect("every module has a userconfig.xml");
        let environment = BTreeMap::from([("SAFEMODULE".to_owned(), "am".to_owned())]);
        let read = |text: &str| module::parse(&path, text, &cluster.value, &environment);
        let errors = read(&text).expect_err("a template has placeholders").to_string();
        let other = |line: &&str| line.contains(": error:") && !line.contains("placeholder");
        assert_eq!(errors.lines().find(other), None, "{errors}");
        let filled = text
            .replace("VIRTUAL_IP_TO_BE_DEFINED", "10.0.0.9")
            .replace("DIRECTORY_TO_BE_DEFINED", "/srv/data")
            .replace("SERVICES_TO_BE_DEFINED", "a, b")
            .replace("_TO_BE_DEFINED", "");
        let parsed = read(&filled).unwrap_or_else(|errors| panic!("{errors}"));
        let warning = parsed
            .notices
            .iter()
            .find(|n| n.severity != havre_core::config::error::Severity::Notice);
        assert_eq!(warning, None);
    }
}

#[test]
fn every_script_is_executable_posix_shell_without_typographic_quotes() {
    for path in scripts() {
        let text = fs::read_to_string(&path).expect("scripts are text");
        assert_eq!(script::check(&path, &text), [], "{}", path.display());
        let checked = Command::new("sh").arg("-n").arg(&path).status();
        assert!(checked.expect("there is a sh").success(), "{}", path.display());
        let mode = fs::metadata(&path).expect("the script exists").permissions().mode();
        let library = path.extension().is_some_and(|extension| extension == "sh");
        assert_eq!(mode & 0o111 != 0, !library, "{}", path.display());
        assert!(library || text.starts_with("#!/bin/sh\n"), "{}", path.display());
    }
}

#[test]
fn every_mirror_fails_over_after_five_seconds() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../modules");
    for module in modules().into_iter().chain(entries(&root.join("windows"))) {
        let text = fs::read_to_string(module.join("conf/userconfig.xml")).unwrap_or_default();
        let is_quick = text.contains(r#"<heart pulse="500" timeout="5000">"#);
        assert_eq!(is_quick, text.contains(r#"mode="mirror""#), "{}", module.display());
    }
}

/// A temporary folder for running a module's `confcheck`, with stubs in place of the application's
/// programs. The subfolder `data` counts as replicated.
struct CheckedNode(tempfile::TempDir);

impl CheckedNode {
    fn new(programs: &[(&str, &str)]) -> Self {
        let node = Self(tempfile::tempdir().expect("a temporary folder"));
        fs::create_dir(node.path("data")).expect("the folder is writable");
        node.write(
            "userconfig.xml",
            &format!("<virtual_addr addr='10.0.0.9'/><replicated dir='{}'/>", node.path("data")),
        );
        for (name, script) in programs {
            node.write(name, &format!("#!/bin/sh\n{script}\n"));
            let executable = fs::Permissions::from_mode(0o755);
            fs::set_permissions(node.path(name), executable).expect("the file is ours");
        }
        node
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("the folder is writable");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect("the file was written")
    }

    /// Runs `script` as the module's `confcheck`, and returns the lines that begin with "error".
    fn refusals(&self, module: &str, script: &str, variables: &[(&str, &str)]) -> String {
        let confcheck = format!("{}/../modules/{module}/bin/confcheck", env!("CARGO_MANIFEST_DIR"));
        let mut command = Command::new("sh");
        command.args(["-c", script, &confcheck]).envs(variables.iter().copied());
        command.env("PATH", format!("{}:/usr/bin:/bin", self.path("")));
        // The scripts start thousands of programs, and loading a locale doubles the cost of each.
        // The system tests run the scripts with UTF-8.
        command.env("LC_ALL", "C").env("SAFEUSERVAR", self.path(""));
        command.env("SAFEUSERCONF", self.path("")).env("DIRECTORY", self.path("data"));
        let done = command.output().expect("there is a sh");
        assert_eq!(String::from_utf8_lossy(&done.stderr), "");
        let output = String::from_utf8_lossy(&done.stdout);
        output.split_inclusive('\n').filter(|line| line.starts_with("error")).collect()
    }
}

const WHOLE_CONFCHECK: &str = r#". "$0""#;
const LOSS: &str = "would lose confirmed writes";

#[test]
fn mariadb_and_mysql_are_refused_unless_each_commit_is_synced() {
    let server = r#"case $* in *--version) echo "mysqld  Ver $BANNER" ;;
        *) echo; echo "$GIVEN" ;; esac"#;
    let node = CheckedNode::new(&[("mariadbd", server), ("mariadb-admin", "")]);
    let (mariadb, mysql) = ("10.11.6-MariaDB", "8.4.1");
    for (banner, options, loses) in [
        (mariadb, "", false),
        (mariadb, "--log_bin=binlog", true),
        (mariadb, "--log-bin=binlog --sync_binlog=100", true),
        (mariadb, "--log_bin=binlog --sync-binlog=1", false),
        (mariadb, "--log_bin=binlog --innodb_flush_log_at_trx_commit=3", false),
        (mariadb, "--log_bin=binlog --skip-log-bin", false),
        (mariadb, "--default_storage_engine=MyISAM", true),
        (mysql, "", false),
        (mysql, "--sync_binlog=0", true),
        (mysql, "--sync_binlog=0 --disable-log-bin", false),
        (mysql, "--innodb_flush_log_at_trx_commit=3", true),
    ] {
        let given = format!("--datadir={} {options}", node.path("data"));
        let mut variables = vec![("BANNER", banner), ("GIVEN", &given), ("SERVICES", "absent")];
        let output = node.refusals("mariadb", WHOLE_CONFCHECK, &variables);
        assert_eq!(output.contains(LOSS), loses, "{banner} {options}: {output}");
        variables.push(("ACCEPT_LOSS", "yes"));
        assert!(!node.refusals("mariadb", WHOLE_CONFCHECK, &variables).contains(LOSS));
    }
}

#[test]
fn the_lock_of_a_dead_mysql_is_removed_and_its_other_directories_must_be_replicated() {
    let server = r#"case $* in *--version) echo "mysqld  Ver 8.4.1" ;;
        *) echo; echo "--datadir=$DIRECTORY --socket=$DIRECTORY/my.sock $GIVEN" ;; esac"#;
    let node = CheckedNode::new(&[("mariadbd", server), ("mariadb-admin", "exit $PING")]);
    for (ping, is_kept) in [("0", true), ("1", false)] {
        node.write("data/my.sock.lock", "");
        node.refusals("mariadb", r#". "${0%/*}/services.sh"; before_start"#, &[("PING", ping)]);
        assert_eq!(Path::new(&node.path("data/my.sock.lock")).exists(), is_kept, "{ping}");
    }
    let given = format!("--innodb_directories={};/opt/tables", node.path("data/more"));
    let variables = [("GIVEN", &*given), ("SERVICES", "absent")];
    let output = node.refusals("mariadb", WHOLE_CONFCHECK, &variables);
    assert_eq!(output.matches("innodb_directories").count(), 1, "{output}");
    assert!(output.contains("is /opt/tables, which is not replicated"), "{output}");
}

#[test]
fn a_missing_program_in_a_pipeline_is_no_failure_of_the_application() {
    let node = CheckedNode::new(&[]);
    for (check, output) in [("absent | grep .", "cannot probe"), ("echo | grep .", "no answer")] {
        let checker = r#"echo "error $("${0%/*}/check_services")""#;
        let printed = node.refusals("mirror", checker, &[("SERVICES", ""), ("CHECK", check)]);
        assert!(printed.starts_with(&format!("error {output}")), "{printed}");
    }
}

#[test]
fn a_stop_waits_for_a_start_that_somebody_else_has_begun() {
    let systemctl = r#"cd "$SAFEUSERVAR"; case $* in
        *SubState*) cat state; echo running >state ;;
        stop*) mv state stopped-in ;;
        is-active*) if [ -e state ]; then echo activating; else echo inactive; fi ;;
        esac"#;
    let node = CheckedNode::new(&[("systemctl", systemctl)]);
    node.write("state", "start\n");
    let variables = [("SERVICES", "db"), ("SYSTEMD_RUNS", &node.path(""))];
    node.refusals("mirror", r#""${0%/*}/stop_prim""#, &variables);
    assert_eq!(node.read("stopped-in"), "running\n");
}

#[test]
fn a_checker_waits_only_once_for_a_hung_systemd_and_still_notices_failures() {
    let node = CheckedNode::new(&[
        ("systemctl", r#"printf x >>"$SAFEUSERVAR/questions"; exit 124"#),
        ("redis-cli", "exit $PING"),
    ]);
    let files = node.path("");
    let group = "system.slice/redis.service";
    fs::create_dir_all(node.path(group)).expect("the folder is writable");
    node.write("redis.conf", "");
    node.write("command-of-redis", &format!("{files}redis-server {files}redis.conf"));
    let checker = concat!(env!("CARGO_MANIFEST_DIR"), "/../modules/redis/bin/check_services");
    for (ping, populated, passes) in [("0", 1, true), ("124", 1, false), ("0", 0, false)] {
        node.write("questions", "");
        node.write(&format!("{group}/cgroup.events"), &format!("populated {populated}\n"));
        let mut command = Command::new(checker);
        command.env("PATH", format!("{files}:/usr/bin:/bin")).env("PING", ping);
        command.env("SERVICES", "redis-server, redis, valkey");
        command.envs(["SAFEUSERVAR", "CONTROL_GROUPS", "SYSTEMD_RUNS"].map(|name| (name, &files)));
        let done = command.output().expect("the checker runs");
        assert_eq!(done.status.success(), passes, "{ping} {populated}: {done:?}");
        assert_eq!(node.read("questions"), "x");
    }
}

#[test]
fn postgresql_is_refused_with_asynchronous_commits() {
    let server = r#"case $2 in '') echo 15.1 ;; "$OFF") echo off ;; *) echo on ;; esac"#;
    let node = CheckedNode::new(&[("postgres", server), ("pg_ctl", "")]);
    let script = format!("PGOWNER=$(id -un); {WHOLE_CONFCHECK}");
    let (programs, data) = (node.path(""), node.path("data"));
    for (off, loses) in [("nothing", false), ("fsync", true), ("synchronous_commit", true)] {
        let variables = [("PGBIN", &*programs), ("PGDATA", &data), ("OFF", off)];
        let output = node.refusals("postgresql", &script, &variables);
        assert_eq!(output.contains(LOSS), loses, "{off}: {output}");
    }
}

#[test]
fn k3s_is_refused_unless_its_replicated_database_syncs_each_commit() {
    let node = CheckedNode::new(&[]);
    let script = r#". "${0%/*}/confcheck.sh"; . "${0%/*}/datastore.sh"
        require_datastore "$ENDPOINT" "$DIRECTORY"; conclude"#;
    let refusals = |endpoint: &str| node.refusals("k3s", script, &[("ENDPOINT", endpoint)]);
    let by_default = refusals("");
    assert!(by_default.contains(LOSS), "{by_default}");
    let advised = by_default.split('"').find_map(|part| part.strip_prefix("datastore-endpoint: "));
    assert_eq!(refusals(advised.expect("the remedy has the setting")), "");
    for (endpoint, refusal) in [
        ("sqlite://db/state.db?_journal_mode=wal&_sync=2", ""),
        ("sqlite://db/state.db?_journal=WAL", LOSS),
        ("sqlite://db/state.db?_journal=WAL&_synchronous=FULL&_sync=NORMAL", LOSS),
        ("sqlite://db/state.db?_journal=OFF&_synchronous=FULL", LOSS),
        ("sqlite://file:/opt/state.db?_journal=WAL&_synchronous=FULL", "is not replicated"),
        ("postgres://db", "external database"),
    ] {
        let output = refusals(endpoint);
        assert!(output.contains(refusal), "{endpoint}: {output}");
        assert_eq!(output.is_empty(), refusal.is_empty(), "{endpoint}: {output}");
    }
}

#[test]
fn a_guest_is_refused_unless_its_tpm_is_kept_replicated_and_synced() {
    havre_harness::need::programs(&["xmllint"]);
    let virsh = r#"case $1 in version) echo "libvirt $LIBVIRT" ;;
        dominfo) echo Persistent: yes ;; dumpxml) cat "$DIRECTORY/web.xml" ;; esac"#;
    let node = CheckedNode::new(&[("virsh", virsh), ("qemu-img", "")]);
    let refusals = |libvirt: &str, backend: &str| {
        let devices = format!("<devices><tpm><backend {backend}</backend></tpm></devices>");
        let domain = format!("<domain><name>web</name><uuid>1-2</uuid>{devices}</domain>");
        node.write("data/web.xml", &domain);
        let variables = [
            ("LIBVIRT", libvirt),
            ("GUEST", "web"),
            ("MANAGER", "libvirt"),
            ("ACCELERATOR", "tcg"),
            ("BRIDGES", "none"),
            ("PROBE", "none"),
        ];
        // Remove `require_watch`, which would end the check immediately on a machine without
        // systemd.
        let script = r#"eval "$(sed /^require_watch/d "$0")""#;
        node.refusals("kvm", script, &variables)
    };
    let source = |kind: &str| format!("<source type='{kind}' path='{}'/>", node.path("data/tpm"));
    let kept = |kind: &str| format!("type='emulator' persistent_state='yes'>{}", source(kind));
    let good = refusals("10.10.0", &kept("file"));
    assert!(good.contains("--keep-nvram --keep-tpm web"), "{good}");
    assert_eq!(good.matches("TPM").count(), 1, "{good}");
    for (libvirt, backend, refusal) in [
        ("10.10.0", format!("type='emulator'>{}", source("file")), "libvirt deletes"),
        ("10.10.0", kept("dir"), LOSS),
        ("9.0.0", kept("file"), "/var/lib/libvirt/swtpm/1-2, which is not replicated"),
        ("10.10.0", "type='passthrough'>".to_owned(), "belongs to one node"),
    ] {
        let output = refusals(libvirt, &backend);
        assert!(output.contains(refusal), "{libvirt} {backend}: {output}");
    }
}
