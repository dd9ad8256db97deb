# shellcheck shell=sh
# The Firebird-specific functions of this module. services.sh sources this file.
# Variables, from <user><var> of userconfig.xml:
#   FIREBIRD_ETC  the directory of firebird.conf; by default the Debian, Red Hat or upstream path

# shellcheck source=/dev/null
. "${0%/*}/settings.sh"

keep_installed firebird3.0 firebird4.0 firebird

ISQL=$(first_program isql-fb /opt/firebird/bin/isql)
if [ -z "${FIREBIRD_ETC:-}" ]; then
    for place in /opt/firebird /etc/firebird /etc/firebird/*; do
        ! [ -e "$place/firebird.conf" ] || FIREBIRD_ETC=$place
    done
fi

# Prints the lines of the file $1 without comments, quotes and spare blanks. Each included file
# follows, up to $2 levels deep. A line "@PATH" precedes each file.
lines_of() {
    [ -e "$1" ] && [ "$2" -gt 0 ] || return 0
    printf '@%s\n' "$1"
    sed 's/#.*//; s/^[[:space:]]*//; s/[[:space:]]*$//; s/"//g; s/[[:space:]]*=[[:space:]]*/=/
        /^$/d; s/[[:space:]]*{$/\n{/' "$1" | while read -r line || [ -n "$line" ]; do
        case $line in
            [Ii]nclude[[:space:]]*) pattern=${line#"${line%%[[:space:]][![:space:]]*}"?} ;;
            *) printf '%s\n' "$line" && continue ;;
        esac
        # shellcheck disable=SC2016 # Firebird's macros
        case $pattern in
            /*) ;;
            '$(root)'* | '$(dir_conf)'*) pattern=$FIREBIRD_ETC/${pattern#*)} ;;
            *) pattern=${1%/*}/${pattern#'$(this)'} ;;
        esac
        (IFS=; for file in $pattern; do unset IFS; lines_of "$file" $(($2 - 1)); done)
    done
}

# Prints the settings of the file $1 in FIREBIRD_ETC as NAME=VALUE lines.
settings_of() {
    lines_of "$FIREBIRD_ETC/$1" 8 | grep '^[^@].*='
}

# Prints the value of the setting $1, or else $2.
setting() {
    value=$(settings_of firebird.conf | sed -n "s/^$1=//Ip" | tail -n 1)
    printf '%s\n' "${value:-${2:-}}"
}

look_at_server() {
    [ -n "${FIREBIRD_ETC:-}" ]
}

# The places of the data are the aliases in databases.conf. The block of settings that may follow
# an alias is noted as "ALIAS{}", with | between its lines.
vital_settings() {
    lines_of "$FIREBIRD_ETC/databases.conf" 8 | awk -F = '
        $0 == "{" { block = "{"; next }
        $0 == "}" { if (alias != "") print "note " alias "{} " block "|}"; block = ""; next }
        /^@/ || NF < 2 { next }
        block != "" { block = block "|" $0; next }
        { alias = "" }
        /^[^= ]*=\// { alias = $1; sub(/=/, " "); print "data " $0 }'
    printf '%s\n' "port RemoteServicePort $(setting RemoteServicePort 3050)" \
        "access RemoteBindAddress $(setting RemoteBindAddress)"
    setting SecurityDatabase | sed -n 's/^./secret SecurityDatabase &/p'
}

holds_data() {
    [ -e "$2" ] && is_replicated "$2"
}

shuts_clients_out() {
    ! covers_virtual_ip "$(setting RemoteBindAddress '*')"
}

change_setting() (
    case $1 in Remote* | SecurityDatabase) top=firebird.conf ;; *) top=databases.conf ;; esac
    line=${2:+$1 = $2}
    block=$(accepted "$1{}" | tr '|' '\n')
    settings_of $top | cut -d = -f 1 | grep -qixF -- "$1" || line=$line${block:+
$block}
    files=$(lines_of "$FIREBIRD_ETC/$top" 8 | sed -n 's/^@//p')
    export KEEPS_BRACES=yes
    IFS='
'
    # shellcheck disable=SC2086 # a list of files
    set_in_files "$1" "$line" ${files:-"$FIREBIRD_ETC/$top"}
)

# Prints when the database $1 was created, and its next transaction, in a form that sorts. The
# header page has them at the offsets 44 and 36 (Firebird's ods.h).
progress_of() {
    od -An -tu4 -j 36 -N 16 -- "$1" 2>/dev/null | awk '{ printf "%s.%s.%s", $3, $4, $1 }'
}

# Prints a line of the record for each alias, and a line "error TEXT" if a restart must restore it.
alias_places() {
    all=$(vital_settings)
    accepted_settings | while read -r kind alias path; do
        [ "$kind" = data ] || continue
        now=$(say "$all" | value_of "$alias")
        say "data $alias $path"
        if link=$(outward_link "$path"); then
            say "error $link is a link to data that are not replicated"
        elif [ "$now" = "$path" ]; then
            :
        elif [ -z "$now" ]; then
            ! holds_data "$alias" "$path" || say "error the alias $alias has been removed"
        elif ! is_replicated "$path"; then
            say "data $alias $now"
        elif [ -e "$path" ] && ! [ -e "$now" ]; then
            say "error $alias names $now, which does not exist"
        elif is_older "$(progress_of "$now")" "$(progress_of "$path")"; then
            say "error $alias names $now, which is older than $path: recent writes stay there"
        elif is_replicated "$now"; then
            say "data $alias $now"
        else
            say "note outside:$alias $now"
            say "error $alias names $now, which is not replicated"
        fi
    done
}

# Prints a line of the record for each alias that was added or removed since `module config`.
added_aliases() {
    place_record | sed -n 's/^\(note added:[^ ]*\).*/\1/p'
    vital_settings | while read -r kind alias path; do
        [ "$kind" != data ] || [ -n "$(value_of "$alias" <"$ACCEPTED")" ] ||
            ! is_replicated "$path" || say "note added:$alias $path"
    done
}

