# shellcheck shell=sh
# Functions for scripts that manage services. The scripts source this file.
# SERVICES is the comma-separated list of services, in start order. The arguments -Services "a, b"
# override that list. Havre passes these arguments for a <proc> with restart_services.
. "${0%/*}/common.sh"

before=
for word in "$@"; do
    [ "$before" != -Services ] || SERVICES=$word
    before=$word
done

# Seconds a service may take to become active.
START_LIMIT_S=${START_LIMIT_S:-60}
# Seconds a service may take to stop. Keep it below the module's nicestoptimeout.
STOP_LIMIT_S=${STOP_LIMIT_S:-270}
# Seconds an unresponsive application may take to stop before it is killed.
HUNG_LIMIT_S=${HUNG_LIMIT_S:-20}
# This file exists while the application does not respond to the checker.
# shellcheck disable=SC2034 # for the scripts
SILENCE=${SAFEUSERVAR:-/run}/application-is-silent
# This file exists from a successful before_start until the stop.
# shellcheck disable=SC2034 # for the scripts
STARTED=${SAFEUSERVAR:-/run}/application-was-started
# This file exists from the beginning of a start until the first service runs.
# shellcheck disable=SC2034 # for the scripts
ATTEMPT=${SAFEUSERVAR:-/run}/application-has-not-run
# This file lists the routing rules that keep remote clients out.
CLOSED_PORTS=${SAFEUSERVAR:-/run}/closed-ports
# This file exists from a refusal or a suspicion of damaged files until a start or a repair.
REFUSED=${SAFEUSERVAR:-/run}/data-were-refused
# This file has the position after which an administrator has given a damaged log up.
GIVEN_UP=${SAFEUSERVAR:-/run}/log-given-up
# A mere suspicion of damage prevents a start only for this long. The other node can return and take
# over meanwhile.
DOUBT_WAIT_S=120

# Ends a start because of the damage $1. If that is a gap in a log, $2 is the position before it.
refuse_data() {
    if [ -n "${2:-}" ] && [ "$(cat -- "$GIVEN_UP" 2>/dev/null)" = "$2" ]; then
        say "warning: $1, and the server starts without what follows"
        return
    fi
    say "$(date +%s) $1" >>"$REFUSED" && in_time sync -- "$REFUSED" "${REFUSED%/*}"
    say "error: $1, so the other node gets the chance to start with its copy. If that is damaged" \
        "too, stop the module, and restore the files from its quarantine or from a" \
        "backup${2:+, or give the later commits up: echo $2 >$GIVEN_UP}" >&2
    exit 65
}

# Ends a start like refuse_data, unless the suspicion $1 has done so for DOUBT_WAIT_S.
doubt_data() {
    since=$(grep -sF -- " $1" "$REFUSED" | sed -n '1s/ .*//p') now=$(date +%s)
    waited=$((now - ${since:-now}))
    if [ $waited -ge 0 ] && [ $waited -lt $DOUBT_WAIT_S ]; then
        refuse_data "$@"
    else
        suspect_data "$1"
    fi
}

# Lets a start go on despite $1. If it fails, the other node quarantines what its resync overwrites.
suspect_data() {
    say "warning: $1, and the server starts anyway"
    touch -- "$REFUSED"
    return 0
}

# Ends a failed start. After the exit code 65, a resync from this node quarantines.
give_start_up() {
    ! has_refused_data || exit 65
    exit 1
}

has_refused_data() {
    [ -e "$REFUSED" ]
}

# A resync skips the damage, because nothing has marked it as dirty. A mark at the refusal could
# send the damage to the other node, so the repair waits until this node is SECOND (exit code 4).
repair_refused_copy() {
    has_refused_data && { in_time "$SAFEBIN/havre" state -q; [ $? = 4 ]; } || return 0
    # A comparison may take longer than a confcheck may.
    { flock -n "$REFUSED" "$SAFEBIN/havre" verify --repair && rm -f -- "$REFUSED"; } \
        >/dev/null 2>&1 &
}

in_order() {
    items_of "${SERVICES:-}"
}

in_reverse() {
    in_order | sed '1!G;h;$!d'
}

with_systemd() {
    [ -d "${SYSTEMD_RUNS:-/run/systemd/system}" ]
}

asked() {
    [ -z "$manager_hangs" ] || return 124
    in_time systemctl "$@"
}

