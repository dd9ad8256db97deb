//! `havre module` creates, installs, configures, packages, restores, removes and lists modules. A
//! *module* is an application that Havre protects, with its configuration and scripts.

mod install;
mod leftovers;
mod new;

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, Result, bail};
use clap::Subcommand;
use havre_runtime::{
    api::{InstalledEntry, client::ClientError},
    network::cluster::ClusterMembership,
    packages::{
        InstalledModule, ModuleFolders,
        archive::{CONFIGURATION, Package},
        check_name,
        setup::{self, SetupScript},
    },
    system::store::write_new_private,
    terminal::print,
};

use super::{
    DaemonTarget,
    distribute::{self, ConfigurationScope},
    with_client,
};

#[derive(Debug, Clone, Subcommand)]
pub(super) enum ModuleSubcommand {
    /// Create a module for your own application, or an editable copy of a module.
    #[command(after_help = new::EXAMPLES)]
    New(Box<new::NewModuleArgs>),
    /// Install a module on this node from a .safe package or a folder.
    #[command(after_help = "The module is checked but not started. Apply it on all nodes with \
        `havre module config`.\nExamples:\n  havre module install mariadb --set \
        VIRTUAL_IP=192.0.2.100\n  havre module install mirror.safe -m mymodule\n  havre module \
        install -m mymodule --id 1 mymodule/\n  havre module install db.safe --set-file - \
        <<<PASSWORD=secret\nA package with blank values can be installed too. Fill them in \
        before `module config`.")]
    Install {
        /// The name of the module. The default is the name of the package or folder.
        #[arg(short = 'm', long = "module", value_name = "NAME")]
        module: Option<String>,
        /// The module's number, from which its ports are derived. It must be the same on all nodes.
        /// The default is the smallest free number.
        #[arg(short = 'M', long, value_name = "N")]
        id: Option<u16>,
        /// Set a macro in the module's userconfig.xml. May be repeated.
        #[arg(long, value_name = "NAME=VALUE", value_parser = assignment)]
        set: Vec<(String, String)>,
        /// Set macros from a file of NAME=VALUE lines, or from standard input (-). Use this for
        /// passwords, because every user of this machine can see a command's arguments.
        #[arg(long, value_name = "FILE")]
        set_file: Option<PathBuf>,
        /// What to install: a package, a folder that contains conf/userconfig.xml and bin/, or the
        /// name of a module that comes with Havre.
        from: PathBuf,
    },
    /// Apply an installed module on all its nodes, or on none if a check fails.
    #[command(after_help = "To change the configuration, first edit the folder `modules/NAME` in \
        the state directory.\nThe configuration reference says which settings may change while \
        the module runs.\nFor any other change, stop the module first.\nExamples:\n  havre \
        config check -m mymodule    show what would change\n  havre module config -m mymodule")]
    Config {
        /// The name of the module.
        #[arg(short = 'm', long = "module", value_name = "NAME", env = "SAFEMODULE")]
        module: String,
        /// Apply the configuration only on this node. The other nodes refuse to work with this node
        /// until they have the same configuration.
        #[arg(long)]
        local: bool,
    },
    /// Like `config`, but applies the module on the nodes that `-H` names.
    #[command(after_help = "Example: havre -H \"*\" module export -m mymodule")]
    Export {
        /// The name of the module.
        #[arg(short = 'm', long = "module", value_name = "NAME", env = "SAFEMODULE")]
        module: String,
    },
    /// Deactivate a module on this node. It stays installed.
    #[command(after_help = "Example: havre module deconfig -m mymodule")]
    Deconfig {
        /// The name of the module.
        #[arg(short = 'm', long = "module", value_name = "NAME", env = "SAFEMODULE")]
        module: String,
    },
    /// Pack an installed module, or a folder, into a .safe file.
    #[command(after_help = "Examples:\n  havre module package -m mymodule /tmp/mymodule.safe\n  \
        havre module package --from modules/nginx nginx.safe")]
    Package {
        /// The name of the installed module.
        #[arg(
            short = 'm',
            long = "module",
            value_name = "NAME",
            env = "SAFEMODULE",
            required_unless_present = "from"
        )]
        module: Option<String>,
        /// Pack this folder, which contains conf/ and bin/, instead of an installed module. This
        /// works without a cluster.
        #[arg(long, value_name = "DIR")]
        from: Option<PathBuf>,
        /// The file to write.
        file: PathBuf,
    },
    /// Restore one of the last three configurations that were applied.
    #[command(
        after_help = "Apply the restored configuration afterwards with `havre module config \
        -m NAME`.\nExamples:\n  havre module restore -m mymodule --list\n  havre module restore \
        -m mymodule"
    )]
    Restore {
        /// The name of the module.
        #[arg(short = 'm', long = "module", value_name = "NAME", env = "SAFEMODULE")]
        module: String,
        /// List the saved configurations instead of restoring one.
        #[arg(long)]
        list: bool,
        /// The date and time of the configuration to restore. The default is the newest.
        label: Option<String>,
    },
    /// Uninstall a module. Its data stays, and a package is saved in `backup`.
    #[command(after_help = "Examples:\n  havre module uninstall -m mymodule\n  \
        havre -H \"*\" module uninstall -m mymodule")]
    Uninstall {
        /// The name of the module.
        #[arg(short = 'm', long = "module", value_name = "NAME", env = "SAFEMODULE")]
        module: String,
    },
    /// Remove a stopped module from this node: `deconfig` and `uninstall` in one step.
    #[command(
        after_help = "The application's data is not deleted, and a package of the module is \
        saved in `backup`.\nExamples:\n  havre module remove mymodule\n  havre -H \"*\" stop \
        mymodule && havre -H \"*\" module remove mymodule"
    )]
    Remove {
        /// The name of the module.
        #[arg(short = 'm', long = "module", value_name = "NAME")]
        module: String,
    },
    /// List the installed modules.
    #[command(after_help = "Example: havre module list")]
    List,
    /// Show the ports of a module.
    #[command(after_help = "Example: havre module getports -m mymodule")]
    Getports {
        /// The name of the module.
        #[arg(short = 'm', long = "module", value_name = "NAME", env = "SAFEMODULE")]
        module: String,
    },
}

