//! Tests routine jobs in the browser: adding and removing folders, addresses and checkers, a failed
//! switchover, evacuating a server, and removing an application.

use std::{fs, path::Path, process::Command};

use havre_core::status::State;
use havre_lab::demo;
use havre_runtime::packages::archive::CONFIGURATION;
use serde_json::{Value, json};

use crate::{
    console_support::{ConsoleSite, LIMIT, Tab},
    site_support::virtual_address,
};

const SETTINGS: &str = "/modules/demo/settings";

#[track_caller]
fn shell(site: &ConsoleSite, node: usize, line: &str) {
    let child = site.pair.cluster.spawn(node, Command::new("sh").args(["-c", line]));
    assert!(child.and_then(|mut child| child.wait()).expect("a shell").success(), "{line}");
}

/// Gives a node its own content of the folder `srv`, until the node is powered off.
fn mount_second_disk(site: &ConsoleSite, node: usize) {
    let (disk, place) = (site.path(["first", "second"][node]), site.path("srv"));
    shell(site, node, &format!("mount --bind {} {}", disk.display(), place.display()));
}

fn active(site: &ConsoleSite, path: &str) -> String {
    let read = |node| site.pair.cluster.state_dir(node).join("active/demo").join(path);
    let [first, second] = [0, 1].map(|node| fs::read_to_string(read(node)).expect(path));
    assert_eq!(first, second);
    first
}

fn add(page: &Tab, element: &str, question: &str, answer: &str) {
    page.wait_until(&format!("one('#add-{element}').open = true"));
    page.fill(&format!("[name='add.{element}.{question}']"), answer);
}

#[track_caller]
fn is_refused(page: &Tab, why: &str) {
    page.wait_for_text(why);
    page.wait_until("one('#preflight .bad') && one('#apply').disabled");
}

#[track_caller]
fn apply(page: &Tab) {
    page.eval("one('#applied')?.remove()");
    page.wait_for("#preflight:not([data-pending])");
    page.click("#apply");
    page.wait_for("#applied");
    page.wait_for("#unchanged");
}

/// Sends a POST request from the page, and returns the status and the body of the reply.
fn post(page: &Tab, path: &str) -> Value {
    page.eval(&format!("post('{path}').then(async answer => [answer.status, await answer.text()])"))
}

#[test]
#[ignore = "soak: ordinary tests cover the settings page, the quarantine and evacuations"]
fn routine_jobs_need_no_shell_and_no_xml() {
    crate::need::programs(&["ip"]);
    let mut site = ConsoleSite::start();
    let page = site.open(1, SETTINGS);
    page.wait_for_verdict("protected");
    a_new_folder_loses_no_file(&site, &page);
    scripts_and_checkers_are_tried_first(&site, &page);
    a_failed_move_can_be_undone(&site, &page);
    a_server_is_evacuated_and_returns(&mut site, &page);
    the_application_is_removed_and_its_data_stays(&site, &page);
}

/// The folder is missing on the primary, and full on the secondary.
fn a_new_folder_loses_no_file(site: &ConsoleSite, page: &Tab) {
    let own = [site.path("first"), site.path("second"), site.path("srv")];
    own.iter().for_each(|folder| fs::create_dir(folder).expect("a folder"));
    [0, 1].into_iter().for_each(|node| mount_second_disk(site, node));
    let (photos, full) = (own[2].join("photos").display().to_string(), own[1].join("photos"));
    fs::create_dir(&full).expect("a folder");
    (0..300).for_each(|at| fs::write(full.join(at.to_string()), [7; 5_000]).expect("writes"));

    add(page, "replicated", "dir", "/etc");
    is_refused(page, "/etc belongs to the operating system");
    add(page, "replicated", "dir", &photos);
    add(page, "virtual_addr", "addr", "203.0.113.7");
    is_refused(page, &format!("node1: The folder {photos} does not exist"));
    page.wait_for_text("203.0.113.7 is not usable");
    page.inspect("6-settings-add-folder");
    page.eval("one('#settings').requestSubmit(Object.assign(one('#apply'), { disabled: false }))");
    page.wait_for(".answer .bad");
    assert!(!active(site, CONFIGURATION).contains("photos"));
    add(page, "virtual_addr", "addr", &virtual_address(1).to_string());
    page.click("text=Create the folder");
    page.wait_until("one('#preflight .warn') && !one('#preflight .bad')");
    page.wait_for_text("(files: 300, 1.4 MiB) will be replaced by that of node1 (files: 0");
    apply(page);

    page.go(&site.url(1, "/modules/demo"));
    page.click("a[href$='/quarantine']");
    page.wait_for("button.danger");
    let count = |folder: &Path| {
        let entries = fs::read_dir(folder).expect("a folder").flatten();
        entries.filter(|entry| entry.path().is_file()).count()
    };
    assert_eq!(count(&full), 300, "nothing is touched before the confirmation");
    page.click("button.danger");
    assert_eq!(site.pair.wait_until_whole(LIMIT).expect("the resync ends"), 0);
    let kept = fs::read_dir(full.join(".havre/diverged")).expect("a quarantine").flatten();
    assert_eq!(kept.map(|folder| count(&folder.path())).sum::<usize>(), 300);
    shell(site, 0, &format!("ip address | grep -qF ' {}/'", virtual_address(1)));
    shell(site, 0, &format!("echo new >{photos}/new && sync {photos}/new"));
    assert!(full.join("new").exists());
}

