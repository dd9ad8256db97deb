# shellcheck shell=sh
# Functions for modules that run a guest. A guest is a virtual machine or a set of containers. It
# may run under another daemon, and may take a long time to start.
# The module's application.sh sources this file, and defines these functions:
#   guest_start      starts the guest without waiting for it to respond; may call `fail`
#   guest_stop       shuts the guest down cleanly within STOP_LIMIT_S
#   guest_kill       kills the guest immediately, even if its daemon hangs
#   guest_is_gone    succeeds if no part of the guest runs on this node
#   guest_has_ended  succeeds if the guest or a required part has exited, and prints which
#   guest_answers    probes the guest; if it does not respond, prints the reason and fails

# How long a guest may take to respond for the first time, and how long it may be unresponsive after
# that, in seconds.
BOOT_LIMIT_S=${BOOT_LIMIT_S:-600}
SILENCE_LIMIT_S=${SILENCE_LIMIT_S:-60}
# The directory for state files about the current run of the guest. It is under /run, so a reboot
# clears it and a full disk does not affect it.
NOTES=/run/havre-guests/${SAFEMODULE:-module}
TETHER=havre-tether-${SAFEMODULE:-module}.service

# Succeeds if $1 is an item of the comma-separated list $2.
is_among() {
    items_of "$2" | grep -qxF -- "$1"
}

# Prints the start time of the process $1, or nothing if it has exited. The start time detects a
# reused PID. A zombie with several threads counts as running, because its other threads can still
# write (proc(5): fields 3, 20 and 22 of stat).
birth_of() {
    sed 's/.*) //' "/proc/$1/stat" 2>/dev/null | awk '$1 != "Z" || $18 > 1 { print $20 }'
}

# Records the process $2 in the state file $1.
note_process() {
    echo "$2 $(birth_of "$2")" >>"$NOTES/$1"
}

# Prints the PIDs from the state file $1 whose processes still run.
noted_processes() {
    [ -e "$NOTES/$1" ] || return 0
    while read -r pid birth; do
        [ -z "$birth" ] || [ "$(birth_of "$pid")" != "$birth" ] || echo "$pid"
    done <"$NOTES/$1"
}

# Kills the processes whose PIDs are read from standard input.
kill_all() {
    while read -r pid; do kill -KILL "$pid" 2>/dev/null; done
}

# Starts the tether, a systemd unit that kills the guest when the node loses its lease.
#
# Havre then kills the processes that the scripts started, but not the children of libvirt or of a
# container engine. This script therefore leaves behind a process that holds a lock. The tether
# waits for that lock, and kills the guest as soon as it acquires the lock.
#
# When the machine shuts down, the tether also keeps the units $1 running until Havre has stopped
# the guest.
tether() {
    (umask 077 && export -p >"$NOTES/environment") || fail "cannot write in $NOTES"
    {
        flock 9
        sleep infinity >/dev/null 2>&1 &
        note_process helpers $!
    } 9>"$NOTES/lock"
    cat >"$NOTES/tether" <<'END'
flock lock true && . ./environment && exec "$SAFEUSERBIN/stop_prim" force
END
    in_time systemd-run --quiet --collect --unit="$TETHER" --working-directory="$NOTES" \
        --description="Ends the guest of ${SAFEMODULE:-a module} when this node must not run it" \
        --property=Before=havre.service --property="After=$1" /bin/sh tether ||
        fail "cannot start $TETHER, without which the guest could run on both nodes"
}

untether() {
    # Kill the unit instead of stopping it. During a shutdown, `systemctl stop` would wait for
    # Havre, and Havre is waiting for this script.
    grep -qF "/$TETHER" /proc/self/cgroup || asked kill "$TETHER" 2>/dev/null
    noted_processes helpers | kill_all
}

tether_is_gone() {
    [ "$(unit_property LoadState "$TETHER")" = not-found ]
}

# Runs PROBE if it is a URL or a ping target. An HTTP error page counts as a response.
probe_answers() {
    case ${PROBE:-none} in
        http://* | https://*)
            # Accept any certificate, because the probe only checks that the server is alive.
            curl --silent --show-error --insecure --globoff --noproxy '*' --output /dev/null \
                --max-time "$ANSWER_LIMIT_S" --url "$PROBE"
            ;;
        ping:*)
            ping -q -c 1 -w "$ANSWER_LIMIT_S" -- "${PROBE#ping:}" >/dev/null && return
            echo "no echo from ${PROBE#ping:}"
            return 1
            ;;
    esac
}

# The remaining functions are for confcheck.

# Ends the check with an error if the program $1 is missing. $2 is the package to install.
require_installed() {
    command -v "$1" >/dev/null || give_up "there is no $1 here: install $2"
}

require_seconds() {
    case $2 in '' | *[!0-9]* | 0*) refuse "$1 is \"$2\": set it to a number of seconds" ;; esac
}

# Checks the checker's settings. $1 is the comma-separated list of keywords that this module allows
# for PROBE.
require_watch() {
    with_systemd || give_up "systemd does not run here: this module needs it"
    require_seconds BOOT_LIMIT_S "$BOOT_LIMIT_S"
    require_seconds SILENCE_LIMIT_S "$SILENCE_LIMIT_S"
    case ${PROBE:-none} in
        http://?* | https://?*) require_installed curl curl ;;
        ping:?*) require_installed ping "iputils-ping (or iputils)" ;;
        *)
            is_among "${PROBE:-none}" "$1" ||
                refuse "PROBE is \"$PROBE\": set it to $1, http://ADDRESS/PAGE or ping:ADDRESS"
            ;;
    esac
}
