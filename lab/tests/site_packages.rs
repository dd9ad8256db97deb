//! Tests the installation packages on clean servers, by running the commands of install.md,
//! updates.md and removal.md in docs/user. Those pages protect an example service called `shop`.
//! The tests use the ledger test server for it. That server makes each record durable before it
//! acknowledges the record.

mod machine;
mod witness;

use std::{
    fs,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use havre_lab::{ledger::LedgerClient, machines::Lab};
use havre_linux::daemon::platform::kernel_gives_mounts;

use crate::{
    package_support::{PackageFormat, PackageSite, packaging},
    page_support::ManualPage,
};

const DATA: &str = "/srv/shop";
const SHOP: &str = "[Service]\nExecStart=/.lab/havre ledger /srv/shop/sales \
    0.0.0.0:7000\n[Install]\nWantedBy=multi-user.target\n";
const PORT: u16 = 7000;
/// The systemd unit that each machine runs.
const UNITS: [&str; 3] = ["havre", "havre", "havre-witness"];
const WITNESS: usize = 2;
const LIMIT: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(50);

fn protect(site: &mut PackageSite) {
    for node in 0..2 {
        site.write(node, "/etc/systemd/system/shop.service", SHOP);
    }
    site.write(0, "cluster.xml", ManualPage::read("install.md").blocks("xml")[0]);
    site.follow("install.md", "Protect an application");
}

fn pid(site: &mut PackageSite, machine: usize, unit: &str) -> String {
    let pid = site.on(machine, &format!("systemctl show --value -p MainPID {unit}"));
    assert_ne!(pid, "0", "{unit} runs");
    pid
}

fn user_of_witness(site: &mut PackageSite, machine: usize) -> String {
    let pid = pid(site, machine, "havre-witness");
    site.on(machine, &format!("stat -c %U /proc/{pid}"))
}

fn connect(site: &PackageSite) -> LedgerClient {
    let (address, begun) = ((Lab::virtual_v4(0), PORT).into(), Instant::now());
    loop {
        match site.servers.lab().as_client(|| LedgerClient::connect(address, LIMIT)) {
            Ok(client) => return client,
            Err(error) => assert!(begun.elapsed() < LIMIT, "the shop does not answer: {error}"),
        }
        thread::sleep(PAUSE);
    }
}

/// Runs the commands in a section of updates.md. Meanwhile a client writes records on a single
/// connection, and that connection must not break. Returns the acknowledged records.
fn change_to(site: &mut PackageSite, revision: u8, section: &str) -> Vec<String> {
    site.bring(revision);
    let (mut client, shop) = (connect(site), pid(site, 0, "shop"));
    let daemons = [0, 1, 2].map(|machine| pid(site, machine, UNITS[machine]));
    let (end, ended) = mpsc::channel::<()>();
    let writer = thread::spawn(move || {
        let mut written = Vec::new();
        loop {
            let is_last = ended.recv_timeout(PAUSE) != Err(RecvTimeoutError::Timeout);
            let line = format!("order {revision}-{}", written.len());
            client.append(&line).expect("the shop acknowledges");
            written.push(line);
            if is_last {
                return written;
            }
        }
    });
    site.follow("updates.md", section);
    drop(end);
    let written = writer.join().expect("no write fails");
    assert_eq!(pid(site, 0, "shop"), shop, "the application was not restarted");
    for (machine, before) in daemons.iter().enumerate() {
        let restarted = pid(site, machine, UNITS[machine]) != *before;
        assert_eq!(restarted, machine != 0 || kernel_gives_mounts(), "machine {machine}");
    }
    assert_eq!(user_of_witness(site, WITNESS), "havre-witness");
    written
}

fn remove(site: &mut PackageSite, written: &[String]) {
    site.follow("removal.md", "Remove Havre from a cluster");
    let left = "find /usr /etc/systemd/system/*.wants -name '*havre*'
        find /proc/[0-9]*/exe -lname '/usr/bin/havre*' 2>/dev/null || true
        grep -e ' fuse[a-z]*.havre ' -e '/srv/shop.* ro,' /proc/mounts || true
        grep 10.77.0.100 /proc/net/fib_trie || true";
    assert_eq!(site.on_all(left), ["", "", ""], "files, processes, mounts, addresses");
    assert!(site.on_all("ls /var/lib/havre").iter().all(|state| !state.is_empty()));
    site.follow("removal.md", "Delete keys and state");
    assert_eq!(site.on_all("ls -A /var/lib/havre"), ["", "", ""]);
    for node in 0..2 {
        let stored = site.servers.shell(node, "cat /srv/shop/sales").expect("a plain file");
        assert_eq!(stored.lines().collect::<Vec<_>>(), written, "node {node}");
    }
    pid(site, 0, "shop");
}

fn install_protect_update_remove(format: PackageFormat) {
    let mut site = PackageSite::boot(format, DATA);
    site.bring(1);
    site.on(WITNESS, "rm /dev/fuse");
    let printed = site.follow("install.md", "Install");
    assert_eq!(printed.matches("this kernel lacks features").count(), 1, "{printed}");
    site.on(0, "! systemctl is-active havre havre-witness");
    site.on(0, "havre-sim --help >/dev/null; cd /usr/share; ls man/man1/havre.1.gz");
    site.on(0, "bash -ec '. /usr/share/bash-completion/completions/havre; complete -p havre'");
    site.on(0, "cmp /etc/needrestart/conf.d/havre.conf /usr/share/havre/needrestart.conf");
    assert!(site.on(0, "systemctl show -p After havre").contains("iscsid.service"));
    protect(&mut site);
    let mut written = change_to(&mut site, 2, "Update Havre");
    written.extend(change_to(&mut site, 1, "Go back"));
    site.follow("removal.md", "Remove it from one server");
    assert_eq!(connect(&site).read().expect("node2 serves"), written);
    remove(&mut site, &written);
}

#[test]
fn the_deb_is_installed_updated_under_a_client_and_removed_as_the_pages_say() {
    install_protect_update_remove(PackageFormat::Deb);
}

#[test]
#[ignore = "soak: installs one more package format"]
fn the_rpm_is_installed_updated_under_a_client_and_removed_as_the_pages_say() {
    install_protect_update_remove(PackageFormat::Rpm);
}

/// Installs Havre manually, without a package. The unit file on node2 gets a local modification.
fn install_by_hand(site: &mut PackageSite) {
    for (machine, name) in UNITS.into_iter().enumerate() {
        let file = packaging().join(format!("systemd/{name}.service"));
        let unit = fs::read_to_string(file).expect("a unit");
        let unit = if machine == 1 { unit + "[Service]\nNice=1\n" } else { unit };
        site.write(machine, &format!("/etc/systemd/system/{name}.service"), &unit);
    }
    site.bring(1);
    site.on_all("tar -xf havre-*.tar.gz; install havre-*/usr/bin/havre /usr/bin/");
    site.on(0, "install -D -t /usr/share/havre/modules havre-*/usr/share/havre/modules/mirror.*");
}

/// Checks that the witness's user account never becomes the owner of a node's state directory. A
/// node must still be able to run a witness, if the witness has a separate state directory.
fn make_a_node_a_witness(site: &mut PackageSite) {
    site.on(0, "! systemctl start havre-witness");
    let settings = "/etc/systemd/system/havre-witness.service.d/override.conf";
    site.write(0, settings, ManualPage::read("install.md").blocks("ini")[0]);
    let join = "havre cluster init --state-dir other --config cluster.xml --node node1
        havre cluster join --state-dir /var/lib/havre-other havre-witness.bundle
        systemctl daemon-reload; systemctl start havre-witness";
    site.on(0, join);
    assert_eq!(user_of_witness(site, 0), "havre-witness");
    assert_eq!(site.on(0, "find /var/lib/havre -maxdepth 2 -user havre-witness"), "");
}

fn update_on_a_full_disk(site: &mut PackageSite) {
    let files = "find /usr -path '*havre*' -type f -printf '%i %p\\n' | sort | sha256sum";
    let before = site.on(0, files);
    site.on(0, "mount -t tmpfs -o size=4k full /usr/share/man");
    assert!(site.on(0, "! havre-*/install.sh").contains("nothing was replaced"));
    site.on(0, "umount /usr/share/man");
    assert_eq!(site.on(0, files), before);
}

#[test]
#[ignore = "soak: installs one more package format"]
fn the_tarball_takes_over_from_an_installation_by_hand_and_spares_an_old_kernel_the_restart() {
    let mut site = PackageSite::boot(PackageFormat::Tar, DATA);
    install_by_hand(&mut site);
    protect(&mut site);
    assert_eq!(user_of_witness(&mut site, WITNESS), "root");
    let written = change_to(&mut site, 1, "Update Havre");
    for (machine, unit) in UNITS.into_iter().enumerate() {
        let link = format!("/etc/systemd/system/multi-user.target.wants/{unit}.service");
        let show = format!("test -e {link}; systemctl show --value -p FragmentPath {unit}");
        assert_eq!(site.on(machine, &show).starts_with("/etc/"), machine == 1);
    }
    site.follow("install.md", "The witness's user");
    assert!(site.on(WITNESS, "havre level").contains("is a witness"));
    site.on(WITNESS, "! systemctl start havre");
    assert_eq!(site.on(WITNESS, "find /var/lib/havre ! -user havre-witness"), "");
    make_a_node_a_witness(&mut site);
    update_on_a_full_disk(&mut site);

    let daemon = pid(&mut site, 0, "havre");
    let output = site.on(0, "setarch --uname-2.6 havre-*/install.sh");
    assert!(output.contains("before Linux 6.9"), "{output}");
    assert_eq!(pid(&mut site, 0, "havre"), daemon);
    site.follow("updates.md", "When the package does not restart the daemon");
    remove(&mut site, &written);

    site.on(0, "mkdir -p /var/lib/havre/data/.havre; havre-*/install.sh purge");
    assert_eq!(site.on(0, "ls /var/lib/havre"), "data", "a purge spares replicated data");
}
