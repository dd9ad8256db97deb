//! Tests the shipped modules `kvm` and `container` on full servers. The tests cover the
//! configurations that the modules refuse, and a guest whose operating system hangs. The standard
//! faults are covered by `havre lab try` instead. Needs root, and the programs listed in each
//! module's `try.toml`.

use std::{path::Path, process::Command};

use havre_lab::machines::servers::{self, SHARED, ServerSpec, Servers};
use tempfile::TempDir;

use crate::{need, support::program};

const DIRECTORY: &str = "/srv/guest";
const ADDRESS: &str = "10.77.0.100";
const QEMU: &str = "qemu-system-x86_64 qemu-img qemu-ga /vmlinuz busybox modprobe curl";
const GUEST: &str = "GUEST=numbers ACCELERATOR=tcg";

/// Two nodes that were set up by a module's `try/prepare` script. The module is installed on the
/// first node under the name `guest`.
struct GuestSite {
    servers: Servers,
    _directory: TempDir,
}

impl GuestSite {
    fn prepare(module: &str, needs: &str, values: &str) -> Self {
        need::servers();
        need::programs(&needs.split(' ').collect::<Vec<_>>());
        let directory = tempfile::tempdir().expect("a temporary directory");
        let spec = ServerSpec { data: vec![DIRECTORY.into()], ..ServerSpec::default() };
        let servers = Servers::boot(directory.path(), program(), &["node1", "node2"], &spec);
        let site = Self { servers: servers.expect("they boot"), _directory: directory };
        let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("../modules").join(module);
        servers::output_of(Command::new("cp").arg("-rL").arg(from).arg(site.servers.shared()))
            .expect("copied");
        let values = format!("DIRECTORY={DIRECTORY} {values}");
        let environment = format!("TRY_SHARED={SHARED} VIRTUAL_IP={ADDRESS} {values}");
        for (node, turn) in ["first", "second"].into_iter().enumerate() {
            site.run(node, &format!("cd {SHARED}/{module}/try; {environment} ./prepare {turn}"));
        }
        site.servers.form_cluster().expect("a cluster");
        let values = values.replace(' ', " --set ");
        site.run(0, &format!("havre module install -m guest {SHARED}/{module} --set {values}"));
        site
    }

    #[track_caller]
    fn run(&self, node: usize, script: &str) -> String {
        self.servers.shell(node, script).expect("it succeeds")
    }

    /// Breaks something on a node by running the script `spoil`. Then `havre module config` must be
    /// refused, and its output must contain all of `words`. Finally restores the data directory.
    #[track_caller]
    fn refuses(&self, node: usize, spoil: &str, words: &[&str]) {
        self.run(node, &format!("cd {DIRECTORY}; cp -a . /tmp/good; {spoil}"));
        let output = self.run(0, "! havre module config -m guest 2>&1");
        assert!(
            words.iter().all(|word| output.contains(word)),
            "{spoil}: no {words:?} in {output}"
        );
        self.run(
            node,
            &format!("cd {DIRECTORY}; rm -rf ./*; cp -a /tmp/good/. .; rm -r /tmp/good"),
        );
    }

    #[track_caller]
    fn wait_until(&self, condition: &str) {
        let wait = format!("timeout 300 sh -c 'until {condition}; do sleep 0.3; done'");
        self.run(0, &format!("{wait} || {{ havre log -m guest; false; }}"));
    }

    fn start(&self) {
        self.run(0, "havre module config -m guest; havre prim -m guest");
        self.wait_until(ANSWERED);
    }
}

/// A shell condition that becomes true when the guest first replies to its checker.
const ANSWERED: &str = "[ -e /run/havre-guests/guest/answered ]";

fn ask(page: &str, seconds: u32) -> String {
    format!("curl -s -m {seconds} http://{ADDRESS}:8080/cgi-bin/{page}")
}

