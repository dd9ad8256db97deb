# Tests the PowerShell scripts of the Windows modules. Run it in an empty directory. The functions
# in this file are stubs for the Windows commands that the scripts call.
param([string] $Modules)
$ErrorActionPreference = 'Stop'

function Expect([string] $Outcome, [string] $Script, [string] $Pattern) {
    $global:LASTEXITCODE = 0
    $printed = try { & "$Modules/$($Script.Replace('/', '/bin/')).ps1" @args }
    catch { "$_"; $global:LASTEXITCODE = 1 }
    $was = if ($LASTEXITCODE) { 'fails' } else { 'passes' }
    if ($was -ne $Outcome -or "$printed" -notlike $Pattern) { throw "$Script $was, with the output: $printed" }
}

$env:SAFE, $env:COMPUTERNAME, $env:SystemRoot = '', 'NODE1', $PWD
$Registry = @{}
function havre.exe { $global:LASTEXITCODE = [int] ($env:SERVICES -like '*missing') }
function Get-ItemProperty($LiteralPath) { [pscustomobject] $Registry[$LiteralPath.Split('\')[-1]] }

# SQL Server
$env:SERVICES, $env:DIRECTORIES = 'MSSQL$SHOP, SQLAgent$SHOP', 'd:\sql data\|e:/logs'
Expect fails sqlserver/confcheck '*is no instance*'
$Registry = @{
    SQL = @{ SHOP = 'MSSQL16.SHOP' }
    Setup = @{ PatchLevel = '16.0.1'; Edition = 'Standard' }
    Parameters = @{ SQLArg0 = '-dD:\SQL data\m.mdf'; SQLArg1 = '-eC:\e'; SQLArg2 = '-lE:\logs\m' }
    'MSSQL$SHOP' = @{ ObjectName = 'NT Service\MSSQL$SHOP' }
}
Expect passes sqlserver/confcheck 'same: SQL Server build = 16.0.1*'
$env:SERVICES += ',missing'
Expect fails sqlserver/confcheck '*'
$env:DIRECTORIES, $Registry.Tcp = 'd:\sql', @{ Enabled = 0 }
$Registry['MSSQL$SHOP'].ObjectName = '.\sql'
Expect fails sqlserver/confcheck '*local user*not replicated: D:\SQL data\m.mdf*TCP/IP is off*'
class SqlFault : Exception { [int] $Number }
class SqlConnection {
    [int] $Fault
    Open() { if ($this.Fault) { throw [SqlFault] @{ Number = $this.Fault } } }
    [object] CreateCommand() { return $this }
    [string] $CommandText
    ExecuteScalar() {}
    Dispose() {}
}
function New-Object { [SqlConnection] @{ Fault = $Fault } }
foreach ($Fault in 0, 18456) { Expect passes sqlserver/check_answer '' }
$Fault = -2
Expect fails sqlserver/check_answer '(local)\SHOP does not answer*'

# PostgreSQL
$env:SERVICES, $env:DIRECTORIES = 'pg', $PWD
function my_pg_ctl.exe { 'pg_ctl (PostgreSQL) 17.2' }
Expect fails postgresql/confcheck '*pg_ctl register*'
$Registry.pg = @{ ImagePath = "`"my_pg_ctl.exe`" runservice -N `"pg`" -D `"$PWD`" -w" }
Expect fails postgresql/confcheck '*after 60 s: add -t 270*'
$Registry.pg.ImagePath += ' -t 300'
Expect passes postgresql/confcheck '*same: PostgreSQL version = 17'
Set-Content postgresql.conf '#full_page_writes = off', "fsync = 'off'"
Expect fails postgresql/confcheck '*fsync is off*'
Set-Content postgresql.auto.conf 'fsync = on'
Expect passes postgresql/confcheck '*'
$env:DIRECTORIES = 'D:\other'
Expect fails postgresql/confcheck '*data directory is not replicated*'

# IIS
Expect fails iis/confcheck '*IIS is not installed*'
$null = New-Item -Force System32/inetsrv/config/applicationHost.config -Value (
    '<configuration><system.applicationHost><sites><site name="b"/><site name="a"/></sites>' +
    '</system.applicationHost></configuration>')
Expect passes iis/confcheck 'same: sites of IIS = a, b'
$Listener = [Net.Sockets.TcpListener]::new([ipaddress]::Loopback, 0)
$Listener.Start()
$env:URL = "http://$($Listener.LocalEndpoint)/"
foreach ($Status in 200, 401, 503) {
    $null = Start-ThreadJob {
        $stream = ($using:Listener).AcceptTcpClient().GetStream()
        $reader = [IO.StreamReader] $stream
        while ($reader.ReadLine()) {}
        $stream.Write([Text.Encoding]::ASCII.GetBytes("HTTP/1.0 $using:Status x`r`n`r`n"))
        $stream.Close()
    }
    if ($Status -lt 500) { Expect passes iis/check_answer '' }
    else { Expect fails iis/check_answer '*(503)*' }
}

# Hyper-V
$env:VM_NAME, $env:DIRECTORIES = 's*', $PWD
$Machine = @{
    Name = 'shop'; Id = 7; State = 'Saved'; Generation = 2; ConfigurationLocation = 'C:\own'
    AutomaticStartAction = 'Start'; AutomaticStopAction = 'ShutDown'
    AutomaticCriticalErrorAction = 'None'; CheckpointType = 'Disabled'
}
function Get-VM { $Machine }
function Get-VMHardDiskDrive { @{ Path = "$PWD/system.vhdx" } }
function Get-VMNetworkAdapter { @{ MacAddress = '00155D0A0B0C' } }
function Start-Service {}
function Start-VM($VM) { $VM.State = 'Running'; 'booted' }
function Stop-VM($VM) { $VM.State = 'Off'; "stopped $args" }
function Remove-VMSavedState($VM) { $VM.State = 'Off'; 'discarded' }
function icacls.exe { $args[2] }
class GuestSettings {
    [string] $InstanceID = 'Microsoft:7'
    [int] $AutomaticRecoveryAction = 3
    [string] $Applied
    [string] GetText([int] $Format) { return "recovery $($this.AutomaticRecoveryAction)" }
    [object] ModifySystemSettings([string] $Text) {
        $this.Applied = $Text
        return @{ ReturnValue = 0 }
    }
}
$env:SAFEUSERVAR, $Wmi = $PWD, [GuestSettings]::new()
function Get-WmiObject { $Wmi }
Expect fails hyperv/confcheck '*0 guests named*'
$env:VM_NAME = 'shop'
Expect fails hyperv/confcheck '*Set-VM -AutomaticStartAction Nothing*'
$Machine.AutomaticStartAction = 'Nothing'
Expect passes hyperv/confcheck '*same: MAC addresses = 00155D0A0B0C'
Expect passes hyperv/start_prim 'discarded NT VIRTUAL MACHINE\7:(F) booted'
if ("$(Get-Content havre.guest), $($Wmi.Applied)" -ne '7, recovery 2') { throw 'no fencing' }
Expect passes hyperv/check_guest ''
Expect passes hyperv/stop_prim 'stopped -Force' PRIM STOP
if (Test-Path havre.guest) { throw 'a stopped guest is still noted' }
Expect fails hyperv/check_guest 'shop: Off*'
$Wmi = $null
Expect passes hyperv/start_prim '*warning: cannot set AutomaticRecoveryAction* booted'
Expect passes hyperv/stop_prim 'stopped -TurnOff*' force PRIM STOP
$Machine.State = 'PausedCritical'
Expect passes hyperv/prestart 'stopped -TurnOff*'
Set-Content system_1.avhdx ''
Expect fails hyperv/start_prim '*Merge-VHD'
exit 0
