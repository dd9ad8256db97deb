# Refuses a node that has no IIS, or whose sites differ from those of the other nodes.
. "$PSScriptRoot\common.ps1"

Assert-Services
$file = "$env:SystemRoot\System32\inetsrv\config\applicationHost.config"
if (-not (Test-Path -LiteralPath $file)) {
    Deny-Node 'IIS is not installed: Install-WindowsFeature Web-Server'
    exit $Refusals
}
$settings = [xml] (Get-Content -LiteralPath $file -Raw -Encoding UTF8)
$sites = $settings.SelectNodes('//system.applicationHost/sites/site/@name') | ForEach-Object Value
Write-Same 'sites of IIS' (($sites | Sort-Object) -join ', ')
exit $Refusals
