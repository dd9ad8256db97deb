//! `havre config check` reports every problem in the given configuration files, each with its
//! location and a remedy.

mod show;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, Result};
use clap::Subcommand;
use havre_core::config::{
    self,
    cluster::ClusterConfig,
    error::{ConfigErrors, Diagnostic, Severity},
    module::{
        BarrierAcknowledgement, CheckAction, ModuleConfig, QuorumPolicy, ReplicatedKind, RfsConfig,
        StartFailure,
    },
    text::TEXT_BYTES_MAX,
};
use havre_runtime::{
    network::cluster::{ClusterError, ClusterMembership},
    packages::{
        InstalledModule, ModuleError, ModuleFolders, ModuleSurroundings,
        archive::{CONFIGURATION, PACKAGE_BYTES_MAX, Package, PackedFile},
        environment, lacking, release,
        setup::{self, SetupScript},
    },
    system::{
        host::{HostSystem, ROOT},
        plain,
    },
    terminal::print,
    volume::syncfs_is_barrier,
};

use super::{FAILURE, lone};

#[derive(Debug, Clone, Subcommand)]
pub(super) enum ConfigCommand {
    /// Check configuration files, or show what applying a module would change.
    #[command(after_help = "A userconfig.xml is checked against a cluster. If a cluster.xml is \
        among the files,\nthat file is used. Otherwise the cluster of this machine is used. If \
        there is neither,\nthe checks that need a cluster are skipped and listed.\nWith -m, \
        the command shows what `havre module config` would change, and whether the\nmodule \
        must be stopped for that.\nNothing is changed, and no script of the module runs unless \
        --run-scripts is given.\nExamples:\n  havre config check cluster.xml\n  havre config \
        check cluster.xml mymodule/conf/userconfig.xml\n  havre config check mirror.safe\n  \
        havre config check --system windows sqlserver.safe\n  havre config check -m \
        mymodule\nExit code 0: the configuration can be used, 1: it has errors.")]
    Check {
        /// The cluster.xml and userconfig.xml files, packages (.safe) or module folders to check.
        #[arg(required_unless_present = "module")]
        files: Vec<PathBuf>,
        /// Check this installed module, and compare it with the configuration that the node is
        /// running.
        #[arg(short = 'm', long = "module", value_name = "NAME", conflicts_with = "files")]
        module: Option<String>,
        /// Print the findings as JSON.
        #[arg(long)]
        json: bool,
        /// With -m, also run the module's `confcheck` script, with your privileges.
        #[arg(long, requires = "module")]
        run_scripts: bool,
        /// The operating system of the nodes, if it differs from this machine's.
        #[arg(long, conflicts_with = "module")]
        system: Option<HostSystem>,
    },
    /// Show the settings in effect for this node's modules, including defaults.
    #[command(
        after_help = "Macros are expanded. Variables and checker arguments are hidden, as they may \
        be passwords.\nExamples:\n  havre config show\n  havre config show mymodule --json"
    )]
    Show {
        /// Show only this module.
        #[arg(short = 'm', long = "module", value_name = "NAME")]
        module: Option<String>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
}

pub(super) fn run(dir: &Path, command: ConfigCommand) -> Result<ExitCode> {
    let (files, module, json, run_scripts, system) = match command {
        ConfigCommand::Show { module, json } => return show::run(dir, module.as_deref(), json),
        ConfigCommand::Check { files, module, json, run_scripts, system } => {
            (files, module, json, run_scripts, system)
        }
    };
    if let Some(module) = module {
        return dry_run(dir, &module, json, run_scripts);
    }
    let findings = check(dir, &files, system.unwrap_or(HostSystem::OWN))?;
    let errors = findings.iter().filter(|found| found.severity == Severity::Error).count();
    if json {
        print(&(serde_json::to_string_pretty(&findings)? + "\n"))?;
    } else {
        let mut text: String = findings.iter().map(|found| format!("{found}\n")).collect();
        text += &match (errors, files.len()) {
            (0, 1) => "the file can be used\n".to_owned(),
            (0, count) => format!("all {count} files can be used\n"),
            (1, _) => "1 error\n".to_owned(),
            (count, _) => format!("{count} errors\n"),
        };
        print(&text)?;
    }
    Ok(if errors == 0 { ExitCode::SUCCESS } else { ExitCode::from(FAILURE) })
}

