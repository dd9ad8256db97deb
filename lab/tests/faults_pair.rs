//! Tests the faults of a mirror as an operator sees them. For each fault, the tests check the
//! output of the failing command, of `havre state` and of `havre log`. When the cause is removed,
//! the module must resume automatically and without losing data.
//!
//! The tests need root. `--nocapture` shows every command and its output.

use std::{net::TcpListener, os::unix::fs::PermissionsExt as _, thread, time::Duration};

use havre_core::status::State;
use havre_lab::machines::cluster::ModuleSpec;
use havre_runtime::{
    api::client::AdminClient,
    network::cluster::{self, ClusterMembership, authority::ClusterCa, bundle::Bundle},
};

use crate::{
    fault_support::{mirror, two_nodes, with_witness},
    need,
    site::{OperatedCluster, until},
    support::program,
};

/// The replication port of the first module.
const DATA_PORT: u16 = 5600;

/// Builds two nodes with the module `db`, which replicates `data/db`. On each node, `data` is a
/// small tmpfs. Also returns the path of `data`.
fn site() -> (OperatedCluster, String) {
    need::root();
    let site = OperatedCluster::build(|place| {
        let own = place.join("data");
        two_nodes(&own, vec![mirror(&own.join("db"), &[])])
    });
    let own = site.directory.path().join("data").display().to_string();
    for (node, size) in [(0, "6m"), (1, "8m")] {
        site.shell(node, &format!("mount -t tmpfs -o size={size} tmpfs {own}"));
    }
    (site, own)
}

/// Returns the file names and checksums of a node's copy. They are read from the backing directory
/// under the FUSE mount. The mount itself may still show cached data whose write has failed.
fn contents(site: &OperatedCluster, node: usize, own: &str) -> String {
    let backing = format!("{own}-beneath");
    let find = "find . -path ./.havre -prune -o -type f -print0 | sort -z | xargs -0 -r sha256sum";
    site.shell(
        node,
        &format!(
            "sync -f {own}/db 2>/dev/null; mkdir -p {backing} && mount --bind {own} {backing} && \
             (cd {backing}/db && {find}); umount {backing}"
        ),
    )
}

#[track_caller]
fn assert_equal(site: &OperatedCluster, own: &str) {
    site.reaches(0, "db", &[State::Prim]);
    site.reaches(1, "db", &[State::Second]);
    assert_eq!(contents(site, 0, own), contents(site, 1, own), "the copies differ");
}

