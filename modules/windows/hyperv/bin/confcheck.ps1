# Refuses a node on which the guest is missing, is defined differently, or could start without
# Havre.
. "$PSScriptRoot\guest.ps1"

$guest = Get-Guest
Assert-Disks $guest
if (Test-Replicated $guest.ConfigurationLocation) {
    Deny-Node "the guest's configuration must stay on each node: move it out with Move-VMStorage"
}
$wanted = [ordered] @{
    AutomaticStartAction = 'Nothing'
    AutomaticStopAction = 'ShutDown'
    AutomaticCriticalErrorAction = 'None'
    CheckpointType = 'Disabled'
}
foreach ($name in $wanted.Keys) {
    if ($guest.$name -ne $wanted[$name]) {
        Deny-Node "$name is $($guest.$name): change it with Set-VM -$name $($wanted[$name])"
    }
}
Write-Same 'generation of the guest' $guest.Generation
Get-VMHardDiskDrive -VM $guest | ForEach-Object { Write-Same 'disks' "$($_.Path)".ToLower() }
Get-VMNetworkAdapter -VM $guest | ForEach-Object { Write-Same 'MAC addresses' $_.MacAddress }
exit $Refusals
