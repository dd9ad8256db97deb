# Functions with which a script reports on this node and its paths. Written for Windows
# PowerShell 5.1.
$ErrorActionPreference = 'Stop'
$ProgressPreference = 'SilentlyContinue'

# The number of errors. A confcheck reports every error, and ends with: exit $Refusals
$script:Refusals = 0

function Deny-Node([string] $Reason) {
    "error: $Reason"
    $script:Refusals++
}

# Refuses a setting with which the application confirms writes before they are on disk. Only warns
# if ACCEPT_LOSS is yes.
function Deny-Loss([string] $Risk, [string] $Remedy) {
    if ($env:ACCEPT_LOSS -eq 'yes') {
        "warning: ${Risk}: a failover may lose confirmed writes"
    } else {
        Deny-Node ("$Risk, so a failover would lose confirmed writes: $Remedy " +
            '(or set ACCEPT_LOSS=yes)')
    }
}

# Reports a value that must be equal on all nodes. Havre compares these lines.
function Write-Same([string] $What, [string] $Value) {
    "same: $What = $Value"
}

# Returns a short digest, with which nodes can compare data that must not appear in a log.
function Get-Digest([byte[]] $Data) {
    $hash = [Security.Cryptography.SHA256]::Create().ComputeHash($Data)
    [BitConverter]::ToString($hash, 0, 8).Replace('-', '')
}

# Returns the values of a key under HKEY_LOCAL_MACHINE, or nothing if the key does not exist.
function Get-Key([string] $Path) {
    Get-ItemProperty -LiteralPath "HKLM:\$Path" -ErrorAction SilentlyContinue
}

# Returns the lines of a file, or nothing if the file does not exist. A replicated file exists only
# on the primary.
function Read-File([string] $Path) {
    Get-Content -LiteralPath $Path -ErrorAction SilentlyContinue
}

# Returns a path that an application's settings give relative to the folder $Base, unless the path
# is absolute.
function Join-Relative([string] $Base, [string] $Path) {
    if ($Path -match '^([a-z]:|[\\/])') { $Path } else { "$Base/$Path" }
}

# Returns a path in a form that can be compared: in lower case, without . and .., and with one
# backslash after each name.
function ConvertTo-PlainPath([string] $Path) {
    $plain = "$Path\".ToLowerInvariant() -replace '^\\[\\?]\?\\' -replace '[\\/]+(\.[\\/]+)*', '\'
    $detour = [regex] '\\[^\\]+\\\.\.\\'
    while ($detour.IsMatch($plain)) { $plain = $detour.Replace($plain, '\', 1) }
    $plain
}

# Returns whether the path is in DIRECTORIES, a list of paths separated by |. Compares only the
# names, because only the primary has the files.
function Test-Replicated([string] $Path) {
    $inner = ConvertTo-PlainPath $Path
    foreach ($directory in "$env:DIRECTORIES".Split('|') -ne '') {
        if ($inner.StartsWith((ConvertTo-PlainPath $directory), 'Ordinal')) { return $true }
    }
    $false
}

function Assert-Replicated([string] $What, [string] $Path) {
    if (-not (Test-Replicated $Path)) {
        Deny-Node "$What is not replicated: $Path. Move it, or correct DIRECTORY"
    }
}

# Refuses the junctions and symbolic links in a folder that lead out of the replicated directories.
function Assert-LinkReplicated([string] $Folder) {
    foreach ($item in Get-ChildItem -LiteralPath $Folder -Force -ErrorAction SilentlyContinue) {
        if ($item.LinkType -in 'Junction', 'SymbolicLink') {
            $target = Join-Relative $Folder @($item.Target)[0]
            Assert-Replicated "the target of the link $($item.FullName)" $target
        }
    }
}
