//! Tests the faults of a farm as an operator sees them. If a node cannot filter packets or must not
//! share the load, it reports the reason and takes no traffic. When the cause is removed, the node
//! resumes automatically.
//!
//! The tests need root. `--nocapture` shows every command and its output.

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
    filter::FilterChoice,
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

/// Returns a farm module `web` that shares the laboratory's virtual IP address. `hosts` is XML that
/// is inserted into the `<group>` element.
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
    site_with(web(""))
}

fn site_with(module: ModuleSpec) -> OperatedCluster {
    need::root();
    need::programs(&["curl", "ip"]);
    OperatedCluster::build(|_| ClusterSpec {
        nodes: vec!["node1".to_owned(), "node2".to_owned()],
        networks: 1,
        modules: vec![module],
        ..ClusterSpec::default()
    })
}

/// Returns whether a node takes traffic for the virtual IP. Also asserts that the node holds the
/// address if and only if its health check succeeds.
fn takes_traffic(site: &OperatedCluster, node: usize) -> bool {
    let read = || interface::addresses(&mut Netlink::open(NetlinkFamily::Route)?);
    let all = site.cluster.lab().machine(node).enter(read).expect("addresses can be read");
    let held = all.iter().any(|address| address.addr == Lab::virtual_v4(0));
    let address = site.cluster.lab().machine(node).v4(0);
    let url = format!("http://{address}:9010/health/web");
    let output = site.run(node, Command::new("curl").args(["-s", "-o", "/dev/null", "-f", &url]));
    assert_eq!(held, output.ok, "address and health agree");
    held
}

/// Waits until a node is UP and `havre state` shows that the node owns the given `share` of the
/// buckets (groups of clients).
#[track_caller]
fn wait_for_share(site: &OperatedCluster, node: usize, share: &str) {
    site.reaches(node, "web", &[State::Up]);
    site.says(node, "state", &["UP Ready", &format!("share          web {share}")]);
}

#[test]
fn a_node_that_cannot_filter_says_why_and_takes_nothing() {
    let mut site = site();
    site.start(0);

    // Attach another XDP program to the node's interface.
    let place = site.directory.path().join("foreign");
    std::fs::create_dir(&place).expect("a new directory");
    let foreign = site.cluster.lab().machine(0).enter(|| {
        let all = interface::interfaces(&mut Netlink::open(NetlinkFamily::Route)?)?;
        let nic =
            all.iter().find(|interface| interface.name == "net0").expect("the machine has net0");
        let mount = bpffs::mount(&place)?;
        let mut filter =
            InterfaceFilter::open("net0", nic.index, &mount).map_err(std::io::Error::other)?;
        filter.set(&InterfaceTable::EMPTY).map_err(std::io::Error::other)?;
        Ok(filter)
    });
    let foreign = foreign.expect("root may attach a program");
    site.havre(0, "start -m web");
    let expected = ["WAIT NotReady", "net0 already has another XDP program", "xdp off"];
    site.says(0, "state", &expected);
    site.says(0, "log -m web", &expected[1..]);
    assert!(!takes_traffic(&site, 0));
    let detached = site.cluster.lab().machine(0).enter(|| {
        foreign.detach()?;
        bpffs::unmount(&place)
    });
    detached.expect("it can be taken away");
    wait_for_share(&site, 0, "256/256 100%");
    assert!(takes_traffic(&site, 0));
    site.havre(0, "stop -m web");
    site.reaches(0, "web", &[State::Stop]);

    another_host_uses_the_address(&mut site);
    the_daemon_may_not_load_filters(&site);
    the_interface_can_run_no_filter(&mut site);

    // Once all faults are removed, the module starts. Its filter runs in generic mode, and the
    // daemon's trace must report that.
    site.start(0);
    site.commands(0, "start -m web");
    wait_for_share(&site, 0, "256/256 100%");
    assert!(site.trace(0).contains("packet filter in generic mode"), "{}", site.trace(0));
}

#[test]
fn a_node_that_loses_its_filter_finishes_its_stop_script_and_serves_again() {
    need::programs(&["tc"]);
    let stop = "#!/bin/sh\nsleep 3\nip address show net0 >\"$SAFEUSERVAR/stopped\"\n";
    let scripts = vec![("stop_both".to_owned(), stop.to_owned())];
    let mut site = site_with(ModuleSpec { scripts, ..web("") });
    site.cluster.filter_choice = Some(FilterChoice::User);
    site.start(0);
    site.havre(0, "start -m web");
    wait_for_share(&site, 0, "256/256 100%");
    let note = site.cluster.state_dir(0).join("var/web/stopped");
    let _ = std::fs::remove_file(&note);
    site.shell(0, "tc qdisc delete dev net0 clsact");
    site.says(0, "log -m web", &["the packet filter on net0 was taken away"]);
    wait_for_share(&site, 0, "256/256 100%");
    // The address is removed only after the stop script.
    let seen = std::fs::read_to_string(note).expect("the stop script has run to its end");
    assert!(seen.contains(&Lab::virtual_v4(0).to_string()), "{seen}");
    assert!(site.shell(0, "tc filter show dev net0 ingress").contains("havre-f"));

    site.shell(0, "tc filter add dev net0 ingress pref 1 protocol ip u32 match u32 0 0 flowid 1:1");
    site.says(0, "state", &["WAIT NotReady", "a tc rule with the priority 1 could bypass it"]);
}

