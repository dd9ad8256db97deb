# Runs the scripts of the Windows modules against the Linux builds of their applications, which have
# the same settings, files and tools. Only Windows itself has stand-ins. Run it as root, in an empty
# directory that every user can reach.
param([string] $Modules)
. "$PSScriptRoot/stand_ins.ps1"
$null = New-Item -ItemType Directory bin

function Add-Link([hashtable] $Programs) {
    foreach ($name in $Programs.Keys) {
        $null = New-Item -ItemType SymbolicLink "bin/$name.exe" -Value (Get-Command $Programs[$name])[0].Source
    }
}

function Get-FreePort {
    $listener = [Net.Sockets.TcpListener]::new([ipaddress]::Loopback, 0)
    $listener.Start()
    $listener.LocalEndpoint.Port
    $listener.Stop()
}

# Starts a server as a single process, and expects the checker to tell when it runs, hangs and has
# ended. $IsReady is for a server whose service would wait for it.
function Test-Checker([string] $Module, [string] $Start, [string] $Command, [scriptblock] $IsReady) {
    $server = [Diagnostics.Process]::Start('sh', [string[]] ('-c', "exec $Command >$Module.log 2>&1"))
    try {
        for ($tries = 0; $IsReady -and $tries -lt 600 -and -not (& $IsReady); $tries++) {
            Start-Sleep -Milliseconds 100
        }
        $env:SERVICE_LIMIT_S = 60
        Expect passes $Module/$Start '*start *'
        Expect passes $Module/check_answer ''
        sh -c "kill -STOP $($server.Id)"
        $env:ANSWER_LIMIT_S = 2
        Expect fails $Module/check_answer '*does not answer*'
    } catch {
        throw "$_`n$(Get-Content "$Module.log")"
    } finally {
        $env:SERVICE_LIMIT_S, $env:ANSWER_LIMIT_S = '', ''
        $server.Kill($true)
        $server.WaitForExit()
    }
    Expect fails $Module/check_answer '*does not answer*'
}

# PostgreSQL
$tools, $data = (Get-Item /usr/lib/postgresql/*/bin)[-1], "$PWD/pg"
$asOwner = 'setpriv --reuid=postgres --regid=postgres --clear-groups'
Add-Link @{ pg_ctl = "$tools/pg_ctl"; pg_isready = "$tools/pg_isready" }
install -d -o postgres $data
$null = sh -c "$asOwner $tools/initdb --no-sync --auth=reject -D $data"
$env:SERVICES, $env:DIRECTORIES = 'pg', $data
Add-Service pg "$PWD/bin/pg_ctl.exe runservice -D `"$data`" -t 270"
Expect passes postgresql/confcheck '*PostgreSQL version = [1-9][0-9] *'
$null = 'ALTER SYSTEM SET synchronous_commit = off' | sh -c "$asOwner $tools/postgres --single -D $data"
Expect fails postgresql/confcheck "*synchronous_commit is off$Loss"
Test-Checker postgresql start_prim "$asOwner $tools/postgres -D $data -k '' -p $(Get-FreePort)" {
    (Get-Content $data/postmaster.pid -ErrorAction SilentlyContinue) -match '^ready'
}

# MariaDB
$data = "$PWD/my data"
Add-Link @{ mysqld = 'mariadbd'; my_print_defaults = 'my_print_defaults'; mysqladmin = 'mariadb-admin' }
$null = mariadb-install-db --no-defaults --skip-test-db "--datadir=$PWD/my"
Rename-Item my 'my data'
Set-Content $data/my.ini '[mysqld]', "datadir=`"$data`"", "port=$(Get-FreePort)", 'user=root',
    'bind-address=127.0.0.1', "socket=$PWD/socket"
$env:SERVICES, $env:DIRECTORIES = 'Shop', $data
Add-Service Shop "$PWD/bin/mysqld.exe `"--defaults-file=$data/my.ini`" Shop"
Expect passes mariadb/confcheck '*version of the server = MariaDB 1[0-9].*'
Test-Checker mariadb start_prim "mariadbd '--defaults-file=$data/my.ini'"
Add-Content $data/my.ini '[shop]', 'log-bin = binlog'
Expect fails mariadb/confcheck "*sync_binlog is 0$Loss"
Add-Content $data/my.ini '[mariadb]', 'sync_binlog = 1'
Expect passes mariadb/confcheck '*'
Copy-Item $data/my.ini own.ini
Add-Service Shop "$PWD/bin/mysqld.exe --defaults-file=$PWD/own.ini Shop"
Expect passes mariadb/postconfig ''
Add-Content own.ini '[shop]', 'datadir = /other', 'sync-binlog = 0', 'port = 1'
Test-Checker mariadb start_prim "mariadbd '--defaults-file=$data/my.ini'"
Expect passes mariadb/confcheck '*'

# Firebird
$data = (New-Item -ItemType Directory fb).FullName
Add-Link @{ isql = 'isql-fb' }
$env:FIREBIRD, $env:FIREBIRD_LOCK = "$PWD/bin", (New-Item -ItemType Directory locks).FullName
$null = New-Item -ItemType SymbolicLink bin/plugins -Value (Get-Item /usr/lib/*/firebird/*/plugins)[0]
$null = New-Item -ItemType SymbolicLink bin/firebird.msg -Value (Get-Item /usr/lib/*/firebird/*/firebird.msg)[0]
Set-Content bin/firebird.conf "SecurityDatabase = $data/users.fdb", "RemoteServicePort = $(Get-FreePort)",
    'RemoteBindAddress = 127.0.0.1'
"CREATE DATABASE '$data/users.fdb'; CREATE DATABASE '$data/shop.fdb';" | isql-fb -q -user SYSDBA
$env:SERVICES, $env:DIRECTORIES = 'fb', $data
Add-Service fb "$PWD/bin/firebird.exe"
Expect passes firebird/confcheck 'same: Firebird version = [345].0 *'
gfix -user SYSDBA -write async $data/shop.fdb
Expect fails firebird/confcheck "*shop.fdb has no forced writes$Loss"
Test-Checker firebird start_prim firebird

# Apache. Its Linux build cannot test the settings of a service.
$env:SERVICES, $env:PORT = 'web', (Get-FreePort)
Set-Content httpd.conf 'LoadModule mpm_prefork_module /usr/lib/apache2/modules/mod_mpm_prefork.so',
    "Listen 127.0.0.1:$env:PORT", 'ServerName localhost', 'User nobody', 'Group nogroup',
    'ErrorLog errors.log', 'PidFile httpd.pid'
Add-Service web "$PWD/bin/httpd.exe"
Test-Checker apache start_both "apache2 -X -d $PWD -f httpd.conf"

& "$PSScriptRoot/linux_restarts.ps1"
exit 0
