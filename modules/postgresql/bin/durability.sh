# shellcheck shell=sh
# Undoes `ALTER DATABASE` or `ALTER ROLE ... SET synchronous_commit = off`, which overrides the
# setting that the start has given. Source this file after clients.sh.
#
# That needs a superuser's login. If the data's owner has none, Havre makes the role OWN_ROLE, which
# has no password and admits only that owner through the socket. The owner can change every file of
# the server anyway. If no superuser can make the role, one restart does.

OWN_ROLE=havre:checker
RULE_MARK='# Added by Havre for its checker'
# This file has the role and the database with which the checker has last logged in.
LOGIN=${SAFEUSERVAR:-/run}/checker-login
# This file has the time of the last complete check, in seconds since 1970.
LAST_CHECK=${SAFEUSERVAR:-/run}/durability-checked
# This replicated file names superusers and open databases, because a lockout hides them.
KNOWN_NAMES=$PGDATA/.havre-logins
# This replicated file has a position up to which the WAL is on disk (see integrity.sh).
FLUSHED=$PGDATA/.havre-flushed
SEARCH_LIMIT_S=20

MAKE_ROLE="SELECT 'CREATE ROLE \"$OWN_ROLE\"'
    WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = '$OWN_ROLE') \\gexec"
GRANT_LOGIN="ALTER ROLE \"$OWN_ROLE\" SUPERUSER LOGIN PASSWORD NULL;"
LIST_NAMES="COPY ((SELECT 'role ' || rolname FROM pg_roles WHERE rolsuper AND rolcanlogin \
    AND rolname ~ '^[\\w.-]+\$' ORDER BY oid LIMIT 4) UNION ALL \
    (SELECT 'database ' || datname FROM pg_database WHERE datallowconn \
    AND datname ~ '^[\\w.-]+\$' ORDER BY datname <> 'postgres', oid LIMIT 4)) TO STDOUT;"

login_role=$PGOWNER login_database=postgres
! [ -s "$LOGIN" ] || read -r login_role login_database <"$LOGIN"

# Runs the statements in the input. Returns 2 if the login is refused, or is no superuser's. The
# options override those of the database, whose owner could otherwise replace a function.
as_superuser() {
    quietly_as_owner env PGAPPNAME=havre-checker PGOPTIONS="-c log_statement=none -c role=none \
        -c search_path=pg_catalog -c synchronous_commit=on -c default_transaction_read_only=off \
        -c statement_timeout=2000 -c standard_conforming_strings=on" \
        timeout -k 1 3 "$PGBIN/psql" -XAtqw -v ON_ERROR_STOP=1 -h "$PGSOCKETS" -p "$PGPORT" \
        -U "$login_role" -d "$login_database"
}

# A session keeps the setting with which it began, so those that began since the last check must
# end. A login may take a minute. They are ended before the reset too, because the next check could
# not find them if this one were interrupted.
reset_settings() {
    since=$(grep -sx '[0-9][0-9]*' "$LAST_CHECK") now=$(date +%s)
    [ "${since:-0}" -le "$now" ] || since=0
    sessions="FROM pg_stat_activity, unnest(:'roles'::oid[], :'databases'::oid[]) unsafe(r, d)
        WHERE r IN (0, usesysid) AND d IN (0, datid) AND backend_type = 'client backend'
        AND pid <> pg_backend_pid() AND backend_start > to_timestamp(${since:-0} - 60)"
    said=$(as_superuser 2>&1 <<END
$LIST_NAMES
SELECT 'flushed ' || pg_current_wal_flush_lsn() WHERE NOT pg_is_in_recovery();
SELECT count(*) > 0 AS is_unsafe, array_agg(setrole) AS roles, array_agg(setdatabase) AS databases
FROM pg_db_role_setting, unnest(setconfig) s WHERE s ~* '^synchronous_commit=(of|f|n|0)' \\gset
\\if :is_unsafe
SELECT count(pg_terminate_backend(pid)) $sessions;
SELECT format('ALTER ROLE %s %s RESET synchronous_commit', coalesce(quote_ident(rolname), 'ALL'),
    'IN DATABASE ' || quote_ident(datname))
FROM unnest(:'roles'::oid[], :'databases'::oid[]) unsafe(r, d)
    LEFT JOIN pg_roles ON pg_roles.oid = r LEFT JOIN pg_database ON pg_database.oid = d \\gexec
SELECT count(pg_terminate_backend(pid)) $sessions;
\\echo warning: synchronous_commit = off of a database or role was reset, and its sessions ended
\\endif
END
    ) || return
    say "$said" | grep '^warning: '
    say "$said" | note_names
    say "$said" | note_flushed
    say "$now" >"$LAST_CHECK"
    return 0
}

