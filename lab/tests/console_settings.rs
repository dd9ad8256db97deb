//! Tests the console's settings pages: the form, the XML file, scripts, earlier versions, two
//! concurrent editors, and a server that is not responding. It also tests the settings API.

use std::{fs, time::Instant};

use havre_core::status::State;
use havre_lab::machines::{cluster::Cluster, pair::PairSetup};
use havre_runtime::packages::archive::{CONFIGURATION, Package};
use serde_json::{Value, json};

use crate::console_support::{ConsoleSite, LIMIT, Tab, add_account};

const PAGE: &str = "/modules/demo/settings";
const API: &str = "/api/v1/settings/demo";

/// Returns the text of a file in a node's active configuration.
fn active(site: &ConsoleSite, node: usize, path: &str) -> String {
    let folder = site.pair.cluster.state_dir(node).join("active/demo");
    fs::read_to_string(folder.join(path)).unwrap_or_default()
}

#[track_caller]
fn on_both(site: &ConsoleSite, path: &str) -> String {
    assert_eq!(active(site, 0, path), active(site, 1, path));
    active(site, 0, path)
}

fn starts(site: &ConsoleSite) -> [u64; 2] {
    [0, 1].map(|node| site.pair.status(node).expect("it answers").starts)
}

fn open(site: &ConsoleSite, page: &Tab, query: &str) {
    page.go(&site.url(0, &format!("{PAGE}?{query}")));
    page.wait_for("#review h2");
}

#[track_caller]
fn apply(page: &Tab, button: &str) {
    page.eval("document.querySelector('#applied')?.remove()");
    page.click(button);
    page.wait_for("#applied");
    page.wait_for("#unchanged");
}

/// Sends a POST request to the API on a node's local socket.
fn post(cluster: &Cluster, node: usize, path: &str, body: &Value) -> Result<Value, String> {
    let done = cluster.ask(node, async |client| client.post(path, body).await);
    done.map_err(|error| format!("{error:#}"))
}

fn read(site: &ConsoleSite) -> Value {
    site.pair.cluster.ask(0, async |client| client.get(API).await).expect("the settings")
}

/// An error in the XML must be marked at its line, and must prevent the change from being applied.
#[test]
fn settings_are_checked_while_typing_and_reach_all_servers_or_none() {
    let mut site = ConsoleSite::start();
    // Store the file as a Windows editor would, in UTF-16 with CRLF line endings.
    let text = on_both(&site, CONFIGURATION).replace("><", ">\n<").replace('\n', "\r\n");
    let text = text.replace("<safe>", "<safe><!-- café </textarea> -->");
    let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let installed = site.pair.cluster.state_dir(0).join("modules/demo");
    fs::write(installed.join(CONFIGURATION), wide).expect("writes");
    site.pair.cluster.havre(0, &["module", "config", "-m", "demo"]).expect("applies");

    let page = site.open(0, "/settings");
    page.wait_for_verdict("protected");
    page.inspect("6-settings-list");
    page.click("#modules a");
    page.click("text=XML file");
    a_typing_error_is_marked_and_corrected(&site, &page, &text);
    the_second_of_two_editors_is_refused_and_keeps_the_draft(&site, &page);
    a_change_restarts_the_application_and_is_reverted(&site, &page);
    a_draft_waits_for_a_server_that_is_down(&mut site, &page);
    let log = site.pair.cluster.havre(0, &["cmdlog"]).expect("the log");
    for command in ["config -m demo", "restore -m demo", "config -m demo --local"] {
        assert!(log.contains(&format!("module {command} | anna, from ")), "{log}");
    }
}

fn a_typing_error_is_marked_and_corrected(site: &ConsoleSite, page: &Tab, text: &str) {
    page.wait_for("#text");
    page.wait_for("#unchanged");
    let typed = Instant::now();
    page.fill("#text", &text.replace(" boot=", " maxlop=\"5\" boot="));
    page.wait_for("#lines .bad:nth-child(3)");
    eprintln!("marked after {:?}", typed.elapsed());
    page.wait_until("document.querySelector('#apply').disabled");
    page.inspect("6-settings-error");
    page.eval("document.querySelector('#settings').requestSubmit()");
    page.wait_for(".answer .bad");
    assert_eq!(on_both(site, CONFIGURATION), text);
    page.click("text=Fix");
    apply(page, "#apply");
    assert_eq!(on_both(site, CONFIGURATION), text.replace(" boot=", " maxloop=\"5\" boot="));

    open(site, page, "view=scripts&script=stop_prim");
    let script = on_both(site, "bin/stop_prim") + "echo '<b>stopped</b>'\n";
    page.fill("#text", &script);
    page.wait_for_text("+ echo '<b>stopped</b>'");
    page.inspect("6-settings-script");
    apply(page, "#apply");
    assert_eq!((on_both(site, "bin/stop_prim"), starts(site)), (script, [1, 1]));
}

