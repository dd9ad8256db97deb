# The checker that detects an application that is running but does not respond.
. "$PSScriptRoot\services.ps1"

try {
    $services = Get-ModuleService
    Invoke-Part Register-Alias $services
    Invoke-Part Assert-Answer $services
} catch {
    "$_"
    exit 1
}
exit 0
