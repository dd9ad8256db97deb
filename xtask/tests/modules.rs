//! Tests that the shipped modules follow the same rules as users' modules.
#![cfg(unix)]

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use havre_core::config::{cluster, module, script};

havre_harness::install!();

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
fn shellcheck_finds_nothing() {
    let mut scripts = scripts();
    let mut seen = BTreeSet::new();
    scripts.retain(|path| seen.insert(path.canonicalize().expect("no link leads nowhere")));
    havre_harness::need::programs(&["shellcheck"]);
    let done = Command::new("shellcheck").args(scripts).output().expect("shellcheck runs");
    let output = [done.stdout, done.stderr].concat();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&output));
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
        command.env("SAFEUSERVAR", self.path(""));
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

/// Accepts the application's present settings, as `module config` does.
const ACCEPT: &str = r#". "${0%/*}/services.sh"; eval "${STUBS:-}"; look_at_server
    note_settings 2>&1"#;

/// Prepares a start, and returns the errors and then the values of the vital settings.
fn settings_at_start(node: &CheckedNode, module: &str, variables: &[(&str, &str)]) -> String {
    let script = r#". "${0%/*}/services.sh"; eval "${STUBS:-}"; exec 2>&1; before_start
        echo "error: $(vital_settings | cut -d ' ' -f 3- | paste -sd '|')""#;
    let output = node.refusals(module, script, variables);
    output.trim_start_matches("error: ").trim_end().replace(&node.path(""), "")
}

#[test]
fn mariadb_gets_its_data_and_its_clients_back_before_it_starts() {
    havre_harness::need::programs(&["mariadbd", "mariadb-admin", "setpriv"]);
    let node = CheckedNode::new(&[]);
    let (conf, data) = (node.path("my.cnf"), node.path("data"));
    let variables = [("MYSQL_CONF", &*conf)];
    fs::create_dir(node.path("data/mysql")).expect("the folder is writable");
    let usual = format!("[mysqld]\ndatadir = {data}\n");
    node.write("my.cnf", &format!("!include {}\n", node.path("server.cnf")));
    let after = |settings: &str| {
        node.write("server.cnf", &format!("{usual}{settings}\n"));
        settings_at_start(&node, "mariadb", &variables)
    };
    assert!(after("datadir = /opt/other").contains("/opt/other, which is not replicated"));
    node.write("server.cnf", &usual);
    node.refusals("mariadb", ACCEPT, &variables);
    for change in [
        &format!("datadir = {data}/other"),
        "innodb_flush_log_at_trx_commit = 2",
        "log_bin = binlog",
        "innodb_flush_log_at_trx_commit = 1\n[galera]\ninnodb_flush_log_at_trx_commit = 0",
        "[mariadb]\ndatadir=/opt/other\nport = 3307\nskip-networking\nbind-address = 10.0.0.1",
        "bind-address = ::1\n[mysqld2]\nbind-address = 127.0.0.2",
    ] {
        assert_eq!(after(change), "data|3306|1|1|0|*", "{change}");
    }
    assert!(node.read("server.cnf").ends_with("[mysqld2]\nbind-address = 127.0.0.2\n"));
    assert_eq!(
        after("bind-address = 10.0.0.9"),
        "data|3306|1|1|0|10.0.0.9",
        "it admits the clients"
    );

    fs::remove_dir(node.path("data/mysql")).expect("it is empty");
    assert_eq!(
        after(&format!("datadir = {data}/new")),
        "data/new|3306|1|1|0|*",
        "the data have moved"
    );
    fs::create_dir_all(node.path("data/new/mysql")).expect("the folder is writable");
    assert_eq!(after(""), "data/new|3306|1|1|0|*", "a node with the old settings follows them");

    node.write("server.cnf", &format!("{usual}bind-address = 127.0.0.1\n"));
    node.refusals("mariadb", ACCEPT, &variables);
    assert_eq!(
        after("bind-address = 127.0.0.1"),
        "data/new|3306|1|1|0|127.0.0.1",
        "the address was accepted, and the old place is no new decision"
    );
}

