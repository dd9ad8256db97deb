#!/bin/sh
# A stable toolchain lacks some parts for cross-compiling. This script installs them in DIRECTORY:
#   sysroot/         the standard library, built from the sources of exactly this rustc
#   bin/bpf-linker   only for BPF; it is linked with rustc's own libLLVM, so that their LLVM
#                    versions always match
# For the static witness, the sysroot also gets musl and LLVM's unwinder, from Debian's packages.
# This takes about 230 MB for BPF and 270 MB for Windows. The only change outside DIRECTORY is that
# rustup may add the sources to the toolchain. Exits with 3 if the sources are not available.
set -eu
usage() {
    echo "usage: $0 bpfel-unknown-none|x86_64-pc-windows-gnu|ARCH-unknown-linux-musl DIRECTORY" >&2
    exit 2
}
[ $# = 2 ] || usage
target=$1
case $target in
    bpfel-unknown-none) crates=core ;;
    x86_64-pc-windows-gnu) crates=std,panic_unwind,test ;;
    aarch64-unknown-linux-musl) crates=std,panic_unwind architecture=arm64 ;;
    x86_64-unknown-linux-musl) crates=std,panic_unwind architecture=amd64 ;;
    *) usage ;;
esac
mkdir -p "$2"
directory=$(cd "$2" && pwd)
linker=0.13.0
version=$(rustc --version | cut -d' ' -f2)
own=$(rustc --print sysroot)
library=$directory/src/$version/library

# The sources come from rustup's component, or else from Debian's package of the same version.
from_rustup() {
    installed=$own/lib/rustlib/src/rust/library
    if ! [ -e "$installed/core/src/lib.rs" ]; then
        command -v rustup >/dev/null || return 1
        timeout 60 rustup component add rust-src >/dev/null 2>&1 || return 1
    fi
    [ -e "$installed/core/src/lib.rs" ] && library=$installed
}
# Downloads the package lists of the suites $1 for the architecture $2, from the mirror that apt
# uses. Sets $options, which make apt use these lists instead of the machine's own.
read_lists() {
    command -v apt-get >/dev/null && command -v dpkg-deb >/dev/null || return 1
    mirror=$(grep -rhoE '^(URIs: |deb )[^ ]*http[^ ]*/debian/?( |$)' \
        /etc/apt/sources.list /etc/apt/sources.list.d 2>/dev/null | grep -oE 'http[^ ]*' | head -1)
    [ -n "$mirror" ] || return 1
    apt=$directory/apt
    mkdir -p "$apt/lists/partial" "$apt/cache/archives/partial" "$directory/deb"
    options="-o Dir::Etc::SourceList=/dev/null -o Dir::Etc::SourceParts=$apt
        -o Dir::State::Lists=$apt/lists -o Dir::Cache=$apt/cache -o APT::Architectures::=$2
        -o APT::Sandbox::User=root -o Acquire::Languages=none"
    cat >"$apt/debian.sources" <<S
Types: deb
URIs: $mirror
Suites: $1
Components: main
Architectures: $2
Signed-By: /usr/share/keyrings/debian-archive-keyring.gpg
S
    # shellcheck disable=SC2086 # a list of options
    timeout 120 apt-get $options -qq update
}
from_debian() {
    # Try the most likely suite first, because the package lists of all suites are large.
    for suites in trixie-backports 'trixie trixie-backports forky sid'; do
        read_lists "$suites" amd64 || continue
        # shellcheck disable=SC2086
        package=$(apt-cache $options madison rust-src |
            awk -v v="$version" 'index($3, v "+") == 1 { print $3; exit }')
        [ -n "$package" ] && break
    done
    [ -n "${package:-}" ] || return 1
    # shellcheck disable=SC2086
    (cd "$directory/deb" && timeout 120 apt-get $options -qq download "rust-src=$package") || return 1
    unpacked=$directory/unpacked
    rm -rf "$unpacked" && mkdir -p "$unpacked" "$directory/src/$version"
    dpkg-deb --fsys-tarfile "$directory"/deb/rust-src_"$version"*.deb |
        tar x -C "$unpacked" --wildcards './usr/src/rustc-*/library' || return 1
    mv "$unpacked"/usr/src/rustc-*/library "$directory/src/$version/"
    rm -rf "$unpacked" "$directory/deb"
}
if ! [ -e "$library/core/src/lib.rs" ]; then
    from_rustup || from_debian || {
        echo "the sources of rustc $version are not available from rustup or from Debian" >&2
        exit 3
    }
