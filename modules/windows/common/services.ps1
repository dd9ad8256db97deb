# Functions that find the module's services, run their programs, and call the module's parts.
#
# A part is a file part_NAME.ps1 in the module's folder bin, and describes one application. It sets
# $Title, and $Pattern, which matches the name or the program of the application's service. It may
# define these functions, which receive that service:
#   Assert-Node     reports what is wrong with this node (confcheck)
#   Get-Endpoint    returns each ADDRESS:PORT on which the application would listen
#   Complete-Start  runs when Windows reports the service as running, before the next one starts
#   Assert-Answer   throws if the application does not respond (the checker)
#   Complete-Stop   runs when all services have stopped
# settings.ps1 lists the functions with which a part keeps its vital settings.
. "$PSScriptRoot\common.ps1"
. "$PSScriptRoot\settings.ps1"
. "$PSScriptRoot\fallback.ps1"

# The default is that of `havre application`.
$ServiceLimitS = if ($env:SERVICE_LIMIT_S) { [int] $env:SERVICE_LIMIT_S } else { 270 }
# A checker may run for 60 s, which leaves room for two probes.
$AnswerLimitS = if ($env:ANSWER_LIMIT_S) { [int] $env:ANSWER_LIMIT_S } else { 25 }
# This file exists from a successful start until the stop.
$Started = "$env:SAFEUSERVAR/application-was-started"

function Split-List([string] $Text) {
    $Text.Split(',') | ForEach-Object Trim | Where-Object { $_ }
}

# Returns the services that are installed on this node, or only those with the names or display
# names $Named. It reads the registry instead of WMI, so a checker does not depend on WMI.
function Get-InstalledService([string[]] $Named) {
    foreach ($service in Get-Service) {
        if ($Named -and $service.Name -notin $Named -and $service.DisplayName -notin $Named) {
            continue
        }
        $key = Get-Key "SYSTEM\CurrentControlSet\Services\$($service.Name)"
        # The path of the program need not be quoted, even if it contains spaces.
        $null = "$($key.ImagePath)" -match
            '^\s*(?:"(?<path>[^"]*)"|(?<path>.*?\.exe)(?=\s|$)|(?<path>\S*))(?<rest>.*)'
        $program, $rest = $Matches.path, $Matches.rest
        [pscustomobject] @{
            Name = $service.Name
            DisplayName = $service.DisplayName
            IsRunning = $service.Status -eq 'Running'
            StartsAtBoot = $service.StartType -eq 'Automatic'
            Account = [string] $key.ObjectName
            Program = $program
            File = $program -replace '^.*[\\/]'
            Folder = $program -replace '[\\/][^\\/]*$'
            Arguments = [string[]] @([regex]::Matches($rest, '(?:[^\s"]|"[^"]*")+') |
                ForEach-Object { $_.Value.Replace('"', '') })
        }
    }
}

function Get-ModuleService {
    $names = Split-List $env:SERVICES
    if ($names) { Get-InstalledService $names }
}

# Calls the function $Step of each part, with each of the $Services that the part describes.
function Invoke-Part([string] $Step, [object[]] $Services) {
    $parts = Get-ChildItem -LiteralPath $PSScriptRoot -Filter part_*.ps1 | Sort-Object Name
    foreach ($part in $parts) {
        # The block gives each part a scope of its own, because all parts use the same names.
        & {
            . $part.FullName
            $own = @($Services | Where-Object { $_.Name, $_.File -match $Pattern })
            if ($Step -eq 'Assert-Node' -and -not $own) {
                Deny-Node "SERVICES names no service of ${Title}: add its name from Get-Service"
            }
            if (Test-Path "function:$Step") { foreach ($service in $own) { & $Step $service } }
        }
    }
}

# Throws if another program listens where the service would. Windows lets one address share a port
# with "all addresses", so only an equal address counts. An edited file may be the cause, and only a
# failed start undoes that edit.
function Assert-FreePort([object] $Service) {
    try {
        if (Invoke-Part Get-SettingsFile $Service | Where-Object { Test-Edited $_ }) { return }
        $needed = @(Invoke-Part Get-Endpoint $Service) -replace '^\*?:(?=\d+$)', '0.0.0.0:'
        if (-not $needed) { return }
        $sockets = Invoke-Program "$env:SystemRoot/System32/netstat.exe" -Arguments '-ano' -LimitS 5
        # The state is translated, but only a listener has the remote port 0.
        $listeners = $sockets.Lines -match '^\s*TCP\s+\S+\s+\S+:0\s'
        $taken = @($listeners | Where-Object { (-split $_)[1] -in $needed })
    } catch {
        return Write-Verbose 'The start reports what is wrong.'
    }
    if (-not $taken) { return }
    $fields = -split $taken[0]
    throw "another program listens on $($fields[1]): find it with: Get-Process -Id $($fields[-1])"
}

# Runs a program for up to $LimitS seconds. Returns its Lines of output and its exit Code, which is
# $null if the time ran out.
function Invoke-Program([string] $Path, [string[]] $Arguments, [string[]] $InputLines,
    [int] $LimitS = $AnswerLimitS) {
    if (-not (Test-Path -LiteralPath $Path)) { throw "cannot probe: $Path is missing" }
    # Within quotes, a backslash is special only before a quote.
    $quoted = $Arguments -replace '(\\+)("|$)', '$1$1$2' -replace '"', '\"' |
        ForEach-Object { "`"$_`"" }
    $start = [Diagnostics.ProcessStartInfo]::new($Path, "$quoted")
    $start.UseShellExecute = $false
    $start.RedirectStandardInput = $true
    $start.RedirectStandardOutput = $start.RedirectStandardError = $true
    $process = [Diagnostics.Process]::Start($start)
    $streams = $process.StandardOutput.ReadToEndAsync(), $process.StandardError.ReadToEndAsync()
    try {
        foreach ($line in $InputLines) { $process.StandardInput.WriteLine($line) }
        $process.StandardInput.Close()
    } catch [IO.IOException] {
        Write-Verbose 'The program has already exited, and its output says why.'
    }
    if (-not $process.WaitForExit($LimitS * 1000)) {
        try { $process.Kill() } catch { Write-Verbose 'The program has just exited.' }
        return @{ Code = $null; Lines = @("no answer within $LimitS s") }
    }
    @{ Code = $process.ExitCode; Lines = @($streams.Result -split '\r?\n' -ne '') }
}

# Runs $Probe until it no longer throws. Windows may report a service as running before the
# application has recovered its data, and the checker would then restart it again and again.
function Wait-Answer([object] $Service, [scriptblock] $Probe) {
    $clock = [Diagnostics.Stopwatch]::StartNew()
    while ($true) {
        try {
            return & $Probe $Service
        } catch {
            if ("$_" -like 'cannot probe:*') { return "warning: $_" }
            $hasEnded = -not (Get-InstalledService $Service.Name).IsRunning
            if ($hasEnded -or $clock.Elapsed.TotalSeconds -ge $ServiceLimitS) { throw }
        }
        Start-Sleep -Milliseconds 500
    }
}

# Refuses a service that runs as a local user. File permissions are stored as SIDs, and a local user
# has a different SID on each node.
function Assert-SharedAccount([object] $Service) {
    if ($Service.Account.Split('\')[0] -in '.', $env:COMPUTERNAME) {
        Deny-Node ("$($Service.Name) runs as the local user $($Service.Account), who has no " +
            'rights on files of the other node. Use a domain account or a built-in one')
    }
    Write-Same "account of $($Service.Name)" $Service.Account.ToLowerInvariant()
}
