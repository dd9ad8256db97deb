# The cases for settings that change on one node after `module config`.

function Expect-Line([string] $Path, [string] $Pattern) {
    $text = @(Get-Content -Force $Path) -notmatch '^(#|$)' -join '|'
    if ($text -notlike $Pattern) { throw "$((Get-PSCallStack)[1].Location): $Path has $text" }
}
$env:VIRTUAL_IP = '10.0.0.9'

# MySQL, whose my.ini is not replicated. The stand-in ignores the group [client].
$bin, $data, $ini = "$PWD/mysql/bin", "$PWD/mysql/Data", "$PWD/mysql/my.ini"
$env:SERVICES, $env:DIRECTORIES = 'MySQL80', $data
Add-Program $bin/mysqld.exe 'echo "mysqld.exe  Ver 8.0.1 for Win64"'
Add-Program $bin/mysqladmin.exe ''
Add-Program $bin/my_print_defaults.exe 'tr -d "\r\" " <"${1#*=}" | sed "/^.client/,/^.mysqld/d" |
    sed -n "s/^[a-z]/--&/p"'
Add-Service MySQL80 "`"$bin/mysqld.exe`" `"--defaults-file=$ini`" MySQL80"
$null = New-Item -ItemType Directory $data/mysql
Set-Content $ini '[mysqld]', "datadir=$data/"
Expect passes mariadb/postconfig ''
Expect passes mariadb/start_prim 'start MySQL80'
Expect-PortCheck mariadb 3306
Set-Content $ini '[client]', 'port=1', '[mysqld]', 'port=2', 'skip-networking', 'sync_binlog=0',
    'bind-address=10.0.0.1'
