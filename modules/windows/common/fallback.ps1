# Goes back to the settings that last started, if an edit of a replicated file keeps the application
# from starting on both nodes. modules/common/fallback.sh describes the files. A part names its
# settings files with the function Get-SettingsFile.

# A start that fails later than this has read its settings, and each attempt delays the failover.
$SettingsFailureS = 60

function Get-Sibling([string] $File, [ValidateSet('good', 'edit')] [string] $Kind) {
    $File -replace '[^\\/]+$', ".`$0.havre-$Kind"
}

function Read-Text([string] $Path) {
    if ([IO.File]::Exists($Path)) { [BitConverter]::ToString([IO.File]::ReadAllBytes($Path)) } else { '' }
}

function Test-Edited([string] $File) {
    $good = Get-Sibling $File good
    [IO.File]::Exists($good) -and (Read-Text $good) -ne (Read-Text $File)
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
        if ([IO.File]::Exists($file)) { Move-Item -LiteralPath $file $edit -Force }
        if (Read-Text $good) { Copy-Setting $good $file }
    }
}

# Gives each edited file its name again, followed by $Ending.
function Move-Edit([string[]] $Files, [string] $Ending) {
    foreach ($file in $Files) {
        $edit = Get-Sibling $file edit
        if ([IO.File]::Exists($edit)) { Move-Item -LiteralPath $edit "$file$Ending" -Force }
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
    $files = @(Invoke-Part Get-SettingsFile (Get-InstalledService $Name) |
        Where-Object { Test-Replicated $_ })
    Move-Edit $files
    $clock = [Diagnostics.Stopwatch]::StartNew()
    try {
        & $Start $Name
    } catch {
        $edited = @($files | Where-Object { Test-Edited $_ })
        if (-not $edited -or $clock.Elapsed.TotalSeconds -ge $SettingsFailureS) { throw }
        "warning: $_"
        $choices = if ($edited.Count -gt 1) { $edited + , $edited } else { $edited }
        foreach ($suspects in $choices) {
            Invoke-StartWithoutEdit $Name $Start $suspects
            if ($script:HasStarted) { break }
        }
        if (-not $script:HasStarted) { throw }
    }
    $files | ForEach-Object { Save-GoodSetting $_ }
}

# Starts with the good versions of the $Files. If that works, the edits get a second chance, because
# another cause of the failure may have ended meanwhile.
function Invoke-StartWithoutEdit([string] $Name, [scriptblock] $Start, [string[]] $Files) {
    "trying the last good version of: $Files"
    Use-GoodSetting $Files
    Invoke-Attempt $Name $Start
    Move-Edit $Files
    if (-not $script:HasStarted) { return }
    Invoke-Attempt $Name $Start
    if ($script:HasStarted) { return }
    Use-GoodSetting $Files
    Invoke-Attempt $Name $Start
    if (-not $script:HasStarted) { return Move-Edit $Files }
    Move-Edit $Files .havre-failed
    foreach ($file in $Files) {
        ("warning: $file prevented the start, so the version that last started is back. The " +
            "edited file is $file.havre-failed")
    }
}
