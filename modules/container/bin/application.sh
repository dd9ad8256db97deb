# shellcheck shell=sh
# Runs containers as a guest (see guests.sh). The containers must already exist on both nodes. The
# module only starts and stops them.
# shellcheck disable=SC2046,SC2086 # lists of container names, which contain no spaces
. "${0%/*}/guests.sh"

case ${ENGINE:-}:${KIND:-} in
    podman:pod | podman:container | podman:compose | docker:container | docker:compose) ;;
    *)
        fail "ENGINE is \"${ENGINE:-}\" and KIND \"${KIND:-}\": set podman with container, pod or" \
            "compose, or docker with container or compose"
        ;;
esac
# If INVOCATION_ID is set, Podman assumes that Havre's unit belongs to the containers, and keeps its
# monitor processes in that unit.
unset INVOCATION_ID
# Every compose implementation puts labels with this prefix on its containers.
COMPOSE_LABEL=com.docker.compose

# Prints the template $1 for each of the containers $2...
inspect() {
    in_time "$ENGINE" container inspect --format "$@"
}

# Prints the names of the containers that belong to $1, which is one of NAMES.
members() {
    case $KIND in
        container) printf '%s\n' "$1" ;;
        pod)
            in_time podman pod inspect --format '{{range .Containers}}{{println .Name}}{{end}}' "$1"
            ;;
        compose)
            in_time "$ENGINE" ps --all --filter "label=$COMPOSE_LABEL.project=$1" \
                --format '{{.Names}}'
            ;;
    esac
}

containers() {
    for name in $(items_of "$NAMES"); do members "$name"; done | grep .
}

compose_label() {
    inspect "{{index .Config.Labels \"$COMPOSE_LABEL.$1\"}}" $2
}

# Runs the compose command $2... for the project $1, with the files that created the project.
compose() (
    project=$1 member=$(members "$1" | head -n 1)
    shift
    cd "$(compose_label project.working_dir "$member")" || exit 1
    files=$(compose_label project.config_files "$member")
    while IFS= read -r file; do set -- -f "$file" "$@"; done <<END
$(items_of "$files" | tac)
END
    program=$ENGINE-compose
    [ "$ENGINE" = podman ] || ! docker compose version >/dev/null 2>&1 || program="docker compose"
    timeout -k 1 "${COMPOSE_LIMIT_S:-0}" $program -p "$project" "$@" </dev/null
)

# Prints "NAME STATE EXIT-STATUS PID" for each container. Removes Docker's leading slash from names.
states() {
    inspect '{{.Name}} {{.State.Status}} {{.State.ExitCode}} {{.State.Pid}}' $(containers) |
        while read -r container state status process; do
            # Podman reports a stale state and PID if its monitor missed the exit of the process.
            case $state in
                running | paused | stopping) [ -n "$(birth_of "$process")" ] || state=gone ;;
            esac
            echo "${container#/} $state $status $process"
        done
}

# Prints the PID of the init process of each running container. When that process exits, the
# container's other processes are killed.
first_processes() {
    states 2>/dev/null | awk '$2 ~ /^(running|paused|stopping)$/ { print $4 }'
}

note_containers() {
    known=$(noted_processes containers)
    for process in $(first_processes); do
        echo "$known" | grep -qx "$process" || note_process containers "$process"
    done
}

guest_start() {
    tether "docker.service containerd.service"
    [ "$ENGINE" = podman ] || systemctl start docker
    for each in $(items_of "$NAMES"); do
        case $KIND in
            compose) compose "$each" start ;;
            *) "$ENGINE" "$KIND" start "$each" >/dev/null ;;
        esac || fail "$each does not start: see above, and $ENGINE logs"
        note_containers
    done
    containers >"$NOTES/names"
}

# Each container gets the stop timeout that it was created with (--stop-timeout, stop_grace_period).
guest_stop() {
    end=$(($(seconds_since_boot) + STOP_LIMIT_S))
    for each in $(items_of "$NAMES" | tac); do
        left=$((end - $(seconds_since_boot)))
        [ "$left" -gt 0 ] || return 1
        case $KIND in
            compose) COMPOSE_LIMIT_S=$left compose "$each" stop ;;
            *) timeout -k 1 "$left" "$ENGINE" "$KIND" stop "$each" >/dev/null ;;
        esac
    done
}

guest_kill() {
    noted_processes containers | kill_all
    # Run `stop` even if no process is left, so that the engine removes its mounts and firewall
    # rules and updates the containers' states.
    in_time "$ENGINE" stop -t 0 $(containers) >/dev/null 2>&1
}

guest_is_gone() {
    [ -z "$(noted_processes containers)$(first_processes)" ]
}

guest_has_ended() {
    # Query the engine only if a process is missing, because the query costs more than the rest of
    # the check.
    [ "$(noted_processes containers | wc -l)" -lt "$(wc -l <"$NOTES/names")" ] || return 1
    note_containers
    states 2>/dev/null | while read -r container state status _; do
        [ "$state" != running ] || continue
        [ "$state:$status" = exited:0 ] && is_among "$container" "${ONE_SHOT:-}" && continue
        say "$container does not run ($state, exit status $status)"
    done | grep .
}

guest_answers() {
    said=$(inspect '{{.Name}} {{.State.Status}} {{with .State.Health}}{{.Status}}{{end}}' \
        $(cat "$NOTES/names")) || return
    ! echo "$said" | grep -E ' (paused|running (unhealthy|starting))'
}
