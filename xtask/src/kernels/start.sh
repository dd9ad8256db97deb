#!/bin/busybox sh
# shellcheck shell=dash
# The init script of the virtual machine. machine.rs appends one `ask` line for each test, or
# `selftest`, and a final line that powers the machine off.
/bin/busybox --install -s /bin
export PATH=/bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
for module in /modules/*.ko; do
    [ -e "$module" ] && insmod "$module"
done
ip link set lo up
ulimit -n 65536
mount -t ext4 /dev/vda /disk || echo "no disk"
for name in proc sys dev; do
    mount --rbind "/$name" "/disk/$name"
done
cp /bin/busybox /disk/bin
chroot /disk /bin/busybox --install -s /bin

# ask NUMBER PROGRAM TEST: runs one test in its own process, so that a hang affects no other test.
ask() {
    timeout -k 5 900 chroot /disk "/bin/$2" --exact "$3" --test-threads=1 >/said 2>&1
    if grep -q '^test result: ok. 1 passed' /said; then
        echo "RESULT $1 ok"
    else
        tail -n 60 /said
        echo "RESULT $1 failed"
    fi
}

# Runs `havre selftest`, with the control groups and the directory that systemd would create.
selftest() {
    mount -t cgroup2 groups /disk/sys/fs/cgroup
    mkdir -p /disk/sys/fs/cgroup/system.slice /disk/run/systemd/system
    echo SELFTEST
    chroot /disk /bin/havre selftest
    echo SELFTEST
}
