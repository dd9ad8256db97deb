//! Sends and receives datagrams over UDP. Each network has one or two sockets (one for each IP
//! family), which are bound to the node's addresses on that network. A further socket is used for
//! the witness.
//!
//! A network's local address may not exist yet, for example because the interface is down at boot
//! or the name does not resolve yet. Such a network is retried every second, and the node uses its
//! other networks meanwhile. While a member sends no heartbeats, its name in `cluster.xml` is
//! resolved again periodically ([`lans`]).

mod choice;
mod lans;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fmt, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    task::{Context, Poll},
    time::Duration,
};

use havre_core::{
    config::cluster::{ClusterConfig, WitnessAddress},
    ids::{LinkId, NodeId},
};
use socket2::{Domain, Socket as Socket2, Type};
use thiserror::Error;
use tokio::{
    io::ReadBuf,
    net::UdpSocket,
    time::{Instant, sleep_until},
};
use tracing::{debug, info, warn};

use self::lans::{AddressPlan, LocalNetworks};
use crate::{
    network::transport::names::{HostNames, addresses_of},
    node::net::{DATAGRAM_BYTES_MAX, Datagram, Net, OwnAddresses, Peers, STRAY_LINK},
};

use super::isolation::is_isolated;

/// The interval between attempts to open a network's socket.
const RETRY_PERIOD: Duration = Duration::from_secs(1);
/// The interval between checks of whether the host names resolve to new addresses.
const POLL_PERIOD: Duration = Duration::from_secs(3);
/// The longest wait for name resolution at startup.
const NAMES_LIMIT: Duration = Duration::from_secs(1);
/// The longest wait for name resolution at startup if an earlier daemon saved addresses for all
/// names. It is short, so that an unresponsive name server does not delay the first heartbeats
/// after a restart.
const REMEMBERED_LIMIT: Duration = Duration::from_millis(50);
/// How long a problem must last before it is reported. Many problems at boot resolve themselves.
const WAIT_LIMIT: Duration = Duration::from_secs(10);
/// One attempt to receive skips at most this many socket errors, so that a failing socket cannot
/// stall the event loop. The limit is high, because Windows queues one error for each datagram that
/// has met a closed port (Winsock IOCTLs, `SIO_UDP_CONNRESET`), and heartbeats wait behind them.
const SOCKET_ERRORS_MAX: usize = 1024;

/// The reason why a node cannot use one of its networks.
#[derive(Debug, Error)]
pub enum UdpError {
    #[error(
        "cannot find the address of \"{name}\" ({source}): use an IP address in cluster.xml, or \
         repair name resolution"
    )]
    Resolve {
        name: String,
        /// The error of the system's resolver.
        source: io::Error,
    },
    #[error(
        "UDP port {} is in use on {}: stop the other program, or choose another port in \
         cluster.xml on all nodes", .0.port(), .0.ip()
    )]
    InUse(SocketAddr),
    #[error("cannot open {address}: {source}")]
    Socket {
        /// The local address.
        address: SocketAddr,
        source: io::Error,
    },
}

/// The socket for one local address of one network.
struct NetworkSocket {
    id: LinkId,
    /// The address to bind to, or `None` if there currently is no such address.
    local: Cell<Option<SocketAddr>>,
    socket: RefCell<Option<Socket>>,
    /// The receive buffer. It is reused because allocating one would cost more than reading the
    /// datagram.
    room: RefCell<Vec<u8>>,
}

/// Two handles to the same socket.
struct Socket {
    /// The address to which the socket was asked to bind.
    local: SocketAddr,
    /// The tokio handle, which wakes the node when a datagram arrives.
    waking: UdpSocket,
    /// The handle that sends and receives with plain system calls. Tokio's handle reports no
    /// datagram until tokio has polled the socket. A node that was starved of CPU time could thus
    /// miss heartbeats that are already waiting.
    direct: std::net::UdpSocket,
}

/// A function that is called once for each problem that an administrator must fix.
type ProblemCallback = Box<dyn Fn(&str)>;

/// The UDP sockets of all networks of a node.
pub struct UdpNet {
    links: Vec<NetworkSocket>,
    lans: Option<LocalNetworks>,
    look_at: Cell<Instant>,
    /// The index of the socket to poll first. It rotates, so that a busy network cannot starve the
    /// other networks.
    first: Cell<usize>,
    /// The current problems, each with its start time and whether it has been reported.
    problems: RefCell<BTreeMap<String, (Instant, bool)>>,
    tell: Option<ProblemCallback>,
    own: RefCell<OwnAddresses>,
}

