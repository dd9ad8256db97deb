# shellcheck shell=sh
# Functions that all scripts of a module need. The scripts source this file.

PATH=$PATH:/usr/sbin:/sbin
# How long the service manager or the application may take to respond, in seconds.
ANSWER_LIMIT_S=${ANSWER_LIMIT_S:-10}

# Prints a message. Havre's log prefixes each line with the script's name.
say() {
    printf '%s\n' "$*"
}

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

# Runs a command for at most ANSWER_LIMIT_S, and returns 124 on a timeout. SIGKILL follows SIGTERM,
# because some clients ignore SIGTERM while they wait.
in_time() {
    timeout -k 1 "$ANSWER_LIMIT_S" "$@"
    set -- $?
    return $(($1 == 137 ? 124 : $1))
}

# Ends a checker if a probe's status $1 says that its program is missing or not executable. $2 is
# the probe's output. Havre then takes the application's state for unknown, and does not restart it.
end_unless_probed() {
    case $1 in 126 | 127) say "cannot probe: ${2:-a program is missing}" && exit 1 ;; esac
}

# Prints the items of a comma-separated list, one per line.
items_of() {
    printf '%s\n' "$1" | tr ',' '\n' | sed 's/^[[:space:]]*//; s/[[:space:]]*$//; /^$/d'
}

# Prints the path of the first of these programs that is installed.
first_program() {
    for candidate in "$@"; do
        command -v "$candidate" && return
    done
    return 1
}

# Prints the first $1 components of the first version number in the input. For example, `version_in
# 2` prints 10.11 for "Ver 10.11.6-MariaDB".
version_in() {
    grep -aoE '[0-9]+(\.[0-9]+)+' | head -n 1 | cut -d . -f "1-$1"
}

# Succeeds if version $1 is older than version $2.
is_older() {
    [ "$1" != "$2" ] && printf '%s\n' "$1" "$2" | sort -C -V
}

# Succeeds if the web server at address $1 and port $2 sends any response. The server handles
# `OPTIONS *` without running the site's code. curl exits with 7 if it cannot connect, and with 28
# on a timeout.
web_server_answers() {
    case $1 in *:*) set -- "[$1]" "$2" ;; esac
    curl -q -gsS -o /dev/null --noproxy '*' -m "$ANSWER_LIMIT_S" -A havre-checker \
        -X OPTIONS --request-target '*' "http://$1:$2/"
    case $? in 7 | 28) return 1 ;; 126 | 127) return 127 ;; esac
}

# Succeeds if a program listens on the TCP port $1, so that a server cannot listen at one of the
# addresses in the list $2. There and in the output of ss, * stands for both families of addresses.
is_port_taken() {
    in_time ss -Hltn "sport = :$1" 2>/dev/null | NEEDED=$2 awk '
        function any(address) { return address ~ /:/ ? "::" : "0.0.0.0" }
        BEGIN { count = split(ENVIRON["NEEDED"], needed, /[, \n]+/) }
        {
            held = $4; sub(/(%.*)?:[0-9]+$/, "", held); gsub(/[][]/, "", held)
            for (i = 1; i <= count; i++)
                if (needed[i] ~ /^(\*|[0-9.]+|.*:.*)$/ && (held == "*" || needed[i] == "*" ||
                    held == needed[i] || held == any(needed[i]) || any(held) == needed[i])) found = 1
        }
        END { exit !found }'
}

fail_for_port() {
    fail "another program listens on port $1: find it with: ss -ltnp sport = :$1"
}

# Repeats the command $2... until it succeeds, for up to $1 seconds.
wait_until() (
    end=$(($(seconds_since_boot) + $1))
    shift
    until "$@"; do
        [ "$(seconds_since_boot)" -le "$end" ] || exit 1
        sleep 0.2
    done
)

# Prints the uptime. Timeouts use the uptime, because the clock may be set while a script waits.
seconds_since_boot() {
    IFS=. read -r seconds _ </proc/uptime
    echo "$seconds"
}

# This file has the status of each check of a database's durability that has failed in a row: 2 if
# only a restart can give the checker a login, 3 after another refusal, or else 1.
FAILED_CHECKS=${SAFEUSERVAR:-/run}/durability-unchecked
# This file is as old as the last restart for a login.
RESTARTED=${SAFEUSERVAR:-/run}/restarted-for-login

# Runs such a check, the function $1. Fails if the server must be restarted. If the server logs
# refusals, $2 says after how many calls a lasting one is tested again.
count_failures() {
    past=$(cat -- "$FAILED_CHECKS" 2>/dev/null)
    case $past in *222) outcome=2 ;; *333) outcome=3 ;; *) outcome= ;; esac
    if [ -z "$outcome" ] || [ $((${#past} % ${2:-1})) = 0 ] || needs_restart; then
        "$1"
        outcome=$?
    fi
    case $outcome in 0) rm -f -- "$FAILED_CHECKS"; return 0 ;; 2 | 3) ;; *) outcome=1 ;; esac
    printf %s "$outcome" >>"$FAILED_CHECKS"
    ! needs_restart
}

# One restart a day is the limit, because something may take the login away again and again.
may_restart() {
    [ -z "$(find "$RESTARTED" -mtime -1 2>/dev/null)" ]
}

# A single refusal may be an administrator's intermediate step.
needs_restart() {
    grep -qs '22$' "$FAILED_CHECKS" && may_restart
}

# Begins the count anew for a start. Succeeds if that start must give the checker a login.
reset_failures() {
    past=$(cat -- "$FAILED_CHECKS" 2>/dev/null)
    rm -f -- "$FAILED_CHECKS"
    case $past in *22*) ! may_restart || touch -- "$RESTARTED" ;; *2*) ;; *) return 1 ;; esac
    return 0
}

# For confcheck. The count is stale on a node that no longer runs the server.
is_checker_blind() {
    [ "${OCCASION:-}" = repeated ] &&
        [ -n "$(find "$FAILED_CHECKS" -mmin -1 -size +2c 2>/dev/null)" ]
}
