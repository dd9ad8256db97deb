//! The addresses at which the two data paths of a module connect to each other, and how they
//! authenticate each other.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    rc::Rc,
    sync::{Arc, OnceLock},
};

use anyhow::{Context as _, Result};
use havre_core::ids::{LinkId, ModuleId, NodeId};
use tokio::sync::watch;

use super::{bandwidth, stream::ConnectionSecurity};
use crate::{
    network::{
        cluster::ClusterMembership,
        transport::{tls::StreamSecurity, udp},
    },
    node::{
        daemon::DaemonContext,
        net::{PeerAddresses, Peers},
    },
    packages::InstalledModule,
};

#[derive(Debug, Clone)]
pub struct PeerLink {
    /// The address on which this node listens when it is the source.
    pub listen: SocketAddr,
    /// The address to which this node connects when it is the target.
    pub peer: SocketAddr,
    pub security: ConnectionSecurity,
}

impl PeerLink {
    /// Creates a link without TLS. Use it only for data paths within one process.
    pub const fn plain(listen: SocketAddr, peer: SocketAddr) -> Self {
        Self { listen, peer, security: ConnectionSecurity::Plain }
    }

    /// Returns the link and the module's signature after the latest membership change, or `None` if
    /// there has been none since this link was made.
    pub fn renewed(&self) -> Option<(Self, u64)> {
        let ConnectionSecurity::Tls { renewal, .. } = &self.security else { return None };
        let (link, signature) = renewal.0.get()?;
        link.renewed().or_else(|| Some((link.clone(), *signature)))
    }
}

/// Leads from a link to its successor, so that an open data path can follow a membership change.
#[derive(Debug, Clone, Default)]
pub struct LinkRenewal(Arc<OnceLock<(PeerLink, u64)>>);

/// Builds the [`PeerLink`] of each module on this node. Clones share their state.
#[derive(Debug, Clone)]
pub struct PeerLinks(Rc<RefCell<LayoutLinks>>);

#[derive(Debug)]
struct LayoutLinks {
    membership: ClusterMembership,
    peers: Peers,
    security: watch::Sender<StreamSecurity>,
    renewals: BTreeMap<ModuleId, LinkRenewal>,
}

impl PeerLinks {
    pub(crate) fn start(
        membership: ClusterMembership,
        peers: Peers,
        security: StreamSecurity,
    ) -> Self {
        let (security, renewals) = (watch::Sender::new(security), BTreeMap::new());
        Self(Rc::new(RefCell::new(LayoutLinks { membership, peers, security, renewals })))
    }

    pub(crate) fn peers(&self) -> Peers {
        self.0.borrow().peers.clone()
    }

    pub(crate) fn certificates(&self) -> watch::Receiver<StreamSecurity> {
        self.0.borrow().security.subscribe()
    }

    /// Makes every link use these certificates for its next connection.
    pub(crate) fn switch_certificates(&self, security: StreamSecurity) {
        self.0.borrow().security.send_replace(security);
    }

    pub fn new(context: &DaemonContext) -> Self {
        context.links.clone()
    }

    pub fn of(&self, module: &InstalledModule) -> Result<PeerLink> {
        let mut links = self.0.borrow_mut();
        let renewal = links.renewals.entry(module.id).or_default().clone();
        links.of(module, renewal)
    }

    /// Continues with a new layout, and gives the open data paths of `modules` their new links.
    pub(crate) fn switch_layout<'a>(
        &self,
        membership: ClusterMembership,
        security: StreamSecurity,
        modules: impl Iterator<Item = &'a InstalledModule>,
    ) {
        self.switch_certificates(security);
        let mut links = self.0.borrow_mut();
        links.membership = membership;
        for module in modules {
            // A module that has no link under the new layout is about to leave this node.
            let next = LinkRenewal::default();
            if let Ok(link) = links.of(module, next.clone())
                && let Some(renewal) = links.renewals.insert(module.id, next)
            {
                let _ = renewal.0.set((link, module.signature));
            }
        }
    }
}

