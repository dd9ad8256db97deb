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

as_number() {
    say $((0x${1%/*} << 32 | 0x${1#*/}))
}

as_position() {
    printf '%X/%X\n' $(($1 >> 32)) $(($1 & 0xFFFFFFFF))
}

# Prints the name of the WAL file that has the byte with the number $1.
file_of() {
    printf '%08X%08X%08X\n' "$timeline" $(($1 >> 32)) $((($1 & 0xFFFFFFFF) / segment))
}

# Runs pg_waldump with the options $3... from the position $1 to at most the end of the file $2.
# Without the files' names, it would read its parameters from any file, even a blank one.
read_wal() {
    from=$1 last_file=$2
    shift 2
    run_tool pg_waldump -p "$PGDATA/pg_wal" -s "$from" "$@" "$(file_of "$(as_number "$from")")" \
        "$last_file"
}

has_failed() {
    grep -qE '^pg_waldump: (error|fatal)'
}

# Succeeds if the WAL cannot be read from the position $1 up to the one that the checker has noted.
ends_early() {
    noted=$([ "${ACCEPT_LOSS:-no}" = yes ] || flushed_position)
    end=$(as_number "${noted:-0/0}")
    [ "$end" -gt "$(as_number "$1")" ] &&
        read_wal "$1" "$(file_of $((end - 1)))" -x 1 -e "$noted" | has_failed
}

# Succeeds if the page of the invalid record that $reason names is filled to its end. A record that
# was still being written is almost always followed by zeros.
is_end_filled() {
    at=$(say "$reason" | sed -n 's,.* at \([0-9A-F]*/[0-9A-F]*\).*,\1,p' | head -n 1)
    at=$(as_number "$at")
    set -- $((at % segment / page * page + page - 64)) "$PGDATA/pg_wal/$(file_of "$at")"
    (quietly_as_owner timeout 5 od -An -v -tx1 -N 64 -j "$1" -- "$2") | grep -q '[1-9a-f]'
}

# Finds out whether the WAL went on after the last record that crash recovery can reach. The server
# would silently drop the later commits. Sets last to that record, and gap to certain, likely, no or
# unknown.
look_for_gap() {
    gap=certain redo=$(control_value "Latest checkpoint's REDO location")
    # No record has the transaction 1, so only the reason for the end is printed.
    reason=$(read_wal "$redo" "$newest" -x 1)
    status=$?
    last=$(say "$reason" | sed -n 's,.*error in WAL record at \([0-9A-F]*/[0-9A-F]*\):.*,\1,p')
    if [ -z "$last" ]; then
        # The WAL has ended with a file, or a file is missing or too short.
        last=$redo
        case $status in [01]) ! ends_early "$redo" || return 0 ;; esac
        case $status in 0) gap=no ;; 1) gap=likely ;; *) gap=unknown ;; esac
        return
    fi
    # An unused page has zeros or an old page's header.
    ! say "$reason" | grep 'invalid magic number' | grep -qv 'number 0000' || return 0
    ! ends_early "$last" || return 0
    gap=likely
    case $reason in *'data checksum'* | *'manager ID'* | *prev-link* | *'too long'*)
        ! is_end_filled || return 0
        ;;
    esac
    for pages in $GAP_PAGES; do
        at=$((($(as_number "$last") / page + pages) * page))
        read_wal "$(as_position $at)" "$newest" -r Transaction -n 1 | grep -q '^rmgr:' && return
    done
    gap=no
}

insist_on_intact_data() {
    # The tools cannot read another version's files, and a restore has its own rules.
    [ "$(cat -- "$PGDATA/PG_VERSION")" = "$("$PGBIN/pg_ctl" --version | version_in 1)" ] || return 0
    for sign in backup_label recovery.signal standby.signal; do
        ! [ -e "$PGDATA/$sign" ] || { forget_flushed && return; }
    done
    CONTROL=$(run_tool pg_controldata -D "$PGDATA")
    case $CONTROL in *'CRC checksum does not match'* | *'pg_control": read '* | \
        *'pg_control" for reading: No such file'* | *'Input/output error'*)
        refuse_data "$PGDATA/global/pg_control is damaged"
        ;;
    esac
    checkpoint=$(control_value 'Latest checkpoint location')
    # The start itself reports or repairs an unreachable folder.
    [ -n "$checkpoint" ] && files=$(quietly_as_owner timeout 20 ls -- "$PGDATA/pg_wal/" 2>&-) ||
        return 0
    timeline=$(control_value "Latest checkpoint's TimeLineID")
    # After a promotion, the WAL goes on in other files than the checkpoint's.
    [ "$(control_value "Min recovery ending loc's timeline")" -le "$timeline" ] || return 0
    segment=$(control_value 'Bytes per WAL segment') page=$(control_value 'WAL block size')
    newest=$({ say "$files" && file_of "$(as_number "$checkpoint")"; } |
        grep -xE "$(printf %08X "$timeline")[0-9A-F]{16}" | LC_ALL=C sort | tail -n 1)
    ! read_wal "$checkpoint" "$newest" -n 1 | has_failed ||
        refuse_data "the last checkpoint in $PGDATA/pg_wal is damaged"
    [ "$(control_value 'Database cluster state')" != 'shut down' ] || { forget_flushed && return; }
    look_for_gap
    case $gap in
        no) return 0 ;;
        likely) doubt_data "$PGDATA/pg_wal has a gap after $last" "$last" ;;
        certain) refuse_data "$PGDATA/pg_wal has a gap after $last" "$last" ;;
        *) suspect_data "the WAL cannot be checked for damage (${reason:-a timeout})" && return ;;
    esac
    forget_flushed
}
