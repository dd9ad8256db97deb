# The cases for the modules of web and video servers. They use the services of databases.ps1.

# Answers the next request with $Status.
$listener = [Net.Sockets.TcpListener]::new([ipaddress]::Loopback, 0)
$listener.Start()
function Send-Status([int] $Status) {
    $null = Start-ThreadJob -ArgumentList $listener, $Status {
        $stream = $args[0].AcceptTcpClient().GetStream()
        $reader = [IO.StreamReader] $stream
        while ($reader.ReadLine()) {}
        $stream.Write([Text.Encoding]::ASCII.GetBytes("HTTP/1.0 $($args[1]) x`r`n`r`n"))
        $stream.Close()
    }
}

# IIS
$env:SERVICES = 'W3SVC'
Add-Service W3SVC 'C:\Windows\system32\svchost.exe -k iissvcs'
Expect fails iis/confcheck '*IIS is not installed*'
$null = New-Item -Force System32/inetsrv/config/applicationHost.config -Value (
    '<configuration><system.applicationHost><sites><site name="b"/><site name="a"/></sites>' +
    '<applicationPools><add name="failed"/><add name="hung"/><add name="odd"/>' +
    '<add name="VideoOS IDP" autoStart="false"/></applicationPools>' +
    '</system.applicationHost></configuration>')
Expect passes iis/confcheck 'same: sites of IIS = a, b'
$global:Pools = @{ failed = 'Stopped'; hung = 'Started'; odd = 'Unknown'; 'VideoOS IDP' = 'Stopped' }
Expect passes iis/start_both 'start W3SVC failed: started recycled hung warning: *odd*it is Unknown'
$env:URL = "http://$($listener.LocalEndpoint)/"
foreach ($status in 200, 401) { Send-Status $status; Expect passes iis/check_answer '' }
Send-Status 503
Expect fails iis/check_answer '*(503)*'
$env:URL = ''

# Apache
$env:SERVICES, $env:PORT = 'Apache2.4', $listener.LocalEndpoint.Port
Add-Program Apache24/bin/httpd.exe 'case $* in -v) echo "Server version: Apache/2.4.62 (Win64)" ;;
    "-n Apache2.4 -t") echo "$MISTAKE" >&2; [ -z "$MISTAKE" ] ;; *) exit 9 ;; esac'
Add-Service Apache2.4 "`"$PWD/Apache24/bin/httpd.exe`" -k runservice"
Expect passes apache/confcheck 'same: Apache version = 2.4'
$env:MISTAKE = 'Syntax error on line 3'
Expect fails apache/confcheck "*correct Apache's settings: Syntax error on line 3"
Send-Status 503
Expect passes apache/start_both 'start Apache2.4'
$env:ANSWER_LIMIT_S = 1
Expect fails apache/check_answer 'Apache does not answer on port*'
$env:ANSWER_LIMIT_S = ''
$listener.Stop()
Expect fails apache/check_answer '*refused*'

# Milestone XProtect
$env:SERVICES, $env:APP_POOLS = 'W3SVC,MSSQL$SHOP,The manager', 'VideoOS IDP, VideoOS Other'
$env:DIRECTORIES, $Registry.Tcp = 'd:\sql data|e:\logs', $null
$Registry['MSSQL$SHOP'].ObjectName = 'NT AUTHORITY\NetworkService'
Add-Program XProtect/VideoOS.Server.Service.exe ''
Add-Service manager "`"$PWD/XProtect/VideoOS.Server.Service.exe`""
Expect fails milestone/confcheck '*Server Configurator*SQL Server build*no application pool VideoOS Other*'
$env:APP_POOLS = 'VideoOS IDP'
$null = New-Item -Force 'Milestone/XProtect Management Server/ServerConfig.xml' -Value (
    '<server><Failover><VirtualAddress>192.0.2.9</VirtualAddress></Failover>' +
    '<ClusterMember>true</ClusterMember></server>')
Expect passes milestone/confcheck '*account of manager = localsystem same: SQL Server build*'
Expect fails milestone/check_answer 'the application pool VideoOS IDP is Stopped'
Expect passes milestone/start_prim 'start W3SVC *VideoOS IDP: started start MSSQL$SHOP start The manager'
Expect passes milestone/check_answer ''
$Sql.Fault = -2
Expect fails milestone/check_answer '*SHOP does not answer*'
$Pools['VideoOS IDP'], $env:SERVICE_LIMIT_S = 'Stopping', 0
Expect fails milestone/start_prim '*the pool VideoOS IDP does not start: it is Stopping'
$Pools['VideoOS IDP'], $env:SERVICE_LIMIT_S, $Sql.Fault = 'Starting', '', 0
Expect passes milestone/start_prim '*start The manager'

# Hanwha SSM
$env:SERVICES, $env:DIRECTORIES = 'core,ssmdb', "$PWD/ssm"
Add-Program ssm/pg_ctl.exe 'echo "pg_ctl (PostgreSQL) 9.1.24"'
Add-Service ssmdb "$PWD/ssm/pg_ctl.exe runservice -D `"$PWD/ssm/data`" -t 270"
foreach ($name in 'core', 'watch') {
    Add-Service $name "C:\Program Files\Wisenet\SSM\$name.exe"
    $Installed[$name].StartType = 'Automatic'
}
Expect fails hanwha/confcheck '*error: list ssmdb first*'
$env:SERVICES = 'ssmdb,core'
Expect passes hanwha/confcheck 'same: version of core =  warning: watch starts at boot*version = 9.1 *'
Set-Content (New-Item -Force ssm/data/postgresql.conf) 'fsync = off'
Expect fails hanwha/confcheck $Loss
Expect passes hanwha/start_prim 'start ssmdb start core'
Expect passes hanwha/check_answer ''