#[test]
fn an_unusable_directory_is_explained_and_used_as_soon_as_it_works() {
    let (mut site, own) = site();
    let db = format!("{own}/db");
    site.start(0);
    site.start(1);

    // The directory is missing on the node that is to become primary.
    site.havre(0, "prim -m db");
    site.says(0, "state", &["WAIT NotReady", &db, "does not exist on this node: create it"]);
    thread::sleep(Duration::from_secs(3));
    assert_eq!(site.count(0, "log -m db", "does not exist"), 3, "once each: level C, W, state");
    site.shell(0, &format!("mkdir {db}"));
    site.reaches(0, "db", &[State::Alone]);
    site.shell(0, &format!("echo one >{db}/one; echo two >{db}/two; sync -f {db}"));

    // On the secondary, the directory is first missing and then read-only.
    site.commands(1, "second -m db");
    site.says(1, "state", &["WAIT NotReady", &db, "does not exist on this node: create it"]);
    site.shell(1, &format!("mkdir {db}; mount -o remount,ro {own}"));
    site.says(1, "state", &["WAIT NotReady", "read-only file system: remount it"]);
    site.shell(1, &format!("mount -o remount,rw {own}"));
    assert_equal(&site, &own);

    // The primary's disk is full. The application gets the error, and the copies stay identical.
    site.shell(0, &format!("cd {db}; echo x >image; truncate -s 1M image; sync image"));
    for how in ["big bs=64k count=200", "image bs=256k count=1 oflag=direct conv=notrunc"] {
        let output = site.shell(0, &format!("dd if=/dev/zero of={db}/{how} 2>&1 || true"));
        assert!(output.contains("No space left on device"), "{output}");
    }
    assert_equal(&site, &own);
    // The space becomes free only a moment later, when the kernel has released the deleted file.
    let room = format!("until [ $(stat -f -c %a {own}) -gt 500 ]; do sleep 0.05; done");
    site.shell(0, &format!("cd {db}; rm big image; {room}; echo three >three; sync three"));
    assert_equal(&site, &own);

    // The secondary's disk is full. The application continues, and the secondary recovers later.
    site.shell(1, &format!("dd if=/dev/zero of={own}/filler bs=1M count=6 status=none"));
    site.shell(0, &format!("dd if=/dev/urandom of={db}/f bs=1M count=3 conv=fsync status=none"));
    site.says(1, "state", &["SECOND Transient", "data not up to date", "no room for this copy"]);
    site.reaches(0, "db", &[State::Alone]);
    let expected = "the other node says: no room for this copy";
    site.says(0, "state", &["ALONE Ready", "problem", expected]);
    site.says(0, "log -m db", &["to the other node stopped", expected]);
    thread::sleep(Duration::from_secs(3));
    assert!(site.count(1, "log -m db", "no room for this copy") <= 4, "retries are not logged");
    site.shell(0, &format!("echo four >{db}/four; sync -f {db}"));
    site.shell(1, &format!("rm {own}/filler"));
    assert_equal(&site, &own);
    let state = site.havre(1, "state").text;
    assert!(!state.contains("problem"), "{state}");

    // Another file system is mounted over the replicated directory.
    site.havre(1, "stop -m db");
    site.reaches(1, "db", &[State::Stop]);
    site.shell(0, &format!("mount -t tmpfs elsewhere {db}"));
    site.havre(0, "stop -m db");
    site.reaches(0, "db", &[State::Stop]);
    site.havre(0, "prim -m db");
    let expected = format!("was mounted over {db} while the directory was replicated");
    site.says(0, "state", &["WAIT NotReady", "elsewhere (tmpfs)", &expected, "umount"]);
    site.shell(0, &format!("umount {db}"));
    site.reaches(0, "db", &[State::Alone]);
    site.commands(1, "second -m db");
    assert_equal(&site, &own);
    let all = contents(&site, 0, &own);
    assert!(["one", "two", "three", "four", "f"].iter().all(|name| all.contains(name)), "{all}");
}

