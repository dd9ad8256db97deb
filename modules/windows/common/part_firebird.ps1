# Firebird 3 or later. See services.ps1.
$Title, $Pattern = 'Firebird 3 or later', '^firebird\.exe$'

# Returns the lines of a file and of the files that it includes, without comments, quotes and spare
# blanks. A line "@PATH" precedes each file.
function Read-Line([object] $Service, [string] $Path, [int] $Depth = 0) {
    "@$Path"
    $lines = @(Read-File $Path) -replace '#.*|"' -replace '\s*=\s*', '=' -split '(\{)\s*$'
    foreach ($line in $lines | ForEach-Object Trim | Where-Object { $_ }) {
        if ($line -notmatch '^include\s+(.*)') { $line; continue }
        $name = $Matches[1] -replace '^\$\(this\)[\\/]?'
        $name = $name -replace '^\$\((root|dir_conf)\)', "$($Service.Folder.Replace('$', '$$'))/"
        $pattern = (Join-Relative ($Path -replace '[\\/][^\\/]*$') $name) -replace '[][]', '`$0'
        $files = if ($Depth -lt 8) { Get-Item $pattern -ErrorAction SilentlyContinue }
        foreach ($file in $files) { Read-Line $Service $file.FullName ($Depth + 1) }
    }
}

# Returns the settings of a file in Firebird's folder, as NAME=VALUE.
function Read-Setting([object] $Service, [string] $File) {
    @(Read-Line $Service "$($Service.Folder)/$File") -match '^[^@].*='
}

function Get-Setting([object] $Service, [string] $Name, [string] $Usual) {
    $last = @(Read-Setting $Service firebird.conf) -like "$Name=?*" | Select-Object -Last 1
    if ($last) { $last -replace '^\w+=' } else { $Usual }
}

# Checks the header page of a database, which can be read without a password. The layout is from
# Firebird's ods.h: byte 0 is the page type (1), offset 18 is the format version with its highest
# bit set, and offset 42 holds the flags (2 means "forced writes").
function Assert-Header([string] $Path, [int] $Major) {
    $page = [byte[]]::new(44)
    try {
        $stream = [IO.File]::Open($Path, 'Open', 'Read', 'ReadWrite, Delete')
        try { $null = $stream.Read($page, 0, $page.Length) } finally { $stream.Dispose() }
    } catch {
        return "warning: $Path cannot be read: check with gstat -h that it has forced writes"
    }
    if ($page[0] -ne 1) { return }
    $format = [BitConverter]::ToUInt16($page, 18) - 0x8000
    $readable = @{ 3 = 12; 4 = 13; 5 = 13 }[$Major]
    if (-not $readable) {
        "warning: Firebird $Major is unknown: check with gstat -h that $Path has forced writes"
    } elseif ($format -ne $readable) {
        Deny-Node "Firebird $Major cannot open $Path (format $format): convert it with gbak"
    } elseif (-not ($page[42] -band 2)) {
        Deny-Loss "$Path has no forced writes" 'run gfix -write sync on it'
    }
}

