<#
.SYNOPSIS
Removes Havre's service, firewall rule, PATH entry and files. Keeps the state and the disk images.
.PARAMETER Force
Uninstalls even if virtual disks exist. The files on those disks cannot be read without Havre.
.EXAMPLE
.\uninstall.ps1
#>

#Requires -RunAsAdministrator
[CmdletBinding()]
param([switch] $Force)
. (Join-Path $PSScriptRoot 'common.ps1')

# The program is deleted after these steps, so it is missing only if they have run.
if (Test-Path -LiteralPath (Join-Path $PSScriptRoot 'havre.exe')) {
    try {
        Invoke-Step 'prepare-removal', "--force=$([int] $Force.IsPresent)"
        Invoke-Step remove
    } catch {
        Invoke-Step undo
        throw
    }
    Invoke-Step finish
}
Set-HavrePath
foreach ($name in $Shipped) {
    $present = Join-Path $Folder $name
    if (Test-Path -LiteralPath $present) { Remove-Item -LiteralPath $present -Recurse -Force }
}
if (-not (Test-Path (Join-Path $Folder '*'))) {
    Remove-Item -LiteralPath $Folder -ErrorAction SilentlyContinue
}
"Havre is removed. Kept: $env:ProgramData\Havre, disk images, and the service MSiSCSI."
exit 0