#[test]
fn ports_in_use_and_prim_on_both_nodes_are_explained() {
    let (mut site, own) = site();
    for node in [0, 1] {
        site.shell(node, &format!("mkdir {own}/db"));
    }
    let machine = |site: &OperatedCluster, port: u16| {
        let address = (site.cluster.lab().machine(0).v4(0), port);
        site.cluster.lab().machine(0).enter(|| TcpListener::bind(address)).expect("a free port")
    };
    let output = site.havre(0, "state");
    assert!(!output.ok && output.text.contains("systemctl start havre"), "{output:?}");

    // The heartbeat, health check and admin ports are in use. The daemon still runs, and reports
    // each port.
    let address = (site.cluster.lab().machine(0).v4(0), 4800);
    let heartbeats = site.cluster.lab().machine(0).enter(|| std::net::UdpSocket::bind(address));
    let held = [machine(&site, 9010), machine(&site, 9453)];
    site.start(0);
    site.start(1);
    for expected in ["health check not served", "--health-port", "--admin-port"] {
        assert!(site.trace(0).contains(expected), "{expected:?} is missing in {}", site.trace(0));
    }
    let expected = ["problem", "UDP port 4800 is in use on 10.77.0.1", "choose another port in"];
    site.says(0, "state", &expected);
    drop(heartbeats.expect("a free port"));
    drop(held);

    // The replication port is in use. The application runs, the secondary waits, and both nodes
    // report the reason.
    let held = machine(&site, DATA_PORT);
    site.havre(0, "prim -m db");
    site.reaches(0, "db", &[State::Alone]);
    site.commands(1, "second -m db");
    site.says(0, "state", &["ALONE Ready", "problem", "TCP port 5600 is in use on 10.77.0.1"]);
    site.says(0, "log -m db", &["TCP port 5600 is in use", "<rfs port="]);
    site.says(1, "state", &["SECOND Transient", "problem", "10.77.0.1:5600"]);
    drop(held);
    assert_equal(&site, &own);

    // Run `prim` on both nodes, first one after the other and then simultaneously.
    let output = site.havre(1, "prim -m db");
    assert!(
        !output.ok && output.text.contains("SECOND Ready already: stop it first"),
        "{output:?}"
    );
    site.havre(1, "stop -m db");
    site.reaches(1, "db", &[State::Stop]);
    let output = site.havre(1, "prim -m db");
    assert!(!output.ok && output.text.contains("already primary on node1"), "{output:?}");
    assert!(output.text.contains("use `swap`"), "{output:?}");
    site.havre(0, "stop -m db");
    site.reaches(0, "db", &[State::Stop]);
    let commands = [site.spawn(0, "prim -m db"), site.spawn(1, "prim -m db")];
    for (node, command) in commands.into_iter().enumerate() {
        // The command is refused if the other node has already become primary.
        if !site.ended(command).ok {
            site.commands(node, "second -m db");
        }
    }
    let serves = [State::Prim, State::Second];
    site.reaches(0, "db", &serves);
    site.reaches(1, "db", &serves);
    let states = [0, 1].map(|node| site.cluster.status(node, "db").map(|s| s.state));
    assert_ne!(states[0], states[1], "one primary: {states:?}");
}

/// Installs a cluster membership on a node, as `havre cluster join` does.
fn join(site: &OperatedCluster, node: usize, member: &ClusterMembership) {
    member.install(&site.cluster.state_dir(node), true).expect("a state directory");
}

fn membership(site: &OperatedCluster, node: usize) -> ClusterMembership {
    ClusterMembership::load(&site.cluster.state_dir(node)).expect("the node is a member")
}

#[test]
fn members_that_do_not_trust_each_other_say_why_and_what_to_do() {
    let (mut site, own) = site();
    for node in [0, 1] {
        site.shell(node, &format!("mkdir {own}/db"));
    }
    let now_ms = || {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        u64::try_from(now.expect("after 1970").as_millis()).expect("before the year 500 000 000")
    };
    let old = [membership(&site, 0), membership(&site, 1)];

    // The certificates of both nodes have expired. Heartbeats still work, but replication does not.
    let ca = ClusterCa::create(old[0].cluster(), 1990).expect("randomness");
    for (node, member) in old.iter().enumerate() {
        let issued = ca.issue(member.name()).expect("randomness");
        let bundle = Bundle {
            authority: ca.certificate().to_owned(),
            certificate: issued.pem,
            private_key: issued.key_pem,
            ..member.bundle().clone()
        };
        join(&site, node, &ClusterMembership::of(bundle).expect("a bundle"));
    }
    site.start(0);
    site.start(1);
    site.says(0, "log --node", &["the certificate of this node has expired", "cluster renew"]);
    site.says(0, "cluster state", &["certificate valid until", "has expired"]);
    site.havre(0, "prim -m db");
    site.reaches(0, "db", &[State::Alone]);
    site.shell(0, &format!("echo kept >{own}/db/file; sync -f {own}/db"));
    site.commands(1, "second -m db");
    let ended = ["problem", "is not valid now (valid until", "havre cluster renew"];
    site.says(1, "state", &ended);
    site.says(1, "log -m db", &ended[1..]);
    let output = site.havre(0, "-H node2 state");
    assert!(!output.ok && output.text.contains("is not valid now"), "{output:?}");

    // Only one node has new certificates. This happens after `cluster renew` if the administrator
    // forgets to install a bundle.
    site.stop(1);
    site.stop(0);
    let made = cluster::renew(&old[0], now_ms()).expect("certificates");
    join(&site, 0, &made.own);
    join(&site, 1, &old[1]);
    site.start(0);
    site.start(1);
    site.havre(0, "start -m db");
    site.reaches(0, "db", &[State::Alone]);
    site.commands(1, "second -m db");
    let foreign = ["problem", "is not a member of this cluster", "havre cluster join"];
    site.says(1, "state", &foreign);
    site.says(0, "state", &["problem", "does not accept this node's certificate", "cluster join"]);
    let mut made = made.others.into_iter();
    let bundle = made.next().expect("node2's bundle");
    site.stop(1);
    join(&site, 1, &ClusterMembership::of(bundle).expect("a bundle"));
    site.start(1);
    site.commands(1, "second -m db");
    assert_equal(&site, &own);
    site.stop(1);

    a_node_of_another_cluster_is_named(&mut site, now_ms());
    another_configuration_is_named(&mut site, &own);
}

