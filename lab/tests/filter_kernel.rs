//! Compares the farm's packet filter, an XDP program in the kernel, with a model. The model is the
//! same filter code, run in user space. Needs root.
//!
//! Each test case sends 40 frames through a random filter table. Some of the frames are damaged.
//! Kernel and model must give the same action and output bytes for every frame. Their counters are
//! compared at the end of each case.
//!
//! By default the test runs 150 cases. `PROPTEST_CASES=2000` runs 2000 cases.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    net::{IpAddr, SocketAddr, TcpListener, TcpStream},
    path::Path,
    time::{Duration, Instant},
};

use aya::programs::{TestRun as _, TestRunOptions};
use havre_ebpf::{
    counters::{Counter, NO_GROUP},
    frames::{Fragment, FrameBuilder, FrameContent, arp_request, solicitation, words},
    layout::{
        ANSWERS, BucketCriterion, Flow, INVISIBLE, InterfaceTable, NO_GROUP_OF_RULE,
        PackedEthernetAddress, RuleTarget, UNRULED, Vip,
    },
    memory::MemoryKernel,
    packet::{TCP, UDP},
    rewrite::{FrameDisposition, apply},
    verdict::judge,
};
use havre_lab::machines::Lab;
use havre_linux::network::{
    interface::{self, InterfaceAddress},
    netlink::{Netlink, NetlinkFamily},
    xdp::{InterfaceFilter, bpffs},
};
use proptest::{
    prelude::*,
    test_runner::{TestCaseResult, TestRunner},
};
use rustix::{
    io::Errno,
    net::{AddressFamily, SocketType},
};

use crate::{need, support::program};

const OWN: PackedEthernetAddress = 0x0200_0000_0001;
const MEMBERS: [PackedEthernetAddress; 3] = [0x0200_0000_0002, 0x0200_0000_0003, 0x0200_0000_0004];
const CLIENT: PackedEthernetAddress = 0x0200_0000_0099;
const VIRTUAL: PackedEthernetAddress = 0x5afe_0a00_0064;
const NODES: u8 = 5;
/// The virtual IP addresses. The first half is IPv4 and the second half IPv6.
const VIPS: [&str; 6] =
    ["10.0.0.100", "10.0.0.101", "10.0.0.102", "fd00::100", "fd00::101", "fd00::102"];
const PORTS: [u16; 4] = [80, 443, 53, 22];
const GROUPS: u8 = 2;
/// The number of the module whose deadline has passed. Module `EXPIRED + 1` has a deadline in the
/// future, and the other modules have no deadline.
const EXPIRED: u8 = 1;
/// The kernel's return value (`enum xdp_action`) for each disposition of a frame.
const XDP_ACTIONS: [(FrameDisposition, u32); 3] =
    [(FrameDisposition::Drop, 1), (FrameDisposition::Pass, 2), (FrameDisposition::Transmit, 3)];
/// The minimum frame length. `BPF_PROG_TEST_RUN` refuses frames without a complete Ethernet header.
const SHORTEST: usize = 14;

fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

fn client(number: u8, v4: bool) -> IpAddr {
    if v4 { ip(&format!("10.0.0.{number}")) } else { ip(&format!("fd00::{number}")) }
}

/// The numbers of the clients that have an open connection to each virtual IP.
const CONNECTED: std::ops::Range<u8> = 1..5;
/// The numbers of all clients.
const CLIENTS: std::ops::Range<u8> = 1..20;
const CLIENT_PORT: u16 = 40_000;

/// The filter in the kernel and its model in user space. Both get the same tables and frames, so
/// their results must never differ.
struct FilterWithModel {
    filter: InterfaceFilter,
    memory: MemoryKernel,
    table: Box<InterfaceTable>,
    counted: BTreeMap<(u8, Counter), u64>,
    _connections: Vec<(TcpListener, Vec<TcpStream>)>,
}

impl FilterWithModel {
    /// Loads the filter and opens the connections in the calling thread's network namespace.
    fn new(bpffs: &Path) -> Self {
        let mut filter = InterfaceFilter::open("lo", 1, bpffs).expect("the filter loads");
        filter.set_deadline(EXPIRED, Some(1)).expect("written");
        filter.set_deadline(EXPIRED + 1, Some(u64::MAX - 1)).expect("written");
        for module in [0, EXPIRED + 2] {
            filter.set_deadline(module, None).expect("written");
        }
        let mut memory = MemoryKernel { expired: [EXPIRED].into(), ..MemoryKernel::default() };
        let connections = connections(&mut memory);
        let (table, counted) = (Box::new(InterfaceTable::EMPTY), BTreeMap::new());
        Self { filter, memory, table, counted, _connections: connections }
    }

