# The Apache HTTP Server. See services.ps1.
# Variables, from <user><var> of userconfig.xml:
#   CHECK_ADDRESS  the address that the checker connects to, default 127.0.0.1
#   PORT           the port that the checker connects to
# Source: Apache, "Using Apache HTTP Server on Microsoft Windows".
$Title, $Pattern = 'Apache', '^httpd\.exe$'

function Assert-Node([object] $Service) {
    $banner = "$((Invoke-Program $Service.Program '-v').Lines)"
    Write-Same 'Apache version' ($banner -replace '^.*?Apache/(\d+\.\d+).*', '$1')
    # With -n, Apache tests the configuration file that the service uses.
    $said = Invoke-Program $Service.Program '-n', $Service.Name, '-t'
    if ($said.Code -ne 0) { Deny-Node "correct Apache's settings: $($said.Lines)" }
}

# Apache itself answers "OPTIONS *", so a failure of the site's database does not restart Apache on
# every node.
function Assert-Answer {
    $address = if ($env:CHECK_ADDRESS) { $env:CHECK_ADDRESS } else { '127.0.0.1' }
    $request = "OPTIONS * HTTP/1.0`r`nUser-Agent: havre-checker`r`n`r`n"
    $client = $null
    try {
        $client = [Net.Sockets.TcpClient]::new($address, [int] $env:PORT)
        $client.ReceiveTimeout = $AnswerLimitS * 1000
        $stream = $client.GetStream()
        $stream.Write([Text.Encoding]::ASCII.GetBytes($request), 0, $request.Length)
        if ($stream.ReadByte() -lt 0) { throw 'the connection was closed' }
    } catch {
        $cause = $_.Exception.GetBaseException().Message
        throw "Apache does not answer on port $env:PORT of ${address}: $cause"
    } finally {
        if ($client) { $client.Close() }
    }
}

function Complete-Start([object] $Service) {
    Wait-Answer $Service ${function:Assert-Answer}
}
