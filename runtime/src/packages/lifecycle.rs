//! The lifecycle of a module's files: install, stage, apply, restore and remove.
//!
//! ```text
//! package or folder --install--> STATE/modules/NAME --apply--> STATE/active/NAME
//!                                      ^                            |
//!                                      +--restore-- STATE/lastconfig/NAME_DATE_TIME
//! ```
//! A configuration that comes from another node is first *staged*: it is checked and stored durably
//! in `STATE/staged/NAME` before any node applies it.

use std::{
    fs, io,
    path::{MAIN_SEPARATOR, Path, PathBuf},
};

use havre_core::{
    config::{
        cluster::ClusterConfig,
        difference::{ConfigurationChange, changes, needs_stop},
        error::{Diagnostic, Severity},
        module::NodeOccupancy,
    },
    ids::ModuleId,
};

use super::{
    EXPANDED, EarlierConfiguration, InstalledModule, ModuleError, ModuleFolders, check_name,
    choose_id, configuration_of, environment, failed, fill,
    folder::{self, TemporaryFolder},
    history, numbered, setup, text_of, vhost,
};
use crate::{
    packages::archive::{self, CONFIGURATION, PACKAGE_BYTES_MAX, Package},
    system::{
        plain,
        store::{ModuleRecords, create_private_dir},
    },
};

/// The changes that applying a configuration would make.
#[derive(Debug)]
pub struct ConfigurationPreview {
    /// The module with the new configuration.
    pub module: InstalledModule,
    /// The differences from the active configuration. The list is empty if the module is not
    /// active.
    pub changes: Vec<ConfigurationChange>,
    /// Whether the module must be stopped before the configuration can be applied.
    pub needs_stop: bool,
    /// Whether the module has an active configuration now.
    pub active: bool,
}

/// The result of installing a module.
#[derive(Debug)]
pub struct Installation {
    pub id: ModuleId,
    pub dir: PathBuf,
    /// The diagnostics that do not prevent the module from being used.
    pub notices: Vec<Diagnostic>,
    /// The blank values that must be filled in before the module can be applied.
    pub missing: Vec<Diagnostic>,
    /// The parsed module. It is `None` if any values are `missing`.
    pub module: Option<InstalledModule>,
}

/// Whether to accept a configuration in which the author left values blank.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BlankValues {
    Refused,
    Taken,
}

/// Returns the module's folder for the path that a user gave. If `from` is not a module but exactly
/// one of its subfolders is a module, returns that subfolder. Otherwise returns `from`.
pub(super) fn inner_folder(from: &Path) -> PathBuf {
    if configuration_of(from).is_file() {
        return from.to_owned();
    }
    let entries = fs::read_dir(from).into_iter().flatten().flatten();
    let inner = entries.map(|entry| entry.path()).filter(|dir| configuration_of(dir).is_file());
    match &inner.take(2).collect::<Vec<_>>()[..] {
        [only] => only.clone(),
        _ => from.to_owned(),
    }
}

/// Reads a `.safe` package or a module's folder, and sets the given macro values.
///
/// # Errors
/// The module cannot be read, or does not define one of the macros.
pub fn package_at(from: &Path, values: &[(String, String)]) -> Result<Package, ModuleError> {
    let mut package = if from.is_file() {
        Package::read(&plain::read(from, PACKAGE_BYTES_MAX).map_err(failed(from))?)?
    } else {
        let from = inner_folder(from);
        let mut package = Package::of_folder(&from).map_err(failed(&from))?;
        package.files.retain(|path, _| path != "id" && path != EXPANDED);
        package.make_readable();
        package
    };
    if let Some(file) = package.files.get_mut(CONFIGURATION).filter(|_| !values.is_empty()) {
        let text = String::from_utf8_lossy(&file.bytes);
        file.bytes = fill::filled(&text, values)?.into_bytes();
    }
    Ok(package)
}

/// Creates a notice that concerns a whole package.
fn notice(package: &Path, message: String) -> Diagnostic {
    let (file, remedy) = (package.to_owned(), String::new());
    Diagnostic {
        file,
        line: 1,
        column: 1,
        severity: Severity::Notice,
        message,
        remedy,
        ..Diagnostic::default()
    }
}

