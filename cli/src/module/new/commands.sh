# shellcheck shell=sh
# Runs start_command and stop_command instead of a service. services.sh sources this file.

# The <var> variables of userconfig.xml that are passed to start_command and stop_command.
VARIABLES="@VARIABLES@"

# start_command runs as a transient service, which stays active while any of its processes runs.
# The command may therefore stay in the foreground or start a daemon, and a stop ends all processes.
service_start() {
    unit=$1
    set --
    for variable in SAFEMODULE $VARIABLES; do
        set -- "$@" --setenv="$variable"
    done
    ! [ -e "$SAFEUSERBIN/stop_command" ] ||
        set -- "$@" --property=ExecStop="-\"$SAFEUSERBIN/stop_command\""
    # Before= ensures that Havre, and not systemd, stops the application at shutdown.
    systemd-run --quiet --collect --unit="$unit" --service-type=exec --property=ExitType=cgroup \
        --property=Before=havre.service --property=TimeoutStopSec="$STOP_LIMIT_S" \
        "$@" "$SAFEUSERBIN/start_command" || return
    # If there is no check, wait briefly to detect a command that fails immediately.
    [ -e "$SAFEUSERBIN/check_command" ] || sleep 1
    wait_until "$START_LIMIT_S" answers_or_is_gone "$unit" && service_is_active "$unit"
}

answers_or_is_gone() {
    service_is_gone "$1" || application_answers >/dev/null 2>&1
}
