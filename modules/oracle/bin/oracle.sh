# shellcheck shell=sh
# Functions for this module's scripts, which source this file. Untested: see README.md.
# Variables, from <user><var> of userconfig.xml:
#   ORACLE_SID   the instance
#   LISTENER     the instance's listener, default LISTENER
#   ORACLE_HOME  by default, taken from /etc/oratab
. "${0%/*}/common.sh"

LISTENER=${LISTENER:-LISTENER}
# In seconds. Keep it below the module's timeout for stop scripts (nicestoptimeout).
STOP_LIMIT_S=${STOP_LIMIT_S:-240}

# Prints the field $1 of the instance's line in /etc/oratab (SID:HOME:Y|N).
oratab() {
    awk -F : -v field="$1" '$1 == ENVIRON["ORACLE_SID"] { print $field; exit }' /etc/oratab
} 2>/dev/null

ORACLE_HOME=${ORACLE_HOME:-$(oratab 2)}
export ORACLE_SID ORACLE_HOME
if [ -z "$ORACLE_HOME" ] || ! OWNER=$(stat -L -c %U "$ORACLE_HOME/bin/oracle" 2>/dev/null); then
    known=$(sed -n 's/^\([[:alnum:]_]*\):.*/\1/p' /etc/oratab 2>/dev/null | paste -sd ' ')
    fail "/etc/oratab names no installed home for \"$ORACLE_SID\"${known:+ (it has: $known)}:" \
        "correct ORACLE_SID, or install Oracle here and add the line $ORACLE_SID:HOME:N"
fi

# Runs the program $2... from ORACLE_HOME as Oracle's owner, for up to $1 seconds (0: no limit). No
# login session is opened, so the processes still belong to the module and Havre can kill them.
oracle() (
    limit=$1 program=$2
    shift 2
    cd / && timeout -k 5 "$limit" runuser -u "$OWNER" -- "$ORACLE_HOME/bin/$program" "$@"
)

# Runs the statements $2... as SYSDBA, for up to $1 seconds.
sql() (
    limit=$1
    shift
    printf '%s\n' 'SET PAGESIZE 0 LINESIZE 1000 FEEDBACK OFF' "$@" EXIT |
        oracle "$limit" sqlplus -S -L '/ as sysdba'
)

# Prints OPEN, MOUNTED, STARTED or an error.
instance_status() {
    sql "${ORACLE_LIMIT_S:-30}" "SELECT status FROM v\$instance;"
}

# Prints the PIDs of the instance's background processes and sessions.
instance_processes() {
    pgrep -u "$OWNER" -f "^((ora|db|xe)_[a-z0-9]+_|oracle)$ORACLE_SID( |\$)"
}

listener_processes() {
    pgrep -u "$OWNER" -i -f "^[^ ]*/tnslsnr $LISTENER( |\$)"
}

all_is_gone() {
    [ -z "$(instance_processes)$(listener_processes)" ]
}
