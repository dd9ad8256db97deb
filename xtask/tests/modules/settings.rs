//! Tests how the database modules keep their vital settings and the places of their data.

use std::{fs, path::Path};

use super::CheckedNode;

/// Accepts the application's present settings, as `module config` does.
const ACCEPT: &str = r#". "${0%/*}/services.sh"; eval "${STUBS:-}"; look_at_server
    note_settings 2>&1"#;

/// Prepares a start, and returns the errors and then the values of the vital settings.
fn settings_at_start(node: &CheckedNode, module: &str, variables: &[(&str, &str)]) -> String {
    let script = r#". "${0%/*}/services.sh"; eval "${STUBS:-}"; exec 2>&1; before_start
        echo "error: $(vital_settings | grep -vE '^fixed |_method |_engine ' | cut -d ' ' -f 3- |
            paste -sd '|')""#;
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
fn mysql_gets_its_logs_and_its_durability_back_before_it_starts() {
    havre_harness::need::programs(&["mariadbd", "setpriv"]);
    let node = CheckedNode::new(&[]);
    let (conf, data, fast) = (node.path("my.cnf"), node.path("data"), node.path("fast"));
    let mysql = r#"real=$SERVER SERVER=mysqld
        mysqld() { case $* in *--version) echo mysqld Ver 8.0.1 ;; *) "$real" "$@" ;; esac; }"#;
    let variables = [("MYSQL_CONF", &*conf), ("STUBS", mysql)];
    let usual = format!("[mysqld]\ndatadir = {data}\n");
    node.write("my.cnf", &usual);
    node.refusals("mariadb", ACCEPT, &variables);

    fs::create_dir(&fast).expect("the folder is writable");
    for (file, text) in [("fast/ib_logfile0", "moved"), ("fast/ibdata1", "foreign")] {
        node.write(file, text);
    }
    node.write("data/ibdata1", "own");
    node.write("data/mysqld-auto.cnf", r#"{"all": {"sync_binlog": {"Value": "0", "Meta": {}}}}"#);
    let places = format!("innodb_log_group_home_dir = {fast}\ninnodb_data_home_dir = {fast}/\n");
    let risks = "log-bin = /var/log/binlog\ninnodb_flush_method = nosync\n";
    node.write("my.cnf", &format!("{usual}{places}{risks}"));
    assert_eq!(settings_at_start(&node, "mariadb", &variables), "data|3306|1|1|0|*");
    let edited = node.read("my.cnf");
    let mut lines = edited.lines().filter(|line| !line.starts_with('#'));
    assert!(!lines.any(|it| it.contains("/fast") || it.contains("/binlog") || it.contains("nos")));
    assert_eq!([node.read("data/ib_logfile0"), node.read("data/ibdata1")], ["moved", "own"]);

    fs::create_dir(node.path("data/logs")).expect("the folder is writable");
    let stale = fs::File::create(node.path("data/logs/ib_logfile0")).expect("it is writable");
    stale.set_modified(std::time::UNIX_EPOCH).expect("the test owns the file");
    node.write("my.cnf", &format!("{usual}innodb_log_group_home_dir = logs\n"));
    node.refusals("mariadb", ACCEPT, &variables);
    settings_at_start(&node, "mariadb", &variables);
    assert_eq!(node.read("data/logs/ib_logfile0"), "moved", "an accepted folder gets the log");

    node.write("my.cnf", &format!("{usual}skip_log_bin\n"));
    node.refusals("mariadb", ACCEPT, &variables);
    node.write("data/ibtmp1", "");
    settings_at_start(&node, "mariadb", &variables);
    assert!(
        node.read("my.cnf").ends_with("\nlog_bin\n"),
        "a recovery needs the log that was in use"
    );
    fs::remove_file(node.path("data/ibtmp1")).expect("it exists");
    settings_at_start(&node, "mariadb", &variables);
    assert!(node.read("my.cnf").ends_with("\nskip_log_bin\n"));
}

