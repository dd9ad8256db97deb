//! The iSCSI port of a block volume, which no other program may get.
//!
//! Any local user may listen on a port above 1023. That would make the next failover fail, or lead
//! a running initiator to that user's program. So both nodes open the port when the module starts
//! and keep it through every change of role, until the volume ends. While the disks are served, a
//! [`PortKeeper`] holds it too, so that it stays taken while the daemon restarts.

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

/// How often connections are closed while no disk is served.
const REFUSE_PERIOD: Duration = Duration::from_millis(100);
/// Connections that are closed in one go.
const REFUSED_MAX: usize = 256;

/// Another process that keeps one listening socket open while there is no daemon.
pub trait PortKeeper: Debug + Send + Sync {
    /// Keeps `listener` in place of any earlier one.
    fn keep(&self, listener: &TcpListener);

    /// The socket that is kept. It stays kept.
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

    /// Opens the port, unless it is open. The error names the port and says what to do.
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

    /// The socket for a source, which outlives this daemon until [`withdraw`](Self::withdraw).
    pub(super) fn serve(&mut self) -> Result<TcpListener> {
        let listener = self.open()?.try_clone()?;
        self.keeper.iter().for_each(|keeper| keeper.keep(&listener));
        Ok(listener)
    }

    /// Notes that no disk is served any more. The port stays open, but only in this daemon.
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

    /// Takes over the socket of an earlier daemon, unless another port was configured since.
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
