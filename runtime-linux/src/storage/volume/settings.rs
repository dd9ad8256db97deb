//! The settings of a data path, and a digest of what it replicates.

use std::{io, net::SocketAddr, os::unix::ffi::OsStrExt as _, path::PathBuf};

use havre_core::{config::module::RfsConfig, ids::ModuleId};
use havre_replication::files::dirty_set::{DirtySet, ReplicationScope};
use havre_runtime::volume::{link::PeerLink, stream::ConnectionSecurity};

use super::trust::SyncTrust;

/// Settings of one module's data path on one node.
#[derive(Debug, Clone)]
pub struct VolumeSettings {
    pub module: ModuleId,
    /// Digest of the module's configuration; data paths with different ones do not cooperate.
    pub signature: u64,
    /// Element `<rfs>` of the configuration.
    pub rfs: RfsConfig,
    /// Directory for the intent log: durable, not replicated.
    pub state_dir: PathBuf,
    /// Where a source listens: this node's address on the network of replication, and
    /// `ModuleConfig::data_port`.
    pub listen: SocketAddr,
    /// Where a target connects: the peer's.
    pub peer: SocketAddr,
    /// How the peer is recognised.
    pub security: ConnectionSecurity,
    /// Socket of the process that keeps mounts while this daemon restarts; see [`crate::storage::descriptor_store`].
    pub descriptor_store: Option<PathBuf>,
    /// Whether syncs of the replicated directories can be believed.
    pub trust: SyncTrust,
    /// For names of streams; drawn at random for each run of the daemon.
    pub seed: u64,
}

impl VolumeSettings {
    pub(super) fn link(&self) -> PeerLink {
        PeerLink { listen: self.listen, peer: self.peer, security: self.security.clone() }
    }

    /// Opens the marks of the module's copy on this node.
    pub(super) fn open_dirty_set(&self) -> io::Result<DirtySet> {
        crate::storage::volume::intent_log::open_dirty_set(
            &self.state_dir,
            &format!("{}.intent", self.module),
        )
    }

    /// Digest of what is replicated: the directories in their order, and what is left out of each.
    pub(super) fn scope(&self) -> ReplicationScope {
        let mut hasher = blake3::Hasher::new();
        let mut add = |bytes: &[u8]| {
            hasher.update(&(bytes.len() as u64).to_le_bytes());
            hasher.update(bytes);
        };
        for config in &self.rfs.directories {
            add(config.dir.as_os_str().as_bytes());
            add(&config.excluded_paths.len().to_le_bytes());
            config.excluded_paths.iter().for_each(|path| add(path.as_os_str().as_bytes()));
            add(&config.excluded_names.len().to_le_bytes());
            config.excluded_names.iter().for_each(|name| add(name.as_bytes()));
        }
        *hasher.finalize().as_bytes().first_chunk().expect("a hash has 32 bytes")
    }
}