#[test]
#[ignore = "soak: boots an emulated guest several times"]
fn a_misconfigured_guest_is_refused_and_a_hung_guest_is_restarted() {
    // Every boot takes longer than `SILENCE_LIMIT_S`. The test therefore fails if the checker
    // wrongly applies that limit during a boot.
    let values = format!("{GUEST} MANAGER=qemu SILENCE_LIMIT_S=1");
    let site = GuestSite::prepare("kvm", &format!("{QEMU} socat"), &values);
    let qcow2 = "sed -i s/raw/qcow2/g numbers.args; qemu-img";
    let half = format!("{qcow2} convert -O qcow2 disk.raw disk.qcow2; truncate -s 400K disk.qcow2");
    let based =
        format!("mv disk.raw /tmp; {qcow2} create -f qcow2 -F raw -b /tmp/disk.raw disk.qcow2");
    for (spoil, words) in [
        ("truncate -s 32M disk.raw", ["33554432 bytes of 67108864", "copy it again"]),
        (&half, ["disk.qcow2 is incomplete", "copy it again"]),
        (&based, ["backing file of /srv/guest/disk.qcow2 is /tmp/disk.raw", "move it into"]),
        ("ln -sf /tmp/disk.raw .", ["a disk of numbers is /tmp/disk.raw", "move it into"]),
        ("sed -i s/=none/=unsafe/ numbers.args", ["disk.raw has cache=unsafe", "set cache=none"]),
        ("sed -i s/br0/br1/ numbers.args", ["the bridge br1", "add it to BRIDGES"]),
        ("mv numbers.args nubers.args", ["did you mean nubers.args", "correct GUEST"]),
    ] {
        site.refuses(0, spoil, &words);
    }
    let bare = "mv /usr/bin/qemu-system-x86_64 /tmp; ip link set br0 down; \
        ip link set br0 name br1; ip link set br1 up";
    site.refuses(1, bare, &["node2", "install qemu-system-x86", "no bridge br0"]);
    site.run(1, "mv /tmp/qemu-system-x86_64 /usr/bin; ip link add br0 type bridge");

    site.run(0, &format!(r"sed -i '1s/^/\xEF\xBB\xBF/; s/$/\r/' {DIRECTORY}/numbers.args"));
    site.start();
    assert_eq!(site.run(0, &ask("numbers?7", 60)), "done\n");
    site.wait_until(&format!("{}; ! {}", ask("hang", 1), ask("history", 1)));
    site.wait_until(&format!("{} | grep -c boot | grep -qx 2", ask("history", 2)));
    assert_eq!(site.run(0, &ask("numbers", 60)), "7\ndone\n");
    let log = site.run(0, "havre log -m guest");
    assert!(log.contains("will be killed"), "QEMU itself has ended: {log}");

    site.run(0, "havre stop -m guest; havre waitstate -m guest STOP");
    let read =
        format!("cd {DIRECTORY}; e2fsck -p disk.raw >&2 || :; debugfs -R 'cat history' disk.raw");
    assert_eq!(site.run(0, &read), "boot\nboot\nshutdown\n");
}

#[test]
#[ignore = "soak: boots an emulated guest under libvirt"]
fn a_guest_that_libvirt_starts_or_keeps_on_one_node_is_refused() {
    let (needs, values) = (format!("{QEMU} libvirtd xmllint"), format!("{GUEST} MANAGER=libvirt"));
    let site = GuestSite::prepare("kvm", &needs, &values);
    let autostart = "virsh define numbers.xml; virsh autostart numbers";
    let remedy = "virsh undefine --keep-nvram numbers";
    site.refuses(0, autostart, &["starts at boot", remedy]);
    site.run(0, remedy);
    let spoil = "mv disk.qcow2 /tmp; sed -i '/cache/s/none/unsafe/; s,/srv/guest/disk,/tmp/disk,; \
        /<channel/d' numbers.xml";
    site.refuses(
        0,
        spoil,
        &["vda has cache=unsafe", "/tmp/disk.qcow2, which is not", "no <channel>"],
    );
    site.refuses(0, "truncate -s 300 numbers.xml", &["numbers.xml: it is no XML"]);
    site.run(0, "havre module config -m guest");
}

#[test]
fn containers_that_cannot_fail_over_are_refused_and_others_die_with_the_scripts_processes() {
    let values = format!("NAMES=numbers ENGINE=podman KIND=container VIRTUAL_IP={ADDRESS}");
    let site = GuestSite::prepare("container", "podman runc busybox iptables", &values);
    let create = |options: &str| {
        format!(
            "podman create --replace --pull=never --name numbers -v {DIRECTORY}/data:/data \
             {options} localhost/numbers:1 /serve 8080"
        )
    };
    let words = ["--restart=no", "/more of numbers is /opt", "/named of numbers", "LOCAL_VOLUMES"];
    site.refuses(1, &create("--restart=always -v /opt:/more -v cache:/named"), &words);
    site.refuses(1, "podman rmi --force --all", &["node2", "bring its image"]);
    let other = format!("tar -c /etc/hosts | podman import - localhost/numbers:1; {}", create(""));
    site.refuses(1, &other, &["image of numbers", "podman save"]);
    site.run(1, &format!("podman load <{SHARED}/image.tar; {}", create("-v /opt:/more:ro")));

    site.start();
    // Kill the helper process of the module's scripts, as a node does when it loses its lease. The
    // containers must stop, even though `podman` is no longer executable.
    site.run(0, "havre checker off -m guest; pgrep -x httpd; chmod -x /usr/bin/podman");
    site.run(0, "read -r pid _ </run/havre-guests/guest/helpers; kill -KILL $pid");
    site.wait_until("! pgrep -x httpd");
}
