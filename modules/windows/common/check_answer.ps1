# The checker that detects an application that is running but does not respond.
. "$PSScriptRoot\services.ps1"

try {
    $services = Get-ModuleService
    # Havre reads only the first line of the output, so that line must give the cause of a failure.
    $notes = Invoke-Part Register-Use $services
    Invoke-Part Assert-Answer $services
    Invoke-Part Request-Import $services
    $notes
} catch {
    "$_"
    exit 1
}
exit 0
