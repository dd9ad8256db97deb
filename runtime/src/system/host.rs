//! The conventions that differ between Linux and Windows: default paths, the names of programs, and
//! the commands that messages tell users to type.

use std::{
    env, fmt,
    path::{Path, PathBuf},
};

/// The name of the user who may run every command.
pub const ROOT: &str = either("root", "Administrator");
/// [`ROOT`], capitalised for the start of a sentence.
pub const ROOT_FIRST: &str = either("Root", "Administrator");
/// The user account under which the daemon runs scripts.
pub const DAEMON_USER: &str = either("root", "SYSTEM");

// The Windows commands work in both cmd.exe and PowerShell.
pub const START_DAEMON: &str = either("systemctl start havre", "net start Havre");
pub const RESTART_DAEMON: &str = either("systemctl restart havre", "havre service restart");
pub const START_WITNESS: &str =
    either("systemctl enable --now havre-witness", "havre service install --witness");
pub const ENABLE_DAEMON: &str = either("systemctl enable --now havre", "havre service install");
pub const SHOW_TRACE: &str =
    either("journalctl -u havre", "powershell Get-EventLog Application -Source Havre -Newest 50");

/// The file extensions that Windows can run, in search order.
const ENDINGS: [&str; 5] = ["exe", "cmd", "bat", "ps1", "vbs"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum HostSystem {
    Linux,
    Windows,
}

impl HostSystem {
    pub const OWN: Self = either(Self::Linux, Self::Windows);

    /// Returns the file in `bin` that is executed for the program `name`, or `None` if there is no
    /// such file. On Windows, `name` may omit the extension.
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

/// Returns the value for the operating system that this program is built for.
pub const fn either<T: Copy>(linux: T, windows: T) -> T {
    if cfg!(windows) { windows } else { linux }
}

/// Returns the default state directory, which `--state-dir` overrides.
pub fn state_dir() -> PathBuf {
    match env::var_os("ProgramData") {
        Some(data) if cfg!(windows) => Path::new(&data).join("Havre"),
        _ => either("/var/lib/havre", r"C:\ProgramData\Havre").into(),
    }
}

/// Returns the folder in which Havre's installers put the shipped modules, each as `NAME.safe`.
pub fn shipped_dir() -> PathBuf {
    match HostSystem::OWN {
        HostSystem::Linux => "/usr/share/havre/modules".into(),
        HostSystem::Windows => env::current_exe().unwrap_or_default().with_file_name("modules"),
    }
}

/// Quotes a word for the shell, or for PowerShell on Windows, if it needs quoting.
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
    fn windows_requires_an_extension_and_linux_the_exact_name() {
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
