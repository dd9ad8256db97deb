# shellcheck shell=sh
# The functions of this module that are specific to Redis and Valkey. services.sh sources this file.
# Variables, from <user><var> of userconfig.xml:
#   REDIS_CONF  the configuration file; by default, the file named in the service's command line

# shellcheck source=/dev/null
. "${0%/*}/settings.sh"
# shellcheck source=/dev/null
. "${0%/*}/carry.sh"
# shellcheck source=/dev/null
. "${0%/*}/tls.sh"
# shellcheck source=/dev/null
. "${0%/*}/edits.sh"
# shellcheck source=/dev/null
. "${0%/*}/persistence.sh"

# shellcheck disable=SC2034 # for the files above
{
    TLS_FILES='tls-cert-file tls-key-file tls-ca-cert-file tls-dh-params-file'
    PRODUCT_NAMES='redis|valkey'
    LIST_SETTINGS='^(include|user|loadmodule|rename_command|client_output_buffer_limit)$'
    LOCAL_SETTINGS='^(dir|dbfilename|port|replicaof|slaveof|aof_load_truncated|masterauth)$'
    LOCAL_SETTINGS="$LOCAL_SETTINGS|^(no_)?append|^cluster_|_announce_|_pass$|^primaryauth$"
    # A node without maxmemory takes it, because the data would outgrow the other node's limit.
    HARMFUL_SETTINGS='^maxmemory($|=|_policy)|^(replicaof|slaveof|cluster_enabled|rename_command)='
    HARMFUL_SETTINGS="$HARMFUL_SETTINGS|^(min_(replicas|slaves)_to_write|maxmemory_clients)="
    CLOSES_TRIALS=yes
    # The server refuses data that need a missing module, so loadmodule may go.
    KEPT_SETTINGS='^(include|user|acl|requirepass|protected|bind|tls_|rename_|enable_|unixsocketp)'
    KEPT_SETTINGS="$KEPT_SETTINGS|^(databases|maxmemory|save|aof_|rdb|stop_writes|proto_|shutdown_)"
    KEPT_SETTINGS="$KEPT_SETTINGS|^(min_|daemonize|supervised|pidfile)"
}

# The settings that say how to reach the server, and a file with their lines at the last start.
ACCESS_SETTINGS='^(unixsocket|bind|tls-port|rename-command) '
STARTED_ACCESS=${SAFEUSERVAR:-/run}/access-at-start

keep_installed redis-server redis valkey-server valkey

# Prints the settings of the file $1 and of the files that it includes, up to $2 levels deep.
# Only passwords keep their quotes.
settings_of() {
    [ "$2" -gt 0 ] && [ -e "$1" ] || return 0
    sed 's/[[:space:]]*$//; s/^[[:space:]]*//; /^#/d; /^$/d' "$1" |
        sed "/^\(requirepass\|user\)[[:space:]]/I!s/[\"']//g; s/\(\s\)\(\"\"\|''\)\$/\1/" |
        while read -r name value || [ -n "$name" ]; do
            if [ "$name" = include ]; then
                (IFS=; for file in $value; do unset IFS; settings_of "$file" $(($2 - 1)); done)
            else
                printf '%s %s\n' "$name" "$value"
            fi
        done
}

# Prints the value of the setting $1, or else $2.
setting() {
    value=$(printf '%s\n' "$SETTINGS" | sed -n "s/^$1 //Ip" | tail -n 1)
    printf '%s\n' "${value:-${2:-}}"
}

# Prints the command line of each service in SERVICES that is a Redis or Valkey server.
server_commands() {
    for unit in $(in_order); do unit_command "$unit"; done | grep -E '^[^ ]*(redis|valkey)-server '
}

# Sets SERVER, CLIENT, REDIS_CONF, SETTINGS and DATA. Fails if no service is Redis or Valkey.
look_at_server() {
    command=$(server_commands | head -n 1)
    [ -n "$command" ] || return 1
    SERVER=${command%% *}
    CLIENT=${SERVER%-server}-cli
    REDIS_CONF=${REDIS_CONF:-$(printf '%s\n' "$command" | cut -d ' ' -f 2)}
    # Command-line options override the configuration file.
    SETTINGS=$(settings_of "$REDIS_CONF" 8; printf '%s\n' "$command" | sed 's/ --/\n/g')
    DATA=$(setting dir /)
}

included_by() {
    tr -d "\r\"'" <"$1" | sed -n 's/^\s*include\s\+//p'
}

edited_files() (
    PRODUCT_NAMES='' with_included "$REDIS_CONF" 8
)