    fn switch(&mut self, table: Box<InterfaceTable>) {
        self.filter.switch(&table).expect("written");
        self.table = table;
    }

    fn try_frame(&mut self, bytes: &[u8]) -> TestCaseResult {
        let verdict = judge(bytes, &self.table, &self.memory);
        let mut wanted = bytes.to_vec();
        let model_disposition = apply(wanted.as_mut_slice(), &self.table, verdict.action);
        if let Some(counted) = verdict.counted {
            *self.counted.entry(counted).or_insert(0) += 1;
        }
        let mut after = vec![0; bytes.len() + 64];
        let options = TestRunOptions {
            data_in: Some(bytes),
            data_out: Some(&mut after),
            ..TestRunOptions::new()
        };
        let done = self.filter.program().test_run(options).expect("the kernel tries any frame");
        after.truncate(usize::try_from(done.data_size_out).expect("a frame is short"));
        let kernel_disposition =
            XDP_ACTIONS.iter().find(|(_, number)| *number == done.return_value).map(|s| s.0);
        prop_assert_eq!(
            kernel_disposition,
            Some(model_disposition),
            "{:?} {:02x?}",
            verdict,
            bytes
        );
        prop_assert_eq!(after, wanted, "{:?}", verdict);
        Ok(())
    }

    fn compare_counters(&self) -> TestCaseResult {
        for group in (0..GROUPS).chain([NO_GROUP]) {
            for (counter, packets) in self.filter.counters(group).expect("counters are read") {
                let wanted = self.counted.get(&(group, counter)).copied().unwrap_or(0);
                prop_assert_eq!(packets, wanted, "{} of group {}", counter.name(), group);
            }
        }
        Ok(())
    }
}

/// Opens real connections, so that the kernel knows them, and adds the same connections to the
/// model.
fn connections(memory: &mut MemoryKernel) -> Vec<(TcpListener, Vec<TcpStream>)> {
    let mut netlink = Netlink::open(NetlinkFamily::Route).expect("netlink opens");
    let mut set = |addr: IpAddr| {
        let address =
            InterfaceAddress { index: 1, addr, prefix: if addr.is_ipv4() { 32 } else { 128 } };
        interface::set_address_for_ever(&mut netlink, address).expect("a free address");
    };
    VIPS.iter().for_each(|vip| set(ip(vip)));
    for number in CONNECTED {
        [true, false].into_iter().for_each(|v4| set(client(number, v4)));
    }
    let mut open = Vec::new();
    for vip in VIPS.map(ip) {
        for port in [80, 443] {
            let listener = TcpListener::bind((vip, port)).expect("a free port");
            let streams = CONNECTED.map(|number| {
                let from = SocketAddr::new(client(number, vip.is_ipv4()), CLIENT_PORT);
                memory.sockets.insert(Flow {
                    client: words(from.ip()),
                    vip: words(vip),
                    client_port: CLIENT_PORT,
                    vip_port: port,
                });
                connect(from, SocketAddr::new(vip, port))
            });
            let mut streams: Vec<TcpStream> = streams.collect();
            let accepted = CONNECTED.map(|_| listener.accept().expect("it connected").0);
            streams.extend(accepted.collect::<Vec<_>>());
            open.push((listener, streams));
        }
    }
    open
}

fn connect(from: SocketAddr, to: SocketAddr) -> TcpStream {
    let family = if to.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = rustix::net::socket(family, SocketType::STREAM, None).expect("a socket");
    rustix::net::sockopt::set_socket_reuseaddr(&socket, true).expect("an option");
    rustix::net::bind(&socket, &from).expect("a free port");
    // Retry, because the route to a new IPv6 address appears a moment after the address.
    let end = Instant::now() + Duration::from_secs(5);
    while let Err(error) = rustix::net::connect(&socket, &to) {
        assert!(error == Errno::NETUNREACH && Instant::now() < end, "{to}: {error}");
        std::thread::sleep(Duration::from_millis(1));
    }
    socket.into()
}

