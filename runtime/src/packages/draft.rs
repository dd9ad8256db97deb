//! Supports the editing of an active module: returns its files, and previews the effects of a
//! change. Nothing here modifies an installed, staged or active folder.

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

/// Lets only one preview run at a time. The lock is needed because all previews use the same
/// temporary folder. With a single folder, crashes cannot fill the disk with leftovers.
static PREVIEW: Mutex<()> = Mutex::new(());

impl ModuleFolders {
    /// Packs the active folder of a module. Returns `None` if the module is not active.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn pack_active(&self, name: &str) -> Result<Option<(ModuleId, Package)>, ModuleError> {
        let found = numbered(&self.active_dir())?.into_iter().find(|(other, _)| other == name);
        found.map(|(_, id)| Ok((id, packed(&self.active_dir().join(name))?))).transpose()
    }

    /// Checks `text` as if it were the configuration of module `name`, and returns the diagnostics.
    ///
    /// # Errors
    /// The name is not a valid module name, or the other modules cannot be read.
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

    /// Returns what applying a package would change. The folder named in the result is temporary
    /// and has already been removed.
    ///
    /// # Errors
    /// The package could not be applied on this node.
    pub fn preview(
        &self,
        name: &str,
        id: ModuleId,
        package: &Package,
        cluster: &ClusterConfig,
    ) -> Result<ConfigurationPreview, ModuleError> {
        check_name(name)?;
        let _lock = PREVIEW.lock().unwrap_or_else(PoisonError::into_inner);
        let unpacked = self.unpack(".preview", package)?;
        self.preview_of(unpacked.path(), name, id, cluster)
    }

    /// Like [`preview`](Self::preview), but for a change to the active module `name`.
    ///
    /// # Errors
    /// The package could not be applied on this node, or it adds a replicated directory that does
    /// not exist.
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

/// Reports newly replicated directories that do not exist. With a misspelt directory, the
/// application would be stopped for the change and could not start again. Directories that are
/// already replicated are not checked, because they are this daemon's own mounts.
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
        let remedy = "correct the name, or create the directory on both nodes first";
        fit::finding(source, &dir.to_string_lossy(), Severity::Error, message, remedy)
    };
    added.filter(|dir| !dir.is_dir()).map(finding).collect()
}

impl EarlierConfiguration {
    /// Packs this configuration.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn pack(&self) -> Result<Package, ModuleError> {
        packed(&self.dir)
    }
}

/// Packs a current or former active folder, without the files that were added when it was applied.
fn packed(dir: &Path) -> Result<Package, ModuleError> {
    let mut package = Package::of_folder(dir).map_err(failed(dir))?;
    package.files.retain(|path, _| path != "id" && path != EXPANDED);
    package.make_readable();
    Ok(package)
}
