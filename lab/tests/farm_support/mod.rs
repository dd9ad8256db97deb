//! A test fixture of three machines that share a virtual IP address, without daemons. The packet
//! filters, the address management and the echo servers run in the test process, on threads in the
//! machines' network namespaces.

use std::{
    collections::BTreeMap,
    io::{self, Read, Write},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    os::fd::OwnedFd,
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use havre_core::{
    config::module::{InterfaceKind, RuleConfig, RuleFilter, RuleProtocol, VirtualMac},
    filter::{
        FilterBucket, FilterEvent, FilterGroup, FilterInterface, FilterMember, FilterRule,
        FilterTable,
        hash::{PacketSource, bucket},
    },
    ids::{ModuleId, NodeId},
    members::{MemberSet, MemberSlot},
    status::VirtualIp,
};
use havre_lab::machines::Lab;
use havre_linux::network::{
    filter::{FilterChoice, LinuxFilters},
    interface::{self, InterfaceAddress},
    netlink::{Netlink, NetlinkFamily},
    vip::{NodeAddresses, SharedHolders, VipSettings, VirtualAddresses},
};
use havre_runtime::system::filter::filters::{FilterEventSink, PacketFilters};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    net::{AddressFamily, SocketType, sockopt},
};

use crate::support::program;

pub(crate) const MODULE: ModuleId = ModuleId(1);
/// The port whose clients are balanced by their source address.
pub(crate) const BY_ADDR: u16 = 7000;
/// The port whose clients are balanced by their source address and source port.
pub(crate) const BY_PORT: u16 = 7001;
/// The range of the last byte of the clients' addresses.
pub(crate) const CLIENTS: std::ops::RangeInclusive<u8> = 120..=219;
pub(crate) const NODES: u8 = 3;
/// The timeout for a reply, and for the nodes to discover each other.
const LIMIT: Duration = Duration::from_secs(10);

/// Maps a bucket (a group of clients) to its owner node and its holders. A holder is a node that
/// still has open connections from the bucket's clients. The holders are given as a bit set.
pub(crate) type BucketMap = dyn Fn(u8) -> (Option<u8>, u64);

pub(crate) struct FilterNode {
    pub(crate) filters: Arc<PacketFilters>,
    pub(crate) addresses: VirtualAddresses,
    pub(crate) events: Arc<Mutex<Vec<FilterEvent>>>,
    pub(crate) state: PathBuf,
    serving: Arc<AtomicBool>,
}

pub(crate) struct FilterFarm {
    pub(crate) lab: Lab,
    pub(crate) nodes: Vec<Option<FilterNode>>,
    pub(crate) kind: InterfaceKind,
    pub(crate) choice: FilterChoice,
    number: u64,
    _directory: tempfile::TempDir,
}

pub(crate) fn vip4() -> IpAddr {
    Lab::virtual_v4(0).into()
}

pub(crate) fn vip6() -> IpAddr {
    Lab::virtual_v6(0).into()
}

pub(crate) fn invisible() -> InterfaceKind {
    InterfaceKind::VmacInvisible(VirtualMac::of(vip4()))
}

pub(crate) fn client(host: u8) -> IpAddr {
    Ipv4Addr::new(10, 77, 0, host).into()
}

pub(crate) fn client6(host: u8) -> IpAddr {
    Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, u16::from(host)).into()
}

/// Returns a client's bucket as the crate `core` computes it. Tests compare this bucket with the
/// filter's decision.
pub(crate) fn bucket_of(port: u16, from: SocketAddr) -> u8 {
    let filter = if port == BY_ADDR { RuleFilter::OnAddr } else { RuleFilter::OnPort };
    bucket(filter, PacketSource { addr: from.ip(), port: from.port(), ipid: 0 })
}

fn virtual_ip(addr: IpAddr) -> VirtualIp {
    VirtualIp { addr, prefix: None, interface: None, shared: true }
}

impl FilterFarm {
    /// Builds the farm. Every node gets the virtual IP addresses, runs the echo servers, and
    /// filters by `map`.
    pub(crate) fn start(kind: InterfaceKind, map: &BucketMap) -> Self {
        Self::start_with(FilterChoice::Automatic, kind, map)
    }

