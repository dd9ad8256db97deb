# shellcheck shell=sh
# Functions for a module's confcheck script, which sources this file. They change nothing
# outside the module's working files.
#
# A confcheck reports findings (`found`, `warn`), values that must be equal on all nodes (`same`)
# and errors (`refuse`, `require_*`). It ends by calling `conclude`. Errors are collected in a
# variable until then, so errors raised in a subshell or a pipeline are lost. Use `for_each` for
# loops to avoid that.
. "${0%/*}/services.sh"

NEWLINE='
'
refusals=
# It is "repeated" if the daemon checks a running module again, and reads only errors and `same`.
OCCASION=${1:-}

found() {
    printf '%s\n' "$*"
}

warn() {
    printf 'warning: %s\n' "$*"
}

# Reports the value $2 under the name $1. Havre refuses the configuration if the nodes report
# different values.
same() {
    printf 'same: %s = %s\n' "$1" "$2"
}

# Like `same`, for a setting that a start restores. A later difference does not end the protection.
same_restored() {
    [ "$OCCASION" = repeated ] || same "$@"
}

# Records an error. The arguments describe the problem and its remedy. The check continues, so that
# all errors are reported in one run.
refuse() {
    refusals="${refusals}error: $*$NEWLINE"
}

# Refuses a setting with which the application acknowledges writes before they are on disk. Only
# warns if ACCEPT_LOSS is yes. $1 describes the setting, and $2... is the remedy.
refuse_loss() {
    risk=$1
    shift
    if [ "${ACCEPT_LOSS:-no}" = yes ]; then
        warn "$risk: a failover may lose confirmed writes"
    else
        refuse "$risk, so a failover would lose confirmed writes: $* (or set ACCEPT_LOSS=yes)"
    fi
}

# Reports whether clients can connect (see settings.sh). The arguments are the remedy.
check_remote_clients() {
    if shuts_clients_out; then
        warn "clients cannot connect through the virtual IP: $*"
        same_restored "access through the virtual IP ($*)" no
    else
        same_restored "access through the virtual IP ($*)" yes
    fi
}

# Compares the HARMFUL_SETTINGS (see edits.sh) that systemd gives to the services as options,
# because a start can correct only files.
same_harmful_options() {
    # shellcheck disable=SC2046 # a list of units
    given=$(asked show --property=ExecStart,Environment,EnvironmentFiles -- $(in_order) 2>/dev/null)
    given=$({
        say "$given" && asked show-environment
        say "$given" | sed -n 's/^EnvironmentFiles=\(.*\) (ignore_errors=.*/\1/p' |
            xargs -rd '\n' timeout 5 grep -hv '^\s*[#;]' --
    } 2>/dev/null | tr -d "\"'" | grep -oE -e '--\w[[:alnum:]_-]*([= ]\w+)?' | tr 'A-Z -' 'a-z=_' |
        sed -E 's/^__(loose_)?//; /=/!s/$/=/' | grep -E "$HARMFUL_SETTINGS" | LC_ALL=C sort -u)
    same "options in the service's command or environment (move them into the settings file)" \
        "$(say "${given:-none}" | paste -sd ' ')"
}

# Prints the recorded errors and exits. The errors come last, because Havre shows only the last
# lines of a failed script.
conclude() {
    [ -n "$refusals" ] || exit 0
    printf '%s' "$refusals"
    exit 1
}

# Records an error and exits. Use it when no further check is possible.
give_up() {
    refuse "$@"
    conclude
}

# Calls the function $1 with each line of $2.
for_each() {
    while IFS= read -r each; do
        [ -z "$each" ] || "$1" "$each" </dev/null
    done <<END
$2
END
}

# Prints the input line that is most similar to $1, if there is one. A line is similar if it differs
# by a few typing errors (Levenshtein distance), or if it starts with $1.
most_like() {
    WORD=$1 awk '
        function least(a, b) { return a < b ? a : b }
        function distance(a, b,    i, j, d) {
            for (i = 0; i <= length(a); i++)
                for (j = 0; j <= length(b); j++)
                    d[i, j] = i * j == 0 ? i + j : least(least(d[i - 1, j], d[i, j - 1]) + 1,
                        d[i - 1, j - 1] + (substr(a, i, 1) != substr(b, j, 1)))
            return d[length(a), length(b)]
        }
        BEGIN { word = tolower(ENVIRON["WORD"]); best = 3 }
        {
            far = distance(word, tolower($0))
            if (index(tolower($0), word) == 1) far = least(far, 2.5)
            if (far < best) { best = far; like = $0 }
        }
        END { if (like != "") print like }'
}