# Prints the absolute path of the ACL file, if there is one.
acl_file() {
    set -- "$(setting aclfile)"
    case $1 in '' | /*) say "$1" ;; *) say "${DATA%/}/$1" ;; esac
}

settings_files() {
    look_at_server 2>/dev/null || return 0
    with_included "$REDIS_CONF" 8
    # Only a file that was once a valid ACL file counts, because the server's user can name any.
    set -- "$(acl_file)"
    ! [ -s "${1%/*}/.${1##*/}.havre-good" ] || say "$1"
}

# Prints the set for carry.sh, if the ACL file is not replicated.
user_sets() {
    set -- "$(acl_file)"
    [ -z "$1" ] || is_replicated "$1" || say "shared$TAB$1"
}

tls_settings() {
    [ -s "$REDIS_CONF" ] && look_at_server || return
    for name in tls-port $TLS_FILES; do say "$name $(setting "$name")"; done
}

serves_tls() {
    tls_value "$1" tls-port | grep -q '^[1-9]'
}

# shellcheck disable=SC2034 # for carry.sh
carry() {
    [ -e "$ACCEPTED" ] || return 0
    CARRY_DATA=$(accepted dir)
    CARRY_HOME=$CARRY_DATA
    with_servers_copies "$@"
}

# Succeeds if a private server accepts the modules, and the users in the settings $1 or in the ACL
# file's text $2. It notices a user's unknown command only just before it loads its data, so a
# damaged snapshot makes it exit there.
accepts_users() {
    # shellcheck disable=SC2016 # for the inner shell
    { say "$1" | grep -iE '^(user|loadmodule) '; say "${2:-}" | sed 's/^/#/'; } |
        as_application sh -c 'folder=$(mktemp -d) && cd -- "$folder" || exit
            cat >settings; sed -n "s/^#//p" settings >users; echo not a snapshot >dump.rdb
            ! grep -q . users || echo aclfile users >>settings
            timeout -k 1 "$1" "$0" ./settings --port 0 --unixsocket "$folder/socket"
            rm -rf -- "$folder"' "$SERVER" "$ANSWER_LIMIT_S" 2>&1 |
        grep 'Wrong signature' >/dev/null
}

# Succeeds if a server can start with the settings. The last argument makes it exit after reading
# them.
accepts_edits() {
    as_application timeout -k 1 "$ANSWER_LIMIT_S" "$SERVER" "$REDIS_CONF" --port end-of-file 2>&1 |
        grep -q '^>>> .port.*end-of-file' && accepts_users "$SETTINGS"
}

served_settings() {
    ! look_at_server 2>/dev/null || carry offer_served_settings
}

adopt_client_files() {
    adopt_edits
    look_at_server
    user_sets | adopt_sets
    borrow_tls change_setting
}

publish_client_files() {
    publish_edits "$(start_stamp)" "$@"
    sets=$(user_sets)
    if [ -n "$sets" ]; then
        open_copies
        [ -z "$(say "$sets" | for_sets next_stamp)" ] || users_are_valid || return 0
        say "$sets" | for_sets publish_set
    fi
    [ -z "$(acl_file)" ] || keep_if_accepted users_are_valid "$(acl_file)"
}

users_are_valid() {
    users=$(as_application timeout 5 cat -- "$(acl_file)") &&
        accepts_users "$(say "$SETTINGS" | grep -i '^loadmodule ')" "$users"
}

before_attempts() {
    look_at_server 2>/dev/null || return 0
    carry adopt_client_files
    look_at_server
    drop_useless_acl_file
    EDITED_SETTINGS=$SETTINGS
    # A limit or a user may have been deleted, unless it is in a file that is missing.
    ! settings_files | xargs -d '\n' ls >/dev/null 2>&1 || EDITED_SETTINGS=$(printf '%s\n' \
        'maxmemory 0' 'maxmemory-policy noeviction' 'user ' "$SETTINGS")
}