    pub(crate) fn start_with(choice: FilterChoice, kind: InterfaceKind, map: &BucketMap) -> Self {
        // This process holds both ends of hundreds of connections.
        havre_linux::process::open_files::raise();
        let directory = tempfile::tempdir().expect("a temporary directory");
        let program = program();
        let mut lab = Lab::new(directory.path(), program, 1).expect("root may build a laboratory");
        for number in 0..NODES {
            lab.add_machine(&format!("node{number}"), &[]).expect("a machine can be added");
        }
        // All other modes must work with the offloads that a veth has by default.
        if choice == FilterChoice::Native {
            lab.carry_whole_frames().expect("the ports are virtual cables");
        }
        lab.as_client(|| {
            let mut netlink = Netlink::open(NetlinkFamily::Route).expect("netlink opens");
            let all = interface::interfaces(&mut netlink).expect("interfaces can be read");
            let bridge = all.into_iter().find(|i| i.name == "switch0").expect("the bridge");
            for host in CLIENTS {
                for (addr, prefix) in [(client(host), 24), (client6(host), 64)] {
                    let address = InterfaceAddress { index: bridge.index, addr, prefix };
                    interface::set_address_for_ever(&mut netlink, address).expect("a free address");
                }
            }
        });
        let mut farm =
            Self { lab, nodes: Vec::new(), kind, choice, number: 0, _directory: directory };
        for number in 0..NODES {
            let node = farm.new_node(number);
            farm.nodes.push(Some(node));
        }
        for number in 0..NODES {
            farm.set(number, map).expect("the filter can be set");
            farm.serve(number);
        }
        farm.wait_until_known();
        farm
    }

    fn new_node(&self, number: u8) -> FilterNode {
        let machine = self.lab.machine(usize::from(number));
        let state = machine.directory().join("state");
        std::fs::create_dir_all(&state).expect("a directory");
        let events = Arc::new(Mutex::new(Vec::new()));
        let received = Arc::clone(&events);
        machine
            .enter(|| {
                let sink = FilterEventSink::new(move |_, event| {
                    received.lock().expect("never poisoned").push(event)
                });
                let system = LinuxFilters::new(&state, self.choice, NodeAddresses::default());
                let filters = Arc::new(PacketFilters::start(system, sink)?);
                let known = Arc::downgrade(&filters);
                let is_friend = move |mac| known.upgrade().is_none_or(|it| it.is_friend(mac));
                let settings = VipSettings { tcp_reset: true, ..VipSettings::default() };
                let addresses =
                    VirtualAddresses::start(settings)?.with_friends(SharedHolders::new(is_friend));
                let serving = Arc::new(AtomicBool::new(true));
                Ok(FilterNode { filters, addresses, events, state: state.clone(), serving })
            })
            .expect("the machine is on")
    }

    pub(crate) fn node(&self, number: u8) -> &FilterNode {
        self.nodes[usize::from(number)].as_ref().expect("the node runs")
    }

    pub(crate) fn table(&self, local: u8, map: &BucketMap) -> FilterTable {
        let member = |number: u8| FilterMember {
            node: NodeId(u16::from(number) + 1),
            name: format!("node{number}"),
            addrs: vec![self.lab.machine(usize::from(number)).v4(0).to_string()],
            live: self.nodes.get(usize::from(number)).is_none_or(Option::is_some),
        };
        let rule = |protocol, port, filter, group| FilterRule {
            rule: RuleConfig { addr: None, port: Some(port), protocol, filter },
            group,
        };
        let bucket = |number: u8| {
            let (owner, holders) = map(number);
            let owner = owner.map(MemberSlot);
            FilterBucket { owner, holders: MemberSet(holders) }
        };
        let group = |name: &str| FilterGroup {
            name: name.to_owned(),
            buckets: (0..=u8::MAX).map(bucket).collect(),
        };
        let live = (0..NODES).find(|n| self.nodes.get(usize::from(*n)).is_none_or(Option::is_some));
        FilterTable {
            number: self.number,
            local: MemberSlot(local),
            members: (0..NODES).map(member).collect(),
            leader: live.map(MemberSlot),
            interfaces: vec![FilterInterface {
                name: None,
                kind: self.kind,
                addresses: vec![virtual_ip(vip4()), virtual_ip(vip6())],
            }],
            rules: vec![
                rule(RuleProtocol::Tcp, BY_ADDR, RuleFilter::OnAddr, 0),
                rule(RuleProtocol::Tcp, BY_PORT, RuleFilter::OnPort, 1),
                rule(RuleProtocol::Udp, BY_PORT, RuleFilter::OnPort, 1),
            ],
            groups: vec![group("addr"), group("port")],
            keep_established: true,
            draining: false,
            until: None,
        }
    }