fn the_second_of_two_editors_is_refused_and_keeps_the_draft(site: &ConsoleSite, first: &Tab) {
    let before = on_both(site, CONFIGURATION);
    let second = site.open(1, PAGE);
    second.fill("#service-maxloop-1", "many");
    second.wait_for("#service-maxloop-1[aria-invalid=true]");
    second.fill("#service-maxloop-1", "7");
    second.wait_for("#apply");
    first.fill("#service-boot-1", "on");
    apply(first, "#apply");
    second.wait_for_text("changed while you were editing");
    second.inspect("6-settings-conflict");
    second.eval("document.querySelector('#settings').requestSubmit()");
    second.wait_for(".answer .bad");
    let before = before.replace("\"auto\"", "\"on\"");
    assert_eq!(on_both(site, CONFIGURATION), before);
    second.click("text=Keep my changes");
    second.wait_for("#service-boot-1:has([value=on]:checked)");
    apply(&second, "#apply");
    assert_eq!(on_both(site, CONFIGURATION), before.replace("maxloop=\"5\"", "maxloop=\"7\""));
}

fn a_change_restarts_the_application_and_is_reverted(site: &ConsoleSite, page: &Tab) {
    let before = on_both(site, CONFIGURATION);
    open(site, page, "view=form");
    page.fill("#heart-timeout-1", "4s");
    page.wait_for("text=Apply and restart on node1, node2");
    page.press("Enter");
    page.inspect("6-settings-stop");
    assert_eq!(on_both(site, CONFIGURATION), before, "Enter in a field stops nothing");
    apply(page, "#apply");
    assert_eq!(site.pair.wait_until_whole(LIMIT).expect("it runs again"), 0);
    assert_eq!(on_both(site, CONFIGURATION), before.replace("3000ms", "4s"));

    page.click("text=Earlier versions (3)");
    page.click("[name=restore]");
    page.wait_for("#apply");
    page.inspect("6-settings-restore");
    apply(page, "#apply");
    site.pair.wait_until_whole(LIMIT).expect("it runs again");
    assert_eq!(on_both(site, CONFIGURATION), before);
    let package = Package::read(&page.download("a[download]")).expect("a package");
    assert_eq!(package.files[CONFIGURATION].bytes, before.as_bytes());
}

fn a_draft_waits_for_a_server_that_is_down(site: &mut ConsoleSite, page: &Tab) {
    site.pair.cluster.power_off(1).expect("off");
    site.pair.wait_for(0, State::Alone, LIMIT).expect("node1 continues standalone");
    page.fill("#rfs-async-1", "second");
    page.wait_for("#only-here");
    open(site, page, "view=form");
    page.click("text=This server only");
    page.inspect("6-settings-silent");
    apply(page, "#apply-here");
    site.pair.wait_for(0, State::Alone, LIMIT).expect("it runs again");
    assert_ne!(active(site, 0, CONFIGURATION), active(site, 1, CONFIGURATION));
    site.pair.cluster.revive(1).expect("on");
    page.wait_for_text("node2 has different settings from this server");
    page.wait_for_text("stopped on node2 and");
    apply(page, "#apply");
    page.wait_for_verdict("protected");
    assert!(on_both(site, CONFIGURATION).contains("async=\"second\""));
}

