# Internet Information Services. See services.ps1.
# Variables, from <user><var> of userconfig.xml:
#   APP_POOLS  the application pools that must run, separated by commas
#   URL        the page that the checker requests
$Title, $Pattern = 'IIS (W3SVC)', '^W3SVC$'

function Read-Configuration {
    $file = "$env:SystemRoot\System32\inetsrv\config\applicationHost.config"
    if (-not (Test-Path -LiteralPath $file)) {
        throw 'IIS is not installed: run Install-WindowsFeature Web-Server'
    }
    $document = [xml] (Get-Content -LiteralPath $file -Raw -Encoding UTF8)
    $document.SelectSingleNode('//system.applicationHost')
}

function Assert-Node {
    $settings = Read-Configuration
    $sites = $settings.SelectNodes('sites/site/@name') | ForEach-Object Value
    Write-Same 'sites of IIS' (($sites | Sort-Object) -join ', ')
    $pools = $settings.SelectNodes('applicationPools/add/@name') | ForEach-Object Value
    foreach ($pool in Split-List $env:APP_POOLS | Where-Object { $_ -notin $pools }) {
        Deny-Node "there is no application pool $pool, only $($pools -join ', '): correct APP_POOLS"
    }
}

# The worker processes belong to the service WAS, so a restart of W3SVC neither starts a pool that
# IIS has disabled after repeated failures, nor replaces a worker that hangs.
# Sources: Microsoft, "Introduction to IIS Architectures" and the cmdlets of WebAdministration.
function Resume-Pool([string] $Name) {
    $state = (Get-WebAppPoolState -Name $Name).Value
    if ($state -eq 'Started') {
        try { Restart-WebAppPool -Name $Name } catch { "warning: $Name is not recycled: $_" }
    } elseif ($state -ne 'Starting') {
        try { Start-WebAppPool -Name $Name } catch { throw "the pool $Name does not start: $_" }
        "${Name}: started"
    }
}

function Complete-Start([object] $Service) {
    $settings, $needed = (Read-Configuration), @(Split-List $env:APP_POOLS)
    # Source: Microsoft, "Adding Application Pools <add>".
    $usual = $settings.SelectSingleNode('applicationPools/applicationPoolDefaults/@autoStart').Value
    foreach ($pool in $settings.SelectNodes('applicationPools/add')) {
        $name, $autoStart = $pool.GetAttribute('name'), $pool.GetAttribute('autoStart')
        if (-not $autoStart) { $autoStart = $usual }
        if ($autoStart -eq 'false' -and $name -notin $needed) { continue }
        if ($name -in $needed) {
            Wait-Answer $Service { Resume-Pool $name }
        } else {
            try { Resume-Pool $name } catch { "warning: $_" }
        }
    }
}

function Assert-Answer {
    foreach ($pool in Split-List $env:APP_POOLS) {
        $state = (Get-WebAppPoolState -Name $pool).Value
        if ($state -notin 'Started', 'Starting') { throw "the application pool $pool is $state" }
    }
    if (-not $env:URL) { return }
    $request = [Net.WebRequest]::Create($env:URL)
    $request.Proxy = $null
    $request.AllowAutoRedirect = $false
    $request.Timeout = $AnswerLimitS * 1000
    try {
        $request.GetResponse().Close()
    } catch {
        # A status below 500, such as a login prompt, shows that the site works.
        $cause = $_.Exception.GetBaseException()
        if (-not $cause.Response -or [int] $cause.Response.StatusCode -ge 500) {
            throw "${env:URL}: $($cause.Message)"
        }
    }
}
