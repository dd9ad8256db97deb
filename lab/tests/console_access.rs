//! Tests access control in the web console: sessions, roles, forged requests, certificates, and a
//! port that is flooded with connections.

use std::{
    fs,
    io::Read,
    net::TcpStream,
    process::{Command, Stdio},
    thread::sleep,
    time::Duration,
};

use havre_core::{effect::ModuleCommand, status::State};
use havre_runtime::node::daemon::CONSOLE_PORT_DEFAULT;
use serde_json::json;

use crate::{
    console_support::{Browser, ConsoleSite, LIMIT, Tab, add_account, comes_true},
    need,
};

const MOVE: &str = "/modules/demo/actions/move";
const SWAP: &str = "/api/v1/cluster/modules/demo/orders/swap"; // Stored name.

#[track_caller]
fn havre(site: &ConsoleSite, node: usize, line: &str) -> String {
    site.pair.cluster.havre(node, &Vec::from_iter(line.split(' '))).expect("the command works")
}

/// Sends a request with `curl` from the laboratory's client network. Returns the headers and the
/// body of the reply.
fn curl(site: &ConsoleSite, url: &str, options: &[&str]) -> String {
    let mut curl = Command::new("curl");
    curl.args(["-sik", "--noproxy", "*", "--max-time", "60", url]).args(options);
    let done = site.pair.cluster.lab().as_client(|| curl.output()).expect("curl runs");
    String::from_utf8_lossy(&done.stdout).into_owned()
}

#[track_caller]
fn assert_reply(reply: &str, status: u16, expected: &str) {
    assert!(
        reply.starts_with(&format!("HTTP/1.1 {status}")) && reply.contains(expected),
        "{reply}"
    );
}

/// Returns `curl` options that imitate the headers of a command sent from `page`. The page must be
/// open on the first node.
fn command_headers(site: &ConsoleSite, page: &Tab) -> [String; 4] {
    let text = |value: &serde_json::Value| value.as_str().expect("a text").to_owned();
    let cookie = &page.call("Network.getCookies", json!({}))["cookies"][0];
    assert_eq!((&cookie["httpOnly"], &cookie["sameSite"]), (&json!(true), &json!("Strict")));
    [
        format!("-Hcookie: {}={}", text(&cookie["name"]), text(&cookie["value"])),
        format!("-Horigin: {}", site.url(0, "")),
        format!("-Hhavre-token: {}", text(&page.eval("one('#age').dataset.token"))),
        "-Hhavre-once: 1".to_owned(),
    ]
}

fn type_new_password(page: &Tab, password: &str) {
    page.fill("#content [name=password]", password);
    page.fill("[name=again]", password);
    page.press("Enter");
}

/// A user with the monitor role must see no enabled button. If that user sends a command directly,
/// the console must refuse it. The console must also refuse commands from another origin.
/// Reloads the page without its script, as after a change of the browser's network.
fn lose_the_script_once(page: &Tab) {
    page.call("Network.enable", json!({}));
    page.call("Network.setBlockedURLs", json!({ "urls": ["*console.js*"] }));
    page.call("Page.reload", json!({ "ignoreCache": true }));
    page.wait_until("document.readyState == 'complete' && typeof one == 'undefined'");
    assert!(page.lost_file().is_string());
    page.call("Network.disable", json!({}));
}

