//! Finds the settings of SafeKit that Havre cannot honour, where ignoring them would change what
//! the module does.
//!
//! They are errors when a module is checked, installed or applied. Earlier releases accepted them,
//! so a module that is already active still loads, and the daemon only logs [`warnings`].
//!
//! Source: SafeKit 8.2 User's Guide, sections 13.7.3 and 13.9.

use std::{fs, path::Path};

use havre_core::config::{
    error::{Diagnostic, Severity},
    module::{ModuleConfig, ReplicatedConfig, ReplicatedKind, RfsConfig},
};

use super::{
    InstalledModule,
    fit::{ConfigText, finding},
    vhost,
};
use crate::system::host::HostSystem;

/// The paths that SafeKit's `postgresql.safe` excludes. It does no harm to replicate them, because
/// PostgreSQL finds the same leftovers after a crash of a single server.
const HARMLESS_PATHS: [&str; 2] = ["pg_stat_tmp", "postmaster.pid"];
const CALLBACK_PREFIX: &str = "_rfs_";

/// Checks the `userconfig.xml` of a module. `scripts` has the names of the files in its `bin`.
pub fn check(
    file: &Path,
    text: &str,
    config: &ModuleConfig,
    scripts: &[String],
    system: HostSystem,
) -> Vec<Diagnostic> {
    let source = ConfigText { file, text };
    let mut found = vhost::check(source, config, system);
    if let Some(rfs) = &config.rfs {
        found.extend(callbacks(source, rfs, scripts));
        found.extend(schedule(source, rfs));
        found.extend(exclusions(source, rfs, system));
    }
    found
}

/// Returns a line for the log for each setting that an active module ignores.
pub fn warnings(module: &InstalledModule) -> Vec<String> {
    let bin = module.dir.join("bin");
    let found = check(&module.dir, "", &module.config, &scripts_in(&bin), HostSystem::OWN);
    let errors = found.into_iter().filter(|found| found.severity == Severity::Error);
    let line = |Diagnostic { message, remedy, .. }| {
        format!("Setting ignored, and `havre module config` will refuse it: {message} ({remedy})")
    };
    let mut lines: Vec<String> = errors.map(line).collect();
    let mut hosts = module.config.virtual_hosts.iter();
    if lines.is_empty() && hosts.any(|host| !vhost::is_generated(&bin.join(&host.envfile))) {
        lines.push("<vhost> takes effect after the next `havre module config`".to_owned());
    }
    lines
}

/// Returns the names of the files in a module's folder `bin`.
pub fn scripts_in(bin: &Path) -> Vec<String> {
    let entries = fs::read_dir(bin).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

fn callbacks(source: ConfigText<'_>, rfs: &RfsConfig, scripts: &[String]) -> Option<Diagnostic> {
    let first = scripts.iter().filter(|name| name.starts_with(CALLBACK_PREFIX)).min();
    let (severity, message, remedy) = match first {
        Some(script) => (
            Severity::Error,
            format!("<rfs scripts=\"on\"> relies on bin/{script}, which Havre never calls"),
            "do the script's work in stop_prim or prestart, and remove scripts=\"on\"; for a \
             Hyper-V guest, use Havre's module hyperv",
        ),
        None => (
            Severity::Notice,
            "<rfs scripts=\"on\"> has no effect: the module has no `_rfs_*` script".to_owned(),
            "it can be removed",
        ),
    };
    rfs.lacking.scripts.then(|| finding(source, "scripts=", severity, message, remedy))
}

fn schedule(source: ConfigText<'_>, rfs: &RfsConfig) -> Option<Diagnostic> {
    let message = "<rfs syncat> asks for a scheduled copy, but Havre replicates every write at \
        once, and the secondary takes over after a failure";
    let remedy = "remove syncat; for a copy that lags behind, let a scheduled job start the module \
        on the secondary, wait for the state SECOND, and stop it again";
    let refusal = || finding(source, "syncat", Severity::Error, message.to_owned(), remedy);
    rfs.lacking.schedule.then(refusal)
}

fn exclusions(source: ConfigText<'_>, rfs: &RfsConfig, system: HostSystem) -> Option<Diagnostic> {
    let has_files = rfs.disk.kind == ReplicatedKind::Directory;
    if has_files && system == HostSystem::Linux {
        return None;
    }
    let excludes = |one: &ReplicatedConfig, harmless: &[&str]| {
        let is_harmless = |path| harmless.iter().any(|known| Path::new(known) == path);
        !one.excluded_names.is_empty() || !one.excluded_paths.iter().all(is_harmless)
    };
    let first = |harmless| rfs.directories.iter().find(|one| excludes(one, harmless));
    let (severity, message) = match first(&HARMLESS_PATHS).filter(|_| has_files) {
        Some(one) => (
            Severity::Error,
            format!("cannot work: Windows replicates all of {}", one.dir.display()),
        ),
        None => (Severity::Notice, "has no effect: a virtual disk is replicated as a whole".into()),
    };
    let remedy = "move the files that belong to one node out of the directory, and remove \
        <notreplicated>";
    let message = format!("<notreplicated> {message}");
    first(&[]).map(|_| finding(source, "<notreplicated", severity, message, remedy))
}