# Carries settings over from the edited files to the last good ones. The server may have run with
# them, and an older value could evict keys or shut clients out.
keep_edited_settings() {
    for entry in maxmemory=0 maxmemory-policy=noeviction requirepass=; do
        kept=${entry%=*}
        latest=$(SETTINGS=$EDITED_SETTINGS setting "$kept")
        [ -z "$latest" ] || [ "$latest" = "$(setting "$kept" "${entry#*=}")" ] ||
            change_setting "$kept" "$latest"
    done
    keep_databases "$(SETTINGS=$EDITED_SETTINGS setting databases 16)"
    keep_edited_users
}

# Provides at least $1 databases. With fewer, the server would start all the same, and would load
# the keys of the missing ones into another database.
keep_databases() {
    ! [ "$1" -gt "$(setting databases 16)" ] 2>/dev/null || change_setting databases "$1"
}

# An older line for the default user would also bring an older password back. The server accepts no
# such lines beside an ACL file.
keep_edited_users() {
    say "$EDITED_SETTINGS" | grep -qi '^user ' && [ -z "$(setting aclfile)" ] || return 0
    latest=$(say "$EDITED_SETTINGS" | grep -i '^user .')
    [ "$latest" != "$(say "$SETTINGS" | grep -i '^user .')" ] || return 0
    replace_lines user ''
    replace_lines user "$latest"
}

# Turns the lines that the server rejects into comments, which keeps the rest of an edit. The last
# argument makes the server exit after reading the file.
repair_settings() {
    look_at_server 2>/dev/null || return
    is_repaired=no
    ! spare_absent_addresses || is_repaired=yes
    for _ in 1 2 3 4 5 6 7 8; do
        wrong=$(as_owner_of "$DATA/." timeout -k 1 "$ANSWER_LIMIT_S" "$SERVER" \
            "$REDIS_CONF" --port end-of-file 2>&1 | sed -n "s/^>>> '\(.*\)'\$/\1/p")
        changed=$([ -z "$wrong" ] || with_included "$REDIS_CONF" 8 | comment_out "$wrong")
        [ -n "$changed" ] || break
        EDITED_SETTINGS=$(say "${EDITED_SETTINGS:-}" | awk -v name="${wrong%%[[:space:]]*}" \
            'tolower($1) != tolower(name)')
        say "warning: a line of $changed prevented the start, and is now a comment"
        is_repaired=yes
    done
    [ "$is_repaired" = yes ]
}

# Makes the addresses in bind that this node lacks optional, with a "-". They go last, because the
# checker uses the first. If the node lacks them all, the virtual IP stands in. Fails if none lacks.
spare_absent_addresses() {
    present='' absent=''
    for address in $(setting bind | grep -vF '*'); do
        number=${address#-}
        case $number in *:*) ;; *[!0-9.]*) number=$(in_time getent hosts -- "$number") ;; esac
        case $(in_time ip route get "${number%% *}" 2>&1) in
            local\ *) present="$present $address" ;;
            *) absent="$absent -${address#-}" ;;
        esac
    done
    [ -n "$present" ] || present=$(configured virtual_addr addr 2>/dev/null |
        awk '/^([0-9.]+|.*:.*)$/ { printf "%s -%s", (listed++ ? "" : " 127.0.0.1"), $0 }')
    [ -n "$present" ] && [ -n "$absent" ] && [ "${present# }$absent" != "$(setting bind)" ] &&
        change_setting bind "${present# }$absent" &&
        say "warning: this node lacks addresses in bind, so it is now:$present$absent"
}

# Succeeds if the ACL file has a default user that is not "nopass". Without such a line, that user
# needs no password, whatever requirepass says.
acl_file_demands_password() {
    [ -f "$(acl_file)" ] && timeout 5 grep -E '^\s*user\s+default(\s|$)' -- "$(acl_file)" |
        grep -qivE '\snopass(\s|$)'
}

# Replaces a new ACL file that is missing, or that would cancel the password, with the password and
# the users with which the data were last served.
drop_useless_acl_file() {
    set -- "$(acl_file)"
    [ -n "$1" ] && ! acl_file_demands_password && [ -n "$(carry served_lines dir)" ] &&
        [ -z "$(carry served_lines aclfile)" ] || return 0
    if [ -e "$1" ] || [ -s "${1%/*}/.${1##*/}.havre-good" ]; then
        { carry served_lines requirepass && carry served_lines 'user default'; } |
            grep -qE "^requirepass\s+[\"']?[^\"' ]| [\"']?[>#]" || return 0
    fi
    for served in requirepass user; do
        lines=$(carry served_lines $served)
        [ -z "$lines" ] || { replace_lines $served '' && replace_lines $served "$lines"; }
    done
    (umask 077 && sed 's/^\(secret aclfile \).*/\1/' "$ACCEPTED" | write_durably "$ACCEPTED")
    replace_lines aclfile ''
    say "warning: $1 is missing or cancels the password, so the former password and users apply"
}

# Turns the line $1 into a comment in each file of the input. Prints the files that had it.
comment_out() (
    export WRONG="$1"
    while IFS= read -r file; do
        # shellcheck disable=SC2016 # for awk
        ! rewrite_file "$file" '
            { line = $0; gsub(/^[ \t]+|[ \t\r]+$/, "", line) }
            line == ENVIRON["WRONG"] { printf "# Rejected by the server: "; changed = 1 }
            { print }
            END { exit !changed }' </dev/null || say "$file"
    done
)

