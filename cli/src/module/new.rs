//! `havre module new` creates the folder of a module. It either generates a module for the user's
//! own application or copies an existing module.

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
Without --service, --start or --from, the command asks questions on the terminal.
It never overwrites anything.
Commands are shell code and may use $VIRTUAL_IP, $PORT and $DIRECTORY.
On Windows the application must be a service, and --check is a cmd.exe command that
may use %PORT%.
Examples:
  havre module new shop
  havre module new shop --service shop --directory /srv/shop --address 192.0.2.100 --port 8080
  havre module new web --farm --start '/opt/web/serve --port $PORT' --port 80
  havre module new billing --from mariadb --set VIRTUAL_IP=192.0.2.100";

#[derive(Debug, Clone, Args)]
pub(crate) struct NewModuleArgs {
    /// The folder to create. Its name becomes the name of the module.
    #[arg(value_name = "NAME")]
    folder: PathBuf,
    /// Copy an existing module: a package, a folder, or the name of a module that comes with Havre.
    #[arg(long, value_name = "MODULE", conflicts_with = "OwnApplication")]
    from: Option<PathBuf>,
    /// With --from, set a macro in the module's userconfig.xml. May be repeated.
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
        "{place} already exists and was not changed: choose another name, or move the existing \
         folder away"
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
            let generic = generic
                .context("this program was built without the generic modules: use --from")?;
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

/// Fails if the user's answers result in an invalid configuration. Values that are left to be
/// filled in later are allowed.
fn check(state_dir: &Path, folder: &Path, package: &Package) -> Result<(), ConfigErrors> {
    let (file, text) = (folder.join(CONFIGURATION), configuration(package));
    let module = crate::config::ModuleSource { file, text, scripts: Vec::new() };
    let mut found = lone::check(state_dir, &[module], HostSystem::OWN);
    found.retain(|one| one.severity == Severity::Error && !one.is_blank());
    if found.is_empty() { Ok(()) } else { Err(ConfigErrors(found)) }
}

/// Writes the module's folder. If writing fails, the folder is removed, because a leftover folder
/// would block the next attempt.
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
