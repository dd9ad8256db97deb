//! Tests Microsoft 365 mail, SNMPv3, the outside heartbeat, and the editing of receivers. All
//! servers listen on the nodes' loopback interfaces. The traps go to Net-SNMP's `snmptrapd`.

use std::{fs, process::Command};

use super::receivers::{Receivers, SECRET, Transport};
use crate::{
    console_support::{ConsoleSite, Tab, comes_true},
    need,
};

/// Each SNMPv3 user, with its protocols as Havre and as Net-SNMP name them.
const SNMP_USERS: [(&str, &str, &str, &str); 2] = [
    ("usual", "", "SHA-256", "AES"),
    ("strong", " --auth sha512 --privacy aes256", "SHA-512", "AES-256"),
];
const MANAGER: &str = "127.0.0.1:1162";

#[track_caller]
fn havre(site: &ConsoleSite, line: &str) -> String {
    site.pair.cluster.havre(0, &Vec::from_iter(line.split(' '))).expect(line)
}

fn file(site: &ConsoleSite, name: &str, text: &str) -> String {
    fs::write(site.path(name), text).expect("writes");
    site.path(name).display().to_string()
}

#[test]
#[ignore = "soak: an ordinary test covers mail, webhooks and traps"]
fn oauth_mail_snmpv3_and_the_heartbeat_arrive_and_receivers_can_be_edited() {
    need::programs(&["snmptrapd"]);
    let mut site = ConsoleSite::start();
    let receivers = Receivers::start_on_loopback(site.pair.cluster.lab());
    let page = site.open(0, "/alarms");
    the_heartbeat_comes_from_every_node(&site, &page, &receivers);
    mail_is_sent_with_a_token(&page, &receivers);
    page.fill("#cluster-name input", "Usine <Orléans>");
    page.click("#cluster-name button");
    page.wait_for_text("Every alarm begins with [Usine <Orléans>]");
    an_edit_keeps_the_secret_only_for_the_same_server(&site, &page, &receivers);
    snmptrapd_decrypts_the_traps_and_names_them_by_the_mib(&mut site, &page);
    // Changes of the settings and the restart account for at most five requests.
    assert!(comes_true(|| receivers.got(Transport::Https, "GET /").len() > 5));
    for line in ["alarm list --json", "cmdlog", "log --node"] {
        assert!(!havre(&site, line).contains(SECRET), "{line}");
    }
}

fn the_heartbeat_comes_from_every_node(site: &ConsoleSite, page: &Tab, receivers: &Receivers) {
    page.click("#heartbeat summary");
    page.fill("#heartbeat [name=secret]", "https://127.0.0.1/mistyped");
    page.fill("#heartbeat [name=authority]", &receivers.certificate);
    page.click("#heartbeat .main");
    page.wait_for_text("404 Not Found");
    page.wait_for_text("No one will be notified");
    let url = file(site, "url", &format!("https://127.0.0.1/{SECRET}"));
    let trust = file(site, "authority", &receivers.certificate);
    let options = format!("--every 5 --replace --authority {trust}");
    havre(site, &format!("alarm heartbeat heartbeat --url-file {url} {options}"));
    for node in ["node1", "node2"] {
        page.wait_for_text(&format!("Sent to “heartbeat” by {node}"));
    }
    havre(site, &format!("alarm heartbeat heartbeat --keep-secrets {options}"));
}

fn mail_is_sent_with_a_token(page: &Tab, receivers: &Receivers) {
    page.click("#microsoft365 summary");
    page.click("#microsoft365 details summary");
    let fill = |name: &str, text: &str| page.fill(&format!("#microsoft365 [name={name}]"), text);
    for (name, text) in [
        ("server", "127.0.0.1"),
        ("login_url", "https://127.0.0.1"),
        ("authority", &receivers.certificate),
        ("from", "havre@site.example"),
        ("to", "anna@site.example"),
        ("tenant", "site.example"),
        ("client_id", "app"),
        ("secret", "mistyped"),
    ] {
        fill(name, text);
    }
    page.click("#microsoft365 [name=test]");
    page.wait_for_text("invalid_client: <b>Bad</b> secret");
    page.click("#trap3 summary");
    page.click("#heartbeat summary");
    page.inspect("9-alarms-new-receivers");
    fill("secret", SECRET);
    page.click("#microsoft365 .main");
    page.wait_until("document.querySelector('#microsoft365')?.open === false");
    page.click("#test-microsoft365 button");
    page.wait_for_text("node2 has sent the test");
    let mail = &receivers.got(Transport::Starttls, "Test alarm from node2")[0];
    assert!(mail.contains("Subject: [node1, node2] Test alarm"), "{mail}");
    assert!(mail.contains("X-Havre-Cluster: node1, node2"), "{mail}");
    let is_id = |line: &str| line.starts_with("Message-ID: <") && line.ends_with("@site.example>");
    assert!(mail.lines().any(is_id), "{mail}");
}

