//! Tests that what clients depend on survives a failover and a fallback: rules, TLS and reloads.

use super::CheckedNode;

/// Gives the folders `etc` and `var` to the node `$NODE`, and defines the tests' commands. The
/// application's user is `nobody`, who owns `data` and `etc/own`.
const PRELUDE: &str = r#"cd "$SAFEUSERVAR"; export TOP=$PWD; BIN=${0%/*}; chmod 755 .
    chown nobody data; umask 022
    if [ -d "$NODE" ]; then mv "$NODE"/* .; else
        mkdir "$NODE" var etc etc/own; chown nobody etc/own
    fi
    trap 'cd "$TOP"; mv etc var "$NODE"' EXIT
    export SAFEUSERVAR=$TOP/var PGOWNER=nobody PGBIN=$TOP PGDATA=$TOP/data PGSOCKETS=$TOP/run \
        PGCONF=$TOP/etc/own/postgresql.conf PGLOG=$TOP/log RULES=$TOP/etc/own/pg_hba.conf \
        MYSQL_CONF=$TOP/etc/my.cnf REDIS_CONF=$TOP/etc/own/redis.conf NGINX_CONF=$TOP/etc/nginx.conf
    start() { "$BIN/start_prim" >"$TOP/output" 2>&1 || cat "$TOP/output"; }
    check() { "$BIN/check_answer" >/dev/null; }
    verdict() { "$BIN/confcheck" repeated | grep -E '^same: (checksum|ssl)|^error: ssl'; }
    services() { sh -c '. "${0%/*}/services.sh"
        server_commands() { echo "redis-server $REDIS_CONF"; }; '"$1" "$0" >/dev/null; }
    as_user() { setpriv --reuid=nobody --regid="$(id -g nobody)" --clear-groups sh -c "$1"; }
    certify() {
        openssl req -x509 -newkey ed25519 -nodes -subj "/CN=$2" -keyout "$1.key" -out "$1.crt" \
            2>/dev/null && chgrp "$(id -g nobody)" "$1.key" && chmod 640 "$1.key"
    }
    subject() { openssl x509 -noout -subject -in "$1.crt" | sed 's/.*= *//'; }
    echo error: $(eval "$COMMANDS" 2>&1)"#;

const POSTGRESQL: [(&str, &str); 4] = [
    ("pg_ctl", r#"! grep -E 'typo|unstartable' "$RULES" "$PGCONF" >>"$PGLOG""#),
    ("pg_isready", ""),
    (
        "postgres",
        r#"[ "$1" = -C ] || exec echo 15.1
        file=${8:-$PGCONF}; file=${file#config_file=}; ! grep -q typo "$file" || exit
        { echo "fsync = 'on'"; cat "$file"; } | sed -n "s/^$2 = '\([^']*\)'.*/\1/p" | tail -n 1"#,
    ),
    (
        "psql",
        r#"! [ -e "$TOP/locked" ] || exit 2
        case $* in *hba*) grep -c typo "$RULES" ;; *) grep -c typo "$PGCONF" ;; esac; exit 0"#,
    ),
];

