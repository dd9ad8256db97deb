//! Manages the files of the modules on this machine. A *module* is a protected application with its
//! configuration and scripts.
//!
//! `STATE/modules/NAME` is the *installed* folder, which may be edited at any time. It contains
//! `conf/userconfig.xml`, `bin/`, and the file `id` with the module id that all nodes share. `havre
//! module config` copies this folder to the *active* folder, `STATE/active/NAME`, which the daemon
//! and the scripts use. The active folder is replaced as a whole, so that the daemon never sees a
//! partly updated module.
//!
//! - [`archive`] reads and writes `.safe` packages, which are zip archives.
//! - `commands` creates the `safekit` and `havre` links that scripts call.
//! - `draft` previews a configuration change without applying it.
//! - [`fill`] sets the values of macros at installation.
//! - `fit` checks a configuration against the machine on which it is to run.
//! - `folder` copies, compares and replaces whole folders.
//! - `history` keeps earlier configurations and backups of removed modules.
//! - [`lacking`] refuses the settings of SafeKit that Havre cannot honour.
//! - `lifecycle` installs, stages, applies and removes modules.
//! - `places` defines the folders and environment variables of a module's scripts.
//! - `programs` checks the programs that a configuration names.
//! - [`release`] handles configurations that were written for another release.
//! - [`setup`] runs a module's configuration scripts.
//! - [`shipped`] finds the modules that come with Havre.
//! - [`vhost`] generates the files that give scripts a virtual host name.

pub mod archive;
mod commands;
mod draft;
pub mod fill;
mod fit;
mod folder;
mod history;
pub mod lacking;
mod lifecycle;
mod places;
mod programs;
pub mod release;
pub mod setup;
pub mod shipped;
pub mod vhost;

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use havre_core::{
    config::{
        self,
        cluster::ClusterConfig,
        error::{ConfigErrors, Diagnostic, Severity},
        module::{ModuleConfig, NodeOccupancy, OtherModule},
        text::TEXT_BYTES_MAX,
    },
    ids::ModuleId,
    module::ModuleSetup,
    wire::frame::MODULES_MAX,
};
use thiserror::Error;

pub use self::fit::ModuleSurroundings;
pub use self::{
    commands::put_commands,
    history::{EarlierConfiguration, KEPT},
    lifecycle::{ConfigurationPreview, Installation, package_at},
    places::{PRIVATE_VARIABLES, environment, places},
};
use crate::{
    api::InstalledEntry,
    packages::archive::PackageError,
    system::{
        host::{self, HostSystem},
        plain,
        store::StoreError,
    },
    volume::block::{HEADER_BYTES, image_paths},
};

/// The path, within an active folder, of the configuration with its macros expanded.
const EXPANDED: &str = "conf/safeconf.xml";
/// The highest module id. It is limited because port numbers are derived from the id.
const MODULE_ID_MAX: u16 = 512;
/// Keeps Linux and Windows nodes from working together in one module, even if each was configured
/// separately. The value is mixed into the module's *signature*, a digest that must be equal on all
/// nodes. It is zero on Linux, so that Linux signatures match those of earlier releases.
const SYSTEM_TAG: u64 = host::either(0, u64::from_be_bytes(*b"Windows "));

/// The reason why a module cannot be installed, applied or run.
#[derive(Debug, Error)]
pub enum ModuleError {
    #[error("{0}")]
    Config(#[from] ConfigErrors),
    #[error(
        "{}: no conf/userconfig.xml there; give the folder that holds conf/ and bin/",
        .0.display()
    )]
    NotAModule(PathBuf),
    #[error(
        "{}: no such file or folder; modules in {}: {}",
        .path.display(), host::shipped_dir().display(), list(.known)
    )]
    NotFound {
        path: PathBuf,
        /// The modules that come with Havre.
        known: Vec<String>,
    },
    #[error(
        "module \"{name}\" is not installed; installed: {}. A module is installed with \
         `havre module install -m {name} DIR`", list(.known)
    )]
    Unknown {
        name: String,
        /// The installed modules.
        known: Vec<String>,
    },
    #[error("module name \"{0}\": use letters, digits, - and _ (at most 64)")]
    Name(String),
    #[error("module \"{0}\" exists, and Windows ignores case: use that spelling or another name")]
    OtherCase(String),
    #[error("number {id} belongs to module \"{name}\"; choose another with --id, on all nodes")]
    IdTaken {
        id: u16,
        /// The module that already has the id.
        name: String,
    },
    #[error("{0}")]
    Package(#[from] PackageError),
    #[error("the module's userconfig.xml has no macro {name}; available macros: {}", list(.known))]
    NoMacro {
        name: String,
        /// The macros that the configuration has.
        known: Vec<String>,
    },
    #[error("module \"{name}\" has no such earlier configuration; available: {}", list(.known))]
    NothingKept {
        name: String,
        /// The labels of the saved configurations, newest first.
        known: Vec<String>,
    },
    #[error("module \"{0}\" is configured; first run: havre module deconfig -m {0}")]
    Active(String),
    #[error("the module's records cannot be removed: {0}")]
    Records(#[from] StoreError),
    /// One more module would make the node's heartbeat too large.
    #[error("this node has {MODULES_MAX} modules already: uninstall one first")]
    TooMany,
    #[error("module number {0}: must be between 1 and {MODULE_ID_MAX}")]
    Id(u16),
    #[error("{}: {source}", .path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        source: io::Error,
    },
}

