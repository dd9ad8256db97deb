# shellcheck shell=sh
# Checks of disk images, for confcheck.

# Prints the $3-byte number at offset $2 of the file $1, or 0 if the file is too short. $4 is the
# byte order (default: little).
number_at() {
    number=$(od -An --endian="${4:-little}" -t "u$3" -j "$2" -N "$3" -- "$1" 2>/dev/null)
    echo $((${number:-0}))
}

# Succeeds if the file $1 has the text $3 at offset $2.
has_text() {
    [ "$(tail -c "+$(($2 + 1))" -- "$1" | head -c ${#3} | tr -d '\000')" = "$3" ]
}

# Prints the size in bytes that the partition table or superblock of the raw image $1 declares.
# Prints 0 if the format is unknown.
# Source: UEFI specification, chapter 5 (GPT and MBR); the superblocks of ext4 and XFS.
bytes_promised() {
    if has_text "$1" 512 'EFI PART'; then
        echo $((($(number_at "$1" 544 8) + 1) * 512))
    elif has_text "$1" 0 XFSB; then
        echo $(($(number_at "$1" 4 4 big) * $(number_at "$1" 8 8 big)))
    elif [ "$(number_at "$1" 1080 2)" = $((0xEF53)) ]; then
        echo $(($(number_at "$1" 1028 4) << (10 + $(number_at "$1" 1048 4))))
    elif [ "$(number_at "$1" 510 2)" = $((0xAA55)) ]; then
        partitions_end "$1"
    else
        echo 0
    fi
}

partitions_end() {
    most=0
    for entry in 446 462 478 494; do
        # A FAT or NTFS boot sector has the same signature as an MBR, but code or text at this
        # offset.
        case $(number_at "$1" $entry 1) in 0 | 128) ;; *) most=0 && break ;; esac
        end=$(($(number_at "$1" $((entry + 8)) 4) + $(number_at "$1" $((entry + 12)) 4)))
        most=$((end > most ? end : most))
    done
    echo $((most * 512))
}

refuse_incomplete() {
    refuse "$1 is incomplete or damaged ($2): copy it again while the guest is off;" \
        "if the other node has the good one, remove the guest's files here"
}

require_whole_raw() {
    size=$(stat -L -c %s -- "$1") promised=$(bytes_promised "$1")
    if [ "$size" -lt "$promised" ]; then
        refuse_incomplete "$1" "$size bytes of $promised"
    elif [ "$size" = 0 ] || [ $((size % 512)) != 0 ]; then
        refuse_incomplete "$1" "$size bytes are no whole disk"
    elif has_text "$1" 512 'EFI PART' && ! has_text "$1" $((promised - 512)) 'EFI PART'; then
        refuse_incomplete "$1" "the partition table at its end is missing"
    elif [ "$promised" = 0 ]; then
        warn "$1 has no partition table, ext4 or XFS, so it does not show whether it is complete"
    fi
}

require_whole_qcow2() {
    said=$(in_time qemu-img check --force-share -f qcow2 -- "$1" 2>&1)
    case $? in
        # Status 3 means leaked clusters, which are normal after a power cut.
        0 | 3) ;;
        124) warn "$1 is too large to be checked now; run: qemu-img check $1" ;;
        *) refuse_incomplete "$1" "qemu-img check: $(printf '%s\n' "$said" | head -n 1)" ;;
    esac
}

# Prints the name of a program, other than Havre, that has the file $1 open for writing.
writer_of() {
    pattern=$(printf '%s\n' "$1" | sed 's/[][*?\\]/\\&/g')
    find /proc/[0-9]*/fd -lname "$pattern" -perm -u+w -printf '%h/../comm\n' 2>/dev/null |
        xargs -r cat 2>/dev/null | grep -v -m 1 -e '^havre' -e '^exe$'
}

# Prints the field $1 from $about, which holds the output of qemu-img info.
told() {
    printf '%s\n' "$about" | sed -n "s/^ *$1: //p" | head -n 1
}

# Checks the image $2 and its backing files. $1 describes the image in messages. $3 is its format,
# if known.
require_image() {
    require_replicated "$1" "$2"
    set -- "$1" "$(realpath -m -- "$2")" "${3:-}" "${4:-0}"
    # Skip the remaining checks on a secondary, whose copy changes constantly. The primary runs
    # them.
    [ -w "$DIRECTORY" ] || return 0
    if ! [ -f "$2" ] || [ "$4" -gt 200 ]; then
        refuse "$1, $2, is no file or builds on itself: copy it there, or correct its name"
        return
    fi
    if ! about=$(in_time qemu-img info --force-share ${3:+-f "$3"} -- "$2" 2>&1); then
        refuse_incomplete "$2" "$(printf '%s\n' "$about" | head -n 1)"
        return
    fi
    format=$(told 'file format') writer=$(writer_of "$2")
    found "$2: $format, $(told 'virtual size')"
    case $writer:$format in
        qemu-system*:* | qemu-kvm:* | kvm:*) found "$2 is in use: its content is not checked" ;;
        :raw) require_whole_raw "$2" ;;
        :qcow2) require_whole_qcow2 "$2" ;;
        :*) refuse "$2 has the format $format: use qemu-img convert -O qcow2" ;;
        *) refuse "$writer still writes $2: wait until it has ended" ;;
    esac
    [ -z "$(told 'data file')" ] || require_replicated "the data file of $2" "$(told 'data file')"
    backing=$(told 'backing file' | sed 's/.* (actual path: \(.*\))$/\1/')
    [ -n "$backing" ] || return 0
    require_image "the backing file of $2" "$backing" "$(told 'backing file format')" $(($4 + 1))
}