impl fmt::Debug for UdpNet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UdpNet").field("lans", &self.lans).finish_non_exhaustive()
    }
}

impl UdpNet {
    /// Opens the networks to which `node` belongs. Must be called inside a tokio runtime.
    ///
    /// If a network cannot be opened, it is reported and retried, because a port in use or a
    /// missing address must not prevent the node from starting.
    pub fn open(config: &ClusterConfig, node: NodeId, names: &HostNames) -> Self {
        let lans = LocalNetworks::new(config, node, names.clone());
        let is_remembered = |name: &&str| !names.known(name).addresses.is_empty();
        let all_remembered = lans.names().iter().all(is_remembered);
        names.wait(&lans.names(), if all_remembered { REMEMBERED_LIMIT } else { NAMES_LIMIT });
        let links = lans.sockets().map(|id| NetworkSocket::new(id, None)).collect();
        let net = Self::with(links, Some(lans));
        net.refresh();
        for problem in net.problems.borrow().keys() {
            warn!("{problem}");
        }
        net
    }

    fn with(links: Vec<NetworkSocket>, lans: Option<LocalNetworks>) -> Self {
        let (look_at, first) = (Cell::new(Instant::now() + RETRY_PERIOD), Cell::new(0));
        let (problems, own) = (RefCell::default(), RefCell::default());
        Self { links, lans, look_at, first, problems, tell: None, own }
    }

    /// Sets the function that is called for each problem that persists.
    #[must_use]
    pub fn telling(mut self, tell: impl Fn(&str) + 'static) -> Self {
        self.tell = Some(Box::new(tell));
        self
    }

    /// Returns the shared table of the other members' addresses, which is kept up to date.
    pub fn peers(&self) -> Peers {
        self.lans.as_ref().map(|lans| lans.peers().clone()).unwrap_or_default()
    }

    /// Like [`listen`](Self::listen), on all addresses of this machine.
    ///
    /// # Errors
    /// The operating system refuses to open the socket.
    pub fn listen_everywhere(port: u16) -> Result<Self, UdpError> {
        Self::listen(SocketAddr::new(everywhere(), port))
    }

    /// Opens a single socket that receives from any sender. The witness uses this. If no network
    /// interface has the address yet, or if the port is in use, binding is retried later.
    ///
    /// # Errors
    /// The operating system refuses to open the socket.
    pub fn listen(local: SocketAddr) -> Result<Self, UdpError> {
        let net = Self::with(vec![NetworkSocket::new(LinkId::WITNESS, Some(local))], None);
        match net.refresh() {
            Some(error @ UdpError::InUse(_)) => warn!("{error}"),
            Some(error) => return Err(error),
            None if net.all_open() => {}
            None => warn!(address = %local, "no network interface has this address yet"),
        }
        Ok(net)
    }

    /// Returns the address of the first network's socket.
    pub fn local_address(&self) -> Option<SocketAddr> {
        self.links.first()?.socket.borrow().as_ref()?.direct.local_addr().ok()
    }

    /// Checks the names and retries the closed sockets, if the next check is due.
    fn refresh_if_due(&self) {
        let now = Instant::now();
        if now < self.look_at.get() {
            return;
        }
        self.refresh();
        let period = if self.all_open() { POLL_PERIOD } else { RETRY_PERIOD };
        self.look_at.set(now + period);
    }

    /// Checks the names and tries once to open each closed socket. Returns the error of a socket
    /// that cannot be opened. A missing local address does not count as an error.
    fn refresh(&self) -> Option<UdpError> {
        let mut problems = Vec::new();
        if let Some(lans) = &self.lans {
            let present = |index: usize| self.links[index].open_at().map(|at| at.ip());
            let AddressPlan { locals, problems: found, own } = lans.refresh(&present, &machine_has);
            self.own.replace(own);
            problems = found;
            for (link, local) in self.links.iter().zip(locals) {
                link.local.set(local);
            }
        }
        // Close the outdated sockets first, because another network may now need one of their
        // addresses.
        self.links.iter().for_each(NetworkSocket::close_if_elsewhere);
        let mut failed = None;
        for link in &self.links {
            match link.reopen() {
                // The missing address is the problem, and is reported for its own network.
                _ if link.id == STRAY_LINK => {}
                Ok(None) => {}
                Ok(Some(missing)) => problems.extend(self.missing(link.id, missing)),
                Err(error) => {
                    problems.push(error.to_string());
                    failed = Some(error);
                }
            }
        }
        self.note(Instant::now(), problems);
        failed
    }

