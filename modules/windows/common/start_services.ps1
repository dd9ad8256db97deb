# The start_prim of a mirror, or the start_both of a farm. Starts the SERVICES in order, each when
# the previous one is ready.
. "$PSScriptRoot\services.ps1"

try {
    [IO.File]::Delete($Started)
    # A service that somebody has started on the secondary has old data or settings in its memory.
    foreach ($name in (Get-ModuleService | Where-Object IsRunning).Name) {
        "warning: $name already runs, so it is killed first"
        & "${env:SAFE}havre.exe" application kill "--services=$name"
        if ($LASTEXITCODE -ne 0) { exit 1 }
    }
    # A start writes before it binds, which would outdate the other node's copy in vain.
    foreach ($service in Get-ModuleService) { Assert-FreePort $service }
    foreach ($name in Split-List $env:SERVICES) {
        Invoke-StartOrFallBack $name {
            param($Name)
            Invoke-Part Restore-Setting (Get-InstalledService $Name)
            & "${env:SAFE}havre.exe" application start "--services=$Name"
            if ($LASTEXITCODE -ne 0) { throw "$Name does not start: see above, and its own log" }
            Invoke-Part Complete-Start (Get-InstalledService $Name)
        }
    }
} catch {
    "$_"
    exit 1
}
$null = New-Item -Force $Started -ErrorAction SilentlyContinue
exit 0
