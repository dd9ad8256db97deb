# An instance of Microsoft SQL Server. See services.ps1.
$Title, $Pattern = 'SQL Server', '^sqlservr\.exe$'
$Tcp = 'MSSQLServer\SuperSocketNetLib\Tcp'

function Get-Instance([object] $Service) {
    $Service.Name -replace '^MSSQL\$'
}

# Returns the registry key of the instance, or nothing if it has none.
function Get-InstanceKey([object] $Service) {
    $top = 'SOFTWARE\Microsoft\Microsoft SQL Server'
    $id = (Get-Key "$top\Instance Names\SQL").(Get-Instance $Service)
    if ($id) { "$top\$id" }
}

# Returns the registry values with the server's arguments that begin with $Option.
function Get-Argument([string] $Key, [string] $Option) {
    (Get-Key "$Key\MSSQLServer\Parameters").PSObject.Properties |
        Where-Object { $_.Name -like 'SQLArg*' -and $_.Value -clike "$Option*" }
}

# Logs in as the caller, and returns the first column of the rows. Returns nothing if the server
# responds but admits no query, and throws if it does not respond.
# With -AfterUpgrade, it also throws while the server runs its upgrade scripts.
function Invoke-Sql([object] $Service, [string] $Query, [switch] $AfterUpgrade,
    [int] $LimitS = $AnswerLimitS) {
    $source = "(local)\$(Get-Instance $Service)" -replace '\\MSSQLSERVER$'
    $connection = New-Object System.Data.SqlClient.SqlConnection (
        "Data Source=$source;Integrated Security=true;Connect Timeout=$AnswerLimitS;Pooling=false")
    try {
        $connection.Open()
        $command = $connection.CreateCommand()
        $command.CommandText, $command.CommandTimeout = $Query, $LimitS
        $rows = $command.ExecuteReader()
        while ($rows.Read()) { [string] $rows.GetValue(0) }
    } catch {
        # These errors are responses: login refused, upgrade in progress, single-user mode, login
        # disabled, login refused by a trigger, default database unavailable.
        $cause = $_.Exception.GetBaseException()
        if ($AfterUpgrade -and $cause.Number -eq 18401) { throw "$source is being upgraded" }
        if ($cause.Number -notin 18456, 18401, 18461, 18470, 17892, 4064) {
            throw "$source does not answer: $($cause.Message)"
        }
    } finally {
        $connection.Dispose()
    }
}

# On another machine, only the same domain account can decrypt the service master key, and it needs
# the instance's value Entropy. Sources: Microsoft, "ALTER SERVICE MASTER KEY"; dbatools.
function Assert-MasterKey([object] $Service, [string] $Key) {
    $entropy = (Get-Key "$Key\Security").Entropy
    if ($Service.Account -match '^(NT [^\\]+\\|LocalSystem$)') {
        ("warning: $($Service.Name) runs as $($Service.Account), so encrypted databases, " +
            'credentials and linked servers fail after a failover: they need a domain account')
    } elseif ($entropy) {
        $remedy = 'copy the value from the node that has the data'
        Write-Same "digest of Entropy in HKLM\$Key\Security ($remedy)" (Get-Digest $entropy)
    } else {
        "warning: Entropy in HKLM\$Key\Security cannot be read: compare it between the nodes"
    }
}

