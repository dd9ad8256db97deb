# shellcheck shell=sh disable=SC2154
# Builds the zip archive and the MSI package for Windows. runtime-linux/packaging/pack.sh sources
# this file and provides the variables that it uses. Each pack_ function runs in a copy of the tree.

WINDOWS=x86_64-pc-windows-gnu
packaging=$sources/runtime-windows/packaging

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

lay_out_windows() {
    [ -f "$exe" ] || fail "$exe is missing: build it first"
    need x86_64-w64-mingw32-strip binutils-mingw-w64-x86-64
    top=$work/windows product=$work/made/havre-$version-$revision-windows-x86_64
    lay_out_modules "$sources/modules/windows" "$top/modules"
    lay_out_pages "$top/manual"
    rm -r "$top/manual/docs/man"
    x86_64-w64-mingw32-strip "$strip" -o "$top/havre.exe" "$exe"
    cp "$sources/LICENSE" "$top/LICENSE.txt"
    sh "$sources/xtask/notices.sh" havre-cli $WINDOWS >"$top/NOTICES.txt"
    sed -i 's/\r*$/\r/' "$top"/*.txt
}

pack_zip() {
    cp "$packaging"/*.ps1 "$packaging/README.txt" .
    sed -i 's/\r*$/\r/' README.txt ./*.ps1
    find . -type f | sort | zip -q -X "-$level" "$product.zip" -@
}

# An MSI version consists of numbers. Windows Installer shows the fourth, but does not compare it.
pack_msi() {
    find . -type f ! -path ./havre.exe | sort | wixl-heat --prefix ./ --var var.Tree --win64 \
        --directory-ref HavreFolder --component-group Files >../files.wxs
    wixl --arch x64 -D Win64=yes -D Tree=. -D "Version=${version%%[!0-9.]*}.$revision" \
        -o "$product.msi" "$packaging/havre.wxs" ../files.wxs
    sed '/^--/d; /^$/d' "$packaging/havre.sql" | sed -z 's/\n  */ /g; s/;\n/\n/g' |
        xargs -d '\n' msibuild "$product.msi" -q
}
