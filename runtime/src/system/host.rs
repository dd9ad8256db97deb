//! The operating systems of nodes: where things are, how programs are named, and what messages
//! tell people to type.

use std::{
    env, fmt,
    path::{Path, PathBuf},
};

/// Who may give every command.
pub const ROOT: &str = either("root", "Administrator");
/// The same as the first word of a sentence.
pub const ROOT_FIRST: &str = either("Root", "Administrator");
/// As whom the daemon runs scripts.
pub const DAEMON_USER: &str = either("root", "SYSTEM");

// Those for Windows mean the same in cmd.exe and in PowerShell.
pub const START_DAEMON: &str = either("systemctl start havre", "net start Havre");
pub const RESTART_DAEMON: &str = either("systemctl restart havre", "havre service restart");
pub const START_WITNESS: &str =
    either("systemctl enable --now havre-witness", "havre service install --witness");
pub const ENABLE_DAEMON: &str = either("systemctl enable --now havre", "havre service install");
pub const SHOW_TRACE: &str =
    either("journalctl -u havre", "powershell Get-EventLog Application -Source Havre -Newest 50");

/// Of what Windows can run, in the order in which they are looked for.
const ENDINGS: [&str; 5] = ["exe", "cmd", "bat", "ps1", "vbs"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum HostSystem {
    Linux,
    Windows,
}

impl HostSystem {
    pub const OWN: Self = either(Self::Linux, Self::Windows);

    /// The file in `bin` that runs under this name. On Windows the name may lack its ending.
    pub fn find_program(self, bin: &Path, name: &str) -> Option<PathBuf> {
        let path = bin.join(name);
        let ending = path.extension().unwrap_or_default();
        if self == Self::Linux || ENDINGS.iter().any(|known| ending.eq_ignore_ascii_case(known)) {
            return path.exists().then_some(path);
        }
        ENDINGS.iter().map(|ending| path.with_added_extension(ending)).find(|path| path.is_file())
    }
}

impl fmt::Display for HostSystem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The one for the system that this program is built for.
pub const fn either<T: Copy>(linux: T, windows: T) -> T {
    if cfg!(windows) { windows } else { linux }
}

/// The state directory unless `--state-dir` says otherwise.
pub fn state_dir() -> PathBuf {
    match env::var_os("ProgramData") {
        Some(data) if cfg!(windows) => Path::new(&data).join("Havre"),
        _ => either("/var/lib/havre", r"C:\ProgramData\Havre").into(),
    }
}

/// Where Havre's packages put the modules, each as `NAME.safe`.
pub fn shipped_dir() -> PathBuf {
    match HostSystem::OWN {
        HostSystem::Linux => "/usr/share/havre/modules".into(),
        HostSystem::Windows => env::current_exe().unwrap_or_default().with_file_name("modules"),
    }
}

/// A word as it must be typed in a shell, or on Windows in PowerShell.
pub fn quoted(word: &str) -> String {
    if word.chars().all(|c| c.is_alphanumeric() || either("/._-=:,@", r"\/._-=:").contains(c)) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', either(r"'\''", "''")))
}

#[cfg(test)]
mod tests {
    use super::HostSystem::*;

    #[test]
    fn windows_runs_only_files_with_an_ending_and_linux_only_the_very_name() {
        let bin = tempfile::tempdir().expect("a temporary directory");
        for name in ["start", "stop.ps1", "stop.cmd", "v1.2.vbs", "check.PS1"] {
            std::fs::write(bin.path().join(name), "").expect("writes");
        }
        for (system, name, file) in [
            (Windows, "start", None),
            (Windows, "stop", Some("stop.cmd")),
            (Windows, "v1.2", Some("v1.2.vbs")),
            (Windows, "check.PS1", Some("check.PS1")),
            (Linux, "start", Some("start")),
            (Linux, "stop", None),
        ] {
            let file = file.map(|file| bin.path().join(file));
            assert_eq!(system.find_program(bin.path(), name), file, "{system} {name}");
        }
    }
}