# Sources: Microsoft, "sys.master_files" and "Control Transaction Durability".
function Assert-Database([object] $Service, [string] $Build) {
    $files = Invoke-Sql $Service (
        "SELECT physical_name FROM sys.master_files WHERE DB_NAME(database_id) <> 'tempdb'")
    foreach ($file in $files) { Assert-Replicated 'a file of a database' $file }
    Get-SystemLink $Service | ForEach-Object { Assert-Replicated 'a file of a database' $_.Source }
    if (-not $files) {
        ('warning: the files of the databases cannot be checked: run ' +
            'GRANT ALTER ANY DATABASE TO [NT AUTHORITY\SYSTEM]')
    }
    # Delayed durability came with SQL Server 2014, whose builds begin with 12.
    if ([int] $Build.Split('.')[0] -lt 12) { return }
    $query = "SELECT name FROM sys.databases WHERE name <> 'tempdb' AND delayed_durability_desc = "
    foreach ($name in Invoke-Sql $Service "$query'FORCED'") {
        Deny-Loss "the database $name forces delayed durability" (
            'set its DELAYED_DURABILITY to DISABLED')
    }
    foreach ($name in Invoke-Sql $Service "$query'ALLOWED'") {
        "warning: a failover may lose the commits in $name that ask for delayed durability"
    }
}

function Assert-Node([object] $Service) {
    $key = Get-InstanceKey $Service
    if (-not $key) { return Deny-Node "$($Service.Name) is no instance of a 64-bit SQL Server" }

    # The builds must match, because a newer build upgrades the databases when it opens them.
    $setup = Get-Key "$key\Setup"
    Write-Same 'SQL Server build' $setup.PatchLevel
    Write-Same 'SQL Server edition' $setup.Edition
    Assert-SharedAccount $Service
    Assert-MasterKey $Service $key

    foreach ($file in Get-VitalSetting $Service | Where-Object Kind -EQ data) {
        Assert-Replicated 'a file of master' $file.Value
    }
    $server = Get-Key "$key\MSSQLServer"
    if ($server.DefaultData) { Assert-Replicated 'the place for new databases' $server.DefaultData }
    if ($server.DefaultLog) { Assert-Replicated 'the place for new logs' $server.DefaultLog }
    if (Test-ShutOut $Service) {
        Deny-Node 'TCP/IP is off: enable it in SQL Server Configuration Manager'
    }
    if ($Service.IsRunning) {
        Assert-Database $Service $setup.PatchLevel
    } else {
        "$($Service.Name) does not run here: its databases are checked where it does"
    }
}

# The files of master name all other databases. A dynamic port is left to SQL Server.
function Get-VitalSetting([object] $Service) {
    $key = Get-InstanceKey $Service
    foreach ($argument in @(Get-Argument $key '-d') + @(Get-Argument $key '-l')) {
        Format-Setting data $argument.Value.Substring(0, 2) $argument.Value.Substring(2).Trim()
    }
    $port = (Get-Key "$key\$Tcp\IPAll").TcpPort
    if ($port) { Format-Setting port TcpPort $port }
    Format-Setting access TCP/IP (Get-Key "$key\$Tcp").Enabled
}

function Get-Endpoint([object] $Service) {
    $key = "$(Get-InstanceKey $Service)\$Tcp"
    if ((Get-Key $key).ListenOnAllIPs -eq 0) { return }
    Split-List (Get-PortInEffect $Service (Get-Key "$key\IPAll").TcpPort) | ForEach-Object { "*:$_" }
}

function Test-Older([string] $Place, [string] $Original) { Test-WrittenSince $Original $Place }

function Test-Importable([string] $Name) { $true }

# If only one file of master has left, its former version no longer fits the other file. Each
# attempt to start then repeats the import.
function Assert-Start([object] $Service) {
    $history = @(Get-PlaceHistory $Service)
    $left = @('-d', '-l' | ForEach-Object { Find-Setting $history $_ } |
        Where-Object Kind -EQ outside)
    if ($left.Count -eq 1 -and (Test-Stray $left[0].Value)) { Assert-Kept $left[0].Value }
}

function Format-Place([string] $Path) { [IO.Path]::GetFullPath($Path) }

function Edit-VitalSetting([object] $Service, [string] $Name, [string] $Value) {
    $key = Get-InstanceKey $Service
    switch ($Name) {
        TcpPort { Edit-Key "$key\$Tcp\IPAll" TcpPort $Value }
        TCP/IP { Edit-Key "$key\$Tcp" Enabled ([int] $Value) }
        default {
            foreach ($argument in Get-Argument $key $Name) {
                Edit-Key "$key\MSSQLServer\Parameters" $argument.Name "$Name$Value"
            }
        }
    }
}