/// Prints what would change if the installed module's configuration were applied.
fn dry_run(dir: &Path, name: &str, json: bool, run_scripts: bool) -> Result<ExitCode> {
    let membership = ClusterMembership::load(dir)?;
    let outlook = match ModuleFolders::of(dir).outlook(name, membership.config()) {
        Ok(outlook) => outlook,
        Err(ModuleError::Config(errors)) => {
            let text =
                if json { serde_json::to_string_pretty(&errors.0)? } else { errors.to_string() };
            print(&(text + "\n"))?;
            return Ok(ExitCode::from(FAILURE));
        }
        Err(error) => return Err(error.into()),
    };
    let module = &outlook.module;
    let (output, refusal) = confcheck(dir, module, run_scripts);
    if json {
        let text = match &refusal {
            Some(refusal) => serde_json::to_string_pretty(&[refusal])?,
            None => serde_json::to_string_pretty(&outlook.changes)?,
        };
        print(&(text + "\n"))?;
        return Ok(if refusal.is_none() { ExitCode::SUCCESS } else { ExitCode::from(FAILURE) });
    }
    print(&output)?;
    if let Some(refusal) = refusal {
        print(&format!("{refusal}\n"))?;
        return Ok(ExitCode::from(FAILURE));
    }
    let syncfs =
        syncfs_is_no_barrier(&module.dir.join(CONFIGURATION), &module.config, HostSystem::OWN);
    let notices = module.notices.iter().chain(&syncfs);
    let mut text: String = notices.map(|found| format!("{found}\n")).collect();
    text += &outlook.changes.iter().map(|change| format!("{change}\n")).collect::<String>();
    text += match (outlook.active, outlook.changes.is_empty(), outlook.needs_stop) {
        (false, ..) => "the module is not configured on this node yet\n",
        (true, true, false) => "the configuration does not differ from the active one\n",
        (true, _, false) => "the configuration can be applied while the module runs\n",
        (true, _, true) => {
            "the configuration can be applied while the module is stopped on all its nodes\n"
        }
    };
    text += &format!("signature {:016x}, revision {:016x}\n", module.signature, module.revision);
    print(&text)?;
    Ok(ExitCode::SUCCESS)
}

/// Runs the module's `confcheck` script if `run` is true. Returns the script's output, and a
/// diagnostic if the script rejects the configuration.
fn confcheck(dir: &Path, module: &InstalledModule, run: bool) -> (String, Option<Diagnostic>) {
    let script = HostSystem::OWN.find_program(&module.dir.join("bin"), "confcheck");
    if !run {
        let there = module.config.user.is_some() && script.is_some();
        let hint = format!("bin/confcheck was not run: --run-scripts runs that script as {ROOT}\n");
        return (if there { hint } else { String::new() }, None);
    }
    let report = setup::run(dir, module, &[SetupScript::Confcheck]);
    let refusal = report.failure.map(|message| Diagnostic {
        file: script.unwrap_or_default(),
        line: 1,
        column: 1,
        severity: Severity::Error,
        message,
        remedy: "correct the problem that the script reports".to_owned(),
        ..Diagnostic::default()
    });
    (report.lines.iter().map(|line| format!("{line}\n")).collect(), refusal)
}

