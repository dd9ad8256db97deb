//! Keeps the listening iSCSI socket of a block volume in the descriptor store while the daemon
//! restarts.
//!
//! The socket is stored as a fake mount, under a path where nothing is mounted. A new kind of
//! message for sockets would fail after a software update, because the older release's store keeps
//! running and would not understand that message. The store accepts the fake, because it never
//! inspects its descriptors.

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

/// The descriptor store's entry for one module's iSCSI port.
#[derive(Debug)]
pub struct HeldPort {
    descriptor_store: PathBuf,
    name: PathBuf,
}

impl HeldPort {
    /// Creates the entry. `descriptor_store` is the path of the store's socket.
    pub fn new(descriptor_store: &Path, module: &str) -> Self {
        // No real directory can have this path, because one of its parent components is a socket.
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
            warn!(%error, "cannot reach the descriptor store: the iSCSI port will be unbound \
                while the daemon restarts");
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
            warn!(%error, "the descriptor store did not release an iSCSI port");
        }
    }
}
