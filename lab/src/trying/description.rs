//! A module, and what its folder `try` says about trying it. Format: docs/user/trying.md.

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
    case: Vec<CaseDescription>,
}

/// One way to run the module.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct CaseDescription {
    pub(super) name: String,
    pub(super) application: Option<String>,
    /// Programs, and files by their absolute paths.
    needs: Vec<String>,
    /// A command that prints the application's version.
    pub(super) version: Option<String>,
    pub(super) processes: Vec<String>,
    /// Seconds for the service to come back.
    #[serde(rename = "patience")]
    pub(super) grace_period: Option<u16>,
    /// Faults that do not apply, and why.
    pub(super) skip: BTreeMap<StandardFault, String>,
    pub(super) values: BTreeMap<String, String>,
    pub(super) client: Option<ClientKind>,
    /// Size of each block volume, as `havre volume create` takes it.
    pub(super) volume: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ClientKind {
    /// Stores numbers and reads them back.
    Write,
    /// Only says whether it is served.
    Ask,
}

/// The modules with a client in a folder that is no module itself; else the path.
pub(super) fn modules_at(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
    let has_client = |path: &PathBuf| {
        let packed = path.extension().is_some_and(|ending| ending == "safe");
        (packed || path.join(CONFIGURATION).exists())
            // One that cannot be read is told, not passed over.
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
        ensure!(path.join(CONFIGURATION).exists(), "no {CONFIGURATION} in it: name a module");
        return Ok(Package::of_folder(path)?);
    }
    ensure!(found.is_file() && found.len() <= PACKAGE_BYTES_MAX as u64, "not a module package");
    Ok(Package::read(&fs::read(path)?)?)
}

impl DescribedModule {
    /// `with`: a folder that takes the place of the module's `try`.
    pub(super) fn read(path: &Path, with: Option<&Path>) -> Result<Self> {
        let mut package = package(path)?;
        if let Some(folder) = with {
            let given = Package::of_folder(folder);
            let given = given.with_context(|| format!("--with {}", folder.display()))?.files;
            package.files.retain(|path, _| !path.starts_with(FOLDER));
            package.files.extend(given.into_iter().map(|(n, file)| (format!("{FOLDER}{n}"), file)));
        }
        ensure!(
            package.files.contains_key(CLIENT),
            "no {CLIENT}: write a program that stores a number in the application (`client write \
             N`) and prints all of them (`client read`); put it into the module's folder try, or \
             into a folder named by --with. See docs/user/trying.md"
        );
        package.make_readable();
        for (path, file) in &mut package.files {
            file.executable |= [CLIENT, PREPARE].contains(&path.as_str());
        }
        let stem = path.canonicalize()?.file_stem().unwrap_or_default().to_owned();
        let name = plain(&stem.to_string_lossy());
        let mut cases = vec![CaseDescription::default()];
        if let Some(file) = package.files.get(CASES) {
            let text = text::decode(Path::new(CASES), file.bytes.clone())?;
            cases = toml::from_str::<CasesFile>(&text).context(CASES)?.case;
        }
        ensure!(!cases.is_empty(), "{CASES} has no [[case]]");
        for case in &mut cases {
            if case.name.is_empty() {
                case.name.clone_from(&name);
            }
            let name = &case.name;
            ensure!(plain(name) == *name, "{CASES}: name {name:?}: use letters, digits, - and _");
        }
        Ok(Self { name, path: path.to_owned(), package, cases })
    }
}

/// A name that may stand in a command and in a path.
fn plain(name: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_")
}

impl CaseDescription {
    /// What it needs and the system in `root` lacks.
    pub(super) fn missing(&self, root: &Path) -> Vec<&str> {
        let [(_, folders), ..] = ENVIRONMENT;
        let is_there = |needed: &str| {
            std::env::split_paths(folders).map(|folder| folder.join(needed)).any(|path| {
                // A link may lead to a place within the root.
                root.join(path.strip_prefix("/").unwrap_or(&path)).symlink_metadata().is_ok()
            })
        };
        self.needs.iter().map(String::as_str).filter(|needed| !is_there(needed)).collect()
    }
}
