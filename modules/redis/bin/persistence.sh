# shellcheck shell=sh disable=SC2030,SC2031 # each subshell exports its own OWN_LINE
# Keeps every acknowledged write in the append-only file. application.sh sources this file.

# The checker has a user of its own, because the default user may be forbidden to run CONFIG. Its
# password is in a file among the data, so that the user's line is the same on both nodes.
OWN_USER=havre-checker
OWN_PASSWORD=.havre-checker
# This file exists while the checker has to use the default user.
AS_DEFAULT=${SAFEUSERVAR:-/run}/checker-is-default-user
# This file has the fingerprint of the append-only files that were last found intact.
INTACT=${SAFEUSERVAR:-/run}/log-is-intact
# These files are among the data. The first has the length up to which the append-only file is known
# to be on disk, its name, and in a second line its time. The second exists from a refusal of that
# file until it is replaced.
SYNCED=.havre-synced
DAMAGED=.havre-damaged
SCAN_LIMIT_S=600
# While the server runs, the checker renews its note within this time.
NOTE_AGE_MAX_S=120

has_append_only_file() {
    [ -e "$DATA/$(setting appenddirname appendonlydir)" ] ||
        [ -e "$DATA/$(setting appendfilename appendonly.aof)" ]
}

# Gives the setting $1, whose default is $3, the value $2 again, which confcheck has demanded. A
# package update may have reset it.
restore_setting() {
    ! setting "$1" "$3" | grep -qix "$2" || return 0
    say "warning: $1 was $(setting "$1" "$3") in $REDIS_CONF, which loses keys: setting it to $2"
    change_setting "$1" "$2"
    setting "$1" "$3" | grep -qix "$2" || fail "the server would lose keys: set $1 $2 for it"
}

# `CONFIG SET appendonly no` leaves a stale append-only file, which the next start would load.
keep_persistence() {
    has_append_only_file || return 0
    pid=$(unit_property MainPID "$(in_order | head -n 1)")
    [ "${ACCEPT_LOSS:-no}" != yes ] || { note_synced_length; return 0; }
    if [ "$pid" = 0 ] && [ -z "$(ask ping)" ]; then
        continue_from_snapshot
        return 0
    fi
    config=$(command_name config)
    count_failures check_persistence || case ${0##*/} in check_*)
        fail "the checker may not run CONFIG to keep the keys durable: a restart adds the user" \
            "$OWN_USER"
        ;;
    esac
    note_synced_length
    # The server does not stop while it writes its first append-only file.
    case ${0##*/} in stop_*) wait_until "$START_LIMIT_S" is_not_rewriting ;; esac
    return 0
}

has_loaded() {
    ask ping | grep -qE '^(PONG|NOAUTH|NOPERM)'
}

# Prints the name that rename-command has given to the command $1, which may be empty.
command_name() {
    say "$SETTINGS" | awk -v name="$1" 'BEGIN { given = name }
        tolower($1 " " $2) == "rename-command " name { given = $3 } END { print given }'
}

# Succeeds if the running server is durable, or has been made so. Sets said to its last answers.
restore_persistence() {
    said=$(ask "$config get appendonly" "$config get appendfsync" \
        "$config get no-appendfsync-on-rewrite")
    case $(say "$said" | paste -sd ' ') in
        *'appendonly yes appendfsync always no-appendfsync-on-rewrite no') return 0 ;;
        *'appendonly '*' appendfsync '*) ;;
        *) return 1 ;;
    esac
    said=$(ask "$config set appendfsync always" "$config set no-appendfsync-on-rewrite no" \
        "$config set appendonly yes")
    [ "$(say "$said" | grep . | tail -n 3 | paste -sd ' ')" = 'OK OK OK' ] &&
        say "warning: the server ran with settings that lose keys: switching them back"
}

is_refused() {
    say "$said" | grep -qE '^(NOAUTH|NOPERM|WRONGPASS)'
}

