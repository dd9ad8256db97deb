# Builds the root file system of a server and executes its systemd. Runs as PID 1 of new namespaces.
# Arguments: NAME NUMBER LABORATORY ROOT PROGRAM [DATA-DIRECTORY...]
# The disks are mounted at LABORATORY/system and LABORATORY/data.
# Source: systemd's "Container Interface"; Linux 6.1 Documentation/filesystems/overlayfs.rst.
# shellcheck shell=sh
set -eu
name=$1 number=$2 laboratory=$3 lower=$4 program=$5
shift 5
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
umask 022
mount -t proc proc /proc
cd "$laboratory/system"

# Mounts a writable overlay over the directory $1 of the root file system. The mount options contain
# no path from the user, because a comma or a colon in such a path would be read as a separator.
layer() {
    mkdir -p "lower-$1" "upper-$1" "work-$1" "root/$1"
    mount --bind "$lower/$1" "lower-$1"
    mount -t overlay -o "lowerdir=lower-$1,upperdir=upper-$1,workdir=work-$1,redirect_dir=on" \
        overlay "root/$1"
}

layer ""
for part in usr var opt srv home; do
    if ! [ -L "$lower/$part" ] && mountpoint -q "$lower/$part"; then layer $part; fi
done

mkdir -p root/proc root/sys root/dev root/run root/tmp root/.lab/shared
mount -t proc proc root/proc
# Only the network settings in /proc/sys belong to the server, so the rest is read-only.
mount --bind root/proc/sys/net root/proc/sys/net
mount --rbind root/proc/sys root/proc/sys
mount -o remount,bind,ro root/proc/sys
mount -t sysfs sysfs root/sys
mount -o remount,bind,ro root/sys
mount -t cgroup2 cgroup2 root/sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs root/run
mount -t fusectl fusectl root/sys/fs/fuse/connections
cat /proc/sys/kernel/random/uuid >root/run/boot_id
mount --bind root/run/boot_id root/proc/sys/kernel/random/boot_id
mount -t tmpfs tmpfs root/tmp
mount -t tmpfs -o mode=755 tmpfs root/dev
mkdir root/dev/pts root/dev/net
for device in null zero full random urandom tty fuse loop-control kvm net/tun; do
    if [ -c /dev/$device ]; then cp -a /dev/$device root/dev/$device; fi
done
mount -t devpts -o newinstance,ptmxmode=666,gid=5,mode=620 devpts root/dev/pts
ln -s pts/ptmx root/dev/ptmx

# The network namespace survives a power cut, so remove the previous boot's bridges and rules.
if command -v nft >/dev/null; then nft flush ruleset || true; fi
if command -v ip >/dev/null; then
    for family in -4 -6; do
        ip $family rule list 2>/dev/null | cut -d: -f1 | grep -vxE '0|3276[67]' |
            xargs -rn 1 ip $family rule delete pref || true
    done
    for link in root/sys/class/net/*; do
        link=${link##*/}
        case $link in
            lo) ;;
            net[0-9]) ip address replace "10.77.${link#net}.$number/24" dev "$link" ;;
            *) ip link delete "$link" 2>/dev/null || true ;;
        esac
    done
fi

mount --bind "$laboratory/shared" root/.lab/shared
touch root/.lab/havre
mount -o bind,ro "$program" root/.lab/havre
mkdir -p state root/.lab/state root/.lab/data root/.lab/outside
mount --bind state root/.lab/state
mount --bind "$laboratory/data" root/.lab/data

# After this step no path leads to the host's files, not even through symbolic links in the root.
cd root
pivot_root . .lab/outside
hash -r
cd /
umount --lazy /.lab/outside

# Disables every unit that is enabled in ROOT, except the basic units that services depend on.
first_boot() {
    units=/lib/systemd/system
    rm -rf /etc/systemd/system/*.target.wants /etc/systemd/system/*.target.requires \
        /etc/rc.local /etc/fstab /etc/crypttab /etc/resolv.conf /etc/machine-id /var/log/journal \
        /usr/sbin/policy-rc.d /etc/systemd/system/havre*.service /etc/systemd/system/havre*.d
    for link in /etc/rc?.d/S*; do
        if [ -L "$link" ]; then mv "$link" "${link%/*}/K${link##*/S}"; fi
    done
    find $units/*.target.wants/ -type l ! -name 'dbus.*' ! -name 'systemd-journald.*' \
        ! -name systemd-journald-dev-log.socket ! -name systemd-tmpfiles-setup.service \
        ! -name systemd-user-sessions.service -delete
    mkdir -p $units/sockets.target.wants
    if [ -e $units/dbus.socket ]; then ln -sf ../dbus.socket $units/sockets.target.wants/; fi
    tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id
    echo "$name" >/etc/hostname
    cp /.lab/shared/.hosts /etc/hosts
    : >/etc/resolv.conf
    touch /.lab/booted
}
[ -e /.lab/booted ] || first_boot

mkdir -p /var/lib/havre
mount --bind /.lab/state /var/lib/havre
count=0
for directory in "$@"; do
    count=$((count + 1))
    mkdir -p "$directory"
    [ -d /.lab/data/$count ] || cp -a "$directory/." /.lab/data/$count
    mount --bind /.lab/data/$count "$directory"
done
sync -f / /.lab/data
umount /.lab/state /.lab/data

# As on a real machine, let later mounts propagate to services that have their own mount namespace.
mount --make-rshared /
exec setpriv --bounding-set -sys_module,-sys_time,-sys_rawio,-mac_admin \
    env -i container=havre-lab /lib/systemd/systemd --system --unit=multi-user.target \
    --log-target=journal --show-status=no
