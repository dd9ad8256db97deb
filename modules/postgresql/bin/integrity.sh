# shellcheck shell=sh
# Finds damage in the files that crash recovery needs, while nothing is written yet. The first sync
# of a start would outdate the other node's copy, which may be intact. Source this file after
# durability.sh and services.sh.

# A gap in the WAL may also be an unfinished write, so it prevents a start only for this long. The
# other node can return and take over meanwhile.
GAP_WAIT_S=120
# How many pages after the end of the readable WAL a commit is looked for.
GAP_PAGES='1 2 3 4 8 16 32 64 128'

run_tool() {
    tool=$1
    shift
    (quietly_as_owner env LC_ALL=C timeout -k 1 "$PGSTART_LIMIT_S" "$PGBIN/$tool" "$@" 2>&1)
}

control_value() {
    say "$CONTROL" | sed -n "s/^$1: *//p"
}

read_wal() {
    timeline=$(control_value "Latest checkpoint's TimeLineID")
    run_tool pg_waldump -p "$PGDATA/pg_wal" -t "$timeline" "$@"
}

as_number() {
    say $((0x${1%/*} << 32 | 0x${1#*/}))
}

# Succeeds if the WAL seems to go on after the last record that crash recovery can reach, and sets
# last to that record. The server would silently drop the later commits.
has_gap() {
    # No record has the transaction 1, so only the reason for the end is printed.
    reason=$(read_wal -x 1 -s "$(control_value "Latest checkpoint's REDO location")")
    last=$(say "$reason" | sed -n 's,.*error in WAL record at \([0-9A-F]*/[0-9A-F]*\):.*,\1,p')
    [ -n "$last" ] || return 1
    # An unused page has zeros or an old page's header.
    ! say "$reason" | grep 'invalid magic number' | grep -qv 'number 0000' || return 0
    flushed=$([ "${ACCEPT_LOSS:-no}" = yes ] || flushed_position)
    [ "$(as_number "${flushed:-0/0}")" -le "$(as_number "$last")" ] ||
        ! read_wal -x 1 -s "$last" -e "$flushed" | grep -q 'error in WAL record' || return 0
    page=$(control_value 'WAL block size')
    for pages in $GAP_PAGES; do
        at=$((($(as_number "$last") / page + pages) * page))
        read_wal -r Transaction -n 1 -s "$(printf '%X/%X' $((at >> 32)) $((at & 0xFFFFFFFF)))" |
            grep -q '^rmgr:' && return
    done
    return 1
}

refuse_data() {
    say "$(date +%s) $1" >>"$REFUSED" && in_time sync -- "$REFUSED" "${REFUSED%/*}"
    say "error: $1, so the other node gets the chance to start with its copy. If that is damaged" \
        "too, stop the module, and restore the files from its quarantine or from a backup" >&2
    exit 65
}

insist_on_intact_data() {
    # The tools cannot read another version's files, and a restore has its own rules.
    [ "$(cat -- "$PGDATA/PG_VERSION")" = "$("$PGBIN/pg_ctl" --version | version_in 1)" ] &&
        ! [ -e "$PGDATA/backup_label" ] && ! [ -e "$PGDATA/recovery.signal" ] || return 0
    CONTROL=$(run_tool pg_controldata -D "$PGDATA")
    case $CONTROL in *'CRC checksum does not match'* | *'pg_control": read '*)
        refuse_data "$PGDATA/global/pg_control is damaged"
        ;;
    esac
    checkpoint=$(control_value 'Latest checkpoint location')
    [ -n "$checkpoint" ] && [ -x "$PGBIN/pg_waldump" ] || return 0
    # Only a wrong record counts. The start itself reports or repairs an unreachable folder.
    ! read_wal -n 1 -s "$checkpoint" | grep -qE 'not find a valid record|error in WAL record' ||
        refuse_data "the last checkpoint in $PGDATA/pg_wal is damaged"
    [ "$(control_value 'Database cluster state')" != 'shut down' ] && has_gap || return 0
    set -- "$PGDATA/pg_wal has a gap after $last"
    since=$(grep -sF -- " $1" "$REFUSED" | sed -n '1s/ .*//p') now=$(date +%s)
    waited=$((now - ${since:-now}))
    [ $waited -lt 0 ] || [ $waited -ge $GAP_WAIT_S ] || refuse_data "$1"
    say "warning: $1, and no other node has taken over, so the server starts without later commits"
}
