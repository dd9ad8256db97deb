# shellcheck shell=sh
# The functions of this module that are specific to MariaDB and MySQL. services.sh sources this
# file.
# Variables, from <user><var> of userconfig.xml:
#   MYSQL_CONF  the option file, if the service runs the server with --defaults-file

# shellcheck source=/dev/null
. "${0%/*}/settings.sh"
# shellcheck source=/dev/null
. "${0%/*}/tables.sh"
# shellcheck source=/dev/null
. "${0%/*}/folders.sh"
# shellcheck source=/dev/null
. "${0%/*}/logins.sh"
# shellcheck source=/dev/null
. "${0%/*}/integrity.sh"
# shellcheck source=/dev/null
. "${0%/*}/carry.sh"
# shellcheck source=/dev/null
. "${0%/*}/tls.sh"
# shellcheck source=/dev/null
. "${0%/*}/edits.sh"

keep_installed mariadb mysql mysqld

# Red Hat installs the server outside PATH.
SERVER=$(first_program mariadbd mysqld /usr/libexec/mariadbd /usr/libexec/mysqld)
ADMIN=$(first_program mariadb-admin mysqladmin)
PERSISTED=mysqld-auto.cnf
STARTED_SOCKET=${SAFEUSERVAR:-/run}/socket-at-start
SERVER_GROUPS='mysqld|server|client-server|galera|mariadbd?'
TLS_FILES='ssl_cert ssl_key ssl_ca ssl_crl'
# shellcheck disable=SC2034 # for the files above
{
    PRODUCT_NAMES='mysql|mariadb|my[.]cnf' LIST_SETTINGS='^(!include(dir)?|plugin_load_add)$'
    LOCAL_SETTINGS='^(datadir|port|user|server_id|report_host|sync_binlog|(.*_)?log_bin)$'
    LOCAL_SETTINGS="$LOCAL_SETTINGS|^innodb_(flush_(log_at_trx_commit|method)|data_file_path)$"
    LOCAL_SETTINGS="$LOCAL_SETTINGS|_home_dir$|_undo_directory$|^aria_log_dir_path$|^wsrep_"
    LOCAL_SETTINGS="$LOCAL_SETTINGS|^innodb_(page_size|force_recovery)$|^lower_case_|^skip_grant"
    LOCAL_SETTINGS="$LOCAL_SETTINGS|filek(ey?)?$|secret|(password|passphrase|token|_pwd|_pin)$"
    HARMFUL_SETTINGS='(super_|innodb_|transaction_|tx_)?read_only|innodb_force_recovery'
    HARMFUL_SETTINGS="$HARMFUL_SETTINGS|offline_mode|skip_(networking|name_resolve|grant_tables)"
    HARMFUL_SETTINGS="$HARMFUL_SETTINGS|require_secure_transport|init_connect"
    HARMFUL_SETTINGS="^($HARMFUL_SETTINGS)=|^(default|enforce)_storage_engine=blackhole"
    CLOSES_TRIALS=yes
    # Places of data, durability, logs and replication, access, and the meaning of statements.
    KEPT_SETTINGS='include|data_?dir|wal_dir|rocksdb_|aria_|doublewrite|sync|flush|checksum|pid_f'
    KEPT_SETTINGS="$KEPT_SETTINGS|innodb_(direc|undo|log_|redo|data|file_per)|bin_?log|log_b|relay"
    KEPT_SETTINGS="$KEPT_SETTINGS|expire|gtid|replicat|_updates|master|rpl_|read_only|event_sch"
    KEPT_SETTINGS="$KEPT_SETTINGS|skip_|disable|ssl|tls|secure|bind|_port|socket|proxy|chroot|pam_"
    KEPT_SETTINGS="$KEPT_SETTINGS|gssapi|roles|local_infile|symbolic|init_connect|sql_mode"
    KEPT_SETTINGS="$KEPT_SETTINGS|character_set|collation|time_zone|auto_increment|isolation"
    # The names of these plugins count in the value of plugin_load too.
    GUARDS='crypt|key_management|keyring|auth|password|audit|firewall'
    KEPT_SETTINGS="^[^=]*($KEPT_SETTINGS|$GUARDS)|^[^=]*plugin_load.*($GUARDS)"
}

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
    OPTIONS=$(say "$OPTIONS" && persisted_options)
}

