//! Tests that the checkers keep the servers durable, and that a start repairs a torn log.

use super::CheckedNode;

/// `note` adds its arguments to the result. `verdict` prints whether the checker has its login.
const PRELUDE: &str = r#"cd "$SAFEUSERVAR"; export TOP=$PWD; BIN=${0%/*}; chmod 755 .
    PATH=$PATH:/usr/sbin:/sbin; umask 022; ip link set lo up
    mkdir -m 1777 tmp; export TMPDIR=$TOP/tmp
    note() { echo "$@" >>"$TOP/result"; }
    verdict() {
        if "$BIN/confcheck" repeated | grep -q '^error: the checker cannot'; then echo blind
        else echo protected; fi
    }"#;

const POSTGRESQL: &str = r#"
    for PGBIN in /usr/bin /usr/lib/postgresql/*/bin; do ! [ -x "$PGBIN/initdb" ] || break; done
    export PGBIN PGDATA=$TOP/data PGSOCKETS=$TOP/data PGLOG=$TOP/log PGPASSWORD=secret
    ask() { "$PGBIN/psql" -XAtq -h "$PGDATA" -U "${AS:-postgres}" -d shop "$@"; }
    check() { PGPASSWORD= "$BIN/check_answer"; }
    weaken() {
        ask -c 'alter database shop set synchronous_commit = off'; check
        ask -c 'show synchronous_commit' >>result
    }
    chown postgres data; runuser -u postgres -- "$PGBIN/initdb" -N -A trust "$PGDATA"
    echo max_connections = 6 >>data/postgresql.conf
    trap '"$BIN/stop_prim" force' EXIT; "$BIN/start_prim"
    ask -d postgres -c 'create database shop' -c "alter role postgres password 'secret'"
    harden() {
        echo 'local all all scram-sha-256' >data/pg_hba.conf; ask -c 'select pg_reload_conf()'
    }"#;

/// Runs the module's own start, stop and checker, with a stub in place of the service manager.
const SERVICE: &str = r#"
    mkdir etc; chown nobody data etc; export SERVICES=server SYSTEMD_RUNS=$TOP
    check() { "$BIN/check_services"; }
    restart() { "$BIN/stop_prim" PRIM PRIM restart; "$BIN/start_prim"; }
    trap '"$BIN/stop_prim" force' EXIT"#;

const SYSTEMCTL: &str = r#"cd "$TOP"; pid=$(cat pid 2>/dev/null)
    runs() { grep -qs '^State:.[^Z]' "/proc/${pid:-none}/status"; }
    case $* in
    *ExecStart*) echo "{ argv[]=$COMMAND ; }" ;;
    *LoadState*) echo loaded ;;
    *MainPID*) if runs; then echo "$pid"; else echo 0; fi ;;
    is-active*) if runs; then echo active; else echo inactive; fi ;;
    *stop*) ! runs || kill "$pid"; while runs; do sleep 0.1; done; rm -f pid ;;
    start*) : >log; [ -z "${FAILS:-}" ] || exit 1
        setpriv --reuid=nobody --regid="$(id -g nobody)" --clear-groups $COMMAND >log 2>&1 &
        pid=$!; echo "$pid" >pid
        until grep -qiE 'ready (to accept|for connections. *(Version|$))' log; do
            runs && sleep 0.1 || exit
        done ;;
    esac"#;

const REDIS: &str = r#"
    export COMMAND="$(command -v redis-server) $TOP/etc/redis.conf"
    printf '%s\n' "dir $TOP/data" 'appendonly yes' 'appendfsync always' >etc/redis.conf
    chown nobody etc/redis.conf; "$BIN/postconfig"
    ask() { REDISCLI_AUTH=secret redis-cli --user admin "$@"; }
    admin="user admin on #$(printf secret | sha256sum | cut -c 1-64) ~* +@all"
    weaken() {
        ask config set appendfsync no; check; note $(ask config get appendfsync | tail -n 1)
    }"#;

const MARIADB: &str = r#"
    export MYSQL_CONF=$TOP/etc/my.cnf; export COMMAND="mariadbd --defaults-file=$MYSQL_CONF"
    printf '%s\n' '[mysqld]' "datadir=$TOP/data" "socket=$TOP/data/socket" \
        innodb_log_file_size=8M "init-file = $TOP/etc/site.sql" >etc/my.cnf
    mariadb-install-db --no-defaults --datadir="$TOP/data" --user=nobody --skip-test-db \
        --innodb-log-file-size=8M --auth-root-authentication-method=normal
    echo 'SET GLOBAL max_connections = 41;' >etc/site.sql; "$BIN/postconfig"
    ask() { MYSQL_PWD=${PASSWORD-secret} mariadb --no-defaults -S data/socket -uroot -NBe "$1"; }
    weaken() {
        ask 'set global innodb_flush_log_at_trx_commit = 0'; check
        note $(ask 'select @@innodb_flush_log_at_trx_commit, @@max_connections')
    }"#;

/// Runs `steps` with a real server in a network namespace, and compares the notes with `expected`.
#[track_caller]
fn assert_notes(module: &str, steps: &str, expected: &str) {
    havre_harness::need::root();
    havre_harness::need::programs(&["unshare", "setpriv", "runuser", "ip"]);
    let (program, set_up) = match module {
        "postgresql" => ("psql", [POSTGRESQL, ""]),
        "redis" => ("redis-server", [SERVICE, REDIS]),
        _ => ("mariadbd", [SERVICE, MARIADB]),
    };
    havre_harness::need::programs(&[program]);
    let node = CheckedNode::new(&[("systemctl", SYSTEMCTL)]);
    node.write("result", "");
    node.write("steps", &[PRELUDE, set_up[0], set_up[1], steps].join("\n"));
    let script = r#"cd "$SAFEUSERVAR"; unshare --net sh -c '. ./steps' "$0" >output 2>&1"#;
    node.refusals(module, script, &[]);
    let notes = node.read("result").lines().collect::<Vec<_>>().join(", ");
    assert_eq!(notes, expected, "{}", node.read("output"));
}

#[test]
#[ignore = "soak: an ordinary test covers the usual case"]
fn postgresql_stays_durable_with_passwords_a_closed_database_and_a_renamed_owner() {
    let steps = r#"harden; weaken
        ask -c 'drop database postgres' -c 'alter database template1 allow_connections false'
        weaken
        ask -c "create role boss superuser login password 'secret'"; check
        AS=boss; ask -c 'alter role postgres rename to gone' -c 'drop role "havre:checker"'
        harden; weaken
        logged=$(wc -l <log); check; check; note $(($(wc -l <log) - logged))"#;
    assert_notes("postgresql", steps, "on, on, on, 0");
}

#[test]
fn postgresql_ends_only_the_sessions_that_have_the_unsafe_setting() {
    let steps = r#"session() {
            ask -d "$1" -c "\\! touch $1; until [ -e checked ]; do sleep 0.1; done" \
                -c 'show synchronous_commit' >"$1.said" 2>/dev/null &
            until [ -e "$1" ]; do sleep 0.1; done
        }
        ask -c 'alter database shop set synchronous_commit = off'
        session shop; session postgres; check; touch checked; wait
        note "shop:$(cat shop.said) postgres:$(cat postgres.said)""#;
    assert_notes("postgresql", steps, "shop: postgres:on");
}

#[test]
#[ignore = "soak: an ordinary test covers the usual case"]
fn postgresql_stays_durable_when_its_connections_are_used_up() {
    let steps = r#"for n in 1 2 3 4 5 6; do
            ask -d postgres -c "\\! touch $n; until [ -e all ]; do sleep 0.1; done" \
                -c "$([ $n != 1 ] || echo alter database shop set synchronous_commit = off)" \
                -c "\\! touch set$n; until [ -e checked ]; do sleep 0.1; done" &
            until [ -e $n ]; do sleep 0.1; done
        done
        touch all; until [ -e set1 ]; do sleep 0.1; done
        check; touch checked; wait; note $(ask -c 'show synchronous_commit')"#;
    assert_notes("postgresql", steps, "on");
}

#[test]
#[ignore = "soak: a variant of the checker's account"]
fn postgresql_restarts_only_once_if_no_superuser_may_log_in() {
    let steps = r#"ask -c 'create role app login' -c 'alter database shop owner to app' \
            -c 'alter role postgres nologin'
        AS=app; check; check || note restart
        "$BIN/stop_prim"; "$BIN/start_prim"; weaken; note $(verdict)
        runuser -u postgres -- "$PGBIN/psql" -h "$PGDATA" -U havre:checker -d shop \
            -c 'alter role current_user nologin'
        check && check && check && note $(verdict)"#;
    assert_notes("postgresql", steps, "restart, on, protected, blind");
}

#[test]
#[ignore = "soak: a variant of the checker's account"]
fn mariadb_gets_an_account_beside_the_sites_init_file_and_restarts_only_once() {
    let steps = r#""$BIN/start_prim"; PASSWORD= ask "set password = password('secret')"
        check; check || note restart
        restart; weaken
        sed -i s/41/42/ etc/site.sql; restart; weaken
        echo 'SET GLOBAL max_connections = 43;' >etc/next.sql
        sed -i s/site.sql/next.sql/ etc/my.cnf
        restart; weaken; note $(verdict)
        ask 'alter user havre@localhost account lock'; check && check && check && note $(verdict)
        restart; weaken"#;
    assert_notes("mariadb", steps, "restart, 1 41, 1 42, 1 43, protected, blind, 1 43");
}

#[test]
fn mariadb_has_its_account_after_the_first_start_of_a_hardened_server() {
    let steps = r#"systemctl start server; PASSWORD= ask "set password = password('secret')"
        systemctl stop server; "$BIN/start_prim"; weaken"#;
    assert_notes("mariadb", steps, "1 41");
}

#[test]
#[ignore = "soak: an ordinary test covers the usual case"]
fn redis_stays_durable_when_its_default_user_is_switched_off() {
    let steps = r#"echo "$admin" >>etc/redis.conf; "$BIN/start_prim"; check
        ask acl setuser default off; weaken
        ask config rewrite; restart; weaken
        sed -i '/^user [ad]/d' etc/redis.conf; echo "aclfile $TOP/etc/users" >>etc/redis.conf
        users() { printf '%s\n' 'user default on nopass ~* +@all -config' "$admin" >etc/users; }
        users; restart; weaken
        users; ask acl load; check; check || note restart
        restart; weaken; note $(verdict)
        ask acl deluser havre-checker; check && check && check && note $(verdict)"#;
    assert_notes("redis", steps, "always, always, always, restart, always, protected, blind");
}

#[test]
#[ignore = "soak: variants of a torn log"]
fn redis_starts_after_a_torn_write_but_damage_before_other_commands_stays() {
    let steps = r#"echo "$admin" >>etc/redis.conf; "$BIN/start_prim"; ask set file kept; check
        set='*3\r\n$3\r\nset\r\n$1\r\nk\r\n$4\r\n' multi='*1\r\n$5\r\nMULTI\r\n'
        tear() {
            "$BIN/stop_prim"; cp "$log" whole; printf "$1" >>"$log"; cp "$log" torn
            rm -f data/havre-cut-*
            if "$BIN/start_prim"; then
                cat whole data/havre-cut-* | cmp - torn && note $(ask get file) $(ask get k)
            else
                cmp "$log" torn && note refused; cat whole >"$log"; rm data/.havre-damaged
            fi
        }
        log=$(echo data/appendonlydir/*incr.aof)
        for tail in '\0\0\0\0' 'garbage\r\n' "${set}v\0\0\0\0\0" "$multi${set}torn\r\n\0\0" \
            "\0\0\0${set}good\r\n" "$multi\0\0${set}good\r\n\0"; do tear "$tail"; done
        "$BIN/start_prim"; ask save; cp data/dump.rdb snapshot; cp "$log" commands
        for format in commands snapshot; do
            "$BIN/stop_prim"; rm -r data/appendonlydir; log=data/appendonly.aof
            install -o nobody $format $log
            tear '\0\0\0\0'
        done"#;
    assert_notes("redis", steps, "kept, kept, kept, kept, refused, refused, kept, kept");
}

/// `fill` writes the keys $1 to $2. `spoil` overwrites the log at byte $1 with its input.
const REDIS_LOG: &str = r#"echo "$admin" >>etc/redis.conf; "$BIN/start_prim"
    log=$(echo data/appendonlydir/*incr.aof)
    fill() { seq -f "set key%g $(printf %0100d 0)" "$1" "$2" | ask >/dev/null; }
    crash() { kill -KILL "$(cat pid)"; "$BIN/stop_prim" force; cp "$log" whole; }
    spoil() { dd of="$log" bs=1 seek="$1" conv=notrunc; cp "$log" spoilt; }
    zeros() { head -c "$1" /dev/zero; }
    start() {
        before=$(stat -c '%s %y' "$log")
        if "$BIN/start_prim" 2>said; then note $(ask dbsize)
        elif [ "$before" != "$(stat -c '%s %y' "$log")" ]; then note changed
        else note refused $(grep -o 'after byte [0-9]*' said | head -n 1); fi
    }"#;

#[test]
fn redis_starts_after_a_power_cut_has_left_a_hole_in_its_last_write() {
    let steps = r#"fill 10 29; check; size=$(stat -c %s "$log"); fill 30 49; crash
        echo garbage | spoil "$size"; start
        zeros $((4096 - size)) | spoil "$size"
        # Without a recent check, the hole may lie in much older writes.
        touch -d '1 hour' "$log"; start; touch "$log"; rm data/.havre-damaged; start
        cat "$log" data/havre-cut-* | cmp - spoilt && note kept
        check; fill 30 49; crash; zeros 512 | spoil 3072; start
        # A torn value may look like commands.
        check; crash
        printf '*3\r\n$3\r\nset\r\n$1\r\nk\r\n$99\r\n*1\r\n$1\r\nv' >>"$log"
        start"#;
    let expected = "refused after byte 2663, refused after byte 2663, 20, kept, 22, 22";
    assert_notes("redis", &[REDIS_LOG, steps].join("\n"), expected);
}

/// A change of the file would be replicated, and would destroy the other node's intact copy.
#[test]
fn redis_leaves_damaged_acknowledged_writes_to_the_other_nodes_copy() {
    let steps = r#"fill 10 29; check; crash
        zeros 103 | spoil 2560; start; cat whole >"$log"
        zeros 512 | spoil 512; start; cat whole >"$log"
        # The server takes a length beyond the end for a torn write, and would cut the file itself.
        printf 9 | spoil $(($(grep -abo key27 whole | cut -d : -f 1) + 8)); start
        "$BIN/start_prim" || note $?
        # The other node has the intact copy. Its new file replaces the damaged one on both nodes.
        cat whole >"$log"; start; [ -e "$log" ] || note replaced"#;
    let expected = "refused after byte 2531, refused after byte 419, refused after byte 2267, 65, \
                    20, replaced";
    assert_notes("redis", &[REDIS_LOG, steps].join("\n"), expected);
}

#[test]
#[ignore = "soak: an ordinary test does this with a small log"]
fn redis_has_a_large_damaged_log_refused_and_replaced() {
    let steps = r#"fill 10 29; zeros 9000000 | tr '\0' v | ask -x set big; fill 30 30; check; crash
        zeros 512 | spoil 512; start; "$BIN/stop_prim"
        cat whole >"$log"; start; [ -e "$log" ] || note replaced"#;
    assert_notes("redis", &[REDIS_LOG, steps].join("\n"), "refused after byte 419, 22, replaced");
}

/// `shorten` cuts the log as a disk would, without a new time. `give_up` follows the refusal.
const REDIS_LOSS: &str = r#"echo "<rfs async='none'/>" >>userconfig.xml
    shorten() { touch -r "$log" time; truncate -s "$1" "$log"; touch -r time "$log"; }
    give_up() { eval "$(sed -n 's/.*give those writes up: //p' said)"; }
    manifest=data/appendonlydir/appendonly.aof.manifest"#;

#[test]
fn redis_refuses_a_log_that_has_lost_its_end_until_the_writes_are_given_up() {
    let steps = r#"fill 10 29; check; crash
        for size in 1343 1000 0; do shorten $size; start; done
        rm "$log"; start; give_up; start
        log=$(echo data/appendonlydir/*incr.aof); fill 10 29; check; crash
        shorten 1000; start; give_up; start
        log=$(echo data/appendonlydir/*incr.aof); fill 10 29; check; crash
        zeros 512 | spoil 512; start; give_up; start"#;
    let expected = "refused, refused, refused, refused, 0, refused, 7, refused after byte 419, 7";
    assert_notes("redis", &[REDIS_LOG, REDIS_LOSS, steps].join("\n"), expected);
}

#[test]
#[ignore = "soak: a variant of a shortened log"]
fn redis_starts_on_a_shorter_log_that_was_restored_or_whose_loss_is_accepted() {
    let steps = r#"fill 10 19; cp -a data/appendonlydir backup
        restore() { rm -r data/appendonlydir; cp -a backup data/appendonlydir; }
        fill 20 29; check; crash; shorten 1000; start; restore; start
        log=$(echo data/appendonlydir/*incr.aof); fill 20 29; check; crash
        touch -d '-1 hour' data/.havre-synced; restore; start
        log=$(echo data/appendonlydir/*incr.aof); fill 20 29; check; crash
        shorten 1000; export ACCEPT_LOSS=yes; start
        ACCEPT_LOSS=no; check; crash; shorten 500; sed -i s/none/second/ userconfig.xml; start"#;
    assert_notes("redis", &[REDIS_LOG, REDIS_LOSS, steps].join("\n"), "refused, 10, 10, 7, 3");
}

/// A start would have the other node's intact file cut too.
#[test]
fn redis_accepts_a_log_that_was_cut_by_hand_only_after_a_refusal() {
    let steps = r#"fill 10 29; check; "$BIN/stop_prim"; truncate -s 500 "$log"; start; start
        truncate -s 450 "$log"; start"#;
    assert_notes("redis", &[REDIS_LOG, REDIS_LOSS, steps].join("\n"), "refused, refused, 3");
}

/// Clients may write between the last check and the server's exit.
#[test]
fn redis_notes_the_whole_commands_of_its_log_after_a_stop() {
    let steps = r#"fill 10 19; check; fill 20 29; kill -KILL "$(cat pid)"; "$BIN/stop_prim"
        cp "$log" whole; shorten -100; start; cat whole >"$log"; start
        log=$(echo data/appendonlydir/*incr.aof); check; fill 30 39; kill -KILL "$(cat pid)"
        printf '*3\r\n$3\r\nset' >>"$log"; "$BIN/stop_prim"; start"#;
    assert_notes("redis", &[REDIS_LOG, REDIS_LOSS, steps].join("\n"), "refused, 20, 30");
}

#[test]
fn redis_rebuilds_a_lost_manifest_unless_a_rewrite_has_left_files_behind() {
    let steps = r#"fill 10 29; check; crash; rm $manifest; start
        crash; : >$manifest; start
        crash; zeros 88 >$manifest; start
        crash; rm $manifest; cp -p "${log%.1.*}".1.base.rdb "${log%.1.*}".2.base.rdb; start"#;
    assert_notes("redis", &[REDIS_LOG, REDIS_LOSS, steps].join("\n"), "20, 20, 20, refused");
}

/// A sync would outdate the other node's copy.
#[test]
fn redis_refuses_a_damaged_base_without_a_sync_and_replaces_it_with_private_files() {
    let steps = r#"fill 10 29; printf '%s\n' '#!lua name=l' \
            "redis.register_function('f', function() return 1 end)" | ask -x function load
        ask bgrewriteaof; while [ -e "$log" ]; do sleep 0.1; done
        log=$(echo data/appendonlydir/*base.rdb); check; crash; chmod 640 data/appendonlydir/*
        printf '%s\n' '#!/bin/sh' 'echo "$@" >>"$TOP/tmp/synced"' '/bin/sync "$@"' >sync
        chmod +x sync; install -m 666 /dev/null tmp/synced
        zeros 50 | spoil 200; start; "$BIN/stop_prim"; rm "$log"; start; "$BIN/stop_prim"
        note $(grep -c "$TOP/data" tmp/synced) $(ls data/.havre-damaged); rm sync
        install -o nobody whole "$log"; start; note $(stat -c %a data/appendonlydir/*)"#;
    let expected = "refused, refused, 0 data/.havre-damaged, 20, 640 640 640";
    assert_notes("redis", &[REDIS_LOG, steps].join("\n"), expected);
}

#[test]
#[ignore = "soak: an ordinary test covers the usual case"]
fn redis_starts_on_a_base_that_only_the_tool_rejects_although_no_private_server_can_run() {
    let steps = r#"fill 10 29; check; crash; ln -s /bin/false redis-check-rdb
        printf '%s\n' '#!/bin/sh' '[ "$1" != - ] || ulimit -v 9000' \
            "exec ${COMMAND%% *}"' "$@"' >redis-server
        chmod +x redis-server; ln -s "$(command -v redis-cli)" .
        COMMAND="$TOP/redis-server ${COMMAND#* }"; start
        fill 30 30; crash; chmod 755 tmp; start"#;
    assert_notes("redis", &[REDIS_LOG, steps].join("\n"), "20, 21");
}

/// `attempt` notes what a start that fails has synced or changed among the data, and the state.
const FAILING_START: &str = r#"record=data/.havre-data-places
    mkdir spy; echo 'echo "$@" >>"$TOP/tmp/synced"; exec /bin/sync "$@"' >spy/sync
    chmod +x spy/sync
    files() { find data -type f ! -path $record -printf '%p %T@\n' | sort; stat -c %i $record; }
    attempt() {
        files >before; install -m 666 /dev/null tmp/synced
        (PATH=$TOP/spy:$PATH; FAILS=yes "$BIN/start_prim"; "$BIN/stop_prim")
        note $(files | diff before -; grep "$TOP/data" tmp/synced
            sed -n 's/^note :state //p' $record | tail -n 1)
    }
    "$BIN/start_prim"; check; write; kill -KILL "$(cat pid)"; "$BIN/stop_prim" force
    sed -i 's/^note :node .*/note :node b/' $record
    attempt; "$BIN/start_prim"; note $(grep -c -e '^note :' $record); "$BIN/stop_prim"; attempt"#;

