//! Opens the data path of a module for the daemon.

use std::{path::PathBuf, sync::Arc};

use anyhow::{Context as _, Result};
use havre_core::{
    config::module::RfsConfig,
    effect::{Outcome, VolumeRequest},
};
use havre_runtime::{
    node::{agent::Inbox, daemon::DaemonContext, server::on_a_thread},
    packages::InstalledModule,
    system::store::create_private_dir,
    volume::{
        block::{BlockSettings, BlockVolume},
        link::{PeerLink, PeerLinks},
        path::{DataPath, EventRelay},
    },
};

use super::{DetectionTiming, SyncTrust, VolumeHandle, VolumeSettings};
use crate::storage::{descriptor_store, image};

#[derive(Debug)]
pub enum OpenVolume {
    Directories(VolumeHandle, EventRelay),
    Disks(BlockVolume, EventRelay),
}

impl DataPath for OpenVolume {
    async fn command(&self, request: VolumeRequest) -> Outcome {
        match self {
            Self::Directories(handle, _) => handle.request(request).await,
            Self::Disks(volume, _) => volume.command(request).await,
        }
    }

    fn mounts_outlived(&self) -> bool {
        match self {
            Self::Directories(handle, _) => handle.mounts_outlived(),
            Self::Disks(volume, _) => volume.mounts_outlived(),
        }
    }

    async fn end(self) {
        // Dropping the volume joins its thread, which may be blocked on a disk.
        on_a_thread(move || drop(self)).await;
    }
}

/// The settings that all data paths of this node share.
pub(crate) struct VolumeOpener {
    state_dir: PathBuf,
    links: PeerLinks,
    seed: u64,
    inbox: Inbox,
    program: PathBuf,
}

impl VolumeOpener {
    pub(crate) fn new(context: &DaemonContext, program: PathBuf) -> Self {
        Self {
            state_dir: context.state_dir.clone(),
            links: PeerLinks::new(context),
            seed: context.incarnation.0,
            inbox: context.inbox.clone(),
            program,
        }
    }

    /// Opens the module's data path. Returns `None` if the module replicates nothing.
    pub(crate) fn open(&self, module: &InstalledModule) -> Result<Option<OpenVolume>> {
        let Some(rfs) = &module.config.rfs else { return Ok(None) };
        let link = self.links.of(module)?;
        let Some(settings) = BlockSettings::of(&self.state_dir, module, link, image::SYSTEM) else {
            return self.directories(module, rfs).map(Some);
        };
        let port = descriptor_store::HeldPort::new(&self.descriptor_store(), &module.name);
        let settings = BlockSettings { port_keeper: Some(Arc::new(port)), ..settings };
        let (volume, events) = BlockVolume::start(settings)?;
        Ok(Some(OpenVolume::Disks(
            volume,
            EventRelay::start(module.id, events, self.inbox.clone()),
        )))
    }

    /// Starts the descriptor store if it is not running, and returns the path of its socket.
    fn descriptor_store(&self) -> PathBuf {
        let socket = descriptor_store::socket_in(&self.state_dir);
        if let Err(error) = descriptor_store::ensure(&self.program, &socket) {
            tracing::warn!(
                %error,
                "cannot start the descriptor store: applications will notice if this daemon dies"
            );
        }
        socket
    }

    fn directories(&self, module: &InstalledModule, rfs: &RfsConfig) -> Result<OpenVolume> {
        let socket = self.descriptor_store();
        let PeerLink { listen, peer, security } = self.links.of(module)?;
        let settings = VolumeSettings {
            detection: DetectionTiming::default(),
            module: module.id,
            signature: module.signature,
            rfs: rfs.clone(),
            state_dir: self.state_dir.join("volume").join(&module.name),
            listen,
            peer,
            security,
            descriptor_store: Some(socket),
            descriptor_store_program: Some(self.program.clone()),
            trust: SyncTrust::of(&self.state_dir, &module.name),
            seed: self.seed,
        };
        create_private_dir(&settings.state_dir)
            .with_context(|| settings.state_dir.display().to_string())?;
        let (handle, events) = super::start(settings)?;
        Ok(OpenVolume::Directories(
            handle,
            EventRelay::start(module.id, events, self.inbox.clone()),
        ))
    }
}
