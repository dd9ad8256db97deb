# The checker that requests URL. Windows returns status 503 if the application pool has stopped.
. "$PSScriptRoot\common.ps1"

$request = [Net.WebRequest]::Create($env:URL)
$request.Proxy = $null
$request.AllowAutoRedirect = $false
$request.Timeout = 30000
try {
    $request.GetResponse().Close()
} catch {
    # A status below 500, such as a login prompt, shows that the site works.
    $cause = $_.Exception.GetBaseException()
    if (-not $cause.Response -or [int] $cause.Response.StatusCode -ge 500) {
        "${env:URL}: $($cause.Message)"
        exit 1
    }
}
exit 0
