//! Datagrams over the system's UDP sockets: one or two sockets per network, bound to the node's
//! addresses on it, and one for the witness.
//!
//! A network whose address does not exist yet (card down at boot, a name that nobody knows yet) is
//! tried again every second; the node works with the others meanwhile. Names in `cluster.xml` are
//! looked up again as long as their member is silent ([`lans`]).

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
    config::cluster::ClusterConfig,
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
    node::net::{DATAGRAM_BYTES_MAX, Datagram, Net, OwnAddresses, Peers},
};

/// Time between two attempts to open a network's socket.
const RETRY_PERIOD: Duration = Duration::from_secs(1);
/// Time between two checks of the addresses to which names resolve.
const LOOK_PERIOD: Duration = Duration::from_secs(5);
/// Longest time for which the start waits for names.
const NAMES_LIMIT: Duration = Duration::from_secs(1);
/// The same if an earlier daemon has left addresses for all names: a silent name server must not
/// delay the first heartbeats after a restart.
const REMEMBERED_LIMIT: Duration = Duration::from_millis(50);
/// How long a problem must last before it is reported: at boot, many end by themselves.
const WAIT_LIMIT: Duration = Duration::from_secs(10);
/// Errors of one socket skipped per call, so that a failing one cannot hold the loop.
const SOCKET_ERRORS_MAX: usize = 16;

/// Why a node cannot use its networks.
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

/// One local address of one network.
struct NetworkSocket {
    id: LinkId,
    /// Where it is to listen; `None`: there is no such address at present.
    local: Cell<Option<SocketAddr>>,
    socket: RefCell<Option<Socket>>,
    /// Buffer for the datagram that is being received: allocating one each time would cost more
    /// than reading the datagram.
    room: RefCell<Vec<u8>>,
}

/// One socket, held twice.
struct Socket {
    /// Where it was to listen.
    local: SocketAddr,
    /// Wakes the node when something arrives.
    waking: UdpSocket,
    /// Sends, and takes what has arrived, by plain system calls. Tokio's own methods do nothing
    /// until its event loop has seen that the socket is ready, and a node that was starved of
    /// processor time cannot wait for that.
    direct: std::net::UdpSocket,
}

/// Called once for each problem that an administrator must repair.
type ProblemCallback = Box<dyn Fn(&str)>;

