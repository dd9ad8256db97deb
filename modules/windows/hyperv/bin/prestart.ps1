# Runs before the module starts. Ensures that the guest is not running on this node.
. "$PSScriptRoot\guest.ps1"

# After a boot, Havre may start before Hyper-V does.
Start-Service vmms
Stop-GuestAtOnce
