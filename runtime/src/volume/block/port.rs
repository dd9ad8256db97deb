//! Reserves the iSCSI port of a block volume, so that no other program can take it.
//!
//! Any local user may listen on a port above 1023. If a user took the port, the next failover would
//! fail, or a running initiator would connect to that user's program. Both nodes therefore open the
//! port when the module starts, and hold it through every change of role until the volume ends.
//! On the primary, a second process (the [`PortKeeper`]) holds the port too. This keeps the port
//! reserved while the daemon restarts.

use std::{
    fmt::Debug,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    sync::Arc,
    time::Duration,
};

use anyhow::{Result, anyhow};
use havre_core::time::Instant;

use super::BlockSettings;
use crate::volume::link::port_in_words;

/// While no disk is served, incoming connections are closed at this interval.
const REFUSE_PERIOD: Duration = Duration::from_millis(100);
/// The maximum number of connections that are closed at a time.
const REFUSED_MAX: usize = 256;

/// Another process that holds a listening socket open while no daemon is running.
pub trait PortKeeper: Debug + Send + Sync {
    /// Stores `listener`, which replaces any earlier socket.
    fn keep(&self, listener: &TcpListener);

    /// Returns a duplicate of the stored socket.
    fn fetch(&self) -> Option<TcpListener>;

    fn release(&self);
}

#[derive(Debug)]
pub(super) struct IscsiPort {
    address: SocketAddr,
    listener: Option<TcpListener>,
    keeper: Option<Arc<dyn PortKeeper>>,
    refuse_at: Instant,
}

impl IscsiPort {
    pub(super) fn new(settings: &BlockSettings) -> Self {
        let address = (Ipv4Addr::LOCALHOST, settings.iscsi_port).into();
        let keeper = settings.port_keeper.clone();
        Self { address, listener: None, keeper, refuse_at: Instant::ZERO }
    }

    /// Opens the port if it is not open yet. An error names the port and says what to do.
    pub(super) fn open(&mut self) -> Result<&TcpListener> {
        self.adopt();
        let listener = match self.listener.take() {
            Some(listener) => listener,
            None => TcpListener::bind(self.address)
                .map_err(|error| anyhow!(port_in_words(&error, self.address, "iscsiport")))?,
        };
        listener.set_nonblocking(true)?;
        Ok(self.listener.insert(listener))
    }

    /// Returns the listening socket, so that this node can serve the disks. The keeper holds the
    /// socket until [`withdraw`](Self::withdraw) is called, even if this daemon exits.
    pub(super) fn serve(&mut self) -> Result<TcpListener> {
        let listener: TcpListener = crate::network::sockets::duplicate(self.open()?.into())?;
        self.keeper.iter().for_each(|keeper| keeper.keep(&listener));
        Ok(listener)
    }

    /// Makes the keeper release the socket, because no disk is served any more. This daemon keeps
    /// the port open.
    pub(super) fn withdraw(&mut self) {
        self.adopt();
        self.keeper.iter().for_each(|keeper| keeper.release());
    }

    /// Closes waiting connections, so that initiators do not wait for a node that serves no disk.
    pub(super) fn refuse_connections(&mut self, now: Instant) {
        if let Some(listener) = self.listener.as_ref().filter(|_| now >= self.refuse_at) {
            self.refuse_at = now + REFUSE_PERIOD;
            listener.incoming().take(REFUSED_MAX).map_while(Result::ok).for_each(drop);
        }
    }

    /// Takes over the socket of an earlier daemon, unless the configured port has changed in the
    /// meantime.
    fn adopt(&mut self) {
        if self.listener.is_none() {
            let kept = self.keeper.as_ref().and_then(|keeper| keeper.fetch());
            self.listener = kept.filter(|kept| {
                kept.local_addr().is_ok_and(|address| address == self.address)
                    && kept.set_nonblocking(true).is_ok()
            });
        }
    }
}