#[test]
fn a_start_that_fails_syncs_nothing_that_would_outdate_the_other_node() {
    let redis = r#"echo "$admin" >>etc/redis.conf; write() { ask set key value; }"#;
    let mariadb = "write() { PASSWORD= ask 'create database shop'; }";
    for (module, write) in [("redis", redis), ("mariadb", mariadb)] {
        assert_notes(module, &[write, FAILING_START].join("\n"), "stopped, 3, stopped");
    }
}

#[test]
fn postgresql_has_no_note_left_to_remove_after_an_orderly_stop() {
    let steps = r#"notes() { note $(ls -A data | grep -c havre-flushed); }
        check; notes; "$BIN/stop_prim"; notes"#;
    assert_notes("postgresql", steps, "1, 0");
}

/// `start_beside` notes the result of a start while socat listens at the address $1 on `port`, and
/// the files that a failed start has changed.
const TAKEN_PORT: &str = r#"start_beside() {
        "$BIN/stop_prim"; socat "${1%%,*}-LISTEN:$port,reuseaddr,${1#*,}" - & holder=$!
        for _ in $(seq 300); do ss -Hltn | grep -q ":$port " && break; sleep 0.1; done
        touch before
        if "$BIN/start_prim"; then note runs; else note fails $(find data -newer before); fi
        kill $holder; wait $holder
    }"#;