restore_added_aliases() {
    place_record | sed -n 's/^note added://p' | while read -r alias path; do
        [ -z "$(value_of "$alias" <"$ACCEPTED")" ] || continue
        holds_data "$alias" "$path" || continue
        [ "$(vital_settings | value_of "$alias")" != "$path" ] || continue
        change_setting "$alias" "$path"
        say "warning: this node lacked the alias $alias = $path, and now has it"
    done
}

# A running Firebird follows a changed alias at once, so the gate cannot prevent that.
while_running() {
    look_at_server && [ -e "$ACCEPTED" ] || return 0
    places=$(alias_places)
    wrong=$(say "$places" | sed -n 's/^error //p' | head -n 1)
    # An update that has reset the file has not removed the added aliases on purpose.
    { say "$places" | grep -v '^error '; [ -n "$wrong" ] || added_aliases; } | note_use
    # Until the restart, the server would acknowledge writes on the wrong file.
    if [ "${0##*/}" = check_services ] && say "$places" | grep -q '^error [^ ]* names '; then
        ! with_systemd || asked --no-block stop "$(in_order | head -n 1)" 2>/dev/null
    fi
    [ -z "$wrong" ] || fail "$wrong"
}

before_start() {
    look_at_server && [ -e "$ACCEPTED" ] || return 0
    import_outside_data
    accepted_settings | while read -r kind _ path; do
        [ "$kind" != data ] || reclaim_links "$path"
    done || exit 1
    restore_settings
    restore_added_aliases
    while_running
}

# Logs in with an account that does not exist. To reject the login, the server must read its
# security database. Firebird delays failed logins that are less than 8 s apart, so the checker's
# interval is longer than that.
application_answers() {
    host=$(setting RemoteBindAddress localhost)
    case $host in *:*) host="[$host]" ;; esac
    port=$(in_effect RemoteServicePort "$(setting RemoteServicePort 3050)")
    said=$(in_time "$ISQL" -q -user havre_checker -password none "$host/$port:havre_checker" \
        </dev/null 2>&1)
    case $?:$said in
        124:*) return 1 ;;
        126:* | 127:*) say "$said" && return 127 ;;
        *'Unable to complete network request'*) echo "no connection to $host" && return 1 ;;
    esac
}
