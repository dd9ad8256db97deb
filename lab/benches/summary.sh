#!/bin/sh
# Measures the data path, the failover and an idle node, beside an older release. Run it as root.
#
#   lab/benches/summary.sh PROGRAM OLDER_PROGRAM DIRECTORY
#
# DIRECTORY is on the real disk that is measured. The disks in memory need 8 GiB. The run takes about
# 20 minutes. BUSY_SECONDS changes the 600 s during which 16 threads keep the CPUs busy.
set -eu
[ $# = 3 ] || { echo "usage: $0 PROGRAM OLDER_PROGRAM DIRECTORY" >&2; exit 2; }
new=$1 old=$2
work=$(mktemp -d "$3/havre-summary.XXXXXX")
# PostgreSQL runs under its own user.
chmod 755 "$work"
memory=$(mktemp -d /dev/shm/havre-summary.XXXXXX)

remove_memory_disks() {
    for disk in a b; do
        if mountpoint -q "$work/memory-$disk"; then umount "$work/memory-$disk"; fi
    done
    rm -rf "$memory"
}
trap 'remove_memory_disks; rm -rf "$work"' EXIT
trap 'exit 130' INT TERM

for disk in a b; do
    # The image is filled first, so that the benchmark does not measure the allocation of memory.
    head -c 4G /dev/zero >"$memory/$disk"
    mkfs.ext4 -q -E nodiscard,lazy_itable_init=0,lazy_journal_init=0 "$memory/$disk"
    mkdir "$work/memory-$disk" "$work/real-$disk"
    mount -o loop "$memory/$disk" "$work/memory-$disk"
done

for kind in memory real; do
    echo "== data path, $kind"
    "$new" bench "$work/$kind-a" --target "$work/$kind-b" --beside "$old" --place second --rounds 5 \
        --only "1024 KiB" --only streams --only "write + fdatasync" --only "pgbench, 8"
done
remove_memory_disks

echo "== a timeout of 250 ms"
"$new" bench pair failover hogs --timeout 250 --rounds 5 --seconds "${BUSY_SECONDS:-600}"

for program in "$new" "$old"; do
    echo "== 32 idle modules, $program"
    "$new" bench modules --count 32 --idle 15 --program "$program"
done
