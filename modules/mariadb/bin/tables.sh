# shellcheck shell=sh
# Brings tables into the data directory that were made with a DATA DIRECTORY that is not replicated,
# because the other node would lack them. application.sh sources this file.

# InnoDB refuses to rebuild a table whose DATA DIRECTORY is inside the data directory. The tables
# that Havre has copied into TABLE_COPIES are therefore reached through the links in TABLE_LINKS.
TABLE_COPIES=mysql/havre-tables
TABLE_LINKS=/var/lib/havre-tables-${SAFEMODULE:-}

link_table_copies() {
    for folder in "${DATA%/}/$TABLE_COPIES"/*; do
        [ -d "$folder" ] || continue
        [ -d "$TABLE_LINKS" ] || install -d -m 700 -o "$(stat -c %u "$DATA/.")" "$TABLE_LINKS"
        chcon --reference="$DATA/." "$TABLE_LINKS" 2>/dev/null
        # The server makes a folder there for a new database. Its tables have been copied by now.
        # shellcheck disable=SC2016 # for the inner shell
        as_owner_of "$DATA/." sh -c '[ -L "$1" ] || ! [ -d "$1" ] ||
            mv -T -- "$1" "$(mktemp -u -- "$1.XXXXXX")"
            ln -sfT -- "$0" "$1"' "$folder" "$TABLE_LINKS/${folder##*/}" ||
            fail "cannot link $TABLE_LINKS/${folder##*/} to $folder"
    done
}

# InnoDB does not sync a link file, so a power cut after a rebuild of its table can leave it empty.
refill_link_files() {
    for link in "${DATA%/}"/*/*.isl; do
        table=${link#"${DATA%/}"/}
        table=${table%.isl}.ibd
        [ -s "$link" ] || ! [ -e "$DATA/$TABLE_COPIES/$table" ] || printf %s "$TABLE_LINKS/$table" |
            as_owner_of "$DATA/." sh -c "$DURABLE_WRITE" "$link"
    done
}

# The link file of a new table can even be missing. The recovery has then opened the table at the
# place that the redo log names, but the next start would not find it.
refill_recovered_links() {
    [ "$PRODUCT" = MariaDB ] || return 0
    find "/proc/$(unit_property MainPID "$(in_order | head -n 1)")/fd" -lname '*.ibd' \
        ! -lname "$(realpath -- "$DATA")/*" -printf '%l\n' 2>/dev/null |
        while IFS= read -r opened; do
            table=${opened#"${opened%/*/*}"/}
            link=${DATA%/}/${table%.ibd}.isl
            [ -s "$link" ] || ! [ -d "${link%/*}" ] || [ -e "$DATA/$table" ] ||
                printf %s "$opened" | as_owner_of "$DATA/." sh -c "$DURABLE_WRITE" "$link"
        done
}

# Prints where the InnoDB table with the link file $1 is. A path may be relative to the data
# directory, and TABLE_LINKS exists only on nodes that have served.
table_place() (
    cd -- "${1%/*/*}" && place=$(cat -- "$1") || exit
    copy=$TABLE_COPIES${place#"$TABLE_LINKS"}
    [ "${place%/*/*}" != "$TABLE_LINKS" ] || ! [ -e "$copy" ] || place=$copy
    realpath -m -- "$place"
)

# Prints the links in the data directory $1 to tables that were made with a DATA DIRECTORY that is
# not replicated. InnoDB uses link files, and the other engines use symbolic links.
outside_tables() {
    for link in "$1"/*/*.isl "$1"/*/*.M[AY][DI]; do
        if [ -L "$link" ]; then
            outward_link "$link"
        elif [ "${link##*.}" = isl ] && [ -s "$link" ] && is_replicated "$link"; then
            is_replicated "$(table_place "$link")" || say "$link"
        fi
    done
}

# Copies those tables into the data directory.
reclaim_tables() {
    refill_link_files
    outside_tables "${DATA%/}" | while IFS= read -r link; do
        if [ -L "$link" ]; then reclaim_links "$link"; else reclaim_innodb_table "$link"; fi
    done || exit 1
    link_table_copies
}

# The table keeps its link file, because InnoDB remembers the DATA DIRECTORY and would crash on a
# rebuild without it. After a crash, which leaves ibtmp1 behind, the recovery needs the table at its
# old place, so the copy waits for a second start.
reclaim_innodb_table() {
    origin=$(table_place "$1") table=${1#"${DATA%/}"/}
    copy=${DATA%/}/$TABLE_COPIES/${table%.isl}.ibd
    [ -f "$origin" ] || fail "the table in $origin is not replicated, and not on this node"
    ! [ -e "$DATA/ibtmp1" ] || return 0
    # shellcheck disable=SC2016 # for the inner shell
    as_owner_of "$DATA/." sh -c 'umask 007; mkdir -p -- "${1%/*}" &&
        sync "${1%/*/*}" "${1%/*/*/*}" && sh -c "$0" "$1" <"$2" &&
        printf %s "$4" | sh -c "$0" "$3" || exit
        mv -- "$2" "$2.havre-old"; exit 0' \
        "$DURABLE_WRITE" "$copy" "$origin" "$1" "$TABLE_LINKS/${table%.isl}.ibd" ||
        fail "$origin is not replicated and cannot be copied: make room, or replicate it too"
    say "warning: $origin is not replicated, so the table continues in $copy"
}