impl ModuleSubcommand {
    /// Returns whether `-H` selects the nodes that receive the configuration. For other commands,
    /// `-H` selects the nodes that run the command.
    pub(super) const fn sends_configuration(&self) -> bool {
        matches!(self, Self::Config { .. } | Self::Export { .. })
    }

    /// Returns whether another node's daemon can execute the command.
    pub(super) const fn can_be_remote(&self) -> bool {
        matches!(
            self,
            Self::List | Self::Deconfig { .. } | Self::Uninstall { .. } | Self::Remove { .. }
        )
    }
}

/// Runs `havre module`. `nodes` holds the nodes named with `-H`, but only for a command that sends
/// a configuration (see [`ModuleSubcommand::sends_configuration`]).
pub(super) fn run(
    target: &DaemonTarget,
    command: ModuleSubcommand,
    nodes: Option<Vec<String>>,
) -> Result<ExitCode> {
    let dir = target.state_dir.as_path();
    let modules = ModuleFolders::of(dir);
    match command {
        ModuleSubcommand::New(args) => new::run(dir, *args)?,
        ModuleSubcommand::Install { module, id, mut set, set_file, from } => {
            if let Some(file) = set_file {
                set.extend(install::assignments(&file)?);
            }
            install::run(dir, module, &from, id, &set)?;
        }
        ModuleSubcommand::Config { module, local } => {
            let scope =
                if local { ConfigurationScope::Here } else { ConfigurationScope::of(nodes) };
            distribute::config(dir, &modules, &module, scope)?;
        }
        ModuleSubcommand::Export { module } => {
            distribute::config(dir, &modules, &module, ConfigurationScope::of(nodes))?;
        }
        ModuleSubcommand::Deconfig { module } => deconfig(target, &modules, &module)?,
        ModuleSubcommand::Package { from: Some(from), file, .. } => {
            let packed = Package::of_folder(&from);
            let mut packed = packed.with_context(|| from.display().to_string())?;
            packed.files.retain(|path, _| path != "id");
            package(&packed, &file)?;
        }
        ModuleSubcommand::Package { module, file, .. } => {
            let (_, packed) = modules.pack(&module.context("name the module with -m")?)?;
            package(&packed, &file)?;
        }
        ModuleSubcommand::Restore { module, list: true, .. } => list_earlier(&modules, &module)?,
        ModuleSubcommand::Restore { module, label, .. } => {
            let cluster = ClusterMembership::load(dir)?;
            let (restored, earlier) =
                modules.restore(&module, label.as_deref(), cluster.config())?;
            show_notices(&restored)?;
            print(&format!(
                "module {module} is restored to the configuration that was in use until {}\n  \
                 apply it with: havre module config -m {module}\n",
                earlier.label
            ))?;
        }
        ModuleSubcommand::Uninstall { module } => uninstall(target, &modules, &module)?,
        ModuleSubcommand::Remove { module } => {
            if is_configured(target, &modules, &module)? {
                deconfig(target, &modules, &module)?;
            }
            uninstall(target, &modules, &module)?;
        }
        ModuleSubcommand::List => list(target, &modules)?,
        ModuleSubcommand::Getports { module } => ports(dir, &modules, &module)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Parses `NAME=VALUE`.
fn assignment(text: &str) -> Result<(String, String)> {
    let (name, value) = text.split_once('=').context("write NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn is_configured(target: &DaemonTarget, modules: &ModuleFolders, name: &str) -> Result<bool> {
    if target.node.is_none() {
        return Ok(modules.is_active(name));
    }
    with_client(target, async |client| {
        Ok(client.status().await?.node.modules.iter().any(|module| module.name == name))
    })
}

fn uninstall(target: &DaemonTarget, modules: &ModuleFolders, module: &str) -> Result<()> {
    check_name(module)?;
    let kept = match &target.node {
        None => modules.uninstall(module)?.display().to_string(),
        Some(_) => with_client(target, async |client| Ok(client.uninstall(module).await?.kept))?,
    };
    print(&format!("module {module} removed; a backup is saved as {kept}\n"))
}

fn deconfig(target: &DaemonTarget, modules: &ModuleFolders, name: &str) -> Result<()> {
    check_name(name)?;
    let node = target.node.as_deref().unwrap_or("this node");
    // It is not an error if the module is not configured, because scripts may repeat this command.
    let now = if is_configured(target, modules, name)? { "is no longer" } else { "was not" };
    let done = with_client(target, async |client| match client.deconfigure(name).await {
        Err(ClientError::NotRunning(_)) if target.node.is_none() => Ok(None),
        done => Ok(Some(done?)),
    })?;
    let report = match done {
        Some(report) => report,
        None => {
            let dir = target.state_dir.as_path();
            let module = modules.active_named(name, ClusterMembership::load(dir)?.config());
            module.iter().try_for_each(|module| leftovers::ensure_stopped(dir, module))?;
            let report = module.map(|module| setup::run(dir, &module, &[SetupScript::Deconfig]));
            modules.deactivate(name)?;
            report.unwrap_or_default()
        }
    };
    print(&format!(
        "module {name} {now} configured on {node}\n{}",
        distribute::said(&report.lines)
    ))?;
    report.failure.map_or(Ok(()), |failure| bail!("{failure}"))
}

fn package(package: &Package, file: &Path) -> Result<()> {
    if !package.files.contains_key(CONFIGURATION) {
        bail!("the folder has no {CONFIGURATION}: name the folder that holds conf/ and bin/");
    }
    let bytes = package.to_zip().context("cannot pack the module")?;
    if file.exists() {
        bail!("{} exists already: remove it, or give another name", file.display());
    }
    // Only the owner may read the file, because the configuration may contain passwords.
    write_new_private(file, &bytes).with_context(|| format!("cannot write {}", file.display()))?;
    print(&format!("{}: {} files, {} bytes\n", file.display(), package.files.len(), bytes.len()))
}

fn list_earlier(modules: &ModuleFolders, name: &str) -> Result<()> {
    let earlier = modules.earlier(name)?;
    if earlier.is_empty() {
        return print("no earlier configuration is saved\n");
    }
    print(&earlier.iter().map(|earlier| format!("{}\n", earlier.label)).collect::<String>())
}

fn list(target: &DaemonTarget, modules: &ModuleFolders) -> Result<()> {
    let installed = match &target.node {
        None => modules.list()?,
        Some(_) => with_client(target, async |client| Ok(client.installed().await?))?,
    };
    if installed.is_empty() {
        return print("no module is installed; use `havre module install FILE.safe`\n");
    }
    let mut text = String::new();
    for InstalledEntry { id, name, applied } in installed {
        text += &format!("{id:>3}  {name}");
        if !applied {
            text += &format!("  (not applied: run `havre module config -m {name}`)");
        }
        text += "\n";
    }
    print(&text)
}

fn ports(dir: &Path, modules: &ModuleFolders, name: &str) -> Result<()> {
    let membership = ClusterMembership::load(dir)?;
    let module = modules.outlook(name, membership.config())?.module;
    let mut text = format!("udp {} heartbeats of all modules\n", membership.config().port);
    if module.config.rfs.is_some() {
        text += &format!("tcp {} replication\n", module.config.data_port(module.id));
    }
    if !havre_runtime::volume::block::image_paths(&module.config).is_empty() {
        text += &format!("tcp {} disks, on 127.0.0.1 only\n", module.config.iscsi_port(module.id));
    }
    print(&text)
}

pub(super) fn show_notices(module: &InstalledModule) -> Result<()> {
    let lines: String = module.notices.iter().map(|notice| format!("{notice}\n")).collect();
    print(&lines)
}