/// Returns a notice for each script in `bin` that SafeKit would call but Havre does not.
fn never_called(bin: &Path) -> Vec<Diagnostic> {
    let entries = fs::read_dir(bin).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    paths.iter().filter_map(|path| setup::diagnosis(path)).collect()
}

impl ModuleFolders {
    /// Checks and installs a module from a folder or a `.safe` package. Reinstalling keeps the
    /// module id unless `id` is given. If the configuration is invalid, nothing changes.
    ///
    /// # Errors
    /// `from` is not a module, its configuration is invalid, or it conflicts with an installed
    /// module.
    pub fn install(
        &self,
        name: &str,
        from: &Path,
        id: Option<u16>,
        cluster: &ClusterConfig,
    ) -> Result<InstalledModule, ModuleError> {
        let done = self.install_from(name, from, (id, &[]), (cluster, BlankValues::Refused))?;
        Ok(done.module.expect("blanks are refused"))
    }

    /// Like [`install`](Self::install), but also sets macro values. A configuration with blank
    /// values is installed too, so that the user can fill them in. It cannot be applied until then.
    ///
    /// # Errors
    /// The same as for `install`, or the configuration does not define one of the macros.
    pub fn install_filled(
        &self,
        name: &str,
        from: &Path,
        values: (Option<u16>, &[(String, String)]),
        cluster: &ClusterConfig,
    ) -> Result<Installation, ModuleError> {
        self.install_from(name, from, values, (cluster, BlankValues::Taken))
    }

    fn install_from(
        &self,
        name: &str,
        from: &Path,
        (id, values): (Option<u16>, &[(String, String)]),
        how: (&ClusterConfig, BlankValues),
    ) -> Result<Installation, ModuleError> {
        check_name(name)?;
        let inner = inner_folder(from);
        if !from.is_file() && (values.is_empty() || !configuration_of(&inner).is_file()) {
            return self.install_folder(name, &inner, id, how);
        }
        let Package { files, notices } = package_at(from, values)?;
        let unpacked = self.unpack(name, &Package { files, notices: Vec::new() })?;
        let mut done = self.install_folder(name, unpacked.path(), id, how);
        if let Err(ModuleError::Config(errors)) = &mut done {
            // Point the errors at the source, because the temporary folder is gone by the time the
            // user reads them.
            errors.0.iter_mut().for_each(|one| one.file = configuration_of(&inner));
        }
        let mut done = done?;
        done.notices.splice(0..0, notices.into_iter().map(|text| notice(from, text)));
        if let Some(module) = &mut done.module {
            module.notices.clone_from(&done.notices);
        }
        Ok(done)
    }

    /// Takes a lock, so that only one installation at a time chooses a module id. The lock is held
    /// until the result is dropped. The lock is on the state directory itself, so that a refused
    /// module leaves no lock file behind. Windows cannot lock a directory, so no lock is taken
    /// there.
    fn lock_ids(&self) -> Result<Option<fs::File>, ModuleError> {
        let lock = || {
            create_private_dir(&self.state_dir)?;
            let directory = fs::File::open(&self.state_dir)?;
            directory.lock().map(|()| directory)
        };
        cfg!(unix).then(lock).transpose().map_err(failed(&self.state_dir))
    }