/// The nodes `a` and `b`, which share the replicated folder `data`.
struct ClientPair(CheckedNode, &'static str);

impl ClientPair {
    fn new(module: &'static str, programs: &[(&str, &str)], set_up: &str) -> Self {
        havre_harness::need::root();
        havre_harness::need::programs(&["setpriv", "runuser", "namei", "openssl"]);
        let pair = Self(CheckedNode::new(programs), module);
        for node in ["b", "a"] {
            assert_eq!(pair.run(node, set_up), "");
        }
        pair
    }

    fn postgresql() -> Self {
        let set_up = r#"echo 15 >data/PG_VERSION
            as_user 'echo "host first" >"$RULES"; echo "ssl = '\'off\''" >"$PGCONF"'; start"#;
        Self::new("postgresql", &POSTGRESQL, set_up)
    }

    /// Returns the output of `commands` as one line.
    fn run(&self, node: &str, commands: &str) -> String {
        let output = self.0.refusals(self.1, PRELUDE, &[("NODE", node), ("COMMANDS", commands)]);
        output.trim_start_matches("error:").trim().replace(&self.0.path(""), "")
    }

    fn has_same_verdicts(&self) -> bool {
        self.run("a", "verdict") == self.run("b", "verdict")
    }
}

#[test]
fn postgresql_takes_the_last_primarys_client_rules() {
    let pair = ClientPair::postgresql();
    let start = |node| pair.run(node, r#"start; cd etc/own; cat "$RULES" apps more/* 2>&-"#);
    let edit = |commands: &str| pair.run("a", &format!("cd etc/own; {commands}; check"));
    edit(r#"echo "host second" >"$RULES""#);
    assert!(pair.has_same_verdicts(), "a failover would keep the rules");
    edit(r#"echo "host typo" >>"$RULES""#);
    assert_eq!(start("b"), "host second");
    assert_eq!(pair.0.read("a/etc/own/.pg_hba.conf.havre-good"), "host second\n");

    pair.run("a", r#"echo "host third" >"$RULES""#);
    assert!(!pair.has_same_verdicts());
    assert_eq!([start("a"), start("b")], ["host third", "host third"]);

    pair.run("b", r#"echo "host on both" >"$RULES""#);
    edit(r#"echo "host on both" >"$RULES""#);
    edit(r#"echo "host third" >"$RULES""#);
    assert_eq!(start("b"), "host third", "the primary has revoked that rule");
    assert_eq!(pair.0.read("b/etc/own/.pg_hba.conf.havre-replaced"), "host on both\n");

    edit(r#"touch "$TOP/locked"; echo "host unchecked" >"$RULES""#);
    edit(r#"echo "host typo" >"$RULES""#);
    assert_eq!([start("b"), start("a")], ["host unchecked"; 2]);

    edit(
        r#"rm "$TOP/locked"; printf 'host x,@apps\ninclude_dir more\n' >"$RULES"
        as_user 'echo shop >apps; mkdir more; echo host fourth >more/new.conf'"#,
    );
    assert!(pair.has_same_verdicts());
    assert_eq!(start("b"), "host x,@apps include_dir more shop host fourth");
    edit("rm more/new.conf");
    assert_eq!([start("a"), start("b")], ["host x,@apps include_dir more shop"; 2]);
}

#[test]
#[ignore = "soak: a variant of client rules that follow"]
fn a_list_in_a_folder_of_roots_follows() {
    let pair = ClientPair::postgresql();
    let name =
        r#"mkdir etc/lists; echo shop >etc/lists/apps; echo "host @../lists/apps" >"$RULES""#;
    pair.run("a", &format!("{name}; check"));
    assert!(pair.has_same_verdicts());
    assert_eq!(pair.run("b", "start; as_user 'cat etc/lists/apps'"), "shop");
    pair.run("b", "echo crm >>etc/lists/apps; check");
    let taken = pair.run("a", "start; cat etc/lists/apps; stat -c %U:%a etc/lists/apps");
    assert_eq!(taken, "shop crm root:644");
    assert_eq!(pair.run("a", "as_user 'find data ! -readable'"), "", "a backup reads every file");
    pair.run("a", "chown -R nobody data; echo mail >etc/lists/apps; check");
    assert_eq!(pair.run("b", "start; cat etc/lists/apps"), "mail");
}

#[test]
fn root_writes_nothing_that_the_applications_user_has_chosen() {
    let pair = ClientPair::postgresql();
    pair.run("b", "echo b >etc/hostname; mkdir etc/split; echo b >etc/split/list");
    pair.run(
        "a",
        r#"echo a >etc/hostname; touch -d yesterday etc/hostname
        echo hidden >etc/secret; chmod 600 etc/secret
        install -d -o nobody etc/split; as_user 'echo chosen >etc/split/list'
        echo "host @../hostname,@../secret,@../split/list" >"$RULES"; check"#,
    );
    assert_eq!(pair.run("a", "grep -rl hidden data"), "");
    let files = "start; cat etc/hostname etc/split/list etc/secret 2>&-";
    assert_eq!(pair.run("b", files), "b b");

    pair.run(
        "a",
        r#"echo a >etc/only; touch -d yesterday etc/only
        echo "host @../hostname,@../only" >"$RULES"; check"#,
    );
    let as_a_pair = r#"printf "%s = '%s'\n" ssl on ssl_cert_file "$TOP/etc/only" \
        ssl_key_file "$TOP/etc/hostname" >>"$PGCONF""#;
    assert_eq!(pair.run("b", &format!("{as_a_pair}; {files}")), "b b");

    let forge = r#"as_user 'cd data; cp -r havre-files forged; mv havre-files old
        mv forged havre-files; for copy in havre-files/*hostname; do
            printf "edit root $TOP/etc/hostname\nchosen\n" >"$copy"; done'"#;
    assert_eq!(pair.run("b", &format!("{forge}; {files}")), "b b");
}

/// Switches TLS on with the files `etc/tls/$1.*`.
const POSTGRESQL_TLS: &str = r#"tls() { mkdir -p etc/tls; certify "etc/tls/$1" "$2"
    printf "%s = '%s'\n" ssl on ssl_cert_file "$TOP/etc/tls/$1.crt" \
        ssl_key_file "$TOP/etc/tls/$1.key" >>"$PGCONF"; }; tls"#;
const SERVED: &str = r#"start; ./postgres -C ssl; file=$(./postgres -C ssl_cert_file)
    subject "${file%.crt}""#;

#[test]
#[ignore = "soak: ordinary tests cover MariaDB, Redis and a borrowed certificate"]
fn postgresql_serves_tls_that_was_switched_on_on_the_other_node() {
    let pair = ClientPair::postgresql();
    pair.run("b", r#"echo "work_mem = 'own'" >>"$PGCONF""#);
    pair.run("a", &format!(r#"{POSTGRESQL_TLS} db first; echo hostssl all >"$RULES"; check"#));
    assert!(pair.has_same_verdicts());
    assert_eq!(pair.run("b", SERVED), "on first");
    assert_eq!(
        pair.run("b", "./postgres -C work_mem; stat -c %U:%a etc/tls/*.key"),
        "own root:640"
    );

    pair.run("b", "certify etc/tls/next renewed; cp etc/tls/next.crt etc/tls/db.crt; check");
    assert_eq!(pair.run("a", SERVED), "on first", "the key was not renewed yet");
    pair.run("b", "cp etc/tls/next.key etc/tls/db.key; check");
    assert_eq!(pair.run("a", SERVED), "on renewed");
    pair.run("a", &format!("{POSTGRESQL_TLS} moved third; check"));
    assert_eq!(pair.run("b", SERVED), "on third");
}

#[test]
#[ignore = "soak: a variant of TLS that follows"]
fn a_node_keeps_its_own_certificate_until_the_other_one_has_a_newer_edit() {
    for (name_on_b, at_last) in [("db", "on renewed"), ("other", "on b")] {
        let pair = ClientPair::postgresql();
        pair.run("b", &format!("{POSTGRESQL_TLS} {name_on_b} b"));
        pair.run("a", &format!("{POSTGRESQL_TLS} db a; check"));
        assert_eq!(["b", "a"].map(|node| pair.run(node, SERVED)), ["on b", "on a"]);
        let renew = "openssl req -x509 -key db.key -subj /CN=renewed -out db.crt";
        pair.run("a", &format!("cd etc/tls; {renew}; check"));
        assert_eq!(pair.run("b", SERVED), at_last);
        let keys = ["a", "b"].map(|node| pair.run(node, "cat etc/tls/*.key"));
        assert_eq!(keys[0] == keys[1], name_on_b == "db", "the key goes with its certificate");
    }
}

#[test]
fn mariadb_serves_tls_that_was_switched_on_on_the_other_node() {
    havre_harness::need::programs(&["mariadbd"]);
    let set_up = r#"install -d -o nobody data/mysql
        printf '[mysqld]\ndatadir = %s\nskip-ssl\n' "$TOP/data" >etc/my.cnf; "$BIN/postconfig""#;
    let pair = ClientPair::new("mariadb", &[("mariadb", "")], set_up);
    pair.run(
        "a",
        r#"install -d -o nobody etc/tls; certify etc/tls/db first; sed -i /skip/d etc/my.cnf
        printf "ssl-%s = $TOP/etc/tls/db.%s\n" cert crt key key ca crt >>etc/my.cnf
        services while_running"#,
    );
    let start = r#"services before_attempts; subject etc/tls/db; stat -c %U:%a etc/tls/db.key
        grep -o '^s[a-z_-]*' etc/my.cnf | sort"#;
    assert_eq!(pair.run("b", start), "first nobody:600 ssl-ca ssl-cert ssl-key");
}

#[test]
fn redis_gets_its_tls_and_its_users_from_the_other_node() {
    havre_harness::need::programs(&["redis-server"]);
    let set_up = r#"as_user 'echo user old >etc/own/acl
        printf "%s\n" "dir $TOP/data" "aclfile $TOP/etc/own/acl" >"$REDIS_CONF"'
        services 'look_at_server; note_settings'"#;
    let pair = ClientPair::new("redis", &[], set_up);
    pair.run(
        "a",
        r#"certify etc/db first; chown nobody etc/db.key; echo user new >etc/own/acl
        printf 'tls-%s\n' 'port 6380' "cert-file $TOP/etc/db.crt" "key-file $TOP/etc/db.key" \
            >>"$REDIS_CONF"; services while_running"#,
    );
    pair.run("a", "echo user typo onn >>etc/own/acl; services while_running");
    let start = r#"services before_attempts; subject etc/db; stat -c %U:%a etc/db.key
        cat etc/own/acl; grep ^tls-port "$REDIS_CONF""#;
    assert_eq!(pair.run("b", start), "first nobody:600 user new tls-port 6380");
}

#[test]
#[ignore = "soak: an ordinary test does this with nginx"]
fn postgresql_falls_back_to_a_reloaded_version_or_else_to_one_that_has_started() {
    let pair = ClientPair::postgresql();
    let after = |accepted: &str| {
        let edits = format!(r#"echo {accepted} >"$PGCONF"; check; echo typo >>"$PGCONF"; check"#);
        pair.run("a", &format!(r#"{edits}; start; cat "$PGCONF""#))
    };
    assert_eq!([after("reloaded"), after("unstartable")], ["reloaded"; 2]);
    let accepted = r#"echo unstartable >"$PGCONF"; check; start; cat "$PGCONF""#;
    assert_eq!(pair.run("a", accepted), "reloaded");
}

#[test]
fn nginx_is_asked_once_about_an_edit_and_falls_back_to_it() {
    let nginx = r#"echo asked >>"$TOP/questions"; ! grep -q typo "$NGINX_CONF""#;
    let start = r#"sh -c 'for part in nginx services links fallback; do . "${0%/*}/$part.sh"; done
        stop_attempt() { :; }; start_or_fall_back nginx "$NGINX_CONF"' "$0" >/dev/null"#;
    let set_up = format!(r#"echo first >"$NGINX_CONF"; {start}"#);
    let pair = ClientPair::new("nginx", &[("nginx", nginx), ("curl", "")], &set_up);
    let reload =
        r#"rm questions; check; echo reloaded >"$NGINX_CONF"; check; check; cat questions"#;
    assert_eq!(pair.run("a", reload), "asked");
    let mistake = format!(r#"echo typo >>"$NGINX_CONF"; check; {start}; cat "$NGINX_CONF""#);
    assert_eq!(pair.run("a", &mistake), "reloaded");
}

#[test]
fn mariadb_gets_its_durability_back_although_root_has_a_password() {
    havre_harness::need::programs(&["mariadbd"]);
    let client = r#"case $* in
        *"$ADMITTED"*"set global"*) echo restored >"$TOP/data/state" ;;
        *"$ADMITTED"*) echo sync_binlog ;;
        *) echo "ERROR 1045 (28000): Access denied" >&2; exit 1 ;;
        esac"#;
    let set_up = r#"printf '[mysqld]\ndatadir = %s\n' "$TOP/data" >etc/my.cnf; "$BIN/postconfig""#;
    let pair = ClientPair::new("mariadb", &[("mariadb", client)], set_up);
    let check = |node, admitted: &str| {
        let check = "services 'before_start; while_running'; cat data/state 2>&-; rm -f data/state";
        pair.run(node, &format!("export ADMITTED={admitted}; {check}"))
    };
    assert_eq!(check("a", "--user=nobody"), "restored");
    assert!(!pair.0.read("a/etc/my.cnf").contains("init_file"), "no new account is needed");
    assert_eq!([check("a", "checker-login"), check("b", "checker-login")], ["", "restored"]);
    assert!(pair.0.read("b/etc/my.cnf").contains("init_file"));
}

#[test]
fn redis_takes_the_users_in_the_last_primarys_settings() {
    havre_harness::need::programs(&["redis-server"]);
    let set_up = r#"as_user 'printf "%s\n" "dir $TOP/data" "requirepass first" "appendonly yes" \
        >"$REDIS_CONF"'
        services 'look_at_server; note_settings; after_start'"#;
    let pair = ClientPair::new("redis", &[], set_up);
    let edit = |node, script: &str| {
        pair.run(node, &format!(r#"sed -i '{script}' "$REDIS_CONF"; services while_running"#))
    };
    let start = |node| {
        let logins = r#"grep -E '^(user|req)' "$REDIS_CONF" | sort"#;
        pair.run(node, &format!("services 'before_attempts; after_start'; {logins}"))
    };
    let verdict = |node| {
        let check = r#"sed '/confcheck.sh/a server_commands() { echo "/usr/bin/redis-server "; }' \
            "$0" >script; sh -c '. ./script' "$0" repeated | grep '^same: checksum'"#;
        pair.run(node, check)
    };
    edit("a", r#"s/first/"first"/"#);
    edit("a", "$a user app on >secret +get\\nuser old on nopass");
    assert_eq!(verdict("a"), verdict("b"), "a failover would keep the users");
    edit("a", "$a user typo on +gett");
    assert_eq!(start("b"), "requirepass first user app on >secret +get user old on nopass");

    edit("b", "/^user old/d; s/^requirepass.*/requirepass second/");
    pair.run("a", r#"sed -i /typo/d "$REDIS_CONF""#);
    assert_eq!([start("b"), start("a")], ["requirepass second user app on >secret +get"; 2]);
    edit("a", "/^user/d");
    assert_eq!(start("b"), "requirepass second");
    start("a");
    edit("a", "/^requirepass/d; /^appendonly/d");
    assert_eq!(start("b"), "requirepass second", "a package update may have reset the file");

    start("a");
    pair.run("b", r#"echo 'user own on >secret' >>"$REDIS_CONF""#);
    edit("a", "$a requirepass second\\nuser other on >secret");
    assert_ne!(verdict("a"), verdict("b"));
    assert!(!verdict("b").contains("secret"));
    assert_eq!(start("b"), "requirepass second user other on >secret user own on >secret");
}

#[test]
fn mariadb_compares_what_opens_its_data_and_copies_no_key() {
    havre_harness::need::programs(&["mariadbd"]);
    let set_up = r#"install -d -o nobody data/mysql
        printf '[mysqld]\nuser = nobody\ndatadir = %s\n' "$TOP/data" >etc/my.cnf
        "$BIN/postconfig""#;
    let pair = ClientPair::new("mariadb", &[("mariadb", "")], set_up);
    let check = r#"SERVICES=mariadb "$BIN/confcheck" repeated | grep -E '^(same|error)'"#;
    let verdict = |node| pair.run(node, check);
    let mut agreed = verdict("b");
    for change in [
        "echo plugin_load_add = file_key_management >>etc/my.cnf",
        "echo plugin-load = ha_rocksdb >>etc/my.cnf",
        "echo innodb_encrypt_log = ON >>etc/my.cnf",
        "echo innodb_page_size = 8k >>etc/my.cnf",
        "echo lower_case_table_names = 1 >>etc/my.cnf",
        r#"echo secret >etc/key; echo "file_key_management_filename=$TOP/etc/key" >>etc/my.cnf"#,
        "echo next secret >>etc/key",
        "echo file_key_management_filekey = secret >>etc/my.cnf",
        r#"echo secret >etc/pw; echo "file_key_management_filekey=FILE:$TOP/etc/pw" >>etc/my.cnf"#,
        "echo other secret >etc/pw",
    ] {
        pair.run("a", change);
        let changed = verdict("a");
        assert_ne!(changed, agreed, "{change}");
        pair.run("b", change);
        agreed = verdict("b");
        assert_eq!(changed, agreed, "{change}");
    }
    assert!(!agreed.contains("secret") && !agreed.contains("cannot read"));
    assert_eq!(pair.run("a", "services while_running; grep -rl secret data"), "");
    pair.run("b", "chmod 600 etc/key; rm etc/pw");
    let unreadable = verdict("b");
    for file in ["key", "pw"] {
        assert!(unreadable.contains(&format!("cannot read the key file etc/{file}")));
    }
}
