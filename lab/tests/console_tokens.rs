//! Tests API tokens and sign-in by OpenID Connect. The identity provider is the npm package
//! `oidc-provider`, which listens on the loopback interface of the first node.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    process::{Command, Stdio},
};

use serde_json::Value;

use crate::{
    console_support::{ConsoleSite, Tab, comes_true},
    need,
};

/// Install it with `npm install --global --prefix /usr/local oidc-provider@9`.
const PROVIDER: &str = "/usr/local/lib/node_modules/oidc-provider/lib/index.js";
const ISSUER: &str = "https://127.0.0.1:9443";
const CLIENT_SECRET: &str = "s3cret +:%";

#[track_caller]
fn havre(site: &ConsoleSite, node: usize, line: &str) -> String {
    site.pair.cluster.havre(node, &Vec::from_iter(line.split(' '))).expect(line)
}

/// Calls the API with a token, and returns the status and the body. A request with a body is a
/// POST.
fn call(site: &ConsoleSite, node: usize, token: &str, path: &str, body: &str) -> (u16, String) {
    let mut curl = Command::new("curl");
    curl.args([
        "-sk",
        "--noproxy",
        "*",
        "-m",
        "60",
        "-w",
        "%{http_code}",
        "--oauth2-bearer",
        token,
    ]);
    curl.arg(site.url(node, path));
    if !body.is_empty() {
        curl.args(["-Hcontent-type: application/json", "-d", body]);
    }
    let done = site.pair.cluster.lab().as_client(|| curl.output()).expect("curl runs");
    let reply = String::from_utf8_lossy(&done.stdout);
    let (body, status) = reply.split_at(reply.len() - 3);
    (status.parse().expect("a status"), body.to_owned())
}

#[test]
fn tokens_and_single_sign_on_grant_their_role_until_they_are_withdrawn() {
    need::programs(&["curl", "node", "socat", PROVIDER]);
    let site = ConsoleSite::start();
    let page = site.open(0, "/people");
    a_token_works_on_every_node_until_it_is_revoked(&site, &page);
    a_request_fails_if_its_caller_is_revoked_before_the_body_ends(&site);
    the_provider_is_configured_in_the_browser(&site, &page);
    groups_grant_roles_and_the_provider_unlocks_a_session(&site);
}

