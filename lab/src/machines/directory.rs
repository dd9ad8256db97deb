//! The temporary directory in which the machines of one run keep their files.

use std::{
    io,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, bail};

/// A new temporary directory. It is removed when this value is dropped, unless it is marked as
/// kept.
#[derive(Debug)]
pub(crate) struct LaboratoryDirectory {
    path: PathBuf,
    kept: bool,
    sweeper: Option<Child>,
}

impl LaboratoryDirectory {
    /// Creates a directory whose name begins with `havre-WHAT`.
    pub(crate) fn create(what: &str, kept: bool) -> Result<Self> {
        let mut made = Self::create_in(&std::env::temp_dir(), what)?;
        made.kept = kept;
        Ok(made)
    }

    /// Creates a directory inside `within` instead of the system's temporary directory. Also starts
    /// a [sweeper](Self::with_sweeper) for the new directory.
    pub(crate) fn swept_in(within: &Path, what: &str) -> Result<Self> {
        Self::create_in(within, what)?.with_sweeper().context("sh")
    }

    fn create_in(within: &Path, what: &str) -> Result<Self> {
        for number in 0..1_000 {
            let name = format!("havre-{what}-{}-{number}", std::process::id());
            let path = within.join(name);
            match std::fs::create_dir(&path) {
                Ok(()) => return Ok(Self { path, kept: false, sweeper: None }),
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error).with_context(|| path.display().to_string()),
            }
        }
        bail!("too many directories havre-{what}-* in {}", within.display())
    }

    /// Starts a *sweeper*: a process that removes the directory if this process is interrupted or
    /// killed. The sweeper first waits two seconds for the machines to die.
    pub(crate) fn with_sweeper(mut self) -> io::Result<Self> {
        let mut sweeper = Command::new("sh");
        sweeper
            .args(["-c", r#"read -r _; sleep 2; rm -rf --one-file-system "$0""#])
            .arg(&self.path);
        sweeper.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        self.sweeper = Some(sweeper.process_group(0).spawn()?);
        Ok(self)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn keep(mut self) -> PathBuf {
        self.kept = true;
        self.path.clone()
    }
}

impl Drop for LaboratoryDirectory {
    fn drop(&mut self) {
        if let Some(mut sweeper) = self.sweeper.take() {
            // Kill the sweeper. Otherwise it could remove a later directory that gets the same
            // name.
            let _ = sweeper.kill().and_then(|()| sweeper.wait());
        }
        if !self.kept {
            // Files that cannot be removed are left behind among the system's temporary files.
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}
