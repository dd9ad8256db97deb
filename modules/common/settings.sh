# shellcheck shell=sh
# Keeps an application's vital settings as they were at the last `module config`. They are not
# replicated, so a package update or an edit on one node would show only after a failover. The
# checker runs on that node, and would notice neither other data nor clients that are shut out.
#
# An application.sh sources this file, calls restore_settings in before_start, and defines:
#   look_at_server         reads the settings
#   vital_settings         prints them as lines "KIND NAME VALUE"
#   change_setting N V     gives the setting N the value V
#   holds_data N V         succeeds if replicated data exist where the accepted value V points
#   shuts_clients_out      succeeds if clients cannot connect through the virtual IP
#
# The KIND of a changed setting says when it is restored, so that deliberate changes stay:
#   data    if the data are still at the accepted place
#   port    always
#   fixed   always, because a recovery on the other node needs the same value
#   flush   if it was 1 or 3, which sync each commit, and is neither now
#   secret  if it is empty now
#   access  if it admitted clients, and they are shut out now
#   note    never

ACCEPTED=${SAFEUSERVAR:-/run}/accepted-settings

# shellcheck source=/dev/null
. "${0%/*}/links.sh"
# shellcheck source=/dev/null
. "${0%/*}/places.sh"
# shellcheck source=/dev/null
. "${0%/*}/gate.sh"
# shellcheck source=/dev/null
. "${0%/*}/fallback.sh"

note_settings() (
    umask 077
    skipped=none former=/dev/null
    ! shuts_clients_out || skipped=access
    ! [ -e "$ACCEPTED" ] || former=$ACCEPTED
    vital_settings | sed "/^$skipped /d" | with_moves "$former" | write_durably "$ACCEPTED"
)

# Prints the value of the setting $1 from input in the form of vital_settings.
value_of() {
    NAME=$1 awk '$2 == ENVIRON["NAME"] { sub(/^[^ ]+ [^ ]+ ?/, ""); print }'
}

accepted() {
    accepted_settings | value_of "$1"
}

# Prints the accepted value of the setting $1, or else $2. A running server still has that value,
# whatever was edited since its start.
in_effect() {
    value=$(! [ -e "$ACCEPTED" ] || value_of "$1" <"$ACCEPTED")
    printf '%s\n' "${value:-$2}"
}

while_running() {
    send_record
}

before_handover() {
    import_outside_data
    note_stop
}

# Fails if the server would not open the data that it has used last.
insist_on_same_data() {
    [ -e "$ACCEPTED" ] && look_at_server || return 0
    all=$(vital_settings)
    while read -r kind vital wanted <&3; do
        [ "$kind" != data ] || ! must_be_restored ||
            fail "$vital has changed to \"$present\", but the current data are in $wanted. To move" \
                "them: stop the module, change both nodes, and run: havre module config -m" \
                "${SAFEMODULE:-MODULE}"
    done 3<<END
$(accepted_settings)
END
}

# Compares the setting in kind, vital and wanted with the settings in all. Sets present.
must_be_restored() {
    present=$(printf '%s\n' "$all" | value_of "$vital")
    [ "$present" != "$wanted" ] || return 1
    case $kind in
        data) holds_data "$vital" "$wanted" ;;
        flush) case $wanted:$present in *:[13]) false ;; [13]:*) ;; *) false ;; esac ;;
        secret) [ -z "$present" ] ;;
        access) shuts_clients_out ;;
        note) false ;;
    esac
}

restore_settings() {
    [ -e "$ACCEPTED" ] || return 0
    restore_record
    drop_empty_moves
    all=$(vital_settings)
    while read -r kind vital wanted <&3; do
        must_be_restored || continue
        change_setting "$vital" "$wanted"
        look_at_server
        all=$(vital_settings)
        [ "$(printf '%s\n' "$all" | value_of "$vital")" = "$wanted" ] ||
            fail "$vital has changed on this node, and cannot be restored: correct it, or accept" \
                "it with: havre module config -m ${SAFEMODULE:-MODULE}"
        how="follow it with"
        [ "$kind" != data ] || how="make it while the module is stopped, and run"
        say "warning: $vital had changed to \"$present\" on this node, and was restored." \
            "To keep such a change, $how: havre module config -m ${SAFEMODULE:-MODULE}"
    done 3<<END
$(accepted_settings)
END
}

