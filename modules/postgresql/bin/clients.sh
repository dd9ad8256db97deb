# shellcheck shell=sh
# Carries what clients depend on to the other node, where it lies outside the data as on Debian:
# the settings, pg_hba.conf, pg_ident.conf, and the files that they name. A client that was admitted
# only on the primary would otherwise be shut out after a failover. Source this file last.

# This module does not ask systemd, which may hang.
# shellcheck source=/dev/null
command -v is_replicated >/dev/null || SYSTEMD_RUNS=/dev/null . "${0%/*}/services.sh"
for part in links fallback carry tls edits; do
    # shellcheck source=/dev/null
    . "${0%/*}/$part.sh"
done

# shellcheck disable=SC2034 # for those files
{
    APPLICATION_USER=$PGOWNER CARRY_HOME=$PGDATA CARRY_DATA=$PGDATA
    TLS_FILES='ssl_cert_file ssl_key_file ssl_ca_file ssl_crl_file ssl_dh_params_file'
    LIST_SETTINGS='^include' CLOSES_TRIALS=yes HAS_PRIVATE_KEY=yes
    LOCAL_SETTINGS='^(data_directory|port|listen_addresses|fsync|full_page_writes)$|_conninfo$'
    LOCAL_SETTINGS="$LOCAL_SETTINGS|^synchronous_commit$|passphrase|encryption_key|_key_command$"
    LOCAL_SETTINGS="$LOCAL_SETTINGS|[.].*(key|password|secret|token)$"
    REPLICATED_SETTINGS=$PGDATA/postgresql.auto.conf
    # Without these, a trial could discard WAL or commit times, end a recovery, or give TLS up.
    KEPT_SETTINGS='^(include|(hba|ident)_file|wal_(level|keep|log)|archive_|restore_|recovery_)'
    KEPT_SETTINGS="$KEPT_SETTINGS|^max_(wal_senders|slot|prepared|replication)|^track_commit|^ssl"
}
RULES_FOLDER=${PGCONF:-$PGDATA/postgresql.conf}
RULES_FOLDER=$(realpath -ms -- "${RULES_FOLDER%/*}/")
RULES=$RULES_FOLDER/pg_hba.conf

# Prints the file $1 and the files that it names, up to $2 levels deep.
with_named_rules() {
    say "$1"
    [ "$2" -gt 0 ] || return 0
    text_at_start "$1" | awk '{ sub(/\r$/, ""); sub(/#.*/, "") }
        $1 ~ /^include(_if_exists|_dir)?$/ {
            kind = $1; sub(/^[ \t]*[a-z_]+[ \t]+"?/, ""); sub(/"?[ \t]*$/, ""); print kind, $0; next
        }
        { n = split($0, words, /[ \t,]+/)
          for (i = 1; i <= n; i++) if (words[i] ~ /^@./) print "list", substr(words[i], 2) }' |
        while read -r kind named; do
            case $named in /*) ;; *) named=${1%/*}/$named ;; esac
            named=$(realpath -ms -- "$named")
            if [ "$kind" = include_dir ]; then
                { find "$named/" -maxdepth 1 -xtype f 2>/dev/null; carried_in "$named"; } |
                    grep '/[^./][^/]*[.]conf$' | sort -u
            else
                say "$named"
            fi | while IFS= read -r file; do with_named_rules "$file" $(($2 - 1)); done
        done
}

# Prints the sets for carry.sh.
rule_sets() {
    [ -s "$RULES" ] || return 0
    { with_named_rules "$RULES" 3; with_named_rules "$RULES_FOLDER/pg_ident.conf" 3; } |
        while IFS= read -r file; do
            case $(realpath -m -- "$file") in "$(realpath -m -- "$PGDATA")"/*) continue ;; esac
            say "shared$TAB$file"
        done
}

# Succeeds if the running server counts no rows in $1. Returns 2 if the owner cannot log in.
has_no_rows() {
    rows=$(quietly_as_owner timeout -k 1 2 "$PGBIN/psql" -XAtw -h "$PGSOCKETS" -p "$PGPORT" \
        -d postgres -c "SELECT count(*) FROM $1" </dev/null)
    case $?:$rows in 0:0) ;; 0:* | 124:* | 137:*) return 1 ;; *) return 2 ;; esac
}

# A line that merely cannot match has an error too, but keeps its type.
rules_are_valid() {
    has_no_rows 'pg_hba_file_rules WHERE type IS NULL'
}

# A setting that waits for a restart has an error too, unless the start overrides it anyway.
settings_are_valid() {
    has_no_rows "pg_file_settings f WHERE error IS NOT NULL AND NOT EXISTS (SELECT FROM pg_settings
        WHERE name = f.name AND context = 'postmaster' AND source IN ('command line', 'override'))"
    case $? in 0) ;; 2) [ -n "$(setting fsync)" ] ;; *) false ;; esac
}

# Publishes an edit, unless the running server finds an error in it. If the server cannot be asked,
# the copy former-rules keeps the version before the edit.
publish_edited_rules() {
    [ -n "$(rule_sets | for_sets next_stamp)" ] || return 0
    rules_are_valid
    case $? in
        0) rm -f -- "$COPIES/former-rules" ;;
        1) return 0 ;;
        *)
            look_at_copy "$RULES"
            # shellcheck disable=SC2154 # from look_at_copy
            [ "${copied:-$own}" = "$own" ] || printf %s "${copied%.}" | write_copy former-rules
            ;;
    esac
    rule_sets | for_sets publish_set
}

# The running server would also object to a setting that waits for a restart.
accepts_edits() {
    [ -n "$(setting fsync)" ]
}

served_settings() {
    with_copies offer_served_settings
}

server_stamp() {
    stat -c %z -- "$PGDATA/postmaster.opts" 2>/dev/null
}

# Runs while the server does. TLS comes first, because new rules may demand it.
follow_edits() {
    ! [ -e "$ON_TRIAL" ] || return 0
    with_copies publish_edits "$(server_stamp)"
    with_copies publish_edited_rules
    keep_if_accepted rules_are_valid "$RULES"
    keep_if_accepted settings_are_valid "$(configuration_files | grep -v '/pg_hba[.]conf$')"
}

adopt_client_files() {
    adopt_edits
    rule_sets | adopt_sets
    [ -s "$COPIES/former-rules" ] || return 0
    look_at_copy "$RULES"
    [ "$own" != "$copied" ] || copied=$(cat "$COPIES/former-rules").
    # The owner has chosen this text, and may have linked the rules to a file of root's.
    # shellcheck disable=SC2317 # fallback.sh calls it
    as_owner_of() { shift && as_application "$@"; }
    offer_as_good "$RULES" "${copied%.}"
}

publish_client_files() {
    publish_edits "$(server_stamp)" started
    open_copies && rm -f -- "$COPIES/former-rules"
    rule_sets | for_sets publish_set
}

tls_settings() (
    for name in ssl $TLS_FILES; do
        value=$(setting "$name") || exit
        say "$name $value"
    done
)

serves_tls() {
    [ "$(tls_value "$1" ssl)" = on ]
}
