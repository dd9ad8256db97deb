# shellcheck shell=sh
# Finds or makes an account with which the checker can undo a SET GLOBAL, because root may have a
# password. application.sh sources this file, and sets socket.

CLIENT=$(first_program mariadb mysql)
DEBIAN_CNF=/etc/mysql/debian.cnf
# This file names the account with which the checker has last logged in.
LOGIN=${SAFEUSERVAR:-/run}/checker-login
OWN_LOGIN=$LOGIN.cnf
# These files are in the data directory. The first one exists once no account has admitted Havre.
LOCKED_OUT=.havre-locked-out
INIT_FILE=.havre-init.sql
# This file has the errors of the last statement that no account could run.
REFUSALS=${SAFEUSERVAR:-/run}/checker-refusals
# A wrong password, a missing right, an expired password, and a locked or blocked account.
# Source: the error message references of MariaDB and MySQL.
LOGIN_ERRORS='^ERROR (1045|1130|1184|1226|1227|1524|1698|1820|1862|3118|3955|4150|4151) '

# Call it after a failed statement. If the server has refused it for want of an account, and not
# because it is overloaded or gone, asks the next start on either node for one, and returns 2.
ask_for_account() {
    grep -qsE "$LOGIN_ERRORS" "$REFUSALS" &&
        ! grep -qE '^(timeout|ERROR (1040|20..) )' "$REFUSALS" || return 1
    set -- "$(accepted datadir)"
    [ -e "$1/$LOCKED_OUT" ] ||
        as_owner_of "$1/." sh -c "$DURABLE_WRITE" "$1/$LOCKED_OUT" </dev/null || return 3
    return 2
}

# Succeeds if a server that has just started admits no account, so that the second start is over
# before clients rely on the server.
lacks_login() {
    [ "${ACCEPT_LOSS:-no}" != yes ] || return
    socket=$(running_socket)
    ask 'set global sync_binlog = @@sync_binlog' || ask_for_account
    [ $? = 2 ] && may_restart
}

require_checked_durability() {
    ! is_checker_blind ||
        refuse "the checker cannot log in to undo a SET GLOBAL that loses commits: keep the" \
            "account havre@localhost, or put a login into ~root/.my.cnf (or set ACCEPT_LOSS=yes)"
}

# Lets the server's init_file keep the account havre@localhost, which can read no table. Each start
# gives it a new password, and appends the present statements of the administrator's own init_file.
provide_login() {
    init=${DATA%/}/$INIT_FILE
    reset_failures
    case $(setting init_file) in
        */"$INIT_FILE") ;;
        *) [ -e "$DATA/$LOCKED_OUT" ] && [ -z "${IS_FALLBACK:-}" ] || return 0 ;;
    esac
    own_init=$(say "$OPTIONS" | sed -n 's/^init_file=//p' | grep -vF "/$INIT_FILE" | tail -n 1)
    statements=
    [ -z "$own_init" ] || statements=$(read_as_server "$own_init") ||
        say "warning: the server cannot read its init_file $own_init, so it starts without it"
    # The prefix satisfies strict rules for passwords.
    password=QZKWMB-xvnrtj-$(cat /proc/sys/kernel/random/uuid /proc/sys/kernel/random/uuid |
        tr -d '\n')
    { account_statements && say "$statements"; } |
        as_owner_of "$DATA/." sh -c "umask 077; $DURABLE_WRITE" "$init" || return 0
    (umask 077 && printf '[client]\nuser=havre\npassword=%s\n' "$password" |
        write_durably "$OWN_LOGIN")
    [ "$(setting init_file)" = "$init" ] || name_init_file
}

# A relative path begins in the data directory.
read_as_server() (
    cd -- "$DATA" && setpriv --reuid="$(stat -c %u .)" --regid="$(stat -c %g .)" --init-groups \
        timeout 5 cat -- "$1"
)

