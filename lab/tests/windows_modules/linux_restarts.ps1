# The cases in which the scripts start and stop real servers. linux_builds.ps1 runs this file.
$env:SERVICE_LIMIT_S = 60
$Server = @{}

function Stop-Server([string] $Signal) {
    if (-not $Server.Process) { return }
    if (-not $Server.Process.HasExited) { sh -c "kill -$Signal $($Server.Process.Id)" }
    $Server.Process.WaitForExit()
    $Server.Process = $null
}

function havre.exe($Command, $Step) {
    if ($Step -ne 'confcheck') {
        if ($Step -ne 'start') { Stop-Server $Server[$Step] }
        if ($Step -eq 'start' -and -not $Server.Process) {
            $line = "exec $($Server.Command) >>$env:SERVICES.log 2>&1"
            $Server.Process = [Diagnostics.Process]::Start('sh', [string[]] ('-c', $line))
            while (-not ($Server.Process.HasExited -or (& $Server.IsReady))) { Start-Sleep 0.1 }
            if ($Server.Process.HasExited) { $Server.Process = $null }
        }
        $Installed[$env:SERVICES].Status = $Server.Process ? 'Running' : 'Stopped'
        "$Step $env:SERVICES"
    }
    $global:LASTEXITCODE = [int] ($Step -eq 'start' -and -not $Server.Process)
}

function Expect-Restart([string] $Module, [string] $Pattern) {
    Expect passes $Module/stop_prim 'stop *' PRIM PRIM
    Expect passes $Module/start_prim $Pattern
}

try {
    # PostgreSQL
    $data, $port = "$PWD/pg2", (Get-FreePort)
    function Set-Acl($LiteralPath) { chown -R postgres $LiteralPath }
    function Ask { $args | psql -XqAt -h 127.0.0.1 -p $port -U postgres 2>&1 }
    install -d -o postgres $data space space2
    $null = sh -c "$asOwner $tools/initdb --no-sync --auth=trust -D $data"
    $Server.stop, $Server.kill = 'INT', 'QUIT'
    $Server.Command = "$asOwner $tools/postgres -D $data -k '' -p $port"
    $Server.IsReady = { "$(Ask 'SELECT 1')" -eq '1' }
    $env:SERVICES, $env:DIRECTORIES = 'pg2', $data
    Add-Service pg2 "$PWD/bin/pg_ctl.exe runservice -D `"$data`" -t 270"
    Expect passes postgresql/postconfig ''
    Expect passes postgresql/start_prim 'start pg2'
    Ask "CREATE TABLESPACE s LOCATION '$PWD/space';" 'CREATE TABLE t TABLESPACE s AS SELECT 1 n;'
    Expect fails postgresql/check_answer '*/space is not replicated: a restart copies it in'
    Use-FullDisk { Expect-Restart postgresql '*the disk is full start pg2' }
    Expect passes postgresql/check_answer ''
    Expect fails postgresql/confcheck '*is not replicated*' repeated
    Expect-Same (Get-ChildItem $data -Name -Include havre-*, imported-*) ''
    Ask 'INSERT INTO t VALUES (2);'
    Expect passes postgresql/prestart '*'
    Expect passes postgresql/start_prim '*continues on its copy*start pg2'
    Ask "CREATE TABLESPACE u LOCATION '$PWD/space2';" 'CREATE TABLE u TABLESPACE u AS SELECT 4 n;'
    # After a crash, the import waits for the recovery.
    Stop-Server QUIT
    Set-Content $data/postmaster.pid 4194305
    Expect passes postgresql/start_prim 'start pg2'
    Expect fails postgresql/check_answer '*/space2 is not replicated*'
    Expect passes postgresql/stop_prim '*continues on its copy*' PRIM WAIT
    # The other node lacks the originals. A power cut has interrupted the change of each link.
    'space', 'space2' | ForEach-Object { Rename-Item $_ "$_.gone" }
    $first, $second = (Get-ChildItem $data/pg_tblspc).FullName
    mv $first "$first.havre-link"
    ln -s $PWD/space.gone "$second.havre-link"
    Expect passes postgresql/start_prim 'start pg2'
    Expect-Same (Ask 'SELECT sum(n) FROM (TABLE t UNION TABLE u) a;') 7
    Expect passes postgresql/check_answer ''
    Expect passes postgresql/confcheck '*' repeated
    Stop-Server INT
} catch {
    throw "$_`n$(Get-Content "$env:SERVICES.log" -Tail 20)"
} finally {
    Stop-Server $Server.kill
    $env:SERVICE_LIMIT_S = ''
}
