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

# Asks the next start on either node for an account, if the server runs and refuses root.
note_lockout() {
    set -- "$(accepted datadir)"
    [ -e "$1/$LOCKED_OUT" ] || ! ask_as root --protocol=socket ${socket:+"--socket=$socket"} \
        --execute= 2>&1 </dev/null | grep -qE '^ERROR (1045|1698) ' ||
        as_owner_of "$1/." sh -c "$DURABLE_WRITE" "$1/$LOCKED_OUT" </dev/null
}

# Lets the server's init_file keep the account havre@localhost, which can read no table. Each start
# gives it a new password. The administrator's own init_file stays.
provide_login() {
    init=${DATA%/}/$INIT_FILE
    case $(setting init_file) in
        */"$INIT_FILE") ;;
        '') [ -e "$DATA/$LOCKED_OUT" ] && [ -z "${IS_FALLBACK:-}" ] || return 0 ;;
        *) return 0 ;;
    esac
    # The prefix satisfies the usual rules for passwords.
    password=Aa1-$(cat /proc/sys/kernel/random/uuid) rights=SYSTEM_VARIABLES_ADMIN
    [ "$PRODUCT" = MySQL ] || rights='SUPER, BINLOG ADMIN'
    ! is_older "$VERSION" "$([ "$PRODUCT" = MySQL ] && say 8 || say 10.5)" || rights=SUPER
    printf '%s;\n' 'SET sql_log_bin = 0' \
        "CREATE USER IF NOT EXISTS havre@localhost IDENTIFIED BY '$password'" \
        "ALTER USER havre@localhost IDENTIFIED BY '$password'" \
        "GRANT $rights ON *.* TO havre@localhost" |
        as_owner_of "$DATA/." sh -c "umask 077; $DURABLE_WRITE" "$init" || return 0
    (umask 077 && printf '[client]\nuser=havre\npassword=%s\n' "$password" |
        write_durably "$OWN_LOGIN")
    [ "$(setting init_file)" = "$init" ] || set_option init_file "init_file = \"$init\""
}

# Runs the statement $1 with the first account that may. The server logs each refused login, so the
# account that has last worked comes first.
ask() (
    last=$(cat "$LOGIN" 2>/dev/null)
    for login in $last $(printf '%s\n' root owner package havre | grep -vx "$last"); do
        ask_as "$login" --host=localhost --protocol=socket ${socket:+"--socket=$socket"} \
            --batch --skip-column-names --execute="$1" 2>/dev/null
        case $? in
            0) [ "$login" = "$last" ] || say "$login" >"$LOGIN"; exit 0 ;;
            124) break ;;
        esac
    done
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