# Prints the values that MySQL's SET PERSIST has stored. They override the option files.
persisted_options() {
    [ "$PRODUCT" != MySQL ] || grep -osE '"[a-z_]+" *: *\{ *"Value" *: *"[^"]*"' "$DATA/$PERSISTED" |
        awk -F '"' '{ print $2 "=" $6 }'
}

# Gives each persisted value a line, and makes comments of the JSON around them.
as_lines() {
    case $1 in */"$PERSISTED") ;; *) cat && return ;; esac
    tr -d '\n' | sed -E 's/^/[mysqld]\n#/
        s/("([a-z0-9_.]+)" *: *\{ *"Value" *: *"([^"\]|\\.)*"[^}]*\} *\}) *,?/\n\2 = \1,\n#/g'
}

as_stored() {
    case $1 in */"$PERSISTED") ;; *) cat && return ;; esac
    sed -E '/^(\[mysqld]|# Replaced by Havre: )/d; s/^(#|\S+ = )//' |
        sed -zE 's/,\n\s*\}/}/g; s/\n//g'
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

# Prints where the binary log is, or off.
binary_log() {
    if has_binary_log; then setting log_bin on; else say off; fi
}

# Prints the option $1 as a vital setting. It counts as 1 unless it has one of the unsafe values $2.
unless_unsafe() {
    say "flush $1 $(setting "$1" | grep -ixE "$2" || say 1)"
}

# Without a binary log, sync_binlog counts as 1.
vital_settings() {
    case $PRODUCT in MariaDB) usual=0 ;; *) usual=1 ;; esac
    period=1
    ! has_binary_log || period=$(setting sync_binlog $usual)
    say "data datadir ${DATA%/}"
    for place in $FOLDER_OPTIONS; do
        say "fixed $place $(setting "$place" . | sed 's,\(.\)/*$,\1,')"
    done
    say "fixed innodb_data_file_path $(setting innodb_data_file_path ibdata1:12M:autoextend)"
    say "fixed log_bin $(binary_log)"
    unless_unsafe innodb_flush_method 'nosync|littlesync'
    unless_unsafe default_storage_engine 'myisam|memory|heap'
    printf '%s\n' "port port $(setting port 3306)" \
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

included_by() {
    sed -n 's/[[:space:]]*$//; s/^!include  *//p; s,^!includedir  *\(.*\),\1/*.cnf,p' "$1"
}

all_option_files() {
    {
        with_included "${MYSQL_CONF:-/etc/my.cnf}" 4
        [ -n "${MYSQL_CONF:-}" ] || with_included /etc/mysql/my.cnf 4
    } | while IFS= read -r file; do ! [ -e "$file" ] || say "$file"; done
}

edited_files() (
    PRODUCT_NAMES='' all_option_files
)

