<#
.SYNOPSIS
Installs or updates Havre: files, service, firewall rules, iSCSI initiator service, PATH.
.DESCRIPTION
An update restarts a running service, so run `havre evacuate` first. An update keeps the firewall
rules, unless -AllowFrom is given.
.PARAMETER AllowFrom
Comma-separated addresses and networks that may reach Havre: nodes, browsers, load balancers.
.PARAMETER Witness
The witness's bundle from `havre cluster init`. Makes this machine the witness instead of a node.
.EXAMPLE
.\install.ps1 -AllowFrom 192.0.2.0/24,198.51.100.7
#>

#Requires -RunAsAdministrator
[CmdletBinding()]
param([string[]] $AllowFrom = 'LocalSubnet', [string] $Witness)
. (Join-Path $PSScriptRoot 'common.ps1')

if ($Witness -and -not (Test-Path -LiteralPath $Witness)) { throw "there is no bundle $Witness" }
foreach ($name in $Shipped) {
    if (-not (Test-Path -LiteralPath (Join-Path $PSScriptRoot $name))) {
        throw "$name is missing: unpack the whole archive"
    }
}

# Set up the firewall first, because Windows may reject an address. The rule names the program
# instead of its ports, so it stays valid when the ports change.
$from = @($AllowFrom -split '[, ]+' | Where-Object { $_ })
if (-not $from) { throw '-AllowFrom is empty: name addresses, networks, LocalSubnet or Any' }
if (-not (Get-NetFirewallRule -Group Havre -ErrorAction SilentlyContinue)) {
    $null = New-NetFirewallRule -DisplayName Havre -Group Havre -Direction Inbound -Action Allow `
        -Program $Havre -RemoteAddress $from
    "The firewall lets $($from -join ', ') reach Havre."
} elseif ($PSBoundParameters.ContainsKey('AllowFrom')) {
    Set-NetFirewallRule -Group Havre -RemoteAddress $from
}

$service = Get-Service Havre -ErrorAction SilentlyContinue
$wasRunning = $service -and $service.Status -ne 'Stopped'
if ($PSScriptRoot -ne $Folder) {
    # Keep the old files until all new files have been copied to the target drive. Then move the
    # old files away instead of overwriting them, because a running program can only be moved.
    $new = Join-Path $Folder "update-$(New-Guid)"
    $old = (New-Item -ItemType Directory -Path (Join-Path $new 'old')).FullName
    $Shipped | ForEach-Object { Copy-Item -LiteralPath (Join-Path $PSScriptRoot $_) $new -Recurse }
    if ($wasRunning) { Stop-Service Havre }
    foreach ($name in $Shipped) {
        $present = Join-Path $Folder $name
        if (Test-Path -LiteralPath $present) { Move-Item -LiteralPath $present $old }
        Move-Item -LiteralPath (Join-Path $new $name) $Folder
    }
    Remove-Item (Join-Path $Folder 'update-*') -Recurse -Force -ErrorAction SilentlyContinue
}

Set-HavrePath $Folder
if ($Witness) {
    Invoke-Havre cluster join $Witness
    Invoke-Havre service install --witness
} elseif (-not $service) {
    Set-Service MSiSCSI -StartupType Automatic
    Start-Service MSiSCSI
    Invoke-Havre service install
}
if ($wasRunning) { Start-Service Havre }
"$(Invoke-Havre --version) is in $Folder. Next, in a new window: havre selftest"
