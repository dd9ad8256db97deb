# MariaDB or MySQL. See services.ps1.
$Title, $Pattern = 'MariaDB or MySQL', '^(mysqld|mariadbd)\.exe$'
. "$PSScriptRoot\mariadb_files.ps1"
. "$PSScriptRoot\mariadb_tables.ps1"
. "$PSScriptRoot\mariadb_account.ps1"
# Each option's values that skip the flush, and a value that does not.
$Risks = [ordered] @{
    innodb_flush_method = '^(nosync|littlesync)$', 'unbuffered'
    default_storage_engine = '^(myisam|memory|heap)$', 'InnoDB'
}

# Returns the server's options by name, with its Product and Version. A service also reads the
# group that has its name (MySQL's manual, "Starting MySQL as a Windows Service"), which
# `mysqld --print-defaults` would leave out.
function Get-Server([object] $Service) {
    $banner = "$((Invoke-Program $Service.Program '--no-defaults', '--version').Lines)"
    if ($banner -notmatch ' Ver (\d+\.\d+)') { throw "$($Service.Program) does not run: $banner" }
    $server = @{ Version = $Matches[1]; Product = 'MySQL' }
    $groups = 'mysqld', 'server', "mysqld-$($server.Version)"
    if ($banner -match 'MariaDB') { $server.Product, $groups = 'MariaDB', @('--mysqld') }
    if ($Service.Name -ne 'MySQL') { $groups += $Service.Name }
    # Since version 8, MySQL enables the binary log by default.
    $server.HasLog = $server.Product -eq 'MySQL' -and [version] $server.Version -ge '8.0'

    $file = @($Service.Arguments -like '--defaults-file=*')
    $path = "$file" -replace '^[^=]*='
    $server.File = $path
    # MariaDB's installer puts my.ini into the data directory, which only the primary has.
    $server.IsShared = $path -and (Test-Replicated $path)
    $server.IsAbsent = $server.IsShared -and -not (Test-Path -LiteralPath $path)
    if ($server.IsAbsent) { return $server }
    $said = Invoke-Program "$($Service.Folder)/my_print_defaults.exe" ($file + $groups)
    if ($said.Code -ne 0) { throw "correct the server's settings: $($said.Lines -notlike '--*')" }
    foreach ($option in $said.Lines + $Service.Arguments) {
        if ($option -notmatch '^--(?:loose[-_])?([\w-]+)(=.*)?$') { continue }
        $name, $value = $Matches[1].Replace('-', '_'), "$($Matches[2])"
        if ($name -match '^(skip_|disable_)?log_bin$') { $server.HasLog = $name -eq 'log_bin' }
        $server["--$name"] = if ($value) { $value.Substring(1) } else { 'on' }
    }
    # The values that MySQL's SET PERSIST has stored override the option files.
    $server.Persisted = "$(Get-DataDirectory $Service $server)/mysqld-auto.cnf"
    $text = if ($server.Product -eq 'MySQL') { Read-File $server.Persisted }
    foreach ($found in [regex]::Matches("$text", '"(\w+)"\s*:\s*\{\s*"Value"\s*:\s*"([^"]*)"')) {
        $server["--$($found.Groups[1].Value)"] = $found.Groups[2].Value
    }
    $server
}

function Get-Setting([hashtable] $Server, [string] $Name, [string] $Usual) {
    if ($Server.ContainsKey("--$Name")) { $Server["--$Name"] } else { $Usual }
}