#[test]
fn a_renewal_of_the_keys_needs_no_restart_and_leaves_the_mirror_protected() {
    need::root();
    need::programs(&["script", "nft"]);
    let mut site = witnessed_mirror();
    let old = membership(&site, 1);
    assert!(claim(&site, 1, "anna", "take"));
    site.does(0, &format!("cluster renew --keys --out {}", site.path("").display()));
    join_renewal(&site, 1, "node2");

    // The witness was forgotten. The administrator is asked before it is locked out.
    let finish = format!(
        "echo no | script -qec '{} --state-dir {} cluster renew --finish' /dev/null || true",
        program().display(),
        site.cluster.state_dir(0).display()
    );
    let asked = site.shell(0, &finish);
    assert!(asked.contains("Lock out witness, still running"), "{asked}");
    assert!(membership(&site, 0).changes());
    // So is the administrator if a running node cannot be checked.
    let filter = "add chain inet t i {type filter hook input priority 0;}";
    let rule = "add rule inet t i tcp dport 9453 reject with tcp reset";
    site.shell(1, &format!("nft 'add table inet t; {filter}; {rule}'"));
    assert!(site.shell(0, &finish).contains("node2 (unless it has joined"));
    site.shell(1, "nft delete table inet t");
    // Node2 already shows its new certificate, but its console has kept the running operation.
    assert!(!claim(&site, 1, "paul", "take"), "the renewal has interrupted an operation");
    claim(&site, 1, "anna", "release");
    join_renewal(&site, 2, "witness");
    for node in [0, 1] {
        let is_used = || site.trace(node).contains("the renewed certificates are in use");
        until(|| is_used().then_some(()), || site.trace(node));
    }
    for member in 0..3 {
        assert!(!site.does(member, "cluster renew --finish").contains("locked out"));
    }

    let stale = site.path("stale.bundle");
    std::fs::write(&stale, old.bundle().text().expose()).expect("writes");
    assert!(site.refused(1, &format!("cluster join {}", stale.display())).contains("is older"));

    // A node with the old keys is locked out.
    site.stop(1);
    let new = membership(&site, 1);
    join(&site, 1, &old);
    site.start(1);
    site.says(0, "state", &["sealed with a wrong key"]);
    site.stop(1);

    // A node that has only the new keys can use the other node's stream and API, and the witness.
    join(&site, 1, &new);
    site.start(1);
    site.havre(1, "start -m db");
    assert_eq!(site.whole("db"), 0);
    site.commands(1, "-H node1 state");
    site.says(1, "state", &["Your application is protected"]);
    site.cluster.power_off(0).expect("loses power");
    site.reaches(1, "db", &[State::Alone]);
}