# Like restore_persistence, with either user. While the default user may, it makes the checker's
# own, so that a later change of the default user needs no restart.
restore_as_any_user() {
    if [ -e "$AS_DEFAULT" ]; then
        restore_persistence && return
        is_refused && rm -f -- "$AS_DEFAULT" && restore_persistence
        return
    fi
    if restore_persistence; then
        # After a refused login, the commands have run as the default user.
        [ "$(say "$said" | head -n 1)" != OK ] || return 0
    else
        is_refused || say "$said" | grep -q '^ERR wrong number' || return
    fi
    touch -- "$AS_DEFAULT"
    restore_persistence || return
    acl=$(command_name acl) && [ -n "$acl" ] && rules=$(own_rules) || return 0
    ! ask "$acl setuser $OWN_USER reset $rules" | grep . | tail -n 1 | grep -qx OK ||
        rm -f -- "$AS_DEFAULT"
    return 0
}

# Returns 2 if the server refuses both users, because a start adds the checker's own.
check_persistence() {
    # Nobody can change the settings of a server that has no CONFIG.
    [ -n "$config" ] && ! restore_as_any_user || return 0
    say "$said" | grep -qE '^(NOAUTH|NOPERM|ERR unknown)' || return 1
    ! has_closed_its_log "$pid" ||
        fail "appendonly was switched off, and only a restart can switch it on without a login"
    is_refused || return 3
    return 2
}

require_checked_durability() {
    ! is_checker_blind ||
        refuse "the checker cannot run CONFIG, so it cannot keep appendfsync always: keep the" \
            "user $OWN_USER, and let it connect (or set ACCEPT_LOSS=yes)"
}

own_password() {
    as_owner_of "$DATA/." timeout 2 head -n 1 -- "$DATA/$OWN_PASSWORD" 2>/dev/null |
        grep -xE '[0-9a-f]{64}'
}

# Prints the ACL rules of the checker's user. Makes its password, if there is none.
own_rules() (
    own_password >/dev/null || { od -An -vtx1 -N32 /dev/urandom | tr -d ' \n' && echo; } |
        as_owner_of "$DATA/." sh -c "umask 077; $DURABLE_WRITE" "$DATA/$OWN_PASSWORD"
    password=$(own_password) || exit
    say "on #$(printf %s "$password" | sha256sum | cut -c 1-64) +ping +info +config|get +config|set"
)

# Succeeds if the settings alone show that the default user can make the checker's user.
default_user_suffices() {
    [ -z "$(setting aclfile)" ] && ! say "$SETTINGS" | grep -qi "^user $OWN_USER " || return
    line=$(say "$SETTINGS" | grep -i '^user default ') || return 0
    case $line in *' on '*' +@all') ;; *) return 1 ;; esac
    case $line in *' nopass '*) ;; *) [ -n "$(setting requirepass)" ] ;; esac
}

