//! Tests the PostgreSQL module's start and checker with a real server.

use std::{fs, os::unix::fs::PermissionsExt};

use super::CheckedNode;

#[test]
fn postgresql_starts_on_data_that_need_raised_settings_and_keeps_its_commits_durable() {
    havre_harness::need::root();
    havre_harness::need::programs(&["psql", "runuser", "unshare", "setpriv"]);
    let node = CheckedNode::new(&[]);
    fs::set_permissions(node.path(""), fs::Permissions::from_mode(0o755)).expect("it is ours");
    node.write(
        "steps",
        r#"bin=$1; cd "$SAFEUSERVAR"; PATH=$PATH:/usr/sbin:/sbin
        for PGBIN in /usr/bin /usr/lib/postgresql/*/bin; do ! [ -x "$PGBIN/initdb" ] || break; done
        export PGBIN PGDATA=$PWD/data PGSOCKETS=$PWD/data PGLOG=$PWD/log
        ask() { "$PGBIN/psql" -XAt -h "$PGDATA" -U postgres -c "$1"; }
        chown postgres data; runuser -u postgres -- "$PGBIN/initdb" -N -A trust "$PGDATA"
        cp data/postgresql.conf usual
        printf '%s\n' wal_level=logical max_prepared_transactions=3 \
            max_replication_slots=30 >>data/postgresql.conf
        "$bin/start_prim"
        ask "select pg_create_logical_replication_slot('changes', 'pgoutput')"
        ask "select pg_replication_origin_advance(n::text, '0/1'), n from
            (select n, pg_replication_origin_create(n::text) from generate_series(1, 12) n) made"
        ask "begin; create table t(); prepare transaction 'open'"
        ask 'alter database postgres set synchronous_commit = off'
        ask 'alter role postgres set synchronous_commit = false'
        "$bin/check_answer"
        "$bin/stop_prim" force
        cat usual >data/postgresql.conf; rm data/.*.havre-good
        "$bin/start_prim"
        echo "error: $(ask 'select gid from pg_prepared_xacts') $(ask 'show synchronous_commit')"
        "$bin/stop_prim" force"#,
    );
    let script = r#"unshare --net sh "$SAFEUSERVAR/steps" "${0%/*}" 2>&1"#;
    assert_eq!(node.refusals("postgresql", script, &[]), "error: open on\n");
}