/// Returns the problems found in the scripts of a module.
fn check_scripts(files: &BTreeMap<String, PackedFile>, at: &Path) -> Vec<Diagnostic> {
    let scripts = files.iter().filter(|(path, _)| path.starts_with("bin/"));
    let names = scripts.clone().filter_map(|(path, _)| setup::diagnosis(&at.join(path)));
    let texts = scripts
        .filter_map(|(path, file)| Some((at.join(path), std::str::from_utf8(&file.bytes).ok()?)));
    names.chain(texts.flat_map(|(path, text)| config::script::check(&path, text))).collect()
}

/// A module to check.
pub(super) struct ModuleSource {
    /// The path of its `userconfig.xml`.
    pub(super) file: PathBuf,
    pub(super) text: String,
    /// The names of the files in its folder `bin`.
    pub(super) scripts: Vec<String>,
}

fn packed(file: &Path) -> Result<Package> {
    let bytes = plain::read(file, PACKAGE_BYTES_MAX)
        .with_context(|| format!("cannot read {}", file.display()))?;
    Package::read(&bytes).with_context(|| file.display().to_string())
}

/// Returns the module in the package `file`.
fn source_of(package: &Package, file: &Path) -> Result<ModuleSource, ConfigErrors> {
    let bytes = package.files.get(CONFIGURATION).map(|file| file.bytes.clone());
    let file = file.join(CONFIGURATION);
    let text = config::text::decode(&file, bytes.unwrap_or_default())?;
    let scripts = package.files.keys().filter_map(|path| path.strip_prefix("bin/"));
    Ok(ModuleSource { file, text, scripts: scripts.map(str::to_owned).collect() })
}

/// Returns the problems found in all the files. Cluster files are checked before module files.
fn check(dir: &Path, files: &[PathBuf], system: HostSystem) -> Result<Vec<Diagnostic>> {
    let (mut findings, mut cluster, mut modules) = (Vec::new(), None, Vec::new());
    let mut has_cluster_file = false;
    for file in files {
        if file.extension().is_some_and(|extension| extension == "safe" || extension == "zip") {
            let package = packed(file)?;
            findings.extend(check_scripts(&package.files, file));
            match source_of(&package, file) {
                Ok(module) => modules.push(module),
                Err(errors) => findings.extend(errors.0),
            }
            continue;
        }
        if file.is_dir() {
            let package = Package::of_folder(file)
                .with_context(|| format!("cannot read {}", file.display()))?;
            findings.extend(check_scripts(&package.files, file));
        }
        let file = if file.is_dir() { file.join(CONFIGURATION) } else { file.clone() };
        let bytes = plain::read(&file, TEXT_BYTES_MAX)
            .with_context(|| format!("cannot read {}", file.display()))?;
        let text = match config::text::decode(&file, bytes) {
            Ok(text) => text,
            Err(errors) => {
                findings.extend(errors.0);
                continue;
            }
        };
        if !is_cluster(&text) {
            let scripts = lacking::scripts_in(&file.with_file_name("..").join("bin"));
            modules.push(ModuleSource { file, text, scripts });
            continue;
        }
        has_cluster_file = true;
        match config::cluster::parse(&file, &text) {
            Ok(parsed) => {
                findings.extend(parsed.notices);
                findings.extend(two_primaries(&file, &parsed.value));
                cluster = Some(parsed.value);
            }
            Err(errors) => findings.extend(errors.0),
        }
    }
    if modules.is_empty() {
        return Ok(findings);
    }
    let cluster = match cluster {
        Some(cluster) => cluster,
        // The cluster file has errors, so the names of its nodes and networks are unknown. Checking
        // the modules against it would only repeat those errors.
        None if has_cluster_file => return Ok(findings),
        None => match ClusterMembership::load(dir) {
            Ok(membership) => membership.config().clone(),
            Err(ClusterError::NotMember(_)) => {
                return Ok([findings, lone::check(dir, &modules, system)].concat());
            }
            Err(error) => return Err(error.into()),
        },
    };
    let around = ModuleSurroundings::without_neighbours(system, Some(&cluster));
    findings.extend(modules.iter().flat_map(|module| check_module(dir, module, &cluster, &around)));
    Ok(findings)
}

