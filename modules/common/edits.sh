# shellcheck shell=sh disable=SC2016,SC2030,SC2031,SC2034,SC2154 # for awk, and for carry.sh
# Lets the edits of a server's settings files follow the application, setting by setting. A start
# takes the primary's value where this node has a value that the primary has replaced, so nodes may
# differ on purpose. Source this file after tls.sh, and call its functions through with_copies.
#
# A module sets these patterns, which match names in lower case and with _ in place of -:
#   LOCAL_SETTINGS  secrets and vital settings, which are never copied
#   LIST_SETTINGS   those whose first argument belongs to the name, such as an include
#   SERVER_GROUPS   the [groups] that the server reads, if its files have groups
#   KEPT_SETTINGS   those that protect data or access, as NAME=VALUE (see bare_settings)
#   HARMFUL_SETTINGS  those that discard data or refuse clients, as NAME=VALUE, or as NAME if this
#                   node lacks the setting. A start that takes over gives them the primary's value
# It may set REPLICATED_SETTINGS to a further settings file among the data, and may replace as_lines
# and as_stored if that file has another format.
# It defines accepts_edits, which checks the files, and edited_files, which lists them. The list
# omits files of root's that only the application's user has named.
#
# One copy has all files, so that a power cut cannot split an edit. Tabs separate its fields:
#   term ID NODE            changes when another node takes over
#   tls                     the primary serves TLS
#   file FILE GRANT         see carry.sh
#   latest FILE KEY LINE    the valid settings, in order. LINE is empty for a local setting,
#                           unless that is harmful
#   started FILE KEY LINE   those with which the server has last started
#   former FILE KEY VALUE   a value that was replaced in this term; empty if there was none
# This node's note also has "seen FILE KEY LINE", with the files as they were last read.

EDITS_NOTE=$CARRY_NOTES/edits

