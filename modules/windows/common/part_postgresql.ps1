# PostgreSQL, as a service that was made by `pg_ctl register`. See services.ps1.
# Source: PostgreSQL, pgwin32_CommandLine and pgwin32_ServiceMain in src/bin/pg_ctl/pg_ctl.c.
$Title, $Pattern = 'PostgreSQL', '^pg_ctl\.exe$'
$Durable = 'fsync', 'synchronous_commit', 'full_page_writes'
# The pause after a failed attempt to make the checker's role.
$RolePauseS = 600

# Returns the argument that follows an option in the service's command.
function Get-Option([object] $Service, [string] $Option) {
    $place = [array]::LastIndexOf($Service.Arguments, $Option)
    if ($place -ge 0) { $Service.Arguments[$place + 1] }
}

# Returns the settings of a file and of the files that it includes, as NAME=VALUE.
function Read-Setting([string] $Path, [int] $Depth = 0) {
    foreach ($line in Read-File $Path) {
        if ($line -notmatch "^\s*(\w+)[\s=]*(?:'([^']*)'|([^\s#]*))") { continue }
        $name, $value = $Matches[1], "$($Matches[2])$($Matches[3])"
        if ($name -notlike 'include*') {
            "$name=$value"
        } elseif ($Depth -lt 10) {
            $files = Join-Relative ($Path -replace '[\\/][^\\/]*$') $value
            if ($name -eq 'include_dir') {
                $files = Get-ChildItem -LiteralPath $files -ErrorAction SilentlyContinue |
                    Where-Object Name -Like *.conf | Sort-Object Name | ForEach-Object FullName
            }
            foreach ($file in $files) { Read-Setting $file ($Depth + 1) }
        }
    }
}

# Returns the folder of the data. If postgresql.conf names one, -D names only that file's folder.
function Get-DataDirectory([object] $Service) {
    $folder = Get-Option $Service '-D'
    $named = @(Read-Setting "$folder/postgresql.conf") -like 'data_directory=*'
    if ($named) { $named[-1] -replace '^\w+=' } else { $folder }
}

# Returns all settings as NAME=VALUE. The last value of a setting wins.
function Get-Setting([object] $Service) {
    Read-Setting "$(Get-Option $Service '-D')/postgresql.conf"
    Read-Setting "$(Get-DataDirectory $Service)/postgresql.auto.conf"
    $options = -split "$(Get-Option $Service '-o')"
    $options -creplace '^-F$', 'fsync=off' -creplace '^-[-c]' -replace '-(?=.*=)', '_'
}

function Test-Off([string[]] $Settings, [string] $Name) {
    "$($Settings -like "$Name=*" | Select-Object -Last 1)" -match '=(off?|f\w*|no?|0)$'
}

function Assert-Node([object] $Service) {
    $data = Get-Option $Service '-D'
    if (-not $data) {
        return Deny-Node "$($Service.Name) names no data directory: make it with pg_ctl register -D"
    }
    # After its own time limit, pg_ctl reports the service as stopped and leaves the server running.
    $limit = (Get-Option $Service '-t') -as [int]
    if (-not $limit) { $limit = 60 }
    if ($limit -lt $ServiceLimitS) {
        Deny-Node ("$($Service.Name) gives up a crash recovery after $limit s: add -t " +
            "$ServiceLimitS to its ImagePath under HKLM\SYSTEM\CurrentControlSet\Services")
    }
    Assert-SharedAccount $Service
    $banner = "$((Invoke-Program $Service.Program '--version').Lines)"
    Write-Same 'PostgreSQL version' ($banner -replace '^\D*(9\.\d+|\d+).*', '$1')

    $settings = @(Get-Setting $Service)
    foreach ($name in $Durable | Where-Object { Test-Off $settings $_ }) {
        Deny-Loss "$name is off" "set $name = on in postgresql.conf"
    }
    Assert-Replicated 'the data directory' $data
    $settings -like 'data_directory=*' | Select-Object -Last 1 |
        ForEach-Object { Assert-Replicated data_directory ($_ -replace '^\w+=') }
    $data = Get-DataDirectory $Service
    Assert-LinkReplicated $data
    Assert-LinkReplicated "$data/pg_tblspc"
}

