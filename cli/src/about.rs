//! Implements `havre run` and the commands that describe this installation: `havre version`,
//! `level` and `paths`. Their output has the same lines as SafeKit's.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, Result, bail};
use havre_runtime::{api::NodeDescription, packages, system::host::HostSystem, terminal::print};

use super::{DaemonTarget, with_client};

/// Runs `havre version`, which prints the same line as `havre --version`.
pub(super) fn version() -> Result<ExitCode> {
    print(&crate::help::command().render_version()).map(|()| ExitCode::SUCCESS)
}

/// Runs `havre level`.
pub(super) fn level(target: &DaemonTarget) -> Result<ExitCode> {
    let about = match &target.node {
        None => NodeDescription::own(),
        Some(_) => with_client(target, async |client| Ok(client.about().await?))?,
    };
    print(&described(target, &about))?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the host name, the operating system, the version and the state of the daemon as text.
pub(super) fn text(target: &DaemonTarget) -> String {
    described(target, &NodeDescription::own())
}

fn described(target: &DaemonTarget, about: &NodeDescription) -> String {
    let daemon = with_client(target, async |client| Ok(client.status().await?));
    let daemon = match daemon {
        Ok(snapshot) => format!("runs as node {}", snapshot.node.name),
        Err(error) => error.to_string(),
    };
    let NodeDescription { host, system, version } = about;
    format!(
        "Host: {host}\nOS: {system}\nHavre: {version}\nLicense: Apache-2.0, none needed\n\
         Daemon: {daemon}\n"
    )
}

/// Returns the variables SAFEBIN, SAFE and SAFEVAR with the values that scripts get.
fn places(state_dir: &Path) -> [(&'static str, PathBuf); 3] {
    let [safe, bin, var, ..] = packages::places(state_dir, "");
    [bin, safe, var]
}

/// Runs `havre paths` (SafeKit's `-p`), which prints the path variables that scripts get.
pub(super) fn paths(state_dir: &Path) -> Result<ExitCode> {
    let [bin, safe, var] = places(state_dir);
    let line = |(name, path): (&str, PathBuf)| format!("{name}={}\n", path.display());
    print(&[safe, var, bin].map(line).concat())?;
    Ok(ExitCode::SUCCESS)
}

/// Runs `havre run` (SafeKit's `-r`). It starts a program from SAFEBIN with the environment that
/// module scripts get, and returns the program's exit code.
pub(super) fn run(state_dir: &Path, words: &[OsString]) -> Result<ExitCode> {
    let [program, arguments @ ..] = words else {
        bail!("run: give the name of a program in SAFEBIN")
    };
    let places = places(state_dir);
    let path = HostSystem::OWN.find_program(&places[0].1, &program.to_string_lossy());
    let path = path.unwrap_or_default();
    // Accept only a plain name, because a path could lead outside SAFEBIN.
    if Path::new(program).components().count() != 1 || !path.is_file() {
        bail!(
            "{}: no such program in SAFEBIN ({}); SafeKit's own programs are not part of Havre",
            program.display(),
            places[0].1.display()
        );
    }
    let mut command = std::process::Command::new(&path);
    let status = command.args(arguments).envs(places).status();
    let status = status.with_context(|| path.display().to_string())?;
    Ok(status.code().and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, Into::into))
}

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_program_in_safebin_runs_and_its_exit_code_is_returned() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().expect("a temporary directory");
        let bin = dir.path().join("safe/bin");
        fs::create_dir_all(&bin).expect("creates");
        let tool = bin.join("tool");
        fs::write(&tool, "#!/bin/sh\n[ -d \"$SAFE\" ] && exit \"$1\"\n").expect("writes");
        fs::set_permissions(&tool, fs::Permissions::from_mode(0o755)).expect("our own");
        let done = run(dir.path(), &["tool".into(), "7".into()]).expect("it runs");
        assert_eq!(format!("{done:?}"), format!("{:?}", ExitCode::from(7)));
        for wrong in ["nothing", "../bin/tool", "/bin/sh"] {
            let error = run(dir.path(), &[wrong.into()]).expect_err("no program of SAFEBIN");
            assert!(error.to_string().contains("SAFEBIN"), "{error}");
        }
    }
}
