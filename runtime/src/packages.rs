//! Modules on this machine: what a technician installed, and what the daemon runs.
//!
//! `STATE/modules/NAME` is the installed folder (`conf/userconfig.xml`, `bin/`, and `id`, the
//! number that all nodes share); it may be edited at any time. `havre module config` copies it to
//! `STATE/active/NAME` ([`lifecycle`]), which the daemon and the scripts use. A copy replaces the
//! one before as a whole, so that the daemon never sees half a module.

pub mod archive;
mod commands;
mod draft;
pub mod fill;
mod fit;
mod folder;
mod history;
mod lifecycle;
mod places;
mod programs;
pub mod release;
pub mod setup;
pub mod shipped;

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
};

/// The configuration with its macros expanded, in an active module's folder.
const EXPANDED: &str = "conf/safeconf.xml";
/// Largest number of a module: ports derive from it.
const MODULE_ID_MAX: u16 = 512;
/// In every signature, so that nodes of two systems never work together in a module, even if each
/// was configured by itself. Zero on Linux, whose signatures are those of earlier releases.
const SYSTEM_MARK: u64 = host::either(0, u64::from_be_bytes(*b"Windows "));

/// Why a module cannot be installed, applied or run.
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
        "module \"{name}\" is not installed; installed: {}. Install it with \
         `havre module install -m {name} DIR`", list(.known)
    )]
    Unknown {
        name: String,
        /// The installed modules.
        known: Vec<String>,
    },
    #[error("module name \"{0}\": use letters, digits, - and _ (at most 64)")]
    Name(String),
    #[error("there is a module \"{0}\", and Windows ignores case: write it so, or choose another")]
    OtherCase(String),
    #[error("number {id} belongs to module \"{name}\"; choose another with --id, on all nodes")]
    IdTaken {
        id: u16,
        /// The module that has the number already.
        name: String,
    },
    #[error("{0}")]
    Package(#[from] PackageError),
    #[error("there is no macro {name} in its userconfig.xml; there is: {}", list(.known))]
    NoMacro {
        name: String,
        /// The macros that the configuration has.
        known: Vec<String>,
    },
    #[error("no such earlier configuration of module \"{name}\" is kept; kept: {}", list(.known))]
    NothingKept {
        name: String,
        /// Labels of the kept configurations, newest first.
        known: Vec<String>,
    },
    #[error("module \"{0}\" is configured; first: havre module deconfig -m {0}")]
    Active(String),
    #[error("the module's records cannot be removed: {0}")]
    Records(#[from] StoreError),
    /// The heartbeat of the node would become too long.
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

/// A `<replicated>` that has a virtual disk on this system.
#[derive(Debug)]
pub struct ConfiguredDisk {
    pub module: InstalledModule,
    pub kind: config::module::ReplicatedKind,
    /// Its logical unit number.
    pub number: u8,
    pub dir: PathBuf,
    pub image: PathBuf,
}

/// A module as the daemon runs it, or as it is installed.
#[derive(Debug, Clone)]
pub struct InstalledModule {
    pub id: ModuleId,
    pub name: String,
    /// The folder with `conf/` and `bin/`.
    pub dir: PathBuf,
    pub config: ModuleConfig,
    /// Digest that both nodes must share.
    pub signature: u64,
    /// Digest of every setting; what may change while the module runs is in this one only.
    pub revision: u64,
    /// Findings that do not keep it from being used.
    pub notices: Vec<Diagnostic>,
}

impl InstalledModule {
    /// What the core needs of it. Variables for scripts are left out: nothing is decided by them,
    /// and passwords among them must not get into the input journal.
    pub fn setup(&self) -> ModuleSetup {
        let mut config = self.config.clone();
        if let Some(user) = &mut config.user {
            user.variables.clear();
        }
        ModuleSetup { name: self.name.clone(), signature: self.signature, config }
    }
}

/// The modules of a state directory.
#[derive(Debug, Clone)]
pub struct ModuleFolders {
    state_dir: PathBuf,
}

impl ModuleFolders {
    pub fn of(state_dir: &Path) -> Self {
        Self { state_dir: state_dir.to_owned() }
    }

    /// Names and numbers of the installed modules, in order of names.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn installed(&self) -> Result<Vec<(String, ModuleId)>, ModuleError> {
        numbered(&self.installed_dir())
    }

    /// The modules that the daemon runs, by number.
    ///
    /// # Errors
    /// A configuration is wrong, or a folder cannot be read.
    pub fn active(
        &self,
        cluster: &ClusterConfig,
    ) -> Result<BTreeMap<ModuleId, InstalledModule>, ModuleError> {
        let mut modules = BTreeMap::new();
        for (name, id) in numbered(&self.active_dir())? {
            // Collisions were refused when the module was applied.
            let dir = self.active_dir().join(&name);
            let module = self.read(&dir, &name, id, cluster, &NodeOccupancy::default())?;
            if let Some(other) = modules.insert(id, module) {
                return Err(ModuleError::IdTaken { id: id.0, name: other.name });
            }
        }
        Ok(modules)
    }

    /// The active module of that name, if there is one that can be read.
    pub fn active_named(&self, name: &str, cluster: &ClusterConfig) -> Option<InstalledModule> {
        let (_, id) = numbered(&self.active_dir()).ok()?.into_iter().find(|(n, _)| n == name)?;
        let dir = self.active_dir().join(name);
        self.read(&dir, name, id, cluster, &NodeOccupancy::default()).ok()
    }

    /// The installed modules, and whether each is applied as it is.
    ///
    /// # Errors
    /// A folder cannot be read.
    pub fn list(&self) -> Result<Vec<InstalledEntry>, ModuleError> {
        let installed = self.installed()?.into_iter();
        installed
            .map(|(name, id)| Ok(InstalledEntry { id: id.0, applied: !self.differs(&name)?, name }))
            .collect()
    }

    /// Whether the installed folder of a module differs from the one that the daemon runs.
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

    /// Reads a module and checks it against the other modules of the folder `others`, for example
    /// for an address that both use.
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
                // Skip others that are wrong: each is reported when it is applied itself.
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
        module.notices = around.check(&file, text, &module.config, module.notices);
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
        let parsed = config::module::parse_beside(&file, text, cluster, &environment, neighbours)?;
        let (config, notices) = (parsed.value, parsed.notices);
        let signature = config::signature(cluster, &config) ^ SYSTEM_MARK;
        let revision = config::revision(cluster, &config);
        let (name, dir) = (name.to_owned(), dir.to_owned());
        Ok(InstalledModule { id, name, dir, config, signature, revision, notices })
    }

    /// What scripts read: the configuration with its macros expanded, as `conf/safeconf.xml`.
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

/// Checks that a module may have that name.
///
/// # Errors
/// [`ModuleError::Name`]
pub fn check_name(name: &str) -> Result<(), ModuleError> {
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let good = !name.is_empty() && name.len() <= 64 && name.chars().all(plain);
    // A log of that name exists already: that of the node itself.
    if good && name != crate::events::log::NODE_LOG {
        Ok(())
    } else {
        Err(ModuleError::Name(name.to_owned()))
    }
}

/// The modules of a folder with their numbers, in order of names.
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
        // Half-made copies have names that modules cannot have.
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