function Assert-Node([object] $Service) {
    $banner = "$((Invoke-Program "$($Service.Folder)/isql.exe" '-z', '-q').Lines)"
    if ($banner -notmatch '(\d+)\.\d+') { throw "Firebird's isql.exe does not run: $banner" }
    $major = [int] $Matches[1]
    Write-Same 'Firebird version' $Matches[0]
    Assert-SharedAccount $Service
    foreach ($guardian in Get-InstalledService | Where-Object File -EQ fbguard.exe) {
        if (-not $guardian.StartsAtBoot) { continue }
        Deny-Node ("$($guardian.Name) would start Firebird on both nodes: stop it, and set its " +
            'startup type to Disabled')
    }

    $aliases = @(Read-Setting $Service databases.conf)
    $digest = Get-Digest ([Text.Encoding]::UTF8.GetBytes("$aliases"))
    if (-not $IsRepeated) { Write-Same 'digest of databases.conf (copy the file)' $digest }
    $security = Get-Setting $Service SecurityDatabase "$($Service.Folder)/security$major.fdb"
    if (-not (Test-Replicated $security)) {
        Deny-Node ("the accounts in $security are not replicated: move the file into DIRECTORY, " +
            'and name it in SecurityDatabase in firebird.conf')
    }
    # Paths that begin with a macro belong to Firebird's own samples.
    $named = @($aliases -match '^[^=]*=([a-z]:|[\\/])' -replace '^[^=]*=')
    foreach ($path in $named) { Assert-Replicated 'a database of databases.conf' $path }
    # Other security databases are left out, because an upgrade leaves the old one behind.
    $tops = "$env:DIRECTORIES".Split('|')
    $found = Get-ChildItem -LiteralPath $tops -Recurse -File -ErrorAction SilentlyContinue |
        Where-Object { $_.Name -like '*.[fg]db' -and $_.Name -notlike 'security?.fdb' } |
        ForEach-Object FullName
    $named + $security + $found | Where-Object { $_ -and (Test-Path -LiteralPath $_) } |
        Sort-Object -Unique | ForEach-Object { Assert-Header $_ $major }

    if ((Get-Setting $Service RemoteBindAddress) -match '^(127\.|localhost$|::1$)') {
        'warning: only clients on this node can connect: empty RemoteBindAddress in firebird.conf'
    }
    if ((Get-Setting $Service DatabaseAccess Full) -eq 'Full') {
        ('warning: clients may use databases that are not replicated: set DatabaseAccess = ' +
            "Restrict $("$env:DIRECTORIES".Replace('|', ';')) in firebird.conf")
    }
}

# The block of settings that may follow an alias is noted as "ALIAS{}", with | between its lines.
function Get-VitalSetting([object] $Service) {
    $lines = @(Read-Line $Service "$($Service.Folder)/databases.conf") -notlike '@*' -join '|'
    foreach ($found in [regex]::Matches($lines, '([^|=]+)=([^|]*)(?:\|(\{.*?\|\}))?')) {
        $alias, $path, $block = 1..3 | ForEach-Object { $found.Groups[$_].Value }
        if ($path -notmatch '^([a-z]:|[\\/])') { continue }
        Format-Setting alias $alias $path
        if ($block) { Format-Setting note "$alias{}" $block }
    }
    Format-Setting data SecurityDatabase (Get-Setting $Service SecurityDatabase)
    Format-Setting port RemoteServicePort (Get-Setting $Service RemoteServicePort 3050)
    Format-Setting access RemoteBindAddress (Get-Setting $Service RemoteBindAddress)
}

function Edit-VitalSetting([object] $Service, [string] $Name, [string] $Value) {
    $isAlias = $Name -notin 'SecurityDatabase', 'RemoteServicePort', 'RemoteBindAddress'
    $top = "$($Service.Folder)/$(if ($isAlias) { 'databases.conf' } else { 'firebird.conf' })"
    $lines, $pattern = @(Read-Line $Service $top), [regex]::Escape($Name)
    $line = if ($Value) { "$Name = $Value" }
    if ($lines -match "^$pattern=") {
        foreach ($file in $lines -like '@*') { Edit-Line $file.Substring(1) $pattern $line }
    } else {
        $block = (Find-Setting (Get-AcceptedSetting $Service) "$Name{}").Value
        Add-Line $top "$line|$block".TrimEnd('|').Replace('|', "`r`n")
    }
}

# The header page has the time of creation at offset 44, and the next transaction at 36 (ods.h).
function Test-Older([string] $Place, [string] $Original) {
    try {
        $first, $second = $Place, $Original | ForEach-Object {
            $page, $stream = [byte[]]::new(52), [IO.File]::Open($_, 'Open', 'Read', 'ReadWrite')
            try { $null = $stream.Read($page, 0, 52) } finally { $stream.Dispose() }
            -join (44, 48, 36 | ForEach-Object { [BitConverter]::ToUInt32($page, $_).ToString('D10') })
        }
    } catch {
        return $false
    }
    $first -lt $second
}

