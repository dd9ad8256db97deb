//! `havre module`: write, install, apply, compare, restore, remove, list.

mod install;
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
    /// Write a module for an application of your own, or a copy of a module to edit.
    #[command(after_help = new::EXAMPLES)]
    New(Box<new::NewModuleArgs>),
    /// Copy a module to this node, from a .safe package or a folder, and check it.
    #[command(after_help = "Nothing runs yet: `havre module config` applies it, on all nodes.\n\
        Examples:\n  havre module install mariadb --set VIRTUAL_IP=192.0.2.100\n  \
        havre module install mirror.safe -m mymodule\n  \
        havre module install -m mymodule --id 1 mymodule/\n  \
        havre module install db.safe --set-file - <<<PASSWORD=secret\nA package whose author left \
        values blank is installed, too: fill them in before `module config`.")]
    Install {
        /// Name of the module. Left out: that of the package or folder.
        #[arg(short = 'm', long = "module", value_name = "AM")]
        module: Option<String>,
        /// Its number, the same on all nodes; ports derive from it. Left out: the smallest free.
        #[arg(short = 'M', long, value_name = "N")]
        id: Option<u16>,
        /// Value of a macro of its userconfig.xml; may be repeated.
        #[arg(long, value_name = "NAME=VALUE", value_parser = assignment)]
        set: Vec<(String, String)>,
        /// The same from a file with a line NAME=VALUE for each, or from the standard input (-):
        /// for passwords, which everybody on this machine can read in a command line.
        #[arg(long, value_name = "FILE")]
        set_file: Option<PathBuf>,
        /// The package, the folder with conf/userconfig.xml and bin/, or the name of a module that
        /// comes with Havre.
        from: PathBuf,
    },
    /// Make the installed folder the one that runs: on all nodes of the module, or on none.
    #[command(after_help = "Edit the folder `modules/AM` of the state directory before, if need \
        be. What the reference\nmarks so may change while the module runs; else stop it first.\n\
        Examples:\n  havre config check -m mymodule    what would change\n  \
        havre module config -m mymodule")]
    Config {
        /// Name of the module.
        #[arg(short = 'm', long = "module", value_name = "AM", env = "SAFEMODULE")]
        module: String,
        /// On this node only, whatever the others have. They refuse to work with another
        /// configuration until they get the same.
        #[arg(long)]
        local: bool,
    },
    /// Send an installed module to the nodes of `-H` and apply it there, as `config` does.
    #[command(after_help = "Example: havre -H \"*\" module export -m mymodule")]
    Export {
        /// Name of the module.
        #[arg(short = 'm', long = "module", value_name = "AM", env = "SAFEMODULE")]
        module: String,
    },
    /// Take a module out of what this node runs; it stays installed.
    #[command(after_help = "Example: havre module deconfig -m mymodule")]
    Deconfig {
        /// Name of the module.
        #[arg(short = 'm', long = "module", value_name = "AM", env = "SAFEMODULE")]
        module: String,
    },
    /// Pack an installed module, or a folder, into a .safe file.
    #[command(after_help = "Examples:\n  havre module package -m mymodule /tmp/mymodule.safe\n  \
        havre module package --from modules/nginx nginx.safe")]
    Package {
        /// Name of the installed module.
        #[arg(
            short = 'm',
            long = "module",
            value_name = "AM",
            env = "SAFEMODULE",
            required_unless_present = "from"
        )]
        module: Option<String>,
        /// The folder with conf/ and bin/. Needs no cluster.
        #[arg(long, value_name = "DIR")]
        from: Option<PathBuf>,
        /// The file to write.
        file: PathBuf,
    },
    /// Bring back a configuration that was applied before; the last three are kept.
    #[command(after_help = "Afterwards: havre module config -m AM\nExamples:\n  \
        havre module restore -m mymodule --list\n  havre module restore -m mymodule")]
    Restore {
        /// Name of the module.
        #[arg(short = 'm', long = "module", value_name = "AM", env = "SAFEMODULE")]
        module: String,
        /// List what is kept instead.
        #[arg(long)]
        list: bool,
        /// Which one, by its date and time. Left out: the newest.
        label: Option<String>,
    },
    /// Remove an installed module. Its data stay; a package of it is kept in `backup`.
    #[command(after_help = "Examples:\n  havre module uninstall -m mymodule\n  \
        havre -H \"*\" module uninstall -m mymodule")]
    Uninstall {
        /// Name of the module.
        #[arg(short = 'm', long = "module", value_name = "AM", env = "SAFEMODULE")]
        module: String,
    },
    /// Remove a stopped module from this node: `deconfig` and `uninstall` in one step.
    #[command(after_help = "The application's data stay, and a package of the module is kept in \
        `backup`.\nExamples:\n  havre module remove mymodule\n  \
        havre -H \"*\" stop mymodule && havre -H \"*\" module remove mymodule")]
    Remove {
        /// Name of the module.
        #[arg(short = 'm', long = "module", value_name = "AM")]
        module: String,
    },
    /// List the installed modules.
    #[command(after_help = "Example: havre module list")]
    List,
    /// Show the ports of a module.
    #[command(after_help = "Example: havre module getports -m mymodule")]
    Getports {
        /// Name of the module.
        #[arg(short = 'm', long = "module", value_name = "AM", env = "SAFEMODULE")]
        module: String,
    },
}

