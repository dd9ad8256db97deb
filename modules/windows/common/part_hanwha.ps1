# The servers of Hanwha Wisenet SSM. See services.ps1.
# This part does not know SSM's service names. It therefore describes the database's service, and
# recognises the other services by "SSM" or "Wisenet" in their display names and folders.
$Title, $Pattern = "SSM's database", '^pg_ctl\.exe$'

function Assert-Node([object] $Service) {
    $listed = @(Split-List $env:SERVICES)
    if ($listed.Count -lt 2 -or $listed[0] -notin $Service.Name, $Service.DisplayName) {
        Deny-Node "list $($Service.Name) first in SERVICES, followed by the services of SSM"
    }
    foreach ($other in Get-InstalledService) {
        if ($other.Name -in $listed -or $other.DisplayName -in $listed) {
            if ($other.Name -eq $Service.Name) { continue }
            $file = Get-Item -LiteralPath $other.Program -ErrorAction SilentlyContinue
            Write-Same "version of $($other.Name)" $file.VersionInfo.FileVersion
        } elseif ($other.StartsAtBoot -and
            "$($other.DisplayName) $($other.Folder)" -cmatch '^SSM\b|Wisenet') {
            ("warning: $($other.Name) starts at boot, and may start SSM on the secondary: add it " +
                'to SERVICES, unless it must run on both nodes')
        }
    }
}
