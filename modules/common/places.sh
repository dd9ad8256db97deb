# shellcheck shell=sh
# Remembers where the application has last used its data, so that no node opens an abandoned copy.
# settings.sh sources this file. docs/adr/0034-vital-settings.md has the rules and their reasons.
#
# The *record* is a replicated file with these lines, of which the last one of each name counts:
#   note :edition N            counts the changes of the record; N-TEXT marks an appended one
#   note :state STATE          running, or stopped
#   note :node NAME            the node that has served last
#   data NAME PLACE            the setting NAME was last in effect with this value
#   note outside:NAME PLACE    the running server has switched to this unreplicated file
#   note used:NAME PLACE       where MariaDB has last kept the files of an option
#   note added:NAME PLACE      a place that `module config` has not seen; empty after its removal

# This node's copy of the record, as it has last changed it.
OWN_RECORD=$ACCEPTED.places

record_file() {
    replicated_directories 2>/dev/null | sed -n '1s,$,/.havre-data-places,p'
}

# Reads as the application's user, who could otherwise use a link to make root copy a secret.
replicated_record() (
    file=$(record_file)
    ! [ -f "$file" ] || as_owner_of "${file%/*}/." cat -- "$file" | tr -d '\0' | tac |
        awk 'NF > 1 && !seen[$2]++' | tac
)

next_edition() {
    replicated_record | awk '$2 == ":edition" { last = $3 } END { print last + 1 }'
}

# Prints the record, with a change that this node could not replicate yet. That change lapses if the
# other node has started meanwhile.
place_record() {
    if [ -e "$OWN_RECORD.unsent" ] && grep -qsx "note :edition $(next_edition)" "$OWN_RECORD"; then
        cat "$OWN_RECORD"
    else
        replicated_record
    fi
}

# Prints the settings in the input as `module config` accepts them. The file $1 has those that were
# accepted before. A changed place gets a note "move:NAME" with the record's edition, so that it
# counts only for the very next start. It is no move if the application runs, or if this node merely
# still has its old setting.
with_moves() {
    { place_record && say -- && cat; } | awk '{ value = $0; sub(/^[^ ]+ [^ ]+ ?/, "", value) }
        !pass { old[$2] = value; next }
        $0 == "--" { pass++; next }
        pass == 1 { used[$2] = value; next }
        $1 != "data" || !($2 in used) || used[$2] == value { print; next }
        { warning = "warning: the current data are in " used[$2] }
        used[":state"] != "stopped" || old[$2] == value && old["move:" $2] != used[":edition"] {
            print warning ", so this node uses " value " only after the other one has. If neither " \
                "node accepts the move, stop the module on both, and repeat this command" | "cat >&2"
            print "data " $2 " " (used[":state"] == "stopped" || old[$2] != value ? used[$2] : value)
            next
        }
        {
            print warning ", and the next start will use " value " instead" | "cat >&2"
            print $0 "\nnote move:" $2 " " used[":edition"]
        }' "$1" pass=1 -
}

# Prints the accepted settings, with the places at which a start must open the data.
accepted_settings() {
    place_record | awk '!pass { used[$2] = $0; if ($2 == ":edition") edition = $3; next }
        pass == 1 { if ($2 ~ /^move:/ && $3 == edition) delete used[substr($2, 6)]; next }
        { print $1 == "data" && $2 in used ? used[$2] : $0 }' - pass=1 "$ACCEPTED" pass=2 "$ACCEPTED"
}

# Lets a move lapse if this node lacks the new copy. A stopped module does not replicate it.
drop_empty_moves() {
    sed -n 's/^note move://p' "$ACCEPTED" | while read -r moved _; do
        holds_data "$moved" "$(accepted "$moved")" || say 'note :state running' | update_record
    done
}

# Puts the lines of the input into the record.
update_record() (
    [ -e "$ACCEPTED" ] && [ -n "$(record_file)" ] || exit 0
    old=$(place_record | grep -v '^note :edition ' | LC_ALL=C sort)
    new=$({ say "$old" && cat; } | awk '$1 == "data" { delete line["outside:" $2] }
        NF > 1 { line[$2] = $0 }
        END { for (name in line) print line[name] }' | LC_ALL=C sort)
    if [ "$new" = "$old" ] && { [ -e "$ATTEMPT" ] || ! has_appended_notes; }; then
        send_record
        exit
    fi
    ! [ -e "$ATTEMPT" ] || ! append_notes "$old" "$new" || exit 0
    new=$(say "$new" && say "note :edition $(next_edition)")
    : | write_durably "$OWN_RECORD.unsent"
    say "$new" | write_durably "$OWN_RECORD"
    publish_record "$new"
)

# Changes the record from $1 to $2 without a sync, if only the state and the node differ. A sync
# would outdate the other node, although the start may fail. Such a change may get lost, so its
# edition must never come about again.
append_notes() {
    set -- "$(say "$2" | grep -vxF -e "$1")" "$(record_file)"
    [ -s "$2" ] && ! [ -e "$OWN_RECORD.unsent" ] && ! say "$1" | grep -qv '^note :' || return
    # shellcheck disable=SC2016 # for the inner shell
    printf '\n%s\nnote :edition %s\n' "$1" "$(next_edition)-$(uname -n)-$(date +%s%N)" |
        as_owner_of "${2%/*}/." sh -c 'cat >>"$0"' "$2"
}

has_appended_notes() {
    replicated_record | grep -q '^note :edition .*-'
}

note_start() {
    ! has_appended_notes || update_record </dev/null
}

# Replaces a deleted record with this node's copy, unless `module config` is newer.
restore_record() {
    [ -z "$(replicated_record)" ] || return 0
    [ -z "$(find "$OWN_RECORD" -newer "$ACCEPTED" 2>/dev/null)" ] ||
        publish_record "$(cat "$OWN_RECORD")"
}

# Puts the lines of the input into the record, for an application that runs on this node.
note_use() {
    { cat && say 'note :state running' && say "note :node $(uname -n)"; } | update_record
}

# Notes where the application uses its data now.
note_places() {
    vital_settings | grep '^data ' | note_use
}

note_stop() {
    say 'note :state stopped' | update_record
}

send_record() {
    ! [ -e "$OWN_RECORD.unsent" ] || publish_record "$(place_record)"
}

# A failure does not stop the application, because a failover would lead to the old place. The
# checker tries again.
publish_record() {
    set -- "$1" "$(record_file)"
    if say "$1" | as_owner_of "${2%/*}/." sh -c "$DURABLE_WRITE" "$2" 2>/dev/null; then
        rm -f -- "$OWN_RECORD.unsent"
    else
        say "warning: cannot write $2, which tells the other node where the data are"
    fi
}

# Copies each unreplicated file that this node's server has used last into the replicated directory,
# beside the former one. Call it only while the server is stopped.
import_outside_data() {
    [ "$(place_record)" = "$(cat "$OWN_RECORD" 2>/dev/null)" ] || return 0
    place_record | sed -n 's/^note outside://p' | while read -r name source; do
        former=$(accepted "$name")
        target=$(mktemp -u -- "${former%/*}/imported-XXXXXX")-${source##*/}
        # shellcheck disable=SC2016 # for the inner shell
        if is_replicated "$target" && as_owner_of "${former%/*}/." \
            sh -c 'umask 007; exec <"$1"; '"$DURABLE_WRITE" "$target" "$source"; then
            say "data $name $target" | update_record
            say "warning: $source is not replicated, so $name continues on its copy $target"
        else
            say "warning: cannot copy $source to $target: the last writes to $name stay there"
        fi
    done
}
