# Refuses a node whose instance could not open the other node's databases.
. "$PSScriptRoot\common.ps1"

Assert-Services
$service = Get-FirstService
$instance = $service -replace '^MSSQL\$'
$top = 'SOFTWARE\Microsoft\Microsoft SQL Server'
$id = (Get-Key "$top\Instance Names\SQL").$instance
if (-not $id) {
    Deny-Node "$service is no instance of SQL Server: name the instance's service first in SERVICES"
    exit $Refusals
}

# The builds must match, because a newer build upgrades the databases when it opens them.
$setup = Get-Key "$top\$id\Setup"
Write-Same 'SQL Server build' $setup.PatchLevel
Write-Same 'SQL Server edition' $setup.Edition
Assert-SharedAccount $service

foreach ($option in (Get-Key "$top\$id\MSSQLServer\Parameters").PSObject.Properties) {
    if ($option.Name -like 'SQLArg*' -and $option.Value -cmatch '^-[dl]\s*(.+)') {
        Assert-Replicated 'a file of master' $Matches[1]
    }
}
$server = Get-Key "$top\$id\MSSQLServer"
if ($server.DefaultData) { Assert-Replicated 'the place for new databases' $server.DefaultData }
if ($server.DefaultLog) { Assert-Replicated 'the place for new logs' $server.DefaultLog }
if ((Get-Key "$top\$id\MSSQLServer\SuperSocketNetLib\Tcp").Enabled -eq 0) {
    Deny-Node 'TCP/IP is off: enable it in SQL Server Configuration Manager'
}
exit $Refusals
