//! The steps that the MSI package, `install.ps1` and `uninstall.ps1` share. The installers copy and
//! delete the files and edit `PATH`. For everything else, they run the new program with the hidden
//! command [`COMMAND`].
//!
//! ```text
//! installation  prepare          (the files are replaced)  configure  finish
//! removal       prepare-removal  (the files are deleted)   remove     finish
//! failure       halt             (the files are restored)  undo
//! ```

use std::{
    ffi::{OsStr, OsString},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand};
use havre_runtime::{
    network::cluster::{ClusterError, ClusterMembership},
    packages::{ConfiguredDisk, ModuleFolders},
    system::host,
    terminal::print,
};
use havre_windows::{
    daemon::{event_log, service::NAME},
    installation::{self, INITIATOR, InstalledService, firewall, record::InstallationRecord},
    process::manager,
    win32::rights,
};
use windows_service::service::ServiceAccess;

use super::service;

pub(super) const COMMAND: &str = "installer-step";

#[derive(Parser)]
struct InstallerArgs {
    /// The installed program, which may be absent or of another version.
    program: PathBuf,
    /// Report a failure in the event log, because Windows Installer discards the output.
    #[arg(long)]
    event_log: bool,
    #[command(subcommand)]
    step: InstallerStep,
}

/// Windows Installer passes every option, so an empty value counts as absent. The value 1 turns a
/// switch on.
#[derive(Subcommand)]
enum InstallerStep {
    /// Refuse an unsafe update, open the firewall and stop the service.
    Prepare {
        #[arg(long, default_value = "")]
        allow_from: String,
        #[arg(long, default_value = "")]
        witness: OsString,
        #[arg(long, default_value = "")]
        force: String,
        #[arg(long, default_value = "")]
        downgrade: String,
    },
    /// Create the service, or start it again.
    Configure {
        #[arg(long, default_value = "")]
        witness: OsString,
    },
    /// Refuse to make virtual disks unreadable, and stop the service.
    PrepareRemoval {
        #[arg(long, default_value = "")]
        force: String,
    },
    /// Delete the service, the source in the event log and the firewall rule.
    Remove,
    /// Stop the service, so that the old files can be restored.
    Halt,
    /// Delete what the installation has added, and start the service if it was running.
    Undo,
    Finish,
}

/// Runs one step. `arguments` begins with [`COMMAND`].
pub(super) fn run(arguments: &[OsString]) -> Result<()> {
    let InstallerArgs { program, event_log, step } = InstallerArgs::try_parse_from(arguments)?;
    if event_log {
        event_log::capture()?;
    }
    rights::require_administrator()?;
    let service = InstalledService::find().with_context(|| format!("service {NAME}"))?;
    let machine = InstallerMachine { program, service };
    match step {
        InstallerStep::Prepare { allow_from, witness, force, downgrade } => {
            machine.record()?;
            let bundle = Path::new(&witness);
            ensure!(
                witness.is_empty() || bundle.is_absolute() && bundle.is_file(),
                "there is no bundle {}: give the full path of the witness's bundle",
                bundle.display()
            );
            ensure!(
                witness.is_empty() || ClusterMembership::load(&machine.state_dir()).is_err(),
                "this machine is a node of a cluster, so it cannot become the witness: leave out \
                 WITNESS"
            );
            if downgrade != "1" {
                machine.refuse_downgrade()?;
            }
            if force != "1" {
                machine.refuse_outage()?;
            }
            // Change the firewall before the stop, because Windows may reject an address.
            firewall::allow(&machine.program, Some(&*allow_from).filter(|from| !from.is_empty()))?;
            machine.stop()
        }
        InstallerStep::Configure { witness } => machine.configure(&witness),
        InstallerStep::PrepareRemoval { force } => {
            machine.record()?;
            if force != "1" {
                machine.refuse_stranded_disks()?;
            }
            machine.stop()
        }
        // Delete the service first. If that fails, the node runs again and needs its rule. A later
        // failure must not undo the removal, because the service would not come back.
        InstallerStep::Remove => match service::remove().and_then(|()| firewall::remove_rule()) {
            Err(error) if InstalledService::find().is_ok_and(|found| found.is_none()) => {
                print(&format!("warning: {error:#}\n"))
            }
            removed => removed,
        },
        InstallerStep::Halt => machine.stop(),
        InstallerStep::Undo => machine.undo(),
        InstallerStep::Finish => Ok(InstallationRecord::forget()?),
    }
}

struct InstallerMachine {
    program: PathBuf,
    service: Option<InstalledService>,
}

