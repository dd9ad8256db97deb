//! Tests of sockets on the loopback network.

use std::time::Duration;

use havre_core::{
    config::cluster::{ClusterConfig, Lan, LanNode, WitnessAddress},
    effect::Route,
};
use tokio::time::timeout;

use super::*;

fn free_port() -> u16 {
    let socket = std::net::UdpSocket::bind(("127.0.0.1", 0)).expect("a free port");
    socket.local_addr().expect("bound").port()
}

fn config(addresses: &[[&str; 2]]) -> ClusterConfig {
    let lan = |(index, pair): (usize, &[&str; 2])| Lan {
        name: format!("lan{index}"),
        command: false,
        nodes: (0u16..)
            .zip(pair)
            .map(|(node, addr)| LanNode {
                node: NodeId(node),
                addr: (*addr).to_owned(),
                local_addr: None,
            })
            .collect(),
    };
    ClusterConfig {
        port: free_port(),
        nodes: vec!["node1".to_owned(), "node2".to_owned()],
        lans: addresses.iter().enumerate().map(lan).collect(),
        witness: None,
        history: Default::default(),
    }
}

fn open(config: &ClusterConfig, node: u16) -> UdpNet {
    UdpNet::open(config, NodeId(node), &HostNames::default())
}

fn on_runtime(test: impl Future<Output = ()>) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(test);
}

#[test]
fn datagrams_arrive_on_each_network_with_its_link_id() {
    on_runtime(async {
        let config = config(&[["127.0.0.1", "127.0.0.2"], ["127.0.1.1", "127.0.1.2"]]);
        let one = open(&config, 0);
        let two = open(&config, 1);
        let peers = one.peers();
        for (link, address) in peers.along(NodeId(1), Route::All) {
            one.send(link, address, &[7, u8::try_from(link.0).expect("small")]);
        }
        let mut arrived = Vec::new();
        for _ in 0..2 {
            let datagram = timeout(Duration::from_secs(5), two.receive()).await.expect("arrives");
            arrived.push((datagram.link, datagram.bytes));
        }
        arrived.sort();
        assert_eq!(arrived, [(LinkId(0), vec![7, 0]), (LinkId(1), vec![7, 1])]);
        assert_eq!(two.try_receive(), None);
    });
}

#[test]
fn datagrams_that_wait_in_the_socket_are_taken_without_waiting() {
    on_runtime(async {
        let config = config(&[["127.0.0.1", "127.0.0.2"]]);
        let one = open(&config, 0);
        let two = open(&config, 1);
        let to = SocketAddr::from(([127, 0, 0, 2], config.port));
        for number in 0..10 {
            one.send(LinkId(0), to, &[number]);
        }
        let first = timeout(Duration::from_secs(5), two.receive()).await.expect("arrives");
        let mut numbers = vec![first.bytes[0]];
        while let Some(datagram) = two.try_receive() {
            numbers.push(datagram.bytes[0]);
        }
        assert_eq!(numbers, (0..10).collect::<Vec<u8>>());
    });
}

#[test]
fn a_port_in_use_and_a_missing_address_are_told_apart_and_tried_again() {
    on_runtime(async {
        let config = config(&[["127.0.0.1", "127.0.0.2"], ["192.0.2.1", "192.0.2.2"]]);
        let outsider = std::net::UdpSocket::bind(("127.0.0.1", config.port)).expect("it is free");
        let net = open(&config, 0);
        assert_eq!(net.local_address(), None);
        let [taken, missing] = &net.problems()[..] else { panic!("{:?}", net.problems()) };
        assert!(taken.contains("is in use on 127.0.0.1: stop the other program"), "{taken}");
        assert!(missing.contains("192.0.2.1: add that address"), "{missing}");
        drop(outsider);
        assert!(net.refresh().is_none());
        assert_eq!(net.local_address(), Some(SocketAddr::from(([127, 0, 0, 1], config.port))));
        assert_eq!(net.problems().len(), 1);
    });
}

#[test]
fn the_witness_is_reached_through_a_socket_of_its_own() {
    on_runtime(async {
        let witness = tokio::net::UdpSocket::bind("127.0.0.1:0").await.expect("binds");
        let mut config = config(&[["127.0.0.1", "127.0.0.2"]]);
        let address = witness.local_addr().expect("bound");
        config.witness =
            Some(WitnessAddress { addr: "127.0.0.1".to_owned(), port: address.port() });
        let net = open(&config, 0);
        let peers = net.peers();
        let ways = peers.along(NodeId::WITNESS, Route::All);
        assert_eq!(ways, [(LinkId::WITNESS, address)]);
        net.send(LinkId::WITNESS, address, b"question");
        let mut bytes = [0; 32];
        let received = timeout(Duration::from_secs(5), witness.recv_from(&mut bytes)).await;
        let (_, from) = received.expect("arrives").expect("receives");
        witness.send_to(b"answer", from).await.expect("sends");
        let datagram = timeout(Duration::from_secs(5), net.receive()).await.expect("arrives");
        assert_eq!((datagram.link, &datagram.bytes[..]), (LinkId::WITNESS, &b"answer"[..]));
    });
}

