# shellcheck shell=sh
# Runs a K3s server and its pods as a guest (see guests.sh). Pods keep running when the service
# stops, so this file stops them. k3s-killall.sh is not used, because some versions of it delete
# file systems that are mounted in the data directory.
. "${0%/*}/guests.sh"

PATH=$PATH:/usr/local/bin
export K3S_DATA_DIR="$DIRECTORY"
# Seconds that pods get to exit after SIGTERM. The default is the same as in Kubernetes.
POD_LIMIT_S=${POD_LIMIT_S:-30}

pod_processes() {
    grep -lsE '^[0-9]+:[^:]*:/kubepods' /proc/[0-9]*/cgroup | cut -d / -f 3
}

pods_are_gone() {
    [ -z "$(pod_processes)" ]
}

kill_pods() {
    pod_processes | kill_all
    pods_are_gone
}

# Unmounts the kubelet's volumes. Otherwise the pods of the next run would see the stale mount of
# the replicated directory.
release_volumes() {
    awk '$2 ~ "^/var/lib/kubelet/pods/" { print $2 }' /proc/self/mounts | sort -r |
        xargs -r umount --lazy
}

guest_start() {
    [ -s "$DIRECTORY/server/token" ] ||
        fail "$DIRECTORY/server holds no cluster: start on the node on which K3s has run"
    tether "$(unit_property Id "$SERVICES")"
    service_start "$SERVICES" || fail "K3s does not start; see why: journalctl -u $SERVICES"
}

guest_stop() {
    service_stop "$SERVICES"
    # Send SIGTERM only to the init process of each container, as a container engine does.
    for process in $(pod_processes); do
        ! grep -qsE '^NSpid:.*[[:space:]]1$' "/proc/$process/status" || kill "$process"
    done
    wait_until "$POD_LIMIT_S" pods_are_gone
    guest_kill
}

guest_kill() {
    kill_pods
    service_kill "$SERVICES"
    wait_until "$ANSWER_LIMIT_S" kill_pods
    release_volumes
}

guest_is_gone() {
    service_is_gone "$SERVICES" && pods_are_gone
}

guest_has_ended() {
    service_is_gone "$SERVICES" && say "$SERVICES does not run"
}

guest_answers() {
    in_time k3s kubectl get --raw /readyz >/dev/null
}