# `--help` checks the options, here without the data. It lacks the plugins that INSTALL PLUGIN has
# added, so an unknown option is no mistake if the server has started with it.
accepts_edits() {
    # shellcheck disable=SC2016 # for the inner shell
    said=$(as_application sh -c 'folder=$(mktemp -d) || exit
        trap "rm -rf -- $folder" EXIT
        timeout -k 1 "$@" --datadir="$folder" --help --verbose 2>&1 >/dev/null' sh \
        "$ANSWER_LIMIT_S" "$SERVER" ${MYSQL_CONF:+"--defaults-file=$MYSQL_CONF"}) && return
    unknown=$(say "$said" | sed -n "s/.*unknown [a-z]* '-*\([[:alnum:]_-]*\).*/\1/p" | tr - _)
    [ -n "$unknown" ] && ! say "$unknown" |
        grep -qvxF -e "$(sed -n 's/^started\t[^]]*]\(\w*\).*/\1/p' "$EDITS_NOTE" 2>&-)"
}

# Runs the command $1... with the rights of the server.
as_server() {
    setpriv --reuid="$(stat -c %u -- "$DATA/.")" --regid="$(stat -c %g -- "$DATA/.")" \
        --clear-groups "$@"
}

# Prints the folders in /etc that the option files include. The server must be able to list each.
option_folders() {
    all_option_files |
        xargs -rd '\n' sed -n 's,/*[[:space:]]*$,,; s,^!includedir  *\(/etc/.*\),\1,p'
}

restore_option_folders() {
    option_folders | while IFS= read -r folder; do
        [ -e "$folder" ] || ! as_owner_of "${folder%/*}/." mkdir -m 755 -- "$folder" ||
            say "warning: $folder was missing, so the server starts without its options"
    done
}

# Lets the server's group read the file or folder $1.
reveal() {
    set -- "$(realpath -- "$1")"
    ! as_server test -r "$1" || return 0
    as_owner_of "${1%/*}/." chgrp -- "$(stat -c %g -- "$DATA/.")" "$1" &&
        as_owner_of "${1%/*}/." chmod g+rX -- "$1" &&
        say "warning: the server could not read $1, so its group now may"
}

# The server silently skips an option file that it cannot read, and would then run with other
# settings than these scripts see. Files for clients alone may stay secret.
reveal_option_files() {
    as_server true 2>/dev/null || return 0
    all_option_files | while IFS= read -r file; do
        ! as_server test -r "$file" || continue
        grep -qiE "^[[:space:]]*(!include|.($SERVER_GROUPS)(-[0-9.]+)?])" "$file" || continue
        file=$(realpath -- "$file")
        # Other folders, such as root's home, hold more than settings.
        case $file in /etc/*/*) reveal "${file%/*}" ;; esac
        reveal "$file"
        as_server test -r "$file" ||
            ! grep -qE '^[[:space:]]*(datadir|port|bind.address|innodb|sync.binlog)' "$file" ||
            fail "the server cannot read $file: move it into the folder of the other option files"
    done || exit 1
    option_folders | while IFS= read -r folder; do reveal "$folder"; done
}

settings_files() {
    all_option_files
    ! [ -e "$ACCEPTED" ] || say "$(accepted datadir)/$PERSISTED"
}

change_setting() {
    case $1:$2 in
        innodb_flush_method:*) set -- "$1" fsync ;;
        default_storage_engine:*) set -- "$1" InnoDB ;;
        innodb_data_file_path:*)
            system_files | while IFS= read -r moved; do
                fetch_files innodb_data_home_dir "${moved%/*}" "$(accepted innodb_data_home_dir)" \
                    missing
            done || exit 1
            ;;
        log_bin:*)
            case $2 in off) line=skip_log_bin ;; on) line=log_bin ;; *) line="$1 = \"$2\"" ;; esac
            last=$(say "$OPTIONS" | grep -oE '^(skip_|disable_)?log_bin=' | tail -n 1)
            set_option "${last%=}" "$line"
            return
            ;;
    esac
    [ -z "$(files_of "$1")" ] || fetch_files "$1" "$(setting "$1" .)" "$2" missing
    set_option "$1" "$1 = \"$2\""
    persisted_options | grep -q "^$1=" || return 0
    # shellcheck disable=SC2016 # for the inner shell
    as_owner_of "$DATA/." sh -c 'umask 027; text=$(sed -E "$2" "$1") &&
        printf %s "$text" | sh -c "$0" "$1"' "$DURABLE_WRITE" "$DATA/$PERSISTED" \
        "s|(\"$1\" *: *\\{ *\"Value\" *: *\")[^\"]*|\\1$2|"
}

# Replaces the option $1 with the line $2.
set_option() (
    # shellcheck disable=SC2034 # for settings.sh
    SETTING_GROUPS="^.($SERVER_GROUPS)(-$VERSION)?]" FIRST_GROUP='[mysqld]
'
    IFS='
'
    # shellcheck disable=SC2046 # a list of files
    set_in_files "${1:-log_bin}" "$2" $(unset IFS; all_option_files)
)

# The last of these options says whether TLS is off. Broken option files name no options at all.
tls_settings() {
    look_at_server 2>/dev/null && say "$OPTIONS" | grep -q '^[a-z].*=' || return
    say "skip_ssl $(say "$OPTIONS" | grep -E '^(skip_|disable_)?ssl(_cert|_key|_ca)?=' | tail -n 1 |
        grep -ciE '^(skip|disable)_|^ssl=(0|off|false)$')"
    for name in $TLS_FILES; do say "$name $(setting "$name")"; done
}

serves_tls() {
    [ "$(tls_value "$1" skip_ssl)" = 0 ] && [ -n "$(tls_value "$1" ssl_cert)" ]
}

# The server would take a folder directly in the data directory for a database.
# shellcheck disable=SC2034 # for carry.sh
carry() {
    CARRY_DATA=$(accepted datadir)
    CARRY_HOME=$CARRY_DATA/mysql
    with_servers_copies "$@"
}

# Prints the set for carry.sh, if the administrator's init_file is not replicated.
init_sets() {
    set -- "$(options 2>/dev/null | sed -n 's/^init_file=//p' | grep -vF "/$INIT_FILE" | tail -n 1)"
    case $1 in /*) is_replicated "$1" || say "shared$TAB$1" ;; esac
}

adopt_client_files() {
    adopt_edits
    init_sets | adopt_sets
    look_at_server 2>/dev/null
    borrow_tls change_setting
}

publish_client_files() {
    publish_edits "$(start_stamp)" "$@"
    open_copies
    init_sets | for_sets publish_set
}

before_attempts() {
    [ -e "$ACCEPTED" ] || return 0
    carry adopt_client_files
    # shellcheck disable=SC2034 # for edits.sh
    REPLICATED_SETTINGS=$(accepted datadir)/$PERSISTED
}

served_settings() {
    ! [ -e "$ACCEPTED" ] || carry offer_served_settings
}

after_start() {
    ! [ -e "$ACCEPTED" ] || carry publish_client_files started
}

after_stop() {
    forget_flushed_after_orderly_stop
}

while_running() {
    send_record
    [ -e "$ACCEPTED" ] || return 0
    carry publish_client_files
    [ "${ACCEPT_LOSS:-no}" = yes ] || keep_durability
    link=$(outside_tables "$(accepted datadir)" | head -n 1)
    [ -z "$link" ] || fail "the table behind $link is not replicated: a restart copies it back"
}

needs_second_start() {
    [ -e "$ACCEPTED" ] && look_at_server || return
    refill_recovered_links
    [ -n "$(outside_tables "${DATA%/}")" ] ||
        [ "$(in_effect log_bin "$(binary_log)")" != "$(binary_log)" ] || lacks_login
}

# Checks the data again, because the other node may have been upgraded since confcheck ran.
# InnoDB writes before the server binds. systemd may hold the port for the server, and an edited
# bind_address may avoid the other program, or give way to the accepted one.
insist_on_free_port() {
    [ -e "$ACCEPTED" ] && look_at_server 2>/dev/null || return 0
    ! accepted skip_networking | grep -qixE 'on|1|true' || return 0
    ! with_systemd || [ -z "$(for unit in $(in_order); do triggers "$unit"; done)" ] || return 0
    port=$(accepted port)
    is_port_taken "$port" "$(accepted bind_address)" &&
        is_port_taken "$port" "$(setting bind_address '*')" || return 0
    fail_for_port "$port"
}

before_start() {
    restore_option_folders
    look_at_server
    restore_settings
    reveal_option_files
    reclaim_links "${DATA%/}"
    insist_on_replicated "$DATA"
    # Some packages fill an empty data directory at the start.
    [ -z "${IS_FALLBACK:-}" ] || holds_data datadir "$DATA" || fail "the data have left $DATA"
    for entry in "$DATA"/*; do
        # Sockets and text logs may lie elsewhere.
        case $entry in */ibdata* | */ib_logfile*) ;; *) [ -d "$entry" ] || continue ;; esac
        reclaim_links "$entry"
    done
    keep_log_for_recovery
    follow_folders
    reclaim_tables
    note_places
    objection=$(objection_to_data)
    [ -z "$objection" ] || fail "$objection"
    provide_login
    setting socket >"$STARTED_SOCKET"
    remove_stale_lock
}

close_server() {
    close_ports "$(setting bind_address '*')" "$(setting port 3306)" "$(setting extra_port)" \
        "$([ "$PRODUCT" != MySQL ] || setting mysqlx_port 33060)"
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

# An edit may wait for a restart, so the socket of the last start counts while it exists.
running_socket() {
    set -- "$(cat "$STARTED_SOCKET" 2>/dev/null || setting socket)" "$(setting socket)"
    if [ -S "$1" ] || ! [ -S "$2" ]; then say "$1"; else say "$2"; fi
}

# `ping` also succeeds if the server refuses the login, or has too many connections. The client's
# option files are ignored, because they may name another server.
application_answers() {
    socket=$(running_socket)
    in_time "$ADMIN" --no-defaults ${socket:+"--socket=$socket"} ping
}
