# shellcheck shell=sh disable=SC2154
# Builds the zip archive for Windows. runtime-linux/packaging/pack.sh sources this file and
# provides the variables that it uses.

WINDOWS=x86_64-pc-windows-gnu

build_exe() {
    need x86_64-w64-mingw32-gcc gcc-mingw-w64-x86-64-win32
    if [ ! -d "$(rustc --print target-libdir --target $WINDOWS)" ]; then
        tools=${HAVRE_CROSS_TOOLS:-$sources/target/cross-tools}
        (cd "$sources" && sh xtask/cross-toolchain.sh $WINDOWS "$tools")
        export CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUSTFLAGS="--sysroot $tools/sysroot"
    fi
    build --profile dist --target $WINDOWS --package havre-cli
    exe=$target/$WINDOWS/dist/havre.exe
}

pack_zip() {
    echo "packing $version-$revision as zip"
    [ -f "$exe" ] || fail "$exe is missing: build it first"
    need x86_64-w64-mingw32-strip binutils-mingw-w64-x86-64
    top=$work/zip
    lay_out_modules "$sources/modules/windows" "$top/modules"
    lay_out_pages "$top/manual"
    rm -r "$top/manual/docs/man"
    x86_64-w64-mingw32-strip "$strip" -o "$top/havre.exe" "$exe"
    cp "$sources"/runtime-windows/packaging/*.ps1 "$top"
    cp "$sources/runtime-windows/packaging/README.txt" "$top"
    cp "$sources/LICENSE" "$top/LICENSE.txt"
    sh "$sources/xtask/notices.sh" havre-cli $WINDOWS >"$top/NOTICES.txt"
    sed -i 's/\r*$/\r/' "$top"/*.txt "$top"/*.ps1
    (cd "$top" && find . -type f | sort |
        zip -q -X "-$level" "$work/made/havre-$version-$revision-windows-x86_64.zip" -@)
}
