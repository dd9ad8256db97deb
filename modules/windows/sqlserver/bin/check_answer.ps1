# The checker that detects an instance that is running but does not respond.
. "$PSScriptRoot\common.ps1"

$instance = (Get-FirstService) -replace '^MSSQL\$'
$source = if ($instance -eq 'MSSQLSERVER') { '(local)' } else { "(local)\$instance" }
$connection = New-Object System.Data.SqlClient.SqlConnection (
    "Data Source=$source;Integrated Security=true;Connect Timeout=20;Pooling=false")
try {
    $connection.Open()
    $query = $connection.CreateCommand()
    $query.CommandText = 'SELECT 1'
    $null = $query.ExecuteScalar()
} catch {
    # These errors count as responses: login refused, upgrade in progress, single-user mode.
    $cause = $_.Exception.GetBaseException()
    if ($cause.Number -notin 18456, 18401, 18461) {
        "$source does not answer: $($cause.Message)"
        exit 1
    }
} finally {
    $connection.Dispose()
}
exit 0
