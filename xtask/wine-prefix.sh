#!/bin/sh
# Creates the Wine prefix $WINEPREFIX (about 700 MB) with $WINELOADER, unless it already exists.
set -eu
made="$WINEPREFIX/made-by-$("$WINELOADER" --version | cut -d' ' -f1)"
[ -e "$made" ] && exit 0
mkdir -p "$WINEPREFIX"
WINEDLLOVERRIDES='mscoree,mshtml,winemenubuilder.exe=' "$WINELOADER" wineboot --init
"$WINELOADER" winecfg -v win10
# Wait for the Wine server to exit, because it writes the registry only then.
"${WINELOADER%/*}/wineserver" --wait

# Rust's standard library gets random numbers from a DLL that Wine 8 lacks, so build a substitute.
library=$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll
[ -e "$library" ] || x86_64-w64-mingw32-gcc -shared -o "$library" -x c - -ladvapi32 <<'C'
#include <windows.h>
#include <ntsecapi.h>
__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE bytes, SIZE_T count) {
    return count <= MAXDWORD && RtlGenRandom(bytes, (ULONG)count);
}
C
touch "$made"
