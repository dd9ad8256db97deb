//! Tests the laboratory, which builds machines and networks from Linux namespaces. Also tests how
//! virtual IP addresses are handled on those machines. The tests check what the other machines
//! observe after a network cut, a power cut or a frozen daemon. They need root.

use std::{
    assert_matches,
    net::{IpAddr, TcpListener, TcpStream, UdpSocket},
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use havre_core::status::VirtualIp;
use havre_lab::machines::{Lab, SharedPath, holder_probe::HolderProbe};
use havre_linux::network::{
    arp,
    interface::{self, Interface},
    netlink::{Netlink, NetlinkFamily},
    packet::{ETHERTYPE_ARP, PacketSocket},
    vip::{
        AddressPermission, AddressSet, DuplicateDetection, VipError, VipSettings, VirtualAddresses,
    },
};

use crate::{need, support::program};

struct Fixture {
    lab: Lab,
    directory: tempfile::TempDir,
}

fn pair() -> Fixture {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let program = program();
    let mut lab = Lab::new(directory.path(), program, 1).expect("root may build a laboratory");
    let shared = SharedPath { path: directory.path().join("shared") };
    std::fs::create_dir(&shared.path).expect("a new directory");
    for name in ["one", "two"] {
        lab.add_machine(name, std::slice::from_ref(&shared)).expect("a machine can be added");
    }
    Fixture { lab, directory }
}

fn virtual_ip(addr: IpAddr) -> VirtualIp {
    VirtualIp { addr, prefix: None, interface: None, shared: false }
}

fn settings() -> VipSettings {
    VipSettings { tcp_reset: true, ..VipSettings::default() }
}

/// Returns whether a datagram from machine `from` arrives at machine `to`.
fn reaches(lab: &Lab, from: usize, to: usize) -> bool {
    let target = (IpAddr::from(lab.machine(to).v4(0)), 7000);
    let receiver = lab.machine(to).enter(|| UdpSocket::bind(target)).expect("a free port");
    receiver.set_read_timeout(Some(Duration::from_millis(200))).expect("a limit");
    lab.machine(from)
        .enter(|| UdpSocket::bind(("0.0.0.0", 0))?.send_to(b"x", target).map(drop))
        .is_ok()
        && receiver.recv(&mut [0; 8]).is_ok()
}

/// Returns whether datagrams arrive in both directions within ten seconds. The wait is needed
/// because a port that was unplugged takes up to a second to come up.
fn both_reach_soon(lab: &Lab) -> bool {
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(10) {
        if reaches(lab, 0, 1) && reaches(lab, 1, 0) {
            return true;
        }
    }
    false
}

#[test]
fn machines_reach_each_other_until_a_cut_and_again_after_the_repair() {
    need::root();
    let Fixture { lab, .. } = pair();
    assert!(both_reach_soon(&lab));
    lab.isolate(0, 0).expect("the port changes");
    assert!(!reaches(&lab, 0, 1) && !reaches(&lab, 1, 0));
    lab.repair(0, 0).expect("the port changes");
    assert!(both_reach_soon(&lab));
    lab.cut_one_way(0, 1, 0).expect("the neighbour table changes");
    assert!(!reaches(&lab, 0, 1) && reaches(&lab, 1, 0));
    lab.heal_one_way(0, 1, 0).expect("the neighbour table changes");
    assert!(both_reach_soon(&lab));
    lab.unplug(1, 0).expect("the port changes");
    assert!(!reaches(&lab, 0, 1) && !reaches(&lab, 1, 0));
    lab.repair(1, 0).expect("the port changes");
    assert!(both_reach_soon(&lab));
}

#[test]
fn a_power_cut_kills_everything_and_leaves_the_disk() {
    need::root();
    let Fixture { mut lab, directory } = pair();
    let file = directory.path().join("shared/file");
    let script = format!("echo $$ > {}; (setsid sleep 600 &); sleep 600", file.display());
    let mut command = Command::new("/bin/sh");
    command.arg("-c").arg(script).stdout(Stdio::null());
    let mut child = lab.machine(0).spawn(&mut command).expect("a shell starts");
    let begun = Instant::now();
    let content = loop {
        let content = lab.machine(0).enter(|| std::fs::read_to_string(&file));
        if let Ok(content) = content
            && !content.is_empty()
        {
            break content;
        }
        assert!(begun.elapsed() < Duration::from_secs(10), "the shell wrote nothing");
        std::thread::sleep(Duration::from_millis(5));
    };
    assert!(
        content.trim().parse::<u32>().is_ok_and(|pid| pid < 100),
        "the machine has its own PID namespace"
    );
    assert!(!file.exists(), "the machine's disk is not visible outside");
    assert!(!lab.machine(1).enter(|| Ok(file.exists())).expect("machine two is on"));
    lab.machine_mut(0).power_off().expect("the power can be cut");
    let status = child.wait().expect("it ended");
    assert!(!status.success(), "the shell was killed");
    lab.machine_mut(0).power_on().expect("the machine starts again");
    let again = lab.machine(0).enter(|| std::fs::read_to_string(&file)).expect("it is on disk");
    assert_eq!(again, content);
}

/// Returns the client's network interface, and a socket that receives the ARP frames on it.
fn client_interface(lab: &Lab) -> (Interface, PacketSocket) {
    lab.as_client(|| {
        let mut netlink = Netlink::open(NetlinkFamily::Route).expect("netlink opens");
        let all = interface::interfaces(&mut netlink).expect("interfaces can be read");
        let bridge = all.into_iter().find(|i| i.name == "switch0").expect("the bridge");
        let socket = PacketSocket::open(bridge.index, ETHERTYPE_ARP).expect("root may listen");
        (bridge, socket)
    })
}

#[test]
fn a_virtual_address_is_announced_at_once_and_moves_with_its_clients() {
    need::root();
    let Fixture { lab, .. } = pair();
    for addr in [IpAddr::from(Lab::virtual_v4(0)), IpAddr::from(Lab::virtual_v6(0))] {
        let hosts = [0, 1].map(|machine| {
            lab.machine(machine)
                .enter(|| VirtualAddresses::start(settings()))
                .expect("the keeper starts")
        });
        // Only the shortest of several measurements is checked, because a busy machine can stall
        // any thread.
        let (mut to_set, mut to_reach) = (Duration::MAX, Duration::MAX);
        for _ in 0..3 {
            for (machine, host) in hosts.iter().enumerate() {
                let begun = Instant::now();
                let listener = lab.machine(machine).enter(|| {
                    host.add(&virtual_ip(addr)).expect("no other machine has the address");
                    TcpListener::bind((addr, 7100))
                });
                to_set = to_set.min(begun.elapsed());
                let _listener = listener.expect("the address is set");
                assert_eq!(host.held(), [addr]);
                let begun = Instant::now();
                lab.as_client(|| {
                    TcpStream::connect_timeout(&(addr, 7100).into(), Duration::from_secs(10))
                })
                .expect("clients reach the new holder");
                to_reach = to_reach.min(begun.elapsed());
                let removed = lab.machine(machine).enter(|| Ok(host.remove(addr)));
                assert!(removed.expect("the machine is on").expect("the kernel accepts"));
                let again = lab.machine(machine).enter(|| Ok(host.remove(addr)));
                assert!(!again.expect("the machine is on").expect("removing twice is no error"));
            }
        }
        assert!(to_set < Duration::from_millis(200), "{to_set:?} to set {addr}");
        assert!(to_reach < Duration::from_millis(100), "{to_reach:?} to reach {addr}");
    }
}

#[test]
fn an_announcement_reaches_every_host_and_is_repeated() {
    need::root();
    let Fixture { lab, .. } = pair();
    let (bridge, socket) = client_interface(&lab);
    let own = bridge.mac.expect("bridges have an Ethernet address");
    let vip = Lab::virtual_v4(0);
    let host =
        lab.machine(0).enter(|| VirtualAddresses::start(settings())).expect("the keeper starts");
    lab.machine(0)
        .enter(|| Ok(host.add(&virtual_ip(vip.into()))))
        .expect("the machine is on")
        .expect("no other machine has the address");
    let end = Instant::now() + Duration::from_millis(1_500);
    let mut buffer = [0; 128];
    let mut claims = 0;
    while let Some(frame) = socket.receive(&mut buffer, end).expect("the socket works") {
        claims += u32::from(arp::claimant(frame, own, vip).is_some());
    }
    // Ten frames are expected: the first announcement and four repetitions, with two frames each.
    // On a busy machine, some may arrive too late to be counted. There may also be more, because
    // the repetitions start again when the interface comes up.
    assert!((4..=24).contains(&claims), "{claims} frames");
}

#[test]
fn an_interface_that_gets_a_new_ethernet_address_is_announced_with_that_address() {
    need::root();
    need::programs(&["ip"]);
    let Fixture { lab, .. } = pair();
    let (bridge, socket) = client_interface(&lab);
    let own = bridge.mac.expect("bridges have an Ethernet address");
    let vip = Lab::virtual_v4(0);
    let host =
        lab.machine(0).enter(|| VirtualAddresses::start(settings())).expect("the keeper starts");
    let add = || Ok(host.add(&virtual_ip(vip.into())));
    lab.machine(0)
        .enter(add)
        .expect("the machine is on")
        .expect("no other machine has the address");
    let ip = ["link", "set", "net0", "address", "02:00:00:00:00:77"];
    let changed = lab.machine(0).in_network(|| Command::new("ip").args(ip).status());
    assert!(changed.expect("ip is installed").success());
    let new = [2, 0, 0, 0, 0, 0x77];
    let (mut buffer, mut fresh) = ([0; 128], 0);
    let end = Instant::now() + Duration::from_secs(20);
    // Wait for several announcements, so that a late frame with the old Ethernet address would be
    // detected.
    while fresh < 6 {
        let frame = socket.receive(&mut buffer, end).expect("the socket works");
        let frame = frame.expect("the change is announced");
        match arp::claimant(frame, own, vip) {
            Some(mac) if mac == new => fresh += 1,
            Some(mac) => {
                assert_eq!(fresh, 0, "{mac:x?} is announced, but no interface has this address")
            }
            None => {}
        }
    }
}

#[test]
fn the_nodes_own_address_can_be_added_again_and_outlives_the_virtual_one() {
    need::root();
    let Fixture { lab, .. } = pair();
    let machine = lab.machine(0);
    let vip = IpAddr::from(Lab::virtual_v4(0));
    // Use the kernel's default setting. With it, the kernel removes a subnet's secondary addresses
    // whenever the primary address is removed.
    let off = || {
        ["all", "net0"].iter().try_for_each(|name| {
            let file = format!("/proc/sys/net/ipv4/conf/{name}/promote_secondaries");
            std::fs::write(file, "0")
        })
    };
    machine.in_network(off).expect("root may say so");
    let host = machine.enter(|| VirtualAddresses::start(settings())).expect("the keeper starts");
    let add = || Ok(host.add(&virtual_ip(vip)));
    machine.enter(add).expect("the machine is on").expect("no other machine has the address");
    let own = IpAddr::from(machine.v4(0));
    let find = |addr| {
        let read = || interface::addresses(&mut Netlink::open(NetlinkFamily::Route)?);
        let all = machine.enter(read).expect("addresses can be read");
        all.into_iter().find(|a| a.addr == addr)
    };
    let before = find(own).expect("it is set");
    let set_own = |set: bool| {
        let change = || {
            let mut netlink = Netlink::open(NetlinkFamily::Route)?;
            if set {
                interface::set_address_for_ever(&mut netlink, before)
            } else {
                interface::remove_address(&mut netlink, before).map(drop)
            }
        };
        machine.enter(change).expect("root may do that");
    };
    set_own(false);
    // The virtual IP is now the only address in the subnet. The periodic renewal of its lifetime
    // could therefore make it the subnet's primary address. Wait for more than two renewals, to
    // give that a chance to happen.
    std::thread::sleep(Duration::from_millis(1_200));
    set_own(true);
    let end = Instant::now() + Duration::from_secs(10);
    while find(vip).is_none() {
        assert!(Instant::now() < end, "the virtual address does not come back");
        std::thread::sleep(Duration::from_millis(10));
    }
    let removed = machine.enter(|| Ok(host.remove(vip))).expect("the machine is on");
    assert!(removed.expect("the kernel accepts"));
    assert_eq!((find(vip), find(own)), (None, Some(before)));
}

#[test]
fn an_address_in_use_is_refused_and_names_the_holder() {
    need::root();
    let Fixture { lab, .. } = pair();
    for addr in [IpAddr::from(Lab::virtual_v4(0)), IpAddr::from(Lab::virtual_v6(0))] {
        let [first, second] = [0, 1].map(|machine| {
            lab.machine(machine)
                .enter(|| VirtualAddresses::start(settings()))
                .expect("the keeper starts")
        });
        let add = |machine: usize, host: &VirtualAddresses| {
            lab.machine(machine).enter(|| Ok(host.add(&virtual_ip(addr)))).expect("it is on")
        };
        add(0, &first).expect("no other machine has the address");
        let error = add(1, &second).expect_err("machine one has it");
        assert_matches!(error, VipError::InUse { .. }, "{error}");
        assert!(error.to_string().contains("another host uses it"), "{error}");
        assert!(second.held().is_empty());
        // The first machine still has the address. The address would have expired by now, but a
        // background thread keeps renewing it.
        assert_eq!(holders(&lab, addr), [true, false]);
    }
}

/// Returns for each machine whether it has the address.
fn holders(lab: &Lab, addr: IpAddr) -> [bool; 2] {
    [0, 1].map(|machine| {
        lab.machine(machine)
            .enter(|| interface::addresses(&mut Netlink::open(NetlinkFamily::Route)?))
            .expect("the machine is on")
            .iter()
            .any(|a| a.addr == addr)
    })
}

/// Adds an address to a machine. The address expires after `lifetime_s` seconds, because no daemon
/// renews it.
fn set_address(lab: &Lab, machine: usize, addr: IpAddr, lifetime_s: u32) {
    let set = || {
        let mut netlink = Netlink::open(NetlinkFamily::Route)?;
        let all = interface::interfaces(&mut netlink)?;
        let index = all.iter().find(|i| i.name == "net0").expect("its interface").index;
        let address = interface::InterfaceAddress { index, addr, prefix: 24 };
        interface::set_address(&mut netlink, address, lifetime_s)
    };
    lab.machine(machine).enter(set).expect("root may set addresses");
}

#[test]
fn an_address_that_is_not_renewed_expires_and_the_other_node_gets_it() {
    need::root();
    let Fixture { lab, .. } = pair();
    let addr = IpAddr::from(Lab::virtual_v4(0));
    // Imitate a daemon that added the address with the usual lifetime and then froze.
    set_address(&lab, 0, addr, havre_linux::network::vip::LIFETIME_S);
    let second =
        lab.machine(1).enter(|| VirtualAddresses::start(settings())).expect("the keeper starts");
    let begun = Instant::now();
    let add = || lab.machine(1).enter(|| Ok(second.add(&virtual_ip(addr)))).expect("it is on");
    let probes = [0, 1].map(|n| HolderProbe::new(lab.machine(n), addr).expect("descriptors"));
    std::thread::scope(|scope| {
        // Retry if the addition times out, because the kernel may expire the address late on a busy
        // machine.
        let adding = scope.spawn(|| {
            loop {
                match add() {
                    Err(VipError::InUse { .. }) if begun.elapsed() < Duration::from_secs(10) => {}
                    done => return done,
                }
            }
        });
        while !adding.is_finished() {
            assert!(!HolderProbe::both_hold(&probes), "two holders");
            std::thread::sleep(Duration::from_millis(1));
        }
        adding.join().expect("no panic").expect("the first one's lifetime ended");
    });
    let took = begun.elapsed();
    eprintln!("the address of a frozen holder was free after {took:?}");
    assert!(took < Duration::from_secs(10), "{took:?}");
    assert_eq!(holders(&lab, addr), [false, true]);
}

/// When a daemon resumes after a long pause, it may have lost the permission to hold the address.
/// Some of its threads have not noticed the pause yet, but they must not add the address again.
#[test]
fn an_externally_removed_address_is_restored_only_while_the_node_may_hold_it() {
    need::root();
    let Fixture { lab, .. } = pair();
    let addr = IpAddr::from(Lab::virtual_v4(0));
    let allowed = Arc::new(AtomicBool::new(true));
    let is_allowed = Arc::clone(&allowed);
    let host = lab
        .machine(0)
        .enter(|| VirtualAddresses::start(settings()))
        .expect("the keeper starts")
        .while_allowed(AddressPermission::new(move || is_allowed.load(Ordering::Relaxed)));
    let add = || lab.machine(0).enter(|| Ok(host.add(&virtual_ip(addr)))).expect("it is on");
    let take_away = || {
        let remove = || {
            let mut netlink = Netlink::open(NetlinkFamily::Route)?;
            let all = interface::addresses(&mut netlink)?;
            let set = all.into_iter().find(|a| a.addr == addr).expect("it is set");
            interface::remove_address(&mut netlink, set)
        };
        assert!(lab.machine(0).enter(remove).expect("root may remove addresses"));
    };
    add().expect("no other machine has the address");
    take_away();
    let begun = Instant::now();
    while !holders(&lab, addr)[0] {
        assert!(begun.elapsed() < Duration::from_secs(5), "it does not come back");
        std::thread::sleep(Duration::from_millis(5));
    }
    allowed.store(false, Ordering::Relaxed);
    // Let a renewal that is in progress finish.
    std::thread::sleep(Duration::from_millis(100));
    take_away();
    // Watch for more than two renewal periods.
    let end = Instant::now() + Duration::from_millis(1_200);
    while Instant::now() < end {
        assert_eq!(holders(&lab, addr), [false, false], "set although it is not allowed");
        std::thread::sleep(Duration::from_millis(5));
    }
    let error = add().expect_err("the node may not have it");
    assert_matches!(error, VipError::TooLate { .. }, "{error}");
    assert_eq!(holders(&lab, addr), [false, false]);
}

#[test]
fn a_removal_overtakes_a_pending_addition() {
    need::root();
    let Fixture { lab, .. } = pair();
    let addr = IpAddr::from(Lab::virtual_v4(0));
    let host =
        lab.machine(0).enter(|| VirtualAddresses::start(settings())).expect("the keeper starts");
    // Give the address to the other machine, so that the addition keeps waiting until its timeout.
    set_address(&lab, 1, addr, 600);
    let command = host.command(addr);
    let add = || Ok(host.carry_out(&virtual_ip(addr), command, DuplicateDetection::Thorough));
    let result = std::thread::scope(|scope| {
        let adding = scope.spawn(|| lab.machine(0).enter(add).expect("it is on"));
        std::thread::sleep(Duration::from_millis(50));
        let begun = Instant::now();
        lab.machine(0).enter(|| Ok(host.remove(addr))).expect("it is on").expect("removed");
        let took = begun.elapsed();
        assert!(took < Duration::from_secs(1), "removal waited for the addition: {took:?}");
        adding.join().expect("no panic")
    });
    assert_matches!(result, Err(VipError::Withdrawn { .. }));
    assert_eq!(holders(&lab, addr), [false, true]);
}

#[test]
fn nothing_is_left_of_a_laboratory_that_ended() {
    need::root();
    let Fixture { lab, directory } = pair();
    let first = lab.machine(0).first_process().expect("it is on");
    drop(lab);
    // The machine's init process is the last of its processes to exit. It remains a zombie if no
    // process is left to reap it, so a zombie counts as ended.
    let ended = || {
        let stat = std::fs::read_to_string(format!("/proc/{first}/stat")).unwrap_or_default();
        stat.rsplit_once(") ").is_none_or(|(_, rest)| rest.starts_with(['Z', 'X']))
    };
    let begun = Instant::now();
    while !ended() {
        assert!(begun.elapsed() < Duration::from_secs(10), "process {first} still runs");
        std::thread::sleep(Duration::from_millis(5));
    }
    let mounts = std::fs::read_to_string("/proc/self/mounts").expect("proc is mounted");
    assert!(!mounts.contains(&directory.path().display().to_string()), "{mounts}");
}
