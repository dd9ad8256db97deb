# The stop_prim of a mirror, or the stop_both of a farm. Stops the SERVICES in reverse order.
# Arguments: [force] FROM TO ACTION. A second call with "force" kills what still runs.
. "$PSScriptRoot\services.ps1"

$how = if ($args[0] -eq 'force') { 'kill' } else { 'stop' }
if ($how -eq 'stop' -and (Test-Path -LiteralPath $Started)) {
    try {
        Invoke-Part Register-Use (Get-ModuleService)
    } catch {
        "warning: $_"
    }
}
Remove-Item -LiteralPath $Started -ErrorAction SilentlyContinue
& "${env:SAFE}havre.exe" application $how
$code = $LASTEXITCODE
if ($code -eq 0 -or $how -eq 'kill') { Invoke-Part Complete-Stop (Get-ModuleService) }
exit $code
