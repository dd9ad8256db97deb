//! Tests the farm's packet filter, in the kernel and in user mode, with three machines and a
//! client. A farm hashes its clients into buckets, and each bucket has one owner node. The tests
//! check which node replies to which client when buckets move, nodes fail and daemons restart. They
//! need root.

use std::{
    assert_matches, io,
    net::IpAddr,
    process::Command,
    time::{Duration, Instant},
};

use havre_core::{
    config::module::InterfaceKind,
    filter::{FilterEvent, FilterTable},
    members::BucketSet,
    status::VirtualIp,
};
use havre_lab::machines::{Lab, farm::clients::echoes};
use havre_linux::{
    daemon::clock,
    network::{
        filter::FilterChoice,
        interface,
        netlink::{Netlink, NetlinkFamily},
        xdp::{
            FilterError, InterfaceFilter, bpffs,
            reader::{self, FilterMapReader},
        },
    },
};
use havre_runtime::system::{filter::binding::AttachMode, vip::AddressSet};

use crate::{farm_support::*, need};

fn by_third(bucket: u8) -> (Option<u8>, u64) {
    (Some(bucket % NODES), 0)
}

/// Opens TCP connections and sends UDP datagrams from every client. Each reply must come from the
/// node that owns the client's bucket according to `map`. Returns the number of flows checked.
fn compare(farm: &FilterFarm, map: &BucketMap) -> usize {
    let mut flows = 0;
    for host in CLIENTS {
        for (from, vip) in [(client(host), vip4()), (client6(host), vip6())] {
            for port in [BY_ADDR, BY_PORT] {
                let connection = EchoConnection::open(&farm.lab, from, vip, port);
                let mut connection = connection.unwrap_or_else(|e| panic!("{from} {port}: {e}"));
                let answered = connection.ask().expect("a node replies");
                assert_eq!(Some(answered), map(connection.bucket()).0, "{from} to {port}");
                flows += 1;
            }
        }
    }
    for vip in [vip4(), vip6()] {
        for (from, answers) in datagrams(&farm.lab, vip, 150) {
            let owner = map(bucket_of(BY_PORT, from)).0;
            assert_eq!(answers, Vec::from_iter(owner), "datagram from {from} to {vip}");
            flows += 1;
        }
    }
    flows
}

#[test]
fn only_the_owner_replies_under_a_virtual_ethernet_address() {
    need::root();
    need::programs(&["ip", "bridge"]);
    let mut farm = FilterFarm::start(invisible(), &by_third);
    // In native XDP mode, a veth interface loses the filter's changes to a frame's Ethernet
    // address. Other interfaces do not have this problem. Here the filter must therefore choose
    // generic mode.
    assert_eq!(farm.node(0).filters.modes()[0].1, Some(AttachMode::Generic));
    let flows = compare(&farm, &by_third);
    assert_eq!(flows, 700, "flows per map");
    let halves = |bucket: u8| (Some(u8::from(bucket >= 128) * 2), 0);
    farm.set_all(&halves);
    compare(&farm, &halves);
    let ether = neighbour(&farm.lab, vip4());
    assert_eq!(ether.as_deref(), Some("5a:fe:0a:4d:00:64"), "as SafeKit derives it");
    assert!(!learned(&farm.lab, "5a:fe:0a:4d:00:64"), "no switch learns it");
}

