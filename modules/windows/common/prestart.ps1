# Runs before the module starts. Ensures that no part of the application runs on this node.
. "$PSScriptRoot\services.ps1"

& "${env:SAFE}havre.exe" application stop
& "${env:SAFE}havre.exe" application kill
$code = $LASTEXITCODE
Invoke-Part Complete-Stop (Get-ModuleService)
Invoke-Part Clear-ImportRequest (Get-ModuleService)
try { Save-PresumedSetting (Get-ModuleService) } catch { "warning: $_" }
exit $code
