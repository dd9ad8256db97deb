//! Tests the console's Servers page. The witness, a port and a node fail in turn.

use std::{
    collections::BTreeMap,
    io::{Cursor, Read},
};

use havre_lab::machines::pair::{PairSetup, WITNESS};

use crate::console_support::ConsoleSite;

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
fn each_fault_between_servers_is_named() {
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
    page.inspect("7-servers-silent");
    let support = unpacked(&page.download("text=Download support archive"));
    assert_eq!(Vec::from_iter(support.keys()), ["missing.txt", "node1.zip"]);
}
