#!/bin/sh
# Runs Windows programs under wine on the laboratory machine whose directory contains this script.
#   --install                Creates the wine prefix from the template in $WINEPREFIX, and copies
#                            havre.exe to drive C:.
#   --boot                   Starts wine's server and services.
#   --state-dir DIR ARG...   Runs havre.exe. DIR is ignored, so the default directory is used.
#   PROGRAM ARG...           Runs any other program.
set -eu
machine=${0%/*}
drive=${machine%/*}/c
template=$WINEPREFIX
export WINEPREFIX="$machine/prefix" TMPDIR="$machine" WINEDEBUG=-all LC_ALL=C.UTF-8
export WINEDLLOVERRIDES='winedbg.exe,winemenubuilder.exe='
# Without its preloader, wine fails to start whenever the kernel happens to place the heap at an
# address that Windows reserves. setarch makes the addresses fixed.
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
        # Wine's server and services keep running, so they must not inherit the caller's pipes.
        exec >>"$machine/trace.log" 2>&1
        "${WINELOADER%/*}/wineserver" --persistent
        exec setarch -R "$WINELOADER" cmd /c exit
        ;;
    --state-dir)
        shift 2
        exec setarch -R "$WINELOADER" 'C:\Program Files\Havre\havre.exe' "$@"
        ;;
    *) exec setarch -R "$WINELOADER" "$@" ;;
esac