# Fails the start if the data at $1 are not replicated.
insist_on_replicated() {
    [ -z "$(replicated_directories 2>/dev/null)" ] || is_replicated "$1" ||
        fail "this node's settings put the data into $1, which is not replicated: correct them"
}

# Succeeds if a server that listens on the addresses in the list $1 can be reached at a virtual IP.
# A host name may stand for any address.
covers_virtual_ip() {
    virtual=$(configured virtual_addr addr 2>/dev/null)
    printf '%s\n' "$1" | tr ', ' '\n' | sed 's/^-//' | VIRTUAL=$virtual awk '
        BEGIN { for (i = split(ENVIRON["VIRTUAL"], list); i > 0; i--) known[list[i]] }
        !/./ || /^(127\.|::1$|localhost$)/ { next }
        /^(0\.0\.0\.0|::)$/ || !/^([0-9.]+|.*:[0-9a-fA-F]*)$/ || $0 in known { found = 1 }
        ENVIRON["VIRTUAL"] !~ /^([0-9.]+|.*:.*)$/ { found = 1 }
        END { exit !found }'
}

# Replaces the setting $1 with the line $2 in the files $3..., and keeps the old lines as comments.
# If no file has the setting, the line goes first into the first file, so that later edits win. In
# files with [groups], only the groups that match SETTING_GROUPS count, and FIRST_GROUP is used.
set_in_files() {
    edited_name=$1 is_set=no
    # The line may contain a password, so it must not appear on a command line.
    export LINE="$2"
    shift 2
    for file in "$@"; do
        ! edit_file "$file" replace || is_set=yes
    done
    [ "$is_set" = yes ] || edit_file "$1" prepend
    unset LINE
}

# Replaces the file $1 with the output of the awk program $2, unless that fails.
rewrite_file() {
    # shellcheck disable=SC2016 # for the inner shell
    as_owner_of "$1" sh -c '
        file=$(realpath -- "$1") && text=$(awk "$2" "$file") || exit
        if cp -a -- "$file" "$file.havre" 2>/dev/null; then
            printf "%s\n" "$text" >"$file.havre" && sync "$file.havre" &&
                mv -- "$file.havre" "$file"
        else
            # The directory belongs to another user. The new text is longer than the old one.
            printf "%s\n" "$text" 1<>"$file" && sync "$file"
        fi' sh "$1" "$2"
}

# Fails if the file $1 stays as it is.
edit_file() (
    export NAME="$edited_name" HOW="$2" WANTED="${SETTING_GROUPS:-}" FIRST="${FIRST_GROUP:-}"
    # shellcheck disable=SC2016 # for awk
    rewrite_file "$1" '
        function plain(name) {
            name = tolower(name); gsub(/-/, "_", name); sub(/^loose_/, "", name)
            return name
        }
        function put() { if (ENVIRON["LINE"] != "") print ENVIRON["LINE"]; changed = 1 }
        BEGIN { if (ENVIRON["HOW"] == "prepend") { printf "%s", ENVIRON["FIRST"]; put() } }
        /^[ \t]*\[/ { is_foreign = tolower($1) !~ ENVIRON["WANTED"] }
        { name = $1; sub(/=.*/, "", name) }
        is_foreign || plain(name) != plain(ENVIRON["NAME"]) { print; next }
        { print "# Replaced by Havre: " $0; put() }
        /^[^#]*[{][ \t]*(#.*)?$/ && ENVIRON["KEEPS_BRACES"] { print "{" }
        END { exit !changed }'
)
