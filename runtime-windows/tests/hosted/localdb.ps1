# Two nodes on one machine replicate a SQL Server LocalDB database. Run this only on a disposable
# machine, because it takes over the drive letter R:, a scheduled task and an instance of LocalDB.
#
# Both nodes replicate R:\data. The first node runs in this session and the second runs as SYSTEM,
# and `subst` gives each its own R:. The nodes share one iSCSI initiator, so automatic failover is
# off and this script starts each takeover.
param([Parameter(Mandatory)] [string] $Root)
$ErrorActionPreference = 'Stop'
$havre = (Get-Command havre).Source
$localDb = @(Get-Item "$env:ProgramFiles\Microsoft SQL Server\*\Tools\Binn\SqlLocalDB.exe")[-1]
$daemon = 'daemon --admin-port off --console-port off --health-port off'

function Invoke-Program {
    $program, $words = $args | ForEach-Object { $_ }
    & $program $words
    if ($LASTEXITCODE -ne 0) { throw "$args ended with $LASTEXITCODE" }
}

function Invoke-Node([int] $Node, [string] $Command) {
    Invoke-Program $havre --state-dir "$Root\state$Node" $Command.Split(' ')
}

function Wait-Until([scriptblock] $Works) {
    foreach ($attempt in 1..300) {
        try { return & $Works } catch { Start-Sleep 1 }
    }
    & $Works
}

function Invoke-Sql([string] $Text) {
    $connection = New-Object Data.SqlClient.SqlConnection `
        'Server=(localdb)\havre;Integrated Security=true;Pooling=false;Connect Timeout=120'
    try {
        $connection.Open()
        $command = $connection.CreateCommand()
        $command.CommandText, $command.CommandTimeout = $Text, 600
        $command.ExecuteScalar()
    } finally { $connection.Dispose() }
}

# On GitHub's runners, LocalDB sometimes starts broken or not at all (actions/runner-images, 7720
# and 8164). Only the empty instance is retried, so that a retry cannot hide a damaged database.
function Start-Database {
    foreach ($attempt in 1..4) {
        try {
            Invoke-Program $localDb create havre '-s'
            $null = Invoke-Sql 'SELECT 1'
            return
        } catch {
            "LocalDB did not start at attempt ${attempt}: $_"
            & $localDb stop havre '-k'
            Start-Sleep 10
            & $localDb delete havre
        }
    }
    throw 'LocalDB does not start on this machine, even without a database of Havre'
}

function Open-Database([int] $Node, [int] $Rows) {
    Start-Database
    Invoke-Sql "CREATE DATABASE shop ON (FILENAME = '$Root\drive$Node\data\shop.mdf'),
        (FILENAME = '$Root\drive$Node\data\shop_log.ldf') FOR ATTACH"
    # With AUTO_CLOSE, closing a connection would flush everything and leave recovery untested.
    Invoke-Sql 'ALTER DATABASE shop SET AUTO_CLOSE OFF'
    Invoke-Sql 'DBCC CHECKDB (shop) WITH NO_INFOMSGS'
    $found = Invoke-Sql 'SELECT COUNT(*) FROM shop.dbo.orders' # Stored name.
    if ($found -ne $Rows) { throw "node$Node has $found of $Rows committed rows" }
    "node$Node has all $Rows rows"
    1..500 | ForEach-Object { Invoke-Sql 'INSERT shop.dbo.orders VALUES (NEWID())' } # Stored name.
}

function Stop-Database {
    Invoke-Program $localDb stop havre '-k'
    Wait-Until { Invoke-Program $localDb delete havre }
}

function Start-FirstNode([string] $Log) {
    Start-Process $havre "--state-dir `"$Root\state1`" $daemon" -PassThru -NoNewWindow `
        -RedirectStandardError "$Root\$Log.log" -RedirectStandardOutput "$Root\$Log-output.log"
}

$null = mkdir "$Root\drive1\data", "$Root\drive2\data", "$Root\shop\conf"
Set-Location $Root
Set-Content cluster.xml '<cluster><lans><lan name="default">
  <node name="node1" addr="127.0.0.1"/><node name="node2" addr="127.0.0.2"/>
</lan></lans></cluster>'
Set-Content shop\conf\userconfig.xml '<safe><service mode="mirror" failover="off">
  <heart timeout="10000"><heartbeat name="default"/></heart>
  <rfs><replicated dir="R:\data"><tocheck path="shop.mdf"/></replicated></rfs>
</service></safe>'
Invoke-Program subst R: "$Root\drive1"
Invoke-Node 1 'cluster init --config cluster.xml --node node1'
Invoke-Node 2 'cluster join havre-node2.bundle'
foreach ($node in 1, 2) {
    Invoke-Node $node 'module install -m shop shop'
    Invoke-Node $node 'module config -m shop --local'
}

Start-Database
Invoke-Sql "CREATE DATABASE shop ON (NAME = shop, FILENAME = '$Root\drive1\data\shop.mdf')
    LOG ON (NAME = shop_log, FILENAME = '$Root\drive1\data\shop_log.ldf')"
Invoke-Sql 'CREATE TABLE shop.dbo.orders (id uniqueidentifier PRIMARY KEY)' # Stored name.
Stop-Database
Invoke-Node 1 'volume adopt -m shop --size 1G'

Set-Content node2.cmd "subst R: `"$Root\drive2`"",
    "`"$havre`" --state-dir `"$Root\state2`" $daemon 2>`"$Root\node2.log`""
$action = New-ScheduledTaskAction -Execute "$Root\node2.cmd"
Register-ScheduledTask havre-node2 -User SYSTEM -Action $action | Start-ScheduledTask
$first = Start-FirstNode node1
try {
    Wait-Until { Invoke-Node 1 'prim -m shop' }
    Wait-Until { Invoke-Node 2 'second -m shop' }
    Invoke-Node 1 'waitstate -m shop PRIM --timeout 300'
    Open-Database 1 0

    'The primary dies while the database is open. Its watchdog detaches the disk.'
    Stop-Process -Id $first.Id -Force
    Wait-Until { if (Get-IscsiSession) { throw 'the dead node still has its disk attached' } }
    Stop-Database
    Invoke-Node 2 'shutdown'
    Invoke-Node 2 'prim -m shop'
    Invoke-Node 2 'waitstate -m shop ALONE --timeout 300'
    Open-Database 2 500
    Stop-Database

    'Node 1 returns. No disk may be attached while it cleans up, or it would detach that disk.'
    Invoke-Node 2 'shutdown'
    $first = Start-FirstNode node1-again
    Wait-Until { Invoke-Node 1 'shutdown' }
    Invoke-Node 2 'prim -m shop'
    Invoke-Node 2 'waitstate -m shop ALONE --timeout 300'
    Invoke-Node 1 'start -m shop'
    Invoke-Node 2 'waitstate -m shop PRIM --timeout 300'
    Invoke-Node 2 'swap -m shop'
    Invoke-Node 1 'waitstate -m shop PRIM --timeout 300'
    Open-Database 1 1000
    Stop-Database
    Invoke-Node 2 'shutdown'
    Invoke-Node 1 'shutdown'
} finally {
    1, 2 | ForEach-Object { & $havre --state-dir "$Root\state$_" log -m shop -A >"shop$_.log" }
    Get-CimInstance Win32_Process -Filter "Name = 'havre.exe'" |
        Where-Object CommandLine -Like "*$Root\state*" |
        ForEach-Object { Stop-Process -Id $_.ProcessId -Force -ErrorAction SilentlyContinue }
    Unregister-ScheduledTask havre-node2 -Confirm:$false
}