#[test]
fn only_the_owner_replies_when_one_node_forwards() {
    need::root();
    need::programs(&["ip"]);
    let farm = FilterFarm::start_with(FilterChoice::Native, InterfaceKind::VmacDirected, &by_third);
    assert_eq!(farm.node(0).filters.modes()[0].1, Some(AttachMode::Native));
    compare(&farm, &by_third);
    let leader = farm.lab.machine(0).in_network(|| mac_of("net0"));
    assert_eq!(neighbour(&farm.lab, vip4()), Some(leader.clone()));
    assert_eq!(neighbour(&farm.lab, vip6()), Some(leader));

    // The Ethernet address of a bond or a bridge can change. The filter must then reply with the
    // new address.
    let ip = ["link", "set", "net0", "address", "02:00:00:00:00:77"];
    let changed = farm.lab.machine(0).in_network(|| Command::new("ip").args(ip).status());
    assert!(changed.expect("ip is installed").success());
    announce(&farm, 0);
    let begun = Instant::now();
    let host = CLIENTS.start();
    while EchoConnection::open(&farm.lab, client(*host), vip4(), BY_PORT).is_err() {
        assert!(begun.elapsed() < Duration::from_secs(30), "clients do not find the farm");
    }
    assert_eq!(neighbour(&farm.lab, vip4()).as_deref(), Some("02:00:00:00:00:77"));
}

#[test]
#[ignore = "soak: tries one more protocol on two farms"]
fn a_ping_is_answered_once_by_every_node_that_receives_it() {
    need::root();
    need::programs(&["ping"]);
    for (kind, wanted) in [(invisible(), 3), (InterfaceKind::VmacDirected, 1)] {
        let mut farm = FilterFarm::start(kind, &by_third);
        for vip in [vip4(), vip6()] {
            let answers = farm.lab.as_client(|| echoes(vip)).expect("ping runs");
            assert_eq!(answers, wanted, "{kind:?} {vip}");
        }
        if wanted == 3 {
            farm.kill(2);
            assert_eq!(
                farm.lab.as_client(|| echoes(vip4())).expect("ping runs"),
                2,
                "one node less"
            );
        }
    }
}

/// Returns the Ethernet address that the client's neighbour table holds for `vip`.
fn neighbour(lab: &Lab, vip: IpAddr) -> Option<String> {
    let output =
        lab.as_client(|| Command::new("ip").args(["neigh", "show", &vip.to_string()]).output());
    let text = String::from_utf8_lossy(&output.expect("ip is installed").stdout).into_owned();
    let mut words = text.split_whitespace();
    words.find(|word| *word == "lladdr")?;
    words.next().map(str::to_owned)
}

fn mac_of(interface: &str) -> String {
    let output = Command::new("ip").args(["-br", "link", "show", interface]).output();
    let text = String::from_utf8_lossy(&output.expect("ip is installed").stdout).into_owned();
    text.split_whitespace().nth(2).expect("an Ethernet address").to_owned()
}

/// Returns whether the switch has learned a port for the Ethernet address `mac`.
fn learned(lab: &Lab, mac: &str) -> bool {
    let output = lab.as_client(|| Command::new("bridge").args(["fdb", "show"]).output());
    String::from_utf8_lossy(&output.expect("bridge is installed").stdout).contains(mac)
}

fn connections(farm: &FilterFarm, count: usize) -> Vec<EchoConnection> {
    let hosts: Vec<u8> = CLIENTS.collect();
    let open = |i: usize| {
        let host = hosts[i % hosts.len()];
        let (from, vip) =
            if i.is_multiple_of(3) { (client6(host), vip6()) } else { (client(host), vip4()) };
        EchoConnection::open(&farm.lab, from, vip, BY_PORT).expect("a node takes it")
    };
    (0..count).map(open).collect()
}

#[test]
fn connections_stay_when_their_buckets_move_and_new_ones_follow() {
    move_buckets(FilterChoice::Automatic);
}

#[test]
#[ignore = "soak: an ordinary test keeps connections in user mode"]
fn connections_stay_when_their_buckets_move_in_user_mode() {
    move_buckets(FilterChoice::User);
}