#[test]
fn the_error_for_an_unresolvable_name_contains_the_name() {
    let error = resolve("no-such-host.invalid", 1).expect_err("reserved by RFC 2606");
    assert!(error.to_string().contains("no-such-host.invalid"), "{error}");
    let found = resolve("[::1]", 9).expect("a literal");
    assert_eq!(found, [SocketAddr::from((Ipv6Addr::LOCALHOST, 9))]);
}

#[test]
fn unresolvable_names_are_reported_and_do_not_prevent_startup() {
    on_runtime(async {
        let mut config = config(&[["127.0.0.1", "two.invalid"], ["one.invalid", "127.0.0.2"]]);
        config.witness = Some(WitnessAddress { addr: "three.invalid".to_owned(), port: 1 });
        let reported = std::rc::Rc::new(RefCell::new(Vec::new()));
        let log = std::rc::Rc::clone(&reported);
        let net = open(&config, 0);
        let net = net.telling(move |text| log.borrow_mut().push(text.to_owned()));
        // Lookups of unknown names may be slow.
        net.lans
            .as_ref()
            .expect("a node's")
            .names_for_tests()
            .wait(&["one.invalid", "two.invalid", "three.invalid"], Duration::from_secs(60));
        assert!(net.refresh().is_none());
        let problems = net.problems();
        for name in ["one.invalid", "two.invalid", "three.invalid"] {
            let known = problems.iter().any(|text| text.contains(name) && text.contains("repair"));
            assert!(known, "{name}: {problems:?}");
        }
        assert!(reported.borrow().is_empty(), "a new problem is not reported yet");
        let later = Instant::now() + WAIT_LIMIT;
        net.note(later, problems.clone());
        net.note(later, problems.clone());
        assert_eq!(*reported.borrow(), problems);
    });
}

/// Runs `test` on a two-node network that is configured by name. `memory` is the content of the
/// saved address file, and `has` lists this machine's addresses.
fn named(memory: &str, has: &[&str], test: impl FnOnce(&LocalNetworks, &dyn Fn() -> AddressPlan)) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("names");
    std::fs::write(&file, memory).expect("written");
    let config = config(&[["one.invalid", "two.invalid"]]);
    let lans = LocalNetworks::new(&config, NodeId(0), HostNames::remembered(&file));
    let has: Vec<IpAddr> = has.iter().map(|addr| addr.parse().expect("an address")).collect();
    test(&lans, &|| lans.refresh(&|_| None, &|addr| has.contains(&addr)));
}

fn ips(addresses: impl IntoIterator<Item = SocketAddr>) -> Vec<String> {
    addresses.into_iter().map(|address| address.ip().to_string()).collect()
}

#[test]
fn a_node_listens_on_its_resolved_address_but_never_on_loopback() {
    let memory = "one.invalid 127.0.1.1 10.0.0.11 fd00::11\ntwo.invalid 10.0.0.12\n";
    named(memory, &["127.0.1.1", "10.0.0.11"], |lans, look| {
        let wanted = look();
        assert_eq!(ips(wanted.locals.into_iter().flatten()), ["10.0.0.11"]);
        assert_eq!(ips(lans.peers().on(NodeId(0), LinkId(0))), ["10.0.0.11"]);
        assert_eq!(ips(lans.peers().on(NodeId(1), LinkId(0))), ["10.0.0.12"]);
    });
}

#[test]
fn only_the_nearest_address_is_used_once_a_member_replies() {
    let memory = "one.invalid 10.0.0.11\ntwo.invalid 192.168.5.12 10.0.0.12 127.0.1.1\n";
    named(memory, &["10.0.0.11"], |lans, look| {
        look();
        let to = || ips(lans.peers().on(NodeId(1), LinkId(0)));
        assert_eq!(to(), ["192.168.5.12", "10.0.0.12"]);
        let port = lans.peers().on(NodeId(1), LinkId(0))[0].port();
        lans.peers().heard(NodeId(1), LinkId(0), SocketAddr::from(([10, 0, 0, 12], port)));
        look();
        assert_eq!(to(), ["10.0.0.12"]);
        // Once the member stops responding, all its addresses are tried again.
        for _ in 0..5 {
            lans.peers().along(NodeId(1), Route::All);
            look();
        }
        assert_eq!(to(), ["10.0.0.12", "192.168.5.12"]);
    });
}

#[test]
fn a_member_name_that_resolves_to_loopback_is_reported() {
    let memory = "one.invalid 10.0.0.11\ntwo.invalid 127.0.1.1\n";
    named(memory, &["10.0.0.11"], |lans, look| {
        lans.names_for_tests().wait(&["two.invalid"], Duration::from_secs(60));
        let problems = look().problems;
        assert!(problems.iter().any(|text| text.contains("/etc/hosts")), "{problems:?}");
        assert!(lans.peers().along(NodeId(1), Route::All).is_empty());
    });
}