Expect passes mariadb/start_prim '*datadir had*port had*sync_binlog had*skip_n*bind_address had*start*'
Expect-Line $ini ('?client?|port=1|?mysqld?|port = "3306"|skip_networking = "0"|sync_binlog = "1"|' +
    "bind_address = `"``*`"|?mysqld?|datadir = `"$data`"")
Set-Content $ini '[mysqld]', "datadir=$data", 'bind-address=10.0.0.9'
Expect passes mariadb/start_prim 'start MySQL80'

Move-Item $data/mysql (New-Item -ItemType Directory $data/new)
Set-Content $ini '[mysqld]', 'datadir=/elsewhere'
Expect fails mariadb/start_prim '*/elsewhere, which is not replicated'
$obstacle = New-Item -ItemType Directory $data/.havre-data-places-MySQL80.csv.havre
Set-Content $ini '[mysqld]', "datadir=$data/new"
Expect passes mariadb/start_prim 'warning: cannot write*start MySQL80'
$obstacle.Delete()
Expect passes mariadb/check_answer ''
Set-Content $ini '[mysqld]', "datadir=$data"
Expect passes mariadb/start_prim '*datadir had changed*'
Expect-Line $ini "*datadir = `"$data/new`""
Add-Service MySQL80 "`"$bin/mysqld.exe`" `"--defaults-file=$ini`" --port=1 MySQL80"
Expect passes mariadb/start_prim '*port had changed to "1"*'
Add-Content $ini 'port=2'
Add-Program $bin/mysqladmin.exe 'case $* in *--port=3306*) ;; *) echo Lost connection ;; esac'
Add-Service MySQL80 "`"$bin/mysqld.exe`" `"--defaults-file=$ini`" MySQL80"
Expect passes mariadb/check_answer ''

# An administrator restarts the server on a copy, and then without durability.
function Restart-Server([string[]] $Lines) {
    Set-Content $ini (@('[mysqld]') + $Lines)
    $global:Processes = @(@{ Path = "$bin/mysqld.exe"; StartTime = Get-Date })
    $Installed.MySQL80.Status = 'Running'
}
(New-Item $data/new/mysql/db.opt).LastWriteTime = '2020-01-01'
Copy-Item -Recurse $data/new $data/copy
Restart-Server "datadir=$data/copy"
Expect passes mariadb/check_answer ''
Restart-Server "datadir=$data/copy", 'sync_binlog=0'
Expect fails mariadb/check_answer '*started with another sync_binlog'
$global:Processes = @()
Set-Content $ini '[mysqld]', "datadir=$data/new"
Remove-Item $bin/mysqladmin.exe
Expect passes mariadb/start_prim '*datadir had changed*warning: cannot probe: *'
Expect fails mariadb/check_answer 'cannot probe: *mysqladmin.exe is missing'

# The same server with a replicated my.ini.
Add-Program $bin/mysqladmin.exe ''
$usual = '[mysqld]', "datadir=$data/copy"
Set-Content $data/my.ini $usual
$command = "`"$bin/mysqld.exe`" `"--defaults-file=$data/my.ini`" MySQL80"
Add-Service MySQL80 $command
Expect passes mariadb/start_prim 'start MySQL80'
Rename-Item $data/my.ini hidden
Expect passes mariadb/postconfig ''
Rename-Item $data/hidden my.ini
Add-Service MySQL80 "`"$bin/mysqld.exe`" --defaults-file=`"$ini`" MySQL80"
Expect passes mariadb/start_prim '*defaults-file had changed*'
if ($Registry.MySQL80.ImagePath -ne $command) { throw $Registry.MySQL80.ImagePath }
Set-Content $data/my.ini '[mysqld]', 'datadir=/elsewhere', 'sync_binlog=0', 'bind-address=::1'
Expect passes mariadb/start_prim '*datadir had*sync_binlog had*bind_address had*start MySQL80'
Set-Content $data/my.ini ($usual + 'sync_binlog=0', 'bind-address=::1')
Expect passes mariadb/postconfig ''
Expect passes mariadb/start_prim 'start MySQL80'

# The server is restarted on new data, on an old copy, and on a current copy that is not replicated.
$ini = "$data/my.ini"
$null = New-Item -Force $data/fresh/mysql/db.opt
$null = New-Item -Force $data/copy/shop/sales.ibd, $data/fresh/shop/sales.ibd -Value 'a row'
Copy-Item -Recurse $data/copy outside
Set-Content outside/shop/sales.ibd ''
Copy-Item -Recurse $data/copy $data/nightly
(Get-Item $data/nightly/mysql).CreationTime = '2020-01-01'
foreach ($round in @("$data/fresh", 'no current copy*', 'warning: datadir had changed*'),
    @("$data/nightly", 'no current copy*', 'warning: datadir had changed*'),
    @("$PWD/outside", 'no current copy*', 'warning: datadir had changed*'),
    @("$PWD/outside", 'not replicated', '*continues on its copy*datadir had changed*')) {
    if ($round[1] -eq 'not replicated') { Set-Content outside/shop/sales.ibd 'a late write' }
    Restart-Server "datadir=$($round[0])"
    Expect fails mariadb/check_answer "*, which is $($round[1])"
    Expect passes mariadb/stop_prim '*stop MySQL80' PRIM PRIM start
    $global:Processes = @()
    Expect passes mariadb/start_prim $round[2]
}
Expect-Line $ini "*datadir = `"$data/imported-*-outside`"*"
Expect-Line $data/imported-*/shop/sales.ibd 'a late write'

# A table that the server has dropped in a valid copy does not undo the move.
$current = (Get-Item $data/imported-*).FullName
Copy-Item -Recurse $current $data/moved
(New-Item $data/moved/ibtmp1).CreationTime = (Get-Date).AddSeconds(-1)
Remove-Item $data/moved/shop/sales.ibd
Restart-Server "datadir=$data/moved"
Expect passes mariadb/check_answer ''

# Nor does a dropped database. But a copy that was made before a database existed is not current.
$null = New-Item -Force $data/moved/crm/leads.ibd -Value 'a row'
Remove-Item $data/moved/ibtmp1
Copy-Item -Recurse $data/moved $data/dropped
(New-Item $data/dropped/ibtmp1).CreationTime = (Get-Date).AddSeconds(-1)
Remove-Item -Recurse $data/dropped/crm
Start-Sleep 3
(New-Item -Force $data/moved/later/t.frm).LastWriteTime = '2020-01-01'
Restart-Server "datadir=$data/dropped"
Expect fails mariadb/check_answer '*no current copy*'
Remove-Item -Recurse $data/moved/later
Restart-Server "datadir=$data/dropped"
Expect passes mariadb/check_answer ''
Remove-Item -Recurse -Force $data/dropped, $data/moved/crm
$null = New-Item $data/moved/ibtmp1
Restart-Server "datadir=$data/moved"
Expect passes mariadb/check_answer ''

# The checkpoints tell an old copy from a current one whose folder is older than the last write.
function Set-Checkpoint([string] $Folder, [byte] $Lsn) {
    $log = [Text.Encoding]::ASCII.GetBytes('Phys') + [byte[]]::new(4099) + $Lsn
    [IO.File]::WriteAllBytes("$Folder/ib_logfile0", $log)
}
Remove-Item $data/moved/ibtmp1
Set-Checkpoint $data/moved 7
Copy-Item -Recurse $data/moved $data/twice
(Get-Item $data/twice/mysql).CreationTime = '2020-01-01'
foreach ($round in @(6, 'fails', '*no current copy*'), @(7, 'passes', '')) {
    Set-Checkpoint $data/twice $round[0]
    Restart-Server "datadir=$data/twice"
    Expect $round[1] mariadb/check_answer $round[2]
}
Restart-Server "datadir=$data/moved"
Expect passes mariadb/check_answer ''

# The server has used a log that is not replicated, and settings without durability.
Set-Content $data/moved/ib_logfile0 old
(Get-Item $data/moved/ib_logfile0).LastWriteTime = '2020-01-01'
$null = New-Item -Force fast/ib_logfile0 -Value new
$persisted = '{"server":{"innodb_flush_log_at_trx_commit":{"Value":"2","Metadata":{}}}}'
Set-Content $data/moved/mysqld-auto.cnf $persisted
Restart-Server "datadir=$data/moved", "innodb_log_group_home_dir=$PWD/fast", 'skip-log-bin',
    'innodb_flush_method=nosync'
Expect fails mariadb/check_answer '*another innodb_log_group_home_dir'
$global:Processes = @()
Expect passes mariadb/start_prim '*home_dir had*log_bin had*method had*trx_commit had*start*'
Expect-Line $data/moved/ib_logfile0 new
Expect-Line $data/moved/mysqld-auto.cnf $persisted.Replace('2', '1')
# An accepted folder gets the current log, although it has a stale one.
(New-Item -Force $data/logs/ib_logfile0 -Value stale).LastWriteTime = '2020-01-01'
Set-Content $ini '[mysqld]', "datadir=$data/moved", "innodb_log_group_home_dir=$data/logs"
Expect passes mariadb/postconfig ''
Expect passes mariadb/start_prim 'start MySQL80'
Expect-Line $data/logs/ib_logfile0 new

# A recovery needs the binary log that was in use, although its end has been accepted.
$null = New-Item $data/moved/ibtmp1
Add-Content $ini 'skip-log-bin'
Expect passes mariadb/postconfig ''
Expect passes mariadb/start_prim 'start MySQL80'
Expect-Line $ini '*logs|log_bin*'
Remove-Item $data/moved/ibtmp1
Expect passes mariadb/start_prim '*log_bin had changed*'

# A database that a .sym file puts elsewhere is imported.
Set-Content $data/moved/far.sym (New-Item -Force far/t.MYD -Value 'a row').DirectoryName
Expect fails mariadb/check_answer '*/far is not replicated: a restart copies it in'
Expect passes mariadb/start_prim '*continues on its copy*'
Expect-Line $data/moved/far.sym "$data/moved/mysql/imported-*-far"
Expect-Line $data/moved/mysql/imported-*-far/t.MYD 'a row'

# A server that fails with the init_file for the checker's account starts without it.
Add-Program $bin/mysql.exe ''
$global:StartFails = { (Get-Content $ini) -match 'init_file' }
Expect passes mariadb/start_prim "warning: cannot make the checker's account*start MySQL80"
Expect-Same (Get-ChildItem $data/moved/mysql -Name -Filter havre-*) ''
Remove-Item $bin/mysql.exe

# An edit that prevents the start is taken back, but not one that a passing failure has met.
Add-Content $ini 'tuned=1'
$global:Starts, $global:StartFails = 0, { ($global:Starts++) -eq 0 }
Expect passes mariadb/start_prim '*trying the last good*start MySQL80'
Expect-Line $ini '*tuned=1'
Add-Content $ini 'typo=1'
$global:StartFails = { $true }
Expect fails mariadb/start_prim '*MySQL80 does not start*'
Expect-Line $ini '*typo=1'
$global:StartFails = { (Get-Content $ini) -match 'typo' }
Expect passes mariadb/start_prim '*my.ini prevented the start*'
Expect-Line $ini '*tuned=1'
Expect-Line $data/.my.ini.havre-failed '*typo=1'
$global:StartFails = { $false }

# Firebird, after an update that has reset its files.
$bin, $data = "$PWD/Firebird_4_0", "$PWD/fb4"
$env:SERVICES, $env:DIRECTORIES = 'fb4', $data
Add-Program $bin/isql.exe ''
Add-Service fb4 "$bin/firebird.exe"
$null = New-Item -Force $data/users.fdb, $data/shop.fdb
Set-Content $bin/firebird.conf "SecurityDatabase = $data/users.fdb"
Set-Content $bin/databases.conf "shop = $data/shop.fdb", '{', 'Temp = /tmp', '}'
Expect passes firebird/postconfig ''
Set-Content $bin/firebird.conf 'RemoteBindAddress = localhost', 'RemoteServicePort = 1' -Encoding utf8BOM
Set-Content $bin/databases.conf ''
Expect passes firebird/start_prim '*start fb4'
Expect-Line $bin/firebird.conf "RemoteServicePort = 3050|SecurityDatabase = $data/users.fdb"
Expect-Line $bin/databases.conf "shop = $data/shop.fdb|{|Temp=/tmp|}"
Set-Content $bin/databases.conf 'include $(this)/own*.conf'
Set-Content $bin/own.conf "shop = $data/typo.fdb {", '}'
Expect fails firebird/check_answer '*typo.fdb, which holds no data'
Expect passes firebird/start_prim '*shop had changed*'
Expect-Line $bin/own.conf "shop = $data/shop.fdb|{|}"
foreach ($script in 'check_answer', 'stop_prim') {
    $moved = "shop = $((New-Item $data/$script.fdb).FullName)"
    Set-Content $bin/databases.conf $moved
    Expect passes firebird/start_prim '*shop had changed*'
    Set-Content $bin/databases.conf $moved
    Expect passes firebird/$script '*'
    Set-Content $bin/databases.conf "shop = $data/shop.fdb"
    Expect passes firebird/start_prim '*shop had changed*'
    Expect-Line $bin/databases.conf $moved
}
Set-Content $bin/databases.conf "shop = $((New-Item own.fdb -Value 'a late write').FullName)"
Expect passes firebird/stop_prim '*continues on its copy*' PRIM WAIT stop
Expect-Line $data/imported-*-own.fdb 'a late write'
# A deleted history does not lead back to the first place.
Remove-Item -Force $data/.havre-data-places-fb4.csv
Expect passes firebird/start_prim '*shop had changed*'
Expect-Line $bin/databases.conf "shop = $data/imported-*-own.fdb"
# Neither a clock nor a `module config` with the old settings leads back to an abandoned copy.
Set-Content $bin/databases.conf "shop = $data/shop.fdb"
Expect passes firebird/postconfig ''
Expect passes firebird/start_prim '*shop had changed*'
Expect-Line $bin/databases.conf "shop = $data/imported-*-own.fdb"
Set-Content $data/imported-*-own.fdb ('1' * 52)
Set-Content $bin/databases.conf "shop = $data/shop.fdb"
Expect fails firebird/check_answer '*shop.fdb, which is no current copy*'
Set-Content $bin/databases.conf ''
Expect fails firebird/check_answer 'shop has been removed from the settings'
Expect passes firebird/start_prim '*shop had changed*'

# An alias that was added on one node reaches the other, until it is removed from a running server.
$usual = Get-Content $bin/databases.conf
foreach ($lines in ($usual + "crm = $((New-Item $data/crm.fdb).FullName)"), $usual) {
    Set-Content $bin/databases.conf $lines
    Expect passes firebird/check_answer ''
    Set-Content $bin/databases.conf $usual
    Expect passes firebird/start_prim '*start fb4'
    if (Compare-Object $lines (Get-Content $bin/databases.conf)) { throw "not: $lines" }
}

# A move that could not be replicated lapses when the other node has served.
$obstacle = New-Item -ItemType Directory $data/.havre-data-places-fb4.csv.havre
Set-Content $bin/databases.conf "shop = $((New-Item $data/unsent.fdb -Value ('2' * 52)).FullName)"
Expect passes firebird/check_answer 'warning: cannot write*'
$obstacle.Delete()
$env:SAFEUSERVAR, $env:COMPUTERNAME = (New-Item -ItemType Directory node2), 'NODE2'
Expect passes firebird/postconfig ''
Expect passes firebird/start_prim '*shop had changed*'
$env:SAFEUSERVAR, $env:COMPUTERNAME = $PWD, 'NODE1'
Expect passes firebird/start_prim 'start fb4'
Expect-PortCheck firebird 3050

# PostgreSQL
$env:SERVICES, $env:DIRECTORIES = 'pg17', "$PWD/pg `$1"
function Add-Cluster([string] $Folder, [char] $System, [char] $Checkpoint) {
    $null = New-Item -Force $Folder/postgresql.conf
    $null = New-Item -Force $Folder/global/pg_control -Value ("$System" * 32 + "$Checkpoint" * 8)
}
Add-Cluster $env:DIRECTORIES a '5'
$command = "$PWD/pg_ctl.exe runservice -D `"$env:DIRECTORIES`" -t 300"
Add-Service pg17 $command
Expect passes postgresql/postconfig ''
Add-Service pg17 "$PWD/pg_ctl.exe runservice -D C:\empty -t 300"
Expect passes postgresql/start_prim '*-D had changed to "C:\empty"*start pg17'
if ($Registry.pg17.ImagePath -ne $command) { throw $Registry.pg17.ImagePath }
Add-Service pg17 "$command -o `"-F`""
Set-Content $env:DIRECTORIES/postgresql.auto.conf 'synchronous_commit = off'
Expect passes postgresql/start_prim '*fsync had changed*synchronous_commit had changed*'
if ($Registry.pg17.ImagePath -ne "$command -o `"-F -c fsync=on -c synchronous_commit=on`"") {
    throw $Registry.pg17.ImagePath
}
Add-Service pg17 $command
Expect passes postgresql/start_prim '*synchronous_commit had changed*'
Add-Content $env:DIRECTORIES/postgresql.conf "listen_addresses = '*'", 'port = 5433'
Expect-PortCheck postgresql 5433
if ($Registry.pg17.ImagePath -ne "$command -o `"-c synchronous_commit=on`"") {
    throw $Registry.pg17.ImagePath
}
# Only the last of these is a current copy.
foreach ($copy in @('a', '4'), @('b', '6'), @('a', '5')) {
    $folder = "$PWD/pg$(-join $copy)"
    Add-Cluster $folder @copy
    Add-Content $env:DIRECTORIES/postgresql.conf "data_directory = '$folder'"
    $global:Processes = @(@{ Path = "$PWD/pg_ctl.exe"; StartTime = Get-Date })
    Expect fails postgresql/check_answer "*$folder, which is*"
    $global:Processes = @()
    $imported = if ($copy[1] -eq '5') { '*continues on its copy*' }
    Expect passes postgresql/start_prim "${imported}warning: data_directory had changed*"
}
Expect-Line $env:DIRECTORIES/postgresql.conf "*data_directory = '$env:DIRECTORIES/imported-*'"

# A missing postgresql.conf is not replaced by one that only names the data.
Remove-Item $env:DIRECTORIES/postgresql.conf
Expect passes postgresql/start_prim '*postgresql.conf prevented the start*'

# SQL Server
$env:SERVICES, $env:DIRECTORIES, $Sql.Fault = 'MSSQLSERVER', "$PWD/sql", 0
Add-Service MSSQLSERVER 'C:\sqlservr.exe'
$master = (New-Item -Force sql/master.mdf).FullName
$Registry.SQL = @{ MSSQLSERVER = 'MSSQL16' }
$Registry.Parameters, $Registry.Tcp = @{ SQLArg0 = "-d$master" }, @{ Enabled = 1 }
$Registry.IPAll = @{ TcpPort = '1433' }
Expect passes sqlserver/postconfig ''
$Registry.Parameters.SQLArg0, $Registry.Tcp.Enabled, $Registry.IPAll.TcpPort = '-dC:\m.mdf', 0, ''
Expect passes sqlserver/start_prim '*-d had changed*TcpPort had*TCP/IP had*start MSSQLSERVER'
Expect passes sqlserver/start_prim 'start MSSQLSERVER'
Expect-PortCheck sqlserver 1433
Expect passes sqlserver/start_prim '*already runs*kill MSSQLSERVER start MSSQLSERVER'
(New-Item sql/old.mdf).CreationTime = '2020-01-01'
$Registry.Parameters.SQLArg0 = "-d$PWD/sql/old.mdf"
$global:Processes = @(@{ Path = 'C:\sqlservr.exe'; StartTime = Get-Date })
Expect fails sqlserver/check_answer '*old.mdf, which is no current copy*'
$global:Processes = @()