fn move_buckets(choice: FilterChoice) {
    need::root();
    for kind in [invisible(), InterfaceKind::VmacDirected] {
        let two = |bucket: u8| (Some(bucket % 2), 0);
        let mut farm = FilterFarm::start_with(choice, kind, &two);
        let mut old = connections(&farm, 120);
        let before: Vec<u8> =
            old.iter_mut().map(|c| c.ask().expect("the connection works")).collect();
        // Node 2 rejoins and gets a third of the buckets. The previous owners of these buckets keep
        // the connections that are already open.
        let three = |bucket: u8| match bucket % 3 {
            2 => (Some(2), 1 << (bucket % 2)),
            _ => (Some(bucket % 2), 0),
        };
        farm.set_all(&three);
        for (connection, node) in old.iter_mut().zip(&before) {
            assert_eq!(connection.ask().expect("not broken"), *node, "{kind:?}");
        }
        let mut new = connections(&farm, 60);
        for connection in &mut new {
            let answered = connection.ask().expect("the connection works");
            assert_eq!(Some(answered), three(connection.bucket()).0, "{kind:?}");
        }
        // Node 0 fails. Its connections are reset immediately, and all other connections continue.
        farm.kill(0);
        let without = move |bucket: u8| match three(bucket) {
            (Some(0), _) => (Some(1 + bucket % 2), 0),
            (owner, holders) => (owner, holders & !1),
        };
        farm.set_all(&without);
        announce(&farm, 1);
        let begun = Instant::now();
        for (connection, node) in old.iter_mut().zip(&before) {
            match connection.ask() {
                Ok(answered) => assert_eq!((answered, *node), (1, 1), "{kind:?}"),
                Err(error) => {
                    assert_eq!(*node, 0, "{kind:?}: {error}");
                    assert_eq!(error.kind(), io::ErrorKind::ConnectionReset, "{kind:?}");
                }
            }
        }
        assert!(begun.elapsed() < Duration::from_secs(5), "{kind:?}: {:?}", begun.elapsed());
        for connection in &mut connections(&farm, 60) {
            let answered = connection.ask().expect("the connection works");
            assert_eq!(Some(answered), without(connection.bucket()).0, "{kind:?}");
        }
    }
}

fn announce(farm: &FilterFarm, number: u8) {
    if farm.kind == InterfaceKind::VmacDirected {
        let node = farm.node(number);
        let machine = farm.lab.machine(usize::from(number));
        machine
            .enter(|| {
                node.addresses.announce(vip4());
                node.addresses.announce(vip6());
                Ok(())
            })
            .expect("the machine is on");
    }
}

#[test]
#[ignore = "soak: measures a time, so no other test may run beside it"]
fn a_table_is_switched_in_less_than_fifty_milliseconds() {
    need::root();
    let mut farm = FilterFarm::start(invisible(), &by_third);
    let mut times: Vec<Duration> = (0..40)
        .map(|shift: u8| {
            let map = move |bucket: u8| (Some(bucket.wrapping_add(shift) % NODES), 0);
            farm.set(0, &map).expect("the filter can be set")
        })
        .collect();
    times.sort();
    println!("switch: median {:?}, longest {:?}", times[20], times[39]);
    // Only the fastest table change is checked, because this may be a debug build on a busy
    // machine. docs/performance.md has the measured times.
    assert!(times[0] < Duration::from_millis(50), "{times:?}");
}

#[test]
fn a_refused_table_keeps_the_deadline_of_the_active_table() {
    need::root();
    let farm = FilterFarm::start(invisible(), &by_third);
    let node = farm.node(0);
    let expired = FilterTable { until: Some(clock::now()), ..farm.table(0, &by_third) };
    let mut refused = farm.table(0, &by_third);
    let template = refused.interfaces[0].addresses[0].clone();
    let many = (1..=20).map(|host| VirtualIp { addr: client(host), ..template.clone() });
    refused.interfaces[0].addresses = many.collect();
    let taken = farm.lab.machine(0).enter(|| {
        let set = |table| node.filters.set(MODULE, table, node.filters.ticket(MODULE));
        set(expired).map_err(io::Error::other)?;
        set(refused).expect_err("more addresses than a filter can hold");
        let mut netlink = Netlink::open(NetlinkFamily::Route)?;
        let all = interface::interfaces(&mut netlink)?;
        let nic = all.into_iter().find(|nic| nic.name == "net0").expect("the machine has net0");
        let place = reader::place(&bpffs::place(&node.state), nic.index);
        FilterMapReader::open(&place)?.own(clock::now())
    });
    assert_eq!(taken.expect("the filter can be read"), BucketSet::EMPTY);
}