# The account is made anew, because it may have been locked or limited.
account_statements() {
    rights='SYSTEM_VARIABLES_ADMIN, CONNECTION_ADMIN' since=8
    [ "$PRODUCT" = MySQL ] || rights='SUPER, BINLOG ADMIN, CONNECTION ADMIN' since=10.5
    ! is_older "$VERSION" $since || rights=SUPER
    set -- 'DROP USER IF EXISTS havre@localhost' \
        "CREATE USER havre@localhost IDENTIFIED BY '$password'" \
        "GRANT $rights ON *.* TO havre@localhost"
    # The server skips the rest of the file after an error. Only MariaDB can catch one there.
    [ "$PRODUCT" = MySQL ] ||
        set -- "BEGIN NOT ATOMIC DECLARE EXIT HANDLER FOR SQLEXCEPTION DO 0; $1; $2; $3; END"
    printf '%s;\n' 'SET @havre_log_bin = @@sql_log_bin' 'SET sql_log_bin = 0' "$@" \
        'SET sql_log_bin = @havre_log_bin'
}

# The last option wins. The administrator's line stays before Havre's, so that it can be edited.
name_init_file() (
    export INIT_FILE LINE="init_file = \"$init\""
    [ -n "$own_init" ] || { set_option init_file "$LINE"; exit; }
    all_option_files | while IFS= read -r file; do
        # shellcheck disable=SC2016 # for awk
        rewrite_file "$file" '{ print }
            /^[ \t]*(loose[-_])?init[-_]file[ \t]*=/ && !index($0, ENVIRON["INIT_FILE"]) {
                print "# Added by Havre. This file also runs the statements of the one above."
                print ENVIRON["LINE"]; changed = 1
            }
            END { exit !changed }' </dev/null
    done
    exit 0
)

# Undoes a SET GLOBAL that gives up durability.
keep_durability() {
    socket=$(running_socket)
    count_failures reset_variables 12 ||
        fail "the checker cannot log in to keep the commits durable: a restart makes the" \
            "account havre@localhost"
}

reset_variables() {
    unsafe=$(ask "select concat_ws(' ',
        if(@@innodb_flush_log_at_trx_commit in (1, 3), null, 'innodb_flush_log_at_trx_commit'),
        if(@@log_bin and @@sync_binlog != 1 and @@innodb_flush_log_at_trx_commit != 3,
            'sync_binlog', null))") || ask_for_account || return
    for name in $unsafe; do
        ask "set global $name = 1" || ask_for_account || return
        say "warning: the server ran with a $name that loses writes: switching it back"
    done
    note_flushed
}

# Runs the statement $1 with the first account that may. The server logs each refused login, so the
# account that has last worked comes first.
ask() (
    last=$(cat "$LOGIN" 2>/dev/null) errors=
    for login in $last $(printf '%s\n' root owner package havre | grep -vx "$last"); do
        { said=$(ask_as "$login" --host=localhost --protocol=socket ${socket:+"--socket=$socket"} \
            --batch --skip-column-names --execute="$1" 2>&1 >&3); } 3>&1
        case $? in
            0) [ "$login" = "$last" ] || say "$login" >"$LOGIN"; exit 0 ;;
            124) errors=timeout && break ;;
        esac
        errors=$(say "$errors" && say "$said")
    done
    say "$errors" >"$REFUSALS"
    exit 1
)

# Runs the client with the options $2... as the account $1. Since 10.4, MariaDB admits the data's
# owner through the socket with all rights. Debian's older packages have an account of their own.
ask_as() (
    login=$1 ANSWER_LIMIT_S=2
    shift
    case $login in
        root) HOME=~root in_time "$CLIENT" "$@" ;;
        owner)
            folder=$(accepted datadir)/.
            as_owner_of "$folder" timeout -k 1 "$ANSWER_LIMIT_S" "$CLIENT" --no-defaults \
                --user="$(stat -c %U -- "$folder")" "$@"
            ;;
        package) [ -r "$DEBIAN_CNF" ] && in_time "$CLIENT" --defaults-file="$DEBIAN_CNF" "$@" ;;
        havre) [ -r "$OWN_LOGIN" ] && in_time "$CLIENT" --defaults-file="$OWN_LOGIN" "$@" ;;
    esac
)