# Records an error and fails if the service $1 cannot be started on this node.
require_service() {
    if ! with_systemd; then
        [ -x "/etc/init.d/$1" ] || warn "systemd does not run, and there is no /etc/init.d/$1"
        return 0
    fi
    case $(unit_property LoadState "$1") in
        loaded) return 0 ;;
        masked) refuse "the service $1 is masked; run here: systemctl unmask $1" ;;
        not-found)
            like=$(asked list-unit-files --type=service --no-legend |
                sed 's/\.service .*//' | most_like "${1%.service}")
            refuse "there is no service \"$1\"${like:+ (did you mean $like?)}: install it here," \
                "or correct SERVICES (names with commas between them)"
            ;;
        *) refuse "systemd cannot load the service $1; see why: systemctl status $1" ;;
    esac
    return 1
}

require_not_at_boot() {
    ! starts_at_boot "$1" ||
        refuse "$1 starts at boot, also while this node must not run it;" \
            "run here (it stops nothing): systemctl disable $1"
    for trigger in $(! with_systemd || triggers "$1"); do
        ! starts_at_boot "$trigger" ||
            warn "$trigger may start $1 after a boot; run here: systemctl disable $trigger"
    done
}

# Requires that all SERVICES exist, and that none of them starts at boot.
require_services() {
    [ -n "$(in_order)" ] || give_up "SERVICES is empty: set the macro SERVICES in userconfig.xml"
    for_each require_module_service "$(in_order)"
}

require_module_service() {
    require_service "$1" || return 0
    found "service $1: $(service_state "$1")"
    require_not_at_boot "$1"
}

# Refuses the path $2 if it is not replicated. $1 describes the path in the message. The optional $3
# replaces the default remedy.
require_replicated() {
    is_replicated "$2" && return
    outside=$(realpath -m -- "$2")
    refuse "$1 is $outside, which is not replicated: ${3:-move it into $(replicated_directories |
        head -n 1), or add a <replicated dir=\"...\"/> for it to userconfig.xml}"
}

# Refuses symbolic links whose targets are not replicated. Searches the directory $1, up to $2
# levels deep.
require_links_replicated() {
    for_each require_link "$(timeout 10 find -H "$1" -maxdepth "$2" -type l 2>/dev/null)"
}

require_link() {
    require_replicated "the target of the link $1" "$1"
}

# Reports the size and the free space of each replicated directory.
tell_sizes() {
    [ "$OCCASION" != repeated ] || return 0
    for_each tell_size "$(replicated_directories)"
}

tell_size() {
    if ! [ -d "$1" ]; then
        warn "$1 does not exist here: make it before the module starts"
        return
    fi
    [ "$(stat -f -c %T -- "$1")" != overlayfs ] ||
        warn "$1 is on an overlay, where the module may not start: mount a file system there"
    # Limit the time, because adding up millions of files would exceed the timeout of a confcheck.
    size=$(timeout 3 du -sh -- "$1/" 2>/dev/null | cut -f 1)
    free_mib=$(df -Pm -- "$1" | awk 'NR == 2 { print $4 }')
    found "$1: ${size:-many files}, $(df -Ph -- "$1" | awk 'NR == 2 { print $4 }') free"
    [ "${free_mib:-0}" -ge 100 ] || warn "the disk of $1 is nearly full: make room"
}

# Requires that the user $1 has the same uid and gid on all nodes, because file ownership is
# replicated numerically.
same_user() {
    if id -- "$1" >/dev/null 2>&1; then
        same "uid:gid of the user $1 (usermod -u and groupmod -g change them)" \
            "$(id -u -- "$1"):$(id -g -- "$1")"
    else
        refuse "there is no user $1: add it with the uid and gid that it has on the other node"
    fi
}

# Calls same_user for the owner of the directory $1.
same_owner() {
    owner=$(stat -L -c %U -- "$1" 2>/dev/null) || return 0
    case $owner in root | UNKNOWN) ;; *) same_user "$owner" ;; esac
}
