# Runs after a node has accepted a configuration. Notes the application's vital settings.
. "$PSScriptRoot\services.ps1"

Invoke-Part Save-Setting (Get-ModuleService)
exit 0
