//! Tests the standalone witness with two real nodes, by running the commands of witness.md in
//! docs/user.

use std::{env, fs, path::PathBuf, process::Command};

use havre_core::status::State;
use havre_lab::machines::{Lab, servers::output_of};

use super::{DATA, SHOP, WITNESS, connect};
use crate::{
    need,
    package_support::{PackageSite, packaging},
    page_support::ManualPage,
    site::until,
};

const IN_CONTAINER: &str = "podman exec havre-witness havre";

/// Boots three servers, and starts the daemons of the two nodes.
fn boot() -> PackageSite {
    let mut site = PackageSite::boot_like_host(DATA);
    for node in 0..2 {
        site.servers.install_program(node).expect("the node is on");
        site.write(node, "/etc/systemd/system/shop.service", SHOP);
        site.on(node, "systemctl enable --now havre");
    }
    site
}

/// Builds the archive for an architecture, and puts it in the witness's home folder. To test
/// archives that exist already, set `HAVRE_WITNESS_ARCHIVES` to their folder.
fn bring(site: &PackageSite, architecture: &str) {
    let folder = env::var_os("HAVRE_WITNESS_ARCHIVES").map(PathBuf::from).unwrap_or_else(|| {
        need::programs(&[&format!("{architecture}-linux-gnu-gcc")]);
        let mut pack = Command::new(packaging().join("pack.sh"));
        pack.args([&format!("witness-{architecture}"), "--fast", "--out"]);
        output_of(pack.arg(site.servers.shared())).expect("it is packed");
        site.servers.shared()
    });
    let end = format!("-linux-{architecture}.tar.gz");
    let mut names = fs::read_dir(&folder).expect("a folder").flatten().map(|file| file.file_name());
    let is_it = |name: &str| name.starts_with("havre-witness-") && name.ends_with(&end);
    let name = names.find(|name| name.to_str().is_some_and(is_it)).expect("an archive");
    fs::copy(folder.join(&name), site.servers.path(WITNESS, "/root").join(name)).expect("copies");
}

fn join_by_code(site: &mut PackageSite, printed: &str) {
    let machine = |number, printed: &str| {
        let line = printed.lines().find(|line| line.starts_with("Setup code")).expect("a code");
        format!("{}={}", Lab::machine_v4(0, number), line.rsplit(' ').next().expect("a word"))
    };
    let (server, witness) = (machine(1, &site.on(1, "havre setup")), machine(WITNESS, printed));
    site.on(0, &format!("havre setup --server {server} --witness {witness}"));
}

/// Creates the cluster on the command line. `join` is the witness's command.
fn join_by_bundle(site: &mut PackageSite, join: &str) {
    assert!(include_str!("../../../docs/user/witness.md").contains(&format!("`{join}`")));
    site.write(0, "cluster.xml", ManualPage::read("install.md").blocks("xml")[0]);
    site.on(0, "havre cluster init --config cluster.xml --node node1");
    site.on(0, "scp havre-node2.bundle root@node2:");
    site.on(0, "scp havre-witness.bundle root@witness:");
    site.on(1, "havre cluster join havre-node2.bundle");
    site.on(WITNESS, join);
}

fn reaches(site: &PackageSite, node: usize, state: State) {
    let is_there = || site.servers.status(node, "shop").filter(|status| status.state == state);
    until(is_there, || format!("node {node} is not {state:?}"));
}

/// Protects the shop, restarts the witness with the command `restart`, and cuts the primary's
/// power. The secondary can take over only with the vote of the restarted witness.
fn fails_over(site: &mut PackageSite, restart: &str) {
    for node in 0..2 {
        until(|| site.servers.shell(node, "havre -H '*' level").ok(), || "no cluster".to_owned());
    }
    let module = packaging().join("../../modules/mirror");
    let mut package = Command::new(crate::support::program());
    package.args(["module", "package", "--from"]).arg(module);
    output_of(package.arg(site.servers.path(0, "/srv/mirror.safe"))).expect("it is packed");
    let address = Lab::virtual_v4(0);
    let values = format!("--set SERVICES=shop --set DIRECTORY={DATA} --set VIRTUAL_IP={address}");
    site.on(0, &format!("havre module install /srv/mirror.safe -m shop {values}"));
    site.on(0, "havre module config -m shop; havre prim -m shop; havre waitstate -m shop ALONE");
    site.on(1, "havre second -m shop");
    reaches(site, 0, State::Prim);
    reaches(site, 1, State::Second);
    connect(site).append("before the failover").expect("the shop acknowledges");
    site.on(WITNESS, restart);
    site.servers.power_off(0).expect("the server can be switched off");
    reaches(site, 1, State::Alone);
    assert_eq!(connect(site).read().expect("node2 serves"), ["before the failover"]);
}