#[test]
fn no_packet_is_lost_while_the_daemon_of_a_node_restarts() {
    need::root();
    need::programs(&["ip"]);
    let mut farm = FilterFarm::start(invisible(), &|_| (Some(0), 0));
    let mut open_connections = connections(&farm, 20);
    farm.restart_filters(0);
    for connection in &mut open_connections {
        assert_eq!(connection.ask().expect("the filter outlives its daemon"), 0);
    }
    let node = farm.lab.machine(0).in_network(|| Command::new("ip").args(["link"]).output());
    let node = String::from_utf8_lossy(&node.expect("ip is installed").stdout).into_owned();
    assert!(node.contains("xdp"), "still attached: {node}");
    farm.set(0, &|_| (Some(0), 0)).expect("the filter is taken over");
    assert_eq!(farm.node(0).filters.modes()[0].1, Some(AttachMode::Inherited));
    for connection in &mut open_connections {
        assert_eq!(connection.ask().expect("nothing was broken"), 0);
    }
}

fn shell(farm: &FilterFarm, node: usize, script: &str) -> String {
    let run = || Command::new("sh").args(["-ec", script]).output();
    let output = farm.lab.machine(node).in_network(run).expect("sh is installed");
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
#[ignore = "soak: an ordinary test shares an address in user mode"]
fn only_the_owner_replies_in_user_mode_despite_a_strict_reverse_path_filter() {
    need::root();
    need::programs(&["ip", "tc"]);
    for kind in [invisible(), InterfaceKind::VmacDirected] {
        let mut farm = FilterFarm::start_with(FilterChoice::User, kind, &by_third);
        shell(&farm, 1, "echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter");
        assert_eq!(farm.node(0).filters.modes()[0].1, Some(AttachMode::User));
        compare(&farm, &by_third);
        farm.kill(0);
        let left = shell(&farm, 0, "ip link; tc filter show dev net0 ingress");
        assert!(!left.contains("havre-f") && !left.contains("u32"), "cleared: {left}");
    }
}

/// The daemon restarts three times, and each daemon finds the filter of the one before it.
#[test]
fn a_filter_moves_to_user_mode_and_back_without_breaking_connections() {
    need::root();
    need::programs(&["ip", "tc"]);
    let mut farm = FilterFarm::start(InterfaceKind::VmacDirected, &|_| (Some(0), 0));
    let mut open_connections = connections(&farm, 20);
    // The buckets have moved, so the filter must know the connections from before its start.
    let moved = |_| (Some(1), 1);
    farm.set_all(&moved);
    for choice in [FilterChoice::User, FilterChoice::User, FilterChoice::Automatic] {
        farm.choice = choice;
        farm.restart_filters(0);
        farm.set(0, &moved).expect("the filter is replaced");
        for connection in &mut open_connections {
            assert_eq!(connection.ask().expect("nothing was broken"), 0);
        }
        let links = shell(&farm, 0, "ip link");
        let in_user_mode = choice == FilterChoice::User;
        assert_eq!(
            (links.contains("havre-f"), links.contains("xdp")),
            (in_user_mode, !in_user_mode)
        );
    }
}

#[test]
fn a_refused_xdp_program_gives_way_to_user_mode_whose_bypass_is_reported() {
    need::root();
    need::programs(&["tc"]);
    let farm = FilterFarm::start(InterfaceKind::VmacDirected, &by_third);
    let node = farm.node(0);
    let set = farm.lab.machine(0).enter(|| {
        node.filters.clear(MODULE).map_err(io::Error::other)?;
        // No BPF file system can be mounted on a file.
        std::fs::remove_dir(bpffs::place(&node.state))?;
        std::fs::write(bpffs::place(&node.state), "")?;
        Ok(node.filters.set(MODULE, farm.table(0, &by_third), node.filters.ticket(MODULE)))
    });
    set.expect("the machine is on").expect("the filter can be set");
    assert_eq!(node.filters.modes()[0].1, Some(AttachMode::User));
    // This rule comes first among Havre's own rules, and takes every frame past them.
    let priority = "$(tc filter show dev net0 ingress | grep -om1 'pref 480[01]')";
    let rule = "protocol all handle ::1 u32 match u32 0 0 flowid 1:1";
    shell(&farm, 0, &format!("tc filter add dev net0 ingress {priority} {rule}"));
    let begun = Instant::now();
    let wanted = FilterEvent::Failed { error: "the packet filter on net0 was taken away".into() };
    while !node.events.lock().expect("never poisoned").contains(&wanted) {
        assert!(begun.elapsed() < Duration::from_secs(60), "the bypass goes unnoticed");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn connections_in_the_buckets_of_other_nodes_are_reported() {
    need::root();
    let mut farm = FilterFarm::start(invisible(), &|_| (Some(0), 0));
    let held = connections(&farm, 30);
    farm.set_all(&|_| (Some(1), 1));
    let end = Instant::now() + Duration::from_secs(60);
    loop {
        let event = farm.node(0).events.lock().expect("never poisoned").last().cloned();
        if let Some(FilterEvent::Connections { established, foreign, .. }) = &event
            && *established == 30
        {
            let mut wanted: Vec<u8> = held.iter().map(EchoConnection::bucket).collect();
            wanted.sort_unstable();
            wanted.dedup();
            if foreign[1].iter().collect::<Vec<_>>() == wanted {
                assert!(
                    foreign[0].is_empty(),
                    "no client is connected to the port that is balanced by address"
                );
                return;
            }
        }
        assert!(Instant::now() < end, "{event:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn a_filter_that_cannot_be_attached_reports_the_reason() {
    need::root();
    need::programs(&["ip"]);
    let mut farm = FilterFarm::start(invisible(), &by_third);
    let other = tempfile::tempdir().expect("a temporary directory");
    let occupied = farm.lab.machine(0).enter(|| {
        let dir = bpffs::mount(other.path())?;
        let all = interface::interfaces(&mut Netlink::open(NetlinkFamily::Route)?)?;
        let net0 = all.into_iter().find(|i| i.name == "net0").expect("the machine has net0");
        let mut second =
            InterfaceFilter::open("net0", net0.index, &dir).map_err(io::Error::other)?;
        let refused = second.set(&havre_ebpf::layout::InterfaceTable::EMPTY);
        let gone = InterfaceFilter::open("gone0", 99_999, &dir).map_err(io::Error::other)?;
        let mut gone = gone;
        let missing = gone.set(&havre_ebpf::layout::InterfaceTable::EMPTY);
        drop((second, gone));
        bpffs::unmount(other.path())?;
        Ok((refused, missing))
    });
    let (refused, missing) = occupied.expect("the machine is on");
    let text = refused.as_ref().err().map(ToString::to_string).unwrap_or_default();
    assert_matches!(refused, Err(FilterError::Occupied { .. }), "{text}");
    assert_matches!(missing, Err(FilterError::NoInterface { .. }));
    farm.kill(0);
    let left = farm.lab.machine(0).in_network(|| Command::new("ip").args(["link"]).output());
    let left = String::from_utf8_lossy(&left.expect("ip is installed").stdout).into_owned();
    assert!(!left.contains("xdp"), "cleared: {left}");
}