function Get-DataDirectory([object] $Service, [hashtable] $Server) {
    $base = Get-Setting $Server basedir "$($Service.Folder)/.."
    (Join-Relative $base (Get-Setting $Server datadir data)).Replace('\', '/').TrimEnd('/')
}

function Assert-Place([object] $Service, [hashtable] $Server, [string] $Data) {
    Assert-Replicated datadir $Data
    if (-not (Test-Replicated $Data)) { return }
    foreach ($name in 'innodb_data_home_dir', 'innodb_log_group_home_dir', 'innodb_undo_directory',
        'innodb_doublewrite_dir', 'aria_log_dir_path', 'log_bin', 'log_bin_index', 'relay_log') {
        Assert-Replicated $name (Join-Relative $Data (Get-Setting $Server $name '.'))
    }
    # Each entry is a path, followed by a colon and a size.
    foreach ($file in (Get-Setting $Server innodb_data_file_path).Split(';') -ne '') {
        Assert-Replicated innodb_data_file_path (Join-Relative $Data ($file -replace ':\d.*'))
    }
    foreach ($file in Get-OutsideTablespace $Server $Data) {
        Assert-Replicated 'a tablespace in innodb_directories' $file.FullName
    }
    Get-UsedTablespace $Service | ForEach-Object { Assert-Replicated 'a tablespace' $_.FullName }
    Assert-LinkReplicated $Data
    foreach ($link in Get-TableLink $Service $Data) {
        Assert-Replicated 'a table made with DATA DIRECTORY' $link.Source
    }
    foreach ($link in Get-ChildItem -LiteralPath $Data -Filter *.sym -ErrorAction SilentlyContinue) {
        Assert-Replicated "the database of $($link.Name)" "$(Read-File $link.FullName)"
    }
    if ($Server.HasLog -and (Get-Setting $Server log_bin) -eq 'on' -and
        -not "$(Get-Setting $Server log_basename)$(Get-Setting $Server pid_file)") {
        Deny-Node 'the binary log would have another name on each node: set log_bin = binlog'
    }
}

# With a binary log, InnoDB does not sync a commit, because recovery replays the commit from that
# log. Only MariaDB can be configured to sync the commit anyway.
# Source: MariaDB, "Binary Log Group Commit and InnoDB Flushing Performance".
function Assert-Durability([hashtable] $Server) {
    $isMariaDb = $Server.Product -eq 'MariaDB'
    $flush = Get-Setting $Server innodb_flush_log_at_trx_commit 1
    $syncsTwice = $isMariaDb -and $flush -eq '3'
    if ($flush -ne '1' -and -not $syncsTwice) {
        Deny-Loss "innodb_flush_log_at_trx_commit is $flush" 'set it to 1 in my.ini'
    }
    if ((Get-Setting $Server innodb_flush_method) -match $Risks.innodb_flush_method[0]) {
        Deny-Loss 'innodb_flush_method leaves out the flush' 'remove it from my.ini'
    }
    if ((Get-Setting $Server default_storage_engine) -match $Risks.default_storage_engine[0]) {
        Deny-Loss 'new tables use a storage engine that does not sync' (
            'set default_storage_engine = InnoDB in my.ini')
    }
    $period = Get-Setting $Server sync_binlog ([int] -not $isMariaDb)
    if (-not $Server.HasLog -or $period -eq '1') { return }
    if ($syncsTwice) {
        'warning: a failover may lose the end of the binary log: set sync_binlog = 1'
    } else {
        Deny-Loss "the binary log is on and sync_binlog is $period" 'set sync_binlog = 1 in my.ini'
    }
}

function Assert-Node([object] $Service) {
    $server = Get-Server $Service
    Write-Same 'version of the server' "$($server.Product) $($server.Version)"
    Assert-SharedAccount $Service
    if ($server.IsAbsent) { return 'my.ini is replicated: it is checked on the node that has it' }

    # These options determine how the data files are found and read.
    if (-not $server.IsShared) {
        foreach ($name in 'lower_case_table_names', 'innodb_page_size') {
            Write-Same "$name in my.ini" (Get-Setting $server $name).ToLowerInvariant()
        }
    }
    $data = Get-DataDirectory $Service $server
    Assert-Place $Service $server $data
    Assert-Durability $server
    if ((Get-Setting $server skip_networking) -in 'on', '1', 'true') {
        Deny-Node 'no client can connect: remove skip_networking from my.ini'
    } elseif ((Get-Setting $server bind_address) -match '^(127\.[\d.]+|localhost|::1)$') {
        'warning: only clients on this node can connect: remove bind-address from my.ini'
    }
}

function Get-VitalSetting([object] $Service) {
    $server = Get-Server $Service
    if ($server.IsShared) { Format-Setting data defaults-file $server.File }
    $source = if ($server.IsShared) { 'replicated' } else { 'local' }
    $rows = @('data datadir') + @($Folders.Keys | ForEach-Object { "fixed $_ ." }) +
        'fixed log_bin on' + @($Risks.Keys | ForEach-Object { "flush $_" }) + 'port port 3306' +
        'flush innodb_flush_log_at_trx_commit 1' +
        "flush sync_binlog $([int] ($server.Product -eq 'MySQL'))" + 'access skip_networking 0' +
        'access bind_address *'
    foreach ($row in $rows) {
        $kind, $name, $usual = -split $row
        $value = Get-Setting $server $name $usual
        if ($kind -eq 'data') { $value = Get-DataDirectory $Service $server }
        if ($Folders[$name]) { $value = "$value".Replace('\', '/') -replace '^$', '.' }
        if ($Risks[$name] -and $value -notmatch $Risks[$name][0]) { $value = 1 }
        if ($name -eq 'log_bin' -and -not $server.HasLog) { $value = 'off' }
        if ($name -eq 'sync_binlog' -and -not $server.HasLog) { $value = 1 }
        if ($server.IsAbsent) { $value = '' }
        Format-Setting $kind $name $value $source
    }
}

function Get-SettingsFile([object] $Service) {
    @($Service.Arguments -like '--defaults-file=*') -replace '^[^=]*='
    $data = (Find-Setting (Get-AcceptedSetting $Service) datadir).Value
    if ($data -and (Test-Path -LiteralPath $data)) { "$data/mysqld-auto.cnf" }
}

function Get-OptionFile([object] $Service, [hashtable] $Server) {
    if ($Server.File) { $Server.File } else { "$($Service.Folder)/../my.ini" }
}

function Edit-VitalSetting([object] $Service, [string] $Name, [string] $Value) {
    $option = "(loose_)?$($Name -replace '^log_bin$', '(skip_|disable_)?$0')".Replace('_', '[-_]')
    $argument = " (`"--$option(=[^`"]*)?`"|--$option(=(`"[^`"]*`"|\S)*)?)(?=\s|$)"
    if ($Name -eq 'defaults-file') {
        Edit-Command $Service $argument ''
        # The server accepts this option only as its first argument.
        $afterProgram = "(?<=^\s*`"?$([regex]::Escape($Service.Program))`"?)(?=\s|$)"
        return Edit-Command $Service $afterProgram " `"--$Name=$Value`""
    }
    $server = Get-Server $Service
    if ($server.IsAbsent) { throw "$($server.File) is missing" }
    if ($Folders[$Name]) {
        $data = Get-DataDirectory $Service $server
        Import-File $data $Name (Get-Setting $server $Name '.') $Value -MayHaveCrashed
    }
    if ($Risks[$Name]) { $Value = $Risks[$Name][1] }
    if (Test-Path -LiteralPath $server.Persisted) {
        Edit-File $server.Persisted $Value {
            param($Lines, $New)
            $Lines -replace "(?<=`"$Name`"\s*:\s*\{\s*`"Value`"\s*:\s*`")[^`"]*", $New
        }
    }
    $flag = if ($Name -eq 'log_bin') { @{ on = 'log_bin'; off = 'skip_log_bin' }[$Value] }
    if ($Service.Arguments -match "^--$option(=|$)") {
        return Edit-Command $Service $argument " `"--$(if ($flag) { $flag } else { "$Name=$Value" })`""
    }
    $line = if ($flag) { $flag } else { "$Name = `"$Value`"" }
    $file = Get-OptionFile $Service $server
    $own = if ($Service.Name -ne 'MySQL') { "|$([regex]::Escape($Service.Name))" }
    $groups = "^((mysqld|server|client-server|galera|mariadbd?)(-$($server.Version))?$own)$"
    Edit-Line $file $option $line $groups
    # The setting may be missing, or come from an included file.
    $server = Get-Server $Service
    $isSet = (Get-Setting $server $Name) -eq $Value
    if ($flag) { $isSet = $server.HasLog -eq ($Value -eq 'on') }
    if (-not $isSet) { Add-Line $file "[mysqld]`r`n$line" }
}

function Test-Data([object] $Service, [string] $Name, [string] $Place) {
    Test-Path -LiteralPath $(if ($Name -eq 'datadir') { "$Place/mysql" } else { $Place })
}

function Test-Importable([string] $Name) { $Name -eq 'datadir' }

function Assert-Start([object] $Service) {
    $server = Get-Server $Service
    if ($server.IsAbsent) { return }
    $data = Get-DataDirectory $Service $server
    Assert-Kept $data
    if ($IsFallback -and -not (Test-Data $Service datadir $data)) { throw "the data have left $data" }
}

function Test-ShutOut([object] $Service) {
    $server = Get-Server $Service
    (Get-Setting $server skip_networking) -in 'on', '1', 'true' -or
        -not (Test-VirtualAddress (Get-Setting $server bind_address '*'))
}

# Returns the path of the first of these programs that is installed, or else of the last.
function Find-Program([object] $Service, [string[]] $Names) {
    foreach ($name in $Names) {
        $path = "$($Service.Folder)/$name.exe"
        if (Test-Path -LiteralPath $path) { break }
    }
    $path
}

function Get-Address([hashtable] $Server) {
    (Get-Setting $Server bind_address).Split(',')[0] -replace '^(\*|0\.0\.0\.0|::|)$', '127.0.0.1'
}

function Get-Endpoint([object] $Service) {
    $server = Get-Server $Service
    if ((Get-Setting $server skip_networking) -in 'on', '1', 'true') { return }
    $port = Get-PortInEffect $Service (Get-Setting $server port 3306)
    Split-List (Get-Setting $server bind_address '*') | ForEach-Object { "${_}:$port" }
}

function Get-ClientOption([object] $Service, [hashtable] $Server) {
    '--protocol=TCP', "--host=$(Get-Address $Server)",
        "--port=$(Get-PortInEffect $Service (Get-Setting $Server port 3306))"
}

# A refused login is a response, so the probe needs no password. The client's option files are
# ignored, because they may name another server.
function Assert-Answer([object] $Service) {
    # A mistake in my.ini must not restart a running server, because it would not start again.
    try { $server = Get-Server $Service } catch { return "warning: $_" }
    $options = @(Get-ClientOption $Service $server)
    $said = Invoke-Program (Find-Program $Service mariadb-admin, mysqladmin) (
        @('--no-defaults') + $options + '--user=havre_checker', 'ping')
    if ($null -eq $said.Code -or $said.Lines -match "Can't connect|Lost connection") {
        throw "$($server.Product) does not answer: $($said.Lines)"
    }
    foreach ($step in 'Restore-Durability', 'Register-Tablespace') {
        try { & $step $Service $options } catch { "warning: $_" }
    }
    Request-Account $Service
}

function Complete-Start([object] $Service) {
    Wait-Answer $Service ${function:Assert-Answer}
}
