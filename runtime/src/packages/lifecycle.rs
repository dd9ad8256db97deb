//! From a package to a module that runs, and back: install, stage, apply, restore, remove.
//!
//! ```text
//! package or folder --install--> STATE/modules/NAME --apply--> STATE/active/NAME
//!                                      ^                            |
//!                                      +--restore-- STATE/lastconfig/NAME_DATE_TIME
//! ```
//! A configuration that comes from another node is staged in `STATE/staged/NAME` first: it is
//! complete, durable and checked there before any node applies it.

use std::{
    fs, io,
    path::{MAIN_SEPARATOR, Path, PathBuf},
};

use havre_core::{
    config::{
        cluster::ClusterConfig,
        difference::{ConfigurationChange, changes, needs_stop},
        error::{Diagnostic, Severity},
    },
    ids::ModuleId,
};

use super::{
    EXPANDED, EarlierConfiguration, InstalledModule, ModuleError, ModuleFolders, check_name,
    choose_id, configuration_of, environment, failed, fill,
    folder::{self, TemporaryFolder},
    history, numbered, setup, text_of,
};
use crate::{
    packages::archive::{self, CONFIGURATION, PACKAGE_BYTES_MAX, Package},
    system::{
        plain,
        store::{ModuleRecords, create_private_dir},
    },
};

/// What would happen if a configuration were applied.
#[derive(Debug)]
pub struct ConfigurationPreview {
    /// The module as it would be.
    pub module: InstalledModule,
    /// What differs from the one that is active; empty if none is.
    pub changes: Vec<ConfigurationChange>,
    /// Whether the module must be stopped for it.
    pub needs_stop: bool,
    /// Whether a configuration of it is active now.
    pub active: bool,
}

/// What became of an installation.
#[derive(Debug)]
pub struct Installation {
    pub id: ModuleId,
    pub dir: PathBuf,
    /// Findings that do not keep it from being used.
    pub notices: Vec<Diagnostic>,
    /// What must be filled in before it can be applied; then there is no `module` yet.
    pub missing: Vec<Diagnostic>,
    /// The module, if it is complete.
    pub module: Option<InstalledModule>,
}

/// What is done with a configuration whose author left values blank.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BlankValues {
    Refused,
    Taken,
}

/// The folder with `conf` and `bin`, if it is the only such one inside the folder that was named.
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

/// The files of a `.safe` package or of a module's folder, with these values of macros.
///
/// # Errors
/// It cannot be read, or has no macro of such a name.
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

/// A notice about a package as a whole.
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

/// Names each script that SafeKit would call and Havre never does.
fn never_called(bin: &Path) -> Vec<Diagnostic> {
    let entries = fs::read_dir(bin).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    paths.iter().filter_map(|path| setup::diagnosis(path)).collect()
}

impl ModuleFolders {
    /// Copies a module in and checks it: a folder, or a `.safe` package. Installing again keeps
    /// the number unless another is given. Nothing changes if the configuration is wrong.
    ///
    /// # Errors
    /// It is no module, its configuration is wrong, or it collides with an installed module.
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