# A checker waits for a hung systemd only once, so that it still has time to probe the application.
manager_hangs=
case ${0##*/} in check_*)
    ! with_systemd || asked show --property=Version >/dev/null 2>&1 || [ $? != 124 ] ||
        manager_hangs=yes
    ;;
esac

# Prints the property $1 of the unit $2.
unit_property() {
    asked show --property="$1" --value -- "$2" 2>/dev/null
}

# Prints when the first service has last become active.
start_stamp() {
    ! with_systemd || unit_property ActiveEnterTimestampMonotonic "$(in_order | head -n 1)"
}

# Prints the ExecStart command of the unit $1, as written in the unit file. If systemd hangs, prints
# the command with which the module last started the unit.
unit_command() {
    if [ -n "$manager_hangs" ]; then
        cat -- "$(command_file "$1")" 2>/dev/null
    else
        unit_property ExecStart "$1" | sed -n '1s/.* argv\[\]=\([^;]*\) ;.*/\1/p'
    fi
}

command_file() {
    printf '%s\n' "${SAFEUSERVAR:-/run}/command-of-$1"
}

# Succeeds if the service $1 has died and systemd has not noticed. systemd removes the control group
# of a service that has no process left.
has_died_unnoticed() {
    set -- "${CONTROL_GROUPS:-/sys/fs/cgroup}" "system.slice/${1%.service}.service/cgroup.events"
    grep -qsx 'populated 0' "$1/$2" "$1/unified/$2"
}

# Removes unused alternative names from SERVICES. The arguments are the names that different
# distributions give to one service. SERVICES lists all of them, because Havre kills the services in
# SERVICES when a node loses its lease. An alternative name is removed if it is not installed. Any
# name is removed if it is an alias of an earlier entry.
keep_installed() {
    with_systemd || return 0
    # shellcheck disable=SC2046 # a list of units
    units=$(asked show --property=Id,LoadState -- $(in_order) 2>/dev/null) || return 0
    SERVICES=$(printf '%s\n' "$units" | NAMES=$(in_order) awk -v usual=" $* " '
        BEGIN { RS = ""; count = split(ENVIRON["NAMES"], names, "\n") }
        NR > count || seen[$0]++ || /=not-found/ && index(usual, " " names[NR] " ") { next }
        { printf "%s%s", kept++ ? "," : "", names[NR] }')
}

# Prints the socket, timer and path units that can activate the service $1.
triggers() {
    unit_property TriggeredBy "$1"
}

service_start() {
    if ! with_systemd; then
        service "$1" start
        return
    fi
    for trigger in $(triggers "$1"); do
        [ "$(asked is-enabled "$trigger" 2>/dev/null)" != enabled ] || systemctl start "$trigger"
    done
    # systemd refuses to start a unit after several crashes. Reset that count, because Havre has its
    # own restart limit.
    asked reset-failed "$1" 2>/dev/null
    # The command line may contain a password.
    (umask 077 && unit_command "$1" >"$(command_file "$1")")
    systemctl start "$1"
}

# Stops the service $1 in any state. This also cancels a queued start, or a restart after a crash.
service_stop() {
    if ! with_systemd; then
        service "$1" stop
        return
    fi
    # shellcheck disable=SC2046 # a list of units
    timeout "$STOP_LIMIT_S" systemctl stop $(triggers "$1") "$1"
}

service_has_settled() {
    case $(unit_property SubState "$1") in start*) return 1 ;; esac
}

service_kill() {
    if ! with_systemd; then
        service "$1" stop
        return
    fi
    # Request a stop first, so that systemd does not restart the service after the kill.
    # shellcheck disable=SC2046 # a list of units
    asked --no-block stop $(triggers "$1") "$1"
    asked kill --signal=SIGKILL "$1" 2>/dev/null
    wait_until "$ANSWER_LIMIT_S" service_is_gone "$1"
}

# Prints the systemd state of the service $1, or the reason why the state is unknown.
service_state() {
    if with_systemd; then
        said=$(asked is-active "$1" 2>&1)
    else
        said=$(in_time service "$1" status >/dev/null 2>&1)
    fi
    case $?:$said in
        0:) echo active ;;
        124:*) echo "the service manager does not answer" ;;
        *: | *:unknown) echo inactive ;;
        *) printf '%s\n' "$said" ;;
    esac
}

service_is_active() {
    case $(service_state "$1") in active | reloading | refreshing) ;; *) return 1 ;; esac
}

# Succeeds if the service $1 is stopped. Fails if it is still starting or stopping.
service_is_gone() {
    case $(service_state "$1") in inactive | failed) ;; *) return 1 ;; esac
}

# Succeeds if the service $1 starts at boot.
starts_at_boot() {
    with_systemd || return 1
    # Read the property of the unit itself, because $1 may be an alias.
    case $(unit_property UnitFileState "$1") in
        enabled | enabled-runtime) ;;
        # An init script has this state whether it is enabled or not.
        generated) [ -n "$(unit_property WantedBy "$1")" ] ;;
        *) return 1 ;;
    esac
}

