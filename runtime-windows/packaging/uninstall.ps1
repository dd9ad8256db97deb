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

if (Test-Path -LiteralPath $Havre) {
    # Ignore errors, because the command fails if there is no disk.
    $disks = & { $ErrorActionPreference = 'Continue'; & $Havre volume list 2>$null }
    if ($disks -and -not $Force) {
        $disks
        throw 'These disks cannot be read without Havre: copy their files out, then use -Force'
    }
    if (Get-Service Havre -ErrorAction SilentlyContinue) {
        Stop-Service Havre
        Invoke-Havre service remove
    }
}
Get-NetFirewallRule -Group Havre -ErrorAction SilentlyContinue | Remove-NetFirewallRule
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
