# The installer of the tarball. pack.sh prepends lifecycle.sh to this file.
# shellcheck shell=sh

# The list of installed files, one per line, relative to the root directory.
LIST=usr/share/havre/files
NEEDRESTART=/etc/needrestart/conf.d/havre.conf

refuse() {
    say "$@"
    exit 1
}

delete_listed() {
    while read -r file; do rm -f "/$file"; done
}

copy_files() {
    [ -f $LIST ] || refuse "run the install.sh of an unpacked tarball"
    usr/bin/havre --version || refuse "the program does not run on this machine: build it here"
    # Copy all files before replacing any, so that a full disk leaves the old installation intact.
    trap 'sed "s/$/.new/" $LIST | delete_listed' EXIT
    while read -r file; do
        if [ -x "$file" ]; then mode=755; else mode=644; fi
        install -D -m $mode "$file" "/$file.new" || refuse "nothing was replaced"
    done <$LIST
    sync -f /usr/bin
    if [ -f /$LIST ]; then grep -vxFf $LIST /$LIST | delete_listed; fi
    while read -r file; do mv -f "/$file.new" "/$file"; done <$LIST
    trap - EXIT
    # An existing file may have changes of the administrator.
    [ -e $NEEDRESTART ] || install -D -m 644 usr/share/havre/needrestart.conf $NEEDRESTART
}

remove() {
    before_removal
    delete_listed </$LIST
    find /usr/share/havre /usr/share/doc/havre /usr/lib/systemd/system/havre-witness.service.d \
        -type d -empty -delete || true
    after_removal
}

case $* in
    '' | remove | purge) ;;
    *)
        echo "usage: install.sh          install or update Havre in /usr
       install.sh remove   stop and remove it; keys, modules and logs stay
       install.sh purge    delete those too; replicated data stay"
        if [ "$*" = --help ]; then exit 0; else exit 2; fi
        ;;
esac
[ "$(id -u)" = 0 ] || refuse "run this as root"
if { dpkg-query -S /usr/bin/havre || rpm -q havre; } >/dev/null 2>&1; then
    refuse "Havre is installed from a package: use apt or dnf"
fi
cd "$(dirname "$0")" || exit
umask 022
if [ $# = 0 ]; then
    copy_files
    after_installation
elif [ -f /$LIST ]; then
    remove
elif [ "$1" = remove ] || [ -e /usr/bin/havre ]; then
    refuse "Havre is not installed from a tarball"
fi
if [ "$*" = purge ]; then
    rm -f $NEEDRESTART
    purge
fi
