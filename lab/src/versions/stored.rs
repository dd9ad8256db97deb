//! What a pair has on its disks, packed by one release and opened by a later one: state
//! directories, data, and the numbers of the records that were acknowledged.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, bail};

use super::{GROUND, RECORDS, built_by, settle};
use crate::{
    machines::{output_within, pair::LaboratoryPair},
    trial::{self, LIMIT, Trial, TrialOutcome},
};

/// Where the nodes have their disk, on every machine: paths are part of what is stored.
const DISK: &str = "/mnt";
/// File in the archive with the numbers of the acknowledged records, beside a folder for each
/// machine.
const ACKNOWLEDGED: &str = "acknowledged";

/// Builds a pair of another release, cuts everybody's power while it is in sync, and packs what is
/// on the disks then.
///
/// # Errors
/// The pair does not serve, or the archive cannot be written.
pub fn store(
    directory: &Path,
    program: &Path,
    other: &Path,
    archive: &Path,
    tell: &mut dyn FnMut(&str),
) -> Result<()> {
    let disk = Path::new(DISK);
    let pair = built_by(other, (directory, disk), program)?;
    let mut trial = Trial::start(pair, disk, tell)?;
    if trial.records(RECORDS).is_err() {
        bail!("the pair acknowledges no records");
    }
    trial.say("and everybody else loses power", 0);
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
        // A link for the application; the witness has none.
        let _ = fs::remove_file(to.join("havre"));
    }
    let lines: String = acknowledged.iter().map(|record| format!("{record}\n")).collect();
    fs::write(folder.join(ACKNOWLEDGED), lines)?;
    let mut pack = Command::new("tar");
    pack.args(["--exclude=lost+found", "--exclude=*.sock", "--sort=name", "--numeric-owner"]);
    succeed(pack.arg("-C").arg(&folder).arg("-czf").arg(archive).arg("."))
}

/// Opens with this program what [`store`] packed: the pair must be in sync by itself, with every
/// record, and go on.
///
/// # Errors
/// The laboratory itself fails: there is no verdict.
pub fn open(
    directory: &Path,
    program: &Path,
    archive: &Path,
    tell: &mut dyn FnMut(&str),
) -> Result<TrialOutcome> {
    let disk = Path::new(DISK);
    let mut pair = trial::prepare(GROUND, directory, disk, program, trial::NameChanges::Plain)?;
    let folder = directory.join("stored");
    fs::create_dir(&folder)?;
    succeed(Command::new("tar").arg("-C").arg(&folder).arg("-xzf").arg(archive))?;
    let text = fs::read_to_string(folder.join(ACKNOWLEDGED)).context(ACKNOWLEDGED)?;
    let acknowledged = text.lines().map(str::parse).collect::<Result<Vec<u64>, _>>()?;
    let witness = pair.cluster.witness();
    for member in witness.into_iter().chain([0, 1]) {
        let from = folder.join(pair.cluster.lab().machine(member).name());
        copy(&pair, member, &from, disk)?;
        pair.cluster.start(member)?;
    }
    let mut trial = Trial::go_on(pair, disk, acknowledged, tell)?;
    let played = settle(&mut trial);
    trial.judge(played)
}

/// Copies a directory's contents on a machine.
fn copy(pair: &LaboratoryPair, member: usize, from: &Path, to: &Path) -> Result<()> {
    let mut command = Command::new("cp");
    command.arg("-a").arg(from.join(".")).arg(to).stdin(Stdio::null()).stderr(Stdio::piped());
    let done = output_within(pair.cluster.spawn(member, &mut command)?, LIMIT)?;
    if !done.status.success() {
        bail!("cp: {}", String::from_utf8_lossy(&done.stderr).trim());
    }
    Ok(())
}

fn succeed(command: &mut Command) -> Result<()> {
    let status = command.stdin(Stdio::null()).status()?;
    if !status.success() {
        bail!("{}: {status}", command.get_program().display());
    }
    Ok(())
}
