# shellcheck shell=sh
# Carries the client rules to the other node if they lie outside the data, as on Debian. These are
# pg_hba.conf, pg_ident.conf and the files that they name. A client that was admitted only on the
# primary would otherwise be shut out after a failover. Source this file after postgresql.sh.
#
# The primary keeps a copy of each file in the data directory. A start takes that copy if it has
# changed since this node's file last agreed with it. An edit of this node's file stays otherwise.

RULES_FOLDER=${PGCONF:-$PGDATA/postgresql.conf}
RULES_FOLDER=$(realpath -ms -- "${RULES_FOLDER%/*}/")
RULES=$RULES_FOLDER/pg_hba.conf
# The copy before the last edit, if the owner could not log in to check that edit.
FORMER_RULES=$PGDATA/havre-former-rules

has_local_rules() {
    [ -s "$RULES" ] && [ "$(realpath -- "$RULES")" != "$(realpath -m -- "$PGDATA/pg_hba.conf")" ]
}

# Sets SERVED to the copy of the file $1. Sets AGREED to the file that names the version of the copy
# with which $1 last agreed.
look_at_rules() {
    set -- "${1#"$RULES_FOLDER"/}"
    case $1 in */*) set -- "$(say "$1" | tr / %)" ;; esac
    SERVED=$PGDATA/havre-rules-$1 AGREED=${SAFEUSERVAR:-/run}/agreed-rules-$1
}

# The stamp tells a change that was taken back from no change.
served_version() {
    cat -- "$SERVED" "$SERVED.stamp" 2>/dev/null | sha256sum
}

# Succeeds if the file $1 lacks a change that another node has made.
is_behind() {
    [ -f "$SERVED" ] && ! cmp -s -- "$1" "$SERVED" &&
        [ "$(served_version)" != "$(cat "$AGREED" 2>/dev/null)" ]
}

# Prints the file whose text a start on this node would use as the file $1.
rules_at_start() (
    look_at_rules "$1"
    if { is_behind "$1" || { [ -f "$SERVED" ] && ! quietly_as_owner test -r "$1"; }; } &&
        { ! [ -e "${1%/*}" ] || quietly_as_owner test -w "${1%/*}"; }; then
        say "$SERVED"
    else
        say "$1"
    fi
)

# Prints the file $1 and the files that it names, up to $2 levels deep.
with_named_rules() {
    case $1 in "$PGDATA"/*) return 0 ;; esac
    say "$1"
    set -- "$1" "$2" "$(rules_at_start "$1")"
    [ "$2" -gt 0 ] && [ -f "$3" ] || return 0
    awk '{ sub(/\r$/, ""); sub(/#.*/, "") }
        $1 ~ /^include(_if_exists|_dir)?$/ {
            kind = $1; sub(/^[ \t]*[a-z_]+[ \t]+"?/, ""); sub(/"?[ \t]*$/, ""); print kind, $0; next
        }
        { n = split($0, words, /[ \t,]+/)
          for (i = 1; i <= n; i++) if (words[i] ~ /^@./) print "list", substr(words[i], 2) }' "$3" |
        while read -r kind named; do
            case $named in /*) ;; *) named=${1%/*}/$named ;; esac
            named=$(realpath -ms -- "$named")
            if [ "$kind" = include_dir ]; then
                look_at_rules "$named/."
                for file in "$named"/*.conf "${SERVED%.}"*.conf; do
                    ! [ -f "$file" ] || say "$named/${file##*[/%]}"
                done | sort -u
            else
                say "$named"
            fi | while IFS= read -r file; do with_named_rules "$file" $(($2 - 1)); done
        done
}

# Runs the function $1 for each file of the rules, after look_at_rules.
for_rules() {
    has_local_rules || return 0
    { with_named_rules "$RULES" 3; with_named_rules "$RULES_FOLDER/pg_ident.conf" 3; } |
        while IFS= read -r listed; do
            look_at_rules "$listed"
            "$1" "$listed" </dev/null
        done
}

# An unsynced file could come back damaged from a power cut, and would then look edited.
note_agreement() {
    cmp -s -- "$1" "$SERVED" || return 0
    set -- "$1" "$(served_version)"
    [ "$2" != "$(cat "$AGREED" 2>/dev/null)" ] || return 0
    sync -- "$1" "${1%/*}" && say "$2" >"$AGREED" && sync "$AGREED"
}

# Replaces the file $2 with the file $1. The owner could otherwise use a link to make root write.
copy_rules() (
    # shellcheck disable=SC2016 # for the inner shell
    quietly_as_owner sh -c 'to=$(realpath -m -- "$1") && umask 027 && mkdir -p -- "${to%/*}" &&
        cat -- "$0" >"$to.new" && sync "$to.new" && mv -fT -- "$to.new" "$to" &&
        sync "${to%/*}"' "$1" "$2"
)

# Prints the file whose text the copy of $1 lacks. A deleted file gets an empty copy.
list_unpublished() {
    if is_behind "$1"; then
        return 0
    elif [ -f "$1" ]; then
        cmp -s -- "$1" "$SERVED" || say "$1"
    elif [ -s "$SERVED" ]; then
        say /dev/null
    fi
}

publish() {
    set -- "$1" "$(list_unpublished "$1")"
    [ -z "$2" ] ||
        { copy_rules "$2" "$SERVED" && copy_rules /proc/sys/kernel/random/uuid "$SERVED.stamp"; }
    note_agreement "$1"
}

# Publishes an edit, unless the running server finds an error in it. A valid edit is also the
# version to fall back to, so that a later mistake does not undo it. Needs fallback.sh.
# A line that merely cannot match has an error too, but keeps its type.
publish_edited_rules() {
    [ -n "$(for_rules list_unpublished)" ] || return 0
    errors=$(quietly_as_owner timeout -k 1 2 "$PGBIN/psql" -XAtw -h "$PGSOCKETS" -p "$PGPORT" \
        -d postgres -c 'SELECT count(*) FROM pg_hba_file_rules WHERE type IS NULL' </dev/null)
    case $?:$errors in
        0:0)
            for_settings_files "$KEEP_GOOD" "$(with_targets "$RULES")"
            rm -f -- "$FORMER_RULES"
            ;;
        0:* | 124:* | 137:*) return 0 ;;
        *)
            look_at_rules "$RULES"
            cmp -s -- "$RULES" "$SERVED" || copy_rules "$SERVED" "$FORMER_RULES"
            ;;
    esac
    for_rules publish
}

# Runs the start $1. If the server rejects rules that could not be checked, tries the former ones.
start_with_valid_rules() {
    if ! ("$1"); then
        [ -z "${IS_FALLBACK:-}" ] && [ -s "$FORMER_RULES" ] &&
            tail -n 5 "$PGLOG" | grep -q pg_hba || exit 1
        copy_rules "$RULES" "$RULES_FOLDER/.pg_hba.conf.havre-replaced" &&
            copy_rules "$FORMER_RULES" "$RULES" || exit 1
        say "warning: $RULES prevented the start, so its previous version is back"
        ("$1") || exit 1
    fi
    rm -f -- "$FORMER_RULES"
}

adopt() {
    if [ "$(rules_at_start "$1")" = "$SERVED" ]; then
        replaced=${1%/*}/.${1##*/}.havre-replaced
        ! [ -f "$1" ] || copy_rules "$1" "$replaced" 2>/dev/null ||
            (quietly_as_owner mv -fT -- "$1" "$replaced")
        ! copy_rules "$SERVED" "$1" ||
            say "warning: $1 now has the rules with which the application has last served"
    fi
    ! is_behind "$1" ||
        say "warning: the other node's rules are in $SERVED, but $1 cannot be replaced"
    # If the start takes these rules back, that counts as this node's edit.
    note_agreement "$1"
}

# Prints the lines of the file $1 that concern remote clients, as a start would use them.
print_remote_rules() {
    (quietly_as_owner cat -- "$(rules_at_start "$1")" 2>/dev/null) | tr -d '\r' |
        awk '{ sub(/#.*/, "") } NF && $1 != "local" { $1 = $1; print }'
}

remote_rules_checksum() {
    for_rules print_remote_rules | sha256sum | cut -c 1-6
}
