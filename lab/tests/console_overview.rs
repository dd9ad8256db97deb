//! Tests the console's overview and the page of an application, in a real browser against real
//! daemons.

use std::{
    io::{Read, Write},
    net::TcpListener,
    process::Command,
};

use havre_core::{effect::ModuleCommand, status::State};
use havre_lab::machines::{
    farm::{FarmSpec, LaboratoryFarm, WebServer},
    pair::{PairSetup, PairSpec, WITNESS},
};
use havre_runtime::{api::remote::ADMIN_PORT_DEFAULT, network::cluster::ClusterMembership};
use serde_json::json;

use crate::{
    console_support::{self, Browser, ConsoleSite, LIMIT, Tab, comes_true},
    need,
    support::program,
};

const IS_LIVE: &str = "!document.body.classList.contains('lost')";

/// Moves the focus to a button or link with the Tab key only, and presses Enter.
#[track_caller]
fn by_keyboard(page: &Tab, label: &str) {
    page.wait_for(&format!("text={label}"));
    let is_there = format!("document.activeElement.textContent.startsWith({})", json!(label));
    let reached = (0..60).any(|_| {
        page.wait_until(IS_LIVE);
        page.press("Tab");
        page.eval(&is_there) == true
    });
    assert!(reached, "the keyboard does not reach {label}");
    page.wait_until(IS_LIVE);
    page.press("Enter");
}

/// When the primary fails, every open page must update, even with nine tabs open. If a page loses
/// the connection to its node, the page must disable its buttons and link to the other node. The
/// first page must be at most 80 kB, including styles and scripts.
#[test]
fn every_open_page_follows_a_failover_or_says_that_it_is_out_of_date() {
    let mut site = ConsoleSite::start();
    let (first, second) = (site.open(0, "/"), site.open(1, "/"));
    first.wait_for_verdict("protected");
    let witness = site.pair.cluster.lab().machine(WITNESS).v4(0);
    first.wait_for_text(&format!("Witness · Responding\n{witness}"));
    first.wait_for("text=Protect an application");
    first.inspect("1-overview-protected");
    let loaded = first.eval(
        "performance.getEntries().filter(e => e.decodedBodySize && e.initiatorType != 'fetch')\
         .reduce((sum, e) => sum + e.decodedBodySize, 0)",
    );
    assert!((10_000..=80_000).contains(&loaded.as_u64().expect("bytes")), "{loaded}");
    let tabs: Vec<Tab> = (0..8).map(|_| second.beside(&site.url(1, "/modules/demo"))).collect();

    site.pair.cluster.power_off(0).expect("it dies");
    first.wait_for_text("Connection to node1 lost");
    first.wait_for("text=Open the console on node2");
    assert_eq!(first.eval("all('#content .btn').every(button => button.inert)"), true);
    assert!(!first.text().contains("is protected"), "an outdated verdict must not be shown");
    first.inspect("1-overview-lost-contact");
    for page in tabs.iter().chain([&second]) {
        page.call("Page.bringToFront", json!({}));
        page.wait_for_verdict("unprotected");
    }
    drop(tabs);
    second.wait_for("text=How to recover node1");
    second.inspect("1-overview-one-server");
    the_log_is_filtered_and_downloaded(&site, &second.beside(&site.url(1, "/")));
    second.call("Page.bringToFront", json!({}));

    site.pair.cluster.revive(0).expect("it returns");
    for page in [&first, &second] {
        page.wait_for_verdict("protected");
    }
    for machine in [WITNESS, 0] {
        site.pair.cluster.power_off(machine).expect("it dies");
    }
    second.wait_for("text=Last resort");
    second.fill("#language", "de");
    second.wait_for_text("Notlösung");
    second.inspect("1-overview-waiting-german");
}

/// Runs on node2 after node1 has died.
fn the_log_is_filtered_and_downloaded(site: &ConsoleSite, page: &Tab) {
    let download = || String::from_utf8(page.download("#download")).expect("text");
    let search = |field: &str, value: &str| {
        page.fill(&format!("[name={field}]"), value);
        page.click("#search");
    };
    page.go(&site.url(1, "/history/log?module=demo"));
    assert!(download().starts_with("# node1 is not responding"), "{}", download());
    assert!(download().contains("| node2 | havre | E | Local state"), "{}", download());
    page.fill("[name=node]", "node2");
    page.fill("[name=after]", "2020-02-03T04:05:06");
    search("level", "warning");
    page.wait_until("/node=node2&level=warning&after=158\\d{10}&search/.test(location.search)");
    page.wait_for_text("heartbeats of node1 are lost");
    // The script fills the field after the whole page has arrived.
    page.wait_until("one('[name=after]').value == '2020-02-03T04:05:06'");
    let is_warning = |line: &str| line.contains(" | W | ") || line.contains(" | C | ");
    assert!(!download().is_empty() && download().lines().all(is_warning), "{}", download());
    page.inspect("4-log-filtered");
    search("before", "2021-01-01T00:00");
    page.wait_for_text("No matching lines.");

    // A page that is not found is loaded once, although it keeps following the cluster.
    page.go(&site.url(1, "/modules/nothing"));
    page.eval("window.isFirstLoad = true; tell('havre:outdated')");
    page.wait_until("performance.getEntriesByName(location.href, 'resource').length");
    page.fill("#theme", "dark");
    page.inspect("1-not-found");
    assert_eq!(page.eval("window.isFirstLoad"), true);
}

