# The functions that run when Havre is installed, updated, removed or purged. pack.sh prepends this
# file to the scripts of the .deb, the .rpm and the tarball, so it uses no distribution-specific
# helpers. Every function must be safe to run twice, and to run in a chroot without systemd.
# shellcheck shell=sh
set -eu

UNITS="havre.service havre-witness.service"
STATE=/var/lib/havre
PAGES=/usr/share/doc/havre/docs/user
# Digests (see settings_of) of the unit files that were installed by hand before packages existed.
EARLIER_UNITS="28c1d981fa11ff66 fda1904f35c0d7ec ce7d9dc681f4d2a3 133a531cb5cde2f2"
OWN_WITNESS=/etc/systemd/system/havre-witness.service

say() {
    printf 'havre: %s\n' "$*" >&2
}

has() {
    command -v "$1" >/dev/null
}

is_booted() {
    [ -d /run/systemd/system ] && ! systemd-detect-virt --quiet --chroot
}

serves_replicated_data() {
    grep -qsE ' fuse(blk)?\.havre ' /proc/mounts
}

settings_of() {
    tr -d '\r' <"$1" | grep '^[[:blank:]]*[[:alpha:][]' | sha256sum | cut -c 1-16
}

# Replaces an unmodified unit file in /etc with the package's unit. A file in /etc overrides the
# package's unit, so later updates of the unit would otherwise have no effect.
adopt_unit() {
    copy=/etc/systemd/system/$1
    if [ -L "$copy" ] || ! [ -s "$copy" ]; then return; fi
    case "$EARLIER_UNITS $(settings_of "/usr/lib/systemd/system/$1")" in
        *"$(settings_of "$copy")"*)
            for link in /etc/systemd/system/*.wants/"$1"; do
                if [ -L "$link" ]; then ln -sf "/usr/lib/systemd/system/$1" "$link"; fi
            done
            mv "$copy" "$copy.before-package"
            say "the package's $1 replaces $copy, which is kept as $1.before-package"
            ;;
        *)
            say "$copy has changes of yours, and hides the package's unit: move them into" \
                "\`systemctl edit $1\`, delete the file, and run \`systemctl reenable $1\`"
            ;;
    esac
}

# Succeeds if these unit files set the witness's command, state directory or user.
place_the_witness() {
    grep -Eqs '^(ExecStart|StateDirectory|User|DynamicUser)=' "$@"
}

# The witness's unit from 0.1.0 uses a separate state directory. Succeeds if the witness must keep
# that unit, because the machine is also a node or an administrator's settings may rely on the unit.
witness_needs_its_unit() {
    [ -d /var/lib/havre-witness/witness ] &&
        { [ -d $STATE/cluster ] || place_the_witness $OWN_WITNESS.d/*.conf; }
}

make_witness_user() {
    if ! has systemd-sysusers || id havre-witness >/dev/null 2>&1; then return; fi
    if place_the_witness $OWN_WITNESS $OWN_WITNESS.d/*.conf; then
        mkdir -p $OWN_WITNESS.d
        [ -e $OWN_WITNESS.d/10-user.conf ] || ln -s /dev/null $OWN_WITNESS.d/10-user.conf
        say "the witness has settings of yours, and keeps its user: see $PAGES/install.md"
    fi
    systemd-sysusers havre.conf
}

# Succeeds on Linux 6.9 or newer. An older kernel with a backport does not count, because the
# running daemon may be of a release that goes by the version alone.
kernel_gives_mounts() {
    printf '6.9\n%s\n' "$(uname -r)" | sort -C -V
}

# Prints why a running unit must not be restarted automatically, or nothing if a restart is safe.
obstacle_to_restart() {
    if [ -x /usr/sbin/policy-rc.d ]; then
        /usr/sbin/policy-rc.d "${1%.service}" restart >&2 || [ $? != 101 ] || {
            echo "/usr/sbin/policy-rc.d forbids a restart"
            return
        }
    fi
    [ "$1" = havre.service ] || return 0
    running=$("/proc/$(systemctl show --value -p MainPID "$1")/exe" --version 2>&1) || true
    if [ "$running" = "havre 0.1.0" ]; then
        echo "version 0.1.0 stops its applications when it is restarted"
    elif serves_replicated_data && ! kernel_gives_mounts; then
        echo "before Linux 6.9 a restart stops replicated applications"
    fi
}

restart_if_harmless() {
    systemctl --quiet is-active "$1" || return 0
    obstacle=$(obstacle_to_restart "$1")
    if [ -n "$obstacle" ]; then
        say "$1 still runs the old program: $obstacle. Move the applications to the other" \
            "node, then run \`systemctl restart $1\` ($PAGES/updates.md)"
    # Use one restart job, not a stop and a start, so that the daemon leaves applications running.
    elif systemctl restart "$1"; then
        say "$1 runs the new program"
    else
        say "$1 does not start: see \`journalctl -u $1\`; to go back, $PAGES/updates.md"
    fi
}

after_installation() {
    adopt_unit havre.service
    witness_needs_its_unit || adopt_unit havre-witness.service
    make_witness_user
    if [ -e /usr/local/bin/havre ]; then
        say "/usr/local/bin/havre hides the package's program: delete it"
    fi
    is_booted || return 0
    if timeout 20 /usr/bin/havre selftest 2>/dev/null | grep -q ^FAILED; then
        say "this kernel lacks features that a node needs: \`havre selftest\` names them"
    fi
    systemctl daemon-reload
    for unit in $UNITS; do restart_if_harmless "$unit"; done
    if ! [ -d $STATE/cluster ] && ! [ -d $STATE/witness ]; then
        say "to begin: \`systemctl enable --now havre\`, then \`havre setup\`"
    elif [ -d $STATE/cluster ] && ! systemctl --quiet is-enabled havre; then
        say "this node does not start at boot: \`systemctl enable --now havre\`"
    fi
}

# Kills the descriptor store, the process that keeps mounts alive. By design it outlives the daemon.
end_holder() {
    group=/sys/fs/cgroup/system.slice/havre.service/cgroup.procs
    members=$(cat $group 2>/dev/null) || return 0
    for pid in $members; do
        if grep -qsz '/holder\.socket$' "/proc/$pid/cmdline"; then kill -KILL "$pid" || true; fi
    done
}

before_removal() {
    if is_booted; then
        say "stopping Havre, and the applications that it runs here"
        if timeout 10 havre state --json 2>/dev/null | grep -qi '"alone"'; then
            say "WARNING: a module is ALONE: only this server has its newest data, and no other" \
                "takes over ($PAGES/removal.md)"
        fi
        for unit in $UNITS; do
            systemctl stop "$unit" || ! systemctl --quiet is-active "$unit"
        done
    fi
    if serves_replicated_data; then
        say "not removed: replicated directories are still mounted" \
            "(\`findmnt -t fuseblk.havre,fuse.havre\`)." \
            "Start the daemon if none runs, run \`havre shutdown\`, and try again"
        exit 1
    fi
    if is_booted; then end_holder; fi
    # The packet filters of farms stay attached for as long as this mount exists.
    if grep -qs " $STATE/bpf bpf " /proc/mounts; then umount --lazy $STATE/bpf; fi
    for unit in $UNITS; do rm -f /etc/systemd/system/*.wants/"$unit"; done
}

after_removal() {
    if is_booted; then systemctl daemon-reload; fi
    if [ -d $STATE ]; then
        say "replicated data stay as plain files; keys, modules and logs stay in $STATE"
    fi
}

purge() {
    for state in $STATE /var/lib/private/havre-witness /var/lib/havre-witness; do
        [ -d "$state" ] || continue
        if [ -n "$(find "$state/" -type d -name .havre)" ]; then
            say "$state is kept with its keys, since replicated data lie in it: delete it yourself"
            continue
        fi
        say "deleting keys, accounts, modules and logs in $state; replicated data stay"
        # The directory may be a mount point or a link, and other disks may be mounted inside it.
        find "$state/" -xdev -mindepth 1 -delete || say "delete the rest of $state yourself"
        rmdir "$state" 2>/dev/null || true
    done
    # Remove the dangling link that systemd created for the witness of 0.1.0.
    [ -e /var/lib/havre-witness ] || rm -f /var/lib/havre-witness
}
