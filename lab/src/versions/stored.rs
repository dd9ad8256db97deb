//! `havre lab store` and `havre lab open`: test that this release can read what an older release
//! left on disk. The archive holds a pair's state directories, its data, and the numbers of the
//! acknowledged records.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, bail};

use super::{RECORDS, SETUP, built_by, settle};
use crate::{
    machines::{output_within, pair::LaboratoryPair},
    trial::{self, LIMIT, Trial, TrialOutcome},
};

/// The mount point of the nodes' disks. It is the same on every host, because the stored files
/// contain paths.
const DISK: &str = "/mnt";
/// The name of a file in the archive. The file lists the numbers of the acknowledged records. The
/// archive also has a folder for each machine.
const ACKNOWLEDGED: &str = "acknowledged";

/// Builds a pair of another release, cuts the power of all machines while the pair is in sync, and
/// archives the contents of their disks.
///
/// # Errors
/// Fails if the pair does not serve, or if the archive cannot be written.
pub fn store(
    directory: &Path,
    program: &Path,
    other: &Path,
    archive: &Path,
    log: &mut dyn FnMut(&str),
) -> Result<()> {
    let disk = Path::new(DISK);
    let pair = built_by(other, (directory, disk), program)?;
    let mut trial = Trial::start(pair, disk, log)?;
    if trial.records(RECORDS).is_err() {
        bail!("the pair acknowledges no records");
    }
    trial.log_event("and all other machines lose power", 0);
    let members: Vec<usize> = [0, 1].into_iter().chain(trial.pair.cluster.witness()).collect();
    for member in &members {
        trial.pair.cluster.lose_power(*member)?;
    }
    let (mut pair, acknowledged) = trial.end();
    let folder = directory.join("stored");
    fs::create_dir(&folder)?;
    for member in members {
        pair.cluster.power_off(member)?;
        pair.cluster.power_on(member)?;
        let to = folder.join(pair.cluster.lab().machine(member).name());
        fs::create_dir(&to)?;
        copy(&pair, member, disk, &to)?;
        // Remove the link to the application's executable. The witness has no such link.
        let _ = fs::remove_file(to.join("havre"));
    }
    let lines: String = acknowledged.iter().map(|record| format!("{record}\n")).collect();
    fs::write(folder.join(ACKNOWLEDGED), lines)?;
    let mut pack = Command::new("tar");
    pack.args(["--exclude=lost+found", "--exclude=*.sock", "--sort=name", "--numeric-owner"]);
    run_checked(pack.arg("-C").arg(&folder).arg("-czf").arg(archive).arg("."))
}

/// Starts a pair of this release on an archive from [`store`]. The pair must get in sync
/// automatically, still hold every record, and accept new writes.
///
/// # Errors
/// Fails if the laboratory itself fails. The test then has no verdict.
pub fn open(
    directory: &Path,
    program: &Path,
    archive: &Path,
    log: &mut dyn FnMut(&str),
) -> Result<TrialOutcome> {
    let disk = Path::new(DISK);
    let mut pair = trial::prepare(SETUP, directory, disk, program, trial::NameChanges::Plain)?;
    let folder = directory.join("stored");
    fs::create_dir(&folder)?;
    run_checked(Command::new("tar").arg("-C").arg(&folder).arg("-xzf").arg(archive))?;
    let text = fs::read_to_string(folder.join(ACKNOWLEDGED)).context(ACKNOWLEDGED)?;
    let acknowledged = text.lines().map(str::parse).collect::<Result<Vec<u64>, _>>()?;
    let witness = pair.cluster.witness();
    for member in witness.into_iter().chain([0, 1]) {
        let from = folder.join(pair.cluster.lab().machine(member).name());
        copy(&pair, member, &from, disk)?;
        pair.cluster.start(member)?;
    }
    let mut trial = Trial::resume(pair, disk, acknowledged, log)?;
    let played = settle(&mut trial);
    trial.judge(played)
}

/// Copies the contents of a directory, as seen on one machine.
fn copy(pair: &LaboratoryPair, member: usize, from: &Path, to: &Path) -> Result<()> {
    let mut command = Command::new("cp");
    command.arg("-a").arg(from.join(".")).arg(to).stdin(Stdio::null()).stderr(Stdio::piped());
    let done = output_within(pair.cluster.spawn(member, &mut command)?, LIMIT)?;
    if !done.status.success() {
        bail!("cp: {}", String::from_utf8_lossy(&done.stderr).trim());
    }
    Ok(())
}

fn run_checked(command: &mut Command) -> Result<()> {
    let status = command.stdin(Stdio::null()).status()?;
    if !status.success() {
        bail!("{}: {status}", command.get_program().display());
    }
    Ok(())
}