# Reads such records, and the files in the form of read_files, which become the version "own".
SETTINGS_READER='
    function matches(name, variable) {
        return ENVIRON[variable] != "" && name ~ ENVIRON[variable]
    }
    function name_of(line) {
        line = tolower(line); sub(/[ \t=].*/, "", line); gsub(/-/, "_", line)
        sub(/^loose_/, "", line)
        return line
    }
    function value_of(line) {
        # Redis marks the hash of a password with #.
        if (line !~ /^user[ \t]/) sub(/[ \t]+#[^"\047]*$/, "", line)
        sub(/^[^ \t=]+[ \t=]*/, "", line); gsub(/["\047]/, "", line); gsub(/[ \t]+/, " ", line)
        return line
    }
    function is_local(line,    words, i, is_open) {
        if (line == "" || matches(name_of(line), "LOCAL_SETTINGS")) return 1
        if (line ~ /\/havre-files\//) return 1
        if (name_of(line) !~ /^bind(_address)?$/) return 0
        for (i = split(value_of(line), words, /[ ,]+-?/); i > 0; i--)
            if (words[i] ~ /^([*]|0[.]0[.]0[.]0|::[*]?)$/ ||
                index("\n" ENVIRON["VIRTUAL"] "\n", "\n" words[i] "\n")) is_open = 1
            else if (words[i] !~ /^(127[.]|::1$|localhost$)/) return 1
        return !is_open
    }
    function is_size(key) { return names[key] ~ /buffer|mem(ory)?$|cache/ }
    function bare(key) { return substr(key, length(files[key]) + 2) }
    # Of any other setting, only the last line is in effect.
    function adds_up(name) {
        return name ~ /^(save$|replicate_|optimizer_switch)|_(do|ignore)_db|^ignore_db|_instrument$/
    }
    function add(version, file, key, line) {
        key = file FS key; files[key] = file
        keys[version, ++count[version]] = key; lines[version, count[version]] = line
        if (!adds_up(name_of(line))) value[version, key] = ""
        value[version, key] = value[version, key] "=" value_of(line); times[version, key]++
        if (line != "") names[key] = name_of(line)
        has[version, name_of(line) "=" value_of(line)]++
        if (is_local(line)) local[version, key] = 1
    }
    BEGIN { FS = OFS = "\t" }
    $1 ~ /^(latest|started|seen|other|former)$/ {
        line = substr($0, length($1 $2 $3) + 4)
        if ($1 != "former") { add($1, $2, $3, line); next }
        formers[++count["former"]] = $0; former[$2 FS $3, line] = edited[$2 FS $3] = 1
    }
    $1 ~ /^(file|gone|unread)$/ { state[file = $2] = $1; group = "" }
    $1 == "" {
        text[++size] = line = substr($0, 2); gsub(/^[ \t]+|[ \t\r]+$/, "", line)
        if (line ~ /^\[/) { group = tolower(line); sub(/\].*/, "]", group); header[group] = size }
        if (line ~ /^([[#;]|$)/) next
        key = name_of(line)
        if (key !~ /^!/ && ENVIRON["GROUPS_READ"] != "" && !matches(group, "GROUPS_READ")) next
        word = value_of(line); sub(/ .*/, "", word)
        key = (key ~ /^!/ ? "" : group) key (matches(key, "LIST_SETTINGS") ? " " word : "")
        add("own", file, key, line); key_at[size] = file FS key; last[file FS key] = size
    }'

# Prints the next note. What a *reset* of a file removes or changes is no edit. A file is reset if
# it loses a setting while a local one changes, or while a package replaces it.
EDITS_WRITER='
    function publish(version, from, i,    is_shown) {
        is_shown = matches(name_of(lines[from, i]) "=", "HARMFUL_SETTINGS")
        print version, keys[from, i],
            (is_shown || !((from, keys[from, i]) in local) ? lines[from, i] : "")
    }
    # CONFIG REWRITE gives settings their present names.
    function renamed(key) {
        key = bare(key); sub(/ziplist/, "listpack", key); sub(/slave/, "replica", key)
        return key
    }
    function retire(key, old) {
        if (old == value["own", key] || (key, old) in former) return
        former[key, old] = 1; formers[++count["former"]] = "former" FS key FS old
    }
    $1 == "file" { print }
    $1 == "replaced" { vital[$2] = 1 }
    END {
        is_new = !count["latest"]
        for (i = 1; i <= count["seen"]; i++) if (state[files[key = keys["seen", i]]] == "unread")
            add("own", files[key], bare(key), lines["seen", i])
        for (key in files) if (times["own", key]) {
            kept[renamed(key)] = 1
            if (value["seen", key] == value["own", key]) steady[bare(key), value["own", key]] = 1
        }
        for (key in files) if (times["seen", key] && value["seen", key] != value["own", key]) {
            file = files[key]
            if ((renamed(key) in kept) && !times["own", key]) continue
            if ((bare(key), value["own", key]) in steady) continue
            if (("seen", key) in local || ("own", key) in local) vital[file] = 1
            if (!times["own", key] && !(("seen", key) in local)) removed[file] = 1
        }
        for (key in files) {
            file = files[key]; old = value["seen", key]
            follows[key] = is_new || ("own", key) in local ||
                value["latest", key] == value["own", key]
            if (!count["seen"] || old == value["own", key]) continue
            if (old != "" && vital[file] && removed[file]) continue
            follows[key] = 1
            if (matches(names[key], "LOCAL_SETTINGS") || ("own", key) in local) continue
            # CONFIG REWRITE repeats the settings of included files.
            if (old == "" && (bare(key), value["own", key]) in steady) continue
            # A size that was edited on the secondary is meant for that machine.
            if (is_new && (is_size(key) || value["other", key] == value["own", key])) continue
            retire(key, old)
            if (!is_new && !(("latest", key) in local)) retire(key, value["latest", key])
        }
        for (i = 1; i <= count["own"]; i++) if (follows[keys["own", i]]) publish("latest", "own", i)
        for (i = 1; i <= count["latest"]; i++)
            if (!follows[keys["latest", i]]) publish("latest", "latest", i)
        from = is_new || ENVIRON["HAS_STARTED"] ? "own" : "started"
        for (i = 1; i <= count[from]; i++) publish("started", from, i)
        for (i = 1; i <= count["former"]; i++)
            if (i > count["former"] - ENVIRON["FORMER_MAX"]) print formers[i]
        for (i = 1; i <= count["own"]; i++) print "seen", keys["own", i], lines["own", i]
    }'

# Prints the last file of the input with the edits in the version TAKEN, or fails if it lacks none.
# The names in FORCED take that version in any case, and "harmful" there takes only such settings.
# A new line follows the same setting as it does on the primary, because the last line wins. Of the
# version "other", it takes the keys in UNDONE.
# From this node's note, it takes only what differs because of a reset.
EDITS_MERGER='
    function takes(key,    own) {
        own = value["own", key]
        if (version == "other") return index("\n" ENVIRON["UNDONE"] "\n", "\n" bare(key) "\n")
        if (own == value[version, key]) return 0
        if (!count["seen"] && is_harmful(key, own)) return 1
        if ((version, key) in local || ENVIRON["FORCED"] == "harmful") return 0
        if (count["seen"]) return own == value["seen", key]
        if (bare(key) == "user default" && hides_password()) return 1
        if ((key, own) in former) return 1
        if (is_size(key) && !ENVIRON["IS_EMPTIED"] || ("own", key) in local) return 0
        return matches(names[key], "FORCED") || own == "" && key in edited
    }
    function bytes(size) {
        return substr(size, 2) * (size ~ /g/ ? 2 ^ 30 : size ~ /m/ ? 2 ^ 20 : size ~ /k/ ? 1024 : 1)
    }
    # The primary may have the same line in another file, or a lower limit.
    function is_harmful(key, own,    limit) {
        if (has[version, names[key] own] || (own = tolower(own)) ~ /^=(0|off|false)$/) return 0
        # CONFIG REWRITE repeats the limit of an included file, which may be higher here.
        if (own == "" && is_size(key) && has[version, names[key] value[version, key]] > 1) return 0
        limit = is_size(key) ? bytes(tolower(value[version, key])) : 0
        return matches(names[key] own, "HARMFUL_SETTINGS") && !(limit && bytes(own) > limit)
    }
    # In Redis, a line for the default user overrides requirepass.
    function hides_password(    i, key, is_edited) {
        for (i = 1; i <= count[version]; i++) {
            if (bare(key = keys[version, i]) == "user default") return 0
            if (bare(key) == "requirepass" && key in edited) is_edited = 1
        }
        key = file FS "requirepass"
        return is_edited && (value["own", key] == value[version, key] || takes(key))
    }
    function group_of(key) {
        return match(key, /\t\[[^]]*\]/) ? substr(key, RSTART + 1, RLENGTH - 1) : ""
    }
    END {
        version = ENVIRON["TAKEN"]
        for (key in files) if (files[key] == file && takes(key)) taken[key] = is_changed = 1
        if (!is_changed && version != "empty") exit 1
        for (i = 1; i <= count[version]; i++) {
            key = keys[version, i]; group = group_of(key); line = lines[version, i] "\n"
            if (!(key in taken) || times["own", key] == 1 && times[version, key] == 1) {
                if (key in last) anchor = key
                if (key in taken) after[last[key]] = line after[last[key]]
                continue
            }
            if (line ~ /^!/ || group != "" && !(group in header)) {
                tail = tail (group == "" || group == open ? "" : group "\n") line; open = group
                continue
            }
            at = anchor != "" && group_of(anchor) == group ? last[anchor] : header[group] + 0
            after[at] = after[at] line
        }
        printf "%s", after[0]
        for (i = 1; i <= size; i++) {
            if (key_at[i] in taken) printf "# Replaced by Havre: "
            printf "%s\n%s", text[i], after[i]
        }
        printf "%s", tail
    }'

# Prints the keys in which the file differs from its good version, "other", as lines of trials:
# the likely culprits, the others, and those that are never tried, such as the removals from a file
# that has kept no setting. Tabs separate the trials. The keys of TLS share one.
EDITS_TRIALS='
    function list(key) {
        if (value["own", key] == value["other", key] || listed[key]++) return
        # Redis starts with too few databases, and then mixes their keys.
        if (names[key] == "databases") lost = lost FS bare(key)
        else if (names[key] ~ /(^|_)(ssl|tls)($|_(cert|key|ca|port|auth))/) tls = tls "\r" bare(key)
        else if (names[key] value["own", key] ~ /librar|plugin|\//) likely = likely FS bare(key)
        else others = others FS bare(key)
    }
    END {
        for (i = 1; i <= count["own"]; i++) {
            list(key = keys["own", i])
            if (times["other", key]) is_related = 1
        }
        for (i = 1; i <= count["other"]; i++)
            if (is_related) list(keys["other", i]); else lost = lost FS bare(keys["other", i])
        print substr(likely, 2); print substr((tls == "" ? "" : FS tls) others, 2); print lost
    }'

# Prints the keys that a reset has cost the file, and that the primary has like the good version,
# "other". Without a package to blame, the primary must also have started with them. On the
# secondary, which publishes no edits, the loss of three settings is a reset too.
EDITS_LOST='
    END {
        for (key in files) if (files[key] == file && times["other", key]) {
            if ((old = value["other", key]) == value["own", key]) continue
            if (("other", key) in local) { vital = 1; continue }
            if (old != value["latest", key]) continue
            if (old != value["started", key] && !ENVIRON["IS_REPLACED"]) continue
            lost = lost bare(key) "\n"; removed += !times["own", key]
        }
        if (ENVIRON["IS_REPLACED"] || vital && removed || ENVIRON["TAKES_OVER"] && removed >= 3)
            printf "%s", lost
    }'

# Prints each absolute path in the settings, unless it is or lies in a place for data. A server
# would start empty in a new one.
PATHS_LISTER='
    END {
        for (i = 1; i <= count["own"]; i++) {
            name = names[keys["own", i]]
            if (name ~ /^!?include/) continue
            for (n = split(value_of(lines["own", i]), words, /[ ,:;]+/); n > 0; n--) {
                if (words[n] !~ /^\//) continue
                sub(/\/*$/, "/", words[n])
                if (matches(name, "LOCAL_SETTINGS") || name ~ /data_?dir|wal_dir|^innodb_direc/)
                    places[words[n]] = 1
                else paths[words[n]] = 1
            }
        }
        for (path in paths) {
            for (place in places) if (index(path, place) == 1) paths[path] = 0
            if (paths[path]) print substr(path, 1, length(path) - 1)
        }
    }'

# Runs the program $1 after SETTINGS_READER.
with_reader() {
    LOCAL_SETTINGS=$LOCAL_SETTINGS LIST_SETTINGS=$LIST_SETTINGS FORMER_MAX=1000 LC_ALL=C \
        GROUPS_READ=${SERVER_GROUPS:+"^.($SERVER_GROUPS)(-[0-9.]+)?]"} \
        HARMFUL_SETTINGS=$HARMFUL_SETTINGS \
        VIRTUAL=$(configured virtual_addr addr 2>/dev/null) awk "$SETTINGS_READER$1"
}

# Prints each unreplicated file in the input once, if the owner of each link to it may name it.
local_files() {
    awk '/^\/[^\t]*$/ && !listed[$0]++' | while IFS= read -r file; do
        ! target_of "$file" >/dev/null || is_replicated "$file" || say "$file"
    done
}

# Prints the files that the records in the input name.
recorded_files() {
    awk -F '\t' '$1 ~ /^(file|latest|started|former)$/ { print $2 }'
}

# Prints a record for each file in the input, and then each of its lines after a tab. An emptied
# file counts as unread, because a power cut may have emptied it.
read_files() {
    while IFS= read -r file; do
        look_at_copy "$file" </dev/null
        if [ -n "$own" ]; then
            say "file$TAB$file$TAB$(grant_of "$file")"
            say "${own%.}" | sed "s/^/$TAB/"
            [ "$own" != . ] || say "unread$TAB$file"
            [ -z "$(package_backups "$file" "$EDITS_NOTE")" ] || say "replaced$TAB$file"
        elif [ -e "$file" ]; then say "unread$TAB$file"; else say "gone$TAB$file"; fi
    done
}

# Prints the backups of the file $1 that dpkg, ucf or rpm have made since the file $2 was written.
package_backups() {
    find "$1.dpkg-old" "$1.ucf-old" "$1.rpmsave" "$1.rpmorig" -maxdepth 0 -cnewer "$2" 2>/dev/null
}

# A cloned machine has the note of its original.
is_own_term() {
    ! [ -f "$COPIES/edits" ] || [ "$(head -n 1 "$COPIES/edits")" = \
        "$(head -n 1 "$EDITS_NOTE" 2>/dev/null | cut -f 1-2)$TAB$(uname -n)" ]
}

# Publishes the valid edits, and the files of TLS. $1 changes whenever the server starts, and is
# empty if that is unknown. $2 is "started" if Havre has just started the server.
publish_edits() (
    ! [ -e "$ON_TRIAL" ] && mkdir -p -- "$CARRY_NOTES" || exit 0
    umask 077
    HAS_STARTED=${2:-} listed=$(edited_files)
    [ -z "$1" ] || [ "$1" = "$(cat "$EDITS_NOTE.run" 2>/dev/null)" ] || HAS_STARTED=started
    # The minute covers a removed folder of copies, and a refusal whose cause has ended.
    state=$(fingerprint "$(say "$listed" && say "${REPLICATED_SETTINGS:-}" &&
        cat "$EDITS_NOTE.tls" 2>/dev/null)")$(this_minute)
    [ -n "$HAS_STARTED" ] || [ "$state" != "$(cat "$EDITS_NOTE.state" 2>/dev/null)" ] || exit 0
    printf '%s\n' "$listed" ${REPLICATED_SETTINGS:+"$REPLICATED_SETTINGS"} | read_files |
        with_reader "$PATHS_LISTER" | publish_folders
    if tls=$(tls_settings); then
        tls_paths "$tls" >"$EDITS_NOTE.tls"
        if ! serves_tls "$tls" || is_usable_tls "$tls"; then
            tls_sets "$tls" | for_sets publish_set && write_edits || exit
            ! serves_tls "$tls" || [ "$tls" = "$(cat "$COPIES/tls" 2>/dev/null)" ] ||
                say "$tls" | write_copy tls
        else
            [ -z "$HAS_STARTED" ] || write_edits || exit
        fi
        [ -z "$1" ] || say "$1" >"$EDITS_NOTE.run"
    fi
    say "$state" >"$EDITS_NOTE.state"
)

write_edits() {
    open_copies
    before=$(fingerprint "$listed") note=$(cat "$EDITS_NOTE" 2>/dev/null)
    term=$(say "$note" | head -n 1)
    if [ -z "$note" ] || ! is_own_term; then
        term=term$TAB$(cat /proc/sys/kernel/random/uuid)$TAB$(uname -n)
        note=$(say "$note" | grep ^seen; sed -n 's/^latest/other/p' "$COPIES/edits" 2>/dev/null)
    fi
    export HAS_STARTED
    next=$(say "$term" && { ! serves_tls "$tls" || say tls; } && {
        say "$note" | grep -v ^file
        { say "$listed"; say "$note" | recorded_files; } | local_files | read_files
    } | with_reader "$EDITS_WRITER") || return
    if [ "$next" != "$note" ]; then
        [ -n "$HAS_STARTED" ] || accepts_edits || return 0
        # After a power cut, an unsynced file could be older than the note, and would look edited.
        say "$listed" | local_files | xargs -rd '\n' timeout -k 1 "$ANSWER_LIMIT_S" sync -- 2>&-
        [ "$before" = "$(fingerprint "$listed")" ] && say "$next" | write_durably "$EDITS_NOTE" ||
            return
    fi
    next=$(say "$next" | grep -v ^seen)
    [ "$next" = "$(cat "$COPIES/edits" 2>/dev/null)" ] || say "$next" | write_copy edits
}

# Sets copied to the text of the file $1 with the edits in the version $2, and with that version of
# the names that match $3. Fails if the file would stay as it is, or may not be written. $4 may name
# this node's note in place of the copy.
merge_edits() {
    look_at_copy "$1"
    # The fallback brings a deleted file back, if the server needs it.
    [ -n "$own" ] || ! { [ -e "$1" ] || [ -s "${1%/*}/.${1##*/}.havre-good" ]; } || return
    copied=$(export TAKEN="$2" FORCED="$3"
        [ "$own" != . ] || export IS_EMPTIED=yes
        { cat "${4:-$COPIES/edits}" && say "file$TAB$1" && printf %s "${own%.}" |
            sed "s/^/$TAB/"; } | with_reader "$EDITS_MERGER" && echo .) || return
    may_write_edits "$1"
}

# Prepares replace_with_copy for the settings file $1, after look_at_copy.
may_write_edits() {
    granted=$(FILE=$1 awk -F '\t' '$1 == "file" && $2 == ENVIRON["FILE"] { print $3 }' \
        "$COPIES/edits" 2>/dev/null)
    # The primary has deleted a file without a grant.
    [ -n "$granted" ] || [ -z "$own" ] || granted=$(grant_of "$1")
    carry_kind=settings holder=${granted%% *} granted=${granted#* }
    writer_of "$1" >/dev/null
}

# Prints the files of both nodes.
files_of_both() {
    { ! [ -f "$COPIES/edits" ] || recorded_files <"$COPIES/edits"; edited_files; } | local_files
}

# Prints the names that a node takes in any case: clients may insist on TLS.
forced_names() {
    grep -qx tls "$COPIES/edits" && tls=$(tls_settings) && ! serves_tls "$tls" &&
        say '(^|_)(ssl|tls)'
}

# Prints the settings that a start would use as one file, or fails if it would take no edit.
settings_at_start() (
    ! is_own_term || exit
    forced=$(forced_names) status=1
    while IFS= read -r file; do
        ! merge_edits "$file" latest "$forced" </dev/null || own=$copied status=0
        say "${own%.}" | grep -viE '^\s*!?include'
    done <<END
$(files_of_both)
END
    exit $status
)

# Takes the other node's edits, and the files of TLS. If the latest edits prevent the start, the
# fallback finds those with which the other node has started, and then this node's own files.
adopt_edits() {
    rm -f -- "$EDITS_NOTE.state"
    adopt_folders
    # The first round may bring the includes back, which name more files.
    for _ in 1 2; do
        damaged=$(files_of_both | while IFS= read -r file; do restore_file "$file" </dev/null; done)
        [ -n "$damaged" ] || break
        say "$damaged"
    done
    if ! is_own_term; then
        forced=$(forced_names) both=$(files_of_both)
        # An interrupted fallback may have put files aside.
        for_settings_files "$PUT_EDIT_BACK" "$(with_targets "$both")"
        presume_good "$(edited_files)"
        say "$both" | while IFS= read -r file; do take_edits "$file" "$forced" </dev/null; done
        edited_files | grep -xF -e "$(recorded_files <"$COPIES/edits")" | local_files |
            while IFS= read -r file; do supply_include "$file" </dev/null; done
    fi
    tls_sets "$(tls_settings)" | adopt_sets
}

# Gives the included file $1 the primary's settings, if the server has never been able to read it.
# An unreadable file stays if the primary's has local settings, because those may restrict access.
supply_include() {
    set -- "$1" "${1%/*}/.${1##*/}.havre"
    ! as_application test -r "$1" && ! [ -s "$2-good" ] || return 0
    grep "^latest.*$TAB\$" "$COPIES/edits" | grep -qF "$TAB$1$TAB" ||
        as_application mv -fT -- "$1" "$2-replaced" 2>/dev/null
    { merge_edits "$1" latest . || merge_edits "$1" empty ''; } && replace_with_copy "$1" &&
        say "warning: $1 was missing or unreadable, so it now has the other node's settings"
}

# Brings the settings of the file $1 back, if it was emptied or reset.
restore_file() {
    look_at_copy "$1"
    [ -n "$own" ] && target=$(target_of "$1") || return 0
    if [ "$own" = . ]; then
        for_settings_files '[ -s "$good" ] || good=$started
            ! [ -s "$good" ] || [ -L "$good" ] || copy "$good" "$file"' "$target"
        look_at_copy "$1"
        if [ "$own" = . ]; then set -- "$1" .; else set -- "$1" ''; fi
        if [ -f "$COPIES/edits" ] && merge_edits "$1" latest "$2"; then replace_with_copy "$1"; fi
        look_at_copy "$1"
        [ "$own" = . ] || say "warning: $1 was empty, so its settings were restored"
        return
    fi
    [ -f "$COPIES/edits" ] || return 0
    # The checker may have seen the reset, and even have taken the file for good.
    { is_own_term && merge_edits "$1" latest '' "$EDITS_NOTE"; } || {
        versions=$(with_good_version "$1" "$target" file)
        lost=$(export TAKES_OVER=yes IS_REPLACED
            ! is_own_term || TAKES_OVER=
            IS_REPLACED=$(package_backups "$target" "${target%/*}/.${target##*/}.havre-good")
            { cat "$COPIES/edits" && say "$versions"; } | with_reader "$EDITS_LOST")
        [ -n "$lost" ] && copied=$(undo_keys "$lost" && echo .) && may_write_edits "$1"
    } && replace_with_copy "$1" && say "warning: $1 was reset, so its settings were restored"
}

# Prints the good version of the file $2 as the version "other" of the name $1. Then prints that
# file, or its edit if $3 is "edit", in the form of read_files.
with_good_version() {
    indented good "$@" | with_reader 'END { for (i = 1; i <= count["own"]; i++)
        print "other", keys["own", i], lines["own", i] }'
    indented "$3" "$@"
}

indented() {
    say "file$TAB$2"
    for_settings_files "from=\$$1"'
        [ -L "$from" ] || ! [ -f "$from" ] || timeout 5 cat -- "$from"' "$3" |
        tr -d '\000' | as_lines "$3" | awk '{ print "\t" $0 }'
}

# These two filters turn the text of the file $1 into lines of settings, and back.
as_lines() { cat; }
as_stored() { cat; }

# Prints the file in versions with the good version of the keys in the list $1.
undo_keys() (
    export TAKEN=other UNDONE="$1"
    say "$versions" | with_reader "$EDITS_MERGER"
)

# Prints the real paths of the files that SETTINGS_READER understands.
readable_settings() {
    with_targets "$(edited_files && say "${REPLICATED_SETTINGS:-}")" | while IFS= read -r file; do
        ! [ -f "$file" ] || [ -L "$file" ] || say "$file"
    done
}

# Starts with the function $1 and as many settings as possible of the file $2, whose edit prevents
# the start. Sets runs.
try_settings() {
    versions=$(with_good_version "$2" "$2" edit)
    trials=$(say "$versions" | with_reader "$EDITS_TRIALS")
    undone=$(say "$trials" | tr '\t' '\n' | grep .)
    all_undone=$undone failing=
    for row in 1 2; do
        try_keys "$1" "$2" "$(say "$trials" | sed -n ${row}p | tr '\t' '\n')"
    done
    [ "$undone" != "$all_undone" ] || return 0
    say "warning: the edit of $2 stays, except for:" \
        "$(say "$undone" | tr '\r' '\n' | cut -d ' ' -f 1 | grep . | paste -sd ' ')"
}

# Takes the trials in the list $3 off the list undone if the server starts with them, and otherwise
# tries each half. The list failing has a checksum of each such list that has not started.
try_keys() {
    [ -n "$3" ] && [ "$trials_left" -gt 0 ] && [ "$(seconds_since_boot)" -lt "$trials_end" ] ||
        return 0
    next=$(say "$undone" | grep -vxF -e "$3")
    if [ -n "$next" ] && ! say "$failing" | grep -qxF -e "$(checksum "$next")"; then
        trials_left=$((trials_left - 1)) runs=yes
        stop_attempt
        put_on_trial "$2" "$next"
        if ("$1"); then undone=$next && return; fi
        runs=no failing=$(say "$failing" && checksum "$next")
        stop_attempt
        put_on_trial "$2" "$undone"
    fi
    set -- "$@" $(($(say "$3" | wc -l) / 2))
    [ "$4" -gt 0 ] || return 0
    try_keys "$1" "$2" "$(say "$3" | sed "$4q")"
    try_keys "$1" "$2" "$(say "$3" | sed "1,$4d")"
}

put_on_trial() {
    if [ "$2" = "$all_undone" ]; then
        for_settings_files 'rm -f -- "$file"; ! is_filled "$good" || copy "$good" "$file"' "$1"
    else
        undo_keys "$(say "$2" | tr '\r' '\n')" | as_stored "$1" |
            for_settings_files 'umask 077; sh -c "$write" "$file" <&5 &&
                chmod --reference="$edit" -- "$file" &&
                chown -f --reference="$edit" -- "$file"' "$1" 5<&0
    fi
}

# Gives each file a bare version with only the settings that a trial needs, and prints the files.
# It is the last resort, because even the good version may have a setting that cannot work here.
bare_settings() (
    export KEPT_SETTINGS
    readable_settings | while IFS= read -r file; do
        versions=$(indented file "$file" "$file")
        spare=$(say "$versions" | with_reader 'END { for (key in files) {
            if (matches(names[key] value["own", key], "KEPT_SETTINGS")) continue
            if (!(("own", key) in local)) print bare(key)
        } }')
        [ -n "$spare" ] || continue
        undo_keys "$spare" | as_stored "$file" | for_settings_files 'copy "$file" "$bare" &&
            chmod u+w -- "$bare" && cat <&5 >"$bare" && echo "$file"' "$file" 5<&0
    done
)

take_edits() {
    targets=$(with_targets "$1")
    # Harmful settings leave the good version too, because a fallback would try them.
    if merge_edits "$1" latest harmful; then
        for_settings_files "is_good || { $KEEP_STARTED; }" "$targets"
        replace_with_copy "$1" && for_settings_files "$KEEP_GOOD" "$targets" &&
            say "warning: $1 now has the other node's values of the settings that can discard" \
                "data or refuse clients"
    fi
    merge_edits "$1" latest "$2" || return 0
    latest=$copied
    for_settings_files "$KEEP_STARTED; $KEEP_GOOD" "$targets"
    ! merge_edits "$1" started "$2" || [ "$copied" = "$latest" ] || ! replace_with_copy "$1" ||
        for_settings_files "$KEEP_STARTED; $KEEP_GOOD" "$targets"
    copied=$latest
    may_write_edits "$1" && replace_with_copy "$1" &&
        say "warning: $1 now has the edits that were made on the other node"
}

# Prints each line of the setting $1 with which the server has last started.
served_lines() {
    awk -F '\t' -v key="$1 " '$1 == "started" && index($3 " ", key) == 1 {
        print substr($0, length($1 $2 $3) + 4) " " }' "$COPIES/edits" 2>&-
}

# Makes the settings with which the data were last served the good version, and prints the files.
offer_served_settings() {
    [ -f "$COPIES/edits" ] || return 0
    files_of_both | while IFS= read -r file; do
        merge_edits "$file" started . </dev/null || continue
        targets=$(with_targets "$file")
        for_settings_files "$KEEP_STARTED"'
            if exists "$file"; then copy "$file" "$edit"; else make_empty "$edit"; fi' "$targets"
        replace_with_copy "$file" && for_settings_files "$KEEP_GOOD" "$targets" && say "$targets"
        for_settings_files "$PUT_EDIT_BACK" "$targets"
    done
}
