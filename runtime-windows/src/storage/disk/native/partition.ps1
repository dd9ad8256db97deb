# Formats or extends (HAVRE_ACTION) the disk with the number HAVRE_DISK, if it belongs to Havre.
Update-HostStorageCache
$disk = Get-Disk -Number $env:HAVRE_DISK
$serial = ([string]$disk.SerialNumber).Trim()
if (-not $serial -or $serial -ne $env:HAVRE_SERIAL -or $disk.BusType -ne 'iSCSI') {
    throw ('disk {0} ({1}) is not ours, and is left alone' -f $disk.Number, $serial)
}
if ($env:HAVRE_ACTION -eq 'format') {
    if ($disk.PartitionStyle -ne 'RAW') {
        throw ('disk {0} is not empty, and is left alone' -f $disk.Number)
    }
    $disk | Initialize-Disk -PartitionStyle GPT
    $partition = New-Partition -DiskPath $disk.Path -UseMaximumSize
    # Without this setting, the other node would assign a drive letter to the partition.
    $partition | Set-Partition -NoDefaultDriveLetter $true
    $null = $partition | Format-Volume -FileSystem NTFS -NewFileSystemLabel Havre -Confirm:$false
} else {
    $disk | Update-Disk
    $partition = $disk | Get-Partition | Sort-Object Offset | Select-Object -Last 1
    # Avoid Get-PartitionSupportedSize, which scans the whole volume to see how far it can shrink.
    $partition | Resize-Partition -Size ($disk.Size - $partition.Offset - 2MB)
}
