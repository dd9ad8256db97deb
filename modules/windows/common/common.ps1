# Functions that the PowerShell scripts share. Written for Windows PowerShell 5.1.
$ErrorActionPreference = 'Stop'
$ProgressPreference = 'SilentlyContinue'

# The number of errors. A confcheck reports every error, and ends with: exit $Refusals
$script:Refusals = 0

function Deny-Node([string] $Reason) {
    "refused: $Reason"
    $script:Refusals++
}

# Reports a value that must be equal on all nodes. Havre compares these lines.
function Write-Same([string] $What, [string] $Value) {
    "same: $What = $Value"
}

function Assert-Services {
    & "${env:SAFE}havre.exe" application confcheck
    if ($LASTEXITCODE -ne 0) { $script:Refusals++ }
}

function Get-FirstService {
    ($env:SERVICES -split ',')[0].Trim()
}

# Returns the values of a key under HKEY_LOCAL_MACHINE, or nothing if the key does not exist.
function Get-Key([string] $Path) {
    Get-ItemProperty -LiteralPath "HKLM:\$Path" -ErrorAction SilentlyContinue
}

# Returns whether the path is in DIRECTORIES, a list of paths separated by |. Compares only the
# names, because only the primary has the files.
function Test-Replicated([string] $Path) {
    $inner = $Path.Replace('/', '\') + '\'
    foreach ($directory in $env:DIRECTORIES.Split('|')) {
        $outer = $directory.Replace('/', '\').TrimEnd('\') + '\'
        if ($inner.StartsWith($outer, [StringComparison]::OrdinalIgnoreCase)) { return $true }
    }
    $false
}

function Assert-Replicated([string] $What, [string] $Path) {
    if (-not (Test-Replicated $Path)) {
        Deny-Node "$What is not replicated: $Path. Move it, or correct DIRECTORY"
    }
}

# Refuses a service that runs as a local user. File permissions are stored as SIDs, and a local user
# has a different SID on each node.
function Assert-SharedAccount([string] $Service) {
    $account = [string] (Get-Key "SYSTEM\CurrentControlSet\Services\$Service").ObjectName
    if ($account.Split('\')[0] -in '.', $env:COMPUTERNAME) {
        Deny-Node ("$Service runs as the local user $account, who has no rights on files of " +
            'the other node. Use an account of a domain, or one of Windows itself')
    }
    Write-Same "account of $Service" $account.ToLowerInvariant()
}