# Puts the checker's user into the server's files, if the default user may be unable to make it.
provide_user() {
    rm -f -- "$AS_DEFAULT"
    users=$(acl_file) was_refused=no
    ! reset_failures || was_refused=yes
    # The server accepts no line for a user beside an ACL file.
    [ -z "$users" ] || ! say "$SETTINGS" | grep -qi "^user $OWN_USER " || put_own_line ''
    [ "${ACCEPT_LOSS:-no}" != yes ] || return 0
    [ $was_refused = yes ] || { [ -e "$ACCEPTED" ] && ! default_user_suffices; } || return 0
    ! is_older "$("$SERVER" --version 2>/dev/null | version_in 1)" 6 &&
        [ -n "$(command_name config)" ] && rules=$(own_rules) || return 0
    # CONFIG REWRITE and ACL SAVE reorder the rules.
    hash=${rules#on } && hash=${hash%% *}
    { say "$SETTINGS"; [ -z "$users" ] || as_owner_of "$DATA/." timeout 5 cat -- "$users"; } |
        grep -q "^user $OWN_USER on .*$hash .*+config" && [ $was_refused = no ] && return
    if [ -n "$users" ]; then
        add_to_acl_file "$users" "user $OWN_USER $rules"
    else
        put_own_line "user $OWN_USER $rules"
    fi
}

# Makes $1 the only line for the checker's user in the settings.
put_own_line() {
    settings_files | grep -vxF -e "$users" | {
        export OWN_USER OWN_LINE="$1"
        while IFS= read -r file; do
            rewrite_file "$file" "$PUT_OWN_LINE" </dev/null
            OWN_LINE=
        done
    }
    look_at_server
}

# An ACL file has no comments, and rewrite_file cannot shorten a file, so an old line becomes blank.
# shellcheck disable=SC2016 # for awk
PUT_OWN_LINE='BEGIN { if (changed = ENVIRON["OWN_LINE"] != "") print ENVIRON["OWN_LINE"] }
    tolower($1) == "user" && $2 == ENVIRON["OWN_USER"] { gsub(/./, " "); changed = 1 }
    { print }
    END { exit !changed }'

# Puts the line $2 into the file $1. The server's user can name any file, so root writes only one
# that has nothing but users.
add_to_acl_file() (
    export OWN_USER OWN_LINE="$2"
    if is_root_path "$1" && [ -f "$1" ]; then
        grep -q '^\s*user\s' "$1" && ! grep -qvE '^\s*(user\s|#|$)' "$1" &&
            rewrite_file "$1" "$PUT_OWN_LINE"
    else
        # shellcheck disable=SC2016 # for the inner shell
        as_owner_of "$DATA/." sh -c 'umask 027; file=$(realpath -e -- "$0") &&
            text=$(timeout 5 awk "$1" "$file") && printf "%s\n" "$text" | sh -c "$2" "$file"' \
            "$1" "$PUT_OWN_LINE" "$DURABLE_WRITE"
    fi
)

# Succeeds if the process $1 is a server that has no append-only file open.
has_closed_its_log() {
    grep -qsxE '(redis|valkey)-server' "/proc/$1/comm" &&
        open=$(find "/proc/$1/fd" -type l -printf '%l\n' 2>/dev/null) &&
        ! say "$open" | grep -qF -e "/$(setting appendfilename appendonly.aof)" -e .aof
}

is_not_rewriting() {
    ! ask 'info persistence' | grep -qE '^aof_rewrite_(in_progress|scheduled):1'
}

# Sends commands without a long wait. The password must not appear on a command line.
ask() (
    login="$OWN_USER $(own_password || say none)"
    ! [ -e "$AS_DEFAULT" ] || login=$(setting requirepass none)
    printf '%s\n' "$(command_name auth) $login" "$@" |
        if [ "$(in_effect port "$(setting port)")$(setting unixsocket)" = 0 ]; then
            tls_client
        else
            ANSWER_LIMIT_S=2 client
        fi 2>/dev/null
)

# The client shows the server's own certificate, because the server may demand one.
tls_client() {
    host=$(setting bind '*' | sed 's/ .*//; s/^-//; s/^\*$/127.0.0.1/; s/^::\*$/::1/')
    cd -- "$DATA" && as_owner_of . timeout -k 1 2 "$CLIENT" -h "$host" \
        -p "$(setting tls-port)" --tls --insecure \
        --cert "$(setting tls-client-cert-file "$(setting tls-cert-file)")" \
        --key "$(setting tls-client-key-file "$(setting tls-key-file)")"
}

# Succeeds if the server's log ends with a shutdown that saved a snapshot, and had no append-only
# file to sync.
has_stopped_on_a_snapshot() {
    if [ -n "$(setting logfile)" ]; then
        (cd "$DATA" && in_time tail -n 30 -- "$(setting logfile)")
    else
        in_time journalctl --quiet --output=cat --lines=30 --unit="$(in_order | head -n 1)"
    fi 2>/dev/null | awk '/User requested shutdown/ { step = 1 }
        /fsync[(][)] on the AOF|is starting|Server initialized|Ready to accept/ { step = 0 }
        step == 1 && /Saving the final RDB/ || step == 2 && /ready to exit/ { step++ }
        END { exit step != 3 }'
}

# Prints the time up to which the snapshot $1 has every write. Fails unless appendonly was off. The
# field ctime in the snapshot's header says when it was begun.
snapshot_time() {
    if has_stopped_on_a_snapshot; then
        stat -c %.9Y -- "$1"
    elif ! setting appendonly no | grep -qix yes; then
        at=$(head -c 128 "$1" | LC_ALL=C grep -abom 1 ctime) &&
            od -An -tu4 --endian=little -j $((${at%%:*} + 6)) -N 4 "$1" | tr -d ' '
    fi | grep .
}

# Replaces the append-only file with the snapshot, if this node's server has left that file behind.
# An append-only file may begin with a snapshot, and version 7 converts such a single file.
continue_from_snapshot() {
    set -- "$DATA/$(setting dbfilename dump.rdb)" "$DATA/$(setting appendfilename appendonly.aof)" \
        "$DATA/$(setting appenddirname appendonlydir)"
    # After a failover, this node's log does not describe the snapshot.
    ! [ -e "$STARTED" ] || [ -n "$(find "$1" -newer "$STARTED" 2>/dev/null)" ] || return 0
    [ -f "$1" ] && begun=$(snapshot_time "$1") || return 0
    [ -z "$(find "$2" "$3" -type f -newermt "@$begun" 2>/dev/null)" ] || return 0
    say "warning: appendonly was switched off, so the server continues from $1"
    # shellcheck disable=SC2016 # for the inner shell
    as_owner_of "$DATA/." sh -c 'umask 007; exec <"$1"; '"$DURABLE_WRITE"'
        ! [ -e "$2" ] || { rm -rf -- "$2.stale" && mv -- "$2" "$2.stale" && sync "${0%/*}"; }' \
        "$2" "$1" "$3"
}

# Prints the server's manifest, which lists its base file and increments. Fails if it is damaged.
read_manifest() {
    set -- "$DATA/$(setting appenddirname appendonlydir)/$(setting appendfilename appendonly.aof)"
    as_owner_of "$DATA/." timeout 5 cat -- "$1.manifest" 2>/dev/null | tr '\0' _ | LC_ALL=C awk '
        /^file .* seq [0-9]+ type [bhi]( |$)/ { print; count++; next }
        !/^#/ { count = 0; exit }
        END { exit !count }'
}

# Prints the paths of the files in use that the manifest in the input lists.
listed_logs() {
    sed -n 's/^file "\{0,1\}\([^/"]*\)"\{0,1\} seq .* type [bi]\( .*\)\{0,1\}$/\1/p' |
        FOLDER=$DATA/$(setting appenddirname appendonlydir) awk '{ print ENVIRON["FOLDER"] "/" $0 }'
}

# Prints the manifest that the files' names imply. Fails if a rewrite may have left files behind,
# because replaying an increment that the base already contains would repeat its writes.
implied_manifest() (
    cd -- "$DATA/$(setting appenddirname appendonlydir)" 2>/dev/null || exit 0
    find . -maxdepth 1 -type f -printf '%T@ %f\n' | sort -V -k 2 |
        NAME=$(setting appendfilename appendonly.aof) awk '
        { time = $1; sub(/^[^ ]* /, "") }
        index($0, ENVIRON["NAME"]) != 1 { next }
        { end = substr($0, length(ENVIRON["NAME"]) + 1); seq = end == "" ? 1 : int(substr(end, 2)) }
        { line = "file \"" $0 "\" seq " seq " type " }
        end ~ /^([.][0-9]+[.]base[.](rdb|aof))?$/ { bases++; base = line "b"; based = time }
        end ~ /^[.][0-9]+[.]incr[.]aof$/ {
            if (!count++) oldest = time; else if (seq != last + 1) has_gap = 1
            last = seq; increments = increments "\n" line "i"
        }
        END {
            if (bases + count == 0) exit
            if (bases != 1 || has_gap || count > 1 && oldest <= based) exit 1
            print base increments
        }'
)

# Prints the append-only file to which the server has last written.
last_log() {
    read_manifest | listed_logs | tail -n 1 | grep . ||
        say "$DATA/$(setting appendfilename appendonly.aof)"
}

# The server answers only between two writes, so the length ends with a command. An unchanged note
# is renewed once a minute, to show that the checker runs. The command $1 may replace that proof.
note_synced_length() (
    log=$(last_log) && state=$(stat -L -c '%s %.9Y' -- "$log" 2>/dev/null) || exit
    note=$(printf '%s\n' "${state% *} ${log##*/}" "${state#* }")
    [ "$note" != "$(synced_note -mmin -1)" ] && "${1:-has_loaded}" && read_log sync -- &&
        say "$note" | as_owner_of "$DATA/." sh -c "$DURABLE_WRITE" "$DATA/$SYNCED"
)

# Notes the writes that have followed the last check, once the server has ended.
note_final_length() {
    look_at_server 2>/dev/null && note_synced_length ends_with_command
    return 0
}

# Succeeds if the file `log` has only whole commands after the noted length. A crash may leave less.
ends_with_command() {
    old=$(synced_note | head -n 1) size=${state% *} good=0
    [ "${old#* }" != "${log##*/}" ] || good=${old%% *}
    [ -n "$old" ] && more=$(measure_from "$good") && [ $((good + more)) = "$size" ]
}

# Prints that note, if its file passes the tests $1... of find.
synced_note() {
    as_owner_of "$DATA/." env -C / find "$DATA/$SYNCED" -type f "$@" -exec cat {} + 2>/dev/null
}

# Reads commands, with a "_" for each null byte and a final "x". Prints the length of the complete
# ones, without an open transaction. If any command begins within or after the damage, the status is
# 4 if that looks like an interrupted write, or else 3. Such a write ends early, or lacks sectors of
# 512 bytes. `start` is the input's position in the file.
# shellcheck disable=SC2016 # for awk
MEASURE_COMMANDS='
    function note_damage(    sector) {
        is_damaged = NR
        sector = 512 - (start + at - length($0) - 1) % 512
        if (sector <= length($0) && substr($0, 1, sector) !~ /[^_]/) has_hole = 1
        for (; !has_hole && sector + 512 <= length($0); sector += 512)
            has_hole = substr($0, sector + 1, 512) !~ /[^_]/
    }
    $0 == "havre: unread" { is_unread = 1; exit }
    { at += length($0) + 1 }
    (left || is_damaged) && /^[$][0-9]+\r$/ && previous ~ /[*][0-9]+\r$/ {
        has_more = 1
        if (is_damaged) exit
    }
    { previous = $0 }
    is_damaged { next }
    left {
        left -= length($0) + 1
        if (left > 0) next
        if (left < 0 || !/\r$/) { note_damage(); next }
        has_more = 0; previous = ""
        if (name == "") name = tolower($0)
        if (--words) next
        if (name == "multi\r") is_open = 1
        if (name == "exec\r") is_open = 0
        if (!is_open) complete = at
        next
    }
    words && /^[$][0-9]+\r$/ { left = substr($0, 2) + 2; next }
    !words && /^[*][1-9][0-9]*\r$/ { words = substr($0, 2) + 0; name = ""; next }
    !words && /^#[ -~]*\r$/ { if (!is_open) complete = at; next }
    { note_damage() }
    END {
        printf "%.0f\n", complete
        exit is_unread ? 1 : !has_more ? 0 : has_hole || !is_damaged || is_damaged == NR ? 4 : 3
    }'

read_log() {
    as_owner_of "$DATA/." timeout -k 1 $SCAN_LIMIT_S "$@" "$log"
}

# Runs MEASURE_COMMANDS from byte $1 on. A failed read must not pass for the end of the file.
measure_from() {
    { read_log tail -c "+$(($1 + 1))" || printf '\nhavre: unread\n'; printf x; } 2>/dev/null |
        tr '\0' _ 2>/dev/null |
        LC_ALL=C timeout $SCAN_LIMIT_S awk -v start="$1" "$MEASURE_COMMANDS"
}

# Fails the start because of the damage $1. The command $2 gives the affected writes up. No data are
# synced, because a sync would outdate the other node's copy, which may be intact.
refuse_damage() {
    as_owner_of "$DATA/." touch -- "$DATA/$DAMAGED"
    touch -- "$REFUSED" && in_time sync -- "$REFUSED" "${REFUSED%/*}"
    fail "$1, where writes may have been acknowledged. If the other node's copy is damaged too," \
        "stop the module, and restore the files from that node's quarantine or from a" \
        "backup${2:+, or give those writes up: $2}"
}

# start_services calls this before anything writes to the replicated directory. If the settings must
# be restored first, before_start checks the files.
insist_on_intact_data() {
    rm -f -- "$INTACT"
    look_at_server 2>/dev/null && setting appendonly | grep -qix yes &&
        (insist_on_same_data) 2>/dev/null || return 0
    check_logs
}

# Refuses append-only files that may lack acknowledged writes. Changes them only after all checks.
check_logs() (
    folder=$DATA/$(setting appenddirname appendonlydir)
    name=$(setting appendfilename appendonly.aof) rebuilt=
    # The server converts a single file, and resumes an interrupted conversion.
    if [ -e "$DATA/$name" ] && ! read_manifest | grep -q ' type i'; then
        logs=$DATA/$name
    elif manifest=$(read_manifest); then
        logs=$(say "$manifest" | listed_logs)
    else
        rebuilt=$(implied_manifest) || refuse_damage "$folder/$name.manifest is missing or damaged"
        logs=$(say "$rebuilt" | listed_logs)
    fi
    [ -z "$logs" ] || [ "$(fingerprint "$logs")" != "$(cat -- "$INTACT" 2>/dev/null)" ] ||
        [ -n "$rebuilt" ] || exit 0
    last=$(say "$logs" | tail -n 1) note=$(synced_note | head -n 1)
    noted=$folder/${note#* } length=${note%% *}
    [ "${note#* }" != "$name" ] || noted=$DATA/$name
    is_note_met || ! is_note_binding || is_replaced_by_hand || is_short=yes
    while IFS= read -r log <&3; do
        [ -z "$log" ] || check_log
    done 3<<END
$logs
END
    [ -z "${is_short:-}" ] ||
        refuse_damage "$noted is missing or shorter than $length bytes" "rm $DATA/$SYNCED"
    is_note_met || as_owner_of "$DATA/." rm -f -- "$DATA/$SYNCED"
    if [ -n "$rebuilt" ]; then
        (umask_of "$last" && say "$rebuilt" |
            as_owner_of "$DATA/." sh -c "$DURABLE_WRITE" "$folder/$name.manifest") ||
            fail "$folder/$name.manifest is damaged and cannot be written: check the free space"
        say "warning: $folder/$name.manifest was missing or damaged, so it was rebuilt"
    fi
    [ -z "${torn:-}" ] || cut_torn_tail
    fingerprint "$logs" >"$INTACT"
    exit 0
)

# Succeeds if the file `noted` has the synced length, or if a later increment has followed it.
is_note_met() {
    [ -n "$note" ] || return 0
    if say "$logs" | grep -qxF -e "$noted"; then
        [ "$(stat -L -c %s -- "$noted" 2>/dev/null || say -1)" -ge "$length" ]
    else
        printf '%s\n' "$noted" "$last" | sort -C -V
    fi
}

# Succeeds if a shorter file proves a loss that nobody has accepted. A single file proves nothing,
# because a rewrite keeps its name.
is_note_binding() {
    [ "${ACCEPT_LOSS:-no}" != yes ] && [ "$(configured rfs async 2>/dev/null)" = none ] &&
        [ "$logs" != "$DATA/$name" ] && { [ "$noted" != "$DATA/$name" ] || [ -z "$logs" ]; }
}

# Succeeds if somebody has cut, restored or removed the log since the server's end, which a stop, a
# refusal or the note's age proves. Damage sets no times, and a resync keeps the modification time.
# A cut may be an accident, so it must follow a refusal. A restore replaces the manifest too.
is_replaced_by_hand() {
    ! [ -e "$last" ] || [ -n "$(find -L "$last" -newer "$REFUSED" 2>/dev/null)" ] ||
        [ -n "$(find "$folder/$name.manifest" -cnewer "$DATA/$SYNCED" 2>/dev/null)" ] || return
    set -- "$last"
    [ -e "$1" ] || set -- "$folder"
    [ -e "$1" ] || set -- "$DATA"
    {
        stat -L -c '%.9Y %.9Z' -- "$1" && stat -c %.9Y -- "$DATA/$SYNCED"
        synced_note | sed -n 2p | grep . || say 0
        stat -c %.9Y -- "$REFUSED"
        ! place_record | grep -qx 'note :state stopped' || stat -c %.9Y -- "$(record_file)"
    } 2>/dev/null | awk -v age=$NOTE_AGE_MAX_S 'NR == 1 { modified = $1; changed = $2 }
        NR == 2 { noted = $1; end = noted + age }
        NR == 3 { written = $1 }
        NR > 3 && $1 >= noted && $1 < end { end = $1 }
        END { exit !(changed > end && (modified > end || modified < written)) }'
}

# Checks the file `log`. A power cut can leave zeros or garbage in the place of a write that was
# never acknowledged, and the server refuses such a file. Sets torn to the position of that write.
check_log() {
    case $log in *.incr.aof) remedy="install -m 600 -o $(stat -c %U -- "$DATA/.") /dev/null $log" ;;
        *) remedy= ;;
    esac
    size=$(stat -L -c %s -- "$log" 2>/dev/null) || refuse_damage "$log is missing" "$remedy"
    if [ "${log%.base.rdb}" != "$log" ] || [ "$(read_log head -c 5 | tr -d '\0')" = REDIS ]; then
        # The tool does not know all that the server writes, so the server has the last word.
        # Running out of time (124) or memory shows no damage, nor does a server that cannot run.
        read_log "${SERVER%-server}-check-rdb" >/dev/null 2>&1 </dev/null || [ $? = 124 ] ||
            with_private_server true dir "${log%/*}" dbfilename "${log##*/}" | awk '
                /Out Of Memory/ { is_starved = 1 } /Loading RDB/ { loads = 1 }
                /error (in RDB reading|loading the DB)/ || loads && /BUG REPORT/ { failed = 1 }
                END { exit failed && !is_starved }' ||
            refuse_damage "$log is damaged in its snapshot"
        [ "${log%.base.rdb}" = "$log" ] || return 0
    fi
    # The tool is faster than awk, and can skip a snapshot at the beginning. It mistakes some files
    # for a manifest.
    good=$(read_log "${SERVER%-server}-check-aof" 2>/dev/null </dev/null |
        sed -n 's/^AOF analyzed: .*size=[0-9]*, ok_up_to=\([0-9]*\),.*/\1/p')
    [ "${good:=0}" -lt "$size" ] || return 0
    # A single file may begin with a snapshot, in which damage is not followed by any command.
    [ "$good" != 0 ] || [ "${log%.incr.aof}" != "$log" ] ||
        [ "$(read_log head -c 1 | tr '#\0' '*_')" = '*' ] ||
        { [ "$size" -le 65536 ] && [ "$(read_log cat | tr -d '\0' | wc -c)" = 0 ]; } || return 0
    more=$(measure_from "$good")
    shape=$? good=$((good + ${more:-0}))
    case $shape in 0 | 3 | 4) [ "$good" -lt "$size" ] || return 0 ;; *) return 0 ;; esac
    # A cut would be replicated, so it would also destroy an intact copy on the other node.
    { [ "$log" = "$last" ] && ! may_be_acknowledged; } ||
        refuse_damage "$log is damaged after byte $good" "truncate -s $good $log"
    torn=$good
}