impl InstallerMachine {
    fn runs(&self) -> bool {
        self.service.as_ref().is_some_and(|service| service.runs)
    }

    fn state_dir(&self) -> PathBuf {
        let named = self.service.as_ref().and_then(|service| service.state_dir.clone());
        named.unwrap_or_else(host::state_dir)
    }

    /// Runs the installed program, and returns its output.
    fn havre(&self, words: &str, last: Option<&OsStr>) -> Result<String> {
        let mut command = Command::new(&self.program);
        command.arg("--state-dir").arg(self.state_dir()).args(words.split(' ')).args(last);
        let done = command.stdin(Stdio::null()).output();
        let done = done.with_context(|| format!("cannot run {}", self.program.display()))?;
        let reason = String::from_utf8_lossy(&done.stderr);
        ensure!(done.status.success(), "`havre {words}` failed: {}", one_line(&reason));
        Ok(String::from_utf8_lossy(&done.stdout).into_owned())
    }

    fn record(&self) -> Result<()> {
        let (had_service, service_ran) = (self.service.is_some(), self.runs());
        let record =
            InstallationRecord { had_service, service_ran, had_rule: firewall::has_rule() };
        record.save().context("cannot write to the registry")
    }

    /// Windows Installer compares versions too, but knows nothing of a program that `install.ps1`
    /// has installed.
    fn refuse_downgrade(&self) -> Result<()> {
        let Ok(installed) = self.havre("--version", None) else { return Ok(()) };
        let own = env!("CARGO_PKG_VERSION");
        ensure!(
            release_in(&installed) <= release_in(own),
            "{} is installed, which is newer than {own}: to go back, add DOWNGRADE=1",
            installed.trim()
        );
        Ok(())
    }

    /// Fails unless every application that runs here can continue on another node.
    fn refuse_outage(&self) -> Result<()> {
        // A witness has no membership as a node, and neither has a machine that awaits its set-up.
        if self.runs() && ClusterMembership::load(&self.state_dir()).is_ok() {
            self.havre("evacuate --check", None).context(
                "the update may interrupt an application: stop its module first, or add FORCE=1",
            )?;
        }
        Ok(())
    }

    fn refuse_stranded_disks(&self) -> Result<()> {
        let state_dir = self.state_dir();
        let membership = match ClusterMembership::load(&state_dir) {
            Err(ClusterError::NotMember(_)) => return Ok(()),
            loaded => loaded.map_err(anyhow::Error::from),
        };
        let modules =
            membership.and_then(|it| Ok(ModuleFolders::of(&state_dir).active(it.config())?));
        let modules = modules
            .context("cannot look for virtual disks: to remove Havre anyway, add FORCE=1")?;
        let disks = modules.values().flat_map(ConfiguredDisk::all_of);
        let images = Vec::from_iter(disks.map(|disk| disk.image.display().to_string()));
        ensure!(
            images.is_empty(),
            "the files on virtual disks cannot be read without Havre: copy them out, then add \
             FORCE=1 (for uninstall.ps1: -Force). The disks are: {}",
            images.join(", ")
        );
        Ok(())
    }

    fn stop(&self) -> Result<()> {
        if self.runs() { service::stop() } else { Ok(()) }
    }

    fn configure(&self, bundle: &OsStr) -> Result<()> {
        let before = InstallationRecord::load()?.context("the step `prepare` has not run")?;
        if !bundle.is_empty() {
            self.havre("cluster join", Some(bundle))?;
            print(&self.havre("service install --witness", None)?)
        } else if self.service.is_none() {
            installation::enable_initiator().with_context(|| format!("service {INITIATOR}"))?;
            print(&self.havre("service install", None)?)
        } else {
            self.resume(&before)
        }
    }

    fn resume(&self, before: &InstallationRecord) -> Result<()> {
        if before.service_ran && self.service.is_some() && !self.runs() {
            service::start(&manager::open(NAME, ServiceAccess::START)?)?;
        }
        Ok(())
    }

    fn undo(&self) -> Result<()> {
        let before = InstallationRecord::load()?;
        InstallationRecord::forget()?;
        let Some(before) = before else { return Ok(()) };
        let service = if before.had_service { self.resume(&before) } else { service::remove() };
        service.and(if before.had_rule { Ok(()) } else { firewall::remove_rule() })
    }
}

/// Joins the lines of `text`, because each line would become a separate event in the event log.
fn one_line(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}

/// Returns the first three numbers in `text`.
fn release_in(text: &str) -> Vec<u32> {
    let parts = text.split(|c: char| !c.is_ascii_digit());
    parts.filter_map(|part| part.parse().ok()).take(3).collect()
}