impl LayoutLinks {
    fn of(&self, module: &InstalledModule, renewal: LinkRenewal) -> Result<PeerLink> {
        let cluster = self.membership.config();
        let heartbeats = &module.config.heart.heartbeats;
        let flow = heartbeats.iter().find(|h| h.ident == "flow").or_else(|| heartbeats.first());
        let link = flow.and_then(|heartbeat| cluster.lan_named(&heartbeat.name));
        let lan = link
            .and_then(|link| cluster.lans.get(usize::from(link.0)))
            .context("no network for replication: mark a heartbeat with ident=\"flow\"")?;
        let port = module.config.data_port(module.id);
        let own = self.membership.node();
        let mine = lan.nodes.iter().find(|n| n.node == own);
        let mine = mine.with_context(|| format!("this node is not on the network {}", lan.name))?;
        let peer =
            lan.nodes.iter().find(|n| n.node != own && module.config.members.contains(&n.node));
        let peer = peer.with_context(|| format!("no other node is on the network {}", lan.name))?;
        let mine = udp::literal(mine.local_addr.as_deref().unwrap_or(&mine.addr));
        let (expected, whereabouts) = match (udp::literal(&peer.addr), link) {
            (None, Some(link)) => self.whereabouts(peer.node, link, port),
            (peer, _) => (peer.unwrap_or([0; 4].into()), PeerAddresses::default()),
        };
        let name = self.security.borrow().name_of(peer.node);
        let security = ConnectionSecurity::Tls {
            certificates: self.security.subscribe(),
            peer: name.context("cannot find the name of the other node")?,
            whereabouts: whereabouts.of_member(self.peers.clone(), peer.node),
            renewal,
            meter: module.config.rfs.as_ref().map(|_| bandwidth::meter_of(module.id)),
        };
        // If this node is configured by host name, it listens on every address, because the name
        // may resolve to another address later. That is safe because every client must present a
        // certificate.
        let listen = SocketAddr::new(mine.unwrap_or_else(udp::everywhere), port);
        Ok(PeerLink { listen, peer: SocketAddr::new(expected, port), security })
    }

    /// Locates a peer that `cluster.xml` specifies by host name. Returns the peer's current IP
    /// address. That address may change, so the function also returns a [`PeerAddresses`], which
    /// looks it up again for each connection. `port` is the port of the data path.
    fn whereabouts(&self, peer: NodeId, link: LinkId, port: u16) -> (IpAddr, PeerAddresses) {
        let peers = self.peers.clone();
        let now = peers.on(peer, link).first().map_or([0; 4].into(), SocketAddr::ip);
        let whereabouts = PeerAddresses::new(move || {
            let daemons = peers.dialable(peer, link).into_iter();
            daemons.map(|daemon| SocketAddr::new(daemon.ip(), port)).collect()
        });
        (now, whereabouts)
    }
}

/// Explains why a port cannot be opened, and what to do. `attribute` is the attribute of `<rfs>`
/// that sets the port.
pub(crate) fn port_in_words(error: &io::Error, address: SocketAddr, attribute: &str) -> String {
    let (ip, port) = (address.ip(), address.port());
    let look = if cfg!(windows) {
        "netstat -abn".to_owned()
    } else {
        format!("ss -ltnp 'sport = {port}'")
    };
    let another = format!("choose another port with <rfs {attribute}=\"...\">");
    match error.kind() {
        io::ErrorKind::AddrInUse => format!(
            "TCP port {port} is in use on {ip}: stop the other program (`{look}` shows it), or \
             {another}"
        ),
        // Hyper-V and WinNAT reserve whole port ranges.
        io::ErrorKind::PermissionDenied => {
            format!("TCP port {port} is reserved on {ip}: {another}")
        }
        _ => format!("data port {address}: {error}"),
    }
}
