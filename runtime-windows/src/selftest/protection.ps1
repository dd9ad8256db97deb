# Lists security features that may block Havre's files or drivers. Some editions lack some of them.
function Show($Name, $Question) {
    $answer = try { (& $Question) -join ', ' } catch { 'unknown' }
    $Name + ': ' + $answer
}
Show 'antivirus' { (Get-CimInstance AntiVirusProduct -Namespace root/SecurityCenter2).displayName }
Show 'Defender in real time' { (Get-MpComputerStatus).RealTimeProtectionEnabled }
Show 'Secure Boot' { Confirm-SecureBootUEFI }
Show 'memory integrity' {
    $guard = Get-CimInstance Win32_DeviceGuard -Namespace root/Microsoft/Windows/DeviceGuard
    $guard.SecurityServicesRunning -contains 2
}
