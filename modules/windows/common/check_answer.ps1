# The checker that detects an application that is running but does not respond.
. "$PSScriptRoot\services.ps1"

try {
    Invoke-Part Assert-Answer (Get-ModuleService)
} catch {
    "$_"
    exit 1
}
exit 0
