//! The settings of a block volume, and where its files are.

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

use super::{ImageOpener, PortKeeper};
use crate::{packages::InstalledModule, volume::link::PeerLink};

pub const IMAGE_NAME: &str = "disk.img";

/// What the operating system brings.
#[derive(Debug, Clone, Copy)]
pub struct BlockSystem {
    pub open: ImageOpener,
    pub clock: fn() -> Instant,
    /// The free space in a folder; `None` if it is not known.
    pub free_bytes: fn(&Path) -> Option<u64>,
}

#[derive(Debug, Clone)]
pub struct BlockSettings {
    pub module: ModuleId,
    pub name: String,
    /// Digest of the module's configuration; volumes with different ones do not cooperate.
    pub signature: u64,
    pub rfs: RfsConfig,
    /// In the order of their logical unit numbers.
    pub images: Vec<PathBuf>,
    /// Folder for the notes of labels and the initiator's secret: private, not replicated.
    pub notes: PathBuf,
    /// On 127.0.0.1; 0: any that is free.
    pub iscsi_port: u16,
    /// `None`: the port is free while the daemon restarts.
    pub port_keeper: Option<Arc<dyn PortKeeper>>,
    pub link: PeerLink,
    pub system: BlockSystem,
}

impl BlockSettings {
    /// `None`: the module has no virtual disks on this system.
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

    /// One image outside any module, for [`BlockVolume::serve_alone`](super::BlockVolume).
    /// `notes` must not be a module's: its daemon would take this image for the one it knows.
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
        format!("if the other node has none either, run `havre volume {command} -m {}`", self.name)
    }

    pub fn notes_of(state_dir: &Path, module: &str) -> PathBuf {
        state_dir.join("volume").join(module)
    }
}

/// The image of each `<replicated>`; none if they are directories on Linux.
pub fn image_paths(config: &ModuleConfig) -> Vec<PathBuf> {
    let Some(rfs) = &config.rfs else { return Vec::new() };
    let folder = |ReplicatedConfig { dir, .. }: &ReplicatedConfig| match rfs.disk.kind {
        ReplicatedKind::Block => Some(dir.clone()),
        // The disk is mounted at the directory, so its image lies beside it.
        ReplicatedKind::Directory => cfg!(windows).then(|| dir.with_added_extension("havre")),
    };
    rfs.directories.iter().filter_map(folder).map(|folder| folder.join(IMAGE_NAME)).collect()
}
