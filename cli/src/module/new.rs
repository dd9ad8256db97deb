//! `havre module new`: writes the folder of a module, for an application of one's own or as a copy.

mod application;
mod files;
mod trial;
mod windows;

use std::{
    fs,
    io::{self, IsTerminal},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use clap::Args;
use havre_core::config::error::{ConfigErrors, Severity};
use havre_runtime::{
    packages::{
        archive::{CONFIGURATION, Package},
        check_name, fill, package_at, shipped,
    },
    system::host::{self, HostSystem},
    terminal::print,
};

use self::application::OwnApplication;
use super::assignment;
use crate::{dialogue::Dialogue, lone};

pub(super) const EXAMPLES: &str = "\
Without --service, --start and --from, it asks on a terminal. It never overwrites anything.
Commands are shell text, in which $VIRTUAL_IP, $PORT and $DIRECTORY may stand.
On Windows the application is a service, and --check is a line for cmd.exe, with %PORT%.
Examples:
  havre module new shop
  havre module new shop --service shop --directory /srv/shop --address 192.0.2.100 --port 8080
  havre module new web --farm --start '/opt/web/serve --port $PORT' --port 80
  havre module new orders --from mariadb --set VIRTUAL_IP=192.0.2.100";

#[derive(Debug, Clone, Args)]
pub(crate) struct NewModuleArgs {
    /// The folder to make; its name is the module's.
    #[arg(value_name = "NAME")]
    folder: PathBuf,
    /// Copy this instead: the name of a module that comes with Havre, a package, or a folder.
    #[arg(long, value_name = "MODULE", conflicts_with = "OwnApplication")]
    from: Option<PathBuf>,
    /// With --from: value of a macro of its userconfig.xml; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = assignment)]
    #[arg(requires = "from", conflicts_with = "OwnApplication")]
    set: Vec<(String, String)>,
    #[command(flatten)]
    application: OwnApplication,
}

pub(super) fn run(state_dir: &Path, args: NewModuleArgs) -> Result<()> {
    let NewModuleArgs { folder, from, set, mut application } = args;
    let name = folder.file_name().unwrap_or_default().to_string_lossy();
    check_name(&name)?;
    let place = folder.display();
    ensure!(
        fs::symlink_metadata(&folder).is_err(),
        "{place} exists already and stays as it is: choose another name, or move it away"
    );
    let (package, notes) = match from {
        Some(from) => {
            let package = package_at(&shipped::locate(&from, &host::shipped_dir())?, &set)?;
            let notes = package.notices.clone();
            (package, notes)
        }
        None => {
            let asks = io::stdin().is_terminal() && !application.can_start();
            application.complete(if asks { Dialogue::Asking } else { Dialogue::Scripted })?;
            let generic = havre_console::setup::applications::generic_module(application.mode());
            let generic = generic.context("this program holds no generic modules: use --from")?;
            let (package, notes) = match HostSystem::OWN {
                HostSystem::Linux => {
                    (files::adapted(generic, &name, &application)?, trial::gaps(&application))
                }
                HostSystem::Windows => {
                    (windows::adapted(generic, &name, &application)?, Vec::new())
                }
            };
            check(state_dir, &folder, &package).context("nothing was written")?;
            (package, notes)
        }
    };
    write(&package, &folder).with_context(|| format!("cannot write {place}"))?;
    print(&format!("module {name} written into {place}\n"))?;
    print(&notes.iter().map(|note| format!("  {note}\n")).collect::<String>())?;
    print(&next_steps(&package, &folder))
}

fn configuration(package: &Package) -> String {
    String::from_utf8_lossy(&package.files[CONFIGURATION].bytes).into_owned()
}

/// Refuses answers that make a wrong configuration; blanks may stay.
fn check(state_dir: &Path, folder: &Path, package: &Package) -> Result<(), ConfigErrors> {
    let mut found = lone::check(
        state_dir,
        &[(folder.join(CONFIGURATION), configuration(package))],
        HostSystem::OWN,
    );
    found.retain(|one| one.severity == Severity::Error && !one.is_blank());
    if found.is_empty() { Ok(()) } else { Err(ConfigErrors(found)) }
}

/// Leaves no half module behind, which would be in the way of the next attempt.
fn write(package: &Package, folder: &Path) -> io::Result<()> {
    fs::create_dir(folder)?;
    package.write_into(folder).inspect_err(|_| drop(fs::remove_dir_all(folder)))
}

fn next_steps(package: &Package, folder: &Path) -> String {
    let text = configuration(package);
    let macros = fill::macros(&text).into_iter();
    let blanks = macros.filter(|(_, value)| text[value.clone()].ends_with("TO_BE_DEFINED"));
    let values: String = blanks.map(|(name, _)| format!(" --set {name}=...")).collect();
    let place = host::quoted(&folder.to_string_lossy());
    let mut steps = String::new();
    if package.files.contains_key(trial::CASES) {
        steps += &format!("  try it with: havre lab try {place}\n");
    }
    steps + &format!("  install it with: havre module install {place}{values}\n")
}
