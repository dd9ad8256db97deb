#!/bin/sh
# Windows on one machine of the laboratory, in whose directory this script lies.
#   --install                 makes its prefix from $WINEPREFIX, and puts havre.exe on drive C:
#   --boot                    starts wine's server and services
#   --state-dir DIR WORD...   havre.exe, which is left to find its own state directory
#   PROGRAM WORD...           any other program
set -eu
machine=${0%/*}
drive=${machine%/*}/c
template=$WINEPREFIX
export WINEPREFIX="$machine/prefix" TMPDIR="$machine" WINEDEBUG=-all LC_ALL=C.UTF-8
export WINEDLLOVERRIDES='winedbg.exe,winemenubuilder.exe='
case $1 in
    --install)
        mkdir -p "$WINEPREFIX/dosdevices" "$drive/ProgramData" "$drive/Program Files/Havre/modules"
        cp "$template"/*.reg "$template/.update-timestamp" "$WINEPREFIX"
        ln -s "$drive" "$WINEPREFIX/dosdevices/c:"
        ln -s / "$WINEPREFIX/dosdevices/z:"
        ln -s "$template/drive_c/windows" "$drive"
        cp -a "$template/drive_c/users" "$drive"
        cp "$HAVRE_WINDOWS_EXE" "$drive/Program Files/Havre/havre.exe"
        sync -f "$drive"
        ;;
    --boot)
        # They live on, and must not hold the pipes of the caller.
        exec >>"$machine/trace.log" 2>&1
        "${WINELOADER%/*}/wineserver" --persistent
        exec "$WINELOADER" cmd /c exit
        ;;
    --state-dir)
        shift 2
        exec "$WINELOADER" 'C:\Program Files\Havre\havre.exe' "$@"
        ;;
    *) exec "$WINELOADER" "$@" ;;
esac
