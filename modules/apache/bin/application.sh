# shellcheck shell=sh
# The Apache-specific functions of this module. services.sh sources this file.
# Variables, from <user><var> of userconfig.xml:
#   CHECK_ADDRESS  the address that the checker connects to, default VIRTUAL_IP
#   PORT           the port that the checker connects to, default 80

keep_installed apache2 httpd

application_answers() {
    web_server_answers "${CHECK_ADDRESS:-${VIRTUAL_IP:-localhost}}" "${PORT:-80}"
}