/// A module's folder and the text of its `userconfig.xml`.
pub(crate) struct ModuleText<'a> {
    pub(crate) dir: &'a Path,
    pub(crate) text: &'a str,
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> ModuleError {
    let path = path.to_owned();
    move |source| ModuleError::Io { path, source }
}

fn list(names: &[String]) -> String {
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

/// A `<replicated>` element that is backed by a virtual disk on this system.
#[derive(Debug)]
pub struct ConfiguredDisk {
    pub module: InstalledModule,
    pub kind: config::module::ReplicatedKind,
    /// The disk's logical unit number.
    pub number: u8,
    pub dir: PathBuf,
    pub image: PathBuf,
}

impl ConfiguredDisk {
    pub fn all_of(module: &InstalledModule) -> Vec<Self> {
        let Some(rfs) = &module.config.rfs else { return Vec::new() };
        let images = image_paths(&module.config).into_iter().zip(0..=u8::MAX);
        let disk = |(replicated, (image, number)): (&config::module::ReplicatedConfig, _)| {
            let (module, dir) = (module.clone(), replicated.dir.clone());
            Self { module, kind: rfs.disk.kind, number, dir, image }
        };
        rfs.directories.iter().zip(images).map(disk).collect()
    }

    /// Returns whether the directory is still an ordinary folder, and not a junction to its disk.
    pub fn is_plain_folder(&self) -> bool {
        self.dir.symlink_metadata().is_ok_and(|facts| facts.is_dir())
    }

    /// Returns whether the directory's files have moved onto the disk. An image alone does not show
    /// that, because it may be left from an earlier module.
    pub fn is_adopted(&self) -> bool {
        !self.is_plain_folder() && self.image.metadata().is_ok_and(|it| it.len() > HEADER_BYTES)
    }
}

/// A module's parsed configuration, from either its active or its installed folder.
#[derive(Debug, Clone)]
pub struct InstalledModule {
    pub id: ModuleId,
    pub name: String,
    /// The folder with `conf/` and `bin/`.
    pub dir: PathBuf,
    pub config: ModuleConfig,
    /// A digest of the settings that must be equal on all nodes of the module.
    pub signature: u64,
    /// A digest of all settings. Unlike `signature`, it covers the settings that may change while
    /// the module runs.
    pub revision: u64,
    /// The diagnostics that do not prevent the module from being used.
    pub notices: Vec<Diagnostic>,
}

impl InstalledModule {
    /// Returns the settings that the core needs. The scripts' variables are omitted. No decision
    /// depends on them, and they may contain passwords, which must not reach the input journal.
    pub fn setup(&self) -> ModuleSetup {
        let mut config = self.config.clone();
        if let Some(user) = &mut config.user {
            user.variables.clear();
        }
        ModuleSetup { name: self.name.clone(), signature: self.signature, config }
    }
}

/// The module folders of a state directory.
#[derive(Debug, Clone)]
pub struct ModuleFolders {
    state_dir: PathBuf,
}

impl ModuleFolders {
    pub fn of(state_dir: &Path) -> Self {
        Self { state_dir: state_dir.to_owned() }
    }

    /// Returns the names and ids of the installed modules, sorted by name.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn installed(&self) -> Result<Vec<(String, ModuleId)>, ModuleError> {
        numbered(&self.installed_dir())
    }

    /// Returns the active modules, keyed by id.
    ///
    /// # Errors
    /// A configuration is invalid, or a folder cannot be read.
    pub fn active(
        &self,
        cluster: &ClusterConfig,
    ) -> Result<BTreeMap<ModuleId, InstalledModule>, ModuleError> {
        let mut modules = BTreeMap::new();
        for (name, id) in numbered(&self.active_dir())? {
            // Conflicts with other modules were already checked when the module was applied.
            let dir = self.active_dir().join(&name);
            let module = self.read(&dir, &name, id, cluster, &NodeOccupancy::default())?;
            if let Some(other) = modules.insert(id, module) {
                return Err(ModuleError::IdTaken { id: id.0, name: other.name });
            }
        }
        Ok(modules)
    }

    /// Returns the active module `name`, or `None` if it does not exist or cannot be read.
    pub fn active_named(&self, name: &str, cluster: &ClusterConfig) -> Option<InstalledModule> {
        let (_, id) = numbered(&self.active_dir()).ok()?.into_iter().find(|(n, _)| n == name)?;
        let dir = self.active_dir().join(name);
        self.read(&dir, name, id, cluster, &NodeOccupancy::default()).ok()
    }

    /// Returns the signatures of the readable configurations that were active before `module`.
    pub fn earlier_signatures(
        &self,
        module: &InstalledModule,
        cluster: &ClusterConfig,
    ) -> Vec<u64> {
        let InstalledModule { name, id, .. } = module;
        let earlier = self.earlier(name).unwrap_or_default().into_iter();
        let read = earlier
            .flat_map(|it| self.read(&it.dir, name, *id, cluster, &NodeOccupancy::default()));
        read.map(|it| it.signature).collect()
    }

    /// Lists the installed modules, and whether each one's active folder matches its installed
    /// folder.
    ///
    /// # Errors
    /// A folder cannot be read.
    pub fn list(&self) -> Result<Vec<InstalledEntry>, ModuleError> {
        let installed = self.installed()?.into_iter();
        installed
            .map(|(name, id)| Ok(InstalledEntry { id: id.0, applied: !self.differs(&name)?, name }))
            .collect()
    }

    /// Returns whether a module's installed folder differs from its active folder.
    ///
    /// # Errors
    /// A folder cannot be read.
    pub fn differs(&self, name: &str) -> Result<bool, ModuleError> {
        let (installed, active) = (self.installed_dir().join(name), self.active_dir().join(name));
        if !active.is_dir() {
            return Ok(true);
        }
        Ok(!folder::differing(&active, &installed)?.is_empty())
    }

    /// Reads a module and checks it for conflicts with the modules in the folder `others`. For
    /// example, two modules must not use the same address.
    fn read_beside(
        &self,
        dir: &Path,
        name: &str,
        id: ModuleId,
        others: &Path,
        cluster: &ClusterConfig,
    ) -> Result<InstalledModule, ModuleError> {
        self.parse_beside(
            ModuleText { dir, text: &text_of(&configuration_of(dir))? },
            (name, id),
            others,
            cluster,
        )
    }

    fn parse_beside(
        &self,
        ModuleText { dir, text }: ModuleText<'_>,
        (name, id): (&str, ModuleId),
        others: &Path,
        cluster: &ClusterConfig,
    ) -> Result<InstalledModule, ModuleError> {
        let mut modules = Vec::new();
        for (other, id) in numbered(others)? {
            if other != name {
                // If another module is invalid, skip it. Its errors are reported when that module
                // is applied.
                let dir = others.join(&other);
                modules.extend(self.read(&dir, &other, id, cluster, &NodeOccupancy::default()));
            }
        }
        let others = modules.iter().map(|module| OtherModule {
            name: &module.name,
            id: module.id,
            config: &module.config,
        });
        let mut around = ModuleSurroundings::without_neighbours(HostSystem::OWN, Some(cluster));
        around.neighbours = NodeOccupancy {
            id,
            others: others.collect(),
            directories: vec![(self.state_dir.clone(), "Havre's own state".to_owned())],
            ..around.neighbours
        };
        let file = configuration_of(dir);
        let parse = || self.parse(ModuleText { dir, text }, name, id, cluster, &around.neighbours);
        let mut module = release::parsed(&file, text, parse)
            .map_err(|errors| ConfigErrors(around.relevant(errors.0)))?;
        let (bin, config) = (dir.join("bin"), &module.config);
        module.notices = [
            around.check(&file, text, config, module.notices),
            lacking::check(&file, text, config, &lacking::scripts_in(&bin), around.system),
            vhost::conflicts(fit::ConfigText { file: &file, text }, config, &bin),
        ]
        .concat();
        if module.notices.iter().any(|found| found.severity == Severity::Error) {
            return Err(ConfigErrors(module.notices).into());
        }
        Ok(module)
    }

    fn read(
        &self,
        dir: &Path,
        name: &str,
        id: ModuleId,
        cluster: &ClusterConfig,
        neighbours: &NodeOccupancy<'_>,
    ) -> Result<InstalledModule, ModuleError> {
        Ok(self.parse(
            ModuleText { dir, text: &text_of(&configuration_of(dir))? },
            name,
            id,
            cluster,
            neighbours,
        )?)
    }

    fn parse(
        &self,
        ModuleText { dir, text }: ModuleText<'_>,
        name: &str,
        id: ModuleId,
        cluster: &ClusterConfig,
        neighbours: &NodeOccupancy<'_>,
    ) -> Result<InstalledModule, ConfigErrors> {
        let file = configuration_of(dir);
        let environment = environment(&self.state_dir, name);
        let seen = cluster.seen_by(Some(name));
        let parsed = config::module::parse_beside(&file, text, &seen, &environment, neighbours)?;
        let (config, notices) = (parsed.value, parsed.notices);
        let signature = cluster.signature_of(name, &config) ^ SYSTEM_TAG;
        let revision = config::revision(&seen, &config);
        let (name, dir) = (name.to_owned(), dir.to_owned());
        Ok(InstalledModule { id, name, dir, config, signature, revision, notices })
    }

    /// Returns the path and content of `conf/safeconf.xml`. Scripts read this file, which is the
    /// configuration with its macros expanded.
    fn expanded_copy(
        &self,
        dir: &Path,
        name: &str,
    ) -> Result<(&'static str, Vec<u8>), ModuleError> {
        let text = text_of(&configuration_of(dir))?;
        let names = config::names(&text, &environment(&self.state_dir, name));
        Ok((EXPANDED, config::expanded(&text, &names).into_bytes()))
    }

    fn installed_dir(&self) -> PathBuf {
        self.state_dir.join("modules")
    }

    fn active_dir(&self) -> PathBuf {
        self.state_dir.join("active")
    }
}

