//! Tests with real servers that an edit of a settings file follows the application. The nodes `a`
//! and `b` take turns with the folders `etc` and `var`, and share the folder `data`.

use super::CheckedNode;

/// Defines the tests' commands. `expect TEXT COMMAND...` reports a command that prints other text.
const PRELUDE: &str = r#"BIN=$1; cd "$SAFEUSERVAR"; export TOP=$PWD SAFEUSERVAR=$PWD/var
    PATH=$PATH:/usr/sbin:/sbin; umask 022; chmod 755 .; chown nobody: data; ip link set lo up
    mkdir a b a/etc a/var b/etc b/var; install -d -o nobody run; NODE=
    on() { [ -z "$NODE" ] || mv etc var "$NODE"; NODE=$1; mv "$1"/* .; }
    as_user() { setpriv --reuid=nobody --regid="$(id -g nobody)" --clear-groups "$@"; }
    start() {
        "$BIN/start_prim" >output 2>&1 ||
            echo error: "$NODE does not start:" $(cat output; tail log)
    }
    crash() { "$BIN/stop_prim" force >/dev/null 2>&1; }
    restart() { "$BIN/stop_prim" PRIM PRIM restart >/dev/null 2>&1; start; }
    fail_over() { crash; on "$1"; start; }
    check() { "$BIN"/check_[as]* >/dev/null 2>&1; }
    add() { file=$1; shift; printf '%s\n' "$@" >>"$file"; }
    verdict() { "$BIN/confcheck" repeated 2>&1 | grep -E '^(same|error)'; }
    agree() { one=$(echo $(verdict)) back=$NODE; on "$1"; expect "$one" verdict; on "$back"; }
    expect() {
        wanted=$1; shift; got=$(echo $("$@" 2>&1))
        [ "$got" = "$wanted" ] || echo "error: on $NODE, $* prints \"$got\", not \"$wanted\""
    }"#;

const SYSTEMCTL: &str = r#"cd "$TOP"
    runs() { [ -e pid ] && grep -qs '^State:.[^Z]' "/proc/$(cat pid)/status"; }
    end() { ! runs || kill "$1" "$(cat pid)"; while runs; do sleep 0.1; done; }
    case $* in
        *ExecStart*) echo "{ argv[]=$COMMAND ; }" ;;
        *Id,LoadState*) echo Id=db ;;
        *LoadState*) echo loaded ;;
        *ActiveEnter*) cat stamp ;;
        start*)
            setpriv --reuid=nobody --regid="$(id -g nobody)" --clear-groups $COMMAND \
                >>log 2>&1 9<&- &
            echo $! >pid
            until sh -c "$PROBE" >/dev/null 2>&1; do runs && sleep 0.1 || exit; done
            date +%N >stamp; eval "${WHEN_UP:-}" ;;
        stop*) end -TERM ;;
        kill*) end -KILL ;;
        is-active*) if runs; then echo active; else echo inactive; fi ;;
    esac"#;

const POSTGRESQL: &str = r#"
    for PGBIN in /usr/bin /usr/lib/postgresql/*/bin; do ! [ -x "$PGBIN/initdb" ] || break; done
    export PGBIN PGOWNER=nobody PGDATA=$TOP/data PGSOCKETS=$TOP/run PGLOG=$TOP/log \
        PGCONF=$TOP/etc/postgresql.conf
    CONF=$PGCONF
    ask() { as_user "$PGBIN/psql" -XAtq -h "$PGSOCKETS" -d postgres -c "$1"; }
    show() { for name; do ask "show $name"; done; }
    as_user "$PGBIN/initdb" -N -A trust "$PGDATA"; mv data/postgresql.conf .
    add postgresql.conf "hba_file = '$TOP/etc/pg_hba.conf'" "include_dir = 'conf.d'"
    for node in b a; do
        on $node; mkdir etc/conf.d; cp postgresql.conf data/pg_hba.conf etc; chown -R nobody etc
    done"#;

const REDIS: &str = r#"CONF=$TOP/etc/redis.conf
    export SERVICES=db SYSTEMD_RUNS=$TOP COMMAND="/usr/bin/redis-server $CONF" \
        PROBE="redis-cli ping | grep -E 'PONG|NOAUTH'"
    show() { for name; do redis-cli config get "$name" | tail -n 1; done; }
    for node in b a; do
        on $node
        add "$CONF" "dir $TOP/data" 'protected-mode no' 'databases 16' 'appendonly yes' \
            'appendfsync always' "include $TOP/etc/conf.d/*.conf"
        mkdir etc/conf.d; touch etc/conf.d/empty.conf; chown -R nobody etc; "$BIN/postconfig"
    done"#;

const MARIADB: &str = r#"CONF=$TOP/etc/conf.d/50-server.cnf
    export SERVICES=db SYSTEMD_RUNS=$TOP MYSQL_CONF=$TOP/etc/my.cnf \
        COMMAND="mariadbd --defaults-file=$TOP/etc/my.cnf" PROBE="mariadb-admin -S run/socket ping"
    ask() { mariadb --no-defaults -S run/socket -NBe "$1"; }
    show() { for name; do ask "select @@$name"; done; }
    # A server that starts deletes the temporary tables of all others in its tmpdir.
    as_user mariadb-install-db --no-defaults --datadir="$TOP/data" --innodb-log-file-size=4M \
        --tmpdir="$TOP/run"
    for node in b a; do
        on $node; mkdir etc/conf.d; add etc/my.cnf '[client-server]' "!includedir $TOP/etc/conf.d/"
        add "$CONF" '[mysqld]' 'user = nobody' "datadir = $TOP/data" "socket = $TOP/run/socket" \
            'innodb_log_file_size = 4M'
        "$BIN/postconfig"
    done"#;

/// Lets a client in another network namespace run `$REMOTE` at each start, and notes its successes.
const REMOTE_CLIENT: &str = r#"unshare -n sleep 600 & export FAR=$!
    while [ "$(readlink /proc/$FAR/ns/net)" = "$(readlink /proc/$$/ns/net)" ]; do sleep 0.1; done
    ip link add near up type veth peer name far netns $FAR; ip address add 10.0.0.9/24 dev near
    nsenter -t $FAR -n sh -c 'ip link set far up; ip address add 10.0.0.2/24 dev far'
    export WHEN_UP='! nsenter -t $FAR -n timeout 5 $REMOTE >/dev/null 2>&1 || echo in >>admitted'"#;

/// Runs the steps on the node `a`, in namespaces that take every server with them.
#[track_caller]
pub(crate) fn run(module: &str, steps: &str) {
    let (server, set_up) = match module {
        "postgresql" => ("psql", POSTGRESQL),
        "redis" => ("redis-server", REDIS),
        _ => ("mariadb-install-db", MARIADB),
    };
    havre_harness::need::root();
    havre_harness::need::programs(&[server, "runuser", "unshare", "nsenter", "namei", "ip"]);
    let node = CheckedNode::new(&[("systemctl", SYSTEMCTL)]);
    node.write("steps", &format!("{PRELUDE}\n{set_up}\n{steps}\necho error: none"));
    let script = r#"unshare -npf --mount-proc sh "$SAFEUSERVAR/steps" "${0%/*}" 2>&1"#;
    assert_eq!(node.refusals(module, script, &[]), "error: none\n");
}

#[test]
fn postgresql_takes_edits_and_keeps_each_nodes_own_values() {
    run(
        "postgresql",
        r#"on b; sed -i 's/^shared_buffers.*/shared_buffers = 16MB/; s/$/\r/' "$CONF"; on a; start
        add "$CONF" 'max_connections = 77' 'shared_buffers = 32MB' 'fsync = off' \
            "ssl_passphrase_command = 'echo hidden'"
        add etc/conf.d/new.conf "shared_preload_libraries = 'pg_stat_statements'" work_mem=5MB
        check; add "$CONF" 'max_conections = 1'; check
        expect '' grep -r hidden data/havre-files
        fail_over b
        expect '77 16MB pg_stat_statements on' show max_connections shared_buffers \
            shared_preload_libraries fsync
        mv etc/conf.d/new.conf etc/conf.d/renamed.conf; sed -i s/5MB/3MB/ etc/conf.d/renamed.conf
        check; crash; on a; sed -i /max_conections/d "$CONF"; start
        expect '77 32MB 3MB' show max_connections shared_buffers work_mem
        rm etc/conf.d/renamed.conf; check; fail_over b
        expect 4MB show work_mem shared_preload_libraries"#,
    );
}

#[test]
fn postgresql_drops_only_the_edit_that_cannot_start_and_meanwhile_admits_no_remote_client() {
    run(
        "postgresql",
        r#"start; add "$CONF" 'max_connections = 77'; restart
        add "$CONF" "shared_preload_libraries = 'absent'"; check; : >log; fail_over b
        expect 77 show max_connections
        expect 1 grep -c 'listening on IPv4' log"#,
    );
}

#[test]
fn postgresql_is_not_waited_for_while_it_cannot_read_its_settings() {
    run(
        "postgresql",
        r#"start; mkfifo etc/pipe; add "$CONF" "include 'pipe'"; export ANSWER_LIMIT_S=1
        expect 0 sh -c 'timeout 30 "$0/check_answer" >/dev/null; echo $?' "$BIN"
        expect 1 sh -c 'timeout 30 "$0/confcheck" repeated | grep -c "within 1 s"' "$BIN""#,
    );
}

#[test]
#[ignore = "soak: a variant of an edit that follows"]
fn redis_takes_edits_but_neither_a_reset_nor_an_address() {
    run(
        "redis",
        r#"ip address add 10.0.0.1 dev lo; cp "$CONF" usual; start
        sed -i 's/^databases.*/databases 32/' "$CONF"
        add "$CONF" 'bind 10.0.0.1 10.0.0.9 127.0.0.1'
        ip address add 10.0.0.9 dev lo; add etc/conf.d/new.conf 'maxmemory 64mb' 'user app on >x'
        restart; redis-cli -n 20 set key value; agree b
        add "$CONF" 'timeout 9'; check; sed -i /^timeout/d "$CONF"; add "$CONF" 'hz 20'; check
        grep -v append usual >"$CONF"; check; ip address del 10.0.0.1/32 dev lo; fail_over b
        expect value redis-cli -n 20 get key
        expect '' grep -r ^bind etc
        expect '67108864 0 20 always' show maxmemory timeout hz appendfsync"#,
    );
}

#[test]
#[ignore = "soak: a variant of an edit that follows"]
fn redis_follows_values_that_were_edited_on_both_nodes_or_on_the_secondary() {
    run(
        "redis",
        r#"start; on b; add "$CONF" 'hz 20' 'timeout 7'; on a; add "$CONF" 'hz 20' 'timeout 8'
        check; sed -i 's/^hz.*/hz 30/' "$CONF"; check; fail_over b
        expect '30 7' show hz timeout
        crash; on a; add "$CONF" 'maxmemory 64mb' 'maxclients 99'; start
        expect '30 8' show hz timeout
        fail_over b
        expect '0 99' show maxmemory maxclients"#,
    );
}

#[test]
#[ignore = "soak: a variant of a fallback"]
fn redis_tries_the_settings_that_served_its_data_last() {
    run(
        "redis",
        r#"on b; add "$CONF" 'repl-backlog-size 64mb'
        on a; sed -i 's/^databases.*/databases 32/' "$CONF"
        add "$CONF" 'rename-command set put'; start; redis-cli -n 20 put key value
        sed -i 's/^databases.*/databases 8/' "$CONF"; check
        fail_over b
        expect value redis-cli -n 20 get key
        expect 67108864 show repl-backlog-size"#,
    );
}

#[test]
#[ignore = "soak: a variant of an edit that follows"]
fn redis_keeps_a_nodes_own_included_file_after_a_rewrite() {
    run(
        "redis",
        r#"on b; add etc/conf.d/own.conf 'maxmemory 96mb'; on a
        add etc/conf.d/own.conf 'maxmemory 64mb'; start; touch etc/later.conf
        add "$CONF" "include $TOP/etc/later.conf"
        redis-cli config set hz 20; redis-cli config rewrite; check; fail_over b
        expect '100663296 20' show maxmemory hz"#,
    );
}

#[test]
fn no_edit_reaches_a_file_of_roots_that_only_the_servers_user_has_named() {
    run(
        "redis",
        r#"for node in b a; do
            on $node; mkdir var/redis; add var/redis/x.conf "syslog-ident $node"
        done
        start; add "$CONF" "include $TOP/var/redis/x.conf"; ln -s ../../var/redis/x.conf etc/conf.d
        chown -h nobody etc/conf.d/x.conf; add var/redis/x.conf 'hz 20'; restart; fail_over b
        expect 'syslog-ident b' cat var/redis/x.conf"#,
    );
}

#[test]
fn mariadb_takes_new_option_files_but_no_secret() {
    run(
        "mariadb",
        r#"start; ask 'create database shop'
        add etc/conf.d/60-new.cnf '[mariadb]' plugin_load_add=ha_archive 'sql-mode = ANSI_QUOTES'
        add etc/conf.d/client.cnf '[client]' 'password = hidden'
        add "$CONF" 'max_allowed_packet = 64M' 'innodb_flush_log_at_trx_commit = 2' \
            'loose_report_password = hidden'
        restart; ask 'create table shop.t (n int) engine = archive; flush tables'; agree b
        add "$CONF" 'max_connections = 77'; check; add "$CONF" 'max_conections = 1'; check
        fail_over b
        expect 'ANSI_QUOTES 67108864 77 1' show sql_mode max_allowed_packet max_connections \
            innodb_flush_log_at_trx_commit
        expect 0 ask 'select count(*) from shop.t'
        add "$CONF" 'loose-file-key-management-filekey = hidden'; restart
        expect '' grep -r hidden data/mysql/havre-files"#,
    );
}

#[test]
#[ignore = "soak: a variant of an edit that follows"]
fn postgresql_gets_the_folders_that_its_settings_name() {
    run(
        "postgresql",
        r#"start; install -d -o nobody var/logs/new; mkdir var/roots
        ask "alter system set log_directory = '$TOP/var/logs/new'"
        ask 'alter system set logging_collector = on'
        add "$CONF" "x.path = '$TOP/var/roots'"; restart; fail_over b
        expect "$TOP/var/logs/new on" show log_directory logging_collector
        expect '' find var -name roots"#,
    );
}

#[test]
#[ignore = "soak: a variant of a fallback"]
fn postgresql_loses_only_the_replicated_setting_that_cannot_work_here() {
    run(
        "postgresql",
        r#"start; cp "$("$PGBIN/pg_config" --pkglibdir)/auto_explain.so" var/only.so
        ask "alter system set shared_preload_libraries = '$TOP/var/only.so'"
        ask "alter system set work_mem = '7MB'"; add "$CONF" 'max_connections = 77'; restart
        : >log; fail_over b
        expect '7MB 77' show work_mem max_connections shared_preload_libraries
        expect 1 grep -c 'listening on IPv4' log
        expect '' find data etc -name '*.havre-bare' -o -name '*.havre-edit'
        add "$CONF" 'work_mem = 1MB' 'max_connections = 78' 'timezone = Nowhere' 'jit = off'
        restart
        expect '78 off' show max_connections jit"#,
    );
}

#[test]
#[ignore = "soak: a variant of a fallback"]
fn mariadb_gets_its_folders_and_its_init_file_and_loses_only_what_cannot_work_here() {
    run(
        "mariadb",
        r#"start; install -d -o nobody var/tmp var/place; mkdir var/roots
        add etc/init.sql 'set global max_connect_errors = 4242;'
        add etc/conf.d/60-new.cnf '[mysqld]' "tmpdir = $TOP/var/tmp" 'max_connections = 77' \
            "init_file = $TOP/etc/init.sql" "loose_rocksdb_datadir = $TOP/var/place"
        restart; fail_over b
        expect "$TOP/var/tmp 77 4242" show tmpdir max_connections max_connect_errors
        expect '' find var -name place
        mkdir var/mine; add etc/conf.d/70-new.cnf '[mysqld]' 'wait_timeout = 99' \
            "secure_file_priv = $TOP/var/mine"
        restart; fail_over a
        expect '99 NULL' show wait_timeout secure_file_priv"#,
    );
}

#[test]
#[ignore = "soak: a variant of an edit that follows"]
fn an_emptied_or_reset_file_comes_back_and_is_no_edit() {
    run(
        "redis",
        r#"cp "$CONF" usual; for node in b a; do
            on $node; add etc/conf.d/site.conf 'hz 20'; start; crash
        done
        start; add etc/conf.d/new.conf 'timeout 9'; check
        crash; : >etc/conf.d/site.conf; : >etc/conf.d/new.conf; head -c 99 /dev/zero >"$CONF"; start
        expect '20 9' show hz timeout
        : >etc/conf.d/site.conf; check; fail_over b
        expect '20 9' show hz timeout
        add "$CONF" 'maxclients 99' 'maxmemory 64mb' 'tcp-keepalive 7'; restart; fail_over a
        expect 20 show hz
        on b; cat usual >"$CONF"; on a; fail_over b
        expect '99 7' show maxclients tcp-keepalive
        cp "$CONF" "$CONF.dpkg-old"; cat usual >"$CONF"; check; restart
        expect '99 7' show maxclients tcp-keepalive"#,
    );
}

#[test]
#[ignore = "soak: a variant of users that follow"]
fn redis_follows_a_first_rewrite_that_removes_a_user() {
    run(
        "redis",
        r#"for node in b a; do
            on $node; sed -i '1i appendonly no' "$CONF"; add "$CONF" 'user bob on >b +@all'
        done
        start; redis-cli acl deluser bob; redis-cli config set requirepass new
        export REDISCLI_AUTH=new; redis-cli config rewrite; check; fail_over b
        expect default redis-cli acl users"#,
    );
}

#[test]
#[ignore = "soak: a variant of users that follow"]
fn redis_takes_a_password_although_it_has_its_own_line_for_the_default_user() {
    run(
        "redis",
        r#"on b; add "$CONF" 'requirepass old' 'user default on >old ~* +@all'
        on a; add "$CONF" 'requirepass old'; start; sed -i 's/pass old/pass new/' "$CONF"; check
        fail_over b
        expect PONG env REDISCLI_AUTH=new redis-cli ping"#,
    );
}

#[test]
#[ignore = "soak: a variant of an edit that follows"]
fn a_file_of_roots_takes_edits_with_which_the_primary_has_not_started() {
    run(
        "mariadb",
        r#"add "$CONF" 'wait_timeout = 99'; on b; add "$CONF" 'wait_timeout = 99'; on a; start
        sed -i /^wait_timeout/d "$CONF"; check; fail_over b
        expect 28800 show wait_timeout"#,
    );
}

#[test]
fn redis_loses_only_the_good_setting_that_cannot_work_here_and_never_a_password() {
    run(
        "redis",
        r#"mkdir var/logs; chown nobody var/logs
        add "$CONF" 'requirepass secret' "logfile $TOP/var/logs/log" 'hz 20'
        export REDISCLI_AUTH=secret; start; redis-cli set key value; crash
        rm -r var/logs data/havre-files; start
        expect 'value 20 secret' eval 'redis-cli get key; show hz requirepass logfile'
        echo 'user default on >secret ~* +@all' >etc/acl; add "$CONF" "aclfile $TOP/etc/acl"
        restart; crash; rm -r etc/acl etc/.acl.* etc/.*.havre-started data/havre-files
        expect 1 eval '"$BIN/start_prim" >/dev/null 2>&1; echo $?'"#,
    );
}

#[test]
#[ignore = "soak: a variant of a fallback"]
fn mariadb_loses_only_the_good_setting_that_cannot_work_here_and_never_a_restriction() {
    run(
        "mariadb",
        r#"install -d -o nobody var/tmp var/files
        add "$CONF" "tmpdir = $TOP/var/tmp" 'wait_timeout = 99' "secure_file_priv = $TOP/var/files"
        start; ask 'create database shop'; crash; rm -r var/tmp data/mysql/havre-files; start
        expect "shop 99 $TOP/var/files/" eval \
            'ask "show databases like \"shop\""; show wait_timeout secure_file_priv'
        crash; rm -r var/files data/mysql/havre-files
        expect 1 eval '"$BIN/start_prim" >/dev/null 2>&1; echo $?'"#,
    );
}

#[test]
fn redis_admits_no_remote_client_while_it_tries_settings() {
    let steps = r#"export REMOTE='redis-cli -h 10.0.0.9 ping'
        add "$CONF" 'bind 10.0.0.9 127.0.0.1'; start; add "$CONF" 'bind 10.0.0.9 10.0.0.9'
        restart
        expect 'in in' cat admitted
        expect '' ip rule list pref 1"#;
    run("redis", &format!("{REMOTE_CLIENT}\n{steps}"));
}

#[test]
#[ignore = "soak: a fault while the ports are closed"]
fn ports_that_a_slow_ip_has_left_closed_are_opened_later() {
    let steps = r#"add "$CONF" 'bind 10.0.0.9 127.0.0.1'; start; "$BIN/stop_prim" >/dev/null
        add "$CONF" 'bind 10.0.0.9 10.0.0.9'; mkdir slow
        printf '#!/bin/sh\n[ "$3" != delete ] || exec sleep 9\nexec %s "$@"' \
            "$(command -v ip)" >slow/ip; chmod +x slow/ip
        PATH=$PWD/slow:$PATH ANSWER_LIMIT_S=2 "$BIN/start_prim" >/dev/null 2>&1 || :
        expect 2 eval 'ip rule list pref 1 | wc -l'
        restart
        expect '' ip rule list pref 1"#;
    run("redis", &format!("{REMOTE_CLIENT}\n{steps}"));
}

#[test]
#[ignore = "soak: a variant of closed ports"]
fn mariadb_admits_no_remote_client_while_it_tries_settings() {
    let steps = r#"export REMOTE='mariadb --no-defaults -h 10.0.0.9 -u app -e do(0)'
        add "$CONF" skip_name_resolve; start; ask 'create user app'; rm -f admitted
        add "$CONF" 'tmpdir = /absent'; restart
        expect in cat admitted"#;
    run("mariadb", &format!("{REMOTE_CLIENT}\n{steps}"));
}

#[test]
#[ignore = "soak: a variant of an edit that follows"]
fn many_removed_settings_follow_but_the_primary_undoes_a_reset() {
    run(
        "redis",
        r#"grep -v append "$CONF" >usual; for node in b a; do
            on $node; add "$CONF" 'hz 20' 'timeout 9' 'maxclients 99' 'user app on >x +@all'
        done
        start; sed -i '/^hz/d; /^timeout/d; /^maxclients/d' "$CONF"; check; fail_over b
        expect '10 0' show hz timeout
        cat usual >"$CONF"; crash; start
        expect 'app default' redis-cli acl users
        cat usual >"$CONF"; check; systemctl stop db; "$BIN/approve_start"; systemctl start db
        check; restart
        expect 'app default' redis-cli acl users
        sed -i /^user/d "$CONF"; check; restart; fail_over a
        expect default redis-cli acl users"#,
    );
}

#[test]
fn redis_evicts_and_refuses_only_as_the_last_primary_did() {
    run(
        "redis",
        r#"on b; add "$CONF" 'maxmemory 2mb' 'maxmemory-policy allkeys-lru'; on a; start
        for key in 1 2 3; do redis-cli setrange $key 2000000 x; done; fail_over b
        expect 'OK 4' eval 'redis-cli set key value; redis-cli dbsize'
        expect 2 grep -c '^# Replaced by Havre: maxmemory' "$CONF"
        on a; add "$CONF" 'replicaof 127.0.0.1 1' 'min-replicas-to-write 1'; on b; fail_over a
        expect OK redis-cli set key value
        add "$CONF" 'maxmemory 900mb' 'maxmemory-policy allkeys-lru'; restart; fail_over b
        expect '943718400 allkeys-lru' show maxmemory maxmemory-policy
        on a; add "$CONF" 'maxmemory 1GB'; on b; fail_over a
        expect 1073741824 show maxmemory"#,
    );
}

#[test]
#[ignore = "soak: a variant of harmful settings"]
fn mariadb_refuses_writes_only_if_the_last_primary_did() {
    run(
        "mariadb",
        r#"add "$CONF" 'innodb_force_recovery = 0'; start; on b
        add "$CONF" 'innodb_force_recovery = 6'
        add etc/conf.d/97-own.cnf '[mysqld]' read-only innodb_read_only=1 'wait_timeout = 99'
        on a; fail_over b
        expect '0 0 99' show innodb_force_recovery read_only wait_timeout
        expect '' ask 'create database shop; create table shop.t select 1'
        add "$CONF" 'read_only = 1'; restart; fail_over a
        expect 1 show read_only"#,
    );
}

#[test]
#[ignore = "soak: a variant of harmful settings"]
fn postgresql_refuses_or_delays_writes_only_if_the_last_primary_did() {
    run(
        "postgresql",
        r#"on b; add "$CONF" default_transaction_read_only=on "synchronous_standby_names = 'gone'"
        on a; start; fail_over b
        expect off show default_transaction_read_only synchronous_standby_names
        on a; add etc/conf.d/own.conf default_transaction_read_only=on; on b
        add "$CONF" default_transaction_read_only=on; restart; fail_over a
        expect on show default_transaction_read_only"#,
    );
}

#[test]
#[ignore = "soak: a variant of harmful settings"]
fn no_fallback_tries_a_harmful_setting_that_the_last_primary_lacked() {
    run(
        "redis",
        r#"on b; add "$CONF" 'replicaof 127.0.0.1 1'; on a; start
        mkdir var/roots; touch var/roots/log; chmod 666 var/roots/log
        add "$CONF" "logfile $TOP/var/roots/log"; restart; fail_over b
        expect OK redis-cli set key value
        expect 0 grep -c 'Connecting to MASTER' log"#,
    );
}

#[test]
#[ignore = "soak: a variant of an edit that follows"]
fn redis_listens_on_those_of_its_addresses_that_this_node_has() {
    run(
        "redis",
        r#"for node in b a; do
            on $node; add "$CONF" 'bind 10.0.0.1 10.0.0.9 127.0.0.1'; "$BIN/postconfig"
        done
        ip address add 10.0.0.9 dev lo; ip address add 10.0.0.1 dev lo; start
        ip address del 10.0.0.1/32 dev lo; fail_over b
        expect '10.0.0.9 127.0.0.1 -10.0.0.1' show bind
        expect 0 eval 'check; echo $?'
        ip address add 10.0.0.1 dev lo; fail_over a
        expect '10.0.0.1 10.0.0.9 127.0.0.1' show bind"#,
    );
}

#[test]
#[ignore = "soak: a variant of a fallback"]
fn an_include_that_is_missing_or_unreadable_gets_the_primarys_settings() {
    run(
        "redis",
        r#"for node in b a; do
            on $node; for name in lost closed; do add "$CONF" "include $TOP/etc/$name.conf"; done
            add etc/closed.conf 'hz 20'
        done
        add etc/lost.conf 'timeout 9'; start; on b; chmod 600 etc/closed.conf; on a; fail_over b
        expect '20 9' show hz timeout
        ip address add 10.0.0.9 dev lo; ip address add 10.0.0.1 dev lo
        crash; on a; add etc/closed.conf 'bind 127.0.0.1 10.0.0.9 10.0.0.1'; start; crash; on b
        rm etc/.closed.*; chown root etc/closed.conf; chmod 600 etc/closed.conf
        expect 1 eval '"$BIN/start_prim" >/dev/null 2>&1; echo $?'"#,
    );
}

#[test]
#[ignore = "soak: a variant of a fallback"]
fn redis_serves_as_the_primary_did_if_only_this_node_names_something_unusable() {
    for (lines, name) in [
        (r#""aclfile $TOP/absent/acl""#, "aclfile"),
        (r#""aclfile $TOP/etc/users" 'protected-mode yes'"#, "aclfile"),
        (r#""aclfile $TOP/etc/open""#, "aclfile"),
        ("'aclfile absent.acl'", "aclfile"),
        ("'requirepass secret' 'tls-port 6380' 'tls-key-file /absent'", "tls-key-file"),
        ("'requirepass secret' 'bind 10.0.0.1'", "aclfile"),
    ] {
        let steps = format!(
            r#"ip address add 10.0.0.9 dev lo; on b; touch etc/users
            echo "user default on nopass ~* +@all" >etc/open
            add "$CONF" {lines}; "$BIN/postconfig"; on a
            add "$CONF" 'requirepass secret'; export REDISCLI_AUTH=secret
            start; redis-cli set key value; fail_over b; restart
            expect 'value secret' eval 'redis-cli -h 10.0.0.9 get key; show requirepass {name}'"#
        );
        run("redis", &steps);
    }
}

#[test]
#[ignore = "soak: a variant of users that follow"]
fn the_users_of_a_new_acl_file_follow_and_outlast_a_wrong_edit() {
    for (file, named) in [("etc/acl", "$TOP/etc/acl"), ("data/acl", "acl")] {
        let steps = format!(
            r#"start; redis-cli set key value; check; export REDISCLI_AUTH=secret
            add {file} 'user default on >secret ~* +@all' 'user shop on >secret ~* +get'
            chown nobody {file}; add "$CONF" "aclfile {named}"; restart; check; fail_over b
            expect value redis-cli --user shop get key
            check; add {file} 'user new on >secret ~* +get'; check
            add {file} 'user other on +gett'; check; fail_over a; restart
            expect value redis-cli --user new get key"#
        );
        run("redis", &steps);
    }
}

/// Needs `tls FOLDER`, which names the files there, and `served`, which prints the certificate.
const BROKEN_TLS: &str = r#"certify() {
        mkdir -p "$1"; chmod 755 "$1"; rm -f "$1/key"
        openssl req -x509 -newkey ed25519 -nodes -subj "/CN=$NODE" -keyout "$1/key" -out "$1/crt"
        chown nobody "$1/key"
    }
    subject() { served </dev/null 2>&1 | sed -n 's/^subject=CN *= *//p'; }
    for node in b a; do on $node; certify var/$node; tls "$TOP/var/$node"; done
    start; crash; on b; chown root var/b/key; start
    expect a subject
    check; fail_over a
    expect '' grep havre-files "$CONF"
    crash; on b; certify var/b; start
    expect b subject
    crash; on a; echo damaged >var/a/key; start
    expect b subject"#;

#[test]
#[ignore = "soak: a variant of a borrowed certificate"]
fn redis_borrows_the_primarys_certificate_while_its_own_is_unusable() {
    let steps = r#"tls() {
            add "$CONF" 'tls-port 6380' 'tls-auth-clients no' "tls-cert-file $1/crt" \
                "tls-key-file $1/key" "tls-dh-params-file $TOP/var/dh"
        }
        openssl genpkey -genparam -algorithm DH -pkeyopt group:ffdhe2048 >var/dh
        served() { openssl s_client -connect 127.0.0.1:6380; }"#;
    run("redis", &format!("{steps}\n{BROKEN_TLS}"));
}

#[test]
#[ignore = "soak: a variant of a borrowed certificate"]
fn mariadb_borrows_the_primarys_certificate_while_its_own_is_unusable() {
    let steps = r#"tls() { add "$CONF" "ssl_cert = $1/crt" "ssl_key = $1/key"; }
        served() { openssl s_client -starttls mysql -connect 127.0.0.1:3306; }"#;
    run("mariadb", &format!("{steps}\n{BROKEN_TLS}"));
}

#[test]
fn postgresql_borrows_the_primarys_certificate_and_never_gives_tls_up() {
    let steps = r#"tls() { add "$CONF" ssl=on "ssl_cert_file='$1/crt'" "ssl_key_file='$1/key'"; }
        served() { openssl s_client -starttls postgres -connect 127.0.0.1:5432; }"#;
    let more = r#"crash; certify var/a; chmod 644 var/a/key; start
        expect b subject
        crash; rm -r data/havre-files
        expect 1 eval '"$BIN/start_prim" >/dev/null 2>&1; echo $?'"#;
    run("postgresql", &format!("{steps}\n{BROKEN_TLS}\n{more}"));
}

#[test]
#[ignore = "soak: a variant of a borrowed certificate"]
fn files_of_tls_that_no_server_could_load_neither_spread_nor_prevent_a_takeover() {
    run(
        "postgresql",
        r#"certify() {
            openssl req -x509 -newkey "rsa:$1" -nodes -subj "/CN=$NODE" -keyout etc/key -out etc/crt
            cp etc/crt etc/ca; chown nobody etc/key etc/crt etc/ca
        }
        subject() {
            openssl s_client -starttls postgres -connect 127.0.0.1:5432 </dev/null 2>&1 |
                sed -n 's/^subject=CN *= *//p'
        }
        for node in b a; do
            on $node; certify 2048; add "$CONF" ssl=on
            add "$CONF" "ssl_cert_file='$TOP/etc/crt'" "ssl_key_file='$TOP/etc/key'"
            add "$CONF" "ssl_ca_file='$TOP/etc/ca'"
        done
        start; sed -i 3d etc/ca; check; fail_over b
        expect b subject
        check; head -5 etc/ca >>etc/crt; check; fail_over a
        expect a subject
        check; certify 1024; check; fail_over b
        expect a subject"#,
    );
}

#[test]
fn harmful_options_in_a_services_command_or_environment_are_compared() {
    let systemctl = r#"case $* in *LoadState*) echo loaded ;;
        show-environment) echo "OPTIONS=$MANAGER" ;;
        *ExecStart*) echo "{ argv[]=$PROGRAM $GIVEN ; pid=$$ }"
            echo "EnvironmentFiles=$SAFEUSERVAR/default (ignore_errors=yes)" ;;
        esac"#;
    let server = "echo Ver 10.11.6-MariaDB";
    let programs = [("systemctl", systemctl), ("mariadbd", server), ("redis-server", server)];
    let node = CheckedNode::new(&[&programs[..], &[("mariadb-admin", "")]].concat());
    node.write("redis.conf", "");
    let program = format!("{0}redis-server {0}redis.conf", node.path(""));
    let compared = |module: &str, options: &str, file: &str, manager: &str| {
        node.write("default", file);
        let script = r#"export SERVICES=db SYSTEMD_RUNS=$SAFEUSERVAR
            "$0" repeated 2>&1 | sed -n 's/^same: options.* = /error /p'"#;
        let variables = [("PROGRAM", &*program), ("GIVEN", options), ("MANAGER", manager)];
        node.refusals(module, script, &variables).replace("error ", "")
    };
    assert_eq!(compared("redis", "--hz 20 --requirepass secret", "", ""), "none\n");
    assert_eq!(compared("redis", "--maxmemory 1 --hz 20", "", ""), "maxmemory=1\n");
    assert_eq!(compared("mariadb", "--loose-read-only --user=x", "", ""), "read_only=\n");
    let file = "#OPTIONS=--read-only\nOPTIONS='--innodb-force-recovery=6'\n";
    let expected = "innodb_force_recovery=6 skip_networking=\n";
    assert_eq!(compared("mariadb", "", file, "--skip-networking"), expected);
}