#[test]
fn firebird_gets_its_databases_and_its_clients_back_before_it_starts() {
    havre_harness::need::programs(&["setpriv", "flock"]);
    let node = CheckedNode::new(&[("isql-fb", "")]);
    let (files, database) = (node.path(""), node.path("data/shop.fdb"));
    let variables = [("FIREBIRD_ETC", &*files)];
    node.write("data/shop.fdb", "");
    node.write("databases.conf", &format!("shop = {database}\n"));
    node.write("firebird.conf", "");
    node.refusals("firebird", ACCEPT, &variables);
    for aliases in ["", "shop = /opt/copy.fdb\n"] {
        node.write("databases.conf", aliases);
        node.write("firebird.conf", "RemoteBindAddress = localhost\n");
        assert_eq!(settings_at_start(&node, "firebird", &variables), "data/shop.fdb|3050|");
    }

    let point_at = |name: &str| node.write("databases.conf", &format!("shop = {files}data/{name}"));
    let start = || settings_at_start(&node, "firebird", &variables);
    let run = |script: &str| {
        let script = format!(r#"SERVICES= sh "${{0%/*}}/{script}" 2>&1"#);
        node.refusals("firebird", &script, &variables)
    };
    point_at("typo.fdb");
    assert!(run("check_services").contains("typo.fdb, which does not exist"));
    assert_eq!(start(), "data/shop.fdb|3050|");
    for (name, script) in [("new.fdb", "check_services"), ("newer.fdb", "stop_prim")] {
        node.write(&format!("data/{name}"), "");
        point_at(name);
        assert!(!start().contains(name), "the server has never used that alias");
        node.write("application-was-started", "");
        point_at(name);
        assert_eq!(run(script), "");
        point_at("shop.fdb");
        node.write("data/shop.fdb", "a late write");
        assert_eq!(start(), format!("data/{name}|3050|"), "the one that served last stays");
    }
}

/// Two Firebird nodes with the alias `shop`. They share the first one's replicated directory.
struct FirebirdPair([CheckedNode; 2]);

impl FirebirdPair {
    fn new() -> Self {
        havre_harness::need::programs(&["setpriv", "flock"]);
        let pair = Self([(); 2].map(|()| CheckedNode::new(&[("isql-fb", "")])));
        pair.0[1].write("userconfig.xml", &pair.0[0].read("userconfig.xml"));
        for name in ["data/x", "data/y", "data/z", "outside"] {
            pair.0[0].write(name, name);
        }
        (0..2).for_each(|node| pair.run(node, "data/x", "postconfig"));
        pair
    }

    /// Points the node's alias at `place`, and runs a script.
    fn run(&self, node: usize, place: &str, script: &str) {
        let (node, path) = (&self.0[node], self.0[0].path(place));
        node.write("databases.conf", &format!("shop = {path}"));
        node.write("application-was-started", "");
        let script = format!(r#"SERVICES= "${{0%/*}}"/{script} 2>&1"#);
        node.refusals("firebird", &script, &[("FIREBIRD_ETC", &node.path(""))]);
    }

    /// Returns the content of the database that the node opens.
    fn start(&self, node: usize) -> String {
        let node = &self.0[node];
        let settings = settings_at_start(node, "firebird", &[("FIREBIRD_ETC", &node.path(""))]);
        let (place, _) = settings.split_once('|').expect(&settings);
        assert!(place.contains("data/"), "{place} is not replicated");
        node.read(place)
    }
}

#[test]
fn only_a_new_decision_leads_away_from_the_place_that_served_last() {
    let pair = FirebirdPair::new();
    assert_eq!(pair.start(0), "data/x");
    pair.run(1, "data/y", "postconfig");
    assert_eq!(pair.start(1), "data/x", "a copy of a running database lacks writes");
    for (old, new) in [("data/x", "data/y"), ("data/y", "data/x"), ("data/x", "data/y")] {
        pair.run(0, old, "stop_prim PRIM STOP stop");
        (0..2).for_each(|_| pair.run(0, new, "postconfig"));
        assert_eq!([pair.start(0), pair.start(1)], [new; 2]);
    }
    pair.run(0, "data/y", "stop_prim PRIM STOP stop");
    pair.run(1, "data/x", "postconfig");
    pair.run(0, "data/z", "postconfig");
    assert_eq!(pair.start(1), "data/y", "this node has only missed a move");
    assert_eq!(pair.start(0), "data/y", "a move lapses once the old data have served again");
}

#[test]
fn firebird_follows_no_older_copy_and_misses_no_alias() {
    let pair = FirebirdPair::new();
    let (node, header) = (&pair.0[0], |next: char| format!("{:36}{next:16}", ""));
    node.write("data/x", &header('2'));
    for copy in ["data/y", "outside"] {
        node.write(copy, &header('1'));
        pair.run(0, copy, "check_services");
        assert_eq!(pair.start(0), header('2'), "{copy}");
    }
    node.write("databases.conf", "");
    let checker = r#"SERVICES= "${0%/*}/check_services""#;
    let output = node.refusals("firebird", checker, &[("FIREBIRD_ETC", &node.path(""))]);
    assert_eq!(output, "error: the alias shop has been removed\n");
}

#[test]
fn data_behind_a_link_are_brought_back_before_a_start() {
    let pair = FirebirdPair::new();
    let (link, target) = (pair.0[0].path("data/x"), pair.0[0].path("outside"));
    fs::remove_file(&link).expect("it exists");
    std::os::unix::fs::symlink(&target, &link).expect("links");
    assert_eq!(pair.start(0), "outside");
    assert!(!Path::new(&link).is_symlink());
}

#[test]
fn an_unreplicated_copy_is_imported_if_it_has_served_last() {
    for (script, next, content) in [
        ("check_services", 0, "outside"),
        ("stop_prim PRIM WAIT stop", 1, "outside"),
        ("check_services", 1, "data/x"),
    ] {
        let pair = FirebirdPair::new();
        pair.run(0, "outside", script);
        assert_eq!([pair.start(next), pair.start(1 - next)], [content; 2], "{script}");
        assert_eq!(pair.0[0].read("data/x"), "data/x");
    }
}

#[test]
fn firebird_keeps_its_included_files_and_the_blocks_of_its_aliases() {
    havre_harness::need::programs(&["setpriv", "flock"]);
    let node = CheckedNode::new(&[("isql-fb", r#"echo "$6" >"$SAFEUSERVAR/probed""#)]);
    let (files, database) = (node.path(""), node.path("data/shop.fdb"));
    let variables = [("FIREBIRD_ETC", &*files)];
    node.write("data/shop.fdb", "");
    node.write("databases.conf", &format!("shop = {database}\n{{\n  Temp = /tmp\n}}\n"));
    node.write("firebird.conf", "SecurityDatabase = /accounts");
    node.refusals("firebird", ACCEPT, &variables);
    node.write("firebird.conf", "");
    node.write("own.conf", "shop = /opt/copy.fdb {\nTemp = /tmp\n}\n");
    for aliases in ["", "include  own.conf", "include $(this)/o*.conf\n"] {
        node.write("databases.conf", aliases);
        let settings = settings_at_start(&node, "firebird", &variables);
        assert_eq!(settings, "data/shop.fdb|{|Temp=/tmp|}|3050||/accounts", "{aliases}");
    }
    node.write("firebird.conf", "RemoteServicePort = 1\n");
    node.refusals("firebird", r#". "${0%/*}/services.sh"; application_answers"#, &variables);
    assert_eq!(node.read("probed"), "localhost/3050:havre_checker\n", "the edit is not in effect");
}

#[test]
fn the_checker_notes_the_place_of_moved_data_if_the_start_could_not() {
    havre_harness::need::programs(&["setpriv", "flock"]);
    let node = CheckedNode::new(&[("redis-server", "echo v=7.0.15")]);
    let (conf, data) = (node.path("redis.conf"), node.path("data"));
    let variables = [("REDIS_CONF", &*conf), ("STUBS", REDIS_STUB)];
    node.write("redis.conf", &format!("dir {data}\n"));
    node.refusals("redis", ACCEPT, &variables);
    let obstacle = node.path("data/.havre-data-places.new");
    fs::create_dir(&obstacle).expect("the folder is writable");
    node.write("redis.conf", &format!("dir {data}/new\n"));
    assert!(settings_at_start(&node, "redis", &variables).starts_with("data/new|"));
    fs::create_dir_all(node.path("data/new/appendonlydir")).expect("the folder is writable");
    node.write("redis.conf", &format!("dir {data}\n"));
    assert!(settings_at_start(&node, "redis", &variables).starts_with("data/new|"));
    fs::remove_dir(obstacle).expect("it is empty");
    node.write("redis.conf", &format!("dir {data}/not-in-use\n"));
    let checker = r#"SERVICES= sh "${0%/*}/check_services" >/dev/null"#;
    node.refusals("redis", checker, &variables);
    assert!(node.read("data/.havre-data-places").contains(&format!("data dir {data}/new\n")));
}

#[test]
fn the_gate_checks_each_start_until_the_node_gives_the_application_up() {
    havre_harness::need::programs(&["setpriv", "flock"]);
    let systemctl = r#"case $* in
        *"=Id "*) echo redis.service ;;
        *ExecStart*) echo "{ argv[]=$SAFEUSERVAR/redis-server $REDIS_CONF ; }" ;;
        *LoadState*) echo Id=redis ;;
        is-active*) echo "$STATE" ;;
        esac"#;
    let node =
        CheckedNode::new(&[("systemctl", systemctl), ("redis-server", ""), ("redis-cli", "")]);
    let (conf, data, files) = (node.path("redis.conf"), node.path("data"), node.path(""));
    let run = |script: &str, settings: &str| {
        node.write("redis.conf", &format!("appendonly yes\nappendfsync always\n{settings}"));
        let own = [("SERVICES", "redis"), ("SYSTEMD_RUNS", &files), ("REDIS_CONF", &conf)];
        let state = if script.starts_with("stop") { "inactive" } else { "active" };
        let script = format!(r#""${{0%/*}}"/{script} >"$SAFEUSERVAR/output" 2>&1 || echo error"#);
        node.refusals("redis", &script, &[&own[..], &[("STATE", state)]].concat()).is_empty()
    };
    let is_armed = || Path::new(&node.path("redis.service.d/havre-gate-")).exists();
    let old = format!("dir {data}");
    assert!(run("postconfig", &old) && run("start_prim", &old) && is_armed());
    node.write("data/appendonly.aof", "");
    for place in ["dir /opt".to_owned(), format!("{old}/copy")] {
        assert!(run("check_services", &place), "the edit is not in effect");
        assert!(!run("approve_start", &place), "{place}");
    }
    for change in ["bind 127.0.0.1", "appendfsync no"] {
        assert!(run("approve_start", &format!("{old}\n{change}")), "{change}");
        assert!(node.read("redis.conf").contains(&format!("# Replaced by Havre: {change}")));
    }
    assert!(run("stop_prim PRIM PRIM start", &old) && is_armed());
    assert!(run("stop_prim PRIM WAIT stop", &old) && !is_armed());

    fs::remove_file(node.path("redis-cli")).expect("it exists");
    assert!(!run("check_services", &old));
    assert!(node.read("output").starts_with("cannot probe: "), "{}", node.read("output"));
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

const REDIS_STUB: &str = r#"server_commands() { echo "redis-server $REDIS_CONF"; }"#;

#[test]
fn redis_gets_its_data_and_its_password_back_before_it_starts() {
    havre_harness::need::programs(&["setpriv", "flock"]);
    let node = CheckedNode::new(&[("redis-server", "echo v=7.0.15")]);
    let (conf, data) = (node.path("redis.conf"), node.path("data"));
    let variables = [("REDIS_CONF", &*conf), ("STUBS", REDIS_STUB)];
    node.write("data/appendonly.aof", "");
    node.write("redis.conf", &format!("dir {data}\nbind *\nrequirepass \"a's b\"\n"));
    node.refusals("redis", ACCEPT, &variables);
    for (changed, password) in [
        (format!("dir {data}/other\nappendfilename x\nbind 127.0.0.1 -::1\nport 1\n"), "\"a's b\""),
        ("dir /absent\nbind *\nrequirepass new\n".to_owned(), "new"),
    ] {
        node.write("redis.conf", &changed);
        let accepted = format!("data|dump.rdb|appendonly.aof|appendonlydir|6379|{password}||*|yes");
        assert_eq!(settings_at_start(&node, "redis", &variables), accepted);
    }
    assert!(!node.read("redis.conf").contains("\ndir /absent"), "Redis would stop at that line");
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
fn redis_gets_its_append_only_file_back_before_it_starts() {
    havre_harness::need::programs(&["setpriv", "flock"]);
    let node = CheckedNode::new(&[]);
    let (conf, reset) = (node.path("redis.conf"), format!("dir {}", node.path("data")));
    let settings_after_start = |accept_loss| {
        node.write("redis.conf", &reset);
        let variables =
            [("REDIS_CONF", &*conf), ("STUBS", REDIS_STUB), ("ACCEPT_LOSS", accept_loss)];
        settings_at_start(&node, "redis", &variables);
        node.read("redis.conf")
    };
    node.write("data/dump.rdb", &"keys".repeat(25));
    assert_eq!(settings_after_start("no"), reset, "the server would start empty");
    node.write("data/appendonly.aof", "");
    assert_eq!(settings_after_start("yes"), reset);
    let restored = format!("appendfsync always\nappendonly yes\n{reset}\n");
    assert_eq!(settings_after_start("no"), restored);
}

#[test]
fn postgresql_is_refused_with_asynchronous_commits() {
    let server = r#"case $2 in '') echo 15.1 ;; "$OFF") echo off ;; *) echo on ;; esac"#;
    let runuser = r#"while [ "$1" != -- ]; do shift; done; shift; exec "$@""#;
    let node = CheckedNode::new(&[("postgres", server), ("pg_ctl", ""), ("runuser", runuser)]);
    let (programs, data) = (node.path(""), node.path("data"));
    for (off, loses) in [("nothing", false), ("fsync", true), ("synchronous_commit", true)] {
        let variables = [("PGBIN", &*programs), ("PGDATA", &data), ("OFF", off)];
        let output = node.refusals("postgresql", WHOLE_CONFCHECK, &variables);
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
