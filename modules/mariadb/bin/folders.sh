# shellcheck shell=sh
# Brings the server's logs and system files into the folders that its settings name, because it
# would not start, or lose commits, with missing or stale ones. application.sh sources this file.

FOLDER_OPTIONS='innodb_data_home_dir innodb_log_group_home_dir innodb_undo_directory
    aria_log_dir_path'

# Prints the files that the server keeps in the folder of the option $1.
files_of() {
    case $1 in
        innodb_data_home_dir) say 'ibdata*' ;;
        innodb_log_group_home_dir) say 'ib_logfile* #innodb_redo' ;;
        innodb_undo_directory) say 'undo*' ;;
        aria_log_dir_path) say 'aria_log*' ;;
    esac
}

# Prints those files of the system tablespace that have an absolute path.
system_files() {
    setting innodb_data_file_path | tr ';' '\n' | sed -n 's,^\(/[^:]*\):.*,\1,p'
}

# After a crash, which leaves ibtmp1 behind, only the binary log that was in use can complete the
# last commits. `module config` may have accepted another one, which waits for a second start.
keep_log_for_recovery() {
    last=$(place_record | value_of used:log_bin)
    [ -e "$DATA/ibtmp1" ] && [ "${last:-off}" != off ] && [ "$last" != "$(binary_log)" ] || return 0
    change_setting log_bin "$last"
    change_setting sync_binlog 1
    look_at_server
}

# Fetches the files after `module config` has accepted another folder, and notes the folders in use.
follow_folders() {
    record=$(place_record) used="note used:log_bin $(binary_log)"
    for option in $FOLDER_OPTIONS; do
        last=$(say "$record" | value_of "used:$option") next=$(setting "$option" .)
        [ "${last:-$next}" = "$next" ] || fetch_files "$option" "$last" "$next" older
        used=$(say "$used" && say "note used:$option $next")
    done
    say "$used" | update_record
}

# Copies the files of the option $1 from the folder $2 into the folder $3, if they are missing
# there. If $4 is "older", it also replaces those that were written less recently.
fetch_files() {
    # shellcheck disable=SC2016 # for the inner shell
    as_owner_of "$DATA/." sh -c 'cd -- "$0" || exit
        for pattern in $1; do for source in "$2"/$pattern; do
            target=$3/${source##*/} copy=$3/.havre-copy
            [ -e "$source" ] || continue
            ! [ -e "$target" ] || { [ "$4" = older ] && [ "$source" -nt "$target" ]; } || continue
            mkdir -p -- "$3" && rm -rf -- "$copy" && cp -RLp -- "$source" "$copy" &&
                find "$copy" -exec sync {} + && { ! [ -d "$target" ] || rm -r -- "$target"; } &&
                mv -T -- "$copy" "$target" && sync "$3" || exit
        done; done' "$DATA" "$(files_of "$1")" "$2" "$3" "$4" ||
        fail "the files of $1 cannot be copied from $2 to $3: make room"
}