#[test]
fn api_changes_are_serialised_and_a_refused_change_leaves_the_application_running() {
    let setup = PairSetup { witness: false, ..PairSetup::default() };
    let site = ConsoleSite::start_with(setup, |_| {});
    let page = site.open(0, PAGE);
    page.wait_for_verdict("protected");
    let cluster = &site.pair.cluster;
    let state = cluster.state_dir(1);
    fs::write(state.join("modules/demo/bin/unfinished"), "by hand").expect("writes");
    for round in 0..3 {
        let base = &read(&site)["version"];
        let done = std::thread::scope(|scope| {
            let change =
                |node| json!({ "base": base, "files": { "bin/x": format!("{round}{node}") } });
            let both =
                [0, 1].map(|node| scope.spawn(move || post(cluster, node, API, &change(node))));
            both.map(|one| one.join().expect("an answer"))
        });
        assert_ne!(done[0].is_ok(), done[1].is_ok(), "{done:?}");
        assert_eq!(on_both(&site, "bin/x"), format!("{round}{}", u8::from(done[1].is_ok())));
    }
    let saved = fs::read_dir(state.join("backup")).expect("a folder").flatten().next();
    let saved = Package::read(&fs::read(saved.expect("a package").path()).expect("reads"));
    assert_eq!(saved.expect("a package").files["bin/unfinished"].bytes, b"by hand");

    let (now, text) = (read(&site), on_both(&site, CONFIGURATION));
    let files = json!({
        CONFIGURATION: text.replace("async=\"none\"", "async=\"second\""),
        "bin/confcheck": format!("#!/bin/sh\n[ $SAFEVAR != {} ]\n", state.display()),
    });
    let change = json!({ "base": now["version"], "files": files });
    assert!(
        post(cluster, 0, API, &change)
            .expect_err("no consent")
            .contains("requires stopping the application")
    );
    let before = starts(&site);
    let refused = post(cluster, 0, &format!("{API}?stop=true"), &change).expect_err("by node2");
    assert!(refused.contains("node2: ") && !refused.contains("node1: "), "{refused}");
    site.pair.wait_until_whole(LIMIT).expect("the refused change did not stop the application");
    assert_eq!((on_both(&site, CONFIGURATION), starts(&site)), (text.clone(), before));

    page.wait_for_verdict("protected");
    let earlier = json!({ "base": now["version"], "label": now["earlier"][2] });
    post(cluster, 0, &format!("{API}/restore"), &earlier).expect("restores");
    assert_eq!(on_both(&site, "bin/x"), "");
    for (text, usable) in [(text.replace("mirror", "miror"), false), (text, true)] {
        let check =
            format!("post('/api/v1/check?module=demo', {}).then(a => a.json())", json!(text));
        assert_eq!(page.eval(&check)["usable"], usable);
    }
    only_admins_see_settings(&site);
    a_split_brain_allows_no_change(&site, &page);
}

fn a_split_brain_allows_no_change(site: &ConsoleSite, page: &Tab) {
    // This test needs two primaries. A node refuses to become primary while the virtual IP address
    // is in use, so remove the address from the configuration first.
    let (cluster, text) = (&site.pair.cluster, on_both(site, CONFIGURATION));
    let text = text.replace("<vip>", "<!--").replace("</vip>", "-->");
    let change = json!({ "base": read(site)["version"], "files": { CONFIGURATION: text } });
    post(cluster, 0, &format!("{API}?stop=true"), &change).expect("applies");
    site.pair.wait_until_whole(LIMIT).expect("it runs again");
    page.wait_for("text=Load the current version");
    site.close_port(1, "udp dport 4800");
    site.close_port(0, "udp dport 4800");
    site.pair.wait_for(1, State::Alone, LIMIT).expect("both run");
    page.wait_until("document.querySelector('#settings fieldset').disabled");
    page.inspect("6-settings-split");
    assert!(post(cluster, 0, API, &change).expect_err("split").contains("Settings are read-only"));
}

fn only_admins_see_settings(site: &ConsoleSite) {
    let password = add_account(&site.pair.cluster, "paul", "control");
    let page = site.browser.window(&site.url(0, PAGE));
    page.sign_in("paul", &password);
    page.wait_for_text("Only an administrator can view");
    assert_eq!(page.eval("document.body.innerHTML.includes('DATA')"), false);
    let requests = format!(
        "Promise.all([fetch('{API}'), fetch('{API}/package'), fetch('/servers/support.zip'), \
         post('{PAGE}'), post('{PAGE}/review')].map(async answer => (await answer).status))"
    );
    assert_eq!(page.eval(&requests), json!(vec![403; 5]));
}
