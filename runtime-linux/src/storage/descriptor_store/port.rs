//! Has the holder keep the iSCSI port of a block volume while the daemon restarts.
//!
//! An update does not replace the holder, so this uses only messages that every release knows. The
//! holder never looks at what it keeps, and takes the socket as the descriptors of a mount, under a
//! name at which nothing is mounted.

use std::{
    io,
    net::TcpListener,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

use havre_runtime::volume::block::PortKeeper;
use tracing::warn;

use super::DescriptorStoreClient;
use crate::fuse::SessionDescriptors;

/// The place of one module's port in a holder.
#[derive(Debug)]
pub struct HeldPort {
    descriptor_store: PathBuf,
    name: PathBuf,
}

impl HeldPort {
    /// `holder` is the holder's socket.
    pub fn new(descriptor_store: &Path, module: &str) -> Self {
        // No directory can have this name, because the socket is not one.
        Self {
            descriptor_store: descriptor_store.to_owned(),
            name: descriptor_store.join("iscsi-port").join(module),
        }
    }

    fn hold(&self, listener: &TcpListener) -> io::Result<()> {
        let copy = || listener.try_clone().map(OwnedFd::from);
        let parts = SessionDescriptors { device: copy()?, directory: copy()?, table: copy()? };
        DescriptorStoreClient::connect(&self.descriptor_store)?.hold(&self.name, &parts).map(drop)
    }
}

impl PortKeeper for HeldPort {
    fn keep(&self, listener: &TcpListener) {
        if let Err(error) = self.hold(listener) {
            warn!(%error, "no holder: the iSCSI port will be free while the daemon restarts");
        }
    }

    fn fetch(&self) -> Option<TcpListener> {
        let held = DescriptorStoreClient::connect(&self.descriptor_store)
            .ok()?
            .fetch(&self.name)
            .ok()??;
        Some(held.parts.device.into())
    }

    fn release(&self) {
        if let Ok(descriptor_store) = DescriptorStoreClient::connect(&self.descriptor_store)
            && let Err(error) = descriptor_store.release(&self.name)
        {
            warn!(%error, "the holder does not release an iSCSI port");
        }
    }
}
