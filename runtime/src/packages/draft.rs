//! Supports the editing of an active module: returns its files, and previews the effects of a
//! change. Nothing here modifies an installed, staged or active folder.

use std::{
    path::Path,
    sync::{Mutex, PoisonError},
};

use havre_core::{
    config::{cluster::ClusterConfig, error::Diagnostic},
    ids::ModuleId,
};

use super::{
    ConfigurationPreview, EXPANDED, EarlierConfiguration, ModuleError, ModuleFolders, check_name,
    choose_id, failed, numbered,
};
use crate::packages::{
    ModuleText,
    archive::Package,
    setup::{self, SetupReport, SetupScript},
};

/// Lets only one preview run at a time. The lock is needed because all previews use the same
/// temporary folder. With a single folder, crashes cannot fill the disk with leftovers.
static PREVIEW: Mutex<()> = Mutex::new(());
static CONFCHECK: Mutex<()> = Mutex::new(());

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

    /// Checks a package as staging would, and runs its script `confcheck`. Unlike staging, this
    /// cannot disturb a change that is being applied at the same time.
    ///
    /// # Errors
    /// The package could not be applied on this node.
    pub fn confcheck(
        &self,
        name: &str,
        id: ModuleId,
        package: &Package,
        cluster: &ClusterConfig,
    ) -> Result<SetupReport, ModuleError> {
        check_name(name)?;
        // This has its own lock and folder, so that a slow script delays no preview.
        let _lock = CONFCHECK.lock().unwrap_or_else(PoisonError::into_inner);
        let unpacked = self.unpack(".confcheck", package)?;
        let module = self.preview_of(unpacked.path(), name, id, cluster)?.module;
        Ok(setup::run(&self.state_dir, &module, &[SetupScript::Confcheck]))
    }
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
