<#
.SYNOPSIS
Installs, updates and removes the MSI package on a throw-away machine with real Windows.
.DESCRIPTION
Checks what wine cannot show: the firewall, the event log, and the rollback of an update.
.PARAMETER Packages
A folder with the zip archive, and with revisions 1 and 2 of the MSI package.
#>

#Requires -RunAsAdministrator
[CmdletBinding()]
param([string] $Packages = '.')
$ErrorActionPreference = 'Stop'
$folder = Join-Path $env:ProgramW6432 'Havre'
$first, $second = 1, 2 | ForEach-Object { (Get-Item "$Packages\havre-*-$_-windows-*.msi").FullName }
$script:runs = 0

function Assert([string] $What, [bool] $Holds) {
    if (-not $Holds) { throw "not true: $What" }
    "ok: $What"
}

function Invoke-Msi([int] $Code, [string] $Verb, [string] $Package, [string] $Options = '') {
    $script:runs++
    $line = "$Verb `"$Package`" /qn /l*v `"$PWD\msi-$script:runs.log`" $Options"
    $ended = (Start-Process msiexec $line -Wait -PassThru).ExitCode
    Assert "msiexec $line exits with $Code (it did with $ended)" ($ended -eq $Code)
}

function Get-Entry {
    [Environment]::GetEnvironmentVariable('Path', 'Machine') -split ';' | Where-Object { $_ -eq $folder }
}

function Get-Rule { Get-NetFirewallRule -DisplayName Havre -ErrorAction SilentlyContinue }

function Assert-Present([string] $From) {
    Assert 'the service runs' ((Get-Service Havre).Status -eq 'Running')
    Assert 'the initiator starts at boot' ((Get-Service MSiSCSI).StartType -eq 'Automatic')
    Assert 'the modules are there' (Test-Path "$folder\modules\mirror.safe")
    Assert 'PATH has one entry' (@(Get-Entry).Count -eq 1)
    Assert 'there is one rule' (@(Get-Rule).Count -eq 1)
    Assert "it admits $From" ((Get-Rule | Get-NetFirewallAddressFilter).RemoteAddress -eq $From)
    $program = (Get-Rule | Get-NetFirewallApplicationFilter).Program
    Assert 'it names the program' ($program -eq "$folder\havre.exe")
}

function Assert-Absent {
    Assert 'the service is gone' (-not (Get-Service Havre -ErrorAction SilentlyContinue))
    Assert 'the files are gone' (-not (Test-Path $folder))
    Assert 'the entry in PATH and the rule are gone' (-not (Get-Entry) -and -not (Get-Rule))
    Assert 'the state is kept' (Test-Path "$env:ProgramData\Havre")
}

Expand-Archive (Get-Item "$Packages\havre-*-1-windows-*.zip").FullName "$env:TEMP\havre-zip" -Force
& "$env:TEMP\havre-zip\install.ps1" -AllowFrom 192.0.2.7
Invoke-Msi 0 /i $first
Assert-Present 192.0.2.7
Assert 'the script is gone' (-not (Test-Path "$folder\uninstall.ps1"))

# A damaged bundle fails the update after the files have been replaced.
Set-Content "$folder\NOTICES.txt" 'old'
Set-Content "$env:TEMP\no.bundle" 'no bundle'
Invoke-Msi 1603 /i $second "WITNESS=`"$env:TEMP\no.bundle`""
Assert-Present 192.0.2.7
Assert 'the old files are back' ((Get-Content "$folder\NOTICES.txt") -eq 'old')
$logged = (Get-EventLog Application -Source Havre -Newest 200).ReplacementStrings
Assert 'the event log has the reason' (@($logged -match 'cluster join').Count -gt 0)

Invoke-Msi 0 /i $second 'ALLOWFROM=192.0.2.8'
Assert-Present 192.0.2.8
Assert 'a modified file is replaced' ((Get-Item "$folder\NOTICES.txt").Length -gt 100)
Invoke-Msi 0 /x $second
Assert-Absent

Invoke-Msi 1603 /i $first 'ALLOWFROM=nowhere'
Assert-Absent
Invoke-Msi 0 /i $first
Assert-Present LocalSubnet
Invoke-Msi 0 /x $first
Assert-Absent
