# shellcheck shell=sh
# Finds damage in the redo log after a crash, while nothing is written yet. The server would take
# the damage for the end of the log, and its first sync would outdate the other node's copy.
# application.sh sources this file.
# Source for the log's header since MariaDB 10.8: storage/innobase/log/log0log.cc.

# This file in the data directory has a position (LSN) up to which the redo log is on disk.
FLUSHED=mysql/.havre-flushed
SCAN_LIMIT_S=120
# No account has this uid, so the private server cannot reach the tables that the log names.
SCAN_UID=65533
# These errors of the scan prove damage. Others may come from its surroundings.
DAMAGE_ERRORS='structure corruption|valid checkpoint|Missing FILE_CHECKPOINT|is too small'
DAMAGE_ERRORS="$DAMAGE_ERRORS|Input/output error"
# The private server lacks the keys, and its page size comes from settings that may be broken.
FOREIGN_ERRORS='encrypt|page.size|No space left'

flushed_position() {
    as_server timeout 2 head -n 1 -- "$DATA/$FLUSHED" 2>/dev/null | grep -axE '[0-9]{1,18}'
}

# MySQL has no such variable.
note_flushed() {
    DATA=$(accepted datadir)
    position=$(ask "show global status like 'Innodb_lsn_flushed'" | awk '{ print $2 }')
    [ -z "$position" ] || [ "$position" = "$(flushed_position)" ] ||
        say "$position" | as_server sh -c "umask 077; $DURABLE_WRITE" "$DATA/$FLUSHED"
    return 0
}

# Prints the path of the file $2 in the folder where the server has last had the option $1, or else
# in the configured one. Fails if it is in neither.
last_used() {
    for folder in "$(place_record | value_of "used:$1")" "$(setting "$1" .)"; do
        case $folder in /*) ;; .) folder=$DATA ;; *) folder=$DATA/$folder ;; esac
        ! [ -e "$folder/$2" ] || { say "$folder/$2" && return; }
    done
    say "$folder/$2"
    return 1
}

# Prints the pieces of the circular log $1, whose size is $2, from its older checkpoint to a little
# after the position $3. Each line has the first block of 64 KiB and the number of blocks.
needed_blocks() {
    as_server timeout 5 od -An -v -w8 -tu8 --endian=big -N 12288 -- "$1" |
        awk -v ring=$(($2 - 12288)) -v end="$3" '
        NR == 2 { first = $1 }
        (NR == 513 || NR == 1025) && $1 >= first && (!start || $1 < start) { start = $1 }
        (NR == 514 || NR == 1026) && $1 > end { end = $1 }
        END {
            if (ring > 0 && !NR) exit
            if (ring <= 0 || !start) { print 0, 1; exit }
            from = (start - first) % ring
            to = from + (end > start ? end - start : 0) + 2 ^ 20
            if (to > from + ring) to = from + ring
            print 0, (to > ring ? int((to - ring) / 65536) + 2 : 1)
            print int(from / 65536), int((to - from) / 65536) + 3
        }'
}

# Copies those pieces, and the beginning of the system tablespace, into the folder $sandbox.
copy_for_scan() {
    size=$(stat -Lc %s -- "$1") && blocks=$(needed_blocks "$1" "$size" "$2") && [ -n "$blocks" ] &&
        truncate -s "$size" "$sandbox/ib_logfile0" || return
    say "$blocks" | while read -r from count; do
        as_server timeout $SCAN_LIMIT_S dd if="$1" bs=64K skip="$from" seek="$from" \
            count="$count" conv=notrunc status=none 1<>"$sandbox/ib_logfile0" || exit
    done || return
    system=$(setting innodb_data_file_path ibdata1 | sed 's/:.*//')
    case $system in /*) ;; *) system=$(last_used innodb_data_home_dir "$system") ;; esac
    as_server timeout $SCAN_LIMIT_S head -c 12M -- "$system" >"$sandbox/ibdata1" &&
        truncate -s 12M "$sandbox/ibdata1" && chown -R $SCAN_UID "$sandbox" 2>/dev/null
}

# Lets a private server read the log $1 up to the position $2, and prints its messages about
# errors and the log's end. The copy is in memory, because the data's disk may be encrypted.
scan_log() (
    sandbox=$(mktemp -d /dev/shm/havre-scan.XXXXXX) || exit
    trap 'rm -rf -- "$sandbox"' EXIT
    export LC_ALL=C
    copy_for_scan "$1" "$2" 2>&1 || exit
    # shellcheck disable=SC2016 # for the inner shells
    setpriv --reuid=$SCAN_UID --regid=$SCAN_UID --clear-groups timeout -s KILL $SCAN_LIMIT_S \
        sh -c 'sh -c "echo \$\$; exec \"\$@\"" sh "$@" 2>&1 |
            { read -r server; sed -n "$0"; kill -KILL "$server"; }' \
        '/End of log at LSN=/{p;q}; s/.*\[ERROR] InnoDB: //p' "$SERVER" --no-defaults \
        --datadir="$sandbox" --tmpdir="$sandbox" --bootstrap --innodb-use-native-aio=0 \
        --innodb-flush-method=fsync \
        --innodb-page-size="$(setting innodb_page_size 16k)" </dev/null 2>/dev/null
)

insist_on_intact_data() {
    [ -e "$ACCEPTED" ] || return 0
    look_at_server 2>/dev/null
    DATA=$(accepted datadir)
    flushed=$(flushed_position) || return 0
    # An orderly stop removes ibtmp1. With innodb_force_recovery, an administrator is at work.
    if [ "${ACCEPT_LOSS:-no}:$(setting innodb_force_recovery 0)" = no:0 ] &&
        [ "$PRODUCT" = MariaDB ] && ! is_older "$VERSION" 10.8 &&
        last_used innodb_data_home_dir ibtmp1 >/dev/null; then
        log=$(last_used innodb_log_group_home_dir ib_logfile0) ||
            refuse_data "$log is missing"
        said=$(scan_log "$log" "$flushed")
        end=$(say "$said" | sed -n 's/.*End of log at LSN=\([0-9]*\).*/\1/p')
        if [ -n "$end" ]; then
            [ "$end" -lt "$flushed" ] || return 0
            refuse_data "$log has a gap after $end" "$end"
        elif [ -z "$said" ] || say "$said" | grep -qiE "$FOREIGN_ERRORS"; then
            suspect_data "$log cannot be checked for damage"
            return
        elif say "$said" | grep -qE "$DAMAGE_ERRORS"; then
            refuse_data "the redo log or the system tablespace is damaged ($(say "$said" | sed q))"
        else
            say "$said"
            doubt_data "the redo log or the system tablespace cannot be read"
        fi
    fi
    # The files may have been replaced by older ones.
    forget_flushed
}

forget_flushed() {
    as_server timeout 5 sh -c "$DURABLE_REMOVAL" "$DATA/$FLUSHED"
    return 0
}

# The next start would forget the position, and so outdate the other node even if it then failed.
forget_flushed_after_orderly_stop() {
    [ -e "$ACCEPTED" ] && look_at_server 2>/dev/null || return 0
    DATA=$(accepted datadir)
    last_used innodb_data_home_dir ibtmp1 >/dev/null || forget_flushed
}
