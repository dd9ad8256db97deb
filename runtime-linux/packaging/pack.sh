#!/bin/sh
# Implements `cargo xtask dist`. Lays out one tree of files and packs it with dpkg-deb, rpmbuild and
# tar. The formats for Windows have a separate tree: see runtime-windows/packaging/windows.sh.
# Sources: deb-control(5), deb-postinst(5), deb-prerm(5), deb-postrm(5); RPM's spec file format.
set -eu
umask 022

USAGE="usage: cargo xtask dist [OPTIONS] [deb] [rpm] [tar] [zip] [msi] [witness]
Builds Havre with the dist profile, and packs it in the named formats (default: deb, rpm and tar).
zip and msi are for Windows. witness is the static witness for aarch64 and x86-64; witness-aarch64
and witness-x86_64 build only one of them.
  --out DIR        where packages and SHA256SUMS go [target/packages]
  --revision N     the package revision; a higher revision of a version is an update [1]
  --programs DIR   do not build, and pack havre and havre-sim from DIR; for Windows, pack
                   DIR/havre.exe and use DIR/havre to package the modules
  --fast           use light compression and strip all symbols, and do not optimise the witness;
                   for tests
Example: cargo xtask dist --programs target/release deb"
SUMMARY="high availability for applications on two ordinary servers"
DESCRIPTION="Havre replicates an application's files to a second server as they are
written. When the first server fails, the second takes over its address and
starts the application. It needs no shared disk and no load balancer."
NEEDRESTART=/etc/needrestart/conf.d/havre.conf
MAINTAINER=${HAVRE_PACKAGER:-Havre maintainers <maintainers@havre.example>}

here=$(cd "$(dirname "$0")" && pwd)
sources=${here%/*/*}
target=${CARGO_TARGET_DIR:-$sources/target}
out=$target/packages revision=1 programs='' formats='' windows=''
witnesses='' witness_profile=dist
strip=--strip-debug deb_compression=xz rpm_compression=xzdio level=6

fail() {
    printf '%s\n' "$@" >&2
    exit 2
}

need() {
    command -v "$1" >/dev/null || fail "$1 is missing: install $2"
}

read_arguments() {
    while [ $# -gt 0 ]; do
        case $1 in
            --out | --revision | --programs) [ -n "${2-}" ] || fail "$1 needs a value" "$USAGE" ;;
        esac
        case $1 in
            --out) out=$2 && shift ;;
            --revision) revision=$2 && shift ;;
            --programs) programs=$2 && shift ;;
            --fast)
                strip=--strip-all deb_compression=zstd rpm_compression=zstdio level=1
                witness_profile=wine
                ;;
            deb | rpm | tar) formats="${formats% "$1"} $1" ;;
            zip | msi) case $windows in *"$1"*) ;; *) windows="$windows $1" ;; esac ;;
            witness) witnesses='aarch64 x86_64' ;;
            witness-aarch64 | witness-x86_64)
                case $witnesses in *"${1#*-}"*) ;; *) witnesses="$witnesses ${1#*-}" ;; esac
                ;;
            -h | --help) echo "$USAGE" && exit ;;
            *) fail "$1 is not known" "$USAGE" ;;
        esac
        shift
    done
    case $revision in *[!0-9]*) fail "--revision $revision: give a number" ;; esac
    case $windows in *zip*) need zip zip ;; esac
    case $windows in *msi*) need wixl wixl && need msibuild msitools ;; esac
    [ -n "$windows$witnesses" ] || : "${formats:=deb rpm tar}"
    need strip binutils
    case $formats in *deb*) need dpkg-deb "dpkg, or name other formats" ;; esac
    case $formats in *rpm*) need rpmbuild "rpm (Fedora: rpm-build), or name other formats" ;; esac
}

# Writes standard input to the path $1 below the tree's /usr.
put() {
    mkdir -p "$tree/usr/${1%/*}"
    cat >"$tree/usr/$1"
}

lay_out_programs() {
    mkdir -p "$tree/usr/bin"
    for program in havre havre-sim; do
        [ -x "$programs/$program" ] || fail "$programs/$program is missing: build it first"
        strip $strip -o "$tree/usr/bin/$program" "$programs/$program"
    done
    for unit in havre.service havre-witness.service; do
        put lib/systemd/system/$unit <"$here/systemd/$unit"
    done
    put lib/systemd/system/havre-witness.service.d/10-user.conf <"$here/systemd/witness-user.conf"
    put lib/sysusers.d/havre.conf <"$here/systemd/sysusers.conf"
    # The tarball's installer copies this file to /etc. The other formats have it there too.
    put share/havre/needrestart.conf <"$here/needrestart.conf"
    # Debian's zsh reads zsh/vendor-completions, and Fedora's reads zsh/site-functions.
    for file in bash-completion/completions/havre fish/vendor_completions.d/havre.fish \
        zsh/vendor-completions/_havre zsh/site-functions/_havre; do
        "$havre" completions "${file%%[-/]*}" >"$work/completions"
        put share/$file <"$work/completions"
    done
}

# Packages the modules in the folder $1 into the folder $2.
lay_out_modules() {
    mkdir -p "$2"
    for module in "$1"/*; do
        [ -f "$module/conf/userconfig.xml" ] || continue
        "$havre" module package --from "$module" "$2/${module##*/}.safe" >/dev/null
    done
}

