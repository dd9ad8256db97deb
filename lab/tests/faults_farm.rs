//! Faults of a farm, as an operator meets them: a node that cannot filter, or that must not share,
//! says why and takes no traffic; it goes on by itself once the cause is gone. Needs root.
//! `--nocapture` shows every command and its answer.

use std::{
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use havre_core::status::State;
use havre_ebpf::layout::InterfaceTable;
use havre_lab::machines::{
    Lab,
    cluster::{ClusterSpec, ModuleSpec},
};
use havre_linux::network::{
    interface,
    netlink::{Netlink, NetlinkFamily},
    xdp::{InterfaceFilter, bpffs},
};
use havre_runtime::network::{
    cluster::{ClusterMembership, bundle::Bundle},
    redacted::Redacted,
};

use crate::{
    need,
    site::{LIMIT, OperatedCluster},
    support::program,
};

/// A farm `web` that shares the laboratory's virtual address. `hosts`: inside of `<group>`.
fn web(hosts: &str) -> ModuleSpec {
    let address = Lab::virtual_v4(0);
    let userconfig = format!(
        "<!DOCTYPE safe>\n<safe><service mode=\"farm\" boot=\"off\">\
         <farm pulse=\"100ms\"><lan name=\"net0\"/></farm>\
         <vip><interface_list><interface check=\"off\">\
         <virtual_interface type=\"vmac_invisible\">\
         <virtual_addr addr=\"{address}\" where=\"alias\" check=\"off\"/></virtual_interface>\
         </interface></interface_list><loadbalancing_list><group name=\"web\">{hosts}\
         <rule port=\"80\" proto=\"tcp\" filter=\"on_addr\"/></group></loadbalancing_list></vip>\
         <user/></service></safe>"
    );
    ModuleSpec { name: "web".to_owned(), userconfig, scripts: Vec::new() }
}

fn site() -> OperatedCluster {
    need::root();
    need::programs(&["curl", "ip"]);
    OperatedCluster::build(|_| ClusterSpec {
        nodes: vec!["node1".to_owned(), "node2".to_owned()],
        networks: 1,
        modules: vec![web("")],
        ..ClusterSpec::default()
    })
}

/// Whether a node takes traffic for the virtual address: it has it, and says that it is healthy.
fn takes(site: &OperatedCluster, node: usize) -> bool {
    let read = || interface::addresses(&mut Netlink::open(NetlinkFamily::Route)?);
    let all = site.cluster.lab().machine(node).enter(read).expect("addresses can be read");
    let held = all.iter().any(|address| address.addr == Lab::virtual_v4(0));
    let address = site.cluster.lab().machine(node).v4(0);
    let url = format!("http://{address}:9010/health/web");
    let said = site.run(node, Command::new("curl").args(["-s", "-o", "/dev/null", "-f", &url]));
    assert_eq!(held, said.ok, "address and health agree");
    held
}

/// Waits until a node serves this much of the farm.
#[track_caller]
fn serves(site: &OperatedCluster, node: usize, share: &str) {
    site.reaches(node, "web", &[State::Up]);
    site.says(node, "state", &["UP Ready", &format!("share          web {share}")]);
}

#[test]
fn a_node_that_cannot_filter_says_why_and_takes_nothing() {
    let mut site = site();
    site.start(0);

    // Another XDP program is attached.
    let place = site.directory.path().join("stranger");
    std::fs::create_dir(&place).expect("a new directory");
    let foreign = site.cluster.lab().machine(0).enter(|| {
        let all = interface::interfaces(&mut Netlink::open(NetlinkFamily::Route)?)?;
        let nic = all.iter().find(|interface| interface.name == "net0").expect("its card");
        let mount = bpffs::mount(&place)?;
        let mut filter =
            InterfaceFilter::open("net0", nic.index, &mount).map_err(std::io::Error::other)?;
        filter.set(&InterfaceTable::EMPTY).map_err(std::io::Error::other)?;
        Ok(filter)
    });
    let foreign = foreign.expect("root may attach a program");
    site.havre(0, "start -m web");
    let words = ["WAIT NotReady", "net0 already has another XDP program", "xdp off"];
    site.says(0, "state", &words);
    site.says(0, "log -m web", &words[1..]);
    assert!(!takes(&site, 0));
    let detached = site.cluster.lab().machine(0).enter(|| {
        foreign.detach()?;
        bpffs::unmount(&place)
    });
    detached.expect("it can be taken away");
    serves(&site, 0, "256/256 100%");
    assert!(takes(&site, 0));
    site.havre(0, "stop -m web");
    site.reaches(0, "web", &[State::Stop]);

    another_host_uses_the_address(&mut site);
    the_daemon_may_not_load_filters(&site);
    the_interface_can_run_no_filter(&mut site);

    // With everything in order again the module starts. This filter runs in generic mode, and the
    // trace says so.
    site.start(0);
    site.commands(0, "start -m web");
    serves(&site, 0, "256/256 100%");
    assert!(site.trace(0).contains("packet filter in generic mode"), "{}", site.trace(0));
}

#[test]
fn a_node_that_must_not_share_says_why_and_takes_nothing() {
    let mut site = site();

    // Names and powers are wrong: nothing is applied.
    let conf = |hosts: &str| web(hosts).userconfig;
    let folder = site.cluster.lab().machine(0).directory().join("changed");
    std::fs::create_dir_all(folder.join("conf")).expect("a new directory");
    let file = folder.join("conf/userconfig.xml");
    let hosts = "<cluster><host name=\"node1\" power=\"0\"/><host name=\"node9\"/></cluster>";
    std::fs::write(&file, conf(hosts)).expect("written");
    let check = format!("config check {}", file.display());
    let said = site.havre(0, &check);
    let words = "node9 is not a node of the cluster (did you mean \"node1\"?)";
    assert!(!said.ok && said.text.contains(words), "{said:?}");
    let hosts = hosts.replace("node9\"", "node2\" power=\"0\"");
    std::fs::write(&file, conf(&hosts)).expect("written");
    let said = site.havre(0, &check);
    let words = "every node of the group has power 0: nobody would answer";
    assert!(!said.ok && said.text.contains(words), "{said:?}");
    assert!(said.text.contains("give at least one node a power of 1 or more"), "{said:?}");

    // Another configuration on one node.
    let active = site.cluster.state_dir(1).join("active/web/conf/userconfig.xml");
    let text = std::fs::read_to_string(&active).expect("the configuration");
    std::fs::write(&active, text.replace("port=\"80\"", "port=\"81\"")).expect("written");
    site.start(0);
    site.start(1);
    site.commands(0, "start -m web");
    serves(&site, 0, "256/256 100%");
    site.commands(1, "start -m web");
    let signature = |node| site.cluster.status(node, "web").expect("it answers").signature;
    let (here, there) = (signature(1), signature(0));
    assert_ne!(here, there);
    let both = format!("{here:016x} here, {there:016x} on the other node");
    site.says(1, "state", &["WAIT NotReady", &both, "install the same one on both"]);
    site.says(0, "state", &["UP Ready", "node2 other configuration", "256/256"]);
    assert_eq!((takes(&site, 0), takes(&site, 1)), (true, false));
    site.stop(1);
    std::fs::write(&active, text).expect("written");

    // Another key: neither can read the other, and still only one serves.
    let present = ClusterMembership::load(&site.cluster.state_dir(1)).expect("a member");
    let key = Redacted::new([7; 32]);
    let outsider =
        ClusterMembership::of(Bundle { key, ..present.bundle().clone() }).expect("a bundle");
    outsider.install(&site.cluster.state_dir(1), true).expect("installed");
    site.start(1);
    site.commands(1, "start -m web");
    let words = ["node1", "another key", "havre cluster join"];
    site.says(1, "state", &words);
    site.says(1, "state", &["WAIT NotReady", "sealed with a wrong key"]);
    site.says(0, "state", &["UP Ready", "problem", "sealed with a wrong key", "256/256"]);
    assert_eq!((takes(&site, 0), takes(&site, 1)), (true, false));
    site.stop(1);
    present.install(&site.cluster.state_dir(1), true).expect("installed");
    site.start(1);
    site.commands(1, "start -m web");
    serves(&site, 0, "128/256 50%");
    serves(&site, 1, "128/256 50%");
}

fn another_host_uses_the_address(site: &mut OperatedCluster) {
    let address = Lab::virtual_v4(0);
    let client = |verb: &str| {
        let words = ["addr", verb, &format!("{address}/24"), "dev", "switch0"];
        let done = site.cluster.lab().as_client(|| Command::new("ip").args(words).status());
        assert!(done.expect("the program ip (package iproute2)").success(), "{verb}");
    };
    client("add");
    site.havre(0, "start -m web");
    let words = ["WAIT NotReady", "another host uses it", &address.to_string()];
    site.says(0, "state", &words);
    site.says(0, "log -m web", &words[1..]);
    assert!(!takes(site, 0));
    client("del");
    serves(site, 0, "256/256 100%");
    site.stop(0);
}

fn the_daemon_may_not_load_filters(site: &OperatedCluster) {
    let powers = [
        ("cap_bpf,cap_sys_admin", "needs CAP_BPF: "),
        ("cap_bpf,cap_perfmon,cap_sys_admin", "needs CAP_BPF and CAP_PERFMON: "),
        ("cap_net_admin,cap_sys_admin", "CAP_NET_ADMIN"),
    ];
    for (lacks, named) in powers.into_iter().filter(|_| need::program_for_part("capsh")) {
        let daemon = format!(
            "exec {} --state-dir {} daemon",
            program().display(),
            site.cluster.state_dir(0).display()
        );
        let mut command = Command::new("capsh");
        command.args([&format!("--drop={lacks}"), "--shell=/bin/sh", "--", "-c", &daemon]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let spawned = site.cluster.lab().machine(0).spawn(&mut command);
        let mut child = spawned.expect("capsh of libcap2-bin");
        let begun = Instant::now();
        while site.cluster.snapshot(0).is_none() {
            assert!(begun.elapsed() < LIMIT, "no answer without {lacks}");
            std::thread::sleep(Duration::from_millis(50));
        }
        site.havre(0, "start -m web");
        site.says(0, "state", &["WAIT NotReady", "net0", named, "AmbientCapabilities="]);
        assert!(!takes(site, 0), "without {lacks}");
        child.kill().expect("it runs");
        child.wait().expect("it ends");
    }
}

fn the_interface_can_run_no_filter(site: &mut OperatedCluster) {
    site.shell(0, "ip tuntap add dev tun9 mode tun && ip addr add 10.99.0.1/24 dev tun9");
    site.shell(0, "ip link set dev tun9 up");
    let active = site.cluster.state_dir(0).join("active/web/conf/userconfig.xml");
    let text = std::fs::read_to_string(&active).expect("the configuration");
    let there = text.replace(&Lab::virtual_v4(0).to_string(), "10.99.0.100");
    let there = there.replace("<interface ", "<interface name=\"tun9\" ");
    std::fs::write(&active, there).expect("written");
    // What ran when the daemon was killed goes on by itself.
    site.start(0);
    site.says(0, "state", &["WAIT NotReady", "tun9 is no Ethernet card: give the virtual address"]);
    let addresses = site.shell(0, "ip addr show dev tun9");
    assert!(!addresses.contains("10.99.0.100"), "{addresses}");
    assert!(!takes(site, 0));
    site.stop(0);
    std::fs::write(&active, text).expect("written");
}
