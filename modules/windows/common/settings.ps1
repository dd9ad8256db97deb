# Keeps an application's vital settings as they were at the last `module config`, because they are
# not replicated. modules/common/settings.sh explains the kinds of settings, and when each is
# restored. A part defines these functions, which receive its service:
#   Get-VitalSetting        returns the settings, each made by Format-Setting
#   Edit-VitalSetting N V   gives the setting N the value V
#   Test-Data N V           returns whether the data are still at the accepted place V
#   Test-ShutOut            returns whether clients cannot connect through the virtual IP

function Format-Setting([string] $Kind, [string] $Name, [string] $Value) {
    [pscustomobject] @{ Kind = $Kind; Name = $Name; Value = $Value }
}

function Get-AcceptedFile([object] $Service) {
    "$env:SAFEUSERVAR/accepted-settings-$($Service.Name).csv"
}

# Returns the path of a replicated file, which exists only if the data were moved without a `module
# config`. It tells the other node where the application has last used them.
function Get-PlacesFile([object] $Service) {
    "$("$env:DIRECTORIES".Split('|')[0])/.havre-data-places-$($Service.Name).csv"
}

# Replaces a file durably, and keeps its permissions.
function Write-File([string] $Path, [byte[]] $Bytes) {
    $stream = [IO.File]::Create("$Path.havre")
    try {
        $stream.Write($Bytes, 0, $Bytes.Length)
        $stream.Flush($true)
    } finally {
        $stream.Dispose()
    }
    if (Test-Path -LiteralPath $Path) {
        [IO.File]::Replace("$Path.havre", $Path, [NullString]::Value)
    } else {
        [IO.File]::Move("$Path.havre", $Path)
    }
}

function Write-Table([string] $Path, [object[]] $Settings) {
    $lines = $Settings | ConvertTo-Csv -NoTypeInformation
    Write-File $Path ([Text.Encoding]::UTF8.GetBytes($lines -join "`r`n"))
}

function Read-Table([string] $Path) {
    if (Test-Path -LiteralPath $Path) { Import-Csv -LiteralPath $Path -Encoding UTF8 }
}

function Find-Setting([object[]] $Settings, [string] $Name) {
    $Settings | Where-Object Name -EQ $Name | Select-Object -Last 1
}

function Save-Setting([object] $Service) {
    if (-not (Test-Path function:Get-VitalSetting)) { return }
    $settings = @(Get-VitalSetting $Service)
    if ($settings.Kind -contains 'access' -and (Test-ShutOut $Service)) {
        $settings = @($settings | Where-Object Kind -NE access)
    }
    Write-Table (Get-AcceptedFile $Service) $settings
}

# Returns the accepted settings, with the places of data that were moved since then.
function Get-AcceptedSetting([object] $Service) {
    $accepted, $places = (Get-AcceptedFile $Service), (Get-PlacesFile $Service)
    $isNewer = [IO.File]::GetLastWriteTimeUtc($places) -gt [IO.File]::GetLastWriteTimeUtc($accepted)
    $moved = @(if ($isNewer) { Read-Table $places })
    foreach ($setting in Read-Table $accepted) {
        $place = if ($setting.Kind -eq 'data') { Find-Setting $moved $setting.Name }
        if ($place) { Format-Setting data $setting.Name $place.Value } else { $setting }
    }
}