    fn install_folder(
        &self,
        name: &str,
        from: &Path,
        id: Option<u16>,
        (cluster, blanks): (&ClusterConfig, BlankValues),
    ) -> Result<Installation, ModuleError> {
        if !configuration_of(from).is_file() {
            return Err(ModuleError::NotAModule(from.to_owned()));
        }
        let _id_lock = self.lock_ids()?;
        let id = choose_id(name, id, &self.installed()?)?;
        let target = self.installed_dir().join(name);
        let (module, missing) =
            match self.read_beside(from, name, id, &self.installed_dir(), cluster) {
                Ok(module) => (Some(module), Vec::new()),
                Err(ModuleError::Config(errors))
                    if blanks == BlankValues::Taken
                        && errors.0.iter().any(Diagnostic::is_blank) =>
                {
                    (None, errors.0)
                }
                Err(error) => return Err(error),
            };
        let (texts, remarks) = archive::readable_copies(from).map_err(failed(from))?;
        let texts: Vec<(&str, Vec<u8>)> =
            texts.iter().map(|(path, bytes)| (path.as_str(), bytes.clone())).collect();
        folder::replace(from, &target, &id.0.to_string(), &texts)?;
        let mut notices = module.as_ref().map_or(Vec::new(), |module| module.notices.clone());
        notices.extend(remarks.into_iter().map(|text| notice(from, text)));
        notices.extend(never_called(&target.join("bin")));
        // The diagnostics name the folder that was read, which may be temporary. Point them at the
        // installed file instead, which the user can edit.
        let file = configuration_of(&target);
        let read = configuration_of(from);
        notices
            .iter_mut()
            .filter(|one| one.file == read)
            .for_each(|one| one.file.clone_from(&file));
        let missing = missing.into_iter().map(|one| Diagnostic { file: file.clone(), ..one });
        let module = module.map(|module| InstalledModule {
            dir: target.clone(),
            notices: notices.clone(),
            ..module
        });
        Ok(Installation { id, dir: target, notices, missing: missing.collect(), module })
    }

    /// Copies a module's installed folder to its active folder. The previous active folder is saved
    /// as one of the last three configurations.
    ///
    /// # Errors
    /// The module is not installed, its configuration is invalid, or it conflicts with an active
    /// module. The active folder is then unchanged.
    pub fn apply(
        &self,
        name: &str,
        cluster: &ClusterConfig,
    ) -> Result<InstalledModule, ModuleError> {
        let id = self.id_of(name)?;
        let from = self.installed_dir().join(name);
        let checked = self.read_beside(&from, name, id, &self.active_dir(), cluster)?;
        // Generate the files in the installed folder, so that it does not differ from its copy.
        vhost::generate(&checked.config, &from.join("bin"))?;
        let target = self.active_dir().join(name);
        history::keep(&self.kept_dir(), name, &target)?;
        let copy = self.expanded_copy(&from, name)?;
        folder::replace(&from, &target, &id.0.to_string(), &[copy])?;
        Ok(InstalledModule { dir: target, ..checked })
    }

    /// Returns what [`apply`](Self::apply) would change, without changing anything.
    ///
    /// # Errors
    /// The same as for `apply`.
    pub fn outlook(
        &self,
        name: &str,
        cluster: &ClusterConfig,
    ) -> Result<ConfigurationPreview, ModuleError> {
        let id = self.id_of(name)?;
        let dir = self.installed_dir().join(name);
        self.preview_of(&dir, name, id, cluster)
    }

    pub(super) fn preview_of(
        &self,
        dir: &Path,
        name: &str,
        id: ModuleId,
        cluster: &ClusterConfig,
    ) -> Result<ConfigurationPreview, ModuleError> {
        let module = self.read_beside(dir, name, id, &self.active_dir(), cluster)?;
        let active = self.active_dir().join(name);
        if !active.is_dir() {
            return Ok(ConfigurationPreview {
                module,
                changes: Vec::new(),
                needs_stop: true,
                active: false,
            });
        }
        let text = |dir: &Path| text_of(&configuration_of(dir));
        let environment = environment(&self.state_dir, name);
        let mut changes = changes(&text(&active)?, &text(dir)?, &environment);
        let is_listed = !changes.is_empty();
        for (file, (before, after)) in folder::differing(&active, dir)? {
            let place = file.display().to_string().replace(MAIN_SEPARATOR, "/");
            // Skip the file `id`, which packages do not contain. Also skip the configuration file
            // if its changes are already listed.
            if place == "id" || (place == CONFIGURATION && is_listed) {
                continue;
            }
            let (from, to) = match (before, after) {
                (true, false) => (Some(String::new()), None),
                (false, true) => (None, Some(String::new())),
                _ => (None, None),
            };
            changes.push(ConfigurationChange { place, from, to, live: true });
        }
        // Only parse the active configuration. It may have a setting that is refused today, and
        // removing that setting need not stop the module.
        let before = self.read(&active, name, id, cluster, &NodeOccupancy::default());
        let same_id = numbered(&self.active_dir())?.contains(&(name.to_owned(), id));
        // If the active configuration can no longer be read, the changes are unknown, so a stop is
        // needed.
        let needs_stop =
            !same_id || before.map_or(true, |before| needs_stop(&before.config, &module.config));
        // The heartbeat timeout can usually change while the module runs. With a witness, the
        // change needs a stop. The timeout then also sets how long a lease lasts, and how long the
        // secondary promises not to take over.
        if needs_stop && changes.iter().all(|change| change.live) {
            let times = changes.iter_mut().filter(|change| change.place.ends_with(" timeout"));
            times.for_each(|change| change.live = false);
        }
        Ok(ConfigurationPreview { module, changes, needs_stop, active: true })
    }