# Copies the documentation to the folder $1. Pages keep their relative paths, so that links work.
lay_out_pages() (
    cd "$sources"
    mkdir -p "$1"
    cp -RL --parents ./*.md docs console/monitoring "$1"
    find modules scenarios fuzz -maxdepth 3 -name README.md -exec cp --parents -t "$1" {} +
    # Copy only known file types, because running an example leaves Terraform providers, state and
    # secrets in its folder.
    find examples -name '.*' -prune -o ! -type d \
        -regex '.*\.\(md\|tf\|tftpl\|cfg\|conf\|yml\)' \
        -exec cp -L --parents -t "$1" {} +
)

lay_out_documents() (
    cd "$sources"
    lay_out_pages "$tree/usr/share/doc/havre"
    mkdir -p "$tree/usr/share/man"
    mv "$tree/usr/share/doc/havre/docs/man" "$tree/usr/share/man/man1"
    sh xtask/notices.sh havre-cli >"$tree/usr/share/doc/havre/NOTICES"
    gzip -9n "$tree"/usr/share/man/man1/* "$tree/usr/share/doc/havre/NOTICES"
)

# Writes the script $1, which consists of lifecycle.sh followed by standard input.
script() {
    { echo '#!/bin/sh' && cat "$here/lifecycle.sh" -; } >"$1"
    chmod 755 "$1"
}

# shellcheck disable=SC2016 # $1 is expanded by the generated scripts
pack_deb() {
    architecture=$(dpkg --print-architecture)
    glibc=$(objdump -p usr/bin/* | sed -n 's/.* GLIBC_\([0-9.]*\)$/\1/p' | sort -V | tail -n 1)
    printf '%s\n' "Copyright: the authors of Havre" \
        "License: Apache-2.0, see /usr/share/common-licenses/Apache-2.0" \
        "Libraries in the programs: NOTICES.gz" >usr/share/doc/havre/copyright
    printf 'havre (%s) unstable; urgency=medium\n\n  * See CHANGELOG.md.\n\n -- %s  %s\n' \
        "$version-$revision" "$MAINTAINER" "$(date -uR -d "@${SOURCE_DATE_EPOCH:-$(date +%s)}")" |
        gzip -9n >usr/share/doc/havre/changelog.Debian.gz
    install -D -m 644 "$here/lintian-overrides" usr/share/lintian/overrides/havre
    install -D -m 644 "$here/needrestart.conf" ".$NEEDRESTART"
    mkdir DEBIAN
    echo $NEEDRESTART >DEBIAN/conffiles
    cat >DEBIAN/control <<END
Package: havre
Version: $version-$revision
Architecture: $architecture
Maintainer: $MAINTAINER
Installed-Size: $(du -sk --apparent-size usr | cut -f 1)
Depends: libc6${glibc:+ (>= $glibc)}, libgcc-s1
Recommends: systemd, iproute2, procps, ca-certificates, restic
Section: admin
Priority: optional
Description: $SUMMARY
$(echo "$DESCRIPTION" | sed 's/^/ /')
END
    find usr -type f -exec md5sum {} + | sort -k 2 >DEBIAN/md5sums
    echo 'case $1 in configure) after_installation ;; esac' | script DEBIAN/postinst
    echo 'case $1 in remove) before_removal ;; esac' | script DEBIAN/prerm
    echo 'case $1 in remove) after_removal ;; purge) purge ;; esac' | script DEBIAN/postrm
    dpkg-deb --root-owner-group -Z$deb_compression -z$level --build . "$work/made" >/dev/null
}

# rpmbuild finds the library dependencies itself. In a scriptlet, $1 is the number of versions that
# stay installed. %posttrans runs after the files of the old version have been removed.
pack_rpm() {
    install -D -m 644 "$sources/LICENSE" usr/share/licenses/havre/LICENSE
    functions=$(sed 's/%/%%/g' "$here/lifecycle.sh")
    cat >"$work/havre.spec" <<END
Name: havre
Version: $version
Release: $revision
Summary: $SUMMARY
License: Apache-2.0
Packager: $MAINTAINER
Requires: coreutils, findutils, grep, sed, /usr/bin/awk, /usr/bin/umount
Recommends: systemd, iproute, procps-ng, util-linux, ca-certificates, restic
%description
$DESCRIPTION
%install
cp -al "$PWD/usr" "%{buildroot}/"
install -D -m 644 "$here/needrestart.conf" "%{buildroot}$NEEDRESTART"
%posttrans
$functions
after_installation
%preun
$functions
if [ "\$1" = 0 ]; then before_removal; fi
%postun
$functions
if [ "\$1" = 0 ]; then after_removal; fi
%files
%config(noreplace) $NEEDRESTART
$(find usr -name '*havre*' -prune -printf '/%p\n' | sed '\|/licenses/|s/^/%license /')
END
    rpmbuild --quiet -bb "$work/havre.spec" -D "_topdir $work/rpmbuild" -D "_dbpath $work/rpmdb" \
        -D "_binary_payload w$level.$rpm_compression" -D '_build_id_links none' \
        -D '__os_install_post %{nil}' -D 'debug_package %{nil}'
    mv "$work"/rpmbuild/RPMS/*/*.rpm "$work/made"
}