function Restore-Setting([object] $Service) {
    $remedy = "havre module config -m $env:SAFEMODULE"
    foreach ($wanted in Get-AcceptedSetting $Service) {
        $name, $value = $wanted.Name, $wanted.Value
        $present = "$((Find-Setting (Get-VitalSetting $Service) $name).Value)"
        if ($present -eq $value) { continue }
        $isVital = switch ($wanted.Kind) {
            data { (Test-Replicated $value) -and (Test-Data $Service $name $value) }
            port { $true }
            flush { $value -in '1', '3' -and $present -notin '1', '3' }
            access { Test-ShutOut $Service }
        }
        if (-not $isVital) { continue }
        Edit-VitalSetting $Service $name $value
        $Service = Get-InstalledService $Service.Name
        if ("$((Find-Setting (Get-VitalSetting $Service) $name).Value)" -ne $value) {
            throw ("$name has changed on this node, and cannot be restored: correct it, or " +
                "accept it with: $remedy")
        }
        ("warning: $name had changed to `"$present`" on this node, and was restored. To keep " +
            "such a change, follow it with: $remedy")
    }
    Register-Place (Get-InstalledService $Service.Name)
}

# Notes where the application uses its data now, and throws if they are no longer replicated.
function Register-Place([object] $Service) {
    Remove-Item -LiteralPath "$(Get-AcceptedFile $Service).places" -ErrorAction SilentlyContinue
    $accepted = @(Get-AcceptedSetting $Service | Where-Object Kind -EQ data)
    if (-not $accepted) { return }
    $present, $hasMoved = @(Get-VitalSetting $Service), $false
    foreach ($place in $accepted) {
        $used = (Find-Setting $present $place.Name).Value
        if (-not $used -or $used -eq $place.Value) { continue }
        if (-not (Test-Replicated $used)) {
            throw "this node's settings put the data into $used, which is not replicated"
        }
        $place.Value, $hasMoved = $used, $true
    }
    if ($hasMoved) { Write-Table "$(Get-AcceptedFile $Service).places" $accepted }
    Publish-Place $Service
}

# A failure does not stop the application, because a failover would lead to the old place. The
# checker tries again.
function Publish-Place([object] $Service) {
    $pending, $places = "$(Get-AcceptedFile $Service).places", (Get-PlacesFile $Service)
    if (-not (Test-Path -LiteralPath $pending)) { return }
    try {
        Write-File $places ([IO.File]::ReadAllBytes($pending))
        Remove-Item -LiteralPath $pending
    } catch {
        "warning: cannot write $places, which tells the other node where the data are: $_"
    }
}

# Returns whether a server that listens on the addresses in $List can be reached at the virtual IP.
# A host name may stand for any address.
function Test-VirtualAddress([string] $List) {
    $addresses = @(Split-List $List) -notmatch '^(127\.|::1$|localhost$)'
    $numeric = '^([\d.]+|.*:.*)$'
    [bool] @($addresses | Where-Object {
        $_ -in '0.0.0.0', '::', $env:VIRTUAL_IP -or $_ -notmatch $numeric -or
            "$env:VIRTUAL_IP" -notmatch $numeric
    })
}

# Replaces the lines that match $Old with $Line, and keeps them as comments. If there are none,
# $Line is appended after $Header. In a file with [groups], only those that match $Groups count.
function Edit-File([string] $Path, [string] $Old, [string] $Line, [string] $Groups,
    [string] $Header) {
    # Latin-1 keeps every byte of the other lines, whatever their encoding.
    $latin1 = [Text.Encoding]::GetEncoding(28591)
    $Line = $latin1.GetString([Text.Encoding]::Default.GetBytes($Line))
    $text = if (Test-Path -LiteralPath $Path) { $latin1.GetString([IO.File]::ReadAllBytes($Path)) }
    $isOwn, $isSet = $true, $false
    $lines = @(foreach ($each in "$text".TrimEnd("`r", "`n") -split '\r?\n') {
        if ($each -match '^(?:\xEF\xBB\xBF)?\s*\[(.*?)\]') { $isOwn = $Matches[1] -match $Groups }
        if (-not $isOwn -or $each -notmatch "^\s*(?:$Old)\s*(=|#|$)") { $each; continue }
        "# Replaced by Havre: $each"
        $Line
        $isSet = $true
    })
    if (-not $isSet) { $lines += $Header, $Line }
    Write-File $Path $latin1.GetBytes(($lines -join "`r`n") + "`r`n")
}

function Edit-Key([string] $Path, [string] $Name, [object] $Value) {
    Set-ItemProperty -LiteralPath "HKLM:\$Path" -Name $Name -Value $Value
}
