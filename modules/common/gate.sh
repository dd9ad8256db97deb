# shellcheck shell=sh
# The *gate* makes systemd run `approve_start` before each start of the services, whoever asks for
# it. A checker would notice wrong settings only after the server had acknowledged writes.
# settings.sh sources this file.
#
# The gate is a drop-in under /run, so a reboot removes it. While this node does not have the
# application, the gate is *idle*, and refuses only a start on the secondary's read-only copy.

# Any other failure lets the start go on, so that a broken gate cannot keep the application down.
GATE_REFUSAL=9
GATE_FILE=havre-gate-${SAFEMODULE:-}

gate_folders() {
    with_systemd || return 0
    # shellcheck disable=SC2046 # a list of units
    asked show --property=Id --value -- $(in_order) | grep '[.]service$' |
        while read -r unit; do say "${SYSTEMD_RUNS:-/run/systemd/system}/$unit.d"; done
}

# $1 is serving or idle.
arm_gate() {
    gate_folders | while read -r folder; do
        (
            install_gate "$folder" || exit
            export GATE_IDLE="$folder/$GATE_FILE.idle"
            if [ "$1" = idle ]; then touch -- "$GATE_IDLE"; else rm -f -- "$GATE_IDLE"; fi
            # The module's variables may contain passwords.
            umask 077
            export GATE_SCRIPT="${SAFEUSERBIN:-${0%/*}}/approve_start"
            # shellcheck disable=SC2016 # for the gate's shell
            { export -p && say 'exec "$GATE_SCRIPT"'; } | write_durably "$folder/$GATE_FILE"
        ) || say "warning: cannot write into $folder, so only Havre's own starts check the settings"
    done
}

# It does not ask systemd, which may hang.
idle_gate() {
    for armed in "${SYSTEMD_RUNS:-/run/systemd/system}"/*.service.d/"$GATE_FILE"; do
        ! [ -e "$armed" ] || touch -- "$armed.idle" || rm -f -- "$armed"
    done
}

# The prefix + runs the command as root, outside the unit's sandbox (systemd.service(5)).
install_gate() {
    set -- "$1/$GATE_FILE.conf" "%t/systemd/system/%n.d/$GATE_FILE"
    ! [ -e "$1" ] || return 0
    mkdir -p -- "${1%/*}" && cat >"$1" <<END && chmod 644 "$1" && asked daemon-reload && return
# Havre checks the settings before each start.
[Service]
ExecStartPre=+/bin/sh -c 'test ! -e "\$\$0" || /bin/sh "\$\$0"; test \$\$? != $GATE_REFUSAL' $2
END
    rm -f -- "$1"
    return 1
}

# Waits for the other scripts, because the gate may run beside a start, a stop or the checker. The
# turn lasts until `end_turn` or the shell's exit. A directory can be locked even on a full disk.
take_turn() {
    exec 9<"${SAFEUSERVAR:-/run}"
    flock -w "$ANSWER_LIMIT_S" 9
}
