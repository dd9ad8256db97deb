# Goes back to the settings that last started, if an edit keeps the application from starting.
# modules/common/fallback.sh describes the files. A part names its settings files with the function
# Get-SettingsFile.

# A start that fails later than this has read its settings, and each attempt delays the failover.
$SettingsFailureS = 60
$script:IsFallback = $false

function Get-Sibling([string] $File, [ValidateSet('good', 'edit', 'failed')] [string] $Kind) {
    $File -replace '[^\\/]+$', ".`$0.havre-$Kind"
}

function Read-Text([string] $Path) {
    if ([IO.File]::Exists($Path)) { [BitConverter]::ToString([IO.File]::ReadAllBytes($Path)) } else { '' }
}

function Test-Edited([string] $File) {
    (Read-Text (Get-Sibling $File good)) -ne (Read-Text $File)
}

# Copies a file durably. A new target gets the permissions of the source, which may hold passwords.
function Copy-Setting([string] $Source, [string] $Target) {
    Write-File $Target ([IO.File]::ReadAllBytes($Source))
    Set-Acl -LiteralPath $Target -AclObject (Get-Acl -LiteralPath $Source)
}

function Save-GoodSetting([string] $File) {
    $good = Get-Sibling $File good
    try {
        if ([IO.File]::Exists($good) -and -not (Test-Edited $File)) { return }
        if ([IO.File]::Exists($File)) { Copy-Setting $File $good } else { Write-File $good @() }
    } catch {
        "warning: cannot write ${good}: $_"
    }
}

function Use-GoodSetting([string[]] $Files) {
    foreach ($file in $Files) {
        $good, $edit = (Get-Sibling $file good), (Get-Sibling $file edit)
        if ([IO.File]::Exists($file)) {
            Move-Item -LiteralPath $file $edit -Force
        } else {
            Write-File $edit @()
        }
        if (Read-Text $good) { Copy-Setting $good $file }
    }
}

function Restore-Edit([string[]] $Files) {
    foreach ($file in $Files) {
        $edit = Get-Sibling $file edit
        if (Read-Text $edit) {
            Move-Item -LiteralPath $edit $file -Force
        } elseif ([IO.File]::Exists($edit)) {
            $file, $edit | ForEach-Object { [IO.File]::Delete($_) }
        }
    }
}

# Stops the service $Name, and runs $Start. Sets $HasStarted.
function Invoke-Attempt([string] $Name, [scriptblock] $Start) {
    $script:HasStarted = $false
    & "${env:SAFE}havre.exe" application stop "--services=$Name"
    if ($LASTEXITCODE -ne 0) { & "${env:SAFE}havre.exe" application kill "--services=$Name" }
    try {
        & $Start $Name
        $script:HasStarted = $true
    } catch {
        "warning: $_"
    }
}

# Starts the service $Name with $Start, which throws if it fails.
function Invoke-StartOrFallBack([string] $Name, [scriptblock] $Start) {
    $files = @(Invoke-Part Get-SettingsFile (Get-InstalledService $Name))
    Restore-Edit $files
    $clock = [Diagnostics.Stopwatch]::StartNew()
    try {
        & $Start $Name
    } catch {
        $edited = @($files | Where-Object { Test-Edited $_ })
        $isKnown = $files | Where-Object { [IO.File]::Exists((Get-Sibling $_ good)) }
        if (-not ($edited -and $isKnown) -or $clock.Elapsed.TotalSeconds -ge $SettingsFailureS) {
            throw
        }
        "warning: $_"
        Invoke-StartWithoutEdit $Name $Start $edited
        if (-not $script:HasStarted) {
            Restore-Edit $edited
            throw
        }
        foreach ($file in $edited | Where-Object { [IO.File]::Exists((Get-Sibling $_ edit)) }) {
            Move-Item -LiteralPath (Get-Sibling $file edit) (Get-Sibling $file failed) -Force
            ("warning: $file prevented the start, so the version that last started is back. The " +
                "edited file is $(Get-Sibling $file failed)")
        }
    }
    $files | ForEach-Object { Save-GoodSetting $_ }
}

# Starts with the good versions of the $Files. If that works, each edit gets a second chance, because
# another file or a cause that has ended meanwhile may be to blame.
function Invoke-StartWithoutEdit([string] $Name, [scriptblock] $Start, [string[]] $Files) {
    $script:IsFallback = $true
    "trying the last good version of: $Files"
    Use-GoodSetting $Files
    Invoke-Attempt $Name $Start
    if (-not $script:HasStarted) { return }
    foreach ($suspect in $Files) {
        Restore-Edit $suspect
        Invoke-Attempt $Name $Start
        if (-not $script:HasStarted) { Use-GoodSetting $suspect }
    }
    if (-not $script:HasStarted) { Invoke-Attempt $Name $Start }
}

# Notes the files with which somebody else has started the server at the time $Start.
function Save-StartedSetting([object] $Service, [datetime] $Start) {
    if (-not (Test-Path function:Get-SettingsFile)) { return }
    Get-SettingsFile $Service |
        Where-Object { [IO.File]::Exists($_) -and [IO.File]::GetLastWriteTime($_) -lt $Start } |
        ForEach-Object { Save-GoodSetting $_ }
}

# Takes the local files for good, if the application has never started on this node.
function Save-PresumedSetting([object[]] $Services) {
    $files = @(Invoke-Part Get-SettingsFile $Services | Where-Object { -not (Test-Replicated $_) })
    if ($files | Where-Object { [IO.File]::Exists((Get-Sibling $_ good)) }) { return }
    $files | ForEach-Object { Save-GoodSetting $_ }
}
