# The management server of Milestone XProtect. See services.ps1.
# Source: Eviden, quick installation guide and milestone.safe of SafeKit 8.2.
$Title, $Pattern = "XProtect's management server", '^VideoOS\.Server\.Service\.exe$'

function Assert-Node([object] $Service) {
    Write-Same 'XProtect version' (Get-Item -LiteralPath $Service.Program).VersionInfo.FileVersion
    Write-Same "account of $($Service.Name)" $Service.Account.ToLowerInvariant()
    # Only a warning, because a node is registered at the virtual address after the first start.
    $file = "$env:ProgramData\Milestone\XProtect Management Server\ServerConfig.xml"
    $text = "$(Read-File $file)"
    if ($text -notmatch '<ClusterMember>true<' -or $text -notmatch '<VirtualAddress>[^<]') {
        ('warning: clients will not work after a failover until this node is registered at the ' +
            'virtual address: run the Server Configurator, and set VirtualAddress and ' +
            "ClusterMember in $file")
    }
}
