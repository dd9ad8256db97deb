//! Reads a module and its folder `try`, which describes how to test the module. The format is in
//! docs/user/trying.md.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use havre_core::config::text;
use havre_runtime::packages::archive::{CONFIGURATION, PACKAGE_BYTES_MAX, Package};
use serde::Deserialize;

use super::faults::StandardFault;
use crate::machines::servers::ENVIRONMENT;

const FOLDER: &str = "try/";
const CASES: &str = "try/try.toml";
pub(super) const CLIENT: &str = "try/client";
pub(super) const PREPARE: &str = "try/prepare";

#[derive(Debug)]
pub(super) struct DescribedModule {
    pub(super) name: String,
    pub(super) path: PathBuf,
    pub(super) package: Package,
    pub(super) cases: Vec<CaseDescription>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct CasesFile {
    #[serde(default)]
    case: Vec<CaseDescription>,
}

/// One test case: one configuration in which the module is run.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct CaseDescription {
    pub(super) name: String,
    pub(super) application: Option<String>,
    /// The programs that the case needs, and the absolute paths of the files that it needs.
    needs: Vec<String>,
    /// A command that prints the application's version.
    pub(super) version: Option<String>,
    pub(super) processes: Vec<String>,
    /// How long the service may take to come back, in seconds.
    #[serde(rename = "patience")]
    pub(super) grace_period: Option<u16>,
    /// The faults that do not apply, each with the reason.
    pub(super) skip: BTreeMap<StandardFault, String>,
    pub(super) values: BTreeMap<String, String>,
    pub(super) client: Option<ClientKind>,
    /// The size of each block volume, in the format of `havre volume create`.
    pub(super) volume: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ClientKind {
    /// The client stores numbers and reads them back.
    Write,
    /// The client only reports whether the service responds.
    Ask,
}

/// Expands a command-line argument into module paths. If `path` is a folder of modules, returns the
/// modules that have a test client. If there are no such modules, returns `path` itself.
pub(super) fn modules_at(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    let has_client = |path: &PathBuf| {
        let packed = path.extension().is_some_and(|ending| ending == "safe");
        (packed || path.join(CONFIGURATION).exists())
            // Keep a module that cannot be read, so that its error is reported later.
            && package(path).map_or(true, |package| package.files.contains_key(CLIENT))
    };
    let mut found: Vec<PathBuf> = entries.filter(has_client).collect();
    found.sort();
    if found.is_empty() || path.join(CONFIGURATION).exists() {
        vec![path.to_owned()]
    } else {
        found
    }
}

fn package(path: &Path) -> Result<Package> {
    let found = fs::metadata(path)?;
    if found.is_dir() {
        ensure!(
            path.join(CONFIGURATION).exists(),
            "the folder has no {CONFIGURATION}: give the path of a module"
        );
        return Ok(Package::of_folder(path)?);
    }
    ensure!(found.is_file() && found.len() <= PACKAGE_BYTES_MAX as u64, "not a module package");
    Ok(Package::read(&fs::read(path)?)?)
}

impl DescribedModule {
    /// Reads a module. If `with` is given, that folder replaces the module's folder `try`.
    pub(super) fn read(path: &Path, with: Option<&Path>) -> Result<Self> {
        let mut package = package(path)?;
        if let Some(folder) = with {
            let given = Package::of_folder(folder);
            let given = given.with_context(|| format!("--with {}", folder.display()))?.files;
            package.files.retain(|path, _| !path.starts_with(FOLDER));
            package.files.extend(given.into_iter().map(|(n, file)| (format!("{FOLDER}{n}"), file)));
        }
        package.make_readable();
        for (path, file) in &mut package.files {
            file.executable |= [CLIENT, PREPARE].contains(&path.as_str());
        }
        let stem = path.canonicalize()?.file_stem().unwrap_or_default().to_owned();
        let name = plain(&stem.to_string_lossy());
        let mut cases = Vec::new();
        if let Some(file) = package.files.get(CASES) {
            let text = text::decode(Path::new(CASES), file.bytes.clone())?;
            cases = toml::from_str::<CasesFile>(&text).context(CASES)?.case;
        }
        if cases.is_empty() {
            cases.push(CaseDescription::default());
        }
        for case in &mut cases {
            if case.name.is_empty() {
                case.name.clone_from(&name);
            }
            let name = &case.name;
            ensure!(plain(name) == *name, "{CASES}: name {name:?}: use letters, digits, - and _");
        }
        Ok(Self { name, path: path.to_owned(), package, cases })
    }

    pub(super) fn require_client(&self) -> Result<()> {
        ensure!(
            self.package.files.contains_key(CLIENT),
            "{CLIENT} is missing: write a program that stores a number in the application \
             (`client write N`) and prints all stored numbers (`client read`). Put the program \
             in the module's folder `try`, or in a folder given with --with. See \
             docs/user/trying.md"
        );
        Ok(())
    }
}

/// Replaces every character that is unsafe in a command or a path.
fn plain(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_")
}

impl CaseDescription {
    /// Returns the needed programs and files that are missing from the system in `root`.
    pub(super) fn missing(&self, root: &Path) -> Vec<&str> {
        let [(_, folders), ..] = ENVIRONMENT;
        let is_there = |needed: &str| {
            std::env::split_paths(folders).map(|folder| folder.join(needed)).any(|path| {
                // Do not follow symbolic links, because their targets are meant to be resolved
                // inside `root`.
                root.join(path.strip_prefix("/").unwrap_or(&path)).symlink_metadata().is_ok()
            })
        };
        self.needs.iter().map(String::as_str).filter(|needed| !is_there(needed)).collect()
    }
}