    fn missing(&self, link: LinkId, local: SocketAddr) -> Option<String> {
        let network = self.lans.as_ref()?.name_of(link);
        Some(format!(
            "network {network}: no network interface of this node has the address {}: add that \
             address to an interface (`ip address` shows the current addresses), run `havre \
             cluster set-address` on another node, or correct cluster.xml",
            local.ip()
        ))
    }

    /// Replaces the list of current problems. Each problem that persists is reported once.
    fn note(&self, now: Instant, present: Vec<String>) {
        let mut known = self.problems.borrow_mut();
        known.retain(|text, _| present.contains(text));
        for text in present {
            let (since, is_reported) = known.entry(text.clone()).or_insert((now, false));
            if !*is_reported && now >= *since + WAIT_LIMIT {
                *is_reported = true;
                if let Some(tell) = &self.tell {
                    tell(&text);
                }
            }
        }
    }

    fn all_open(&self) -> bool {
        let lacks = |link: &NetworkSocket| link.local.get().is_some() && link.open_at().is_none();
        !self.links.iter().any(lacks) && self.problems.borrow().is_empty()
    }

    fn poll_receive(&self, context: &mut Context<'_>) -> Poll<Datagram> {
        let first = self.first.get();
        for offset in 0..self.links.len() {
            let index = (first + offset) % self.links.len();
            if let Poll::Ready(datagram) = self.links[index].poll_receive(context) {
                self.first.set((index + 1) % self.links.len());
                return Poll::Ready(datagram);
            }
        }
        Poll::Pending
    }
}

impl Net for UdpNet {
    fn switch_layout(&mut self, cluster: &ClusterConfig) {
        let Some(lans) = self.lans.as_ref().map(|lans| lans.switched(cluster)) else { return };
        self.links = lans.sockets().map(|id| NetworkSocket::new(id, None)).collect();
        self.lans = Some(lans);
        self.first.set(0);
        self.look_at.set(Instant::now() + RETRY_PERIOD);
        self.refresh();
    }

    fn expect_witness(&mut self, witness: Option<&WitnessAddress>) {
        self.lans.iter_mut().for_each(|lans| lans.expected_witness = witness.cloned());
        self.refresh();
    }

    fn next_witness(&self) -> Vec<SocketAddr> {
        self.lans.as_ref().map(LocalNetworks::next_witness).unwrap_or_default()
    }

    fn send(&self, link: LinkId, to: SocketAddr, bytes: &[u8]) {
        for link in self.links.iter().filter(|known| known.id == link && !is_isolated()) {
            // Each IP family has its own socket.
            if let Some(socket) = link.socket.borrow().as_ref()
                && link.local.get().is_some_and(|local| local.is_ipv4() == to.is_ipv4())
                && let Err(error) = socket.direct.send_to(bytes, to)
            {
                debug!(link = %link.id, %to, %error, "datagram not sent");
            }
        }
    }

    async fn receive(&self) -> Datagram {
        loop {
            self.refresh_if_due();
            let arrived = std::future::poll_fn(|context| self.poll_receive(context));
            tokio::select! {
                biased;
                datagram = arrived => if !is_isolated() { return datagram },
                () = sleep_until(self.look_at.get()), if !self.all_open() => {}
            }
        }
    }

    fn try_receive(&self) -> Option<Datagram> {
        self.links.iter().find_map(NetworkSocket::try_receive).filter(|_| !is_isolated())
    }

    fn problems(&self) -> Vec<String> {
        self.problems.borrow().keys().cloned().collect()
    }

    fn own_addresses(&self) -> OwnAddresses {
        self.own.borrow().clone()
    }
}

impl NetworkSocket {
    fn new(id: LinkId, local: Option<SocketAddr>) -> Self {
        Self { id, local: Cell::new(local), socket: RefCell::default(), room: RefCell::default() }
    }

    /// Returns the address to which the socket is bound, or `None` if it is closed.
    fn open_at(&self) -> Option<SocketAddr> {
        self.socket.borrow().as_ref().map(|socket| socket.local)
    }

    fn close_if_elsewhere(&self) {
        if self.open_at() != self.local.get() {
            self.socket.replace(None);
        }
    }