pub(super) fn check_module(
    dir: &Path,
    ModuleSource { file, text, scripts }: &ModuleSource,
    cluster: &ClusterConfig,
    around: &ModuleSurroundings<'_>,
) -> Vec<Diagnostic> {
    let environment = environment(dir, &module_of(file));
    let parse = || config::module::parse(file, text, cluster, &environment);
    match release::parsed(file, text, parse) {
        Ok(parsed) => {
            let mut found = around.check(file, text, &parsed.value, parsed.notices);
            found.extend(lacking::check(file, text, &parsed.value, scripts, around.system));
            found.extend(needs_a_person(file, &parsed.value));
            found.extend(syncfs_is_no_barrier(file, &parsed.value, around.system));
            found
        }
        Err(errors) => around.relevant(errors.0),
    }
}

/// Returns a notice about split brain if the cluster has no witness.
fn two_primaries(file: &Path, cluster: &ClusterConfig) -> Option<Diagnostic> {
    let notice = Diagnostic {
        file: file.to_owned(),
        line: 1,
        column: 1,
        severity: Severity::Notice,
        message: "no <witness>: if the network between the nodes of a mirror fails, both nodes \
            become primary (split brain), and the writes of one node are lost"
            .to_owned(),
        remedy: "add <witness addr=\"...\"/> with the address of a third machine".to_owned(),
        ..Diagnostic::default()
    };
    cluster.witness.is_none().then_some(notice)
}

/// Returns a notice for each setting with which the application can stay down until somebody gives
/// a command.
fn needs_a_person(file: &Path, config: &ModuleConfig) -> Vec<Diagnostic> {
    let notice = |message: &str, remedy: &str| Diagnostic {
        file: file.to_owned(),
        line: 1,
        column: 1,
        severity: Severity::Notice,
        message: message.to_owned(),
        remedy: remedy.to_owned(),
        ..Diagnostic::default()
    };
    let (service, checks) = (&config.service, &config.checks);
    let may_stop = service.on_start_failure != StartFailure::Ignore
        || checks.errd.is_some()
        || checks.checkers.iter().any(|it| it.action != CheckAction::Wait);
    let gives_up = (may_stop && service.maxloop_retry.is_none()).then(|| {
        notice(
            "if Havre stops this module after a failure, it stays stopped until somebody starts it",
            "add maxloop_retry=\"5s\" to <service>, so that Havre keeps trying",
        )
    });
    let on_receipt = |rfs: &RfsConfig| rfs.contract == BarrierAcknowledgement::Received;
    let waits = config.quorum == QuorumPolicy::Lease && config.rfs.as_ref().is_some_and(on_receipt);
    let waits = waits.then(|| {
        notice(
            "if both nodes lose power while the application writes, the secondary does not start \
             without the primary",
            "set async=\"none\" in <rfs>, which makes each commit wait for both disks",
        )
    });
    gives_up.into_iter().chain(waits).collect()
}

/// Returns a notice if `sync` and `syncfs` would not protect the module's replicated directories.
/// This is the case on a Linux kernel that does not pass these calls on to Havre's mount.
fn syncfs_is_no_barrier(
    file: &Path,
    config: &ModuleConfig,
    system: HostSystem,
) -> Option<Diagnostic> {
    let is_mounted = config.rfs.as_ref()?.disk.kind == ReplicatedKind::Directory;
    (is_mounted && system == HostSystem::Linux && !syncfs_is_barrier()).then(|| Diagnostic {
        file: file.to_owned(),
        line: 1,
        column: 1,
        severity: Severity::Notice,
        message: "`sync`, `sync -f` and syncfs(2) do not make the data in a replicated directory \
                  safe on this machine: that needs Linux 6.18 or newer, and loop devices"
            .to_owned(),
        remedy:
            "make the application and its scripts call fsync(2) or `sync FILE`, as databases do"
                .to_owned(),
        ..Diagnostic::default()
    })
}

