//! Reads a site's cluster, modules and logs from this node, a support snapshot or single files.

use std::{
    collections::BTreeMap,
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use havre_core::config::{self, cluster::ClusterConfig, text::TEXT_BYTES_MAX};
use havre_runtime::{
    network::cluster::ClusterMembership,
    packages::{archive::CONFIGURATION, environment, fill, package_at},
    system::plain,
};
use havre_sim::whatif::{ScriptTime, SiteModule};
use zip::ZipArchive;

use crate::config::{is_cluster, module_of};

/// The path of the cluster's file in a state directory and in a snapshot.
const CLUSTER: &str = "cluster/cluster.xml";
/// A snapshot holds at most this much of a log.
const LOG_BYTES_MAX: u64 = 8 << 20;
/// The limit for all files that are read from one snapshot.
const SNAPSHOT_BYTES_MAX: u64 = 256 << 20;

/// The texts that were found, each with the path that messages show.
#[derive(Default)]
struct SiteTexts {
    cluster: Option<(PathBuf, String)>,
    modules: BTreeMap<String, (PathBuf, String)>,
    logs: BTreeMap<String, String>,
}

/// Returns the modules in `paths`, or this node's modules if `paths` is empty. Modules without a
/// `cluster.xml` are placed in this node's cluster.
pub(super) fn read(
    state_dir: &Path,
    paths: &[PathBuf],
    values: &[(String, String)],
) -> Result<Vec<SiteModule>> {
    let own_cluster = || {
        let hint = "this node's cluster cannot be read: run as root, or name a cluster.xml";
        anyhow::Ok(ClusterMembership::load(state_dir).context(hint)?.config().clone())
    };
    let mut texts = SiteTexts::default();
    for path in paths {
        texts.add(path, values).with_context(|| path.display().to_string())?;
    }
    let cluster = match &texts.cluster {
        Some((path, text)) => config::cluster::parse(path, text)?.value,
        None => own_cluster()?,
    };
    if paths.is_empty() {
        texts.add_state(state_dir)?;
    }
    texts.modules.keys().map(|name| texts.module(state_dir, name, &cluster)).collect()
}

fn text_of(path: &Path) -> Result<String> {
    Ok(config::text::decode(path, plain::read_whole(path, TEXT_BYTES_MAX >> 20)?)?)
}

impl SiteTexts {
    fn module(&self, state_dir: &Path, name: &str, cluster: &ClusterConfig) -> Result<SiteModule> {
        let ((path, text), cluster) = (&self.modules[name], cluster.seen_by(Some(name)));
        let parsed = config::module::parse(path, text, &cluster, &environment(state_dir, name))?;
        let mut module = SiteModule::new(name, &cluster, parsed.value);
        let log = self.logs.get(name).map_or("", String::as_str);
        let role = if module.config.farm.is_some() { "both" } else { "prim" };
        module.start = ScriptTime::in_log(log, &format!("start_{role}")).unwrap_or(module.start);
        module.stop = ScriptTime::in_log(log, &format!("stop_{role}")).unwrap_or(module.stop);
        Ok(module)
    }

    fn add(&mut self, path: &Path, values: &[(String, String)]) -> Result<()> {
        if path.join(CLUSTER).is_file() {
            self.add_cluster(&path.join(CLUSTER), text_of(&path.join(CLUSTER))?)?;
            return self.add_state(path);
        }
        if path.is_file() {
            match ZipArchive::new(File::open(path)?) {
                Ok(zip) if zip.index_for_name(CLUSTER).is_some() => return self.add_zip(path, zip),
                Ok(_) => {}
                Err(error) if path.extension().is_some_and(|it| it == "zip" || it == "safe") => {
                    return Err(error).context("this is not a complete zip archive");
                }
                Err(_) => {
                    let text = text_of(path)?;
                    return match is_cluster(&text) {
                        true => self.add_cluster(path, text),
                        false => self.add_module(path, fill::filled(&text, values)?),
                    };
                }
            }
        }
        let file = package_at(path, values)?.files.remove(CONFIGURATION);
        let bytes = file.with_context(|| format!("{CONFIGURATION} is missing"))?.bytes;
        let inner = if path.is_dir() { path.to_owned() } else { path.with_extension("") };
        let inner = std::path::absolute(inner)?.join(CONFIGURATION);
        self.add_module(&inner, config::text::decode(&inner, bytes)?)
    }

    fn add_cluster(&mut self, path: &Path, text: String) -> Result<()> {
        let earlier = self.cluster.replace((path.to_owned(), text));
        ensure!(earlier.is_none(), "name only one cluster.xml or snapshot");
        Ok(())
    }

    fn add_module(&mut self, path: &Path, text: String) -> Result<()> {
        let name = module_of(path);
        let earlier = self.modules.insert(name.clone(), (path.to_owned(), text));
        ensure!(earlier.is_none(), "two modules have the name {name}");
        Ok(())
    }

    /// Adds the configured modules of a state directory, or of a snapshot that was unpacked.
    fn add_state(&mut self, dir: &Path) -> Result<()> {
        let entries = std::fs::read_dir(dir.join("active")).into_iter().flatten().flatten();
        for name in entries.filter_map(|entry| entry.file_name().into_string().ok()) {
            let path = dir.join("active").join(&name).join(CONFIGURATION);
            if havre_runtime::packages::check_name(&name).is_ok() && path.is_file() {
                self.add_module(&path, text_of(&path)?)?;
                let log =
                    plain::read(&dir.join(format!("log/{name}.jsonl")), LOG_BYTES_MAX as usize);
                self.logs.insert(name, String::from_utf8_lossy(&log.unwrap_or_default()).into());
            }
        }
        Ok(())
    }

    fn add_zip(&mut self, path: &Path, mut zip: ZipArchive<File>) -> Result<()> {
        let module_in = |file: &str| {
            let name = file.strip_circumfix("active/", CONFIGURATION)?;
            name.strip_suffix('/').map(str::to_owned)
        };
        let (names, mut total) =
            (Vec::from_iter(zip.file_names().flatten().filter_map(|it| module_in(&it))), 0);
        let mut bytes_of = |name: &str| {
            let mut bytes = Vec::new();
            if let Ok(file) = zip.by_name(name) {
                total += file.take(LOG_BYTES_MAX).read_to_end(&mut bytes)? as u64;
            }
            ensure!(total <= SNAPSHOT_BYTES_MAX, "its logs exceed the limit of 256 MiB");
            Ok(bytes)
        };
        let cluster = path.join(CLUSTER);
        self.add_cluster(&cluster, config::text::decode(&cluster, bytes_of(CLUSTER)?)?)?;
        for name in names {
            let inner = format!("active/{name}/{CONFIGURATION}");
            let shown = path.join(&inner);
            self.add_module(&shown, config::text::decode(&shown, bytes_of(&inner)?)?)?;
            let log = bytes_of(&format!("log/{name}.jsonl"))?;
            self.logs.insert(name, String::from_utf8_lossy(&log).into());
        }
        Ok(())
    }
}
