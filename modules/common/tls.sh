# shellcheck shell=sh
# Lets TLS follow the application: the settings that switch it on, and the files that they name.
# Source this file after carry.sh and fallback.sh, and call its functions through with_copies.
#
# A module sets TLS_FILES to the names of the settings for the certificate, the key and any other
# files, in this order, and CARRY_DATA to the data directory. It defines:
#   tls_settings     prints the same lines "NAME VALUE" on each node, or fails
#   serves_tls T     succeeds if the settings T switch TLS on
#   change_tls N V   gives the setting N the value V, which may be empty
#
# The copy `tls` has the primary's settings, and a line "former CHECKSUM" for each that they have
# replaced. A node takes them if its own are among the former ones, or do not switch TLS on.

# The checksum of the settings that this node has last published.
TLS_SEEN=$CARRY_NOTES/tls

# Prints the value of the setting $2 in the settings $1.
tls_value() {
    say "$1" | sed -n "s/^$2 //p"
}

# Prints the paths of the files that the settings $1 name, with an empty line for each unused one.
tls_paths() {
    for tls_name in $TLS_FILES; do
        path=$(tls_value "$1" "$tls_name")
        case $path in '' | /*) say "$path" ;; *) say "$CARRY_DATA/$path" ;; esac
    done
}

# Prints the sets for carry.sh. A certificate is useless without its key.
tls_sets() {
    ! serves_tls "$1" || tls_paths "$1" | DATA=$CARRY_DATA/ awk '
        { file = $0 == "" || index($0, ENVIRON["DATA"]) == 1 ? "" : "\t" $0 }
        NR == 1 { certificate = file; next }
        NR == 2 && file != certificate { file = certificate file }
        file != "" && !listed[file]++ && (NR == 2 || file != certificate) { print "own" file }'
}

# Fails if the settings $1 name a missing file, or a key of another certificate, as in the middle of
# a renewal. MariaDB looks for the key in the certificate's file by default.
is_usable_tls() {
    # shellcheck disable=SC2016 # for the inner shell
    tls_paths "$1" | as_application timeout 5 sh -c 'read -r certificate; read -r key
        while read -r file; do [ -z "$file" ] || grep -qs -e "-----END " "$file" || exit; done
        grep -qs "END .*CERTIFICATE" "$certificate" &&
            grep -qs "END .*PRIVATE KEY" "${key:=$certificate}" || exit
        command -v openssl >/dev/null && ! grep -q ENCRYPTED "$key" || exit 0
        [ "$(openssl x509 -noout -pubkey -in "$certificate" 2>&1)" = \
            "$(openssl pkey -pubout -in "$key" 2>&1)" ]'
}

# Publishes the settings and their files. $1 lists the application's settings files.
publish_tls() {
    mkdir -p -- "$CARRY_NOTES" || return
    # The minute covers includes that the list lacks, and a folder of copies that was removed.
    state=$(fingerprint "$(say "$1" && cat "$TLS_SEEN.files" 2>/dev/null)")$(this_minute)
    [ "$state" != "$(cat "$TLS_SEEN.state" 2>/dev/null)" ] && tls=$(tls_settings) || return 0
    tls_paths "$tls" >"$TLS_SEEN.files"
    if ! serves_tls "$tls" || is_usable_tls "$tls"; then
        tls_sets "$tls" | for_sets publish_set && publish_tls_settings "$tls" || return
    fi
    say "$state" >"$TLS_SEEN.state"
}

publish_tls_settings() {
    open_copies
    serves_tls "$1" || [ -f "$COPIES/tls" ] || return 0
    publish_settings tls "$1" "$(checksum "$1")"
}

# Prints the settings that a start would use in place of this node's settings $1. A value must not
# be able to end its quotes in a settings file.
tls_at_start() {
    served=$(published_settings tls)
    if serves_tls "$served" && ! say "$served" | grep -q "[\"'\\[:cntrl:]]" && {
        ! serves_tls "$1" || has_replaced tls "$(checksum "$served")" "$(checksum "$1")"
    }; then
        say "$served"
    else
        say "$1"
    fi
}

adopt_tls() {
    rm -f -- "$TLS_SEEN.state"
    tls=$(tls_settings) || return 0
    tls_wanted=$(tls_at_start "$tls")
    tls_sets "$tls_wanted" | adopt_sets
    [ "$tls_wanted" != "$tls" ] && is_usable_tls "$tls_wanted" || return 0
    for tls_name in $(say "$tls" | cut -d ' ' -f 1); do
        tls_new=$(tls_value "$tls_wanted" "$tls_name")
        [ "$tls_new" = "$(tls_value "$tls" "$tls_name")" ] || change_tls "$tls_name" "$tls_new"
    done
    say "warning: this node now has the TLS settings with which the application has last served"
}
