//! The settings of a data path, and a digest of what it replicates.

use std::{io, net::SocketAddr, os::unix::ffi::OsStrExt as _, path::PathBuf, time::Duration};

use havre_core::{config::module::RfsConfig, ids::ModuleId};
use havre_replication::files::dirty_set::{DirtySet, ReplicationScope};
use havre_runtime::volume::{link::PeerLink, stream::ConnectionSecurity};

use super::trust::SyncTrust;

/// Settings of one module's data path on one node.
#[derive(Debug, Clone)]
pub struct VolumeSettings {
    pub module: ModuleId,
    /// The digest of the module's configuration. Data paths with different digests do not
    /// cooperate.
    pub signature: u64,
    /// Element `<rfs>` of the configuration.
    pub rfs: RfsConfig,
    /// The directory for the write-intent log. It is durable and not replicated.
    pub state_dir: PathBuf,
    /// The address on which a source listens. It combines this node's address on the replication
    /// network with the port `ModuleConfig::data_port`.
    pub listen: SocketAddr,
    /// Where a target connects: the address on which the peer listens.
    pub peer: SocketAddr,
    /// How the peer is authenticated.
    pub security: ConnectionSecurity,
    /// The socket of the descriptor store, which keeps mounts alive while this daemon restarts. See
    /// [`crate::storage::descriptor_store`].
    pub descriptor_store: Option<PathBuf>,
    /// The program that starts a new descriptor store if the store has exited.
    pub descriptor_store_program: Option<PathBuf>,
    /// Whether a successful sync of the replicated directories proves that the data is on disk.
    pub trust: SyncTrust,
    /// The seed for stream IDs. It is chosen at random each time the daemon starts.
    pub seed: u64,
    pub detection: DetectionTiming,
}

/// The times with which out-of-band writes are detected.
#[derive(Debug, Clone, Copy)]
pub struct DetectionTiming {
    /// How often the writes are collected.
    pub period: Duration,
    /// How often the other mount namespaces are scanned. While a way to bypass replication is
    /// known, the processes are scanned at this interval too. That way may be a process, a mount,
    /// or a hard link outside the replicated directories.
    pub scan_period: Duration,
    /// The copies are compared only after the writes have stopped for this long.
    pub quiet: Duration,
    /// The pause between two verifications, while writes can go undetected.
    pub verify_period: Duration,
    /// How long to wait for the first report, which a hung file system may block.
    pub first_report_max: Duration,
    /// Within this time, a write is either marked as dirty or stored as a suspect.
    pub delay_seconds_max: i64,
}

impl Default for DetectionTiming {
    fn default() -> Self {
        Self {
            period: Duration::from_secs(1),
            scan_period: Duration::from_secs(5),
            quiet: Duration::from_secs(5),
            verify_period: Duration::from_mins(1),
            first_report_max: Duration::from_mins(1),
            delay_seconds_max: 15,
        }
    }
}

impl VolumeSettings {
    pub(super) fn link(&self) -> PeerLink {
        PeerLink { listen: self.listen, peer: self.peer, security: self.security.clone() }
    }

    /// Opens the module's write-intent log on this node, and returns the dirty set that it records.
    pub(super) fn open_dirty_set(&self) -> io::Result<DirtySet> {
        crate::storage::volume::intent_log::open_dirty_set(
            &self.state_dir,
            &format!("{}.intent", self.module),
        )
    }

    /// Returns a digest of what is replicated: the directories in order, with the exclusions of
    /// each.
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
