# Prints the sector sizes of the system drive, and makes $Root a folder in which SQL Server works.
# Run this only on a disposable machine.
#
# SQL Server fails with error 5178 on a drive that reports sectors of more than 4 KB, as some
# runners do. Microsoft's remedy needs a reboot ("Troubleshoot SQL Server errors related to system
# disk sector size greater than 4 KB"). On such a runner, $Root and the instances of LocalDB are
# therefore put on a virtual disk.
param([Parameter(Mandatory)] [string] $Root)
$ErrorActionPreference = 'Stop'

function Get-LargestSector([string] $Drive) {
    $lines = fsutil.exe fsinfo sectorinfo $Drive
    if ($LASTEXITCODE -ne 0) { throw "fsutil ended with ${LASTEXITCODE}: $lines" }
    $lines | Out-Host
    $sizes = $lines -match '^PhysicalBytesPerSector' | ForEach-Object { [int] $_.Split(':')[1] }
    ($sizes | Measure-Object -Maximum).Maximum
}

$null = New-Item -ItemType Directory $Root
if ((Get-LargestSector $env:SystemDrive) -le 4096) { return }

"create vdisk file=`"$Root.vhd`" maximum=20000 type=expandable", 'attach vdisk',
    'create partition primary', 'format fs=ntfs quick', "assign mount=`"$Root`"" |
    Set-Content -Encoding Ascii "$Root.diskpart"
diskpart.exe /s "$Root.diskpart"
if ($LASTEXITCODE -ne 0) { throw "diskpart ended with $LASTEXITCODE" }

$instances = "$env:LOCALAPPDATA\Microsoft\Microsoft SQL Server Local DB\Instances"
if (Test-Path $instances) { Rename-Item $instances Instances.old }
$null = New-Item -ItemType Directory -Force "$Root\instances", (Split-Path $instances)
$null = New-Item -ItemType Junction $instances -Value "$Root\instances"
