# Stand-ins for the Windows commands that the modules' scripts call, and the means to test a script.
$ErrorActionPreference = 'Stop'
$env:SAFE, $env:COMPUTERNAME, $env:SystemRoot, $env:ProgramData = '', 'NODE1', $PWD, $PWD
$env:SAFEUSERVAR = $PWD
$env:SERVICE_LIMIT_S, $env:ANSWER_LIMIT_S, $env:ACCEPT_LOSS = '', '', ''
$global:Loss = '*would lose confirmed writes*'

# Runs MODULE/SCRIPT, and compares the outcome and the whole output with what is expected.
function Expect([string] $Outcome, [string] $Script, [string] $Pattern) {
    $global:LASTEXITCODE = 0
    # Havre has stopped the services before a start.
    if ($Script -match 'start_(prim|both)' -and $Pattern -notlike '*already runs*') {
        foreach ($service in $Installed.Values) { $service.Status = 'Stopped' }
    }
    $printed = try { & "$Modules/$($Script.Replace('/', '/bin/')).ps1" @args }
    catch { "$_"; $global:LASTEXITCODE = 1 }
    $was = if ($LASTEXITCODE) { 'fails' } else { 'passes' }
    if ($was -ne $Outcome -or "$printed" -notlike $Pattern) {
        $caller = (Get-PSCallStack)[1].Location
        throw "${caller}: $Script $was, with the output: $printed"
    }
}

# The registry's keys, by the last name of their paths.
$global:Registry = @{}
function Get-ItemProperty($LiteralPath) { [pscustomobject] $Registry[$LiteralPath.Split('\')[-1]] }
function Set-ItemProperty($LiteralPath, $Name, $Value) {
    $Registry[$LiteralPath.Split('\')[-1]][$Name] = $Value
}

function Get-Acl([string] $LiteralPath) { $null = Get-Item -LiteralPath $LiteralPath -Force }
function Set-Acl {}

# A symbolic link stands in for a junction.
function New-Item([string[]] $Path, [string] $ItemType = 'File', $Value, [switch] $Force) {
    $PSBoundParameters.ItemType = $ItemType -replace 'Junction', 'SymbolicLink'
    Microsoft.PowerShell.Management\New-Item @PSBoundParameters
}

$global:FreeBytes = 1TB
function Get-Volume { @{ SizeRemaining = $FreeBytes } }

# Runs $Cases while each copy fails halfway.
function Use-FullDisk([scriptblock] $Cases) {
    function Copy-Item($Destination) { $null = New-Item $Destination; throw 'the disk is full' }
    & $Cases
}

function Expect-Same([string] $Found, [string] $Pattern) {
    if ($Found -notlike $Pattern) { throw "$((Get-PSCallStack)[1].Location): found $Found" }
}

# Expects a start to end at once, and only, while another program listens on the $Port.
function Expect-PortCheck([string] $Module, [int] $Port) {
    $netstat = "$env:SystemRoot/System32/netstat.exe"
    $sockets = 'Aktive Verbindungen', '', "  TCP  127.0.0.2:$Port  0.0.0.0:0  LISTENING  5",
        "  UDP  0.0.0.0:$Port  *:*  6", "  TCP  0.0.0.0:${Port}0  0.0.0.0:0  LISTENING  7" -join "`n"
    Add-Program $netstat "echo '$sockets'"
    Expect passes $Module/start_prim '*start *'
    Add-Program $netstat "echo '$sockets`n  TCP    0.0.0.0:$Port    0.0.0.0:0    ABHOEREN    8'"
    Expect fails $Module/start_prim "another program listens on 0.0.0.0:${Port}: * -Id 8"
    Remove-Item $netstat
    Expect passes $Module/start_prim '*start *'
}

$global:Installed = [ordered] @{}
function Get-Service { $Installed.Values }
function Add-Service([string] $Name, [string] $Command, [string] $Account = 'LocalSystem') {
    $Installed[$Name] = @{ Name = $Name; DisplayName = "The $Name"; Status = 'Stopped' }
    $Registry[$Name] = @{ ImagePath = $Command; ObjectName = $Account }
}

# `havre application STEP`. It cannot stop the service "stuck". A start fails if $StartFails says so.
$global:StartFails, $global:Failures = { $false }, 2
function havre.exe($Command, $Step, $Option) {
    if ($Command -eq 'state') {
        $checks = @{ guard = @{ count = $Failures; max = 3; until = 1 } }
        return @{ node = @{ modules = @(@{ checks = $checks }) } } | ConvertTo-Json -Depth 9
    }
    $global:LASTEXITCODE = 0
    foreach ($name in ($Option ?? $env:SERVICES) -replace '^--services=' -split '\s*,\s*') {
        $service = $Installed.Values | Where-Object { $name -in $_.Name, $_.DisplayName }
        if (-not $service -or "$Step $name" -eq 'stop stuck' -or
            ($Step -eq 'start' -and (& $StartFails))) {
            $global:LASTEXITCODE = 1
            "${name}: cannot $Step"
        } elseif ($Step -ne 'confcheck') {
            $service.Status = if ($Step -eq 'start') { 'Running' } else { 'Stopped' }
            "$Step $name"
        }
    }
}

# Writes a shell script that stands in for one of an application's programs.
function Add-Program([string] $Path, [string] $Script) {
    $file = New-Item -Force $Path -Value "#!/bin/sh`n$Script`n"
    [IO.File]::SetUnixFileMode($file.FullName, 'UserRead, UserWrite, UserExecute')
}

# SQL Server's client. $Sql.Rows has the rows for each query that contains the key, or a block that
# returns them for the query's text.
$global:Sql = @{ Fault = 0; Rows = @{} }
class SqlFault : Exception { [int] $Number }
class SqlConnection {
    [string] $CommandText
    [int] $CommandTimeout
    [Collections.IEnumerator] $Rows
    Open() { if ($global:Sql.Fault) { throw [SqlFault] @{ Number = $global:Sql.Fault } } }
    [object] CreateCommand() { return $this }
    [object] ExecuteReader() {
        $keys = @($global:Sql.Rows.Keys).Where({ $this.CommandText.Contains($_) })
        $this.Rows = @($keys | ForEach-Object { $global:Sql.Rows[$_] } | ForEach-Object {
            if ($_ -is [scriptblock]) { & $_ $this.CommandText } else { $_ }
        }).GetEnumerator()
        return $this
    }
    [bool] Read() { return $this.Rows.MoveNext() }
    [object] GetValue([int] $Column) { return $this.Rows.Current }
    Dispose() {}
}
class SystemSid {
    [object] Translate([type] $Kind) { return @{ Value = 'NT AUTHORITY\SYSTEM' } }
}
function New-Object { $args[0] -like '*Identifier' ? [SystemSid]::new() : [SqlConnection]::new() }

# The processes named postgres.exe.
$global:Processes = @()
function Get-Process { $Processes }
function Get-CimInstance { $Processes }
function Stop-Process($Id) {
    $global:Processes = @($Processes | Where-Object { $_.ProcessId -notin $Id -or $_.IsStuck })
}

# The states of IIS's application pools.
$global:Pools = @{}
function Get-WebAppPoolState($Name) { @{ Value = $Pools[$Name] } }
function Restart-WebAppPool($Name) { "recycled $Name" }
function Start-WebAppPool($Name) {
    if ($Pools[$Name] -ne 'Stopped') { throw "it is $($Pools[$Name])" }
    $Pools[$Name] = 'Started'
}
