//! Runs a PowerShell script that is embedded in this program. Values are passed as environment
//! variables, so that PowerShell never interprets them as code.

use std::{
    io::{Read, Seek},
    os::windows::process::CommandExt,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use windows_sys::Win32::System::Threading::CREATE_NO_WINDOW;

use crate::{process::ends_within, win32::codepage};

/// The timeout for a script. It is long because formatting first trims every block of the disk.
const LIMIT: Duration = Duration::from_secs(1800);
/// The last line of output from a script that ran to completion.
const ENDED: &str = "havre-ended";

/// Runs a script and returns its output. `script` must not contain double quotes, because they
/// would be lost on the command line.
pub(crate) fn run(script: &'static str, values: &[(&str, &str)]) -> Result<String> {
    let windows = std::env::var_os("SystemRoot").context("SystemRoot is not set")?;
    let program = Path::new(&windows).join(r"System32\WindowsPowerShell\v1.0\powershell.exe");
    let script = format!(
        "$ErrorActionPreference = 'Stop'; $ProgressPreference = 'SilentlyContinue'\n\
         try {{\n{script}\n'{ENDED}' }} catch {{ $_.Exception.Message }}"
    );
    let mut output = tempfile::tempfile()?;
    let mut child = Command::new(&program)
        .args(["-NoProfile", "-NonInteractive", "-Command", &script])
        .envs(values.iter().copied())
        // If this variable was set by PowerShell 7, it points to modules that Windows PowerShell
        // cannot load.
        .env_remove("PSModulePath")
        .creation_flags(CREATE_NO_WINDOW)
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output.try_clone()?)
        .spawn()
        .with_context(|| program.display().to_string())?;
    if !ends_within(&child, Some(LIMIT)) {
        child.kill()?;
        bail!("PowerShell did not exit within {} s", LIMIT.as_secs());
    }
    let mut bytes = Vec::new();
    output.rewind().and_then(|()| output.read_to_end(&mut bytes))?;
    match codepage::decode(&bytes).trim() {
        "" => bail!("PowerShell does not run scripts on this machine"),
        text => Ok(text.strip_suffix(ENDED).context(text.to_owned())?.trim().to_owned()),
    }
}
