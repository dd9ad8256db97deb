#!/bin/sh
# Prints the licence texts of the libraries in a program, for its package.
# Usage: notices.sh CRATE [TARGET]
set -eu
cd "$(dirname "$0")/.."
target=${2:-$(rustc --print host-tuple)}
libraries=$("${CARGO:-cargo}" tree --locked -p "$1" --target "$target" -e normal,no-proc-macro \
    --prefix none --format '{p} {l}')
printf '%s\n' "$libraries" | grep -v '^havre-\|(\*)$' | sort -u |
    while read -r name version licence; do
        printf '\n==== %s %s: %s\n\n' "$name" "$version" "$licence"
        set -- "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$name-${version#v}"
        find "$1" -maxdepth 1 -type f -iregex '.*/\(licen[cs]e\|copy\|notice\)[^/]*' -exec cat {} +
    done
if printf '%s\n' "$libraries" | grep -q '^havre-console '; then
    printf '\n==== uPlot v1.6.32: MIT\n\n'
    cat console/assets/uplot/LICENSE
fi