fn configuration_of(dir: &Path) -> PathBuf {
    dir.join("conf").join("userconfig.xml")
}

fn text_of(file: &Path) -> Result<String, ModuleError> {
    let bytes = plain::read(file, TEXT_BYTES_MAX).map_err(failed(file))?;
    Ok(config::text::decode(file, bytes)?)
}

fn choose_id(
    name: &str,
    wanted: Option<u16>,
    installed: &[(String, ModuleId)],
) -> Result<ModuleId, ModuleError> {
    let shares_folder = |other: &str| other != name && other.eq_ignore_ascii_case(name);
    if cfg!(windows)
        && let Some((other, _)) = installed.iter().find(|(it, _)| shares_folder(it))
    {
        return Err(ModuleError::OtherCase(other.clone()));
    }
    let own = installed.iter().find(|(other, _)| other == name).map(|(_, id)| *id);
    if own.is_none() && installed.len() >= MODULES_MAX {
        return Err(ModuleError::TooMany);
    }
    let owner = |id: u16| installed.iter().find(|(other, i)| i.0 == id && other != name);
    let id = match (wanted, own) {
        (Some(id), _) => id,
        (None, Some(own)) => return Ok(own),
        (None, None) => (1..=MODULE_ID_MAX).find(|id| owner(*id).is_none()).unwrap_or(0),
    };
    if !(1..=MODULE_ID_MAX).contains(&id) {
        return Err(ModuleError::Id(id));
    }
    match owner(id) {
        Some((name, _)) => Err(ModuleError::IdTaken { id, name: name.clone() }),
        None => Ok(ModuleId(id)),
    }
}

/// Checks that `name` is a valid module name.
///
/// # Errors
/// [`ModuleError::Name`]
pub fn check_name(name: &str) -> Result<(), ModuleError> {
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let good = !name.is_empty() && name.len() <= 64 && name.chars().all(plain);
    // `node` is reserved, because the node's own log has that name.
    if good && name != crate::events::log::NODE_LOG {
        Ok(())
    } else {
        Err(ModuleError::Name(name.to_owned()))
    }
}

/// Returns the names and ids of the modules in a folder, sorted by name.
fn numbered(dir: &Path) -> Result<Vec<(String, ModuleId)>, ModuleError> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(source) => return Err(failed(dir)(source)),
    };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry.map_err(failed(dir))?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        // Skip temporary copies, whose names are not valid module names.
        if check_name(&name).is_err() {
            continue;
        }
        let path = entry.path().join("id");
        let text = fs::read_to_string(&path).map_err(failed(&path))?;
        let id = text.trim().parse().map_err(|error| failed(&path)(io::Error::other(error)))?;
        found.push((name, ModuleId(id)));
    }
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests;
