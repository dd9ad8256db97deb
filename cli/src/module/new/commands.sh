# shellcheck shell=sh
# Runs start_command and stop_command in the place of a service; services.sh reads this.

# The <var> of userconfig.xml that start_command and stop_command get.
VARIABLES="@VARIABLES@"

# start_command runs as a transient service, which lasts while any of its processes does. So it may
# stay in the foreground or leave a daemon behind, and no process outlives a stop.
service_start() {
    unit=$1
    set --
    for variable in SAFEMODULE $VARIABLES; do
        set -- "$@" --setenv="$variable"
    done
    ! [ -e "$SAFEUSERBIN/stop_command" ] ||
        set -- "$@" --property=ExecStop="-\"$SAFEUSERBIN/stop_command\""
    # Before=: when the machine shuts down, Havre is the one that stops it.
    systemd-run --quiet --collect --unit="$unit" --service-type=exec --property=ExitType=cgroup \
        --property=Before=havre.service --property=TimeoutStopSec="$STOP_LIMIT_S" \
        "$@" "$SAFEUSERBIN/start_command" || return
    # Without a check, only a moment's wait shows a command that fails at once.
    [ -e "$SAFEUSERBIN/check_command" ] || sleep 1
    wait_until "$START_LIMIT_S" answers_or_is_gone "$unit" && service_is_active "$unit"
}

answers_or_is_gone() {
    service_is_gone "$1" || application_answers >/dev/null 2>&1
}