only_names() {
    grep -aE '^(role|database) [^][ "*?=\\]+$'
}

known_names() {
    quietly_as_owner timeout 2 head -n 8 -- "$KNOWN_NAMES" 2>/dev/null | only_names
}

# Prints the known names of the kind $1, which is role or database, and then the names $2...
known_or() {
    { known_names | sed -n "s/^$1 //p"; shift; printf '%s\n' "$@"; } | awk '!seen[$0]++'
}

note_names() {
    names=$(only_names) && [ "$names" != "$(known_names)" ] || return 0
    say "$names" | quietly_as_owner sh -c "umask 077; $DURABLE_WRITE" "$KNOWN_NAMES"
}

only_position() {
    sed -n 's,^flushed \([0-9A-F]\{1\,8\}/[0-9A-F]\{1\,8\}\)$,\1,p'
}

flushed_position() {
    (quietly_as_owner timeout 2 head -n 1 -- "$FLUSHED" 2>/dev/null) | only_position
}

note_flushed() {
    set -- "$(only_position)"
    [ -z "$1" ] || [ "$1" = "$(flushed_position)" ] ||
        say "flushed $1" | quietly_as_owner sh -c "umask 077; $DURABLE_WRITE" "$FLUSHED"
}

# After a restore or a gap, the WAL goes on from an earlier position.
forget_flushed() {
    (quietly_as_owner timeout 5 sh -c "$DURABLE_REMOVAL" "$FLUSHED")
    return 0
}

# Looks for a database that admits the role $1, and runs the statements $2 there.
try_role() {
    login_role=$1
    for login_database in $(known_or database postgres template1); do
        [ "$(seconds_since_boot)" -le "$search_end" ] || return
        say "${2:-}" | as_superuser >/dev/null 2>&1 && return
    done
    return 1
}

# Makes the line $3 the first and only marked line of the file that the setting $1 names. The owner
# can name any file, so root writes only the usual one, whose name is $2.
put_rule() (
    file=$(setting "$1") && [ -n "$file" ] || exit
    usual=$RULES_FOLDER/$2
    # shellcheck disable=SC2016 # for the inner shell
    set -- sh -c 'file=$(realpath -m -- "$0") && umask 027 || exit
        if [ -e "$file" ]; then
            [ "$(head -n 1 -- "$file")" != "$1 $2" ] || exit 0
            [ -r "$file" ] && umask "$(printf %o $((0777 & ~0$(stat -c %a -- "$file"))))" || exit
        fi
        { printf "%s\n" "$1 $2"; grep -asvF -- "$2" "$file"; } | sh -c "$3" "$file" &&
            echo changed' "$file" "$3" "$RULE_MARK" "$DURABLE_WRITE"
    if [ "$file" = "$usual" ] && is_root_path "$file"; then
        holder=$(stat -L -c %u:%g -- "$file") || holder=0:$(id -g "$PGOWNER")
        setpriv --regid="${holder#*:}" --keep-groups "$@" && chown -- "$holder" "$file"
    else
        quietly_as_owner "$@"
    fi
)