/// Checks that the witness's service has no privileges, and has closed the port of the set-up.
fn is_confined(site: &mut PackageSite) {
    assert_eq!(super::user_of_witness(site, WITNESS), "havre-witness");
    assert_eq!(site.on(WITNESS, "ss -Htln sport = :9452"), "");
}

#[test]
fn an_unprivileged_witness_joins_by_its_code_and_decides_a_failover() {
    let mut site = boot();
    let parts = ["systemd/havre-witness.service", "systemd/witness-user.conf"];
    let parts = parts.into_iter().chain(["witness/standalone.conf"]);
    let unit: String =
        parts.map(|part| fs::read_to_string(packaging().join(part)).expect("a file")).collect();
    site.write(WITNESS, "havre-witness-1/havre-witness.service", &unit);
    site.write(WITNESS, "havre-witness-1/havre", "#!/bin/sh\nexec /.lab/havre \"$@\"\n");
    site.on(WITNESS, "tar -czf havre-witness-1.tar.gz havre-witness-1");
    let printed = site.follow("witness.md", "Run it as a service");
    join_by_code(&mut site, &printed);
    fails_over(&mut site, "systemctl restart havre-witness");
    is_confined(&mut site);
}

#[test]
#[ignore = "soak: builds the program for another target"]
fn the_static_witness_for_aarch64_decides_a_failover_under_qemu_user() {
    need::programs(&["qemu-aarch64"]);
    let mut site = boot();
    bring(&site, "aarch64");
    let emulated = "#!/bin/sh\nexec qemu-aarch64 /opt/havre \"$@\"\n";
    site.write(WITNESS, "emulated", emulated);
    // The emulator generates code while it runs.
    let setting = "[Service]\nMemoryDenyWriteExecute=no\nWatchdogSec=0\n";
    site.write(WITNESS, "/etc/systemd/system/havre-witness.service.d/qemu.conf", setting);
    let page = ManualPage::read("witness.md").section("Run it as a service");
    let both = "*/havre /opt/; install emulated /usr/local/bin/havre";
    let printed = page.replacing("*/havre /usr/local/bin/", both).run(&mut site.servers);
    join_by_code(&mut site, &printed);
    fails_over(&mut site, "systemctl restart havre-witness");
    is_confined(&mut site);
}

#[test]
#[ignore = "soak: builds the program for another target"]
fn the_static_witness_for_x86_64_joins_by_a_bundle_as_a_service() {
    let mut site = boot();
    bring(&site, "x86_64");
    site.follow("witness.md", "Run it as a service");
    join_by_bundle(&mut site, "havre cluster join havre-witness.bundle");
    fails_over(&mut site, "systemctl restart havre-witness");
    is_confined(&mut site);
}

/// Starts the container, lets `join` add it to a cluster, and replaces it before the failover.
fn container_decides_a_failover(join: impl FnOnce(&mut PackageSite, &str)) {
    need::programs(&["podman", "runc"]);
    let mut site = boot();
    bring(&site, "x86_64");
    // The laboratory's root is an overlay, and its processes cannot raise their limits.
    let storage = "[storage]\ndriver = \"vfs\"\nrunroot = \"/run/containers/storage\"\n\
        graphroot = \"/var/lib/containers/storage\"\n";
    site.write(WITNESS, "/etc/containers/storage.conf", storage);
    let settings = "[engine]\nruntime = \"runc\"\n[containers]\npids_limit = 0\n\
        default_ulimits = [\"nofile=1024:1024\", \"nproc=4096:4096\"]\n";
    site.write(WITNESS, "/etc/containers/containers.conf", settings);
    let printed = site.follow("witness.md", "Run it in a container");
    join(&mut site, &printed);
    let commands = ManualPage::read("witness.md").section("Run it in a container").commands();
    let (_, run) = commands.iter().find(|(_, line)| line.starts_with("podman run")).expect("runs");
    fails_over(&mut site, &format!("podman rm -f havre-witness; {run}"));
    assert!(site.on(WITNESS, &format!("{IN_CONTAINER} level")).contains("is a witness"));
    let owner = "stat -c %u /proc/$(podman inspect --format '{{.State.Pid}}' havre-witness)";
    assert_eq!(site.on(WITNESS, owner), "65532");
    let stop = "podman stop havre-witness >/dev/null; podman wait havre-witness";
    assert_eq!(site.on(WITNESS, stop), "0", "the witness ends at SIGTERM");
}

#[test]
#[ignore = "soak: builds the program for another target"]
fn the_witness_container_joins_by_its_code() {
    container_decides_a_failover(join_by_code);
}

#[test]
#[ignore = "soak: builds the program for another target"]
fn the_witness_container_joins_by_a_bundle() {
    let join = "podman exec -i havre-witness havre cluster join /dev/stdin <havre-witness.bundle";
    container_decides_a_failover(|site, _| join_by_bundle(site, join));
}
