# shellcheck shell=sh
# Carries pg_hba.conf to the other node if it lies outside the data, as on Debian. A client that was
# admitted only on the primary would otherwise be shut out after a failover. Source this file after
# postgresql.sh.
#
# The primary keeps a copy in the data directory. A start takes that copy, unless somebody has
# edited this node's file since it last agreed with the copy.

RULES=${PGCONF:-$PGDATA/postgresql.conf}
RULES=${RULES%/*}/pg_hba.conf
SERVED_RULES=$PGDATA/havre-pg_hba.conf
# The checksum of this node's file when it last agreed with the copy, or at the first start.
AGREED_RULES=${SAFEUSERVAR:-/run}/agreed-rules

has_local_rules() {
    [ -s "$RULES" ] && [ "$(realpath -- "$RULES")" != "$(realpath -m -- "$PGDATA/pg_hba.conf")" ]
}

note_agreement() {
    has_local_rules || return 0
    set -- "$(sha256sum <"$RULES")"
    [ "$1" != "$(cat "$AGREED_RULES" 2>/dev/null)" ] || return 0
    say "$1" >"$AGREED_RULES" && sync "$AGREED_RULES"
}

# Replaces the file $2 with the file $1. The owner could otherwise use a link to make root write.
copy_rules() (
    # shellcheck disable=SC2016 # for the inner shell
    quietly_as_owner sh -c 'to=$(realpath -m -- "$1") && umask 027 && cat -- "$0" >"$to.new" &&
        sync "$to.new" && mv -fT -- "$to.new" "$to" && sync "${to%/*}"' "$1" "$2"
)

publish_rules() {
    has_local_rules || return 0
    { cmp -s "$RULES" "$SERVED_RULES" || copy_rules "$RULES" "$SERVED_RULES"; } && note_agreement
}

# Prints the file whose rules a start on this node would use.
rules_at_start() {
    if has_local_rules && [ -s "$SERVED_RULES" ] && ! cmp -s "$RULES" "$SERVED_RULES" &&
        [ "$(sha256sum <"$RULES")" = "$(cat "$AGREED_RULES" 2>/dev/null)" ]; then
        say "$SERVED_RULES"
    else
        say "$RULES"
    fi
}

adopt_rules() {
    [ "$(rules_at_start)" = "$SERVED_RULES" ] || return 0
    if copy_rules "$SERVED_RULES" "$RULES"; then
        say "warning: $RULES now has the rules with which the other node has served"
    else
        say "warning: the other node's rules are in $SERVED_RULES, but $RULES cannot be replaced"
    fi
}

# Prints a checksum of the rules for remote clients with which this node would start.
remote_rules() {
    (quietly_as_owner cat -- "$(rules_at_start)") | tr -d '\r' |
        awk '{ sub(/#.*/, "") } $1 ~ /^host/ { $1 = $1; print }' | sha256sum | cut -c 1-6
}