# Admits the data's owner as the role $1.
admit() {
    changes=$(put_rule ident_file pg_ident.conf "havre \"$PGOWNER\" \"$1\"" &&
        put_rule hba_file pg_hba.conf "local all \"$1\" peer map=havre") || return
    [ -z "$changes" ] || { kill -HUP "$server" && sleep 0.3; }
}

# Prints the PIDs of the server's sessions whose titles end with $1.
sessions() {
    grep -lsx "PPid:.$server" /proc/[0-9]*/status | sed 's/status$/cmdline/' |
        xargs -r grep -lszE "( \\[local]|[(][0-9]+[)]).*$1 *\$" | cut -d / -f 3
}

# Succeeds if $1 percent of the connections are used. A refusal says so too, but in any language.
is_full() {
    limit=$(setting max_connections) && [ $(($(sessions '' | wc -l) * 100)) -ge $((limit * $1)) ]
}

# Sets login_role and login_database to a login that works. Returns 2 if only a restart can help.
find_login() {
    search_end=$(($(seconds_since_boot) + SEARCH_LIMIT_S))
    if is_full 100; then
        idle=$(sessions ' idle' | sort -n | tail -n 1)
        [ -n "$idle" ] && kill -TERM "$idle" && sleep 0.1 || return 1
        say "warning: even the superusers' connections were used up, so an idle one was closed"
        try_role "$login_role" && return
    fi
    try_role "$PGOWNER" && return
    admit "$OWN_ROLE" || return 1
    try_role "$OWN_ROLE" && return
    ! is_full 100 || return 1
    # A rule for another role hides the administrator's rules for it, so it stays only a moment.
    for lender in $(known_or role "$PGOWNER"); do
        admit "$lender" && try_role "$lender" "$MAKE_ROLE
            $GRANT_LOGIN" && break
    done
    admit "$OWN_ROLE" || return 1
    if try_role "$OWN_ROLE"; then
        say "warning: $PGOWNER could not log in, so the checker has made the role $OWN_ROLE"
    elif is_full 80 || [ "$(seconds_since_boot)" -gt "$search_end" ]; then
        return 1
    else
        return 2
    fi
}

# Call it while the server accepts connections. Fails if the server must be restarted.
keep_durability() {
    [ "${ACCEPT_LOSS:-no}" = yes ] || count_failures reset_with_any_login 12
}

reset_with_any_login() {
    reset_settings
    case $? in 0) return 0 ;; 2) server=$(server_pid) || return 1 ;; *) return 1 ;; esac
    find_login || return $(($? == 2 ? 2 : 3))
    say "$login_role $login_database" >"$LOGIN"
    reset_settings || return 3
}

# Makes the role in single-user mode, which needs no login. Call it before the server starts.
provide_login() {
    reset_failures && [ "${ACCEPT_LOSS:-no}" != yes ] || return 0
    # A recovery is left to the start, which knows the settings that it needs.
    quietly_as_owner env LC_ALL=C timeout -k 1 "$ANSWER_LIMIT_S" "$PGBIN/pg_controldata" \
        -D "$PGDATA" | grep -q 'state: *shut down$' || return 0
    printf '%s\n' "CREATE ROLE \"$OWN_ROLE\";" "$GRANT_LOGIN" "$LIST_NAMES" |
        quietly_as_owner timeout -k 5 60 "$PGBIN/postgres" --single -D "$PGDATA" \
            -c "data_directory=$PGDATA" -c "config_file=${PGCONF:-$PGDATA/postgresql.conf}" \
            -c fsync=on -c full_page_writes=on -c default_transaction_read_only=off \
            -c exit_on_error=off -c search_path=pg_catalog template0 2>/dev/null |
        sed 's/^\(backend> \)*//' | note_names
    say "warning: no superuser could log in, so this start makes the role $OWN_ROLE"
}

require_checked_durability() {
    ! is_checker_blind ||
        refuse "the checker cannot see whether a database or a role has synchronous_commit = off:" \
            "let $PGOWNER log in as a superuser through the socket, and keep connections free for" \
            "that (or set ACCEPT_LOSS=yes)"
}
