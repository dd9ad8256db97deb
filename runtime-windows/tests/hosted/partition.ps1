# Tests the script that formats and extends disks, using stubs for the Storage commands. The test
# touches no disk, and runs on any system that has PowerShell.
$ErrorActionPreference = 'Stop'
$source = Join-Path $PSScriptRoot '../../src/storage/disk/native/partition.ps1'
if ((Get-Content -Raw $source).Contains('"')) { throw 'double quotes do not survive the call' }
$done = New-Object Collections.Generic.List[string]
function Update-HostStorageCache {}
function Update-Disk {}
function Get-Disk { [pscustomobject] $facts }
function Get-Partition { 16MB, 24KB | ForEach-Object { [pscustomobject] @{ Offset = $_ } } }
function Initialize-Disk { $done.Add('table') }
function New-Partition { $done.Add('partition') }
function Set-Partition { $done.Add('no letter') }
function Format-Volume { $done.Add('format') }
function Resize-Partition($Size) { $done.Add("resize to $($Size / 1MB)") }

function Test-Case($Action, $Changes, $Expected) {
    $facts = @{ SerialNumber = 'ab12 '; BusType = 'iSCSI'; PartitionStyle = 'RAW'; Size = 1GB }
    $Changes.Keys | ForEach-Object { $facts[$_] = $Changes[$_] }
    $env:HAVRE_ACTION, $env:HAVRE_DISK, $env:HAVRE_SERIAL = $Action, 99, 'ab12'
    $done.Clear()
    try { & $source } catch { $done.Add(($_.Exception.Message -replace '.*, and is ')) }
    if (($done -join ', ') -ne $Expected) { throw "$Action with $($Changes.Values): $done" }
}

Test-Case format @{} 'table, partition, no letter, format'
Test-Case format @{ SerialNumber = 'ab123' } 'left alone'
Test-Case format @{ SerialNumber = $null } 'left alone'
Test-Case format @{ BusType = 'SAS' } 'left alone'
Test-Case format @{ PartitionStyle = 'GPT' } 'left alone'
Test-Case extend @{ PartitionStyle = 'GPT' } 'resize to 1006'
Test-Case extend @{ SerialNumber = 'other' } 'left alone'
'passed'