#[test]
fn roles_limit_what_users_can_do_and_forged_requests_are_refused() {
    need::programs(&["curl"]);
    let site = ConsoleSite::start();
    let anna = site.open(0, "/people");
    anna.click("text=Add an account");
    anna.fill("[name=name]", "<b>paul</b>");
    type_new_password(&anna, "first of paul");
    anna.wait_for_text("A user name can have up to 40 letters");
    anna.inspect("8-people-add");
    anna.fill("[name=name]", "Paul");
    anna.press("Enter");
    anna.wait_for_text("console add paul --role monitor");
    assert!(havre(&site, 1, "console list").contains("monitor  paul"));

    let paul = site.browser.window(&site.url(0, "/modules/demo"));
    paul.fill("[name=name]", "paul");
    paul.fill("[name=password]", "a wrong guess");
    paul.press("Enter");
    paul.wait_for_text("Incorrect user name or password");
    paul.inspect("8-sign-in-refused");
    lose_the_script_once(&paul);
    paul.sign_in("paul", "first of paul");
    paul.wait_for_verdict("protected");
    let buttons = "all('#content :is(button:enabled, a[href*=actions])').length";
    assert_eq!(paul.eval(buttons), 0);
    assert_eq!(paul.eval(&format!("post('{MOVE}').then(answer => answer.status)")), 403);
    assert_eq!(paul.eval("fetch('/people/directory').then(answer => answer.status)"), 403);
    programs_need_password_and_role(&site, "-upaul:first of paul");
    only_a_genuine_request_is_executed_and_only_once(&site, &anna);

    paul.go(&site.url(0, "/people/password"));
    paul.fill("[name=present]", "first of paul");
    type_new_password(&paul, "second of paul");
    paul.wait_for_text("The change has been saved");
    assert_reply(&curl(&site, &site.url(0, SWAP), &["-XPOST", "-upaul:first of paul"]), 401, "");
    havre(&site, 1, "console role paul control");
    paul.wait_for_text("paul (control)");
    paul.go(&site.url(0, "/modules/demo"));
    paul.wait_until(buttons);
    anna.go(&site.url(0, "/people/accounts/anna"));
    anna.click("#content summary");
    anna.click("#remove button");
    anna.wait_for_text("This is the last admin");
    anna.inspect("8-people-account");
    anna.go(&site.url(0, "/people"));
    anna.inspect("8-people");
    havre(&site, 1, "console remove paul");
    paul.wait_for("#ended");
    let record = anna.eval("fetch('/people/record.txt').then(file => file.text())").to_string();
    for line in ["sign in as paul", "move | paul, from", "node2 | console remove paul | root"] {
        assert!(record.contains(line) && !record.contains("of paul"), "{line}: {record}");
    }
}

fn programs_need_password_and_role(site: &ConsoleSite, monitor: &str) {
    let ask = |path, options: &[&str]| curl(site, &site.url(0, path), options);
    let admin = format!("-uanna:{}", site.password);
    assert_reply(&ask("/api/v1/cluster", &[]), 401, "www-authenticate: Basic");
    assert_reply(&ask("/api/v1/cluster", &[monitor]), 200, "node2");
    assert_reply(&ask(SWAP, &["-XPOST", monitor]), 403, "requires the role");
    assert_reply(&ask(SWAP, &["-XPOST", &admin, "-Horigin: null"]), 403, "another site");
    assert_reply(&ask("/api/v1/shared", &["-d{}", &admin]), 403, "");
}

fn only_a_genuine_request_is_executed_and_only_once(site: &ConsoleSite, page: &Tab) {
    let [cookie, origin, token, once] = &command_headers(site, page);
    let command = |with: &[&str]| curl(site, &site.url(0, SWAP), &[&["-XPOST"], with].concat());
    // The protected application may listen on another port of the same host, and browsers send the
    // cookie to that port too. The cookie alone must therefore not authorise a command.
    let (neighbour, _) = origin.rsplit_once(':').expect("a port");
    assert_reply(&command(&[cookie, neighbour, token, once]), 403, "another site");
    assert_reply(&command(&[cookie, token, once]), 403, "another site");
    assert_reply(&command(&[cookie, origin, "-Hhavre-token: 1.2", once]), 403, "out of date");
    let without_session = curl(site, &site.url(0, MOVE), &["-XPOST", origin, token, once]);
    assert_reply(&without_session, 401, "your session has ended");
    let foreign = page.beside("about:blank");
    foreign.eval(&format!(
        "document.write('<form method=post action={}>'); document.forms[0].submit()",
        site.url(0, MOVE)
    ));
    foreign.wait_for_text("the request came from another site");
    assert_eq!(site.pair.primary(), Some(0));
    assert_reply(&command(&[cookie, origin, token, once]), 200, "");
    assert!(comes_true(|| site.pair.primary() == Some(1)));
    assert_reply(&command(&[cookie, origin, token, once]), 409, "arrived twice");
}