fn a_token_works_on_every_node_until_it_is_revoked(site: &ConsoleSite, page: &Tab) {
    page.click("text=API tokens");
    page.fill("#add [name=name]", "deploy");
    page.fill("#add [name=days]", "30");
    page.click("#add [value=admin]");
    page.click("#add .main");
    page.wait_for("#token");
    let admin = page.eval("document.querySelector('#token').textContent");
    let admin = admin.as_str().expect("a token");
    let monitor = havre(site, 1, "console token add prometheus --role monitor");
    let status = |node, token: &str, path| call(site, node, token.trim(), path, "").0;
    assert_eq!([status(0, &monitor, "/metrics"), status(1, &monitor, "/metrics")], [200; 2]);
    assert_eq!(status(0, &monitor, "/api/v1/tokens"), 403);
    assert_eq!(status(0, "havre_mistyped", "/metrics"), 401);
    assert_eq!(status(1, admin, "/api/v1/settings/demo"), 200);

    let add = |body| call(site, 1, admin, "/api/v1/tokens/add", body);
    assert_eq!(add(r#"{"name":"deploy","role":"monitor"}"#).0, 409);
    assert_eq!(add(r#"{"name":"a | b","role":"monitor"}"#).0, 400);
    let brief = add(r#"{"name":"brief","role":"monitor","lifetime_seconds":1}"#).1;
    let brief: Value = serde_json::from_str(&brief).expect("JSON");
    let brief = brief["token"].as_str().expect("a token");
    assert!(comes_true(|| call(site, 0, brief, "/metrics", "").1.contains("has expired")));
    page.wait_for_text("token:deploy, from");
    page.inspect("8-people-tokens");
    let log = havre(site, 1, "cmdlog");
    for entry in ["console token add brief --role monitor", "download /api/v1/settings/demo"] {
        assert!(log.contains(&format!("{entry} | token:deploy, from")), "{log}");
    }
    let listed = havre(site, 0, "console token list");
    assert!(listed.contains("deploy: expires") && !(listed + &log).contains(admin));

    for node in [0, 1] {
        site.close_port(node, "tcp dport 9453");
    }
    page.click("details:has(#revoke-deploy) summary");
    page.click("#revoke-deploy button");
    page.wait_for_text("node2 is not responding. It will receive the changes");
    assert!(comes_true(|| status(0, admin, "/metrics") == 401));
    assert_eq!(add(r#"{"name":"late","role":"monitor","lifetime_seconds":0}"#).0, 400);
    for node in [0, 1] {
        site.open_ports(node);
    }
    assert!(comes_true(|| status(1, admin, "/metrics") == 401));
    assert_eq!([status(0, admin, "/metrics"), status(0, &monitor, "/metrics")], [401, 200]);
    page.go(page.eval("location.href").as_str().expect("a URL"));
    page.wait_for("#tokens");
    assert_eq!(page.eval("document.body.textContent.includes('havre_')"), false);
}

fn a_request_fails_if_its_caller_is_revoked_before_the_body_ends(site: &ConsoleSite) {
    let token = havre(site, 0, "console token add slow --role admin");
    let password = site.pair.cluster.add_account("eve", "admin").expect("an account");
    for (credential, revocation) in [
        (format!("-Hauthorization: Bearer {}", token.trim()), "console token revoke slow"),
        (format!("-ueve:{password}"), "console remove eve"),
    ] {
        let mut curl = Command::new("curl");
        curl.args(["-skv", "--noproxy", "*", "-m60", "-XPOST", "-T-", "-w%{http_code}"]);
        curl.args([&credential, "-Hcontent-type: application/json", "-Hexpect: 100-continue"]);
        curl.args(["--expect100-timeout", "60", &site.url(0, "/api/v1/tokens/add")]);
        curl.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut curl = site.pair.cluster.lab().as_client(|| curl.spawn()).expect("curl starts");
        // The console asks for the body after it has accepted the caller.
        let mut said = BufReader::new(curl.stderr.take().expect("piped")).lines();
        assert!(said.any(|line| line.expect("text").contains("100 Continue")));
        havre(site, 0, revocation);
        let body = br#"{"name":"afterwards","role":"admin"}"#;
        curl.stdin.take().expect("piped").write_all(body).expect("curl reads");
        let reply = curl.wait_with_output().expect("curl ends").stdout;
        assert!(reply.ends_with(b"401"), "{}", String::from_utf8_lossy(&reply));
        assert!(!havre(site, 0, "console token list").contains("afterwards"));
    }
}

/// Starts the provider, and returns its certificate. The browser's machine reaches the provider at
/// the same loopback address, through a Unix socket. Both processes stop with the laboratory.
fn start_provider(site: &ConsoleSite) -> String {
    let (here, cluster) = (site.path("provider"), &site.pair.cluster);
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    fs::create_dir(&here).expect("a directory");
    for (name, text) in [
        ("certificate", made.cert.pem()),
        ("key", made.signing_key.serialize_pem()),
        ("provider.mjs", include_str!("console_tokens/provider.mjs").to_owned()),
    ] {
        fs::write(here.join(name), text).expect("writes");
    }
    let shown = havre(site, 0, "console oidc show");
    let uris = Vec::from_iter(shown.split_whitespace().filter(|it| it.starts_with("https://")));
    let relay = "socat TCP-LISTEN:9443,bind=127.0.0.1,fork UNIX:socket".to_owned();
    let desk = cluster.machine_named("desk").expect("the browser's machine");
    for (machine, line) in [(desk, relay), (0, format!("node provider.mjs {}", uris.join(" ")))] {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("cd \"$0\"; {line} >>log 2>&1 &")]).arg(&here);
        cluster.spawn(machine, &mut command).and_then(|mut it| it.wait()).expect("starts");
    }
    assert!(
        comes_true(|| here.join("socket").exists()),
        "{:?}",
        fs::read_to_string(here.join("log"))
    );
    made.cert.pem()
}

fn the_provider_is_configured_in_the_browser(site: &ConsoleSite, page: &Tab) {
    let authority = start_provider(site);
    page.go(&site.url(0, "/people/oidc"));
    let set = |name: &str, text: &str| page.fill(&format!("#oidc [name={name}]"), text);
    let save = |expected: &str| {
        page.click("#oidc .main");
        page.wait_for_text(expected);
    };
    set("issuer", &format!("{ISSUER}/"));
    set("client_id", "havre");
    set("client_secret", CLIENT_SECRET);
    save("the group of at least one role");
    set("control_group", "operators");
    set("monitor_group", "staff");
    save("UnknownIssuer");
    set("authority", &authority);
    save(&format!("calls itself “{ISSUER}”"));
    page.inspect("8-people-oidc");
    set("issuer", ISSUER);
    save("The change has been saved");
    page.click("text=Single sign-on");
    set("client_id", "other");
    assert!(!page.eval("document.body.innerHTML").to_string().contains("s3cret"));
    save("Enter the client secret again");
    set("client_id", "havre");
    save("The change has been saved");
}

fn groups_grant_roles_and_the_provider_unlocks_a_session(site: &ConsoleSite) {
    let guest = site.browser.window(&site.url(0, "/"));
    guest.inspect("8-sign-in-oidc");
    guest.click("#single-sign-on");
    guest.wait_for("#guest");
    let at_provider = guest.eval("location.href");
    guest.go(&site.url(0, "/signin/oidc/callback?code=1&state=of-another-browser"));
    guest.wait_for_text("it was begun in another window");
    guest.go(at_provider.as_str().expect("a URL"));
    guest.click("#guest");
    guest.wait_for_text("oidc:guest@site.example is not in any group");
    guest.inspect("8-sign-in-oidc-refused");

    let lena = site.browser.window(&site.url(0, "/alarms"));
    lena.click("#single-sign-on");
    lena.click("#lena");
    lena.wait_for_text("oidc:lena@site.example (control)");
    assert_eq!(lena.eval("location.pathname"), "/alarms");
    // The provider must ask again, although the browser is still signed in there.
    havre(site, 0, "console sessions --lock-after 2");
    lena.click("#locked");
    lena.wait_until("!document.querySelector('#unlock [type=password]')");
    lena.inspect("8-unlock-oidc");
    lena.click("#unlock .main");
    lena.wait_for("#lena");
    havre(site, 0, "console sessions --lock-after 900");
    lena.click("#lena");
    lena.wait_until("location.pathname == '/alarms' && document.querySelector('#locked').hidden");
    let log = havre(site, 0, "cmdlog");
    assert_eq!(log.matches("sign in, subject lena | oidc:lena@site.example").count(), 2, "{log}");

    fs::write(site.path("secret"), "mistyped").expect("writes");
    let [secret, trust] = ["secret", "provider/certificate"].map(|name| site.path(name));
    let files = format!("--secret-file {} --authority {}", secret.display(), trust.display());
    havre(site, 0, &format!("console oidc set {ISSUER} --client-id havre --admin staff {files}"));
    lena.click("#ended a");
    lena.click("#single-sign-on");
    lena.wait_for_text("The audit log has the details");
    assert!(havre(site, 0, "cmdlog").contains("invalid_client"));
    havre(site, 0, "console oidc remove");
    lena.click("text=Back to the sign-in page");
    lena.sign_in("anna", &site.password);
}
