//! The active settings of a module on this node, and their version.

use std::collections::BTreeMap;

use havre_core::{
    config::{cluster::ClusterConfig, text::TEXT_BYTES_MAX},
    ids::ModuleId,
};
use havre_runtime::{
    packages::{ModuleFolders, archive::Package},
    system::tasks,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::refusal::SettingsRefusal;
use crate::context::Console;

/// A digest of all files of a module, including comments and scripts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct SettingsVersion(pub(super) String);

impl SettingsVersion {
    pub(super) fn of(package: &Package) -> Self {
        let mut digest = blake3::Hasher::new();
        for (path, file) in &package.files {
            digest.update(blake3::hash(path.as_bytes()).as_bytes());
            digest.update(blake3::hash(&file.bytes).as_bytes());
        }
        Self(digest.finalize().to_hex()[..16].to_owned())
    }
}

/// The last change that was made through a console. It is shared with every node.
#[derive(Serialize, Deserialize)]
pub(super) struct LastChange {
    pub(super) by: String,
    pub(super) at_ms: u64,
}

impl LastChange {
    pub(super) fn key(module: &str) -> String {
        format!("settings/{module}")
    }
}

pub(super) struct StoredSettings {
    pub(super) id: ModuleId,
    pub(super) package: Package,
    pub(super) version: SettingsVersion,
    /// Labels of the earlier versions, newest first.
    pub(super) earlier: Vec<String>,
    /// Whether the installed folder has edits that have not been applied.
    pub(super) edited_on_disk: bool,
}

impl StoredSettings {
    pub(super) async fn of(console: &Console, module: &str) -> Result<Self, SettingsRefusal> {
        on_disk(console, module, |folders, module, _| Self::read(folders, module)).await
    }

    pub(super) fn read(folders: &ModuleFolders, module: &str) -> Result<Self, SettingsRefusal> {
        let found = folders.pack_active(module)?;
        let (id, package) = found.ok_or_else(|| SettingsRefusal::Unknown(module.to_owned()))?;
        Ok(Self {
            id,
            version: SettingsVersion::of(&package),
            package,
            earlier: folders.earlier(module)?.into_iter().map(|kept| kept.label).collect(),
            // Ignore an installed folder that cannot be read, because the next change replaces it.
            edited_on_disk: folders.differs(module).unwrap_or(false),
        })
    }

    /// Returns every file, with its text if the file can be edited.
    pub(super) fn texts(&self) -> BTreeMap<String, Option<String>> {
        let text = |path: &String| (path.clone(), text_of(&self.package, path).map(str::to_owned));
        self.package.files.keys().map(text).collect()
    }
}

/// Returns the text of a file. The text is empty if the file does not exist. Returns `None` if the
/// file is too large, or if editing it in a browser would damage it.
pub(super) fn text_of<'a>(package: &'a Package, path: &str) -> Option<&'a str> {
    let bytes = package.files.get(path).map_or(&[][..], |file| &file.bytes);
    str::from_utf8(bytes).ok().filter(|text| text.len() <= TEXT_BYTES_MAX && !text.contains('\0'))
}

/// Runs `work` on the module folders, on a thread that may block.
pub(super) async fn on_disk<T, W>(
    console: &Console,
    module: &str,
    work: W,
) -> Result<T, SettingsRefusal>
where
    T: Send + 'static,
    W: FnOnce(&ModuleFolders, &str, &ClusterConfig) -> Result<T, SettingsRefusal> + Send + 'static,
{
    let (folders, module) = (ModuleFolders::of(console.state_dir()), module.to_owned());
    let cluster = console.membership.config().clone();
    tasks::spawn_blocking(move || work(&folders, &module, &cluster)).await?
}
