# Boots the guest from the replicated disks.
. "$PSScriptRoot\guest.ps1"

Stop-GuestAtOnce
$guest = Get-Guest
Assert-Disks $guest
if ($Refusals) { exit 1 }

# Grant access at each start, because the guest opens its disks with a per-VM account that differs
# between the nodes.
foreach ($disk in Get-VMHardDiskDrive -VM $guest) {
    icacls.exe $disk.Path /grant "NT VIRTUAL MACHINE\$($guest.Id):(F)" /Q
    if ($LASTEXITCODE -ne 0) { exit 1 }
}
Register-Guest $guest.Id
Start-VM -VM $guest
