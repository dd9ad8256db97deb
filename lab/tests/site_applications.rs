//! Tests the shipped modules with their real applications on full servers. Each test runs a
//! switchover, a power cut with a reboot, and a kill of the application, and reads the data back
//! after each fault. Needs root and the application.

use crate::{
    need,
    site_trying::{lab_try, lab_try_with, shipped},
};

const NOT_INSTALLED: i32 = 3;

fn is_protected(module: &str) {
    case_is_protected(module, module);
}

fn case_is_protected(module: &str, case: &str) {
    passes(module, &format!("--case {case}"));
}

/// Uses the test client and the cases in a folder below the module's folder `try`.
fn variant_is_protected(module: &str, folder: &str) {
    passes(module, &format!("--with {}", shipped(module).join("try").join(folder).display()));
}

fn passes(module: &str, options: &str) {
    need::servers();
    let tried = lab_try(&shipped(module), &format!("{options} --faults swap,power-cut,kill"));
    if tried.code == Some(NOT_INSTALLED) {
        let needs = tried.output.lines().find_map(|line| Some(line.split_once("needs ")?.1));
        let needs = needs.unwrap_or_else(|| panic!("inconclusive: {}", tried.output));
        need::missing(needs.trim_end_matches([' ', '|']));
    }
    tried.ends(0, "| pass |");
}

#[test]
#[ignore = "soak: boots an emulated guest several times"]
fn a_guest_is_protected() {
    case_is_protected("kvm", "qemu");
}

#[test]
#[ignore = "soak: tries one more application under faults"]
fn a_container_and_a_pod_are_protected() {
    case_is_protected("container", "podman,pod");
}

#[test]
#[ignore = "soak: tries one more application under faults"]
fn apache_is_protected() {
    is_protected("apache");
}

#[test]
#[ignore = "soak: tries one more application under faults"]
fn firebird_is_protected() {
    is_protected("firebird");
}

#[test]
#[ignore = "soak: tries one more application under faults"]
fn mariadb_is_protected() {
    is_protected("mariadb");
}

#[test]
#[ignore = "soak: needs MySQL, see modules/mariadb/README.md"]
fn mysql_is_protected() {
    variant_is_protected("mariadb", "mysql");
}

#[test]
#[ignore = "soak: needs PostgreSQL 18, see modules/postgresql/README.md"]
fn postgresql_with_the_paths_of_red_hat_is_protected() {
    variant_is_protected("postgresql", "rhel");
}

#[test]
#[ignore = "soak: an ordinary test runs `havre lab try` with another module"]
fn redis_is_protected() {
    is_protected("redis");
}

#[test]
#[ignore = "soak: tries one more application under faults"]
fn samba_is_protected() {
    is_protected("samba");
}

#[test]
#[ignore = "soak: an ordinary test checks the gate with a stub for systemd"]
fn redis_keeps_its_writes_whatever_was_changed_before_a_restart_by_systemd() {
    need::servers();
    need::programs(&["redis-server", "redis-cli"]);
    let script = r#"node1 sh -c '
        ask() { redis-cli --no-auth-warning -a try "$@" 2>/dev/null; }
        soon() { for try in $(seq 300); do ask $1 | grep -q $2 && return; sleep 0.2; done; false; }
        checkers() { havre checker $1 -m redis; havre errd $1 -m redis; }
        ask config set appendonly no
        soon "info persistence" aof_enabled:1 && ask append kept a
        soon "info persistence" aof_rewrite_in_progress:0

        checkers off
        ask config set appendonly no; ask append kept b
        systemctl restart redis-server

        cd /var/lib/redis && install -d -o redis copy && cp -a appendonlydir copy
        ask append kept c
        echo dir $PWD/copy >>/etc/redis/redis.conf
        systemctl restart redis-server || start=refused
        checkers on
        soon ping PONG
        echo "the copy was $start, and $(ask get kept) were kept"'"#;
    lab_try_with(&shipped("redis"), &["--faults", "none", "--shell", script])
        .ends(0, "the copy was refused, and abc were kept");
}

#[test]
#[ignore = "soak: waits for a checker to restart PostgreSQL"]
fn a_write_ahead_log_that_was_moved_out_comes_back() {
    need::servers();
    need::postgresql();
    let script = r#"node1 sh -c '
        ask() { runuser -u postgres -- psql -Atc "$1" 2>/dev/null; }
        cd /var/lib/postgresql/*/main && mv pg_wal /opt && ln -s /opt/pg_wal . || exit
        ask "create table late as select 7"
        for i in $(seq 300); do ! [ -L pg_wal ] && row=$(ask "table late") && break; sleep 0.2; done
        echo "the late row is $row"'"#;
    lab_try_with(&shipped("postgresql"), &["--faults", "none", "--shell", script])
        .ends(0, "the late row is 7");
}

#[test]
#[ignore = "soak: waits for a checker to restart PostgreSQL"]
fn postgresql_keeps_an_outside_tablespace_and_its_durability() {
    need::servers();
    need::postgresql();
    let script = r#"node1 sh -c '
        ask() { runuser -u postgres -- psql -Atc "$1" 2>/dev/null; }
        cd /var/lib/postgresql/*/main && install -d -o postgres /opt/more || exit
        ask "alter system set fsync = off"; ask "alter system set synchronous_commit = off"
        ask "create tablespace more location \$\$/opt/more\$\$"
        ask "create table late tablespace more as select 7"
        for i in $(seq 300); do [ -d havre-tablespaces ] && ask "" && break; sleep 0.2; done
        rm -r /opt/more
        echo "row $(ask "table late"), $(ask "show fsync"), $(ask "show synchronous_commit")"'"#;
    lab_try_with(&shipped("postgresql"), &["--faults", "none", "--shell", script])
        .ends(0, "row 7, on, on");
}

