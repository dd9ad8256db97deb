# shellcheck shell=sh
# Checks K3s's setting datastore-endpoint. confcheck sources this file.
#
# By default K3s opens SQLite in WAL mode with synchronous=NORMAL, which syncs at checkpoints and
# not at commits. Only an explicit endpoint can change that.
# Source: kine, pkg/drivers/sqlite/sqlite.go; go-sqlite3, sqlite3.go, SQLiteDriver.Open.

SAFE_PARAMETERS='_journal=WAL&_synchronous=FULL&_busy_timeout=30000&_txlock=immediate&cache=shared'

# Prints a parameter of the endpoint $1 in upper case. $2 is its short name and $3 its long name.
# The SQLite driver prefers the short name, and uses the first of several values.
endpoint_parameter() {
    for name in "$2" "$3"; do
        printf '%s\n' "${1#*\?}" | tr '&' '\n' | sed -n "s/^$name=//p"
    done | head -n 1 | tr '[:lower:]' '[:upper:]'
}

# Checks the endpoint $1, which is empty by default. $2 is K3s's data directory.
require_datastore() {
    if [ -d "$2/server/db/etcd/member" ] || [ "${1#sqlite://}" = "${1:-none}" ]; then
        refuse "K3s uses etcd or an external database, and this module is for SQLite: use K3s's" \
            "own high availability"
        return
    fi
    database=${1#sqlite://}
    database=${database#file:}
    database=${database%%\?*}
    case $database in /*) ;; *) database=$2/server/${database:-db/state.db} ;; esac
    require_replicated "the database" "$database"
    case $(endpoint_parameter "$1" _journal _journal_mode):$(endpoint_parameter "$1" _sync \
        _synchronous) in
        WAL:FULL | WAL:EXTRA | WAL:[23]) ;;
        *)
            refuse_loss "K3s does not sync its SQLite database at each commit" "add" \
                "\"datastore-endpoint: sqlite://$database?$SAFE_PARAMETERS\" to its config.yaml"
            ;;
    esac
}
