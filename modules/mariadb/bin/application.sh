# shellcheck shell=sh
# The functions of this module that are specific to MariaDB and MySQL. services.sh sources this
# file.
# Variables, from <user><var> of userconfig.xml:
#   MYSQL_CONF  the option file, if the service runs the server with --defaults-file

# shellcheck source=/dev/null
. "${0%/*}/settings.sh"
# shellcheck source=/dev/null
. "${0%/*}/tables.sh"

keep_installed mariadb mysql mysqld

# Red Hat installs the server outside PATH.
SERVER=$(first_program mariadbd mysqld /usr/libexec/mariadbd /usr/libexec/mysqld)
ADMIN=$(first_program mariadb-admin mysqladmin)

# Prints the server's configured options as NAME=VALUE. `--help` would also print the defaults, but
# is not used because it writes to the data directory.
options() {
    "$SERVER" ${MYSQL_CONF:+"--defaults-file=$MYSQL_CONF"} --print-defaults |
        sed '1d; s/^--//; s/ *$//; s/ --/\n/g' |
        sed ':name; s/^\([^=]*\)-/\1_/; t name; s/^loose_//; /=/!s/$/=on/'
}

# Prints the value of the option $1, or else $2.
setting() {
    value=$(printf '%s\n' "${OPTIONS:-$(options)}" | sed -n "s/^$1=//p" | tail -n 1)
    printf '%s\n' "${value:-${2:-}}"
}

# Sets PRODUCT, VERSION, OPTIONS and DATA.
look_at_server() {
    banner=$("$SERVER" --no-defaults --version)
    case $banner in *MariaDB*) PRODUCT=MariaDB ;; *) PRODUCT=MySQL ;; esac
    VERSION=$(printf '%s\n' "${banner#* Ver }" | version_in 2)
    OPTIONS=$(options)
    DATA=$(setting datadir /var/lib/mysql)
}

# Prints an error if the data directory belongs to the other product or to a newer version.
objection_to_data() {
    maker=$PRODUCT
    ! [ -e "$DATA/aria_log_control" ] || maker=MariaDB
    ! [ -e "$DATA/mysql.ibd" ] || maker=MySQL
    written_by=$(grep -ahosE '[0-9]+\.[0-9]+\.[0-9]+' "$DATA"/*_upgrade_info \
        "$DATA/mysql_upgrade_history" | sort -rV | version_in 2)
    if [ "$maker" != "$PRODUCT" ] || is_older "$VERSION" "${written_by:-0}"; then
        maker=$maker${written_by:+ $written_by}
        printf '%s\n' "$DATA is of $maker, this node has $PRODUCT $VERSION: install $maker here"
    fi
}

# Succeeds if the binary log is on. The last option wins. Since version 8, MySQL enables the binary
# log by default.
has_binary_log() {
    case $(printf '%s\n' "$OPTIONS" | grep -E '^(skip_|disable_)?log_bin=' | tail -n 1) in
        log_bin=*) ;;
        '') [ "$PRODUCT" = MySQL ] && ! is_older "$VERSION" 8 ;;
        *) return 1 ;;
    esac
}

# Without a binary log, sync_binlog counts as 1, so that it is set once the log is switched on.
vital_settings() {
    case $PRODUCT in MariaDB) usual=0 ;; *) usual=1 ;; esac
    period=1
    ! has_binary_log || period=$(setting sync_binlog $usual)
    printf '%s\n' "data datadir ${DATA%/}" "port port $(setting port 3306)" \
        "flush innodb_flush_log_at_trx_commit $(setting innodb_flush_log_at_trx_commit 1)" \
        "flush sync_binlog $period" \
        "access skip_networking $(setting skip_networking 0)" \
        "access bind_address $(setting bind_address '*')"
}

holds_data() {
    [ -d "$2/mysql" ] && is_replicated "$2"
}

shuts_clients_out() {
    setting skip_networking 0 | grep -qixE 'on|1|true' ||
        ! covers_virtual_ip "$(setting bind_address '*')"
}

# Prints the option file $1 and the files that it includes, up to $2 levels deep.
option_files() {
    [ -e "$1" ] && [ "$2" -gt 0 ] || return 0
    printf '%s\n' "$1"
    sed -n 's/[[:space:]]*$//; s/^!include  *//p; s,^!includedir  *\(.*\),\1/*.cnf,p' "$1" |
        while read -r pattern; do
            (IFS=; for file in $pattern; do unset IFS; option_files "$file" $(($2 - 1)); done)
        done
}

change_setting() (
    groups='mysqld|server|client-server|galera|mariadbd?'
    # shellcheck disable=SC2034 # for settings.sh
    SETTING_GROUPS="^.($groups)(-$VERSION)?]" FIRST_GROUP='[mysqld]
'
    files=$(option_files "${MYSQL_CONF:-/etc/my.cnf}" 4
        [ -n "${MYSQL_CONF:-}" ] || option_files /etc/mysql/my.cnf 4)
    IFS='
'
    # shellcheck disable=SC2086 # a list of files
    set_in_files "$1" "$1 = \"$2\"" $files
)

while_running() {
    send_record
    [ -e "$ACCEPTED" ] || return 0
    link=$(outside_tables "$(accepted datadir)" | head -n 1)
    [ -z "$link" ] || fail "the table behind $link is not replicated: a restart copies it back"
}

# Checks the data again, because the other node may have been upgraded since confcheck ran.
before_start() {
    look_at_server
    restore_settings
    reclaim_links "${DATA%/}"
    insist_on_replicated "$DATA"
    for entry in "$DATA"/*; do
        # Sockets and text logs may lie elsewhere.
        case $entry in */ibdata* | */ib_logfile*) ;; *) [ -d "$entry" ] || continue ;; esac
        reclaim_links "$entry"
    done
    reclaim_tables
    note_places
    objection=$(objection_to_data)
    [ -z "$objection" ] || fail "$objection"
    remove_stale_lock
}

# MySQL does not start if the lock file of its socket is empty, as it is after a crash at the wrong
# moment, or names any process of its user. The RPM packages put that file into the data directory,
# so the other node would fail too. Status 1 of `ping` means that no server has the socket.
# Source: mysql-server, sql/conn_handler/socket_connection.cc, Unix_socket::create_lockfile.
remove_stale_lock() {
    socket=$(setting socket)
    [ -n "$socket" ] && [ -e "$socket.lock" ] || return 0
    application_answers >/dev/null 2>&1
    [ $? != 1 ] || rm -f -- "$socket.lock"
}

# `ping` also succeeds if the server refuses the login, or has too many connections. The client's
# option files are ignored, because they may name another server.
application_answers() {
    socket=$(setting socket)
    in_time "$ADMIN" --no-defaults ${socket:+"--socket=$socket"} ping
}
