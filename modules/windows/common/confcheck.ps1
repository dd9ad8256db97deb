# Runs before a node accepts a configuration. Checks that the application can run on this node, and
# that a failover would lose no confirmed write.
. "$PSScriptRoot\services.ps1"

# A repeated check does not compare the settings that a start restores.
$IsRepeated = $args -contains 'repeated'
$lines = @(
    $findings = @(& "${env:SAFE}havre.exe" application confcheck)
    if ($LASTEXITCODE -ne 0) { $script:Refusals++ }
    $findings -replace '^(?!.*: warning: )', 'error: ' -replace '^(.*): warning: ', 'warning: $1: '
    try {
        Invoke-Part Assert-Node (Get-ModuleService)
        if (-not ($Refusals -or $IsRepeated)) { Invoke-Part Write-SameSetting (Get-ModuleService) }
    } catch {
        Deny-Node $_
    }
)
# The errors come last, because Havre shows only the last lines of a failed script.
$lines -notlike 'error:*'
$lines -like 'error:*'
exit $Refusals