/// If an action is not possible, its button must be disabled and the page must say why. If the user
/// presses Enter on a confirmation page that has just opened, nothing must change. Each command
/// must appear in `havre cmdlog` with the user's name and address. Actions must be reachable by
/// keyboard.
#[test]
fn actions_ask_for_confirmation_explain_refusals_and_are_logged() {
    let site = ConsoleSite::start();
    let record = |node| site.pair.cluster.havre(node, &["cmdlog"]).expect("it answers");
    let page = site.open(0, "/");
    by_keyboard(&page, "Switch over to node2");
    page.wait_until("document.activeElement.textContent == 'Cancel'");
    page.inspect("2-question");
    // The buttons of a stale page are inert, but the focus is back when the page is live again.
    page.wait_until("(it => (it.focus(), document.activeElement == it))(one('#content button'))");
    page.eval("window.clock = Date.now; let ahead = 0; Date.now = () => clock() + (ahead += 6000)");
    page.wait_until("one('#content button').inert && document.activeElement == document.body");
    page.eval("Date.now = clock");
    page.wait_until("document.activeElement == one('#content button')");
    page.eval("one('[autofocus]').focus()");
    page.press("Enter");
    page.wait_for_text("Monitoring");
    page.inspect("2-application");
    assert!(!(record(0) + &record(1)).contains("swap"));
    by_keyboard(&page, "Switch over to node2");
    page.wait_for("text=Cancel");
    by_keyboard(&page, "Switch over to node2");
    site.pair.wait_for(1, State::Prim, LIMIT).expect("the switchover completes");
    assert!(record(1).contains("swap -m demo | anna, from 10.77.0."), "{}", record(1));

    // Another administrator switches back while the confirmation page is open.
    page.wait_for("text=Switch over to node1");
    page.go(&site.url(0, "/modules/demo/actions/stop?node=node1"));
    page.wait_for_text("Users are not affected");
    site.pair.command(1, ModuleCommand::Swap).expect("accepted");
    site.pair.wait_for(0, State::Prim, LIMIT).expect("it is back");
    page.click("button.danger");
    page.wait_for_text("The situation has changed");

    let act = |action: &str| {
        page.wait_for_verdict("protected");
        page.go(&site.url(0, &format!("/modules/demo/actions/{action}")));
        page.click("button.danger");
        page.wait_for("#summary");
    };
    act("stop?node=node2");
    page.click("text=Details and actions");
    page.wait_for_text("node2 must be started and in sync");
    assert_eq!(page.eval("one('#actions button:disabled').textContent"), "Switch over to node2");
    page.click("text=Start on node2");
    act("stop-all");
    page.wait_for("text=Start on all servers");
    page.wait_for_text("requested by anna");
    page.inspect("1-overview-stopped");
    page.click("text=Start on all servers");
    page.wait_for_verdict("protected");
    // The secondary may have taken over before its own command to stop arrived.
    let primary = site.pair.primary().expect("a protected pair has a primary");
    let log = || site.pair.cluster.havre(primary, &["log", "-m", "demo"]).expect("it answers");
    let copies = log().matches("started (full)").count();
    act(["copy-again?node=node2", "copy-again?node=node1"][primary]);
    assert!(comes_true(|| log().matches("started (full)").count() > copies), "{}", log());
}

#[test]
#[ignore = "soak: an ordinary test covers the other actions"]
fn maintenance_ends_automatically_and_the_api_sends_commands_to_all_nodes() {
    let site = ConsoleSite::start();
    site.pair.cluster.havre(0, &["errd", "off"]).expect("accepted");
    let page = site.open(0, "/modules/demo");
    page.wait_for_text("are disabled on node1 with no end time");
    page.wait_for_verdict("protected");
    page.eval("one('[name=seconds] option').value = 8");
    page.click("[name=failover]");
    page.click("text=Start maintenance");
    page.wait_for_verdict("unprotected");
    page.wait_for_text("node2 is in maintenance until");
    page.wait_for_verdict("protected");
    let switches = |node| site.pair.status(node).expect("it answers").checks.switches;
    assert!(comes_true(|| switches(0).checker && switches(1).checker && switches(1).errd));
    assert!(!switches(0).errd, "it was off before");
    page.click("text=End maintenance now");
    assert!(comes_true(|| switches(0).errd));

    let command = |word: &str| {
        page.eval(&format!(
            "post('/api/v1/cluster/modules/demo/orders/{word}').then(a => a.json())" // Stored name.
        ))
    };
    assert_eq!(command("prim")["error"], "prim applies to one node: specify the node with ?node=");
    let stopped = json!([{ "node": "node1", "error": null }, { "node": "node2", "error": null }]);
    assert_eq!(command("stop"), stopped);
    page.wait_for_verdict("not_running");
    page.go(&format!("http://{}:9010/", site.pair.cluster.lab().machine(1).v4(0)));
    page.wait_for("[name=password]");
}

