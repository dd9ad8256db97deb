# Builds two clean root file systems in the new folder $1, from the package sources of this machine.
#   deb   A minimal Debian with apt and systemd.
#   rpm   A stand-in for Fedora. It has the same files plus rpm and dnf, and uses bash as sh. It
#         lacks dpkg, apt and the helpers of Debian's maintainer scripts. This script builds and
#         installs one package that declares to rpm what the system's libraries provide.
# shellcheck shell=sh disable=SC2016,SC1091
set -eu
umask 022
. /etc/os-release
rm -rf --one-file-system "$1.new"
mkdir -p "$1.new"
cd "$1.new"
done=$1
set --
for list in /etc/apt/sources.list "/etc/apt/sources.list.d/$ID.sources"; do
    if grep -qs '^[^#]' "$list"; then set -- "$@" "$list"; fi
done
# Run mmdebstrap in a separate mount namespace, so that no mount is left behind if it is killed.
unshare --mount mmdebstrap --quiet --mode=root --variant=apt --include=systemd,systemd-sysv,dbus \
    --dpkgopt=force-unsafe-io \
    --customize-hook='mkdir -p "$1/dnf/partial"; APT_CONFIG=$MMDEBSTRAP_APT_CONFIG \
        apt-get -qq --download-only -o Dir::Cache::Archives="$1/dnf" install dnf rpm' \
    "$VERSION_CODENAME" deb "$@"
rm -f deb/etc/apt/sources.list deb/etc/apt/sources.list.d/*
mv deb/dnf dnf

cp -a deb rpm
for package in dnf/*.deb; do
    dpkg-deb --fsys-tarfile "$package" | tar -x --keep-directory-symlink -C rpm
done
(
    cd rpm
    rm -rf usr/bin/dpkg* usr/bin/apt* usr/bin/deb* usr/bin/perl* usr/sbin/*-rc.d usr/sbin/dpkg* \
        usr/sbin/adduser usr/sbin/addgroup usr/sbin/service etc/debian_version var/lib/dpkg
    ln -sf bash usr/bin/sh
    mkdir -p etc/rpm
    echo '%_dbpath /var/lib/rpm' >etc/rpm/macros
)
cat >system.spec <<END
Name: system
Version: 1
Release: 1
Summary: what this root has
License: various
Provides: system-release, coreutils, findutils, grep, sed, rtld(GNU_HASH)
Provides: /bin/sh, /usr/bin/awk, /usr/bin/umount
$(/usr/lib/rpm/elfdeps --provides rpm/usr/lib/*/libc.so.6 rpm/usr/lib/*/libm.so.6 \
    rpm/usr/lib/*/libgcc_s.so.1 rpm/usr/lib/*/ld-linux* | sed 's/^/Provides: /')
%description
%files
END
rpmbuild --quiet -bb system.spec -D "_topdir $PWD/build" -D "_dbpath $PWD/build"
mv build/RPMS/*/*.rpm rpm/tmp/system.rpm
chroot rpm rpm --install /tmp/system.rpm
rm -rf build dnf system.spec
mv "$done.new" "$done"
