# shellcheck shell=sh
# Brings data back that somebody has moved out of a replicated directory, leaving a symbolic link.
# The other node would have only the link. Also has the safe ways to write a file. Source this file
# after services.sh.

# A command that replaces the file $0 with its input, or with the file or link COPY_OF. The
# temporary file is hidden, so that no pattern in an include finds it.
# shellcheck disable=SC2016 # for the inner shell
DURABLE_WRITE='new=${0##*/} && new=${0%/*}/.${new#.}.new && rm -f -- "$new" &&
    if [ -n "${COPY_OF:-}" ]; then cp -PpT -- "$COPY_OF" "$new"; else cat >"$new"; fi &&
    { [ -L "$new" ] || sync "$new"; } && mv -fT -- "$new" "$0" && sync "${0%/*}/" ||
    { rm -f -- "$new"; exit 1; }'
# A command that removes the file $0, if there is one.
# shellcheck disable=SC2016,SC2034 # for the inner shell of other scripts
DURABLE_REMOVAL='! [ -e "$0" ] || { rm -f -- "$0" && sync "${0%/*}/"; }'

write_durably() {
    sh -c "$DURABLE_WRITE" "$1"
}

# Runs the command $2... as the owner of $1, who could otherwise use a link to make root write.
as_owner_of() {
    owner=$(stat -c %u:%g -- "$1" 2>/dev/null) || return
    shift
    setpriv --reuid="${owner%:*}" --regid="${owner#*:}" --keep-groups "$@"
}

# Prints the part of the path $1 that is a link out of the replicated directories, or fails.
outward_link() {
    while [ "$1" != "${1%/*}" ]; do
        if [ -L "$1" ] && is_replicated "${1%/*}/" && ! is_replicated "$1"; then
            say "$1"
            return
        fi
        set -- "${1%/*}"
    done
    return 1
}

# Replaces such a link in each path with a copy of its target. Call it only while the server is
# stopped. Fails the start if that is impossible, because no write there would be protected.
reclaim_links() {
    for linked in "$@"; do
        linked=${linked%.havre-copy}
        # A folder cannot replace a link in one step, so a power cut can leave only the copy.
        [ -e "$linked" ] || [ -L "$linked" ] || ! [ -e "$linked.havre-copy" ] ||
            as_owner_of "${linked%/*}/." mv -T -- "$linked.havre-copy" "$linked"
        linked=$(outward_link "$linked") || continue
        origin=$(realpath -m -- "$linked")
        # shellcheck disable=SC2016 # for the inner shell
        as_owner_of "${linked%/*}/." sh -c 'copy=$0.havre-copy
            # find fails in a directory that this user cannot enter.
            cd /
            rm -rf -- "$copy" && cp -RHp -- "$0" "$copy" &&
                find "$copy" "(" -type f -o -type d ")" -exec sync "${0%/*}" {} + ||
                { rm -rf -- "$copy"; exit 1; }
            rm -- "$0" && mv -T -- "$copy" "$0" && sync "${0%/*}"' "$linked" ||
            fail "$linked leads to $origin, which is not replicated and cannot be copied back:" \
                "make room, or replicate that directory too"
        say "warning: $origin is not replicated, so a copy has replaced the link $linked"
    done
}