#[test]
fn postgresql_writes_nothing_if_its_port_is_taken_for_the_virtual_ip() {
    havre_harness::need::programs(&["socat"]);
    let steps = "port=5432; start_beside TCP6,ipv6only=0; start_beside TCP4,bind=127.0.0.1
        start_beside TCP6,ipv6only=1";
    assert_notes("postgresql", &[TAKEN_PORT, steps].join("\n"), "fails, fails, runs");
}

#[test]
#[ignore = "soak: a variant of a taken port"]
fn mariadb_writes_nothing_if_its_port_is_taken_at_an_address_that_it_needs() {
    havre_harness::need::programs(&["socat"]);
    let steps = r#"port=3306; "$BIN/start_prim"; start_beside TCP4,bind=0.0.0.0
        start_beside TCP4,bind=127.0.0.1
        echo bind-address=0.0.0.0 >>etc/my.cnf; start_beside TCP6,ipv6only=1"#;
    assert_notes("mariadb", &[TAKEN_PORT, steps].join("\n"), "fails, fails, runs");
}

/// The exit code of `havre state -q` is 2 for ALONE, 3 for PRIM and 4 for SECOND.
#[test]
fn redis_has_a_refused_copy_repaired_only_while_it_is_the_secondary() {
    let steps = r#"export SAFEBIN=$TOP; printf '%s\n' '#!/bin/sh' \
            '[ "$1" != state ] || exit $STATE; echo "$@" >>asked; exit $DIFFERS' >havre
        chmod +x havre
        repeat() {
            : >asked; STATE=$1 DIFFERS=$2 "$BIN/confcheck" repeated 8>&1 >/dev/null | cat
            note "$1:$(cat asked)"
        }
        fill 10 29; check; crash; zeros 512 | spoil 512; start
        repeat 2 0; repeat 3 0; repeat 4 2; repeat 4 0; repeat 4 0
        start; cat whole >"$log"; start; repeat 4 0"#;
    let expected = "refused after byte 419, 2:, 3:, 4:verify --repair, 4:verify --repair, 4:, \
                    refused after byte 419, 20, 4:";
    assert_notes("redis", &[REDIS_LOG, steps].join("\n"), expected);
}

