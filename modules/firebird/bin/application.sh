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

# Prints the settings of the file $1 in FIREBIRD_ETC as NAME=VALUE lines.
settings_of() {
    sed 's/#.*//; s/^[[:space:]]*//; s/[[:space:]]*$//; s/"//g' "$FIREBIRD_ETC/$1" |
        sed -n 's/[[:space:]]*=[[:space:]]*/=/p'
}

# Prints the value of the setting $1, or else $2.
setting() {
    value=$(settings_of firebird.conf | sed -n "s/^$1=//Ip" | tail -n 1)
    printf '%s\n' "${value:-${2:-}}"
}

look_at_server() {
    [ -n "${FIREBIRD_ETC:-}" ]
}

# The places of the data are the aliases in databases.conf.
vital_settings() {
    settings_of databases.conf | sed -n 's,^\([^= ]*\)=/,data \1 /,p' | grep -v ' SecurityDatabase '
    printf '%s\n' "port RemoteServicePort $(setting RemoteServicePort 3050)" \
        "access RemoteBindAddress $(setting RemoteBindAddress)"
}

holds_data() {
    [ -e "$2" ] && is_replicated "$2" &&
        ! has_replaced "$(vital_settings | value_of "$1")" "$2" 2>/dev/null
}

# Firebird follows a changed alias at once. The database $1 that the alias names now has replaced $2
# only if it was written last, after that change, and through no other alias.
has_replaced() {
    is_replicated "$1" && ! accepted_settings | cut -d ' ' -f 3- | grep -qxF -- "$1" &&
        [ -n "$(find -H "$1" -newer "$2" -newer "$FIREBIRD_ETC/databases.conf")" ]
}

shuts_clients_out() {
    ! covers_virtual_ip "$(setting RemoteBindAddress '*')"
}

change_setting() {
    case $1 in
        Remote*) set_in_files "$1" "${2:+$1 = $2}" "$FIREBIRD_ETC/firebird.conf" ;;
        *) set_in_files "$1" "$1 = $2" "$FIREBIRD_ETC/databases.conf" ;;
    esac
}

# Fails if a database is no longer replicated, and otherwise notes where the databases are. An alias
# that was added since the last `module config` does not hold the other databases back.
follow_aliases() {
    [ -e "$ACCEPTED" ] || return 0
    accepted_settings | while read -r kind alias path; do
        now=$(vital_settings | value_of "$alias")
        [ "$kind" != data ] || [ "${now:-$path}" = "$path" ] || insist_on_replicated "$now"
    done || exit 1
    note_places
}

before_start() {
    look_at_server || return 0
    restore_settings
    follow_aliases
}

# Logs in with an account that does not exist. To reject the login, the server must read its
# security database. Firebird delays failed logins that are less than 8 s apart, so the checker's
# interval is longer than that.
application_answers() {
    follow_aliases
    host=$(setting RemoteBindAddress localhost)
    case $host in *:*) host="[$host]" ;; esac
    said=$(in_time "$ISQL" -q -user havre_checker -password none \
        "$host/$(setting RemoteServicePort 3050):havre_checker" </dev/null 2>&1)
    case $?:$said in
        124:*) return 1 ;;
        *'Unable to complete network request'*) echo "no connection to $host" && return 1 ;;
    esac
}