prop_compose! {
    /// Generates a table for five nodes: this node, three nodes with known Ethernet addresses, and
    /// one node whose address is unknown.
    fn tables()(
        own in 0..NODES,
        kinds in prop::collection::vec((0u8..8, 0u8..4, any::<bool>()), VIPS.len()),
        rules in prop::collection::vec(
            (0..VIPS.len() as u8, prop::sample::select(vec![TCP, UDP]),
             prop::sample::select(PORTS.to_vec()), 0..GROUPS, 0u8..3), 0..20),
        any_port in prop::collection::vec(prop::option::of((0..GROUPS, 0u8..3)), VIPS.len() * 2),
        owners in prop::collection::vec(
            (prop::option::weighted(0.9, 0..NODES), prop::option::weighted(0.5, 0u64..1 << NODES)),
            512),
    ) -> Box<InterfaceTable> {
        let target = |group: u8, criterion: u8| {
            let criteria = [BucketCriterion::Addr, BucketCriterion::Port, BucketCriterion::IpId];
            RuleTarget::new(group, criteria[usize::from(criterion)])
        };
        let mut table = Box::new(InterfaceTable::EMPTY);
        let others: Vec<u8> = (0..NODES).filter(|node| *node != own).collect();
        let members: Vec<_> = others.iter().copied().zip(MEMBERS).collect();
        table.set_own(own, OWN).expect("fits");
        table.set_members(&members).expect("fits");
        let vips: Vec<Vip> = VIPS.iter().zip(&kinds).enumerate().map(|(place, (addr, kind))| {
            let (flags, module, spread) = *kind;
            let to = |choice: &Option<(u8, u8)>| {
                choice.map_or(RuleTarget::NONE, |(group, by)| target(group, by))
            };
            let invisible = flags & INVISIBLE != 0;
            Vip {
                addr: words(ip(addr)),
                mac: if invisible { VIRTUAL } else { OWN },
                tcp: to(&any_port[place * 2]),
                udp: to(&any_port[place * 2 + 1]),
                arp_group: if spread { 0 } else { NO_GROUP_OF_RULE },
                module,
                id: 0,
                flags: (flags & (INVISIBLE | ANSWERS)) | if flags & 1 != 0 { UNRULED } else { 0 },
            }
        }).collect();
        table.set_vips(&vips).expect("fits");
        let rules: Vec<_> = rules.into_iter()
            .map(|(vip, protocol, port, group, by)| (vip, protocol, port, target(group, by)))
            .collect();
        table.set_rules(&rules).expect("fits");
        for (bucket, (owner, holders)) in (0..=511u16).zip(owners) {
            let [group, bucket] = bucket.to_be_bytes();
            table.set_bucket(group, bucket, owner, holders.unwrap_or(0)).expect("fits");
        }
        table
    }
}

fn contents(v4: bool) -> impl Strategy<Value = FrameContent> {
    let port = || prop::sample::select(PORTS.to_vec());
    let from = || prop_oneof![3 => Just(CLIENT_PORT), 1 => 1u16..6];
    let flags = prop_oneof![Just(2u8), Just(16), Just(4), Just(18), any::<u8>()];
    let known = prop::sample::select(vec![TCP, UDP, 132]);
    prop_oneof![
        4 => (from(), port(), flags)
            .prop_map(|(from, to, flags)| FrameContent::Tcp { from, to, flags }),
        2 => (from(), port()).prop_map(|(from, to)| FrameContent::Udp { from, to }),
        1 => Just(FrameContent::Echo),
        2 => (CLIENTS, from(), port(), known).prop_map(
            move |(number, client_port, vip_port, protocol)| FrameContent::TooBig {
                client: client(number, v4), client_port, vip_port, protocol,
            }),
        1 => any::<u8>().prop_map(FrameContent::Other),
    ]
}

prop_compose! {
    fn packets(v4: bool)(
        to in prop::sample::select(
            vec![OWN, OWN, VIRTUAL, VIRTUAL, MEMBERS[0], 0xffff_ffff_ffff, 0x0100_5e00_0001]),
        from in prop::sample::select(vec![CLIENT, CLIENT, MEMBERS[0], MEMBERS[1], MEMBERS[2], OWN]),
        tags in prop::collection::vec(0u16..4095, 0..4),
        host in CLIENTS,
        target in prop::option::weighted(0.95, 0..VIPS.len() / 2),
        options in prop_oneof![3 => Just(0u8), 1 => 0u8..=9],
        (ipid, hops) in (0u16..300, prop_oneof![Just(64u8), 0u8..3]),
        fragment in prop::option::weighted(
            0.3, (0u32..4, prop_oneof![Just(0u16), 1u16..9], any::<bool>())),
        content in contents(v4),
        payload in 0usize..40,
    ) -> Vec<u8> {
        let vips = if v4 { &VIPS[..3] } else { &VIPS[3..] };
        let other = if v4 { "10.0.0.9" } else { "fd00::9" };
        let target = ip(target.map_or(other, |place| vips[place]));
        let mut frame = FrameBuilder::new(to, from, client(host, v4), target).with(content);
        (frame.tags, frame.options, frame.ipid, frame.hops) = (tags, options, ipid, hops);
        frame.fragment = fragment.map(|(id, offset, more)| Fragment { id, offset, more });
        frame.payload = payload;
        frame.bytes()
    }
}

