#!/bin/sh
# Runs before a node accepts a configuration. Checks that the application's commands can run here.
. "${0%/*}/confcheck.sh"

if ! with_systemd || is_older "$(systemctl --version | awk '{ print $2; exit }')" 250; then
    refuse "start_command needs systemd 250 or later: create the module again with --service"
fi
for script in "${0%/*}"/*_command; do
    sh -n "$script" || refuse "bin/${script##*/} is not a valid shell script: correct it"
    program=$(grep -m 1 -v '^#' "$script" | grep -oE '^/[[:alnum:]/._-]+( |$)') || continue
    [ -x "${program% }" ] ||
        refuse "there is no program ${program% }: install it here, or correct bin/${script##*/}"
done
for_each same_owner "$(replicated_directories)"
tell_sizes
conclude