function Test-Alias { $true }

# Returns the databases of the aliases that `module config` has not seen. Import-OutsideData handles
# the other aliases. A database with a .delta file is in the middle of an nbackup.
function Get-Stray([object] $Service) {
    $accepted = @(Read-Table (Get-AcceptedFile $Service))
    if (-not $accepted) { return }
    $added = @(Get-AddedAlias $Service)
    $aliases = Get-VitalSetting $Service | Where-Object {
        $former = (Find-Setting $added $_.Name).Value
        $_.Kind -eq 'alias' -and $_.Name -notin $accepted.Name -and (Test-Stray $_.Value) -and
            -not [IO.File]::Exists("$($_.Value).delta") -and
            -not ($former -and (Test-Older $_.Value $former))
    }
    foreach ($same in $aliases | Group-Object { ConvertTo-PlainPath $_.Value }) {
        [pscustomobject] @{ Source = $same.Group[0].Value; Aliases = @($same.Group.Name) }
    }
}

function Import-StoppedStray([object] $Service) {
    $folder, $top = (Get-ImportFolder $Service), "$($Service.Folder)/databases.conf"
    foreach ($stray in Get-Stray $Service) {
        $names = ($stray.Aliases | ForEach-Object { [regex]::Escape($_) }) -join '|'
        Import-Stray $Service $stray.Source (Get-CopyName $folder $stray.Source) {
            param($Copy)
            # One write changes all aliases of the database, because they must never name two files.
            foreach ($file in @(Read-Line $Service $top) -like '@*') {
                Edit-File $file.Substring(1) $Copy {
                    param($Lines, $New)
                    $Lines -replace "(?<=^\s*($names)\s*=)[^#{]*", " $($New.Replace('$', '$$')) "
                }
            }
            Add-PlaceHistory $Service @($stray.Aliases |
                ForEach-Object { Format-Setting added "+$_" $Copy })
        }
    }
}

# An update can reset SecurityDatabase, but only an administrator points an alias at another file.
function Get-Endpoint([object] $Service) {
    $port = Get-PortInEffect $Service (Get-Setting $Service RemoteServicePort 3050)
    "$(Get-Setting $Service RemoteBindAddress):$port"
}

function Test-Importable([string] $Name) { $Name -ne 'SecurityDatabase' }

function Test-Data([object] $Service, [string] $Name, [string] $Place) {
    $Place -and (Test-Path -LiteralPath $Place)
}

function Test-ShutOut([object] $Service) {
    -not (Test-VirtualAddress (Get-Setting $Service RemoteBindAddress '*'))
}

# Logs in with an account that does not exist. To reject the login, the server must read its
# security database.
function Assert-Answer([object] $Service) {
    # Unlike Linux, Windows cannot connect to the address that means "all addresses".
    $address = Get-Setting $Service RemoteBindAddress localhost
    $address = $address -replace '^0\.0\.0\.0$', '127.0.0.1' -replace '^[0:]+$', '::1'
    $address = $address -replace '^.*:.*', '[$0]'
    $port = Get-PortInEffect $Service (Get-Setting $Service RemoteServicePort 3050)
    $place = "$address/${port}:havre_checker"
    $said = Invoke-Program "$($Service.Folder)/isql.exe" '-q', '-user', 'havre_checker',
        '-password', 'none', $place
    if ($null -eq $said.Code -or $said.Lines -match 'Unable to complete network request') {
        throw "Firebird does not answer: $($said.Lines)"
    }
}

function Complete-Start([object] $Service) {
    Wait-Answer $Service ${function:Assert-Answer}
}