fn neighbour_requests() -> impl Strategy<Value = Vec<u8>> {
    let from = prop::sample::select(vec![CLIENT, MEMBERS[0], OWN]);
    (from, CLIENTS, 0..4usize, any::<bool>(), any::<bool>()).prop_map(
        |(from, host, place, v4, unspecified)| {
            let vips = if v4 { &VIPS[..3] } else { &VIPS[3..] };
            let other = if v4 { "10.0.0.9" } else { "fd00::9" };
            match (client(host, v4), ip(vips.get(place).unwrap_or(&other))) {
                (IpAddr::V4(sender), IpAddr::V4(target)) => arp_request(from, sender, target),
                (IpAddr::V6(sender), IpAddr::V6(target)) => {
                    let no_address = std::net::Ipv6Addr::UNSPECIFIED;
                    solicitation(from, if unspecified { no_address } else { sender }, target)
                }
                _ => unreachable!("both addresses are of the same family"),
            }
        },
    )
}

/// The damage that is done to a frame before the filter sees it.
#[derive(Debug, Clone)]
enum Damage {
    None,
    /// The frame is truncated to this fraction of its length, in 256ths.
    Cut(u8),
    /// For each pair of offset and value, the byte at the offset is XORed with the value.
    Flip(Vec<(u8, u8)>),
}

fn frames() -> impl Strategy<Value = Vec<u8>> {
    let whole = prop_oneof![6 => packets(true), 6 => packets(false), 1 => neighbour_requests()];
    let damage = prop_oneof![
        4 => Just(Damage::None),
        2 => any::<u8>().prop_map(Damage::Cut),
        2 => prop::collection::vec((12u8..90, any::<u8>()), 1..4).prop_map(Damage::Flip),
    ];
    let damaged = (whole, damage).prop_map(|(mut frame, damage)| {
        match damage {
            Damage::None => {}
            Damage::Cut(share) => {
                let length = frame.len() * usize::from(share) / 256;
                frame.truncate(length.max(SHORTEST));
            }
            Damage::Flip(bytes) => {
                for (place, byte) in bytes {
                    if let Some(old) = frame.get_mut(usize::from(place)) {
                        *old ^= byte;
                    }
                }
            }
        }
        frame
    });
    let noise = prop::collection::vec(any::<u8>(), SHORTEST..120);
    prop_oneof![20 => damaged, 1 => noise]
}

#[test]
fn the_kernel_judges_every_frame_as_the_pure_function_does() {
    need::root();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let program = program();
    let lab = Lab::new(directory.path(), program, 0).expect("root may build a laboratory");
    let outcome = lab.as_client(|| {
        let bpffs = bpffs::mount(directory.path()).expect("root may mount");
        let filters = RefCell::new(FilterWithModel::new(&bpffs));
        let cases = std::env::var_os("PROPTEST_CASES").is_none().then_some(150);
        let mut config = ProptestConfig::default();
        config.cases = cases.unwrap_or(config.cases);
        // Spend little effort on minimising a failed case, because the result is unreliable. The
        // filter and the model remember earlier frames, so each retry starts from a different
        // state.
        (config.failure_persistence, config.max_shrink_iters) = (None, 200);
        let frames = prop::collection::vec(frames(), 40);
        let outcome = TestRunner::new(config).run(&(tables(), frames), |(table, frames)| {
            let mut filters = filters.borrow_mut();
            filters.switch(table);
            for frame in &frames {
                filters.try_frame(frame)?;
            }
            filters.compare_counters()
        });
        let counted = filters.into_inner().counted;
        bpffs::unmount(directory.path()).expect("unmounts");
        outcome.map(|()| counted)
    });
    let counted = outcome.unwrap_or_else(|failure| panic!("{failure}"));
    for counter in Counter::ALL {
        let packets: u64 =
            counted.iter().filter(|((_, c), _)| *c == counter).map(|(_, packets)| packets).sum();
        assert!(packets > 0, "no frame was {}: {counted:?}", counter.name());
    }
}