/// A user must be able to continue on the other node without entering the password again. When the
/// session has been idle for a while, buttons must ask for the password, but the page must keep
/// updating. Signing in must work on a stopped secondary whose peer is powered off.
#[test]
fn a_session_survives_its_daemon_and_its_server_but_locks_and_expires() {
    need::programs(&["curl"]);
    let mut site = ConsoleSite::start();
    let page = site.open(0, "/people/accounts");
    a_ticket_is_valid_once_and_only_from_a_console(&site, &page);
    page.fill("[name=name]", "paul");
    havre(&site, 0, "console sessions --lock-after 8");
    page.wait_for("#locked");
    site.pair.command(1, ModuleCommand::Stop).expect("is accepted");
    site.pair.wait_for(1, State::Stop, LIMIT).expect("stops");
    page.wait_for_verdict("unprotected");

    site.pair.cluster.power_off(0).expect("goes off");
    page.click("text=Open the console on node2");
    page.wait_for_text("live from node2");
    page.wait_until("one('[name=name]').value == 'paul'");
    type_new_password(&page, "first of paul");
    page.wait_for("#unlock[open]");
    page.inspect("8-locked");
    assert!(!havre(&site, 1, "console list").contains("paul"));
    page.fill("#unlock input", &site.password);
    page.press("Enter");
    page.wait_until("!one('#unlock').open");
    page.click("#add button");
    page.wait_for_text("node1 is not responding. It will receive the changes");
    page.inspect("8-people-one-silent");

    site.pair.cluster.kill_daemon(1).expect("dies");
    site.pair.cluster.start(1).expect("starts");
    page.go(&site.url(1, "/people"));
    page.click("text=Sign out");
    page.sign_in("paul", "first of paul");

    let ca = havre(&site, 1, "console authority");
    havre(&site, 1, &format!("cluster renew --keys --out {}", site.path("").display()));
    site.pair.cluster.kill_daemon(1).expect("dies");
    site.pair.cluster.start(1).expect("starts");
    page.click("#ended a");
    page.sign_in("paul", "first of paul");
    assert_ne!(havre(&site, 1, "console authority"), ca);

    page.go("about:blank");
    havre(&site, 1, "console sessions --end-after 5");
    sleep(Duration::from_secs(8));
    page.go(&site.url(1, "/"));
    page.wait_for_text("Sign in to node2");
}

fn a_ticket_is_valid_once_and_only_from_a_console(site: &ConsoleSite, page: &Tab) {
    let ticket = page.eval("new Promise(got => on('havre:session', e => got(e.detail.tickets)))");
    let ticket = format!("-dticket={}", ticket["node2"].as_str().expect("a ticket"));
    let own = format!("-Horigin: {}", site.url(0, ""));
    let show = |node, origin| curl(site, &site.url(node, "/continue"), &[&ticket, origin]);
    assert_reply(&show(1, "-Horigin: https://other.example:9452"), 403, "");
    assert_reply(&show(0, &own), 401, "");
    assert_reply(&show(1, &own), 200, "set-cookie: __Host-");
    assert_reply(&show(1, &own), 401, "");
}