cut_torn_tail() {
    copy=$DATA/havre-cut-$(date -u +%Y%m%dT%H%M%S)-${last##*/}.$torn
    # shellcheck disable=SC2016 # for the inner shell
    as_owner_of "$DATA/." sh -c 'umask 077; tail -c "+$(($2 + 1))" -- "$1" | sh -c "$0" "$3" &&
        [ "$(stat -c %s -- "$3")" = $(($4 - $2)) ] && truncate -s "$2" -- "$1" && sync -- "$1"' \
        "$DURABLE_WRITE" "$last" "$torn" "$copy" "$size" &&
        say "warning: $last ended with an incomplete write, which is now in $copy"
}

# Judges the damage after byte `good`. An interrupted write lies beyond the synced length. If
# commands follow, that length must be recent, because a disk can also lose an older sector.
may_be_acknowledged() {
    [ "$noted" = "$log" ] && [ "$good" -lt "$length" ] && [ "$length" -le "$size" ] && return
    [ "$shape" = 4 ] || { [ "$shape" = 3 ]; return; }
    [ -z "$(synced_note -newermt "@$(($(stat -L -c %Y -- "$log") - NOTE_AGE_MAX_S))")" ]
}

# Succeeds if the default user may not write every key with every command.
is_default_user_limited() {
    { say "$SETTINGS" && as_owner_of "$DATA/." timeout 5 cat -- "$(acl_file)"; } 2>/dev/null |
        tr -d '\r' | grep -E '^\s*user\s+default\s' | tail -n 1 |
        grep -qvE ' (~[*]|allkeys) (.* )?([+]@all|allcommands)( [^-]\S*)*\s*$'
}

# Many versions replay a transaction with the default user's rights, and silently skip what those
# forbid (Redis issue 14541, Valkey issue 3983). Succeeds if that could happen.
would_skip_transactions() (
    set -- "$(setting appenddirname appendonlydir)" "$(setting appendfilename appendonly.aof)"
    is_default_user_limited && cd -- "$DATA" || exit
    as_owner_of . timeout $SCAN_LIMIT_S grep -rqisax --include='*.aof' --include="$2" \
        "$(printf 'multi\r')" -- "$1" "$2" || [ $? -gt 2 ]
)

# Makes new files as private as the file $1.
umask_of() {
    umask "$(printf %o $((~0$(stat -L -c %a -- "$1" 2>/dev/null) & 077)))"
}

# Runs the command $1 once a private server has loaded the data. That server has no users, and the
# settings $2... as pairs of a name and a value. Prints its log.
with_private_server() (
    task=$1
    shift
    cd -- "$DATA" || exit
    folder=$(as_owner_of . mktemp -d) || exit
    umask_of "$(last_log)"
    {
        printf '%s "%s"\n' "$@" unixsocket "$folder/socket" save '' port 0 \
            databases "$(setting databases 16)"
        say "$SETTINGS" | grep -iE '^(loadmodule .|proto-max-bulk-len .|rename-command \S+ .)' |
            grep -viE '^rename-command (bgrewriteaof|info|shutdown) '
    } | as_owner_of . timeout -k 1 $SCAN_LIMIT_S "$SERVER" - 2>&1 9<&- &
    private=$!
    tell() { as_owner_of . timeout -k 1 "$ANSWER_LIMIT_S" "$CLIENT" -s "$folder/socket" "$@" 2>&1; }
    shows() {
        until tell info persistence | tr -d '\r' | paste -sd ' ' | grep -qE "$1"; do
            grep -qs '^State:.[^Z]' "/proc/$private/status" && sleep 0.1 || return
        done
    }
    shows ' loading:0 ' && "$task"
    status=$?
    tell shutdown nosave >/dev/null
    wait
    as_owner_of . rm -rf -- "$folder"
    exit $status
)

# Turns the append-only file into a snapshot.
rewrite_log() {
    set -- appenddirname "$(setting appenddirname appendonlydir)"
    [ "$2" != appendonlydir ] || set --
    with_private_server await_rewrite dir "$DATA" appendonly yes appendfsync always "$@" \
        appendfilename "$(setting appendfilename appendonly.aof)" >/dev/null
}

await_rewrite() {
    set -- "$(setting appenddirname appendonlydir)"
    tell bgrewriteaof | grep -q '^Background' &&
        shows 'aof_rewrite_in_progress:0 aof_rewrite_scheduled:0 ' &&
        tell info persistence | grep -q '^aof_last_bgrewrite_status:ok' &&
        in_time sync . && { ! [ -d "$1" ] || in_time sync -- "$1"; }
}

# Refuses a start that would lose keys. With `appendonly yes` the server loads only its append-only
# file. If that file is missing, the server starts empty and later overwrites the snapshot. A
# snapshot without keys is smaller than 97 bytes.
insist_on_persistence() {
    snapshot=$(find "$DATA/$(setting dbfilename dump.rdb)" -size +96c 2>/dev/null)
    # With `appendonly no`, the server would load an older snapshot instead of that file.
    if { has_append_only_file || [ -z "$snapshot" ]; } && [ "${ACCEPT_LOSS:-no}" != yes ]; then
        restore_setting appendonly yes no
        restore_setting appendfsync always everysec
    fi
    if setting appendonly | grep -qix yes && [ -n "$snapshot" ] && ! has_append_only_file; then
        fail "the server would forget the keys in $snapshot: start it once with appendonly no," \
            "and run: ${CLIENT##*/} config set appendonly yes; ${CLIENT##*/} config rewrite"
    fi
    if setting appendonly | grep -qix yes; then
        check_logs || exit 1
        # A resync does not see that the other node's copy is damaged, but new files replace it.
        ! [ -e "$DATA/$DAMAGED" ] || ! rewrite_log || rm -f -- "$DATA/$DAMAGED"
        ! would_skip_transactions || rewrite_log ||
            fail "the server would skip the transactions that its default user may not run, and" \
                "its append-only file cannot be rewritten: check that file, and the free space"
    fi
    provide_user
    return 0
}
