# shellcheck shell=sh
# Runs a virtual machine as a guest (see guests.sh). MANAGER selects libvirt.sh or qemu.sh. Each of
# those files defines:
#   DEFINITION          the file that describes the machine
#   machine_start, machine_process, machine_state, machine_press_button, machine_release
#   machine_resets      prints a line at each reboot, until the machine exits
#   agent_answers       probes qemu-guest-agent
#   require_manager, definition_facts   used by confcheck
. "${0%/*}/guests.sh"

# The scripts parse the output of virsh and qemu-img, so it must not be translated.
export LC_ALL=C
case ${MANAGER:-} in
    libvirt) . "${0%/*}/libvirt.sh" ;;
    qemu) . "${0%/*}/qemu.sh" ;;
    *) fail "MANAGER is \"${MANAGER:-}\": set it to libvirt or qemu" ;;
esac

# Runs confcheck again if the definition is new or has changed, because that can happen after the
# module was configured. Errors prevent the guest's first start. At later starts they are only
# warnings, because they must not block a failover.
check_files() {
    accepted=$DIRECTORY/.$GUEST.accepted
    sum=$(cksum <"$DEFINITION")
    [ "$(cat "$accepted" 2>/dev/null)" != "$sum" ] || return 0
    if said=$("${0%/*}/confcheck" 2>&1); then
        echo "$sum" >"$accepted" && sync "$accepted" "$DEFINITION"
        return 0
    fi
    printf '%s\n' "$said" | grep 'error: '
    [ -e "$accepted" ] || fail "$GUEST is not started: repair what is said above"
    say "warning: $GUEST starts, but is not protected until what is said above is repaired"
}

guest_start() {
    [ -r "$DEFINITION" ] || fail "there is no $DEFINITION: start on the node that has the guest"
    check_files
    machine_start || fail "$GUEST does not start: see above"
    # After a reboot, BOOT_LIMIT_S applies again. This happens only if the guest has responded since
    # its previous boot, so a reboot loop is still detected.
    (
        machine_resets | while read -r _; do
            rm "$NOTES/answered" && rm -f "$NOTES/silent"
        done
    ) </dev/null >/dev/null 2>&1 &
}

guest_is_gone() {
    [ -z "$(machine_process)" ]
}

guest_has_ended() {
    guest_is_gone && say "$GUEST does not run"
}

guest_answers() {
    state=$(machine_state 2>&1)
    case $? in 126 | 127) say "$state" && return 127 ;; esac
    case $state in
        running*) [ "${PROBE:-}" != agent ] || agent_answers ;;
        *)
            # A guest that is not running is not booting, so SILENCE_LIMIT_S applies. If the guest
            # was booting until now, restart the timer.
            [ -e "$NOTES/answered" ] || rm -f "$NOTES/silent"
            : >"$NOTES/answered"
            echo "QEMU: ${state:-silent}"
            return 1
            ;;
    esac
}

# Presses the power button once. The caller repeats this, because a guest that is booting or asleep
# misses the first press.
press_and_wait() {
    machine_press_button >/dev/null 2>&1
    wait_until 2 guest_is_gone
}

guest_stop() {
    case $(machine_state 2>&1) in
        paused* | io-error) fail "$GUEST is paused and cannot shut down; it will be killed" ;;
    esac
    wait_until "$STOP_LIMIT_S" press_and_wait && machine_release
}

guest_kill() {
    machine_process | kill_all
    machine_release
}
