# The checker. Fails if the guest is not running, or has stopped sending its heartbeat.
. "$PSScriptRoot\guest.ps1"

# A guest that is booting, or has no integration services, shows NoContact. That is not a failure.
$guest = Get-Guest
if ($guest.State -ne 'Running' -or $guest.Heartbeat -eq 'LostCommunication') {
    "${env:VM_NAME}: $($guest.State), heartbeat $($guest.Heartbeat)"
    exit 1
}