vital_settings() {
    printf 'data dir %s\n' "${DATA%/}"
    for entry in data:dbfilename=dump.rdb data:appendfilename=appendonly.aof \
        data:appenddirname=appendonlydir port:port=6379 secret:requirepass= secret:aclfile= \
        'access:bind=* -::*' access:protected-mode=yes; do
        name=${entry#*:}
        printf '%s %s %s\n' "${entry%%:*}" "${name%=*}" "$(setting "${name%=*}" "${entry#*=}")"
    done
}

has_file_named() {
    [ -e "$DATA/$1" ] || [ -e "$DATA/$(setting appenddirname appendonlydir)/$1.manifest" ]
}

holds_data() {
    is_replicated "$(accepted dir)" || return
    # The server's files may have been renamed together with the setting.
    [ "$1" = dir ] || has_file_named "$2" || ! has_file_named "$(vital_settings | value_of "$1")" ||
        return 1
    for name in appenddirname appendfilename dbfilename; do
        ! [ -e "$(accepted dir)/$(accepted $name)" ] || return 0
    done
    return 1
}

# Since version 7, protected mode refuses remote clients whenever there is no password.
shuts_clients_out() {
    covers_virtual_ip "$(setting bind '*')" || return 0
    [ "$(setting protected-mode yes)" = yes ] && ! has_password &&
        ! is_older "$("$SERVER" --version 2>/dev/null | version_in 1)" 7
}

# An ACL file that this node lacks may come from the other node.
has_password() {
    if [ -z "$(setting aclfile)" ]; then
        [ -n "$(setting requirepass)" ] || say "$SETTINGS" | grep -q "^user default .* [\"']*[>#]"
    elif [ -f "$(acl_file)" ]; then
        acl_file_demands_password
    fi
}

change_setting() {
    case $1 in dir | *name | *file) set -- "$1" "\"$2\"" ;; esac
    replace_lines "$1" "$1 $2"
}

# Replaces each line that sets $1 with the text $2, or adds that text.
replace_lines() {
    # shellcheck disable=SC2046 # a list of files
    set_in_files "$1" "$2" $(with_included "$REDIS_CONF" 2)
    look_at_server
}

while_running() {
    send_record
    look_at_server || return 0
    carry publish_client_files
    use_running_settings
    keep_persistence
}

after_start() {
    ! look_at_server || carry publish_client_files started
}

after_stop() {
    while_running
    note_final_length
}

before_start() {
    look_at_server || return 0
    [ -z "${IS_FALLBACK:-}" ] || keep_edited_settings
    restore_settings
    keep_databases "$(carry served_lines databases | tr -dc '0-9\n' | sort -n | tail -n 1)"
    reclaim_links "$DATA/$(setting appenddirname appendonlydir)"
    insist_on_replicated "$DATA"
    note_places
    insist_on_persistence
    (umask 077 && say "$SETTINGS" | grep -iE "$ACCESS_SETTINGS" >"$STARTED_ACCESS")
    return 0
}

close_server() {
    close_ports "$(setting bind '*')" "$(setting port 6379)" "$(setting tls-port)"
}

# An edit may wait for a restart, so the checker reaches the server as it did at the start.
use_running_settings() {
    [ -e "$STARTED_ACCESS" ] &&
        [ "$(say "$SETTINGS" | grep -iE "$ACCESS_SETTINGS")" != "$(cat "$STARTED_ACCESS")" ] ||
        return 0
    set -- "$(say "$SETTINGS" | grep -viE "$ACCESS_SETTINGS"; cat "$STARTED_ACCESS")"
    [ -z "$(SETTINGS=$1 && ask ping)" ] || SETTINGS=$1
}

# The client also succeeds if the reply is NOAUTH, LOADING or BUSY.
application_answers() {
    look_at_server || return 0
    use_running_settings
    client ping
}

client() {
    port=$(in_effect port "$(setting port 6379)")
    if [ -n "$(setting unixsocket)" ]; then
        set -- -s "$(setting unixsocket)" "$@"
    elif [ "$port" != 0 ]; then
        host=$(setting bind '*' | sed 's/ .*//; s/^-//; s/^\*$/127.0.0.1/; s/^::\*$/::1/')
        set -- -h "$host" -p "$port" "$@"
    else
        return 0
    fi
    in_time "$CLIENT" "$@"
}
