# shellcheck shell=sh disable=SC2154
# Builds the archives of the standalone witness. pack.sh sources this file and provides the
# variables that it uses.
#
# The witness is the ordinary program without the laboratory, linked statically with musl. A static
# glibc would still load the machine's own libraries to resolve names.

# Builds the program for the architecture $1.
build_witness() (
    triple=$1-unknown-linux-musl compiler=$1-linux-gnu-gcc flags='-C link-self-contained=yes'
    [ "$1" != "$(uname -m)" ] || command -v "$compiler" >/dev/null || compiler=cc
    need "$compiler" "gcc-$(echo "$1" | tr _ -)-linux-gnu"
    cd "$sources" || exit
    if [ ! -d "$(rustc --print target-libdir --target "$triple")" ]; then
        tools=${HAVRE_CROSS_TOOLS:-$sources/target/cross-tools}
        sh xtask/cross-toolchain.sh "$triple" "$tools" ||
            fail "the target $triple is missing: run \`rustup target add $triple\`"
        flags="$flags --sysroot $tools/sysroot"
    fi
    name=$(echo "$triple" | tr - _)
    setting=CARGO_TARGET_$(echo "$name" | tr '[:lower:]' '[:upper:]')
    # These would replace the flags below.
    unset RUSTFLAGS CARGO_ENCODED_RUSTFLAGS
    # The C compiler has glibc's headers, whose fortified functions musl lacks.
    export "CC_$name=$compiler" "CFLAGS_$name=-U_FORTIFY_SOURCE" CARGO_INCREMENTAL=0 \
        "${setting}_LINKER=$compiler" "${setting}_RUSTFLAGS=$flags"
    build --profile "$witness_profile" --target "$triple" --package havre-cli --bin havre \
        --no-default-features
)

# Packs the program for the architecture $1.
pack_witness() {
    name=havre-witness-$version-$revision-linux-$1 triple=$1-unknown-linux-musl
    echo "packing $name"
    top=$work/$name stripper=$1-linux-gnu-strip
    command -v "$stripper" >/dev/null || stripper='strip'
    mkdir -p "$top/state"
    mkdir -m 700 "$top/state/havre"
    "$stripper" "$strip" -o "$top/havre" "$target/$triple/$witness_profile/havre"
    cp "$here/witness/Containerfile" "$sources/LICENSE" "$top"
    cp "$sources/docs/user/witness.md" "$top/README.md"
    for part in systemd/havre-witness.service systemd/witness-user.conf witness/standalone.conf; do
        cat "$here/$part" && echo
    done >"$top/havre-witness.service"
    sh "$sources/xtask/notices.sh" havre-cli "$triple" >"$top/NOTICES"
    cat "$here/witness/NOTICES" >>"$top/NOTICES"
    tar -c -I "gzip -n$level" -f "$work/made/$name.tar.gz" --sort=name --owner=0 --group=0 \
        -C "$work" "$name"
}
