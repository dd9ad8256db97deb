//! The settings of a block volume, and the paths of its files.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
};

use havre_core::{
    config::module::{ModuleConfig, ReplicatedConfig, ReplicatedKind, RfsConfig},
    ids::ModuleId,
    time::Instant,
};

use super::{IMAGE_NAME, ImageOpener, PortKeeper};
use crate::{
    packages::InstalledModule,
    volume::{frozen::FolderOpener, link::PeerLink},
};

/// The functions that the operating system provides.
#[derive(Debug, Clone, Copy)]
pub struct BlockSystem {
    pub open: ImageOpener,
    pub clock: fn() -> Instant,
    /// Returns the free space in a folder, or `None` if it is unknown.
    pub free_bytes: fn(&Path) -> Option<u64>,
    /// Opens the folder of an image. It is `None` if the system makes no frozen copies.
    pub open_folder: Option<FolderOpener>,
}

#[derive(Debug, Clone)]
pub struct BlockSettings {
    pub module: ModuleId,
    pub name: String,
    /// A digest of the module's configuration. Two volumes with different signatures refuse to
    /// replicate.
    pub signature: u64,
    pub rfs: RfsConfig,
    /// The paths of the images, in the order of their logical unit numbers.
    pub images: Vec<PathBuf>,
    /// The volume's state directory. It holds the expected labels and the initiator's secret. It is
    /// private and not replicated.
    pub notes: PathBuf,
    /// The iSCSI port on 127.0.0.1. The value 0 selects any free port.
    pub iscsi_port: u16,
    /// The process that reserves the port while the daemon restarts. If this is `None`, the port is
    /// free during a restart.
    pub port_keeper: Option<Arc<dyn PortKeeper>>,
    pub link: PeerLink,
    pub system: BlockSystem,
}

impl BlockSettings {
    /// Returns the settings of a module, or `None` if the module has no virtual disks on this
    /// operating system.
    pub fn of(
        state_dir: &Path,
        module: &InstalledModule,
        link: PeerLink,
        system: BlockSystem,
    ) -> Option<Self> {
        Some(Self {
            module: module.id,
            name: module.name.clone(),
            signature: module.signature,
            rfs: module.config.rfs.clone()?,
            images: Some(image_paths(&module.config)).filter(|paths| !paths.is_empty())?,
            notes: Self::notes_of(state_dir, &module.name),
            iscsi_port: module.config.iscsi_port(module.id),
            port_keeper: None,
            link,
            system,
        })
    }

    /// Returns the settings with which [`BlockVolume::serve_alone`](super::BlockVolume) serves one
    /// image that belongs to no module. `notes` must not be a module's folder, because the module's
    /// daemon would then mistake this image for the module's own copy.
    pub fn lone(name: &str, image: &Path, notes: &Path, system: BlockSystem) -> Self {
        let nowhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        Self {
            module: ModuleId(0),
            name: name.to_owned(),
            signature: 0,
            rfs: RfsConfig::default(),
            images: vec![image.to_owned()],
            notes: notes.to_owned(),
            iscsi_port: 0,
            port_keeper: None,
            link: PeerLink::plain(nowhere, nowhere),
            system,
        }
    }

    pub(super) fn how_to_make(&self) -> String {
        let command = match self.rfs.disk.kind {
            ReplicatedKind::Block => "create --size SIZE",
            ReplicatedKind::Directory => "adopt",
        };
        format!(
            "if the other node has no disk either, run `havre volume {command} -m {}`",
            self.name
        )
    }

    pub fn notes_of(state_dir: &Path, module: &str) -> PathBuf {
        state_dir.join("volume").join(module)
    }
}

/// Returns the image path of each `<replicated>` element. The list is empty for replicated
/// directories on Linux.
pub fn image_paths(config: &ModuleConfig) -> Vec<PathBuf> {
    let Some(rfs) = &config.rfs else { return Vec::new() };
    let folder = |ReplicatedConfig { dir, .. }: &ReplicatedConfig| match rfs.disk.kind {
        ReplicatedKind::Block => Some(dir.clone()),
        // The virtual disk is mounted on the directory, so its image cannot be inside. It is stored
        // next to the directory.
        ReplicatedKind::Directory => cfg!(windows).then(|| dir.with_added_extension("havre")),
    };
    rfs.directories.iter().filter_map(folder).map(|folder| folder.join(IMAGE_NAME)).collect()
}
