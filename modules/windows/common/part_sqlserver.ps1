# An instance of Microsoft SQL Server. See services.ps1.
$Title, $Pattern = 'SQL Server', '^sqlservr\.exe$'

function Get-Instance([object] $Service) {
    $Service.Name -replace '^MSSQL\$'
}

# Logs in as the caller, and returns the first column of the rows. Returns nothing if the server
# responds but admits no query, and throws if it does not respond.
# With -AfterUpgrade, it also throws while the server runs its upgrade scripts.
function Invoke-Sql([object] $Service, [string] $Query, [switch] $AfterUpgrade) {
    $source = "(local)\$(Get-Instance $Service)" -replace '\\MSSQLSERVER$'
    $connection = New-Object System.Data.SqlClient.SqlConnection (
        "Data Source=$source;Integrated Security=true;Connect Timeout=$AnswerLimitS;Pooling=false")
    try {
        $connection.Open()
        $command = $connection.CreateCommand()
        $command.CommandText, $command.CommandTimeout = $Query, $AnswerLimitS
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
    if (-not $files) {
        ('warning: the files of the databases cannot be checked: run ' +
            'GRANT VIEW ANY DEFINITION TO [NT AUTHORITY\SYSTEM]')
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
    $top = 'SOFTWARE\Microsoft\Microsoft SQL Server'
    $id = (Get-Key "$top\Instance Names\SQL").(Get-Instance $Service)
    if (-not $id) { return Deny-Node "$($Service.Name) is no instance of a 64-bit SQL Server" }

    # The builds must match, because a newer build upgrades the databases when it opens them.
    $setup = Get-Key "$top\$id\Setup"
    Write-Same 'SQL Server build' $setup.PatchLevel
    Write-Same 'SQL Server edition' $setup.Edition
    Assert-SharedAccount $Service
    Assert-MasterKey $Service "$top\$id"

    foreach ($option in (Get-Key "$top\$id\MSSQLServer\Parameters").PSObject.Properties) {
        if ($option.Name -like 'SQLArg*' -and $option.Value -cmatch '^-[dl]\s*(.+)') {
            Assert-Replicated 'a file of master' $Matches[1]
        }
    }
    $server = Get-Key "$top\$id\MSSQLServer"
    if ($server.DefaultData) { Assert-Replicated 'the place for new databases' $server.DefaultData }
    if ($server.DefaultLog) { Assert-Replicated 'the place for new logs' $server.DefaultLog }
    if ((Get-Key "$top\$id\MSSQLServer\SuperSocketNetLib\Tcp").Enabled -eq 0) {
        Deny-Node 'TCP/IP is off: enable it in SQL Server Configuration Manager'
    }
    if ($Service.IsRunning) {
        Assert-Database $Service $setup.PatchLevel
    } else {
        "$($Service.Name) does not run here: its databases are checked where it does"
    }
}

# Gives the databases time to recover, because the services that follow need them. A recovery that
# takes longer is no failure, because the instance responds meanwhile.
function Complete-Start([object] $Service) {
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

function Assert-Answer([object] $Service) {
    $null = Invoke-Sql $Service 'SELECT 1'
}
