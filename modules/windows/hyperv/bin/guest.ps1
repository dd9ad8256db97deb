# Functions that manage the guest VM_NAME on this node.
. "$PSScriptRoot\common.ps1"

# Get-VM -Name is not used, because it treats * and [ ] in the name as wildcards.
function Get-Guest {
    $found = @(Get-VM | Where-Object { $_.Name -eq $env:VM_NAME })
    if ($found.Count -ne 1) {
        throw "this node has $($found.Count) guests named ${env:VM_NAME}: it needs exactly one"
    }
    $found[0]
}

# Turns the guest off and discards its saved or paused memory, because the other node may have
# changed the disks since. 'Off*' also matches OffCritical, the state while the disks are missing.
function Stop-GuestAtOnce {
    $guest = Get-Guest
    if ($guest.State -like '*Saved*') {
        Remove-VMSavedState -VM $guest
    } elseif ($guest.State -notlike 'Off*') {
        Stop-VM -VM $guest -TurnOff -Force
    }
}

# Requires replicated disks without checkpoints. Only one node would know of a checkpoint, so the
# other node would boot from the outdated parent disk.
function Assert-Disks($Guest) {
    $paths = @(Get-VMHardDiskDrive -VM $Guest | ForEach-Object { [string] $_.Path })
    if (-not $paths) { Deny-Node 'the guest has no disk: add it with Add-VMHardDiskDrive' }
    foreach ($path in $paths) {
        Assert-Replicated 'a disk of the guest' $path
        if ($path -notlike '*.vhdx') {
            Deny-Node "$path is no .vhdx: remove checkpoints, or convert it with Convert-VHD"
        }
    }
    $env:DIRECTORIES.Split('|') | Where-Object { Test-Path -LiteralPath $_ } | ForEach-Object {
        Get-ChildItem -LiteralPath $_ -Recurse -Filter *.avhdx -ErrorAction SilentlyContinue
    } | ForEach-Object {
        Deny-Node "$($_.FullName) holds the latest writes of a checkpoint: merge it with Merge-VHD"
    }
}
