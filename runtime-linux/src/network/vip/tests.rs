//! Tests the choice of interface and prefix length for a virtual IP address.

use super::*;
use crate::network::interface::InterfaceAddress;

fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

fn interface(index: u32, name: &str) -> Interface {
    Interface {
        index,
        name: name.to_owned(),
        mac: Some([2, 0, 0, 0, 0, 1]),
        up: true,
        running: true,
        resolves: true,
        xdp: None,
        is_veth: false,
    }
}

fn own(index: u32, addr: &str, prefix: u8) -> InterfaceAddress {
    InterfaceAddress { index, addr: ip(addr), prefix }
}

fn node() -> MachineNetwork {
    MachineNetwork {
        interfaces: vec![interface(1, "eth0"), interface(2, "eth1"), interface(3, "eth2")],
        addresses: vec![own(1, "10.0.0.1", 16), own(2, "10.0.7.1", 24), own(3, "fd00::1", 64)],
    }
}

fn vip(addr: &str, name: Option<&str>, prefix: Option<u8>) -> VirtualIp {
    VirtualIp { addr: ip(addr), prefix, interface: name.map(str::to_owned), shared: false }
}

#[track_caller]
fn chosen(machine: &MachineNetwork, vip: &VirtualIp) -> (String, u8) {
    let AddressPlace { interface, address, .. } =
        machine.choose(vip, &[]).expect("an interface fits");
    assert_eq!(address.addr, vip.addr);
    assert_eq!(address.index, interface.index);
    (interface.name, address.prefix)
}

#[test]
fn an_address_goes_to_the_most_specific_subnet_with_a_host_prefix() {
    assert_eq!(chosen(&node(), &vip("10.0.7.9", None, None)), ("eth1".to_owned(), 32));
    assert_eq!(chosen(&node(), &vip("10.0.8.9", None, None)), ("eth0".to_owned(), 32));
    assert_eq!(chosen(&node(), &vip("fd00::9", None, None)), ("eth2".to_owned(), 128));
}

#[test]
fn a_named_interface_is_used_and_so_is_a_prefix_that_the_node_lacks() {
    let node = node();
    assert_eq!(chosen(&node, &vip("10.0.7.9", Some("eth0"), None)), ("eth0".to_owned(), 32));
    assert_eq!(chosen(&node, &vip("10.0.7.9", None, Some(24))), ("eth1".to_owned(), 32));
    assert_eq!(chosen(&node, &vip("10.0.7.9", None, Some(20))), ("eth1".to_owned(), 20));
    assert_eq!(chosen(&node, &vip("192.0.2.9", Some("eth0"), None)), ("eth0".to_owned(), 32));
    assert_eq!(chosen(&node, &vip("192.0.2.9", Some("eth0"), Some(24))), ("eth0".to_owned(), 24));
}

#[test]
fn a_running_interface_is_preferred_and_then_the_one_with_the_nodes_address() {
    let mut node = MachineNetwork {
        interfaces: vec![interface(1, "spare"), interface(2, "main"), interface(3, "third")],
        addresses: vec![own(1, "10.0.0.1", 24), own(2, "10.0.0.2", 24), own(3, "10.0.0.3", 24)],
    };
    let at_home = |node: &MachineNetwork, home: &str| {
        let chosen = node.choose(&vip("10.0.0.9", None, None), &[ip(home)]);
        chosen.expect("an interface fits").interface.name
    };
    assert_eq!(at_home(&node, "10.0.0.2"), "main");
    assert_eq!(at_home(&node, "10.0.0.3"), "third");
    assert_eq!(at_home(&node, "192.0.2.1"), "spare");
    node.interfaces[0].running = false;
    assert_eq!(at_home(&node, "10.0.0.1"), "main");
    node.interfaces[1].running = false;
    assert_eq!(at_home(&node, "10.0.0.2"), "third");
    node.interfaces[2].running = false;
    assert_eq!(at_home(&node, "10.0.0.2"), "main");
}

#[test]
fn an_address_moves_only_if_its_interface_is_gone_or_the_nodes_address_has_moved() {
    let mut node = node();
    let (vip, home) = (vip("10.0.7.9", None, None), NodeAddresses::default());
    let place = node.place(&vip, &home).expect("eth1 fits");
    let name = |node: &MachineNetwork| {
        node.another_place(&vip, &home, &place).map(|other| other.interface.name)
    };
    assert_eq!(name(&node), None);
    // While the node's address is missing, the virtual IP must not move to eth0's wider subnet.
    node.addresses.remove(1);
    assert_eq!(name(&node), None);
    node.interfaces.remove(1);
    assert_eq!(name(&node), None);
    // The interface is recreated, or the node's address has moved to a bridge.
    node.interfaces.push(interface(7, "eth1"));
    node.addresses.push(own(7, "10.0.7.1", 24));
    assert_eq!(name(&node), Some("eth1".to_owned()));
    node.interfaces.push(interface(2, "port"));
    assert_eq!(name(&node), Some("eth1".to_owned()));
}

#[test]
fn an_address_that_fits_nowhere_is_refused_with_the_remedy() {
    let error = node().choose(&vip("192.0.2.9", None, None), &[]).expect_err("no network has it");
    assert!(error.to_string().contains("name one with <interface"), "{error}");
    let unknown = vip("192.0.2.9", Some("wan"), None);
    let error = node().choose(&unknown, &[]).expect_err("no such interface");
    assert!(error.to_string().contains("there is no interface wan"), "{error}");
}

#[test]
fn a_leftover_of_the_address_itself_does_not_count_as_its_network() {
    let mut node = node();
    node.addresses.push(own(1, "10.0.7.9", 32));
    assert_eq!(chosen(&node, &vip("10.0.7.9", None, None)), ("eth1".to_owned(), 32));
}