function Test-Data([object] $Service, [string] $Name, [string] $Place) {
    Test-Path -LiteralPath $Place
}

function Test-ShutOut([object] $Service) {
    (Get-Key "$(Get-InstanceKey $Service)\$Tcp").Enabled -eq 0
}

function Get-ImportFolder([object] $Service) {
    $master = (Find-Setting (Get-VitalSetting $Service) '-d').Value
    if ($master -and (Test-Replicated $master)) { Split-Path $master }
}

function Get-Stray([object] $Service) {
    if ((Get-InstalledService $Service.Name).IsRunning) { Get-StrayFile $Service }
    Get-SystemLink $Service
}

# Returns the files of the databases that are online, or that Havre has taken offline. The ids 1 and
# 2 are those of master, which places.ps1 imports, and tempdb. A snapshot cannot be moved.
function Get-StrayFile([object] $Service) {
    $offline = @(Get-OfflineDatabase $Service)
    $rows = Invoke-Sql $Service (
        'SELECT d.state_desc COLLATE DATABASE_DEFAULT + NCHAR(9) + d.name + NCHAR(9) + f.name ' +
        '+ NCHAR(9) + f.physical_name FROM sys.databases d JOIN sys.master_files f ON ' +
        'f.database_id = d.database_id WHERE d.database_id > 2 AND d.source_database_id IS NULL')
    foreach ($row in $rows) {
        $state, $database, $name, $source = $row.Split("`t")
        if (($state -eq 'ONLINE' -or $database -in $offline) -and (Test-Stray $source)) {
            [pscustomobject] @{ Source = $source; Database = $database; Name = $name }
        }
    }
}

# The history names the databases that an import has taken offline, so that either node can bring
# them back after a power cut.
function Get-OfflineDatabase([object] $Service) {
    Get-PlaceHistory $Service | Where-Object Name -Like offline:* | Group-Object Name |
        Where-Object { $_.Group[-1].Value } | ForEach-Object { $_.Name -replace '^offline:' }
}

function Edit-Database([object] $Service, [string] $Name, [string] $Change) {
    $statement = "ALTER DATABASE [$($Name.Replace(']', ']]'))] $Change; SELECT 'done'"
    if (Invoke-Sql $Service $statement -LimitS $ServiceLimitS) { return }
    throw 'the login is refused'
}

function Move-File([object] $Service, [object] $File, [string] $Path) {
    $name, $Path = $File.Name, [IO.Path]::GetFullPath($Path) -replace "'", "''"
    Edit-Database $Service $File.Database "MODIFY FILE (NAME = N'$name', FILENAME = N'$Path')"
}

# The system databases model and msdb cannot go offline, and master must name the new place before
# the server stops (Microsoft, "Move System Databases"). That place is therefore a junction to the
# original's folder, so the server can start at any time. The junction's name ends with the file's.
function Connect-SystemFile([object] $Service, [object] $File, [string] $Folder) {
    $link = Get-CopyName $Folder $File.Source
    try {
        Set-Link $link (Split-Path $File.Source)
        Move-File $Service $File "$link/$(Split-Path -Leaf $File.Source)"
    } catch {
        "warning: $($File.Source) is not replicated, and cannot be moved: $_"
        if ($File.Source -notin @(Get-StrayFile $Service).Source) { return }
        Get-Item -LiteralPath $link -Force -ErrorAction Ignore | ForEach-Object { $_.Delete() }
    }
}

# Returns the files that the junctions of Connect-SystemFile still lead out to.
function Get-SystemLink([object] $Service) {
    $folder = Get-ImportFolder $Service
    if (-not $folder) { return }
    foreach ($link in Get-ChildItem -LiteralPath $folder -Force -ErrorAction Ignore) {
        if (-not $link.LinkType -or $link.Name -notmatch '^imported-\w{8}-(.+)') { continue }
        $source = "$(@($link.Target)[0])/$($Matches[1])"
        if (Test-Stray $source) { [pscustomobject] @{ Source = $source; Link = $link.FullName } }
    }
}