/// Returns the module name `NAME` from a path of the form `NAME/conf/userconfig.xml`.
pub(super) fn module_of(file: &Path) -> String {
    let folder = file.parent().and_then(Path::parent).and_then(Path::file_name);
    folder.map_or_else(|| "module".to_owned(), |name| name.to_string_lossy().into_owned())
}

/// Returns whether a text is a `cluster.xml`, judging by its first element.
pub(super) fn is_cluster(text: &str) -> bool {
    let mut rest = text;
    while let Some(start) = rest.find('<') {
        rest = &rest[start + 1..];
        if let Some(comment) = rest.strip_prefix("!--") {
            rest = comment.split_once("-->").map_or("", |(_, after)| after);
        } else if !rest.starts_with(['?', '!']) {
            let name: String = rest.chars().take_while(|c| c.is_alphanumeric()).collect();
            return matches!(name.as_str(), "cluster" | "lans" | "lan");
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_cluster_file_is_recognised_by_its_first_element() {
        assert!(is_cluster("<?xml version=\"1.0\"?>\n<!-- <safe> -->\n<!DOCTYPE x>\n<cluster>"));
        assert!(!is_cluster("<!-- <cluster> --><safe>"));
        assert!(!is_cluster("no element"));
        assert!(!is_cluster("<!-- never ends"));
    }

    #[test]
    fn a_replicated_directory_on_linux_gets_a_notice_where_syncfs_is_no_barrier() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let files = [dir.path().join("userconfig.xml")];
        for (system, kind, path, has_notice) in [
            (HostSystem::Linux, "", "/a", !syncfs_is_barrier()),
            (HostSystem::Linux, "type='block'", "/a", false),
            (HostSystem::Windows, "", "c:/a", false),
        ] {
            let heart = "<heart><heartbeat name='default'/></heart>";
            let rfs = format!("<rfs {kind}><replicated dir='{path}'/></rfs>");
            let text = format!("<safe><service mode='mirror'>{heart}{rfs}</service></safe>");
            fs::write(&files[0], text).expect("writes");
            let found = check(dir.path(), &files, system).expect("reads");
            assert!(found.iter().all(|one| one.severity != Severity::Error), "{found:?}");
            assert_eq!(found.iter().any(|one| one.message.contains("syncfs")), has_notice);
        }
    }

    #[test]
    fn every_error_of_every_file_is_found_with_its_location() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let cluster = dir.path().join("cluster.xml");
        let module = dir.path().join("db/conf/userconfig.xml");
        fs::create_dir_all(dir.path().join("db/conf")).expect("creates");
        fs::write(
            &cluster,
            "<cluster><lans><lan name=\"default\">\n\
            <node name=\"node1\" addr=\"10.0.0.1\"/><node name=\"node2\" addr=\"10.0.0.2\"/>\n\
            </lan></lans></cluster>",
        )
        .expect("writes");
        fs::write(&module, "<safe>\n<servce mode=\"mirror\"/>\n</safe>\n").expect("writes");
        let files = [dir.path().join("db"), cluster.clone()];
        let findings = check(dir.path(), &files, HostSystem::OWN).expect("reads");
        assert!(
            findings.iter().any(|f| f.severity == Severity::Error && f.line == 2),
            "{findings:?}"
        );
        assert!(
            check(dir.path(), &[cluster], HostSystem::OWN)
                .expect("reads")
                .iter()
                .all(|f| { f.severity != Severity::Error })
        );
        let lone = check(dir.path(), &files[..1], HostSystem::OWN).expect("reads");
        assert!(lone.iter().any(|f| f.severity == Severity::Error && f.line == 2), "{lone:?}");
        assert!(lone.iter().any(|f| f.message.contains("not checked")), "{lone:?}");
    }
}
