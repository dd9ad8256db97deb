# shellcheck shell=sh
# Runs the virtual machine under plain QEMU (see application.sh). QEMU is a child of the start
# script, so Havre itself kills QEMU when the node loses its lease.

DEFINITION=$DIRECTORY/$GUEST.args
QEMU=${QEMU:-$(first_program "qemu-system-$(uname -m)" /usr/libexec/qemu-kvm)}

# Prints the "-OPTION VALUE" lines of the definition, without a byte order mark, comments or
# surrounding white space.
options() {
    sed '1s/^\xEF\xBB\xBF//; s/^[[:space:]]*//; s/[[:space:]]*$//; /^#/d; /^$/d; s/^--/-/' \
        "$DEFINITION"
}

machine_start() (
    set -- -name "$GUEST" -accel "$ACCELERATOR" -display none -daemonize -pidfile "$NOTES/pid" \
        -qmp "unix:$NOTES/orders,server=on,wait=off" -qmp "unix:$NOTES/events,server=on,wait=off" # Stored name.
    while read -r option value; do
        set -- "$@" "$option" ${value:+"$value"}
    done <<END
$(options)
END
    [ "$PROBE" != agent ] || set -- "$@" -device virtio-serial \
        -chardev "socket,id=havre-agent,path=$NOTES/agent,server=on,wait=off" \
        -device virtserialport,chardev=havre-agent,name=org.qemu.guest_agent.0
    cd "$DIRECTORY" && "$QEMU" "$@" </dev/null && note_process machine "$(cat "$NOTES/pid")"
)

machine_process() {
    noted_processes machine
}

# Sends the lines $3... to the socket $1, and prints the first reply that contains $2. The
# connection stays open until that reply arrives, because QEMU drops pending requests when a
# connection is half closed.
converse() (
    socket=$1 wanted=$2 answers=$NOTES/answers.$$
    shift 2
    mkfifo "$answers" || exit 1
    printf '%s\n' "$@" | timeout "$ANSWER_LIMIT_S" \
        socat -,ignoreeof "UNIX-CONNECT:$NOTES/$socket" >"$answers" &
    grep -a -m 1 -F -- "$wanted" "$answers"
    status=$?
    kill $! 2>/dev/null
    rm -f "$answers"
    exit $status
)

# Source: QEMU's "QEMU Machine Protocol Specification".
GREETING='{"execute":"qmp_capabilities"}'

order() {
    converse orders havre "$GREETING" "{\"execute\":\"$1\",\"id\":\"havre\"}" # Stored name.
}

machine_state() {
    order query-status | sed -n 's/.*"status": *"\([^"]*\)".*/\1/p'
}

machine_press_button() {
    order system_powerdown
}

machine_release() {
    :
}

machine_resets() {
    echo "$GREETING" | socat -t 0 -,ignoreeof "UNIX-CONNECT:$NOTES/events" |
        grep --line-buffered '"RESET"'
}

# The PID is the request's ID, which distinguishes the reply from replies to earlier requests.
agent_answers() {
    converse agent ": $$}" "{\"execute\":\"guest-sync\",\"arguments\":{\"id\":$$}}" >/dev/null &&
        return
    echo "qemu-guest-agent in the guest is silent"
    return 1
}

require_manager() {
    require_installed "${QEMU:-qemu-system-$(uname -m)}" "qemu-system-x86 (or qemu-kvm)"
    require_installed socat socat
    same "QEMU version" "$("$QEMU" --version | version_in 2)"
    for_each require_allowed "$(bridges)"
}

require_allowed() {
    cat /etc/qemu/*.conf /etc/qemu-kvm/*.conf 2>/dev/null | tr -d ' \t\r' |
        grep -qxF -e "allow$1" -e allowall ||
        refuse "QEMU may not use the bridge $1: add the line \"allow $1\" to /etc/qemu/bridge.conf"
}

definition_facts() {
    options | awk -f "${0%/*}/options.awk"
}