fn scripts_and_checkers_are_tried_first(site: &ConsoleSite, page: &Tab) {
    page.go(&site.url(1, &format!("{SETTINGS}?view=scripts&script=probe")));
    page.fill("#text", "#!/bin/sh\ntrue\nfi\n");
    is_refused(page, "node1, node2: The script bin/probe has a syntax error in line 3");
    page.wait_for("#lines .bad:nth-child(3)");
    page.inspect("6-settings-syntax");
    page.fill("#text", "#!/bin/sh\ntrue\n");
    apply(page);

    let before = active(site, CONFIGURATION);
    let witness = site.pair.cluster.lab().machine(2).v4(0).to_string();
    for (element, question, wrong, why, right) in [
        ("proc", "name", "havrre", "seems to be called havre", "havre"),
        ("tcp", "port", "9", "Nothing accepts connections at 127.0.0.1:9", &demo::PORT.to_string()),
        ("custom", "exec", "prob", "would run the script prob,", "probe"),
    ] {
        add(page, element, question, wrong);
        is_refused(page, why);
        add(page, element, question, right);
    }
    add(page, "ping", "addr", &witness);
    page.wait_for("#preflight .passed");
    page.inspect("6-settings-add-checkers");
    apply(page);
    page.go(&site.url(1, "/modules/demo"));
    page.wait_until(
        "all('#watched tr').filter(row => /havre|tcp_|ping_|custom_/.test(row.textContent) \
        && row.cells[1].textContent == 'OK').length == 4",
    );

    page.go(&site.url(1, SETTINGS));
    for element in ["proc", "tcp", "ping", "custom"] {
        page.click(&format!("[name^='remove.{element}.']"));
    }
    page.go(&site.url(1, SETTINGS));
    page.wait_until("all('.item :checked').length == 4");
    apply(page);
    assert_eq!(active(site, CONFIGURATION).replace('\n', ""), before.replace('\n', ""));
}

/// The application cannot start on node2.
fn a_failed_move_can_be_undone(site: &ConsoleSite, page: &Tab) {
    page.fill("#service-onstartfailure-1", "stop");
    apply(page);
    page.go(&site.url(1, &format!("{SETTINGS}?view=scripts&script=start_prim")));
    let script =
        active(site, "bin/start_prim").replacen('\n', "\n[ ! -e $SAFEVAR/broken ] || exit 1\n", 1);
    page.fill("#text", &script);
    apply(page);
    let broken = site.pair.cluster.state_dir(1).join("broken");
    fs::write(&broken, "").expect("writes");
    let runs_on_node1_alone = || {
        site.pair.wait_for(1, State::Stop, LIMIT).expect("node2 gives up");
        site.pair.wait_for(0, State::Alone, LIMIT).expect("the application fails back");
        page.go(&site.url(1, "/modules/demo"));
        page.click("text=Start on node2");
        assert_eq!(site.pair.wait_until_whole(LIMIT).expect("node2 rejoins"), 0);
    };
    page.go(&site.url(1, "/modules/demo/actions/move"));
    page.click("form[action*='/actions/move'] button");
    runs_on_node1_alone();

    page.go(&site.url(1, "/evacuate?node=node1"));
    page.click("#begin button");
    page.wait_for_text("The evacuation failed, so do not reboot node1");
    site.pair.wait_for(1, State::Stop, LIMIT).expect("node2 gives up");
    page.inspect("8-evacuate-failed");
    page.click("#end button");
    site.pair.wait_for(0, State::Alone, LIMIT).expect("the application fails back");
    fs::remove_file(broken).expect("it exists");
    runs_on_node1_alone();
}

fn a_server_is_evacuated_and_returns(site: &mut ConsoleSite, page: &Tab) {
    page.go(&site.url(1, "/servers"));
    page.click("[data-node=node1] a[href^='/evacuate']");
    page.wait_for_text("The application will move to node2");
    page.inspect("8-evacuate");
    page.click("#begin button");
    page.wait_for("#empty");
    page.inspect("8-evacuate-empty");
    assert_eq!(site.pair.primary(), Some(1));
    let refused = post(page, "/api/v1/evacuations/node2");
    assert!(refused[0] == 409 && refused[1].to_string().contains("no secondary"), "{refused}");
    assert_eq!(post(page, "/api/v1/evacuations/nobody")[0], 404);

    site.pair.cluster.power_off(0).expect("it is on");
    page.wait_for_text("node1 is not responding. If it is rebooting");
    let refused = post(page, "/api/v1/settings/demo/remove");
    assert!(refused[1].to_string().contains("while node1 is not responding"), "{refused}");
    assert_eq!(site.pair.primary(), Some(1));
    site.pair.cluster.power_on(0).expect("it boots");
    mount_second_disk(site, 0);
    site.pair.cluster.start(0).expect("the daemon starts");
    page.click("#end button");
    assert_eq!(site.pair.wait_until_whole(LIMIT).expect("node1 rejoins"), 1);
}

fn the_application_is_removed_and_its_data_stays(site: &ConsoleSite, page: &Tab) {
    shell(site, 1, &format!("echo kept >{}/file", site.path("data").display()));
    page.go(&site.url(1, "/modules/demo"));
    page.click("text=Remove…");
    page.wait_for_text("The latest data is on node2");
    page.fill("[name=typed]", "dem");
    page.click("button.danger");
    page.wait_for(".answer .bad");
    page.inspect("6-remove");
    page.fill("[name=typed]", "demo");
    // The page learns that the module is gone before the reply to the form arrives.
    page.eval(
        "post = (send => (...request) => send(...request).then(reply => \
         new Promise(deliver => setTimeout(deliver, 3000, reply))))(post); 0",
    );
    page.click("button.danger");
    page.wait_for("#removed");
    page.inspect("6-removed");
    for node in [0, 1] {
        let installed = site.pair.cluster.ask(node, async |client| client.installed().await);
        assert_eq!(json!(installed.expect("a list")), json!([]));
        let data = site.path("data").display().to_string();
        shell(site, node, &format!("grep -q kept {data}/file && touch {data}/writable"));
    }
}