    /// Opens the socket if it is closed. Returns the local address if the socket stays closed
    /// because no network interface has that address.
    fn reopen(&self) -> Result<Option<SocketAddr>, UdpError> {
        let Some(local) = self.local.get().filter(|_| self.open_at().is_none()) else {
            return Ok(None);
        };
        let Some(socket) = bind(local)? else { return Ok(Some(local)) };
        info!(link = %self.id, address = %local, "network opened");
        self.socket.replace(Some(socket));
        self.room.borrow_mut().resize(DATAGRAM_BYTES_MAX, 0);
        Ok(None)
    }

    fn poll_receive(&self, context: &mut Context<'_>) -> Poll<Datagram> {
        let socket = self.socket.borrow();
        let Some(socket) = socket.as_ref() else { return Poll::Pending };
        let mut room = self.room.borrow_mut();
        for _ in 0..SOCKET_ERRORS_MAX {
            let mut buffer = ReadBuf::new(&mut room);
            match socket.waking.poll_recv_from(context, &mut buffer) {
                Poll::Ready(Ok(from)) => {
                    let bytes = buffer.filled().to_vec();
                    return Poll::Ready(Datagram { link: self.id, from, bytes });
                }
                // The error concerns an earlier datagram, so try to read again.
                Poll::Ready(Err(error)) => debug!(link = %self.id, %error, "receive failed"),
                Poll::Pending => return Poll::Pending,
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    fn try_receive(&self) -> Option<Datagram> {
        let socket = self.socket.borrow();
        let mut room = self.room.borrow_mut();
        // Windows reports that an earlier datagram has met a closed port as an error of the next
        // read. Datagrams may still be waiting behind that error.
        let socket = &socket.as_ref()?.direct;
        let reads = (0..SOCKET_ERRORS_MAX).map(|_| socket.recv_from(&mut room));
        let is_empty = |it: &io::Error| it.kind() == io::ErrorKind::WouldBlock;
        let (length, from) =
            reads.take_while(|read| !read.as_ref().is_err_and(is_empty)).find_map(Result::ok)?;
        Some(Datagram { link: self.id, from, bytes: room[..length].to_vec() })
    }
}

/// Opens a socket. Returns `None` if no network interface currently has the address.
fn bind(local: SocketAddr) -> Result<Option<Socket>, UdpError> {
    let opened = plain(local).and_then(|direct| {
        direct.set_nonblocking(true)?;
        let waking = UdpSocket::from_std(crate::network::sockets::duplicate((&direct).into())?)?;
        Ok(Socket { local, waking, direct })
    });
    match opened {
        Ok(socket) => Ok(Some(socket)),
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(UdpError::InUse(local)),
        Err(source) => Err(UdpError::Socket { address: local, source }),
    }
}

/// Binds a socket. A socket on the unspecified IPv6 address also receives IPv4 datagrams.
fn plain(local: SocketAddr) -> io::Result<std::net::UdpSocket> {
    let socket = Socket2::new(Domain::for_address(local), Type::DGRAM, None)?;
    if local.is_ipv6() && local.ip().is_unspecified() {
        socket.set_only_v6(false)?;
    }
    socket.bind(&local.into())?;
    Ok(socket.into())
}

/// Returns whether a network interface of this machine has the address.
fn machine_has(addr: IpAddr) -> bool {
    std::net::UdpSocket::bind((addr, 0)).is_ok()
}

/// Returns the source address that this machine would use to reach `member`. No packet is sent.
fn towards(member: IpAddr) -> Option<IpAddr> {
    let any = match member {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    let socket = std::net::UdpSocket::bind((any, 0)).ok()?;
    // The port does not matter.
    socket.connect((member, 9)).ok()?;
    socket.local_addr().ok().map(|local| local.ip()).filter(|own| !own.is_loopback())
}

/// Returns the wildcard address, which covers both IP families if the kernel supports both.
pub fn everywhere() -> IpAddr {
    let any = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
    if machine_has(any) { any } else { Ipv4Addr::UNSPECIFIED.into() }
}

/// Parses an IP address, with or without brackets. Returns `None` for a host name.
pub fn literal(text: &str) -> Option<IpAddr> {
    text.trim_start_matches('[').trim_end_matches(']').parse().ok()
}

/// Resolves a member's name or address, for display to an administrator. Blocks until the name
/// servers reply.
///
/// # Errors
/// The name does not resolve.
pub fn resolve(name: &str, port: u16) -> Result<Vec<SocketAddr>, UdpError> {
    let found = match literal(name) {
        Some(address) => vec![address],
        None => addresses_of(name)
            .map_err(|source| UdpError::Resolve { name: name.to_owned(), source })?,
    };
    Ok(found.into_iter().map(|address| SocketAddr::new(address, port)).collect())
}

#[cfg(test)]
mod tests;