#[test]
fn the_end_of_a_renewal_locks_out_a_running_node_only_if_the_keys_are_new() {
    let (mut site, _) = site();
    site.start(0);
    site.start(1);
    site.commands(0, "-H node2 state");
    let renew = format!("cluster renew --out {}", site.path("").display());
    site.does(0, &renew);
    assert!(site.refused(0, "cluster renew --finish").contains("has not joined: node2"));
    site.does(0, &format!("{renew} --keys"));
    assert!(site.does(0, "cluster renew --finish").contains("although still running: node2"));
    site.says(0, "-H node2 state", &["not a member of this cluster"]);
    join_renewal(&site, 1, "node2");
    site.commands(0, "-H node2 state");
}

#[test]
#[ignore = "soak: waits for 15 s, and an ordinary test locks out a node"]
fn a_renewal_that_locks_out_the_witness_ends_only_when_the_verdict_shows_it() {
    need::root();
    let site = witnessed_mirror();
    site.says(0, "state -v", &["is protected"]);
    site.does(0, &format!("cluster renew --keys --out {}", site.path("").display()));
    join_renewal(&site, 1, "node2");
    assert!(site.does(1, "cluster renew --finish").contains("although still running: witness"));
    let verdict = site.havre(1, "state -v").text;
    assert!(verdict.contains("The witness is not responding"), "{verdict}");
}

fn witnessed_mirror() -> OperatedCluster {
    let mut site = OperatedCluster::build(|place| with_witness(&place.join("data"), &[]));
    site.cluster.start(2).expect("the witness starts");
    site.start(0);
    site.start(1);
    site.commands(0, "prim -m db");
    site.commands(1, "second -m db");
    assert_eq!(site.whole("db"), 0);
    site
}

fn join_renewal(site: &OperatedCluster, member: usize, name: &str) {
    let bundle = site.path(&format!("havre-{name}.bundle"));
    site.does(member, &format!("cluster join {}", bundle.display()));
}

/// Takes or releases the claim that an operation holds on `db`. Returns whether it is granted.
fn claim(site: &OperatedCluster, node: usize, by: &str, step: &str) -> bool {
    let request = serde_json::json!({ "holder": { "by": by, "number": 1 }, "step": step });
    let ask = async |client: AdminClient| {
        client.post::<serde_json::Value>("/api/v1/settings/db/claim", &request).await
    };
    site.cluster.ask(node, ask).expect("the console replies").get("granted").is_some()
}

/// Starts node2 at its usual address, but as a member of another cluster. Both nodes must report
/// the mismatch.
fn a_node_of_another_cluster_is_named(site: &mut OperatedCluster, now_ms: u64) {
    let text = std::fs::read_to_string(site.directory.path().join("cluster.xml"));
    let xml = text.unwrap_or_else(|_| membership(site, 0).bundle().cluster_xml.clone());
    let path = std::path::Path::new("cluster.xml");
    let other = cluster::create(path, &xml, "node2", now_ms).expect("another cluster");
    let present = membership(site, 1);
    join(site, 1, &other.own);
    site.start(1);
    let expected = ["problem", "10.77.0.2:4800", "from another cluster"];
    site.says(0, "state", &expected);
    site.says(1, "state", &["from another cluster"]);
    site.says(0, "log --node", &["datagrams refused", "from another cluster"]);
    site.stop(1);
    join(site, 1, &present);
}

fn another_configuration_is_named(site: &mut OperatedCluster, own: &str) {
    let conf = site.cluster.state_dir(1).join("active/db/conf/userconfig.xml");
    let text = std::fs::read_to_string(&conf).expect("the configuration");
    std::fs::write(&conf, text.replace("async=\"none\"", "async=\"second\"")).expect("written");
    site.start(1);
    site.havre(1, "start -m db");
    let here = site.cluster.status(1, "db").expect("it answers").signature;
    let there = site.cluster.status(0, "db").expect("it answers").signature;
    assert_ne!(here, there);
    let signatures = format!("{here:016x} here, {there:016x} on the other node");
    site.says(1, "state", &["WAIT NotReady", &signatures, "install the same one on both"]);
    site.reaches(0, "db", &[State::Alone]);
    site.stop(1);
    std::fs::write(&conf, text).expect("written");
    site.start(1);
    site.havre(1, "start -m db");
    assert_equal(site, own);
    assert!(
        contents(site, 1, own).contains("file"),
        "the file that node1 wrote while standalone is replicated"
    );
}