#[test]
fn a_browser_that_trusts_the_ca_signs_in_during_a_connection_flood() {
    need::programs(&["curl", "certutil"]);
    let mut site = ConsoleSite::start();
    let home = tempfile::tempdir().expect("a directory");
    let ca = curl(&site, &site.url(0, "/trust/havre-console.crt"), &["--no-include"]);
    fs::write(home.path().join("file"), &ca).expect("writes");
    let import = "mkdir -p .pki/nssdb && certutil -d sql:.pki/nssdb -A -t C,, -n havre -i file";
    let imported = Command::new("sh").args(["-c", import]).current_dir(&home).status();
    assert!(imported.expect("runs").success());
    site.browser = Browser::start_in(&mut site.pair.cluster, home, &[]);

    // If the console gets a host name that its CA does not cover, the certificate must remain
    // valid.
    assert_reply(&curl(&site, &site.url(1, "/"), &["-Hhost: b.example"]), 421, "console address");
    assert!(havre(&site, 0, "console address node2 https://b.example").contains("--renew"));
    assert_reply(&curl(&site, &site.url(1, "/"), &["-Hhost: b.example"]), 303, "/signin");
    let page = site.browser.window(&site.url(1, "/trust"));
    page.wait_for_text("CA is not valid for b.example");
    page.go(&site.url(0, "/trust"));
    page.wait_for_text(havre(&site, 1, "console authority").lines().next().expect("a line"));
    page.inspect("8-trust");
    let printed = site.path("authority").display().to_string();
    fs::write(&printed, havre(&site, 0, "console authority")).expect("writes");
    assert_reply(
        &curl(&site, &site.url(1, "/"), &["--no-insecure", "--cacert", &printed]),
        303,
        "",
    );
    let shared = format!("https://{}:{CONSOLE_PORT_DEFAULT}/people", site.pair.virtual_address());
    assert_reply(&curl(&site, &shared, &[]), 303, &site.url(0, "/people"));

    let (cluster, password) = (&site.pair.cluster, add_account(&site.pair.cluster, "x", "monitor"));
    let desk = cluster.lab().machine(cluster.machine_named("desk").expect("the browser's machine"));
    let port = (cluster.lab().machine(0).v4(0), CONSOLE_PORT_DEFAULT);
    let idle = desk.in_network(|| [(); 200].map(|()| TcpStream::connect(port).expect("connects")));
    let mut flood = Command::new("curl");
    flood.args(["-sk", "--noproxy", "*", "-Z", "--parallel-immediate", "--parallel-max", "200"]);
    flood
        .args(["-Hconnection: close", "-m5", &site.url(0, "/signin?[1-20000]")])
        .stdout(Stdio::null());
    let mut flood =
        cluster.lab().as_client(|| flood.stderr(Stdio::null()).spawn()).expect("starts");
    let visitor = site.browser.window(&site.url(0, "/"));
    visitor.sign_in("x", &password);
    assert_eq!(flood.try_wait().expect("is known"), None, "the flood is still running");
    flood.kill().expect("ends");
    flood.wait().expect("has ended");
    let [cookie, ..] = command_headers(&site, &visitor);
    let at_once = [&cookie, "--parallel", "--parallel-immediate", "-m6", "-wend %{exitcode}\n"];
    let streams = curl(&site, &site.url(0, "/live?[1-50]"), &at_once);
    assert_eq!(["200 OK", "end 28"].map(|text| streams.matches(text).count()), [50, 50]);
    for mut connection in idle {
        connection.set_read_timeout(Some(LIMIT)).expect("sets");
        assert_eq!(connection.read(&mut [0]).expect("closed in time"), 0);
    }
    a_custom_certificate_is_installed_and_removed(&site);

    let file = site.path("support.zip");
    havre(&site, 0, &format!("snapshot {}", file.display()));
    let zip = String::from_utf8_lossy(&fs::read(file).expect("a file")).into_owned();
    assert!(zip.contains("cluster/cluster.xml") && !zip.contains("console/"));
}

fn a_custom_certificate_is_installed_and_removed(site: &ConsoleSite) {
    let [own, other] = [(); 2].map(|()| {
        let address = site.pair.cluster.lab().machine(0).v4(0).to_string();
        rcgen::generate_simple_self_signed([address]).expect("a certificate")
    });
    let [chain, key] = ["chain", "key"].map(|name| site.path(name).display().to_string());
    fs::write(&chain, own.cert.pem()).expect("writes");
    for (pair, fits) in [(other, false), (own, true)] {
        fs::write(&key, pair.signing_key.serialize_pem()).expect("writes");
        let installed = site.pair.cluster.havre(0, &["console", "certificate", &chain, &key]);
        assert_eq!(installed.is_ok(), fits, "{installed:?}");
    }
    let url = site.url(0, "/trust");
    assert_reply(&curl(site, &url, &["--no-insecure", "--cacert", &chain]), 200, "CN=rcgen");
    let page = site.browser.window("about:blank");
    let refused = page.call("Page.navigate", json!({ "url": url }));
    assert_eq!(refused["errorText"], "net::ERR_CERT_AUTHORITY_INVALID");
    havre(site, 0, "console certificate --remove");
    page.go(&url);
}