#[test]
fn redis_has_its_log_synced_by_the_check_that_makes_it_durable_again() {
    let steps = r#"printf '%s\n' '#!/bin/sh' 'echo "$@" >>"$TOP/tmp/synced"' '/bin/sync "$@"' >sync
        chmod +x sync; ask config set appendfsync no; fill 10 10; check
        note $(grep -c incr.aof tmp/synced)"#;
    assert_notes("redis", &[REDIS_LOG, steps].join("\n"), "1");
}

#[test]
fn redis_keeps_transactions_that_its_default_user_may_not_run() {
    let steps = r#"printf '%s\n' "$admin" 'user default off' >>etc/redis.conf; "$BIN/start_prim"
        write() { printf '%s\n' multi 'incr n' 'incr m' exec | ask; restart; note $(ask get n); }
        write; write
        sed -i '/^user /d' etc/redis.conf; echo "aclfile $TOP/etc/users" >>etc/redis.conf
        printf '%s\n' "$admin" 'user default on nopass ~* +@all -incr' >etc/users
        write"#;
    assert_notes("redis", steps, "1, 2, 3");
}

#[test]
#[ignore = "soak: an ordinary test does this with stubs"]
fn an_edit_that_waits_for_a_restart_fails_no_check() {
    let steps = r#"echo "$admin" >>etc/redis.conf; "$BIN/start_prim"
        printf '%s\n' "unixsocket $TOP/data/socket" 'rename-command CONFIG other' >>etc/redis.conf
        check && weaken; restart; check && note $(ask other get appendfsync)"#;
    assert_notes("redis", steps, "always, appendfsync always");
    let steps = r#""$BIN/start_prim"; sed -i s,/socket,/other, etc/my.cnf
        check && PASSWORD= weaken; restart; check && note answers"#;
    assert_notes("mariadb", steps, "1 41, answers");
}

#[test]
fn postgresql_keeps_the_safe_synchronous_commit_with_which_it_has_started() {
    let steps = r#"echo synchronous_commit = local >>data/postgresql.conf
        "$BIN/stop_prim"; "$BIN/start_prim"
        ask -c 'alter system set synchronous_commit = off' -c 'alter system set work_mem = 7168'
        ask -c 'select pg_reload_conf()'
        for _ in $(seq 600); do [ "$(ask -c 'show work_mem')" != 7MB ] || break; sleep 0.1; done
        note $(ask -c 'show work_mem' -c 'show synchronous_commit')"#;
    assert_notes("postgresql", steps, "7MB local");
}