# Prints the attribute $2 of each element $1 in the configuration. Macros are expanded.
configured() {
    tr -d '\000' <"${SAFEUSERCONF:-${0%/*}/../conf}/userconfig.xml" |
        awk -v element="$1" -v wanted="$2" -v q="'" '
        function attribute(name,    text, done, key) {
            if (!match($0, "[ \t\r\n]" name "[ \t\r\n]*=[ \t\r\n]*[\"" q "]")) return ""
            text = substr($0, RSTART + RLENGTH)
            text = substr(text, 1, index(text, substr($0, RSTART + RLENGTH - 1, 1)) - 1)
            gsub(/&quot;/, "\"", text); gsub(/&apos;/, q, text)
            gsub(/&lt;/, "<", text); gsub(/&gt;/, ">", text); gsub(/&amp;/, "\\&", text)
            while (match(text, /%[A-Za-z0-9_.-]+%/)) {
                key = substr(text, RSTART + 1, RLENGTH - 2)
                done = done substr(text, 1, RSTART - 1) (key in macro ? macro[key] : ENVIRON[key])
                text = substr(text, RSTART + RLENGTH)
            }
            return done text
        }
        BEGIN { RS = "<" }
        comment || /^!--/ { comment = !/-->/; next }
        /^macro[ \t\r\n]/ { value = attribute("value"); macro[attribute("name")] = value }
        $0 ~ "^" element "[ \t\r\n]" { print attribute(wanted) }'
}

replicated_directories() {
    configured replicated dir
}

# Succeeds if the path $1 is in a replicated directory, after resolving symbolic links. The path
# need not exist.
is_replicated() (
    path=$(realpath -m -- "$1")
    replicated_directories | {
        while IFS= read -r directory; do
            case $path/ in "$(realpath -m -- "$directory")"/*) exit 0 ;; esac
        done
        exit 1
    }
)

# Drops the replies to other machines from the TCP ports $2... of the addresses in the list $1, so
# that no connection comes about. Another `bind` would hide a mistake in that very setting.
close_ports() {
    for address in $(say "$1" | tr ', ' '\n' | sed -E 's/^-//; /./!d; /^(0[.]0[.]0[.]0|::)$/call
        /^([0-9.]+|.*:[0-9a-fA-F]+)$/!call'); do
        printf '%s\n' "$@" | sed -n "1!s/^[1-9][0-9]*\$/pref 1 from $address ipproto 6 sport &/p"
    done | sort -u >"$CLOSED_PORTS"
    change_rules add || say "warning: ip cannot close the ports, so this trial admits clients"
}

# A reboot removes the rules too, so only the time limit means that some may be left.
open_ports() {
    [ -e "$CLOSED_PORTS" ] || return 0
    change_rules delete || case $? in
        124 | 137) fail "ip has not opened the ports within $ANSWER_LIMIT_S s" ;;
    esac
    rm -f -- "$CLOSED_PORTS"
}

change_rules() {
    # shellcheck disable=SC2016 # for the inner shell, which tries both families of addresses
    timeout -k 1 "$ANSWER_LIMIT_S" xargs -rL 1 sh -c \
        'ip -4 "$@"; ipv4=$?; ip -6 "$@" || exit $ipv4' ip rule "$1" iif lo prohibit \
        <"$CLOSED_PORTS" 2>/dev/null
}

end_turn() {
    exec 9<&-
}

# A module that keeps vital settings gets the next six functions from settings.sh.

note_start() {
    :
}

presume_good() {
    :
}

start_or_fall_back() {
    "$1"
}

take_turn() {
    :
}

arm_gate() {
    :
}

idle_gate() {
    :
}

# A module for a specific application overrides the following functions in its application.sh.

# Runs first in a start, for a server that writes before it listens. May call `fail`.
insist_on_free_port() {
    :
}

# Runs before the services start, when this node has the virtual IP and the data. May call `fail`.
before_start() {
    :
}

# Prints the files from which the application reads its settings (see fallback.sh).
settings_files() {
    :
}

# Runs once before the first attempt to start, while the settings files are as they were edited.
before_attempts() {
    :
}

# Runs after a failed start. Succeeds if it has corrected the settings.
repair_settings() {
    false
}

# Runs once the services have started.
after_start() {
    :
}

# Succeeds if before_start has work left that needs an orderly stop first.
needs_second_start() {
    false
}

# Runs before each probe of the checker, and before the services stop. May call `fail`.
while_running() {
    :
}

# Runs when the services have stopped in good order.
after_stop() {
    :
}

# Runs after that, if this node gives up the data.
before_handover() {
    :
}

# Probes the application. If it does not respond, prints the reason and fails. An error reply counts
# as a response. By default, the probe is the administrator's command in CHECK.
application_answers() {
    [ -n "${CHECK:-}" ] || return 0
    said=$(in_time sh -c "$CHECK" 2>&1) && return
    set -- $?
    say "$said"
    # A pipeline has the status of its last command, so only sh's message names a missing one.
    ! say "$said" | grep -qE '^sh: (line )?[0-9]+: [^:]*: (command )?not found$' || return 127
    return "$1"
}

# shellcheck source=/dev/null
! [ -e "${0%/*}/application.sh" ] || . "${0%/*}/application.sh"
