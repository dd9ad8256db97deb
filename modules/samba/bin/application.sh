# shellcheck shell=sh
# The Samba-specific functions of this module. services.sh sources this file.
# Variables, from <user><var> of userconfig.xml:
#   VIRTUAL_IP  the address that the checker connects to
#   PORT        the port that the checker connects to, default 445

keep_installed smbd smb

# Opens an anonymous session. A refused login counts as a response.
application_answers() {
    said=$(in_time smbclient -N -U % -I "$VIRTUAL_IP" -p "${PORT:-445}" \
        '//server/IPC$' -c exit </dev/null 2>&1)
    case $?:$said in
        126:* | 127:*) say "$said" && return 127 ;;
        124:* | *NT_STATUS_IO_TIMEOUT* | *NT_STATUS_CONNECTION_REFUSED*)
            printf '%s\n' "$said"
            return 1
            ;;
    esac
}