    /// Checks and stores a package that came from another node, so that it is ready to be applied.
    ///
    /// # Errors
    /// The package is not a module, or could not be applied on this node.
    pub fn stage(
        &self,
        name: &str,
        id: u16,
        package: &Package,
        cluster: &ClusterConfig,
    ) -> Result<ConfigurationPreview, ModuleError> {
        check_name(name)?;
        let id = choose_id(name, Some(id), &self.installed()?)?;
        let unpacked = self.unpack(name, package)?;
        let mut outlook = self.preview_of(unpacked.path(), name, id, cluster)?;
        let staged = self.staged_dir().join(name);
        folder::replace(unpacked.path(), &staged, &id.0.to_string(), &[])?;
        outlook.module.dir = staged;
        Ok(outlook)
    }

    /// Unpacks a package into a temporary folder.
    pub(super) fn unpack(
        &self,
        name: &str,
        package: &Package,
    ) -> Result<TemporaryFolder, ModuleError> {
        let scratch = TemporaryFolder::new(self.staged_dir().join(format!("{name}.unpacked")))?;
        package.write_into(scratch.path()).map_err(failed(scratch.path()))?;
        Ok(scratch)
    }

    /// Installs and applies the staged configuration. Returns the module, and whether an active
    /// configuration was replaced.
    ///
    /// # Errors
    /// Nothing is staged, or the disk fails. The active folder is then unchanged.
    pub fn apply_staged(
        &self,
        name: &str,
        cluster: &ClusterConfig,
    ) -> Result<(InstalledModule, bool), ModuleError> {
        check_name(name)?;
        let staged = self.staged_dir().join(name);
        let file = staged.join("id");
        let id = fs::read_to_string(&file).map_err(failed(&file))?;
        let target = self.installed_dir().join(name);
        folder::replace(&staged, &target, id.trim(), &[])?;
        let replaced = self.active_dir().join(name).is_dir();
        let module = self.apply(name, cluster)?;
        folder::remove(&staged)?;
        Ok((module, replaced))
    }

    /// Undoes [`apply_staged`](Self::apply_staged) in the active folder. Restores the configuration
    /// that was replaced, or removes the active folder if there was none. The installed folder is
    /// not changed.
    ///
    /// # Errors
    /// The disk fails.
    pub fn take_back(&self, name: &str, replaced: bool) -> Result<(), ModuleError> {
        check_name(name)?;
        let active = self.active_dir().join(name);
        let before = self.earlier(name)?.into_iter().next().filter(|_| replaced);
        let Some(EarlierConfiguration { dir, .. }) = before else { return folder::remove(&active) };
        let id = fs::read_to_string(dir.join("id")).map_err(failed(&dir))?;
        folder::replace(&dir, &active, id.trim(), &[])
    }

    /// Removes the staged configuration.
    ///
    /// # Errors
    /// The disk fails.
    pub fn unstage(&self, name: &str) -> Result<(), ModuleError> {
        check_name(name)?;
        folder::remove(&self.staged_dir().join(name))
    }

