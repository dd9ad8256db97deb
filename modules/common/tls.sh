# shellcheck shell=sh
# Lists and checks the files that a server needs for TLS, which edits.sh carries with the settings.
# Source this file after carry.sh and fallback.sh, and call its functions through with_copies.
#
# A module sets TLS_FILES to the names of the settings for the certificate, the key and any other
# files, in this order, and CARRY_DATA to the data directory. It defines:
#   tls_settings     prints the same lines "NAME VALUE" on each node, or fails
#   serves_tls T     succeeds if the settings T switch TLS on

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

# Fails if the settings $1 name a file that OpenSSL cannot load, or a key of another certificate, as
# in the middle of a renewal. MariaDB looks for the key in the certificate's file by default. A
# module sets HAS_PRIVATE_KEY if its server refuses a key that others can access.
is_usable_tls() {
    # shellcheck disable=SC2016 # for the inner shell
    tls_paths "$1" | as_application timeout 5 sh -c 'read -r certificate; read -r key
        is_whole() {
            grep -qs -e "-----END " "$1" || return
            command -v openssl >/dev/null && ! grep -q ENCRYPTED "$1" || return 0
            ! grep -q "BEGIN DH" "$1" || openssl dhparam -noout -in "$1" || return
            openssl crl2pkcs7 -nocrl -certfile "$1" >/dev/null
        } 2>/dev/null
        while read -r file; do [ -z "$file" ] || is_whole "$file" || exit; done
        is_whole "$certificate" && grep -qs "END .*CERTIFICATE" "$certificate" &&
            grep -qs "END .*PRIVATE KEY" "${key:=$certificate}" || exit
        [ -z "$0" ] || [ -z "$(find -L "$key" -perm /037 -o ! -user root -perm /040)" ] || exit
        command -v openssl >/dev/null && ! grep -q ENCRYPTED "$key" || exit 0
        # This client connects nowhere, but first refuses a weak key as a server would.
        ! openssl s_client -cert "$certificate" -key "$key" -unix /dev/null </dev/null 2>&1 |
            grep -q "^error setting" || exit
        [ "$(openssl x509 -noout -pubkey -in "$certificate" 2>&1)" = \
            "$(openssl pkey -pubout -in "$key" 2>&1)" ]' "${HAS_PRIVATE_KEY:-}"
}

# Prints the settings to change, so that the last primary's files stand in for unusable ones, until
# a start finds those repaired. OpenSSL skips the first line of a copy, so it is used where it lies.
borrowed_tls() (
    tls=$(tls_settings) && serves_tls "$tls" && served=$(cat "$COPIES/tls" 2>/dev/null) || exit 0
    own=$(say "$tls" | while read -r name path; do
        case $path in */havre-files/*) grep -s "^$name " "$CARRY_NOTES/tls" && continue ;; esac
        say "$name $path"
    done)
    mkdir -p -- "$CARRY_NOTES" && say "$own" | write_durably "$CARRY_NOTES/tls" || exit 0
    is_usable_tls "$served" || served=$(say "$served" | while read -r name path; do
        copy=$(say "$path" | tr / %)
        ! [ -f "$COPIES/$copy" ] || path=$CARRY_HOME/havre-files/$copy
        say "$name $path"
    done)
    pair=$(say "$own" | sed -n 2,3p)
    is_usable_tls "$pair" || pair=$(say "$served" | sed -n 2,3p)
    is_usable_tls "$pair" || exit 0
    { say "$pair"; say "$own" | sed 1,3d | while read -r name path; do
        [ -z "$path" ] || is_usable_tls "$(say "$pair" && say "$name $path")" ||
            path=$(tls_value "$served" "$name")
        [ -z "$path" ] || say "$name $path"
    done; } | grep -vxF -e "$tls"
)

# Calls the function $1 with the name and the value of each such setting.
borrow_tls() {
    while read -r borrowed lent <&3; do
        [ -n "$borrowed" ] || continue
        say "warning: $borrowed is now \"$lent\". The last primary's file stands in for this" \
            "node's own, until a start finds that usable"
        "$1" "$borrowed" "$lent"
    done 3<<END
$(with_copies borrowed_tls)
END
}