#[test]
#[ignore = "soak: waits for a checker to restart MariaDB"]
fn a_table_that_was_made_outside_comes_back() {
    need::servers();
    need::programs(&["mariadbd"]);
    let script = r#"node1 sh -c '
        ask() { mariadb -Ne "$1" 2>/dev/null; }
        install -d -o mysql /opt/more && ask "create database late" || exit
        ask "create table late.t data directory = \"/opt/more\" as select 7"
        ask "create table late.m engine = MyISAM data directory = \"/opt/more\" as select 1"
        for i in $(seq 300); do [ -L /var/lib/mysql/late/m.MYD ] || break; sleep 0.2; done
        for i in $(seq 300); do ask "do 0" && break; sleep 0.2; done
        rm -r /opt/more
        ask "use late; alter table t force; alter table m force; rename table t to u" || exit
        ask "create database later" && mariadb-dump late u | mariadb later
        : >/var/lib/mysql/late/u.isl
        havre restart -m mariadb
        for i in $(seq 300); do [ -L /var/lib/havre-tables-mariadb/later ] && break; sleep 0.2; done
        for i in $(seq 300); do ask "do 0" && break; sleep 0.2; done
        echo row $(ask "select * from late.u, late.m, later.u")
        ask "show databases" | grep havre || echo "and no new database"'"#;
    lab_try_with(&shipped("mariadb"), &["--faults", "none", "--shell", script])
        .ends(0, "row 7 1 7\nand no new database");
}

#[test]
#[ignore = "soak: waits for Havre to restart MariaDB"]
fn mariadb_stays_durable_and_stays_on_its_node_after_a_crash_with_an_outside_table() {
    need::servers();
    need::programs(&["mariadbd"]);
    let script = r#"node1 sh -c '
        ask() { mariadb -Ne "$1" 2>/dev/null; }
        soon() { for i in $(seq 300); do eval "$1" && return; sleep 0.2; done; false; }
        ask "set global innodb_flush_log_at_trx_commit = 2"
        soon "ask \"select @@innodb_flush_log_at_trx_commit\" | grep -q 1" || exit
        install -d -o mysql /opt/more && ask "create database late" || exit
        havre checker off -m mariadb
        ask "create table late.t data directory = \"/opt/more\" as select 7"
        systemctl kill -s KILL mariadb
        havre checker on -m mariadb
        soon "[ -e /opt/more/late/t.ibd.havre-old ] && ask \"do 0\"" || exit
        havre log -m mariadb | grep -i switchover
        echo "row $(ask "select * from late.t") is here"'"#;
    let tried = lab_try_with(&shipped("mariadb"), &["--faults", "none", "--shell", script]);
    tried.ends(0, "row 7 is here");
    assert!(!tried.output.contains("witchover"), "{}", tried.output);
}

#[test]
#[ignore = "soak: restarts PostgreSQL several times"]
fn postgresql_starts_despite_a_replicated_setting_that_is_wrong() {
    need::servers();
    need::postgresql();
    let script = r#"node1 sh -c '
        ask() { runuser -u postgres -- psql -Atc "$1" 2>/dev/null; }
        cd /var/lib/postgresql/*/main && ask "alter system set shared_preload_libraries = typo"
        havre restart -m postgresql
        for i in $(seq 300); do
            [ -e .*.havre-failed ] && row=$(ask "select 7") && break; sleep 0.2
        done
        echo "row $row"'"#;
    lab_try_with(&shipped("postgresql"), &["--faults", "none", "--shell", script]).ends(0, "row 7");
}

#[test]
#[ignore = "soak: waits for a checker to restart Redis"]
fn redis_does_not_start_on_the_secondary_and_gets_its_log_back_without_a_login() {
    need::servers();
    need::programs(&["redis-server", "redis-cli"]);
    let script = r#"node2 sh -c 'sed -i "/^appendonly/d" /etc/redis/redis.conf
        systemctl start redis-server' || start=refused
        node1 sh -c '
        ask() { redis-cli --no-auth-warning -a "$@" 2>/dev/null; }
        ask try config set requirepass new appendonly no && ask new set kept yes
        for i in $(seq 300); do ask try ping | grep -q PONG && break; sleep 0.2; done
        echo "the start was $0, and the key was kept: $(ask try get kept)"' "$start""#;
    lab_try_with(&shipped("redis"), &["--faults", "none", "--shell", script])
        .ends(0, "the start was refused, and the key was kept: yes");
}