fn an_edit_keeps_the_secret_only_for_the_same_server(
    site: &ConsoleSite,
    page: &Tab,
    receivers: &Receivers,
) {
    let late = page.beside(&site.url(0, "/alarms/edit/microsoft365"));
    page.call("Page.bringToFront", serde_json::json!({}));
    page.click("#edit-microsoft365");
    page.fill("#edit [name=to]", "lena@site.example");
    assert!(!page.eval("document.body.innerHTML").to_string().contains(SECRET));
    page.click("#edit summary");
    page.fill("#edit [name=server]", "127.0.0.1:465");
    page.click("#edit [name=test]");
    page.wait_for_text("the stored secret is not kept");
    page.inspect("9-alarms-edit");
    page.fill("#edit [name=server]", "127.0.0.1");
    page.click("#edit .main");
    page.click("#test-microsoft365 button");
    page.wait_for_text("node1 has sent the test");
    assert!(!receivers.got(Transport::Starttls, "To: lena@site.example").is_empty());
    late.click("#edit .main");
    late.wait_for_text("another user has changed or removed this receiver");
}

fn snmptrapd_decrypts_the_traps_and_names_them_by_the_mib(site: &mut ConsoleSite, page: &Tab) {
    let [auth, privacy] = ["auth", "privacy"].map(|it| file(site, it, &format!("{SECRET}-{it}")));
    let mut users = String::new();
    for (user, options, hash, cipher) in SNMP_USERS {
        let files = format!("--auth-password-file {auth} --privacy-password-file {privacy}");
        let line = format!("alarm trap3 {user} --server {MANAGER} --user {user} {files}{options}");
        for id in havre(site, &line).split_whitespace().filter(|word| word.starts_with("0x")) {
            let keys = format!("{hash} {SECRET}-auth {cipher} {SECRET}-privacy");
            users += &format!("createUser -e {id} {user} {keys}\nauthUser log {user} priv\n");
        }
    }
    assert_eq!(page.download("#mib"), havre(site, "alarm mib").as_bytes());
    file(site, "HAVRE-MIB.txt", &havre(site, "alarm mib"));
    file(site, "snmptrapd.conf", &users);
    let logs = ["traps-0", "traps-1"].map(|name| site.path(name));
    let log = |node: usize| fs::read_to_string(&logs[node]).unwrap_or_default();
    for (node, path) in logs.iter().enumerate() {
        // The manager stops when its node is powered off.
        let start = format!(
            "cd \"$0\" && SNMP_PERSISTENT_DIR=\"$1.state\" exec snmptrapd -n -C -c snmptrapd.conf \
             -M . -m HAVRE-MIB -Lf \"$1\" udp:{MANAGER}"
        );
        let mut command = Command::new("sh");
        command.args(["-c", &start]).arg(site.path("")).arg(path);
        let started = site.pair.cluster.spawn(node, &mut command).expect("starts").wait();
        assert!(started.expect("goes to the background").success(), "{}", log(node));
        assert!(comes_true(|| log(node).contains("NET-SNMP version")), "{}", log(node));
    }
    let assert_tests = |node: usize, count| {
        let title = format!("HAVRE-MIB::havreTitle.0 = STRING: Test alarm from node{}", node + 1);
        assert!(comes_true(|| log(node).matches(&title).count() == count), "{}", log(node));
    };
    for (user, ..) in SNMP_USERS {
        havre(site, &format!("alarm test {user}"));
    }
    [0, 1].into_iter().for_each(|node| assert_tests(node, 2));
    for expected in ["OID: HAVRE-MIB::havreAlarm", "havreCluster.0 = STRING: Usine <Orléans>"] {
        assert!(log(0).contains(expected), "{}", log(0));
    }
    page.call("Page.bringToFront", serde_json::json!({}));
    page.wait_for_text("Engine ID of node2");
    page.inspect("9-alarms-receivers");
    // A manager drops the traps of a restarted engine unless its count of boots has risen.
    site.pair.cluster.kill_daemon(1).expect("dies");
    site.pair.cluster.start(1).expect("restarts");
    assert!(comes_true(|| site.pair.cluster.havre(1, &["alarm", "test", "usual"]).is_ok()));
    assert!(comes_true(|| log(1).matches("Test alarm from node2").count() > 2), "{}", log(1));
}
