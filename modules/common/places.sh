# shellcheck shell=sh
# Remembers where the application has used its data, so that no node opens an abandoned copy.
# settings.sh sources this file. docs/adr/0034-vital-settings.md has the rules and their reasons.
#
# The *history* is a replicated file that only grows. It has two kinds of lines:
#   data NAME PLACE      the setting NAME was put into effect with this value
#   outside NAME PLACE   the running server has switched to this unreplicated file

# This node's copy of the history, as it has last extended it.
OWN_HISTORY=$ACCEPTED.places

history_file() {
    replicated_directories 2>/dev/null | sed -n '1s,$,/.havre-data-places,p'
}

# Reads as the application's user, who could otherwise use a link to make root copy a secret.
replicated_history() (
    file=$(history_file)
    ! [ -f "$file" ] || as_owner_of "${file%/*}/." cat -- "$file"
)

# Prints the history, with the lines that this node could not replicate yet. Those lapse if the other
# node has added a line meanwhile.
place_history() (
    shared=$(replicated_history)
    if [ -e "$OWN_HISTORY.unsent" ]; then
        case $(cat "$OWN_HISTORY") in "${shared:+$shared
}"*) exec cat "$OWN_HISTORY" ;; esac
    fi
    [ -z "$shared" ] || printf '%s\n' "$shared"
)

# Passes settings through, and adds a note "was:NAME" with the place that was accepted before,
# according to the file $1.
with_former_places() {
    awk '{ value = $0; sub(/^[^ ]+ [^ ]+ ?/, "", value) }
        !is_new { old[$2] = value; next }
        { print }
        $1 == "data" { print "note was:" $2 " " old[old[$2] == value ? "was:" $2 : $2] }' \
        "$1" is_new=1 -
}

# Prints the accepted settings. An accepted place counts until the history shows that move. From
# then on, the history's last place counts.
accepted_settings() {
    place_history | awk '{ value = $0; sub(/^[^ ]+ [^ ]+ ?/, "", value) }
        pass == 1 { accepted[$2] = value; next }
        pass == 3 { print $1 == "data" && is_done[$2] ? last[$2] : $0; next }
        $1 != "data" { next }
        { last[$2] = $0 }
        value == accepted["was:" $2] && !visits[$2]++ { is_done[$2] = 0 }
        value == accepted[$2] { is_done[$2] = 1 }' pass=1 "$ACCEPTED" pass=2 - pass=3 "$ACCEPTED"
}

# Adds those lines of the input to the history that are not yet the last for their setting. If a
# setting has no line yet, its accepted place goes first, because the other node may still have it.
extend_history() (
    [ -e "$ACCEPTED" ] && [ -n "$(history_file)" ] || exit 0
    old=$(place_history)
    new=$({ printf '%s\n' "$old" --; cat; } | awk 'function add(line) {
            if (last[$2] != line) print last[$2] = line
        }
        !pass { if ($1 == "data") accepted[$2] = $0; next }
        $0 == "--" { is_new = 1 }
        NF < 2 || is_new && !($2 in accepted) { next }
        is_new && !($2 in last) { add(accepted[$2]) }
        { add($0) }' "$ACCEPTED" pass=1 -)
    [ "$new" != "$old" ] || { send_history; exit; }
    : | write_durably "$OWN_HISTORY.unsent"
    printf '%s\n' "$new" | write_durably "$OWN_HISTORY"
    publish_history "$new"
)

# Notes where the application uses its data now.
note_places() {
    vital_settings | grep '^data ' | extend_history
}

send_history() {
    ! [ -e "$OWN_HISTORY.unsent" ] || publish_history "$(place_history)"
}

# A failure does not stop the application, because a failover would lead to the old place. The
# checker tries again.
publish_history() {
    set -- "$1" "$(history_file)"
    if printf '%s\n' "$1" | as_owner_of "${2%/*}/." sh -c "$DURABLE_WRITE" "$2" 2>/dev/null; then
        rm -f -- "$OWN_HISTORY.unsent"
    else
        say "warning: cannot write $2, which tells the other node where the data are"
    fi
}

# Copies each unreplicated file that this node's server has used last into the replicated directory,
# beside the former one. Call it only while the server is stopped.
import_outside_data() {
    [ "$(place_history)" = "$(cat "$OWN_HISTORY" 2>/dev/null)" ] || return 0
    place_history | awk '{ last[$2] = $0 } END { for (name in last) print last[name] }' |
        while read -r kind name source; do
            [ "$kind" = outside ] || continue
            former=$(accepted "$name")
            target=$(mktemp -u -- "${former%/*}/imported-XXXXXX")-${source##*/}
            # shellcheck disable=SC2016 # for the inner shell
            if is_replicated "$target" && as_owner_of "${former%/*}/." \
                sh -c 'umask 007; exec <"$1"; '"$DURABLE_WRITE" "$target" "$source"; then
                say "data $name $target" | extend_history
                say "warning: $source is not replicated, so $name continues on its copy $target"
            else
                say "warning: cannot copy $source to $target: the last writes to $name stay there"
            fi
        done
}