/// The networks of a node.
pub struct UdpNet {
    links: Vec<NetworkSocket>,
    lans: Option<LocalNetworks>,
    look_at: Cell<Instant>,
    /// The network asked first next time, so that a busy one cannot starve the others.
    first: Cell<usize>,
    /// The present problems: since when, and whether each was reported.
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
    /// Opens the networks on which `node` is. Must be called inside a tokio runtime.
    ///
    /// A network that cannot be opened is reported and tried again: a port in use or a missing
    /// address must not keep the node from starting.
    pub fn open(config: &ClusterConfig, node: NodeId, names: &HostNames) -> Self {
        let lans = LocalNetworks::new(config, node, names.clone());
        let is_remembered = |name: &&str| !names.known(name).addresses.is_empty();
        let all_remembered = lans.names().iter().all(is_remembered);
        names.wait(&lans.names(), if all_remembered { REMEMBERED_LIMIT } else { NAMES_LIMIT });
        let links = lans.sockets().map(|id| NetworkSocket::new(id, None)).collect();
        let net = Self::with(links, Some(lans));
        net.look();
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

    /// Sets what is called with each problem that lasts longer than a moment.
    #[must_use]
    pub fn telling(mut self, tell: impl Fn(&str) + 'static) -> Self {
        self.tell = Some(Box::new(tell));
        self
    }

    /// The addresses of the other members; the table stays up to date.
    pub fn peers(&self) -> Peers {
        self.lans.as_ref().map(|lans| lans.peers().clone()).unwrap_or_default()
    }

    /// As [`listen`](Self::listen), on every address of this machine.
    ///
    /// # Errors
    /// The system refuses the socket.
    pub fn listen_everywhere(port: u16) -> Result<Self, UdpError> {
        Self::listen(SocketAddr::new(everywhere(), port))
    }

    /// Opens one socket on which any sender is heard, as the witness does. An address that no
    /// network card has yet is waited for, and so is a port that another program has.
    ///
    /// # Errors
    /// The system refuses the socket.
    pub fn listen(local: SocketAddr) -> Result<Self, UdpError> {
        let net = Self::with(vec![NetworkSocket::new(LinkId::WITNESS, Some(local))], None);
        match net.look() {
            Some(error @ UdpError::InUse(_)) => warn!("{error}"),
            Some(error) => return Err(error),
            None if net.all_open() => {}
            None => warn!(address = %local, "no network card has this address yet"),
        }
        Ok(net)
    }

    /// The address of the first network's socket.
    pub fn local_address(&self) -> Option<SocketAddr> {
        self.links.first()?.socket.borrow().as_ref()?.direct.local_addr().ok()
    }

    /// Checks names and tries to open closed sockets again, when the time for it has come.
    fn look_again(&self) {
        let now = Instant::now();
        if now < self.look_at.get() {
            return;
        }
        let named = self.lans.as_ref().is_some_and(LocalNetworks::has_names);
        if named || !self.all_open() {
            self.look();
        }
        let period = if self.all_open() { LOOK_PERIOD } else { RETRY_PERIOD };
        self.look_at.set(now + period);
    }

    /// Checks names and opens sockets once. Returns why a socket cannot be opened, unless its
    /// address is merely missing.
    fn look(&self) -> Option<UdpError> {
        let mut problems = Vec::new();
        if let Some(lans) = &self.lans {
            let present = |index: usize| self.links[index].open_at().map(|at| at.ip());
            let AddressPlan { locals, problems: found, own } = lans.look(&present, &machine_has);
            self.own.replace(own);
            problems = found;
            for (link, local) in self.links.iter().zip(locals) {
                link.local.set(local);
            }
        }
        // Close first: another network may need an address that one of them gives up.
        self.links.iter().for_each(NetworkSocket::close_if_elsewhere);
        let mut failed = None;
        for link in &self.links {
            match link.reopen() {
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
            "network {network}: no network card of this node has the address {}: set it (`ip \
             address` shows those that are set), or correct cluster.xml",
            local.ip()
        ))
    }

    /// Replaces the list of present problems, and reports each that lasts, once.
    fn note(&self, now: Instant, present: Vec<String>) {
        let mut known = self.problems.borrow_mut();
        known.retain(|text, _| present.contains(text));
        for text in present {
            let (since, told) = known.entry(text.clone()).or_insert((now, false));
            if !*told && now >= *since + WAIT_LIMIT {
                *told = true;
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
    fn send(&self, link: LinkId, to: SocketAddr, bytes: &[u8]) {
        for link in self.links.iter().filter(|known| known.id == link) {
            // Each family has a socket of its own.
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
            self.look_again();
            let arrived = std::future::poll_fn(|context| self.poll_receive(context));
            tokio::select! {
                biased;
                datagram = arrived => return datagram,
                () = sleep_until(self.look_at.get()), if !self.all_open() => {}
            }
        }
    }

    fn try_receive(&self) -> Option<Datagram> {
        self.links.iter().find_map(NetworkSocket::try_receive)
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

    /// Where it listens.
    fn open_at(&self) -> Option<SocketAddr> {
        self.socket.borrow().as_ref().map(|socket| socket.local)
    }

    fn close_if_elsewhere(&self) {
        if self.open_at() != self.local.get() {
            self.socket.replace(None);
        }
    }

    /// Opens what is not open; the address, if no network card has it.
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
                // An error report about an earlier datagram: the next call reads on.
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
        let (length, from) = socket.as_ref()?.direct.recv_from(&mut room).ok()?;
        Some(Datagram { link: self.id, from, bytes: room[..length].to_vec() })
    }
}

/// Opens a socket; `None` if no network card has the address at present.
fn bind(local: SocketAddr) -> Result<Option<Socket>, UdpError> {
    let opened = plain(local).and_then(|direct| {
        direct.set_nonblocking(true)?;
        let waking = UdpSocket::from_std(direct.try_clone()?)?;
        Ok(Socket { local, waking, direct })
    });
    match opened {
        Ok(socket) => Ok(Some(socket)),
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(UdpError::InUse(local)),
        Err(source) => Err(UdpError::Socket { address: local, source }),
    }
}

/// Binds a socket. On the unspecified address of IPv6 it takes datagrams of IPv4, too.
fn plain(local: SocketAddr) -> io::Result<std::net::UdpSocket> {
    let socket = Socket2::new(Domain::for_address(local), Type::DGRAM, None)?;
    if local.is_ipv6() && local.ip().is_unspecified() {
        socket.set_only_v6(false)?;
    }
    socket.bind(&local.into())?;
    Ok(socket.into())
}

/// Whether a network card has an address.
fn machine_has(addr: IpAddr) -> bool {
    std::net::UdpSocket::bind((addr, 0)).is_ok()
}

/// The address from which this machine reaches another one; nothing is sent.
fn towards(member: IpAddr) -> Option<IpAddr> {
    let any = match member {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    let socket = std::net::UdpSocket::bind((any, 0)).ok()?;
    // Any port will do.
    socket.connect((member, 9)).ok()?;
    socket.local_addr().ok().map(|local| local.ip()).filter(|own| !own.is_loopback())
}

/// Every address of this machine, of both families if the kernel has both.
pub fn everywhere() -> IpAddr {
    let any = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
    if machine_has(any) { any } else { Ipv4Addr::UNSPECIFIED.into() }
}

/// An address written as such, with or without brackets.
pub fn literal(text: &str) -> Option<IpAddr> {
    text.trim_start_matches('[').trim_end_matches(']').parse().ok()
}

/// The addresses of a member as an administrator may want to see them. Waits for name servers.
///
/// # Errors
/// It has none.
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
