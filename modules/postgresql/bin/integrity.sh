# shellcheck shell=sh
# Finds damage in the files that crash recovery needs, while nothing is written yet. The first sync
# of a start would outdate the other node's copy, which may be intact. Source this file after
# durability.sh and services.sh.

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

# Succeeds if the page of the invalid record that $reason names is filled to its end. A record that
# was still being written is almost always followed by zeros.
is_end_filled() {
    segment=$(control_value 'Bytes per WAL segment')
    at=$(say "$reason" | sed -n 's,.* at \([0-9A-F]*/[0-9A-F]*\).*,\1,p' | head -n 1)
    at=$(as_number "$at")
    name=$(printf '%08X%08X%08X' "$(control_value "Latest checkpoint's TimeLineID")" \
        $((at >> 32)) $(((at & 0xFFFFFFFF) / segment)))
    at=$((at % segment / page * page + page - 64))
    (quietly_as_owner timeout 5 od -An -v -tx1 -N 64 -j $at -- "$PGDATA/pg_wal/$name") |
        grep -q '[1-9a-f]'
}

# Finds out whether the WAL went on after the last record that crash recovery can reach. The server
# would silently drop the later commits. Sets last to that record, and gap to certain, likely, no or
# unknown.
look_for_gap() {
    gap=unknown page=$(control_value 'WAL block size')
    # No record has the transaction 1, so only the reason for the end is printed.
    reason=$(read_wal -x 1 -s "$(control_value "Latest checkpoint's REDO location")")
    last=$(say "$reason" | sed -n 's,.*error in WAL record at \([0-9A-F]*/[0-9A-F]*\):.*,\1,p')
    # The WAL may also end with its last file.
    case $reason in *'could not find file'*) gap=no ;; esac
    [ -n "$last" ] || return 0
    gap=certain
    # An unused page has zeros or an old page's header.
    ! say "$reason" | grep 'invalid magic number' | grep -qv 'number 0000' || return 0
    flushed=$([ "${ACCEPT_LOSS:-no}" = yes ] || flushed_position)
    [ "$(as_number "${flushed:-0/0}")" -le "$(as_number "$last")" ] ||
        ! read_wal -x 1 -s "$last" -e "$flushed" | grep -q 'error in WAL record' || return 0
    gap=likely
    case $reason in *'data checksum'* | *'manager ID'* | *prev-link* | *'too long'*)
        ! is_end_filled || return 0
        ;;
    esac
    for pages in $GAP_PAGES; do
        at=$((($(as_number "$last") / page + pages) * page))
        read_wal -r Transaction -n 1 -s "$(printf '%X/%X' $((at >> 32)) $((at & 0xFFFFFFFF)))" |
            grep -q '^rmgr:' && return
    done
    gap=no
}

insist_on_intact_data() {
    # The tools cannot read another version's files, and a restore has its own rules.
    [ "$(cat -- "$PGDATA/PG_VERSION")" = "$("$PGBIN/pg_ctl" --version | version_in 1)" ] || return 0
    if [ -e "$PGDATA/backup_label" ] || [ -e "$PGDATA/recovery.signal" ]; then
        forget_flushed
        return
    fi
    CONTROL=$(run_tool pg_controldata -D "$PGDATA")
    case $CONTROL in *'CRC checksum does not match'* | *'pg_control": read '*)
        refuse_data "$PGDATA/global/pg_control is damaged"
        ;;
    esac
    checkpoint=$(control_value 'Latest checkpoint location')
    [ -n "$checkpoint" ] || return 0
    # Only a wrong record counts. The start itself reports or repairs an unreachable folder.
    ! read_wal -n 1 -s "$checkpoint" | grep -qE 'not find a valid record|error in WAL record' ||
        refuse_data "the last checkpoint in $PGDATA/pg_wal is damaged"
    [ "$(control_value 'Database cluster state')" != 'shut down' ] || { forget_flushed && return; }
    look_for_gap
    case $gap in
        no) return 0 ;;
        likely) doubt_data "$PGDATA/pg_wal has a gap after $last" "$last" ;;
        certain) refuse_data "$PGDATA/pg_wal has a gap after $last" "$last" ;;
        *) say "warning: the WAL cannot be checked for damage: ${reason:-pg_waldump is too slow}" ;;
    esac
    forget_flushed
}