impl ModuleSubcommand {
    /// Whether `-H` names the nodes that get the configuration, not nodes that run the command.
    pub(super) const fn goes_to_nodes(&self) -> bool {
        matches!(self, Self::Config { .. } | Self::Export { .. })
    }

    /// Whether another node's daemon can do it.
    pub(super) const fn can_be_remote(&self) -> bool {
        matches!(
            self,
            Self::List | Self::Deconfig { .. } | Self::Uninstall { .. } | Self::Remove { .. }
        )
    }
}

/// `nodes` are those of `-H`, for commands of which [`ModuleSubcommand::goes_to_nodes`] is true.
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
                "module {module} is installed as it was until {}\n  apply it with: \
                 havre module config -m {module}\n",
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

/// `NAME=VALUE`.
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
    print(&format!("module {module} removed; kept as {kept}\n"))
}

fn deconfig(target: &DaemonTarget, modules: &ModuleFolders, name: &str) -> Result<()> {
    check_name(name)?;
    let done = with_client(target, async |client| match client.deconfigure(name).await {
        Err(ClientError::NotRunning(_)) if target.node.is_none() => Ok(None),
        done => Ok(Some(done?)),
    })?;
    let report = match done {
        Some(report) => report,
        None => {
            let dir = target.state_dir.as_path();
            let module = modules.active_named(name, ClusterMembership::load(dir)?.config());
            let report = module.map(|module| setup::run(dir, &module, &[SetupScript::Deconfig]));
            modules.deactivate(name)?;
            report.unwrap_or_default()
        }
    };
    let node = target.node.as_deref().unwrap_or("this node");
    print(&format!(
        "module {name} is not run by {node} any more\n{}",
        distribute::said(&report.lines)
    ))?;
    report.failure.map_or(Ok(()), |failure| bail!("{failure}"))
}

fn package(package: &Package, file: &Path) -> Result<()> {
    if !package.files.contains_key(CONFIGURATION) {
        bail!("no {CONFIGURATION} there: name the folder that holds conf/ and bin/");
    }
    let bytes = package.to_zip().context("cannot pack the module")?;
    if file.exists() {
        bail!("{} exists already: remove it, or give another name", file.display());
    }
    // Its configuration may hold passwords.
    write_new_private(file, &bytes).with_context(|| format!("cannot write {}", file.display()))?;
    print(&format!("{}: {} files, {} bytes\n", file.display(), package.files.len(), bytes.len()))
}

fn list_earlier(modules: &ModuleFolders, name: &str) -> Result<()> {
    let earlier = modules.earlier(name)?;
    if earlier.is_empty() {
        return print("no earlier configuration is kept\n");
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