#[test]
fn mysql_loses_only_the_persisted_value_that_cannot_work_here() {
    havre_harness::need::programs(&["mariadbd", "setpriv"]);
    let node = CheckedNode::new(&[]);
    let script = r#". "${0%/*}/services.sh"; stop_attempt() { :; }; "${0%/*}/postconfig"
        start() { ! grep -q /absent "$DIRECTORY/$PERSISTED"; }
        before_attempts; (start_or_fall_back start "$(settings_files)") || echo error"#;
    let entry = |name, value| format!(r#""{name}":{{"Value":"{value}","Metadata":{{"Host":""}}}}"#);
    let persisted = |entries: &str| format!(r#"{{"Version":2,"variables":{{{entries}}}}}"#);
    let start = |entries: &[String]| {
        node.write("data/mysqld-auto.cnf", &persisted(&entries.join(",")));
        node.refusals("mariadb", script, &[("MYSQL_CONF", &node.path("my.cnf"))])
    };
    node.write("my.cnf", &format!("[mysqld]\ndatadir = {}\n", node.path("data")));
    let usual = entry("wait_timeout", r#"a \",} b"#);
    assert_eq!(start(&[usual.clone(), entry("innodb_tmpdir", "/absent")]), "");
    assert_eq!(node.read("data/mysqld-auto.cnf"), persisted(&usual));
    fs::remove_file(node.path("data/.mysqld-auto.cnf.havre-good")).expect("it exists");
    fs::remove_file(node.path(".my.cnf.havre-good")).expect("it exists");
    assert_eq!(start(&[usual, entry("ssl_key", "/absent")]), "error\n");
}

#[test]
fn mariadb_may_read_its_option_files_but_not_those_of_clients() {
    havre_harness::need::root();
    havre_harness::need::programs(&["setpriv"]);
    let node = CheckedNode::new(&[]);
    let script = r#". "${0%/*}/services.sh"; cd "$SAFEUSERVAR"; DATA=$DIRECTORY
        chmod 755 .; chown 65534:65534 data; chmod 600 conf.d/*; reveal_option_files
        for file in conf.d/*; do ! as_server test -r "$file" || echo "error: $file"; done"#;
    fs::create_dir(node.path("conf.d")).expect("the folder is writable");
    node.write("my.cnf", &format!("!includedir {}\n", node.path("conf.d")));
    node.write("conf.d/server.cnf", "[mysqld]\nbind-address = *\n");
    node.write("conf.d/client.cnf", "[client]\npassword = secret\n");
    let readable = node.refusals("mariadb", script, &[("MYSQL_CONF", &node.path("my.cnf"))]);
    assert_eq!(readable, "error: conf.d/server.cnf\n");
}

#[test]
fn redis_loses_only_the_lines_that_it_rejects() {
    havre_harness::need::programs(&["redis-server", "setpriv"]);
    let node = CheckedNode::new(&[]);
    node.write("data/redis.conf", &format!("tcp-keepalve 60\r\ninclude {}\n", node.path("more")));
    node.write("more", "maxmemory 400mb\n  timeout soon\n");
    let script = r#". "${0%/*}/services.sh"; look_at_server() { SERVER=redis-server DATA=.; }
        repair_settings && ! repair_settings && echo error: repaired once"#;
    let output = node.refusals("redis", script, &[("REDIS_CONF", &node.path("data/redis.conf"))]);
    assert!(output.contains("repaired once"), "{output}");
    let text = node.read("more");
    assert_eq!(Vec::from_iter(text.lines().filter(|it| !it.starts_with('#'))), ["maxmemory 400mb"]);
}

#[test]
fn nginx_keeps_edits_that_need_each_other_and_gets_a_renamed_file_back() {
    havre_harness::need::programs(&["setpriv"]);
    let node = CheckedNode::new(&[]);
    let script = r#". "${0%/*}/services.sh"; . "${0%/*}/links.sh"; . "${0%/*}/fallback.sh"
        stop_attempt() { :; }
        start() {
            ! grep -q typo "$SITES"/* && { ! [ -e "$SITES/app" ] || grep -q backend "$SITES"/*; }
        }
        (start_or_fall_back start "$(ls -d "$SITES"/*)"); echo error: $(ls "$SITES")"#;
    fs::create_dir(node.path("sites")).expect("the folder is writable");
    let start = || node.refusals("nginx", script, &[("SITES", &node.path("sites"))]);
    node.write("sites/main", "usual");
    start();
    for (name, text) in [("app", "proxy"), ("test", "typo"), ("upstream", "backend")] {
        node.write(&format!("sites/{name}"), text);
    }
    assert_eq!(start().trim(), "error: app main upstream");
    fs::remove_file(node.path("sites/main")).expect("it exists");
    node.write("sites/renamed", "usual, with a typo");
    assert_eq!(start().trim(), "error: app main upstream");
}

#[test]
fn nginx_starts_although_a_linked_site_is_broken_or_renamed() {
    havre_harness::need::programs(&["setpriv"]);
    let node = CheckedNode::new(&[("nginx", "")]);
    let script = r#". "${0%/*}/nginx.sh"; . "${0%/*}/services.sh"; . "${0%/*}/links.sh"
        . "${0%/*}/fallback.sh"; stop_attempt() { :; }; cd "$SAFEUSERVAR"; eval "$EDIT"
        start() {
            served=$(cat enabled/* 2>/dev/null) && [ "$served" = usual ]
        }
        (start_or_fall_back start "$(configuration_files)") && echo error: $(cat enabled/*)"#;
    node.write("nginx.conf", "include enabled/*;");
    for edit in [
        "mkdir enabled sites; echo usual >sites/main; ln -s ../sites/main enabled",
        "echo typo >sites/new; ln -s ../sites/new enabled",
        "ln -s ../sites/misspelt enabled",
        "ln -s sites/main enabled/relative",
        "ln -s ../sites/main enabled/twice",
        "ln -s ../sites enabled",
        "ln -sfT ../sites/misspelt enabled/main",
        "mv sites/main sites/renamed",
    ] {
        let variables = [("NGINX_CONF", &*node.path("nginx.conf")), ("EDIT", edit)];
        assert_eq!(node.refusals("nginx", script, &variables), "error: usual\n", "{edit}");
    }
}

#[test]
#[ignore = "soak: an ordinary test covers the usual case"]
fn redis_goes_back_to_its_last_good_files_but_keeps_its_memory_limit() {
    havre_harness::need::programs(&["setpriv"]);
    let node = CheckedNode::new(&[]);
    let script = r#". "${0%/*}/services.sh"; stop_attempt() { :; }; cd "$SAFEUSERVAR"
        server_commands() { echo "redis-server $SAFEUSERVAR/redis.conf"; }
        start() { before_start; look_at_server; [ -e more ] && [ "$(setting logfile)" = usual ]; }
        eval "$EDIT"; before_attempts
        (start_or_fall_back start "$(settings_files)") && look_at_server &&
            echo "error: $(setting maxmemory 0)""#;
    let [data, more] = ["data", "more"].map(|name| node.path(name));
    node.write("redis.conf", &format!("dir {data}\ninclude {more}\n"));
    node.write("more", "logfile usual\nmaxmemory 1gb\n");
    for (edit, limit) in [
        ("", "1gb"),
        ("sed -i 's/usual/typo/; s/1gb/2gb/' more", "2gb"),
        ("mv more renamed", "2gb"),
        ("echo logfile typo >more", "0"),
    ] {
        let output = node.refusals("redis", script, &[("EDIT", edit)]);
        assert_eq!(output, format!("error: {limit}\n"), "{edit}");
    }
}

#[test]
fn a_fallback_leaves_files_of_root_alone_that_only_the_servers_user_has_named() {
    havre_harness::need::root();
    havre_harness::need::programs(&["setpriv", "namei"]);
    let node = CheckedNode::new(&[]);
    let script = r#". "${0%/*}/services.sh"; cd "$SAFEUSERVAR"
        server_commands() { echo "redis-server $SAFEUSERVAR/own/main"; }
        mkdir own own/more; touch linked included granted redis-extra own/more/file
        ln -s ../linked own/link; ln -s .. own/folder; ln -s ../granted own/roots
        for name in included redis-extra own/more/file; do
            echo "include $PWD/$name"
        done >own/main
        chown -h nobody own own/main own/link own/folder
        echo error: $(with_targets "$(settings_files
            printf "$PWD/own/%s\n" link folder/linked roots)" | sed "s,$PWD/,,")"#;
    assert_eq!(
        node.refusals("redis", script, &[]),
        "error: own/main redis-extra own/more/file own/link own/roots granted\n"
    );
}

#[test]
fn redis_falls_back_with_its_edited_users_and_with_enough_databases() {
    havre_harness::need::programs(&["setpriv"]);
    let node = CheckedNode::new(&[]);
    let script = r#". "${0%/*}/services.sh"; stop_attempt() { :; }; cd "$SAFEUSERVAR"
        server_commands() { echo "redis-server $SAFEUSERVAR/redis.conf"; }
        start() { before_start; look_at_server; [ -z "$(setting tls-port)" ]; }
        before_attempts
        (start_or_fall_back start "$(settings_files)") && look_at_server &&
            echo error: $(setting databases) $(say "$SETTINGS" | grep '^user ')"#;
    for (lines, expected) in [
        (
            "databases 20\nuser default on >old\nuser gone on",
            "20 user default on >old user gone on",
        ),
        ("tls-port 1\ndatabases 4\nuser default on \">a b\"", "20 user default on \">a b\""),
        ("tls-port 1\ndatabases 30", "30"),
    ] {
        node.write("redis.conf", &format!("dir {}\n{lines}\n", node.path("data")));
        assert_eq!(node.refusals("redis", script, &[]), format!("error: {expected}\n"));
    }
}

#[test]
fn only_an_edit_that_prevents_the_start_is_taken_back() {
    havre_harness::need::programs(&["setpriv"]);
    let node = CheckedNode::new(&[]);
    let [main, other] = ["main.conf", "data/other.conf"];
    let files = format!("{}\n{}", node.path(main), node.path(other));
    let start = |failures: &str| {
        let script = r#". "${0%/*}/services.sh"; stop_attempt() { :; }; echo "$FAILURES" >"$COUNT"
            start() {
                left=$(cat "$COUNT") && echo $((left - 1)) >"$COUNT"
                [ "$left" -le 0 ] && ! say "$FILES" | xargs cat 2>/dev/null | grep -q typo
            }
            (start_or_fall_back start "$FILES"); echo "error: status $?""#;
        let count = node.path("count");
        let variables = [("FILES", &*files), ("FAILURES", failures), ("COUNT", &*count)];
        node.refusals("mariadb", script, &variables).contains("status 0")
    };
    node.write(main, "first");
    assert!(start("0"));
    node.write(main, "second");
    assert!(start("1"), "the failure has passed");
    assert_eq!(node.read(main), "second");

    node.write(main, "third");
    node.write(other, "typo");
    assert!(!start("99"));
    assert_eq!([node.read(main), node.read(other)], ["third", "typo"], "no edit was the cause");
    assert!(start("0"));
    assert!(!Path::new(&node.path(other)).exists());
    assert_eq!([node.read(main), node.read("data/.other.conf.havre-failed")], ["third", "typo"]);

    node.write(main, "typo");
    node.write(other, "typo");
    assert!(start("0"));
    assert_eq!(node.read(main), "third");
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
        let node = |name| CheckedNode::new(&[("isql-fb", ""), ("uname", name)]);
        let pair = Self(["echo a", "echo b"].map(node));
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
    pair.run(0, "data/y", "stop_prim PRIM STOP stop");
    pair.run(1, "data/absent", "postconfig");
    assert_eq!(pair.start(1), "data/y", "the copy has not reached this node");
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
fn a_move_that_was_not_replicated_lapses_when_the_other_node_serves() {
    let pair = FirebirdPair::new();
    let record = pair.0[0].path("data/.havre-data-places");
    assert_eq!(pair.start(0), "data/x");
    fs::create_dir(format!("{record}.new")).expect("the folder is writable");
    pair.run(0, "data/y", "check_services");
    fs::remove_dir(format!("{record}.new")).expect("it is empty");
    assert_eq!([pair.start(1), pair.start(0)], ["data/x"; 2]);

    pair.run(0, "data/z", "check_services");
    fs::remove_file(record).expect("it exists");
    assert_eq!([pair.start(0), pair.start(1)], ["data/z"; 2], "a deleted record is replaced");
}

#[test]
fn an_alias_that_was_added_on_one_node_reaches_the_other() {
    let pair = FirebirdPair::new();
    let added = format!("\ncrm = {}", pair.0[0].path("data/y"));
    for more in [&*added, ""] {
        pair.run(1, "data/x", "postconfig");
        pair.run(0, &format!("data/x{more}"), "check_services");
        pair.start(1);
        assert_eq!(pair.0[1].read("databases.conf").contains("crm = "), !more.is_empty());
    }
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
        start*) echo active >"$SAFEUSERVAR/state" ;;
        *stop*) echo inactive >"$SAFEUSERVAR/state" ;;
        is-active*) cat "$SAFEUSERVAR/state" ;;
        esac"#;
    let programs = [("redis-server", ""), ("redis-cli", "")];
    let node = CheckedNode::new(&[&programs[..], &[("systemctl", systemctl)]].concat());
    node.write("state", "active");
    let (conf, data, files) = (node.path("redis.conf"), node.path("data"), node.path(""));
    let run = |script: &str, settings: &str| {
        node.write("redis.conf", &format!("appendonly yes\nappendfsync always\n{settings}"));
        let own = [("SERVICES", "redis"), ("SYSTEMD_RUNS", &files), ("REDIS_CONF", &conf)];
        let script = format!(r#""${{0%/*}}"/{script} >"$SAFEUSERVAR/output" 2>&1 || echo error"#);
        node.refusals("redis", &script, &own).is_empty()
    };
    let gate = node.path("redis.service.d/havre-gate-");
    let is_armed = || Path::new(&gate).exists() && !Path::new(&format!("{gate}.idle")).exists();
    let old = format!("dir {data}");
    assert!(run("postconfig", &old) && run("start_prim", &old) && is_armed());
    assert!(node.read("output").contains("redis already runs, so it is killed first"));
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

    node.write("state", "active");
    fs::remove_file(node.path("redis-cli")).expect("it exists");
    assert!(!run("check_services", &old));
    assert!(node.read("output").starts_with("cannot probe: "), "{}", node.read("output"));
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