    /// Installs a bucket map in one node's filter. Returns how long the change took.
    pub(crate) fn set(&mut self, number: u8, map: &BucketMap) -> Result<Duration, String> {
        self.number += 1;
        let table = self.table(number, map);
        let node = self.node(number);
        let machine = self.lab.machine(usize::from(number));
        let done = machine.enter(|| {
            let ticket = node.filters.ticket(MODULE);
            let begun = Instant::now();
            let done = node.filters.set(MODULE, table, ticket);
            Ok(done.map(|()| begun.elapsed()))
        });
        done.expect("the machine is on").map_err(|error| format!("{error:#}"))
    }

    /// Installs a bucket map on every running node.
    pub(crate) fn set_all(&mut self, map: &BucketMap) {
        for number in 0..NODES {
            if self.nodes[usize::from(number)].is_some() {
                self.set(number, map).expect("the filter can be set");
            }
        }
    }

    /// Adds the virtual IP addresses to a node, and starts servers that reply with the node's
    /// number on every port.
    fn serve(&self, number: u8) {
        let node = self.node(number);
        let machine = self.lab.machine(usize::from(number));
        machine
            .enter(|| {
                for addr in [vip4(), vip6()] {
                    node.addresses.add(&virtual_ip(addr)).map_err(io::Error::other)?;
                    for port in [BY_ADDR, BY_PORT] {
                        let listener = TcpListener::bind((addr, port))?;
                        let serving = Arc::clone(&node.serving);
                        std::thread::spawn(move || accept(&listener, number, &serving));
                    }
                    let socket = UdpSocket::bind((addr, BY_PORT))?;
                    socket.set_read_timeout(Some(Duration::from_millis(50)))?;
                    let serving = Arc::clone(&node.serving);
                    std::thread::spawn(move || answer(&socket, number, &serving));
                }
                Ok(())
            })
            .expect("the addresses are free");
    }

    /// Waits until every node has learned the Ethernet addresses of the other nodes.
    fn wait_until_known(&self) {
        let mac = |number: u8| {
            let read = || interface::interfaces(&mut Netlink::open(NetlinkFamily::Route)?);
            let all = self.lab.machine(usize::from(number)).enter(read).expect("it is on");
            let nic = all.into_iter().find(|nic| nic.name == "net0").expect("the machine has net0");
            nic.mac.expect("an Ethernet interface")
        };
        let macs: Vec<_> = (0..NODES).map(mac).collect();
        let begun = Instant::now();
        for (number, other) in (0..NODES).flat_map(|n| (0..NODES).map(move |other| (n, other))) {
            let known = || self.node(number).filters.is_friend(macs[usize::from(other)]);
            while number != other && !known() {
                assert!(begun.elapsed() < LIMIT, "node {number} does not find node {other}");
                std::thread::sleep(Duration::from_millis(5));
            }
        }
    }

    /// Simulates the failure of a node by removing its servers, its addresses and its filter.
    pub(crate) fn kill(&mut self, number: u8) {
        let node = self.nodes[usize::from(number)].take().expect("it ran");
        // Unplug the cable first, so that no packet from the node's shutdown reaches a client.
        self.lab.unplug(usize::from(number), 0).expect("a cable can be pulled");
        let machine = self.lab.machine(usize::from(number));
        machine
            .enter(|| {
                node.serving.store(false, Ordering::Relaxed);
                node.filters.void(MODULE);
                node.filters.clear(MODULE).map_err(io::Error::other)?;
                drop(node.addresses);
                Ok(())
            })
            .expect("the machine is on");
    }

    /// Restarts the code that manages a node's filters, as a restart of the daemon would. No filter
    /// table is set afterwards. The addresses are still renewed, because they would expire in 2 s.
    pub(crate) fn restart_filters(&mut self, number: u8) {
        let node = self.nodes[usize::from(number)].as_mut().expect("it runs");
        let machine = self.lab.machine(usize::from(number));
        let system = LinuxFilters::new(&node.state, self.choice, NodeAddresses::default());
        node.filters = Arc::new(
            machine
                .enter(|| PacketFilters::start(system, FilterEventSink::new(|_, _| ())))
                .expect("the machine is on"),
        );
    }
}

/// Stops the servers, whose threads would otherwise poll for ever.
impl Drop for FilterFarm {
    fn drop(&mut self) {
        for node in self.nodes.iter().flatten() {
            node.serving.store(false, Ordering::Relaxed);
        }
    }
}