#[test]
#[ignore = "soak: a variant of the end of a maintenance"]
fn a_maintenance_ends_again_if_a_crash_has_lost_its_end() {
    let mut site = ConsoleSite::start();
    let records = site.pair.cluster.state_dir(1).join("records");
    let run = |site: &ConsoleSite, line: &str| {
        let mut command = Command::new("sh");
        command.args(["-c", line]).env("RECORDS", &records);
        let mut child = site.pair.cluster.spawn(1, &mut command).expect("it starts");
        assert!(child.wait().expect("it ends").success(), "{line}");
    };
    let is_checked =
        |site: &ConsoleSite| site.pair.status(1).is_some_and(|it| it.checks.switches.checker);
    let page = site.open(0, "/modules/demo");
    page.click("text=Start maintenance");
    page.wait_for_text("node2 is in maintenance until");
    assert!(comes_true(|| !is_checked(&site)));
    run(&site, "mount --bind -o ro $RECORDS $RECORDS");
    page.eval("post('/modules/demo/maintenance/end').then(it => it.status)");
    assert!(is_checked(&site));
    drop(page);
    site.pair.cluster.kill_daemon(1).expect("it runs");
    run(&site, "umount $RECORDS");
    site.pair.cluster.start(1).expect("it starts");
    assert!(comes_true(|| is_checked(&site)), "the checkers stay off");
}

#[test]
#[ignore = "soak: repeats the overview and its actions for a farm"]
fn a_farm_shows_its_shares_and_a_server_is_emptied() {
    need::browser();
    let directory = tempfile::tempdir().expect("a directory");
    let spec = FarmSpec::of(3, Some("vmac_invisible"), &WebServer::choose(program()));
    let mut farm = LaboratoryFarm::build(directory.path(), program(), spec).expect("a farm");
    let browser = Browser::start(&mut farm.cluster);
    farm.start_all().expect("three nodes share");
    let password = console_support::add_account(&farm.cluster, "paul", "control");
    let page = browser.window(&console_support::url(&farm.cluster, 0, "/"));
    page.sign_in("paul", &password);
    page.wait_for_verdict("protected");
    page.inspect("1-overview-farm");
    page.click("text=Details and actions");
    page.click("text=Drain node3");
    page.click("button.danger");
    page.wait_for_text("Accepts no new clients");
    page.wait_for_text("50 % of clients");
    page.click("text=Details and actions");
    page.wait_for("text=Return node3 to service");
    page.inspect("2-application-farm");
    page.click("text=Return node3 to service");
    farm.wait_shared(&[0, 1, 2], LIMIT).expect("three nodes share again");
}

#[test]
fn a_node_that_hangs_or_truncates_replies_is_not_trusted_and_blocks_no_page() {
    let long_timeout = |spec: &mut PairSpec| spec.timeout = LIMIT / 2;
    let without_witness = PairSetup { witness: false, ..PairSetup::default() };
    let mut site = ConsoleSite::start_with(without_witness, long_timeout);
    let page = site.open(1, "/");
    page.wait_for_verdict("protected");
    let cluster = &mut site.pair.cluster;
    cluster.freeze_daemon(0, true).expect("it runs");
    page.wait_for_verdict("unknown");
    page.wait_for_text("node1 has just stopped responding");
    page.inspect("1-overview-overdue");

    // Replace the daemon with a fake server. It uses the daemon's certificate and sends truncated
    // replies.
    cluster.kill_daemon(0).expect("it runs");
    let member = ClusterMembership::load(&cluster.state_dir(0)).expect("it has joined");
    let tls = member.stream_security().expect("its certificate").server();
    let bind = || TcpListener::bind(("0.0.0.0", ADMIN_PORT_DEFAULT));
    let listener = cluster.lab().machine(0).in_network(bind).expect("the port is free");
    std::thread::spawn(move || {
        for socket in listener.incoming().map_while(Result::ok).take(1_000) {
            let session = rustls::ServerConnection::new(tls.clone()).expect("TLS");
            let mut stream = rustls::StreamOwned::new(session, socket);
            let half = b"HTTP/1.1 200 OK\r\ncontent-length: 11\r\n\r\n{\"edition\":";
            let _ = stream.read(&mut [0; 16_384]).and_then(|_| stream.write_all(half));
        }
    });
    let why = "fetch('/api/v1/cluster').then(a => a.json()).then(all => all.nodes[0].silence)";
    assert!(
        comes_true(|| page.eval(why).to_string().contains("cannot be parsed")),
        "{}",
        page.eval(why)
    );
    for path in ["/history", "/servers", "/people", "/modules/demo/settings"] {
        page.go(&site.url(1, path));
        page.wait_for("#verdict:not([data-protection=protected])");
    }
}