function Import-StoppedStray([object] $Service) {
    $folder = Get-ImportFolder $Service
    if (-not $folder) { return }
    Complete-Link $folder
    foreach ($stray in Get-SystemLink $Service) {
        $own = [IO.Directory]::CreateDirectory("$($stray.Link).copy").FullName
        $target = "$own/$(Split-Path -Leaf $stray.Source)"
        # The copy of an interrupted import may be out of date.
        [IO.File]::Delete($target)
        Import-Stray $Service $stray.Source $target { Set-Link $stray.Link $own }
    }
}

# Moves the strays beside master. A database stays offline until each file is copied and switched,
# so each file is current at whichever place master names. Source: Microsoft, "Move User Databases".
function Import-Database([object] $Service) {
    $folder = Get-ImportFolder $Service
    $strays = @(Get-StrayFile $Service)
    if ($strays) { $room = Get-Room $folder }
    $strays = @($strays | Where-Object { Test-Room $_.Source $room })
    foreach ($files in $strays | Group-Object Database) {
        if ($files.Name -in 'model', 'msdb') {
            $files.Group | ForEach-Object { Connect-SystemFile $Service $_ $folder }
            continue
        }
        Add-PlaceHistory $Service (Format-Setting note "offline:$($files.Name)" yes)
        try {
            if ($files.Name -notin (Get-OfflineDatabase $Service)) { continue }
            Edit-Database $Service $files.Name 'SET OFFLINE WITH ROLLBACK IMMEDIATE'
        } catch {
            "warning: $($files.Name) is not replicated, and cannot be taken offline for a copy: $_"
            continue
        }
        foreach ($file in $files.Group) {
            Import-Stray $Service $file.Source (Get-CopyName $folder $file.Source) {
                param($Copy)
                Move-File $Service $file $Copy
            }
        }
    }
}

function Resume-Database([object] $Service) {
    foreach ($name in Get-OfflineDatabase $Service) {
        try {
            # The database may have been dropped, or may never have gone offline.
            $count = Invoke-Sql $Service ('SELECT COUNT(*) FROM sys.databases WHERE state <> 0 ' +
                "AND name = N'$($name.Replace("'", "''"))'")
            if ($count -ne '0') { Edit-Database $Service $name 'SET ONLINE' }
            Add-PlaceHistory $Service (Format-Setting note "offline:$name" '')
        } catch {
            "warning: $name cannot be brought online: $_"
        }
    }
}

# Gives the databases time to recover, because the services that follow need them. A recovery that
# takes longer is no failure, because the instance responds meanwhile.
function Wait-Recovery([object] $Service) {
    try {
        Wait-Answer $Service {
            $names = Invoke-Sql $Service -AfterUpgrade -Query (
                "SELECT name FROM sys.databases WHERE state_desc = 'RECOVERING'")
            if ($names) { throw "still recovering: $names" }
        }
    } catch {
        "warning: $_"
    }
}

function Complete-Start([object] $Service) {
    Wait-Recovery $Service
    $known = @(Get-SystemLink $Service).Count
    try { Import-Database $Service } catch { "warning: $_" }
    Resume-Database $Service
    if (@(Get-SystemLink $Service).Count -le $known) { return }
    Invoke-Attempt $Service.Name {
        try { Import-StoppedStray $Service } catch { "warning: $_" }
        & "${env:SAFE}havre.exe" application start "--services=$($Service.Name)"
    }
    if (-not (Get-InstalledService $Service.Name).IsRunning) { throw 'SQL Server does not start' }
    Wait-Recovery $Service
}

function Assert-Answer([object] $Service) {
    $null = Invoke-Sql $Service 'SELECT 1'
}