    /// As [`install`](Self::install), with values for macros of its configuration. A configuration
    /// with blank values is installed too, so that they can be filled in; it cannot be applied
    /// before.
    ///
    /// # Errors
    /// As `install`; or there is no macro of such a name.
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
            // The temporary folder is gone when they are read.
            errors.0.iter_mut().for_each(|one| one.file = configuration_of(&inner));
        }
        let mut done = done?;
        done.notices.splice(0..0, notices.into_iter().map(|text| notice(from, text)));
        if let Some(module) = &mut done.module {
            module.notices.clone_from(&done.notices);
        }
        Ok(done)
    }

    /// Keeps other installations from choosing a number until the result is dropped. It locks the
    /// state directory itself, so that a refused module leaves no file. Windows cannot do that.
    fn lock_numbers(&self) -> Result<Option<fs::File>, ModuleError> {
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
        let _numbers = self.lock_numbers()?;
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
        let (texts, told) = archive::readable_copies(from).map_err(failed(from))?;
        let texts: Vec<(&str, Vec<u8>)> =
            texts.iter().map(|(path, bytes)| (path.as_str(), bytes.clone())).collect();
        folder::replace(from, &target, &id.0.to_string(), &texts)?;
        let mut notices = module.as_ref().map_or(Vec::new(), |module| module.notices.clone());
        notices.extend(told.into_iter().map(|text| notice(from, text)));
        notices.extend(never_called(&target.join("bin")));
        // The findings name the folder that was read, which may be a temporary one: let them name
        // the installed file, where it can be edited.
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

    /// Makes the installed folder of a module the one that the daemon runs. The one before is
    /// kept among the last three.
    ///
    /// # Errors
    /// The module is not installed, its configuration is wrong, or it collides with an active
    /// module; what runs stays as it is.
    pub fn apply(
        &self,
        name: &str,
        cluster: &ClusterConfig,
    ) -> Result<InstalledModule, ModuleError> {
        let id = self.number_of(name)?;
        let from = self.installed_dir().join(name);
        let checked = self.read_beside(&from, name, id, &self.active_dir(), cluster)?;
        let target = self.active_dir().join(name);
        history::keep(&self.kept_dir(), name, &target)?;
        let copy = self.expanded_copy(&from, name)?;
        folder::replace(&from, &target, &id.0.to_string(), &[copy])?;
        Ok(InstalledModule { dir: target, ..checked })
    }

    /// What [`apply`](Self::apply) would do. Changes nothing.
    ///
    /// # Errors
    /// As `apply`.
    pub fn outlook(
        &self,
        name: &str,
        cluster: &ClusterConfig,
    ) -> Result<ConfigurationPreview, ModuleError> {
        let id = self.number_of(name)?;
        let dir = self.installed_dir().join(name);
        self.outlook_of(&dir, name, id, cluster)
    }

    pub(super) fn outlook_of(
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
        let told = !changes.is_empty();
        for (file, (before, after)) in folder::differing(&active, dir)? {
            let place = file.display().to_string().replace(MAIN_SEPARATOR, "/");
            // A package has no `id`, and the changes of the configuration are listed already.
            if place == "id" || (place == CONFIGURATION && told) {
                continue;
            }
            let (from, to) = match (before, after) {
                (true, false) => (Some(String::new()), None),
                (false, true) => (None, Some(String::new())),
                _ => (None, None),
            };
            changes.push(ConfigurationChange { place, from, to, live: true });
        }
        let before = self.read_beside(&active, name, id, &self.active_dir(), cluster);
        let same_number = numbered(&self.active_dir())?.contains(&(name.to_owned(), id));
        // An active configuration that cannot be read any more can only be replaced as a whole.
        let needs_stop = !same_number
            || before.map_or(true, |before| needs_stop(&before.config, &module.config));
        // With a witness, the nodes' promises last for one time-out: changing it needs a stop.
        if needs_stop && changes.iter().all(|change| change.live) {
            let times = changes.iter_mut().filter(|change| change.place.ends_with(" timeout"));
            times.for_each(|change| change.live = false);
        }
        Ok(ConfigurationPreview { module, changes, needs_stop, active: true })
    }

    /// Stores a module that came from another node, checked and ready to be applied.
    ///
    /// # Errors
    /// It is no module, or could not be applied here.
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
        let mut outlook = self.outlook_of(unpacked.path(), name, id, cluster)?;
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

    /// Installs and applies what was staged; says whether a configuration was active before.
    ///
    /// # Errors
    /// Nothing is staged, or a disk fails; then what runs stays as it is.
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

    /// Undoes [`apply_staged`](Self::apply_staged) in the active folder: brings back the
    /// configuration that was replaced, or removes the module if it had none. The installed folder
    /// stays as it is.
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

    /// The configurations of a module that were applied before the present one, newest first.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn earlier(&self, name: &str) -> Result<Vec<EarlierConfiguration>, ModuleError> {
        history::list(&self.kept_dir(), name)
    }

    /// Makes an earlier configuration the installed one; the newest unless a label is given.
    ///
    /// # Errors
    /// There is none, or its configuration is wrong for the cluster of today.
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
        // The expanded copy is made anew when the configuration is applied.
        let copy = module.dir.join(EXPANDED);
        match fs::remove_file(&copy) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(&copy)(error)),
            _ => Ok((module, chosen)),
        }
    }

    /// Removes a module from those that the daemon runs; it stays installed.
    ///
    /// # Errors
    /// The disk fails.
    pub fn deactivate(&self, name: &str) -> Result<(), ModuleError> {
        check_name(name)?;
        let active = self.active_dir().join(name);
        history::keep(&self.kept_dir(), name, &active)?;
        folder::remove(&active)
    }

    /// Removes an installed module that is not active, with everything that Havre noted about its
    /// data; the data themselves stay. Returns the package in which it is kept.
    ///
    /// # Errors
    /// It is not installed, or is active.
    pub fn uninstall(&self, name: &str) -> Result<PathBuf, ModuleError> {
        let id = self.number_of(name)?;
        if self.is_active(name) {
            return Err(ModuleError::Active(name.to_owned()));
        }
        let dir = self.installed_dir().join(name);
        let package = history::back_up(&self.state_dir.join("backup"), name, &dir)?;
        // Another module may get the number or the name: it must not inherit a past.
        ModuleRecords::open(&self.state_dir)?.forget(id)?;
        folder::remove(&self.state_dir.join("volume").join(name))?;
        folder::remove(&dir)?;
        Ok(package)
    }

    /// Whether the module is configured, so that the daemon runs it.
    pub fn is_active(&self, name: &str) -> bool {
        self.active_dir().join(name).is_dir()
    }

    /// Packs the installed folder of a module.
    ///
    /// # Errors
    /// It is not installed, or too large for a package.
    pub fn pack(&self, name: &str) -> Result<(ModuleId, Package), ModuleError> {
        let id = self.number_of(name)?;
        let dir = self.installed_dir().join(name);
        let mut package = Package::of_folder(&dir).map_err(failed(&dir))?;
        package.files.remove("id");
        package.make_readable();
        Ok((id, package))
    }

    fn number_of(&self, name: &str) -> Result<ModuleId, ModuleError> {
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
