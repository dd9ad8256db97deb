# Refuses a node on which the service would not use the replicated data.
. "$PSScriptRoot\common.ps1"

Assert-Services
$service = Get-FirstService
$command = [string] (Get-Key "SYSTEM\CurrentControlSet\Services\$service").ImagePath
if ($command -cnotmatch '^"?(?<program>[^"]+pg_ctl\.exe)"? .*-D "(?<data>[^"]+)"') {
    Deny-Node "$service was not made by pg_ctl register -D: name PostgreSQL first in SERVICES"
    exit $Refusals
}
$program, $data = $Matches.program, $Matches.data
# After its own time limit, pg_ctl reports the service as stopped and leaves the server running.
# Source: PostgreSQL, pgwin32_ServiceMain in src/bin/pg_ctl/pg_ctl.c.
$needed = if ($env:SERVICE_LIMIT_S) { [int] $env:SERVICE_LIMIT_S } else { 270 }
$limit = if ($command -cmatch ' -t (\d{1,9})( |$)') { [int] $Matches[1] } else { 60 }
if ($limit -lt $needed) {
    Deny-Node ("$service gives up a crash recovery after $limit s: add -t $needed to its " +
        "ImagePath under HKLM\SYSTEM\CurrentControlSet\Services")
}
Assert-Replicated 'the data directory' $data
Assert-SharedAccount $service
Write-Same 'PostgreSQL version' ((& $program --version) -replace '^\D*(\d+).*', '$1')

# The last value of a setting wins. On a node without the files, this check finds nothing.
$lines = 'postgresql.conf', 'postgresql.auto.conf' |
    ForEach-Object { Get-Content -LiteralPath "$data\$_" -ErrorAction SilentlyContinue }
foreach ($setting in 'fsync', 'synchronous_commit', 'full_page_writes') {
    $last = @($lines) -match "^\s*$setting\b" | Select-Object -Last 1
    if ($last -match "^\s*$setting[\s=']+(off|false|no|0)\b") {
        Deny-Node "$setting is off, so a takeover can lose commits: set it to on"
    }
}
exit $Refusals
