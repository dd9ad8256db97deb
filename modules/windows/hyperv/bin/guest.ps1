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

# Tells Havre which guest to turn off when it fences this node. Havre then kills the guest's worker
# process. By default Hyper-V would start the guest again, so the recovery action is set to None.
# Sources: Win32 documentation, Msvm_VirtualSystemSettingData (None is 2) and
# ModifySystemSettings.
function Register-Guest {
    [Diagnostics.CodeAnalysis.SuppressMessageAttribute('PSAvoidUsingWMICmdlet', '',
        Justification = 'Only a WMI object has GetText, which ModifySystemSettings needs.')]
    param([string] $Id)
    Set-Content -LiteralPath (Join-Path $env:SAFEUSERVAR havre.guest) -Value $Id -Encoding Ascii
    try {
        $hyperV = @{ Namespace = 'root\virtualization\v2' }
        $read = {
            Get-WmiObject @hyperV -Class Msvm_VirtualSystemSettingData |
                Where-Object { $_.InstanceID -eq "Microsoft:$Id" }
        }
        $settings = & $read
        if ($settings.AutomaticRecoveryAction -eq 2) { return }
        $settings.AutomaticRecoveryAction = 2
        $service = Get-WmiObject @hyperV -Class Msvm_VirtualSystemManagementService
        $code = $service.ModifySystemSettings($settings.GetText(1)).ReturnValue
        # 4096 means that a job makes the change.
        if ($code -notin 0, 4096) { throw "ModifySystemSettings returned $code" }
        for ($round = 0; (& $read).AutomaticRecoveryAction -ne 2; $round++) {
            if ($round -eq 20) { throw 'the setting has not changed' }
            Start-Sleep -Milliseconds 250
        }
    } catch {
        # Start the guest anyway, because it cannot boot again on a node that has lost its disks.
        "warning: cannot set AutomaticRecoveryAction, so Hyper-V may restart a fenced guest: $_"
    }
}

function Unregister-Guest {
    Remove-Item -LiteralPath (Join-Path $env:SAFEUSERVAR havre.guest) -ErrorAction SilentlyContinue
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
