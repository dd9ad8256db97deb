//! Tests with real servers that a start refuses a damaged log before it writes, and nothing else.

use super::edits::run;

const STATUS: &str = r#"status() { "$BIN/start_prim" >output 2>&1; echo $?; }
    damage() {
        yes | dd if="${3:-/dev/stdin}" of="$1" bs=16 seek=$(($2 / 16)) count="${4:-1}" \
            conv=notrunc status=none
    }
    bring_back() { rm -r data; cp -a "$1" data; }
    refuses() {
        bring_back intact; ${2:-damage} data/$1; touch before
        expect "$1 65" eval "echo $1; status"
        expect '' find data -newer before
    }
    give_up() {
        eval "$(sed -n 's/.*commits up: //p' output)"; start
        expect 1 grep -c '^warning: .* has a gap' output
    }
    is_checked() { start; expect 0 grep -c 'for damage' output; }"#;

fn run_with_damage(module: &str, steps: &str) {
    run(module, &format!("{STATUS}\n{steps}"));
}

#[test]
fn postgresql_refuses_damage_before_it_writes_and_a_doubtful_gap_only_for_a_while() {
    run_with_damage(
        "postgresql",
        r#"place() { ask "select file_name || ' ' || file_offset from pg_walfile_name_offset($1)"; }
        start; ask 'create table t (n int); checkpoint'
        checkpoint=$(place '(pg_control_checkpoint()).checkpoint_lsn')
        for _ in 1 2 3; do
            gap=$(place 'pg_current_wal_lsn() - 20000')
            ask 'insert into t select generate_series(1, 1000)'
        done
        end=$(place 'pg_current_wal_lsn() - 16'); page="${end% *} $((${end#* } / 8192 * 8192))"
        check; crash; mv data/.havre-flushed .; cp -a data intact
        for spot in 'global/pg_control 48' "pg_wal/$checkpoint" "pg_wal/$gap" "pg_wal/$page"; do
            refuses "$spot"
        done
        wait_long() { sed -i 's/^[0-9]*/1/' var/data-were-refused; }
        bring_back intact; damage "data/pg_wal/${end% *}" "${end#* }"
        damage "data/pg_wal/${end% *}" $((${page#* } + 8176))
        expect '65 65 0' eval 'status; status; wait_long; status'
        crash; mv .havre-flushed intact; refuses "pg_wal/$end"; wait_long; expect 65 status
        give_up; crash; expect '' find data -name .havre-flushed
        bring_back intact; is_checked
        expect 3000 ask 'select count(*) from t'"#,
    );
}

#[test]
fn postgresql_refuses_lost_and_emptied_files_but_not_blank_ones_that_it_has_yet_to_use() {
    run_with_damage(
        "postgresql",
        r#"next_file() { ask 'insert into t values (1); select pg_walfile_name(pg_switch_wal())'; }
        start; ask 'create table t (n int); checkpoint'
        first=pg_wal/$(next_file) second=pg_wal/$(next_file); ask 'insert into t values (1)'
        third=pg_wal/$(ask 'select pg_walfile_name(pg_current_wal_lsn())'); check; crash
        for n in $(seq 10 59); do as_user truncate -s 16M "data/${third%??}$n"; done
        cp -a data intact
        for file in global/pg_control "$first" "$second" "$third"; do
            refuses "$file" rm; refuses "$file" 'truncate -s 0'
        done
        bring_back intact; rm "data/$third" data/pg_wal/*[1-5][0-9]; expect 65 status
        bring_back intact; is_checked
        expect 3 ask 'select count(*) from t'"#,
    );
}

/// The log wraps around between its checkpoint and the damage.
#[test]
fn mariadb_refuses_a_damaged_redo_log_before_it_writes() {
    run_with_damage(
        "mariadb",
        r#"lsn() { ask "show global status like 'Innodb_lsn_$1'" | cut -f 2; }
        first=$(od -An -tu8 --endian=big -j 8 -N 8 data/ib_logfile0) ring=$(((4 << 20) - 12288))
        fill_to() {
            until [ $(($(lsn flushed) - first)) -gt $1 ]; do
                ask "insert into a.t select repeat('x', 200) from a.seq_1_to_1000" || exit
            done
        }
        start; ask 'create database a; create table a.t (s text)'; fill_to $((ring - 400000))
        "$BIN/stop_prim" PRIM STOP >/dev/null; rm data/mysql/.havre-flushed; cp -a data older
        start; ask 'set global innodb_adaptive_flushing_lwm = 70'; fill_to $((ring + 100000))
        rows=$(ask 'select count(*) from a.t')
        gap=$((($(lsn flushed) - 5000 - first) % ring + 12288))
        check; expect 0 echo $((($(lsn last_checkpoint) - first) / ring)); crash; cp -a data intact
        for spot in 'ibdata1 32' 'ib_logfile0 0 /dev/zero 256' "ib_logfile0 $gap"; do
            refuses "$spot"
        done
        bring_back intact; mount -t tmpfs -o size=64k none /dev/shm; damage data/ibdata1 32
        rm var/data-were-refused; expect 65 status; umount /dev/shm
        expect 1 grep -c 'cannot be checked' output
        expect data/mysql/.havre-flushed find data -name .havre-flushed
        refuses ib_logfile0 'truncate -s 0'; refuses ib_logfile0 rm; refuses ibdata1 rm
        bring_back intact; is_checked
        expect $rows ask 'select count(*) from a.t'
        check; "$BIN/stop_prim" PRIM STOP >/dev/null; cp -a older/. data; start
        expect '' find data -name .havre-flushed"#,
    );
}
