# Definitions that install.ps1 and uninstall.ps1 share.
$ErrorActionPreference = 'Stop'
$Folder = Join-Path $env:ProgramW6432 'Havre'
$Havre = Join-Path $Folder 'havre.exe'
$Shipped = 'havre.exe', 'modules', 'manual', 'LICENSE.txt', 'NOTICES.txt', 'common.ps1',
    'uninstall.ps1'

if (Get-ItemProperty 'HKLM:\SOFTWARE\Havre' -Name Package -ErrorAction SilentlyContinue) {
    throw 'Havre was installed from an MSI package: update or remove it with msiexec'
}

# Runs a step of cli/src/windows/installer.rs with the program that is beside this script.
function Invoke-Step([string[]] $Words) {
    & (Join-Path $PSScriptRoot 'havre.exe') installer-step $Havre @Words
    if ($LASTEXITCODE -ne 0) { throw "the step $($Words[0]) failed: see above" }
}

# Writes to the registry directly, because [Environment] would expand %SystemRoot% in other entries.
function Set-HavrePath([string[]] $Entries = @()) {
    $key = 'HKLM:\SYSTEM\CurrentControlSet\Control\Session Manager\Environment'
    $path = (Get-Item $key).GetValue('Path', '', 'DoNotExpandEnvironmentNames')
    $others = @($path -split ';' | Where-Object { $_ -and $_.TrimEnd('\') -ne $Folder })
    Set-ItemProperty $key -Name Path -Type ExpandString -Value (($others + $Entries) -join ';')
    # Removing any variable, even one that does not exist, makes Explorer reload the environment.
    [Environment]::SetEnvironmentVariable('HAVRE_UNSET', [NullString]::Value, 'Machine')
}
