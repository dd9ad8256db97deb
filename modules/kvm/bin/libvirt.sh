# shellcheck shell=sh
# Runs the virtual machine under libvirt (see application.sh). The machine is a transient domain, so
# libvirt knows it only while it runs. It therefore cannot be started on the secondary, or from an
# outdated definition.

DEFINITION=$DIRECTORY/$GUEST.xml
TPM_STATES=/var/lib/libvirt/swtpm
export LIBVIRT_DEFAULT_URI=qemu:///system VIRSH_DEFAULT_CONNECT_URI=qemu:///system

machine_start() {
    tether "libvirtd.service virtqemud.service virtlogd.service libvirt-guests.service \
virt-guest-shutdown.target"
    machine_release
    virsh --quiet create "$DEFINITION"
}

# Prints QEMU's PID. Does not query libvirt, because libvirt may hang.
machine_process() {
    pid=$(cat "/run/libvirt/qemu/$GUEST.pid" 2>/dev/null) || return 0
    ! grep -qsF "guest=$GUEST," "/proc/$pid"/task/*/cmdline || echo "$pid"
}

machine_state() {
    # If libvirt does not respond, assume "running", so that updating libvirt does not restart the
    # guest.
    state=$(in_time virsh --quiet domstate --reason --domain "$GUEST" 2>/dev/null) || state=running
    echo "$state"
}

machine_press_button() {
    in_time virsh shutdown --mode acpi --domain "$GUEST"
}

# Waits until libvirt has restored the ownership of the images, which happens shortly after QEMU
# exits.
machine_release() {
    ! [ -e "/run/libvirt/qemu/$GUEST.xml" ] ||
        in_time virsh destroy --domain "$GUEST" >/dev/null 2>&1
}

machine_resets() {
    # Reconnect in a loop, because virsh loses its connection when libvirt is restarted.
    machine=$(machine_process)
    while [ -n "$machine" ] && [ "$(machine_process)" = "$machine" ]; do
        stdbuf -oL virsh event --domain "$GUEST" --event reboot --loop --timeout 600 &
        note_process helpers $!
        wait $! || guest_is_gone || sleep 1
    done | grep --line-buffered "'reboot'"
}

# Probes the agent by requesting the guest's time. A direct agent command would mark the domain as
# tainted.
agent_answers() {
    in_time virsh domtime --domain "$GUEST" >/dev/null && return
    echo "qemu-guest-agent in the guest is silent"
    return 1
}

require_manager() {
    require_installed virsh "libvirt-daemon-system and qemu-system-x86 (or libvirt and qemu-kvm)"
    require_installed xmllint "libxml2-utils (or libxml2)"
    versions=$(timeout 40 virsh version 2>&1) ||
        give_up "libvirt does not answer, or finds no QEMU ($(echo "$versions" | grep . |
            tail -n 1)): install QEMU, and run here: systemctl enable --now libvirtd"
    LIBVIRT_VERSION=$(echo "$versions" | version_in 3)
    found "libvirt $LIBVIRT_VERSION"
    same "QEMU version" "$(echo "$versions" | grep hypervisor | version_in 2)"
    remedy="run here (it stops nothing, and keeps the disks): virsh undefine --keep-nvram $GUEST"
    # libvirt deletes a TPM's state when the guest is undefined, and when a transient guest shuts
    # down.
    if in_time virsh dumpxml --inactive --domain "$GUEST" 2>/dev/null | grep -q '<tpm'; then
        remedy="shut it down, back up $TPM_STATES, and run here (it keeps the disks and the TPM):"
        remedy="$remedy virsh undefine --keep-nvram --keep-tpm $GUEST"
    fi
    case $(in_time virsh dominfo --domain "$GUEST" 2>/dev/null | tr -d ' ') in
        *Autostart:enable*)
            refuse "$GUEST starts at boot (autostart), also while this node must not run it;" \
                "$remedy"
            ;;
        *Persistent:yes*)
            refuse "libvirt keeps a definition of $GUEST of its own, which the other node does" \
                "not get; once $DEFINITION is saved, $remedy"
            ;;
    esac
}

in_definition() {
    xmllint --nonet --xpath "$1" "$DEFINITION" 2>/dev/null
}

# Prints a line "$1 VALUE" for each XML node that the XPath $2 selects.
facts_of() {
    for at in $(seq "$(in_definition "count($2)")"); do
        printf '%s %s\n' "$1" "$(in_definition "string(($2)[$at])")"
    done
}

# Prints the line "fault $2..." if the XPath expression $1 is true.
fault_if() {
    [ "$(in_definition "boolean($1)")" = false ] || { shift && printf 'fault %s\n' "$*"; }
}

# swtpm syncs its state if the state is a single file, but not if it is a directory.
# Source: libvirt, src/qemu/qemu_tpm.c; swtpm, swtpm_nvstore_dir.c and swtpm_nvstore_linear_file.c.
tpm_facts() {
    fault_if "//tpm/backend[@type!='emulator']" "its TPM belongs to one node: use" \
        "<backend type='emulator'>, or remove the <tpm>"
    tpm="//tpm/backend[@type='emulator']"
    [ "$(in_definition "boolean($tpm)")" = true ] || return 0
    fault_if "${tpm}[not(@persistent_state='yes')]" "libvirt deletes the state of its TPM each" \
        "time the guest stops: add persistent_state='yes' to the <backend> of the <tpm>"
    state=$(in_definition "string($tpm/source/@path)")
    kind=$(in_definition "string($tpm/source/@type)")
    # Before version 10.10, libvirt silently ignores the <source>.
    if [ -z "$state" ] || is_older "$LIBVIRT_VERSION" 10.10; then
        state=$TPM_STATES/$(in_definition "string(/domain/uuid)") kind=dir
    fi
    printf 'tpm %s\n' "$state"
    [ "$kind" = file ] || echo "loss swtpm does not sync the state of the TPM in a directory"
}

# Source: libvirt's "Domain XML format".
definition_facts() {
    if ! why=$(xmllint --nonet --noout "$DEFINITION" 2>&1); then
        printf 'fault it is no XML, correct or save it again: %s\n' "$why" | head -n 1
        return
    fi
    disk="/domain/devices/disk[not(@device='cdrom')]"
    facts_of raw "${disk}[not(driver/@type!='raw')]/source/@file"
    facts_of qcow2 "${disk}[driver/@type='qcow2']/source/@file"
    facts_of image "${disk}[driver/@type!='raw' and driver/@type!='qcow2']/source/@file"
    facts_of file "//disk[@device='cdrom']/source/@file | //backingStore/source/@file |
        //os/kernel | //os/initrd | //os/loader | //filesystem[readonly]/source/@dir"
    facts_of data "//os/nvram[normalize-space()] | //nvram/source/@file |
        //filesystem[not(readonly)]/source/@dir"
    facts_of unsafe "${disk}[driver/@cache='unsafe' or transient]/target/@dev"
    facts_of bridge "//interface[@type='bridge']/source/@bridge |
        //interface[@type='direct']/source/@dev"
    facts_of accelerator "/domain/@type"
    fault_if "not(/domain/name='$GUEST')" "its <name> is not $GUEST: correct that, or GUEST"
    fault_if "not(/domain/uuid) or //devices/interface[not(mac/@address)]" \
        "without <uuid> and <mac> the guest is another at each start: add them"
    fault_if "${disk}[not(source/@file)]" "a disk is a device, a volume or in the network, which" \
        "is not replicated: make it a file in $DIRECTORY with qemu-img convert"
    fault_if "//interface[@type='network']" "a network of libvirt belongs to one node: use" \
        "<interface type='bridge'>"
    fault_if "//os[@firmware='efi' and not(nvram/node()) and not(loader/@stateless='yes')]" \
        "the firmware's variables stay on one node: name a file in $DIRECTORY as <nvram>"
    tpm_facts
    [ "$PROBE" != agent ] || fault_if "not(//channel/target[@name='org.qemu.guest_agent.0'])" \
        "it has no <channel> org.qemu.guest_agent.0: add one, or set another PROBE"
}
