# Tells current files of MariaDB and MySQL from stale copies, and fetches the current ones and
# those outside the replicated directories. part_mariadb.ps1 sources this file.

# The files that the server keeps in the folder of each option.
$Folders = [ordered] @{
    innodb_data_home_dir = '^ibdata'; innodb_log_group_home_dir = '^(ib_logfile|#innodb_redo$)'
    innodb_undo_directory = '^undo'; aria_log_dir_path = '^aria_log'
}

# Returns the highest of the 64-bit big-endian numbers at these $Offsets, or 0.
function Read-Number([string] $Path, [int[]] $Offsets) {
    $head = [byte[]]::new(8200)
    try {
        $stream = [IO.File]::Open($Path, 'Open', 'Read', 'ReadWrite, Delete')
        try { $null = $stream.Read($head, 0, $head.Length) } finally { $stream.Dispose() }
    } catch {
        return 0
    }
    @($Offsets | ForEach-Object { [BitConverter]::ToUInt64($head[($_ + 7)..$_], 0) } | Sort-Object)[-1]
}

# Returns the log sequence number (LSN) of the last checkpoint, or 0. The two checkpoints of a redo
# log have other places since MariaDB 10.8, whose logs have "hys" at offset 1.
# Source: MariaDB and MySQL, storage/innobase/include/log0log.h.
function Get-Checkpoint([string] $Data) {
    $logs = @("$Data/ib_logfile0") + @(Get-ChildItem -LiteralPath "$Data/#innodb_redo" `
        -ErrorAction SilentlyContinue | Where-Object Name -NotLike *_tmp | ForEach-Object FullName)
    @($logs | ForEach-Object {
        $isRecent = (((Read-Number $_ 0) -shr 32) -band 0xFFFFFF) -eq 0x687973
        Read-Number $_ $(if ($isRecent) { 4096, 8192 } else { 520, 1544 })
    } | Sort-Object)[-1]
}

# A current copy has an unchanged file of the system tables, and every table, neither older nor
# smaller, because a copied file keeps its time. If a folder has changed since the server made ibtmp1
# at its start, the server may have dropped or rebuilt tables there.
#
# The checkpoints show whether the copy has the last writes of InnoDB. After a crash of the original,
# which leaves ibtmp1 behind, only a copy that was made after the last write counts.
function Test-Older([string] $Place, [string] $Original) {
    if (-not (Test-Path -LiteralPath "$Original/mysql")) { return $false }
    $new, $old = (Get-Checkpoint $Place), (Get-Checkpoint $Original)
    if ($new -and $new -lt $old) { return $true }
    $isProven = $new -and $old -and -not (Test-Path -LiteralPath "$Original/ibtmp1")
    $written = @(Get-ChildItem -LiteralPath $Original -File | Where-Object Name -Match '^ib(data|_log)')
    $isCopy, $marker = $false, [IO.FileInfo] "$Place/ibtmp1"
    foreach ($folder in Get-ChildItem -LiteralPath $Original -Directory) {
        if ($folder.Name.StartsWith('#') -or $folder.GetDirectories('mysql')) { continue }
        $twin = [IO.DirectoryInfo] "$Place/$($folder.Name)"
        # DROP DATABASE removes the folder, which changes its parent. A database that is younger
        # than the copy was never in it.
        if (-not $twin.Exists -and
            $folder.CreationTimeUtc -le [IO.Directory]::GetCreationTimeUtc("$Place/mysql")) {
            $twin = $twin.Parent
        }
        $hasChanged = $marker.Exists -and $twin.LastWriteTimeUtc -gt $marker.CreationTimeUtc
        foreach ($file in $folder.GetFiles()) {
            $copy = [IO.FileInfo] "$Place/$($folder.Name)/$($file.Name)"
            # Some file systems round times to 2 s.
            $lead = ($copy.LastWriteTimeUtc - $file.LastWriteTimeUtc).TotalSeconds
            if ($folder.Name -eq 'mysql' -and [math]::Abs($lead) -le 2) { $isCopy = $true }
            if ($file.Name -notmatch '^[^#].*\.(ibd|frm|M[AY]D)$') { continue }
            $written += $file
            if ($copy.Exists -and $lead -lt -2) { return $true }
            if (-not $hasChanged -and (-not $copy.Exists -or $copy.Length -lt $file.Length)) {
                return $true
            }
        }
    }
    if (-not $isCopy -or $isProven) { return -not $isCopy }
    [bool] @($written | Where-Object { Test-WrittenSince $_.FullName "$Place/mysql" })
}

# Returns the files of the option $Name in a folder, with the last written one last.
function Get-FolderFile([string] $Folder, [string] $Name) {
    Get-ChildItem -LiteralPath $Folder -ErrorAction SilentlyContinue |
        Where-Object Name -Match $Folders[$Name] | Sort-Object LastWriteTimeUtc
}

# Copies the files of the option $Name from one folder to another, if they were written later. After
# a crash, a file that was written can still have the time of its original.
function Import-File([string] $Data, [string] $Name, [string] $From, [string] $To,
    [switch] $MayHaveCrashed) {
    $From, $To = $From, $To | ForEach-Object { Join-Relative $Data $_ }
    $sources, $targets = @(Get-FolderFile $From $Name), @(Get-FolderFile $To $Name)
    if (-not $sources -or (ConvertTo-PlainPath $From) -eq (ConvertTo-PlainPath $To)) { return }
    if ($targets) {
        $lead = ($sources[-1].LastWriteTimeUtc - $targets[-1].LastWriteTimeUtc).Ticks
        if ($lead -lt 0 -or ($lead -eq 0 -and -not $MayHaveCrashed)) { return }
    }
    # A server makes new tablespaces in an empty folder. Their first page has a lower LSN.
    foreach ($source in $sources | Where-Object Name -Match '^(ibdata|undo)') {
        if ((Read-Number $source.FullName 16) -lt (Read-Number "$To/$($source.Name)" 16)) { return }
    }
    $null = [IO.Directory]::CreateDirectory($To)
    $aside = "$To/havre-old-$("$(New-Guid)".Substring(0, 8))"
    $targets | ForEach-Object { Move-Item -LiteralPath $_.FullName "$aside-$($_.Name)" }
    foreach ($source in $sources) {
        Copy-Data $source.FullName "$To/$($source.Name)" (Get-Acl -LiteralPath $source.FullName)
    }
}

# Fetches the files after `module config` has accepted another folder, and notes the folders in use.
function Initialize-Start([object] $Service) {
    $server, $history = (Get-Server $Service), @(Get-PlaceHistory $Service)
    if ($server.IsAbsent) { return }
    $data = Get-DataDirectory $Service $server
    $rows = foreach ($next in Get-VitalSetting $Service | Where-Object Kind -EQ fixed) {
        $name, $last = $next.Name, (Find-Setting $history "used:$($next.Name)").Value
        if ($last -and $Folders[$name]) { Import-File $data $name $last $next.Value }
        # After a crash, only the binary log that was in use can complete the last commits. The next
        # start restores the accepted setting.
        if ($name -eq 'log_bin' -and "$last" -notin '', 'off', $next.Value -and
            (Test-Path -LiteralPath "$data/ibtmp1") -and
            (Test-Replicated (Join-Relative $data $last))) {
            Edit-VitalSetting $Service log_bin $last
            Edit-VitalSetting (Get-InstalledService $Service.Name) sync_binlog 1
            $next.Value = $last
        }
        Format-Setting note "used:$name" $next.Value
    }
    Add-PlaceHistory $Service @($rows)
    Connect-TableCopy $Service
    try { Initialize-Account $Service } catch { "warning: cannot make the checker's account: $_" }
}

# A table that was made with DATA DIRECTORY has a link file (.isl) with its path. InnoDB refuses to
# rebuild such a table inside the data directory, so it reaches the imported ones through this
# folder, which has a junction for each database.
$TableLinks = "$("$env:DIRECTORIES".Split('|')[0].TrimEnd('\', '/')).havre-tables"

function Get-AcceptedData([object] $Service) {
    $data = (Find-Setting (Get-AcceptedSetting $Service) datadir).Value
    if ($data -and (Test-Replicated $data) -and (Test-Data $Service datadir $data)) { $data }
}

# Returns the folder of the imported tables. After a move of the data directory, the junctions still
# lead to the former one.
function Get-TableFolder([object] $Service, [string] $Data) {
    $used = (Find-Setting (Get-PlaceHistory $Service) used:tables).Value
    if ($used -and (Test-Path -LiteralPath $used)) { $used } else { "$Data/mysql/havre-tables" }
}

# Returns the link files, each with the Source where its table is. Only a node that has served has
# the junctions.
function Get-TableLink([object] $Service, [string] $Data) {
    $links = Get-ChildItem -LiteralPath $Data -Filter *.isl -Recurse -Depth 1 -ErrorAction Ignore
    $folder = if ($links) { Get-TableFolder $Service $Data }
    foreach ($link in $links) {
        $place = "$(Get-Content -LiteralPath $link.FullName -Encoding UTF8 -ErrorAction Ignore)"
        # A rebuild can leave the link file of its temporary table behind.
        if (-not $place -or $link.Name.StartsWith('#sql')) { continue }
        # A table that is renamed into another database can stay in the former one's folder.
        $base, $table = $place -split '[\\/](?=[^\\/]+[\\/][^\\/]+$)'
        $isLinked = (ConvertTo-PlainPath $base) -eq (ConvertTo-PlainPath $TableLinks)
        $isImported = [IO.File]::Exists("$folder/$table") -or -not [IO.File]::Exists($place)
        if ($isLinked -and $isImported) { $place = "$folder/$table" }
        [pscustomobject] @{ Source = Join-Relative $Data $place; TableLink = $link }
    }
}

function Get-Stray([object] $Service) {
    $data = Get-AcceptedData $Service
    if (-not $data) { return }
    Get-StrayLink $data
    foreach ($link in Get-ChildItem -LiteralPath $data -Filter *.sym) {
        $source = "$(Read-File $link.FullName)".Trim()
        if ((Test-Stray $source) -and [IO.Directory]::GetFileSystemEntries($source)) {
            [pscustomobject] @{ Source = $source; Link = $link.FullName }
        }
    }
    Get-TableLink $Service $data | Where-Object { Test-Stray $_.Source }
}

# Renames a file or folder, if it exists, so that its name is free again.
function Move-Aside([string] $Path) {
    if (-not (Test-Path -LiteralPath $Path)) { return }
    [IO.Directory]::Move($Path, "$Path.havre-old-$("$(New-Guid)".Substring(0, 8))")
}

# Makes this node's junctions lead to the imported tables, which follow a moved data directory.
function Connect-TableCopy([object] $Service) {
    $data = Get-AcceptedData $Service
    if (-not $data) { return }
    $folder, $own = (Get-TableFolder $Service $data), "$data/mysql/havre-tables"
    if (-not (Test-Path -LiteralPath $folder)) { return }
    if ($folder -ne $own) {
        try {
            Move-Aside $own
            Copy-Data $folder $own (Get-Acl -LiteralPath $folder)
            $folder = $own
        } catch {
            "warning: the imported tables stay in ${folder}: $_"
        }
    }
    Add-PlaceHistory $Service (Format-Setting note used:tables $folder)
    $null = [IO.Directory]::CreateDirectory($TableLinks)
    $permissions = Get-Acl -LiteralPath $folder
    # The inherited permissions would be lost, because the parent is another one.
    if ($permissions) { $permissions.SetAccessRuleProtection($true, $true) }
    Set-Acl -LiteralPath $TableLinks -AclObject $permissions
    Complete-Link $TableLinks
    foreach ($database in Get-ChildItem -LiteralPath $folder -Directory) {
        $link = "$TableLinks/$($database.Name)"
        $old = Get-Item -LiteralPath $link -Force -ErrorAction SilentlyContinue
        if ($old -and -not $old.LinkType) { Move-Aside $link }
        Set-Link $link $database.FullName
    }
}

function Import-StoppedStray([object] $Service) {
    $data = Get-AcceptedData $Service
    if (-not $data) { return }
    Complete-Link $data
    # After a crash, which leaves ibtmp1 behind, the recovery needs each table at its old place. The
    # checker then asks for a clean restart.
    if (Test-Path -LiteralPath "$data/ibtmp1") { return }
    $folder = Get-TableFolder $Service $data
    # The server makes a real folder among the junctions if it rebuilds a table of another database.
    foreach ($real in Get-ChildItem -LiteralPath $TableLinks -Directory -ErrorAction Ignore) {
        if ($real.LinkType -or $real.Name -like '*.havre-*') { continue }
        $copy = "$folder/$($real.Name)"
        if (-not (Test-Path -LiteralPath $copy)) { Import-Stray $Service $real.FullName $copy {} }
    }
    foreach ($stray in Get-Stray $Service) {
        if ($stray.TableLink) { Import-Table $Service $stray $folder; continue }
        # A folder directly in the data directory would count as a database.
        Import-Stray $Service $stray.Source (Get-CopyName "$data/mysql" $stray.Source) {
            param($Copy)
            if ($stray.Link -notlike '*.sym') { return Set-Link $stray.Link $Copy }
            Write-File $stray.Link ([Text.Encoding]::UTF8.GetBytes($Copy))
            Sync-File $stray.Link
        }
    }
}

function Import-Table([object] $Service, [object] $Stray, [string] $Folder) {
    $link = $Stray.TableLink
    $database, $file = $link.Directory.Name, "$($link.BaseName).ibd"
    # The name may be taken by the copy of an interrupted import, or by a renamed table.
    $used = @(Get-TableLink $Service $link.Directory.Parent.FullName).Source |
        ForEach-Object { ConvertTo-PlainPath $_ }
    $target = "$Folder/$database/$file"
    if ((ConvertTo-PlainPath $target) -notin $used) { Move-Aside $target }
    $taken = Get-Item -LiteralPath "$TableLinks/$database" -Force -ErrorAction Ignore
    if (($taken -and -not $taken.LinkType) -or (Test-Path -LiteralPath $target)) {
        $database = Split-Path -Leaf (Get-CopyName $Folder $database)
    }
    $null = [IO.Directory]::CreateDirectory("$Folder/$database")
    $null = [IO.Directory]::CreateDirectory($TableLinks)
    Complete-Link $TableLinks
    Import-Stray $Service $Stray.Source "$Folder/$database/$file" {
        Set-Link "$TableLinks/$database" "$Folder/$database"
        $path = [IO.Path]::GetFullPath("$TableLinks/$database/$file")
        Write-File $link.FullName ([Text.Encoding]::UTF8.GetBytes($path))
        Sync-File $link.FullName
        # The original would keep the application from creating that table again.
        try { Move-Aside $Stray.Source } catch { Write-Verbose 'The original keeps its name.' }
    }
}