/// Returns a mirror module without replication. Its stop scripts time out after one second each.
/// `service` holds extra attributes of `<service>`.
fn application(service: &str) -> ModuleSpec {
    let userconfig = format!(
        "<!DOCTYPE safe>\n<safe><service mode=\"mirror\" boot=\"off\" quorum=\"none\" {service}>\
         <heart pulse=\"100ms\" timeout=\"3000ms\"><heartbeat name=\"net0\"/></heart>\
         <user nicestoptimeout=\"1s\" forcestoptimeout=\"1s\"/></service></safe>"
    );
    ModuleSpec { name: "app".to_owned(), userconfig, scripts: Vec::new() }
}

#[test]
fn scripts_that_are_missing_hang_or_fail_are_named_and_never_prevent_a_stop() {
    need::root();
    need::programs(&["pgrep"]);
    let mut site = OperatedCluster::build(|place| {
        let modules = vec![application("onstartfailure=\"stop\"")];
        two_nodes(&place.join("data"), modules)
    });
    let bin = site.cluster.state_dir(0).join("active/app/bin");
    let script = |name: &str, text: Option<&str>, mode: u32| {
        let path = bin.join(name);
        let _ = std::fs::remove_file(&path);
        if let Some(text) = text {
            std::fs::write(&path, text).expect("written");
            let mode = std::fs::Permissions::from_mode(mode);
            std::fs::set_permissions(&path, mode).expect("it was written");
        }
    };
    site.start(0);

    // The start script is missing. The module starts without running anything, and the log reports
    // that.
    site.commands(0, "prim -m app");
    site.reaches(0, "app", &[State::Alone]);
    site.says(0, "log -A -m app", &["Script start_prim absent"]);
    site.havre(0, "stop -m app");
    site.reaches(0, "app", &[State::Stop]);

    // The start script fails, is not executable, or names an interpreter that does not exist. The
    // module stops and logs the reason.
    for (text, mode, expected) in [
        ("#!/bin/sh\nexit 3\n", 0o755, "start_prim exit status 3"),
        ("#!/bin/sh\nexit 0\n", 0o644, "is not executable: run `chmod +x"),
        ("#!/bin/sh\r\nexit 0\n", 0o755, "dos2unix"),
    ] {
        script("start_prim", Some(text), mode);
        site.commands(0, "prim -m app");
        site.says(0, "log -m app", &[expected]);
        site.reaches(0, "app", &[State::Stop]);
        site.says(0, "log -m app", &["Action stop called by start_prim: start_prim failed"]);
    }

    // The stop script hangs and is killed at its timeout. The forced stop that follows is killed
    // too, and then the module is stopped.
    script("start_prim", None, 0);
    script("stop_prim", Some("#!/bin/sh\nsleep 600\n"), 0o755);
    site.commands(0, "prim -m app");
    site.reaches(0, "app", &[State::Alone]);
    site.havre(0, "stop -m app");
    site.reaches(0, "app", &[State::Stop]);
    site.says(0, "log -m app", &["stop_prim took too long and was killed"]);

    // The start script hangs. The state stays Transient until `forcestop` kills the script.
    script("start_prim", Some("#!/bin/sh\nsleep 600\n"), 0o755);
    site.commands(0, "prim -m app");
    site.says(0, "state", &["ALONE Transient"]);
    let forced = site.havre(0, "forcestop -m app");
    assert!(forced.ok, "{forced:?}");
    site.reaches(0, "app", &[State::Stop]);
    let left = site.shell(0, "pgrep -fx 'sleep 600' || true");
    assert_eq!(left, "", "a process that a script started is still running");
}