pack_tar() {
    name=havre-$version-$revision-linux-$(uname -m)
    install -m 644 "$sources/LICENSE" usr/share/doc/havre/
    script install.sh <"$here/install.sh"
    cp install.sh usr/share/havre/
    : >usr/share/havre/files
    find usr -type f | sort >usr/share/havre/files
    tar -c -I "gzip -n$level" -f "$work/made/$name.tar.gz" --sort=name --owner=0 --group=0 \
        --transform "s|^|$name/|" install.sh usr
}

build() {
    "${CARGO:-cargo}" build --locked --manifest-path "$sources/Cargo.toml" \
        --target-dir "$target" "$@"
}

# shellcheck source=runtime-windows/packaging/windows.sh
. "$sources/runtime-windows/packaging/windows.sh"
# shellcheck source=runtime-linux/packaging/witness/archive.sh
. "$here/witness/archive.sh"

read_arguments "$@"
mkdir -p -- "$out"
exe=$programs/havre.exe
for architecture in $witnesses; do build_witness "$architecture"; done
if [ -z "$programs" ] && [ -n "$formats$windows" ]; then
    [ -z "$windows" ] || build_exe
    # For Windows, this build is needed only to package the modules.
    if [ -n "$formats" ]; then profile=dist; else profile=release; fi
    build --profile $profile
    programs=$target/$profile
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
tree=$work/tree havre=$programs/havre
if [ -n "$formats$windows" ]; then
    [ -x "$havre" ] || fail "$havre is missing: build it first"
    version=$("$havre" --version | cut -d ' ' -f 2)
else
    # A witness for another architecture cannot be asked for its version.
    version=$(sed -n 's/^version = "\(.*\)"/\1/p' "$sources/Cargo.toml")
fi
if [ -n "$formats" ]; then
    lay_out_programs
    lay_out_modules "$sources/modules" "$tree/usr/share/havre/modules"
    lay_out_documents
    chmod -R u=rwX,go=rX "$tree"
fi
# Both package managers sort 1.0~rc1 before 1.0.
version=$(echo "$version" | tr - '~')
mkdir "$work/made"
for format in $formats; do
    echo "packing $version-$revision as $format"
    cp -al "$tree" "$work/$format"
    (cd "$work/$format" && "pack_$format")
done
[ -z "$windows" ] || lay_out_windows
for format in $windows; do
    echo "packing $version-$revision as $format"
    cp -al "$work/windows" "$work/$format"
    (cd "$work/$format" && "pack_$format")
done
for architecture in $witnesses; do pack_witness "$architecture"; done
mv -- "$work"/made/* "$out"
cd -- "$out"
find . -maxdepth 1 -name 'havre[-_]*' -regex '.*\.\(deb\|rpm\|tar\.gz\|zip\|msi\)' \
    -printf '%P\0' | sort -z | xargs -0 sha256sum >SHA256SUMS
printf 'in %s:\n' "$PWD"
cat SHA256SUMS
