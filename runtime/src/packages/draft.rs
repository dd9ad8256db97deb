//! For editors of a module that runs: its files, and what a change of them would mean. Nothing here
//! changes what is installed, staged or active.

use std::{
    path::Path,
    sync::{Mutex, PoisonError},
};

use havre_core::{
    config::{
        cluster::ClusterConfig,
        error::{ConfigErrors, Diagnostic, Severity},
        module::ModuleConfig,
    },
    ids::ModuleId,
};

use super::{
    ConfigurationPreview, EXPANDED, EarlierConfiguration, ModuleError, ModuleFolders, check_name,
    choose_id, failed, fit, numbered,
};
use crate::packages::{
    ModuleText,
    archive::{CONFIGURATION, Package},
    fit::ConfigText,
};

/// Previews share one temporary folder, so that crashes leave no more than one behind.
static PREVIEW: Mutex<()> = Mutex::new(());

impl ModuleFolders {
    /// Packs the folder that the daemon runs; `None` if it runs no such module.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn pack_active(&self, name: &str) -> Result<Option<(ModuleId, Package)>, ModuleError> {
        let found = numbered(&self.active_dir())?.into_iter().find(|(other, _)| other == name);
        found.map(|(_, id)| Ok((id, packed(&self.active_dir().join(name))?))).transpose()
    }

    /// The findings in a text, were it the configuration of that module.
    ///
    /// # Errors
    /// No module can have that name, or the other modules cannot be read.
    pub fn check_text(
        &self,
        name: &str,
        text: &str,
        cluster: &ClusterConfig,
    ) -> Result<Vec<Diagnostic>, ModuleError> {
        check_name(name)?;
        let (id, active) = (choose_id(name, None, &self.installed()?)?, self.active_dir());
        match self.parse_beside(
            ModuleText { dir: &active.join(name), text },
            (name, id),
            &active,
            cluster,
        ) {
            Ok(module) => Ok(module.notices),
            Err(ModuleError::Config(errors)) => Ok(errors.0),
            Err(error) => Err(error),
        }
    }

    /// What applying a package would do. The folder that the result names is gone.
    ///
    /// # Errors
    /// It could not be applied here.
    pub fn preview(
        &self,
        name: &str,
        id: ModuleId,
        package: &Package,
        cluster: &ClusterConfig,
    ) -> Result<ConfigurationPreview, ModuleError> {
        check_name(name)?;
        let _turn = PREVIEW.lock().unwrap_or_else(PoisonError::into_inner);
        let unpacked = self.unpack(".preview", package)?;
        self.outlook_of(unpacked.path(), name, id, cluster)
    }

    /// As [`preview`](Self::preview), for a change of the active module of that name.
    ///
    /// # Errors
    /// It could not be applied here, or names a new directory that does not exist.
    pub fn preview_change(
        &self,
        name: &str,
        id: ModuleId,
        package: &Package,
        cluster: &ClusterConfig,
    ) -> Result<ConfigurationPreview, ModuleError> {
        let preview = self.preview(name, id, package, cluster)?;
        let Some(active) = self.active_named(name, cluster) else { return Ok(preview) };
        let text =
            package.files.get(CONFIGURATION).map(|file| String::from_utf8_lossy(&file.bytes));
        let source = ConfigText {
            file: Path::new(CONFIGURATION),
            text: text.as_deref().unwrap_or_default(),
        };
        let missing = missing_directories(source, &active.config, &preview.module.config);
        if missing.is_empty() {
            Ok(preview)
        } else {
            Err(ModuleError::Config(ConfigErrors(missing)))
        }
    }
}

/// A misspelt directory would stop the application and keep it from starting again. Those that are
/// replicated now are not looked at: they are this daemon's own mounts.
fn missing_directories(
    source: ConfigText<'_>,
    old: &ModuleConfig,
    new: &ModuleConfig,
) -> Vec<Diagnostic> {
    fn directories(config: &ModuleConfig) -> impl Iterator<Item = &Path> {
        config.rfs.iter().flat_map(|rfs| &rfs.directories).map(|one| one.dir.as_path())
    }
    let added = directories(new).filter(|dir| !directories(old).any(|old| dir.starts_with(old)));
    let finding = |dir: &Path| {
        let message = format!("there is no directory {} on this node", dir.display());
        let remedy = "correct the name, or make it on both nodes first";
        fit::finding(source, &dir.to_string_lossy(), Severity::Error, message, remedy)
    };
    added.filter(|dir| !dir.is_dir()).map(finding).collect()
}

impl EarlierConfiguration {
    /// # Errors
    /// The folder cannot be read.
    pub fn pack(&self) -> Result<Package, ModuleError> {
        packed(&self.dir)
    }
}

/// A folder that is or was active, without what applying has added to it.
fn packed(dir: &Path) -> Result<Package, ModuleError> {
    let mut package = Package::of_folder(dir).map_err(failed(dir))?;
    package.files.retain(|path, _| path != "id" && path != EXPANDED);
    package.make_readable();
    Ok(package)
}