    /// Returns the configurations of a module that were active before the current one, newest
    /// first.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn earlier(&self, name: &str) -> Result<Vec<EarlierConfiguration>, ModuleError> {
        history::list(&self.kept_dir(), name)
    }

    /// Installs an earlier configuration: the one with `label`, or the newest if no label is given.
    ///
    /// # Errors
    /// There is no such configuration, or it is invalid for the current cluster.
    pub fn restore(
        &self,
        name: &str,
        label: Option<&str>,
        cluster: &ClusterConfig,
    ) -> Result<(InstalledModule, EarlierConfiguration), ModuleError> {
        check_name(name)?;
        let earlier = self.earlier(name)?;
        let chosen = earlier.iter().find(|e| label.is_none_or(|label| e.label == label));
        let Some(chosen) = chosen.cloned() else {
            let known = earlier.into_iter().map(|earlier| earlier.label).collect();
            return Err(ModuleError::NothingKept { name: name.to_owned(), known });
        };
        let id = fs::read_to_string(chosen.dir.join("id")).ok();
        let id = id.and_then(|id| id.trim().parse().ok());
        let done = self.install_folder(name, &chosen.dir, id, (cluster, BlankValues::Refused))?;
        let module = done.module.expect("blanks are refused");
        // Remove the expanded copy, which is generated again when the configuration is applied.
        let copy = module.dir.join(EXPANDED);
        match fs::remove_file(&copy) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(&copy)(error)),
            _ => Ok((module, chosen)),
        }
    }

    /// Removes a module's active folder, so that the daemon no longer runs the module. The module
    /// stays installed.
    ///
    /// # Errors
    /// The disk fails.
    pub fn deactivate(&self, name: &str) -> Result<(), ModuleError> {
        check_name(name)?;
        let active = self.active_dir().join(name);
        history::keep(&self.kept_dir(), name, &active)?;
        folder::remove(&active)
    }

    /// Removes an installed module that is not active, together with Havre's records about its
    /// data. The application's data is not touched. Returns the path of the module's backup
    /// package.
    ///
    /// # Errors
    /// The module is not installed, or is active.
    pub fn uninstall(&self, name: &str) -> Result<PathBuf, ModuleError> {
        let id = self.id_of(name)?;
        if self.is_active(name) {
            return Err(ModuleError::Active(name.to_owned()));
        }
        let dir = self.installed_dir().join(name);
        let package = history::back_up(&self.state_dir.join("backup"), name, &dir)?;
        // Delete the records, so that a later module with the same id or name does not inherit
        // them.
        ModuleRecords::open(&self.state_dir)?.forget(id)?;
        folder::remove(&self.state_dir.join("volume").join(name))?;
        folder::remove(&dir)?;
        Ok(package)
    }

    /// Returns whether the module has an active folder, which means that the daemon runs it.
    pub fn is_active(&self, name: &str) -> bool {
        self.active_dir().join(name).is_dir()
    }

    /// Packs the installed folder of a module.
    ///
    /// # Errors
    /// The module is not installed, or is too large for a package.
    pub fn pack(&self, name: &str) -> Result<(ModuleId, Package), ModuleError> {
        let id = self.id_of(name)?;
        let dir = self.installed_dir().join(name);
        let mut package = Package::of_folder(&dir).map_err(failed(&dir))?;
        package.files.remove("id");
        package.make_readable();
        Ok((id, package))
    }

    fn id_of(&self, name: &str) -> Result<ModuleId, ModuleError> {
        let installed = self.installed()?;
        if let Some((_, id)) = installed.iter().find(|(other, _)| other == name) {
            return Ok(*id);
        }
        let known = installed.into_iter().map(|(name, _)| name).collect();
        Err(ModuleError::Unknown { name: name.to_owned(), known })
    }

    fn staged_dir(&self) -> PathBuf {
        self.state_dir.join("staged")
    }

    fn kept_dir(&self) -> PathBuf {
        self.state_dir.join("lastconfig")
    }
}
