//! Virtual host names (`<vhost>`) on Linux.
//!
//! Applying a configuration generates each `envfile` in the module's folder `bin`. The daemon then
//! runs each of the module's programs in a UTS namespace of its own (uts_namespaces(7)), which
//! begins with the machine's name. A script that sources the file renames that namespace, so only
//! the script and its children see the virtual name.
//!
//! Source: SafeKit 8.2 User's Guide, sections 13.9 and 15.12.

use std::{collections::BTreeMap, fs, io::Read as _, path::Path};

use havre_core::config::{
    error::{Diagnostic, Severity},
    module::{ModuleConfig, VirtualHostName, VirtualHostRole},
};

use super::{
    ModuleError, failed,
    fit::{ConfigText, finding},
};
use crate::system::{host::HostSystem, plain, store::write_private};

/// The variable that names the machine's UTS namespace, which an `envfile` never renames.
pub const NAMESPACE_VARIABLE: &str = "HAVRE_OWN_HOST_NAME";
/// The first line of an `envfile`. It identifies the files that Havre may replace, so it must never
/// change.
const HEADER: &str = "# Havre generates this file from <vhost>.\n";
/// `HOST_NAME_MAX` of Linux (gethostname(2)).
const NAME_BYTES_MAX: usize = 64;

pub(super) fn check(
    source: ConfigText<'_>,
    config: &ModuleConfig,
    system: HostSystem,
) -> Vec<Diagnostic> {
    let refusal = |host| {
        let (fault, remedy) = fault_of(host, system)?;
        let message = format!("<virtualhostname name=\"{}\"> {fault}", host.name);
        Some(finding(source, "<virtualhostname", Severity::Error, message, remedy))
    };
    config.virtual_hosts.iter().filter_map(refusal).collect()
}

fn fault_of(host: &VirtualHostName, system: HostSystem) -> Option<(&'static str, &'static str)> {
    if system == HostSystem::Windows {
        // Source of the variable: Windows SDK, the remarks on `gethostname`.
        return Some((
            "does not work on Windows",
            "remove <vhost>, and protect an application that needs a fixed host name in a Hyper-V \
             guest; a program that a script starts may accept <var \
             name=\"_CLUSTER_NETWORK_NAME_\"> instead",
        ));
    }
    if host.name.len() > NAME_BYTES_MAX {
        return Some(("is longer than Linux allows", "use at most 64 characters"));
    }
    let is_label = |label: &str| {
        let inner = !label.is_empty() && !label.starts_with('-') && !label.ends_with('-');
        inner && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    if !host.name.split('.').all(is_label) {
        return Some(("is no valid host name", "use letters, digits, inner hyphens and dots"));
    }
    let is_plain = Path::new(&host.envfile).file_name().is_some_and(|name| *name == *host.envfile);
    (!is_plain).then_some((
        "needs an envfile without a directory",
        "write envfile=\"vhostenv\", and . \"$SAFEUSERBIN/vhostenv\" in the scripts",
    ))
}

/// Returns an error for each `envfile` that would replace one of the author's files in `bin`.
pub(super) fn conflicts(
    source: ConfigText<'_>,
    config: &ModuleConfig,
    bin: &Path,
) -> Vec<Diagnostic> {
    let is_taken = |path: &Path| path.exists() && !is_generated(path);
    let hosts = config.virtual_hosts.iter();
    let hosts = hosts.filter(|host| fault_of(host, HostSystem::OWN).is_none());
    let refusal = |host: &VirtualHostName| {
        let message = format!("the envfile would replace the module's file bin/{}", host.envfile);
        let remedy = "delete that file, because Havre generates it, or choose another name";
        finding(source, "envfile", Severity::Error, message, remedy)
    };
    hosts.filter(|host| is_taken(&bin.join(&host.envfile))).map(refusal).collect()
}

/// Returns whether `path` is an `envfile` that Havre has generated.
pub fn is_generated(path: &Path) -> bool {
    let mut start = [0; HEADER.len()];
    let read = plain::open(path).and_then(|mut file| file.read_exact(&mut start));
    read.is_ok() && start == HEADER.as_bytes()
}

/// Writes the `envfile`s of a configuration that has passed [`check`] and [`conflicts`].
pub(super) fn generate(config: &ModuleConfig, bin: &Path) -> Result<(), ModuleError> {
    // Without a namespace, as in an administrator's shell, `hostname` would rename the machine.
    let guard = format!(
        "{HEADER}case ${{{NAMESPACE_VARIABLE}-}} in \
         \"$(readlink /proc/self/ns/uts)\") false ;; uts:*) ;; *) false ;; esac || \
         {{ echo 'only the scripts of the running module get the virtual host name' >&2; \
         return 0; }}\n"
    );
    let mut files = BTreeMap::new();
    for VirtualHostName { name, envfile, when } in &config.virtual_hosts {
        let others = match when {
            VirtualHostRole::Primary => "*_second | *_sec) ;; ",
            VirtualHostRole::Secondary => "*_prim) ;; ",
            VirtualHostRole::Both => "",
        };
        // The parser allows no quotes in a name. If the name cannot be set, the script ends, so
        // that the application does not run under the wrong name.
        *files.entry(envfile).or_insert_with(|| guard.clone()) += &format!(
            "case $0 in {others}*) hostname -- '{name}' && export HOSTNAME='{name}' || exit ;; \
             esac\n"
        );
    }
    for (name, text) in files {
        let path = bin.join(name);
        let written = fs::create_dir_all(bin).and_then(|()| write_private(&path, text.as_bytes()));
        written.map_err(failed(&path))?;
    }
    Ok(())
}
