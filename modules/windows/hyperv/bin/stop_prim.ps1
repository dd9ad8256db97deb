# Shuts the guest down.
# Arguments: [force] FROM TO ACTION. A second call with "force" turns the guest off.
. "$PSScriptRoot\guest.ps1"

$guest = Get-Guest
$listens = $guest.State -eq 'Running' -and $guest.Heartbeat -ne 'LostCommunication'
if ($listens -and $args[0] -ne 'force') {
    Stop-VM -VM $guest -Force
} else {
    Stop-GuestAtOnce
}
Unregister-Guest
