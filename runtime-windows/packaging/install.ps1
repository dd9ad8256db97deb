<#
.SYNOPSIS
Installs or updates Havre: files, service, firewall rules, iSCSI initiator service, PATH.
.DESCRIPTION
An update restarts a running service, so run `havre evacuate` first. An update keeps the firewall
rules, unless -AllowFrom is given. If the installation fails, the old files and the service return.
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

$bundle = @(if ($Witness) { "--witness=$(Convert-Path -LiteralPath $Witness)" })
$prepare = @('prepare', '--force=1', '--downgrade=1') + $bundle
if ($PSBoundParameters.ContainsKey('AllowFrom')) {
    $from = @($AllowFrom -split '[, ]+' | Where-Object { $_ })
    if (-not $from) { throw '-AllowFrom is empty: name addresses, networks, LocalSubnet or Any' }
    $prepare += "--allow-from=$($from -join ',')"
}

# Keep the old files until all new files have been copied to the target drive. Then move the old
# files away instead of overwriting them, because a running program can only be moved.
$names = @(if ($PSScriptRoot -ne $Folder) { $Shipped })
$new = Join-Path $Folder "update-$(New-Guid)"
$old = (New-Item -ItemType Directory -Path (Join-Path $new 'old')).FullName
$names | ForEach-Object { Copy-Item -LiteralPath (Join-Path $PSScriptRoot $_) $new -Recurse }

function Move-Present([string] $Name, [string] $From, [string] $To) {
    $present = Join-Path $From $Name
    if (Test-Path -LiteralPath $present) { Move-Item -LiteralPath $present $To }
}

$moved = @()
try {
    Invoke-Step $prepare
    foreach ($name in $names) {
        Move-Present $name $Folder $old
        $moved += $name
        Move-Present $name $new $Folder
    }
    Invoke-Step (@('configure') + $bundle)
} catch {
    Write-Warning "The installation is undone, because: $_"
    try { if ($moved) { Invoke-Step halt } } catch { Write-Warning $_ }
    foreach ($name in $moved) {
        Move-Present $name $Folder $new
        Move-Present $name $old $Folder
    }
    Invoke-Step undo
    Remove-Item -LiteralPath $new -Recurse -Force -ErrorAction SilentlyContinue
    throw
}
Invoke-Step finish
Remove-Item (Join-Path $Folder 'update-*') -Recurse -Force -ErrorAction SilentlyContinue
Set-HavrePath $Folder
"$(& $Havre --version) is in $Folder. Next, in a new window: havre selftest"