fn accept(listener: &TcpListener, number: u8, serving: &Arc<AtomicBool>) {
    listener.set_nonblocking(true).expect("a listener can be polled");
    let pause = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };
    while serving.load(Ordering::Relaxed) {
        let _ = poll(&mut [PollFd::new(listener, PollFlags::IN)], Some(&pause));
        match listener.accept() {
            Ok((stream, _)) => {
                let serving = Arc::clone(serving);
                std::thread::spawn(move || echo(stream, number, &serving));
            }
            Err(_) => std::thread::sleep(Duration::from_millis(1)),
        }
    }
}

fn echo(mut stream: TcpStream, number: u8, serving: &AtomicBool) {
    stream.set_nonblocking(false).expect("a stream can wait");
    stream.set_read_timeout(Some(Duration::from_millis(50))).expect("a limit");
    let mut byte = [0];
    while serving.load(Ordering::Relaxed) {
        match stream.read(&mut byte) {
            Ok(0) => return,
            Ok(_) if stream.write_all(&[number]).is_err() => return,
            Ok(_) => {}
            Err(e) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {}
            Err(_) => return,
        }
    }
}

fn answer(socket: &UdpSocket, number: u8, serving: &AtomicBool) {
    let mut buffer = [0; 16];
    while serving.load(Ordering::Relaxed) {
        if let Ok((_, from)) = socket.recv_from(&mut buffer) {
            let _ = socket.send_to(&[number], from);
        }
    }
}

/// One client connection.
pub(crate) struct EchoConnection {
    pub(crate) stream: TcpStream,
    pub(crate) from: SocketAddr,
    pub(crate) port: u16,
}

impl EchoConnection {
    /// Connects from the client address `from`, with any source port.
    pub(crate) fn open(lab: &Lab, from: IpAddr, vip: IpAddr, port: u16) -> io::Result<Self> {
        lab.as_client(|| {
            let family = if vip.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
            let socket: OwnedFd = rustix::net::socket(family, SocketType::STREAM, None)?;
            let limit = Some(LIMIT);
            sockopt::set_socket_timeout(&socket, sockopt::Timeout::Send, limit)?;
            sockopt::set_socket_timeout(&socket, sockopt::Timeout::Recv, limit)?;
            rustix::net::bind(&socket, &SocketAddr::new(from, 0))?;
            rustix::net::connect(&socket, &SocketAddr::new(vip, port))?;
            let stream = TcpStream::from(socket);
            stream.set_nodelay(true)?;
            let from = stream.local_addr()?;
            Ok(Self { stream, from, port })
        })
    }

    /// Sends one byte, and returns the number of the node that replies.
    pub(crate) fn ask(&mut self) -> io::Result<u8> {
        let mut byte = [0];
        self.stream.write_all(b"?")?;
        self.stream.read_exact(&mut byte)?;
        Ok(byte[0])
    }

    pub(crate) fn bucket(&self) -> u8 {
        bucket_of(self.port, self.from)
    }
}

/// Sends one datagram from each of `count` sockets. Returns each socket's address and the nodes
/// that replied to it.
pub(crate) fn datagrams(lab: &Lab, vip: IpAddr, count: usize) -> Vec<(SocketAddr, Vec<u8>)> {
    lab.as_client(|| {
        let hosts: Vec<u8> = CLIENTS.collect();
        let sockets: Vec<UdpSocket> = (0..count)
            .map(|i| {
                let host = hosts[i % hosts.len()];
                let from = if vip.is_ipv4() { client(host) } else { client6(host) };
                let socket = UdpSocket::bind((from, 0)).expect("a free port");
                socket.set_nonblocking(true).expect("a socket can be polled");
                socket
            })
            .collect();
        for socket in &sockets {
            socket.send_to(b"?", (vip, BY_PORT)).expect("the network takes it");
            std::thread::sleep(Duration::from_micros(200));
        }
        let mut answers: BTreeMap<usize, Vec<u8>> = BTreeMap::new();
        let mut quiet_until = Instant::now() + Duration::from_millis(400);
        loop {
            // Check the deadline before reading the sockets. This order guarantees one last read
            // after the deadline, even if the thread stalls.
            let over = Instant::now() >= quiet_until;
            let mut received = false;
            for (place, socket) in sockets.iter().enumerate() {
                let mut byte = [0];
                while socket.recv_from(&mut byte).is_ok() {
                    answers.entry(place).or_default().push(byte[0]);
                    received = true;
                }
            }
            if received {
                quiet_until = Instant::now() + Duration::from_millis(400);
            } else if over {
                break;
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        let from = |socket: &UdpSocket| socket.local_addr().expect("it is bound");
        let sockets = sockets.iter().enumerate();
        sockets.map(|(i, s)| (from(s), answers.remove(&i).unwrap_or_default())).collect()
    })
}
