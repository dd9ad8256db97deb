//! What this installation is: `havre level` and `havre paths`, in the lines that SafeKit prints.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, Result, bail};
use havre_runtime::{api::NodeDescription, packages, system::host::HostSystem, terminal::print};

use super::{DaemonTarget, with_client};

/// `havre version`: the same line as `havre --version`.
pub(super) fn version() -> Result<ExitCode> {
    print(&crate::help::command().render_version()).map(|()| ExitCode::SUCCESS)
}

/// `havre level`.
pub(super) fn level(target: &DaemonTarget) -> Result<ExitCode> {
    let about = match &target.node {
        None => NodeDescription::own(),
        Some(_) => with_client(target, async |client| Ok(client.about().await?))?,
    };
    print(&described(target, &about))?;
    Ok(ExitCode::SUCCESS)
}

/// Host, system, version, and whether the daemon runs.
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

/// The variables SAFEBIN, SAFE and SAFEVAR, as scripts find them in their environment.
fn places(state_dir: &Path) -> [(&'static str, PathBuf); 3] {
    let [safe, bin, var, ..] = packages::places(state_dir, "");
    [bin, safe, var]
}

/// `havre paths`, SafeKit's `-p`: what scripts find in their environment.
pub(super) fn paths(state_dir: &Path) -> Result<ExitCode> {
    let [bin, safe, var] = places(state_dir);
    let line = |(name, path): (&str, PathBuf)| format!("{name}={}\n", path.display());
    print(&[safe, var, bin].map(line).concat())?;
    Ok(ExitCode::SUCCESS)
}

/// `havre run`, SafeKit's `-r`: a program of SAFEBIN, with the environment of scripts. Its exit
/// code is that of the program.
pub(super) fn run(state_dir: &Path, words: &[OsString]) -> Result<ExitCode> {
    let [program, arguments @ ..] = words else { bail!("run: name a program of SAFEBIN") };
    let places = places(state_dir);
    let path = HostSystem::OWN.find_program(&places[0].1, &program.to_string_lossy());
    let path = path.unwrap_or_default();
    // A path instead of a plain name could lead out of SAFEBIN.
    if Path::new(program).components().count() != 1 || !path.is_file() {
        bail!(
            "{}: no such program in SAFEBIN ({}); programs that are SafeKit's own are not part \
             of Havre",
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
    fn a_program_of_safebin_runs_and_its_code_comes_back() {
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
