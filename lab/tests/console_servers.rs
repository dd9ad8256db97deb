//! Tests the console's Servers page. The witness, a port and a node fail in turn, and then the
//! failed node is replaced by following the steps on the page.

use std::{
    collections::BTreeMap,
    fs,
    io::{Cursor, Read},
};

use havre_core::status::State;
use havre_lab::machines::pair::{PairSetup, WITNESS};

use crate::console_support::{ConsoleSite, LIMIT, Tab, comes_true};

const SECRET: &str = "correct-horse-battery";

fn unpacked(bytes: &[u8]) -> BTreeMap<String, Vec<u8>> {
    let mut archive = zip::ZipArchive::new(Cursor::new(bytes)).expect("an archive");
    let entries = (0..archive.len()).map(|at| {
        let (mut entry, mut bytes) = (archive.by_index(at).expect("an entry"), Vec::new());
        entry.read_to_end(&mut bytes).expect("its content");
        (entry.name().expect("a name").into_owned(), bytes)
    });
    entries.collect()
}

#[test]
fn each_fault_between_servers_is_named_and_the_steps_replace_a_server() {
    let mut site = ConsoleSite::start_with(PairSetup::default(), |spec| {
        spec.variables.push(("LOGIN".to_owned(), SECRET.to_owned()));
    });
    let page = site.open(0, "/servers");
    page.wait_for_text("All servers are responding");
    page.wait_for_text("Heartbeat from node1 OK (network “net0”)");
    page.wait_until("document.body.innerText.match(/demo data: [1-9]/g)?.length == 2");
    page.inspect("7-servers-well");
    let support = unpacked(&page.download("text=Download support archive"));
    assert_eq!(Vec::from_iter(support.keys()), ["node1.zip", "node2.zip"]);
    for files in support.values().map(|bytes| unpacked(bytes)) {
        let all: String = files.values().map(|bytes| String::from_utf8_lossy(bytes)).collect();
        assert!(all.contains("LOGIN") && files.contains_key("state.json"));
        assert!(![SECRET, "PRIVATE KEY", &site.password].iter().any(|one| all.contains(one)));
    }

    site.pair.cluster.power_off(WITNESS).expect("off");
    page.wait_for_text("systemctl start havre-witness");
    page.inspect("7-servers-witness");
    site.pair.cluster.revive(WITNESS).expect("on");
    page.wait_for_text("All servers are responding");

    site.close_port(1, "tcp dport 9453");
    page.wait_for_text("node2 sends heartbeats but is not responding on port 9453");
    page.inspect("7-servers-port");

    site.pair.cluster.power_off(1).expect("off");
    page.wait_for_text("No heartbeat from node2 (network “net0”)");
    page.click("text=Replace node2");
    page.inspect("7-servers-silent");
    let support = unpacked(&page.download("text=Download support archive"));
    assert_eq!(Vec::from_iter(support.keys()), ["missing.txt", "node1.zip"]);
    replace_node2_as_the_page_says(&mut site, &page);
}

fn replace_node2_as_the_page_says(site: &mut ConsoleSite, page: &Tab) {
    site.pair.wait_for(0, State::Alone, LIMIT).expect("node1 continues standalone");
    let file = site.path("data/kept");
    site.pair.cluster.lab().machine(0).enter(|| fs::write(&file, "data")).expect("writes");
    for folder in [site.pair.cluster.state_dir(1), site.pair.disk(1)] {
        fs::remove_dir_all(&folder).and_then(|()| fs::create_dir(&folder)).expect("a new disk");
    }
    site.pair.cluster.power_on(1).expect("on");
    site.open_ports(1);
    let steps = page.eval("all('#replace [data-on]').map(e => [e.dataset.on, e.textContent])");
    let folder = site.path("").display().to_string();
    let cluster = &mut site.pair.cluster;
    for [on, line] in serde_json::from_value::<Vec<[String; 2]>>(steps).expect("commands") {
        let node = cluster.machine_named(&on).expect("a node");
        let line = line.replace("join ", &format!("join {folder}"));
        let done = match Vec::from_iter(line.split(' '))[..] {
            ["systemctl", "enable", "havre"] => continue,
            // These machines run no systemd, so the test restarts the daemon itself.
            ["systemctl", "restart", "havre"] => {
                if cluster.runs(node) {
                    cluster.stop(node, LIMIT).expect("ends");
                }
                cluster.start(node).expect("starts");
                assert!(comes_true(|| cluster.snapshot(node).is_some()));
                let runs = cluster.wait_for(0, "demo", &[State::Alone], LIMIT);
                runs.map(|_| String::new())
            }
            ["havre", "cluster", "renew"] => {
                cluster.havre(node, &["cluster", "renew", "--out", &folder])
            }
            ["havre", ref arguments @ ..] => cluster.havre(node, arguments),
            _ => panic!("{line}"),
        };
        done.expect(&line);
    }
    assert_eq!(site.pair.wait_until_whole(LIMIT).expect("a pair again"), 0);
    assert_eq!(fs::read_to_string(site.pair.disk(1).join("kept")).expect("copied"), "data");
    site.open(1, "/servers").wait_for_verdict("protected");
}
