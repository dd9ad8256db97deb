# The stop_prim of a mirror, or the stop_both of a farm. Stops the SERVICES in reverse order.
# Arguments: [force] FROM TO ACTION. A second call with "force" kills what still runs.
. "$PSScriptRoot\services.ps1"

$how = if ($args[0] -eq 'force') { 'kill' } else { 'stop' }
$wasServing = $how -eq 'stop' -and (Test-Path -LiteralPath $Started)
if ($wasServing) {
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
# Only a restart stays in its state. It leaves the copy to the start, which has more time.
if ($code -eq 0 -and $wasServing -and $args[0] -ne $args[1]) {
    foreach ($step in 'Import-OutsideData', 'Import-StoppedStray') {
        try { Invoke-Part $step (Get-ModuleService) } catch { "warning: $_" }
    }
}
exit $code