#[test]
fn a_node_that_must_not_share_says_why_and_takes_nothing() {
    let mut site = site();

    // `havre config check` refuses an unknown node name. It also refuses a group if every node has
    // `power="0"`.
    let conf = |hosts: &str| web(hosts).userconfig;
    let folder = site.cluster.lab().machine(0).directory().join("changed");
    std::fs::create_dir_all(folder.join("conf")).expect("a new directory");
    let file = folder.join("conf/userconfig.xml");
    let hosts = "<cluster><host name=\"node1\" power=\"0\"/><host name=\"node9\"/></cluster>";
    std::fs::write(&file, conf(hosts)).expect("written");
    let check = format!("config check {}", file.display());
    let output = site.havre(0, &check);
    let expected = "node9 is not a node of the cluster (did you mean \"node1\"?)";
    assert!(!output.ok && output.text.contains(expected), "{output:?}");
    let hosts = hosts.replace("node9\"", "node2\" power=\"0\"");
    std::fs::write(&file, conf(&hosts)).expect("written");
    let output = site.havre(0, &check);
    let expected = "every node of the group has power 0, so no node would serve clients";
    assert!(!output.ok && output.text.contains(expected), "{output:?}");
    assert!(output.text.contains("give at least one node a power of 1 or more"), "{output:?}");

    // One node has a different configuration.
    let active = site.cluster.state_dir(1).join("active/web/conf/userconfig.xml");
    let text = std::fs::read_to_string(&active).expect("the configuration");
    std::fs::write(&active, text.replace("port=\"80\"", "port=\"81\"")).expect("written");
    site.start(0);
    site.start(1);
    site.commands(0, "start -m web");
    wait_for_share(&site, 0, "256/256 100%");
    site.commands(1, "start -m web");
    let signature = |node| site.cluster.status(node, "web").expect("it answers").signature;
    let (here, there) = (signature(1), signature(0));
    assert_ne!(here, there);
    let both = format!("{here:016x} here, {there:016x} on the other node");
    site.says(1, "state", &["WAIT NotReady", &both, "install the same one on both"]);
    site.says(0, "state", &["UP Ready", "node2 other configuration", "256/256"]);
    assert_eq!((takes_traffic(&site, 0), takes_traffic(&site, 1)), (true, false));
    site.stop(1);
    std::fs::write(&active, text).expect("written");

    // One node has a different cluster key, so neither node can read the other's heartbeats. Even
    // then, only one node may serve.
    let present = ClusterMembership::load(&site.cluster.state_dir(1)).expect("a member");
    let key = Redacted::new([7; 32]);
    let outsider =
        ClusterMembership::of(Bundle { key, ..present.bundle().clone() }).expect("a bundle");
    outsider.install(&site.cluster.state_dir(1), true).expect("installed");
    site.start(1);
    site.commands(1, "start -m web");
    let expected = ["node1", "another key", "havre cluster join"];
    site.says(1, "state", &expected);
    site.says(1, "state", &["WAIT NotReady", "sealed with a wrong key"]);
    site.says(0, "state", &["UP Ready", "problem", "sealed with a wrong key", "256/256"]);
    assert_eq!((takes_traffic(&site, 0), takes_traffic(&site, 1)), (true, false));
    site.stop(1);
    present.install(&site.cluster.state_dir(1), true).expect("installed");
    site.start(1);
    site.commands(1, "start -m web");
    wait_for_share(&site, 0, "128/256 50%");
    wait_for_share(&site, 1, "128/256 50%");
}

fn another_host_uses_the_address(site: &mut OperatedCluster) {
    let address = Lab::virtual_v4(0);
    let client = |verb: &str| {
        let arguments = ["addr", verb, &format!("{address}/24"), "dev", "switch0"];
        let done = site.cluster.lab().as_client(|| Command::new("ip").args(arguments).status());
        assert!(done.expect("the program ip (package iproute2)").success(), "{verb}");
    };
    client("add");
    site.havre(0, "start -m web");
    let expected = ["WAIT NotReady", "another host uses it", &address.to_string()];
    site.says(0, "state", &expected);
    site.says(0, "log -m web", &expected[1..]);
    assert!(!takes_traffic(site, 0));
    client("del");
    wait_for_share(site, 0, "256/256 100%");
    site.stop(0);
}

fn the_daemon_may_not_load_filters(site: &OperatedCluster) {
    let capabilities = [
        ("cap_bpf,cap_sys_admin", "needs CAP_BPF: "),
        ("cap_bpf,cap_perfmon,cap_sys_admin", "needs CAP_BPF and CAP_PERFMON: "),
        ("cap_net_admin,cap_sys_admin", "CAP_NET_ADMIN"),
    ];
    for (lacks, named) in capabilities.into_iter().filter(|_| need::program_for_part("capsh")) {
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
        assert!(!takes_traffic(site, 0), "without {lacks}");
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
    // The module was in the started state when the previous daemon was killed. The new daemon
    // therefore starts the module automatically.
    site.start(0);
    site.says(0, "state", &["WAIT NotReady", "tun9 is not an Ethernet interface"]);
    let addresses = site.shell(0, "ip addr show dev tun9");
    assert!(!addresses.contains("10.99.0.100"), "{addresses}");
    assert!(!takes_traffic(site, 0));
    site.stop(0);
    std::fs::write(&active, text).expect("written");
}