fi

# Build the standard library once, so that programs can be built without unstable cargo options.
made=$directory/sysroot/lib/rustlib/$target/lib
if ! [ -e "$made/done-$version" ]; then
    work=$directory/making-$target
    rm -rf "$work" && mkdir -p "$work"
    echo '#![no_std]' >"$work/lib.rs"
    printf '[package]\nname="empty"\nversion="0.0.0"\nedition="2024"\n[lib]\npath="lib.rs"\n[workspace]\n' \
        >"$work/Cargo.toml"
    (cd "$work" && env -u RUSTFLAGS RUSTC_BOOTSTRAP=1 __CARGO_TESTS_ONLY_SRC_ROOT="$library" \
        CARGO_TARGET_DIR="$work/target" \
        cargo build --quiet --release --target "$target" -Z build-std="$crates")
    rm -rf "$made" && mkdir -p "$made"
    find "$work/target/$target" \( -name '*-*.rlib' -o -name '*-*.rmeta' \) -exec cp -t "$made" {} +
    rm -f "$made"/libempty-*
    rm -rf "$work"
    touch "$made/done-$version"
fi

# Adds what rustup's musl targets contain besides the standard library.
add_musl() {
    work=$directory/making-$target
    rm -rf "$work" && mkdir -p "$work/self-contained" && cd "$work"
    # shellcheck disable=SC2086 # a list of options
    if ! read_lists bookworm "$architecture" || ! timeout 120 apt-get $options -qq download \
        "musl-dev:$architecture" "libunwind-14-dev:$architecture"; then
        echo "musl for $architecture is not available from Debian" >&2
        exit 3
    fi
    for package in *.deb; do dpkg-deb -x "$package" .; done
    cp usr/lib/*-linux-musl/*.o usr/lib/*-linux-musl/libc.a usr/lib/llvm-14/lib/libunwind.a \
        self-contained/
    compiler=${target%%-*}-linux-gnu-gcc
    for part in crtbegin.o crtbeginS.o crtend.o crtendS.o; do
        cp "$("$compiler" -print-file-name=$part)" self-contained/
    done
    # Debian compiles the unwinder for glibc, so it calls one function that musl lacks.
    "$compiler" -O2 -fPIC -x c -c -o fprintf.o - <<'C'
#include <stdarg.h>
int vfprintf(void *file, const char *format, va_list values);
int __fprintf_chk(void *file, int level, const char *format, ...) {
    va_list values;
    va_start(values, format);
    int written = vfprintf(file, format, values);
    va_end(values);
    return written;
}
C
    "$compiler-ar" rs self-contained/libunwind.a fprintf.o
    mv self-contained "$made/"
    cd "$directory" && rm -rf "$work"
}
case $target in *-musl) [ -d "$made/self-contained" ] || add_musl ;; esac

[ "$target" = bpfel-unknown-none ] || exit 0
if ! [ -x "$directory/bin/bpf-linker" ] || ! [ -e "$directory/llvm/of-$version" ]; then
    llvm=$(basename "$own"/lib/libLLVM.so.*)
    major=${llvm#libLLVM.so.}
    major=${major%%.*}
    rm -rf "$directory/llvm" && mkdir -p "$directory/llvm/lib"
    ln -s "$own/lib/$llvm" "$directory/llvm/lib/libLLVM.so"
    ln -s "$own/lib/$llvm" "$directory/llvm/lib/$llvm"
    LLVM_PREFIX=$directory/llvm CARGO_TARGET_DIR=$directory/linker cargo install bpf-linker \
        --quiet --force --version "$linker" --locked --no-default-features \
        --features "llvm-$major" --root "$directory"
    rm -rf "$directory/linker"
    touch "$directory/llvm/of-$version"
fi
echo "rustc $version, $("$directory/bin/bpf-linker" --version)"