function Get-SettingsFile([object] $Service) {
    $folder = Get-Option $Service '-D'
    if (-not (Test-Path -LiteralPath "$folder/")) { return }
    "$folder/postgresql.conf", "$folder/pg_hba.conf"
    Get-ChildItem -LiteralPath "$folder/conf.d" -ErrorAction SilentlyContinue |
        Where-Object Name -Like *.conf | ForEach-Object FullName
    $data = Get-DataDirectory $Service
    if (Test-Data $Service data_directory $data) { "$data/postgresql.auto.conf" }
}

function Get-VitalSetting([object] $Service) {
    $folder = Get-Option $Service '-D'
    Format-Setting data '-D' $folder
    $data = if (Test-Data $Service '-D' $folder) { Get-DataDirectory $Service }
    Format-Setting data data_directory "$data".Replace('\', '/') replicated
    if ($env:ACCEPT_LOSS -eq 'yes') { return }
    $settings = @(Get-Setting $Service)
    $Durable | ForEach-Object { Format-Setting flush $_ ([int] -not (Test-Off $settings $_)) }
}

function Edit-VitalSetting([object] $Service, [string] $Name, [string] $Value) {
    if ($Name -eq '-D') { return Edit-Command $Service ' -D ("[^"]*"|\S+)' " -D `"$Value`"" }
    if ($Name -eq 'data_directory') {
        $file = "$(Get-Option $Service '-D')/postgresql.conf"
        if (-not (Test-Path -LiteralPath $file)) { throw "$file is missing" }
        return Add-Line $file "$Name = '$Value'"
    }
    # The command's options override every file.
    $options = "$(Get-Option $Service '-o') -c $Name=on".Trim()
    $place = if ($Service.Arguments -ccontains '-o') { ' -o ("[^"]*"|\S+)' } else { '$' }
    Edit-Command $Service $place " -o `"$options`""
}

# pg_control has the system identifier at offset 0, and the last checkpoint's position at 32
# (PostgreSQL, src/include/catalog/pg_control.h). Another system has none of the original's rows.
function Test-Older([string] $Place, [string] $Original) {
    try {
        $new, $old = $Place, $Original | ForEach-Object {
            $control = [IO.File]::ReadAllBytes("$_/global/pg_control")
            @{ System = "$($control[0..7])"; Checkpoint = [BitConverter]::ToUInt64($control, 32) }
        }
        $new.System -ne $old.System -or $new.Checkpoint -lt $old.Checkpoint
    } catch {
        $false
    }
}

function Test-Importable([string] $Name) { $true }

function Test-Data([object] $Service, [string] $Name, [string] $Place) {
    Test-Path -LiteralPath "$Place/$(if ($Name -eq '-D') { 'postgresql.conf' } else { 'global' })"
}

# Returns the folders in which links lead to the WAL and to the tablespaces.
function Get-LinkFolder([object] $Service) {
    $data = (Find-Setting (Get-AcceptedSetting $Service) data_directory).Value
    if (-not $data) { $data = Get-DataDirectory $Service }
    if (Test-Replicated $data) { $data, "$data/pg_tblspc" }
}

function Get-ImportFolder([object] $Service) { @(Get-LinkFolder $Service)[0] }

function Get-Stray([object] $Service) {
    Get-LinkFolder $Service | ForEach-Object { Get-StrayLink $_ }
}

function Import-StoppedStray([object] $Service) {
    $folders = @(Get-LinkFolder $Service)
    if (-not $folders) { return }
    Complete-Link $folders
    # After a crash, the recovery may repeat CREATE TABLESPACE, which restores the old link. The
    # checker then asks for a clean restart.
    if (Test-Path -LiteralPath "$($folders[0])/postmaster.pid") { return }
    foreach ($stray in Get-Stray $Service) {
        Import-Stray $Service $stray.Source (Get-CopyName $folders[0] $stray.Source) {
            param($Copy)
            Set-Link $stray.Link $Copy
        }
    }
}

# With another program on its IPv4 port, the server would run on IPv6 alone. The options -p and -h
# are not settings of the form NAME=VALUE, so they leave the endpoint unknown.
function Get-Endpoint([object] $Service) {
    $all = @('port=5432', 'listen_addresses=localhost') + @(Get-Setting $Service)
    if ($all -cmatch '^-[phi]') { return }
    $port, $addresses = 'port', 'listen_addresses' |
        ForEach-Object { @($all -like "$_=*")[-1] -replace '^\w+=' }
    Split-List $addresses | ForEach-Object { "${_}:$port" }
}

function Assert-Answer([object] $Service) {
    # Lines 4 and 6 hold the server's port and its first address (src/include/utils/pidfile.h).
    $lock = @(Read-File "$(Get-DataDirectory $Service)/postmaster.pid")
    # Old versions have no pg_isready.
    $program = "$($Service.Folder)/pg_isready.exe"
    if ($lock.Count -lt 6 -or -not (Test-Path -LiteralPath $program)) { return }
    $address = $lock[5].Trim() -replace '^(\*|0\.0\.0\.0|::|)$', 'localhost'
    $port = $lock[3].Trim()
    $said = Invoke-Program $program '-h', $address, '-p', $port, '-U', 'postgres', '-t', '0'
    # The code is 1 during a recovery, and 0 even if the login would be refused.
    if ($said.Code -in $null, 2) { throw "PostgreSQL does not answer: $($said.Lines)" }
    if ($said.Code -ne 0 -or $env:ACCEPT_LOSS -eq 'yes') { return }
    try { Restore-Durability $Service '-h', $address, '-p', $port } catch { "warning: $_" }
}

# Lets SYSTEM, and nobody else, log in as the $Roles without a password. Windows applies these files
# to each new connection. Source: PostgreSQL, "The pg_hba.conf File" and "SSPI Authentication".
function Set-LoginRule([object] $Service, [string[]] $Roles) {
    # The account's name depends on the language of Windows.
    $system = New-Object Security.Principal.SecurityIdentifier S-1-5-18
    $name = $system.Translate([Security.Principal.NTAccount]).Value -replace '(.*)\\(.*)', '$2@$1'
    $rules = [ordered] @{
        ident = $Roles -replace '.+', "havre `"$name`" `$0"
        hba = $Roles -replace '.+', 'host postgres $0 samehost sspi map=havre include_realm=1'
    }
    $settings = @(Get-Setting $Service)
    foreach ($kind in $rules.Keys) {
        $path = @("$(Get-Option $Service '-D')/pg_$kind.conf") + ($settings -like "${kind}_file=*")
        $path = $path[-1] -replace '^\w+='
        if (-not [IO.File]::Exists($path)) { throw "$path is missing" }
        Edit-File $path ($rules[$kind] -replace '$', ' # Havre' -join "`r`n") {
            param($Lines, $New)
            $New
            @($Lines) -notmatch '\bhavre\b.* # Havre$'
        }
    }
}

function Invoke-Sql([object] $Service, [string[]] $Options, [string] $Role, [string] $Statement) {
    # These override the settings of the database and of the role.
    $env:PGOPTIONS = '-c synchronous_commit=on -c default_transaction_read_only=off ' +
        '-c search_path=pg_catalog -c client_min_messages=warning -c log_statement=none'
    Invoke-Program "$($Service.Folder)/psql.exe" -LimitS 5 -Arguments (
        $Options + '-XAtqw', '-d', 'postgres', '-U', $Role, '-c', $Statement)
}

# Makes the checker's role as postgres. The rule for postgres overrides the site's own, so it lasts
# only for one statement.
function Initialize-Role([object] $Service, [string[]] $Options) {
    try {
        Set-LoginRule $Service havre_durability, postgres
        $null = Invoke-Sql $Service $Options postgres (
            'DROP ROLE IF EXISTS havre_durability; CREATE ROLE havre_durability LOGIN SUPERUSER')
    } finally {
        Set-LoginRule $Service havre_durability
    }
}

# Resets synchronous_commit where a database or a role has switched it off, because such a setting
# overrides the server's. Open sessions would keep it, so they are ended.
function Restore-Durability([object] $Service, [string[]] $Options) {
    if (-not [IO.File]::Exists("$($Service.Folder)/psql.exe")) { return }
    $reset = @'
DO $$ DECLARE target text; who oid; place oid; BEGIN FOR target, who, place IN
    SELECT coalesce('ROLE ' || quote_ident(rolname) || coalesce(' IN DATABASE ' ||
        quote_ident(datname), ''), 'DATABASE ' || quote_ident(datname), 'ROLE ALL'),
        setrole, setdatabase
    FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole
        LEFT JOIN pg_database d ON d.oid = setdatabase
    WHERE EXISTS (SELECT 1 FROM unnest(setconfig) s WHERE s ~* '^synchronous_commit=(of|f|n|0)')
LOOP EXECUTE 'ALTER ' || target || ' RESET synchronous_commit'; RAISE WARNING 'reset:%', target;
    PERFORM pg_terminate_backend(pid) FROM pg_stat_activity WHERE who IN (0, usesysid)
        AND place IN (0, datid) AND usesysid IS NOT NULL AND datid IS NOT NULL
        AND pid <> pg_backend_pid();
END LOOP; END $$
'@ -replace '\s+', ' '
    Set-LoginRule $Service havre_durability
    $said = Invoke-Sql $Service $Options havre_durability $reset
    $tried = "$(Get-AcceptedFile $Service).account"
    $due = [IO.File]::GetLastWriteTimeUtc($tried).AddSeconds($RolePauseS)
    if ($said.Code -and $due -le [datetime]::UtcNow) {
        Write-File $tried @()
        Initialize-Role $Service $Options
        $said = Invoke-Sql $Service $Options havre_durability $reset
        if ($said.Code -eq 0) { [IO.File]::Delete($tried) }
    }
    if ($said.Code -ne 0) { throw "synchronous_commit cannot be checked: $($said.Lines)" }
    $said.Lines -match 'reset:' -replace '^.*?reset:(.*)',
        'warning: synchronous_commit was off for $1, so it was reset and its sessions ended'
}

# Kills the server if it has outlived its service. pg_ctl reports "stopped" after a shutdown of
# 60 s, whatever -t says. The server would then lose its disk while it runs, and keep the port.
function Complete-Stop([object] $Service) {
    $data = ConvertTo-PlainPath (Get-Option $Service '-D')
    $program = ConvertTo-PlainPath "$($Service.Folder)/postgres.exe"
    $clock = [Diagnostics.Stopwatch]::StartNew()
    while (Get-Process -Name postgres -ErrorAction SilentlyContinue) {
        $all = @(Get-CimInstance Win32_Process -Filter "Name='postgres.exe'")
        # Only the server's first process names the directory. Its children are found in the next
        # round, as the children that have no server.
        $left = @($all | Where-Object {
            if ($_.CommandLine -cmatch ' -D "([^"]+)"') {
                return (ConvertTo-PlainPath $Matches[1]) -eq $data
            }
            $_.CommandLine -match ' "?--fork' -and $_.ParentProcessId -notin $all.ProcessId -and
                (ConvertTo-PlainPath $_.ExecutablePath) -eq $program
        } | ForEach-Object ProcessId)
        if (-not $left) { return }
        if ($clock.Elapsed.TotalSeconds -ge $AnswerLimitS) {
            throw "postgres.exe cannot be killed (PID $left): restart this node"
        }
        "$($Service.Name): kills postgres.exe (PID $left), which has outlived the service"
        Stop-Process -Id $left -Force -ErrorAction SilentlyContinue
        Start-Sleep -Milliseconds 200
    }
}
