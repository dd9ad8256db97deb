//! Alarms, history and metrics of a pair whose primary dies, with real receivers.

mod receivers;

use std::{
    fs::{self, File},
    process::Command,
    sync::atomic::Ordering,
    time::Duration,
};

use havre_core::{effect::ModuleCommand, status::State};
use havre_lab::machines::pair::PairSetup;
use serde_json::Value;

use self::receivers::{Receivers, SECRET, Way};
use crate::{
    console_support::{ConsoleSite, LIMIT, Tab, add_account, comes_true},
    need,
};

const WAYS: [Way; 5] = [Way::Smtp, Way::Starttls, Way::Tls, Way::Https, Way::Trap];
/// Longer than a verdict must last to be told, and than the pause before a second attempt.
const QUIET: Duration = Duration::from_secs(9);

/// Promises 23, 24.
#[test]
fn a_death_is_told_once_in_every_way_and_the_history_shows_it() {
    let mut site = ConsoleSite::start_with(PairSetup::default(), |spec| {
        spec.scripts[0].1 += "printf '<img src=x> \\033[31m & more\\n'\n";
    });
    let receivers = Receivers::start(site.pair.cluster.lab());
    let page = site.open(0, "/alarms");
    mail_is_added_in_the_browser(&page, &receivers);
    the_others_are_added_by_commands(&site, &receivers);
    let told = |count| {
        let all = || WAYS.map(|way| receivers.got(way, "demo"));
        assert!(comes_true(|| all().iter().all(|got| got.len() >= count)), "{:#?}", all());
        std::thread::sleep(QUIET);
        assert_eq!(all().map(|got| got.len()), [count; 5], "{:#?}", all());
    };

    page.go(&site.url(0, "/history"));
    site.pair.command(0, ModuleCommand::Swap).expect("swaps");
    site.pair.wait_for(1, State::Prim, LIMIT).expect("moved");
    page.wait_for_text("Move, ordered by root; node2 took over");
    page.wait_for_text("No acknowledged change was lost.");
    page.wait_for_text("No failure since");
    page.inspect("4-history-move");
    told(0);

    site.pair.cluster.power_off(1).expect("dies");
    page.wait_for_text("node2 fell silent; node1 took over");
    page.wait_for_text("its part is missing");
    page.inspect("4-history-one-silent");
    told(1);
    let mail = &receivers.got(Way::Starttls, "demo")[0];
    assert!(mail.contains("node1 took over. Users waited about"), "{mail}");
    assert!(mail.contains("No acknowledged change was lost."), "{mail}");
    let hook: Value = serde_json::from_str(&receivers.got(Way::Https, "demo")[0]).expect("JSON");
    assert_eq!(hook["protection"], "unprotected");
    assert!(hook["text"].to_string().contains("node1 hat übernommen"), "{hook}");
    metrics_say_the_same(&site);

    // Both nodes see the repair, and the first that calls one of the mail servers is turned away.
    receivers.bans.store(true, Ordering::Relaxed);
    site.pair.cluster.revive(1).expect("returns");
    site.pair.bring_to(1, State::Second, ModuleCommand::Start).expect("follows");
    page.wait_for_text("node2 failed; node1 took over");
    page.wait_for_text("Every server is in service.");
    assert!(!page.text().contains("node2 starts the application"));
    page.inspect("4-history-failover");
    the_log_is_one_click_below(&site, &page);
    told(2);

    site.pair.cluster.havre(0, &["stopstart", "-m", "demo", "-i", "probe"]).expect("hands over");
    told(3);
    let mail = &receivers.got(Way::Tls, "demo")[2];
    assert!(mail.contains("Subject: demo: protected again after a failure"), "{mail}");
    assert!(mail.contains("probe; node2 took over"), "{mail}");
    page.go(&site.url(0, "/alarms"));
    page.wait_for_text("Another server has told “relay”");
    assert!(!page.eval("document.body.innerHTML").to_string().contains(SECRET));
    page.inspect("9-alarms-sent");
    page.click("details:has(#remove-relay) summary");
    page.click("#remove-relay button");
    page.wait_until("document.querySelectorAll('#receivers h2').length === 4");
}

fn mail_is_added_in_the_browser(page: &Tab, receivers: &Receivers) {
    page.wait_for_text("Nobody is told");
    page.click("#mail summary");
    let fill = |name: &str, text: &str| page.fill(&format!("#mail [name={name}]"), text);
    fill("server", &receivers.address.to_string());
    fill("from", "havre@site.example");
    fill("to", "anna@site.example, paul@site.example");
    fill("user", "havre");
    fill("secret", "mistyped");
    page.click("#mail [name=test]");
    page.wait_for_text("node2 could not send the test. No trusted connection");
    fill("authority", &receivers.certificate);
    page.click("#mail [name=test]");
    page.wait_for_text("<b>wrong</b> password");
    page.inspect("9-alarms-test-failed");
    fill("secret", SECRET);
    page.click("#mail .main");
    page.wait_until("document.querySelector('#mail')?.open === false");
    page.click("#test-mail button");
    page.wait_for_text("node2 has sent the test");
}

fn the_others_are_added_by_commands(site: &ConsoleSite, receivers: &Receivers) {
    let havre = |line: &str| site.pair.cluster.havre(1, &line.split(' ').collect::<Vec<_>>());
    let file = |name: &str, text: &str| {
        fs::write(site.path(name), format!("{text}\n")).expect("writes");
        site.path(name).display().to_string()
    };
    let (server, secret) = (receivers.address, file("secret", SECRET));
    let trust = format!("--authority {}", file("authority", &receivers.certificate));
    let mail = format!("--server {server} --from h@site.example --to o@site.example --security");
    let hook = |path| {
        let url = file("url", &format!("https://{server}/{path}"));
        format!("alarm webhook chat --language de --url-file {url} {trust}")
    };
    havre(&hook("mistyped")).expect("is saved");
    assert!(havre("alarm test chat").expect_err("fails").to_string().contains("404 Not Found"));
    assert!(havre(&hook(SECRET)).expect_err("exists").to_string().contains("exists"));
    for line in [
        hook(SECRET) + " --replace",
        format!("alarm mail relay {mail} plain"),
        format!("alarm mail office {mail} tls --user havre --password-file {secret} {trust}"),
        format!("alarm trap noc --server {server} --community-file {secret}"),
    ] {
        havre(&line).expect("is saved");
        havre(&format!("alarm test {}", line.split(' ').nth(2).expect("a name"))).expect("sends");
    }
    for node in ["node1", "node2"] {
        assert!(comes_true(|| WAYS.map(|way| receivers.got(way, node).len()) == [1; 5]), "{node}");
    }
    assert_eq!(receivers.got(Way::Trap, SECRET).len(), 2, "the community");
    for line in ["alarm list", "alarm list --json", "cmdlog"] {
        let said = havre(line).expect("answers");
        assert!(said.contains("office") && !said.contains(SECRET), "{said}");
    }
}

fn the_log_is_one_click_below(site: &ConsoleSite, page: &Tab) {
    let history = page.eval("fetch('/api/v1/cluster/modules/demo/history').then(a => a.json())");
    let last = &history["incidents"][0];
    assert!(last["cause"]["kind"] == "failed" && last["loss"] == "nothing", "{last}");
    page.click("#output");
    page.wait_for_text("start_prim: <img src=x>");
    assert!(!page.text().contains("Local state"));
    page.inspect("4-history-output");
    page.go(&site.url(0, "/history/log?module=demo"));
    page.fill("[name=search]", "NEEDLE & é");
    page.click("#search");
    page.wait_for_text("No line fits.");
    site.pair.cluster.havre(1, &["printe", "-m", "demo", "a needle & é\u{1b}[2J"]).expect("prints");
    page.wait_for_text(r"node2 E a needle & é\u001b[2J");
}

/// Read as Prometheus does it: with an account, and trusting only the console's authority.
fn metrics_say_the_same(site: &ConsoleSite) {
    if !need::program_for_part("curl") {
        return;
    }
    let cluster = &site.pair.cluster;
    let account = format!("prometheus:{}", add_account(cluster, "prometheus", "monitor"));
    let authority = cluster.havre(0, &["console", "authority"]).expect("prints");
    fs::write(site.path("console.pem"), authority).expect("writes");
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--noproxy", "*", "-m", "60", "-u", &account, &site.url(0, "/metrics")]);
    curl.arg("--cacert").arg(site.path("console.pem"));
    let read = cluster.lab().as_client(|| curl.output()).expect("runs");
    for line in [
        r#"havre_verdict{module="demo",protection="unprotected"} 1"#,
        r#"havre_verdict{module="demo",protection="protected"} 0"#,
        r#"havre_module_state{module="demo",state="ALONE"} 1"#,
        r#"havre_peer_heard{module="demo",peer="node2"} 0"#,
        r#"havre_alarms_sent_total{receiver="mail"} 1"#,
        r#"havre_certificate_end_timestamp_seconds{certificate="cluster"}"#,
        "havre_witness_answers 1",
    ] {
        assert!(String::from_utf8_lossy(&read.stdout).contains(line), "{line}: {read:?}");
    }
    if !need::program_for_part("promtool") {
        return;
    }
    fs::write(site.path("metrics"), read.stdout).expect("writes");
    let config = "check config --syntax-only prometheus.yml";
    for words in ["check metrics", "check rules alerts.yml", "test rules alerts.test.yml", config] {
        let mut promtool = Command::new("promtool");
        promtool.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../console/monitoring"));
        promtool.args(words.split(' ')).stdin(File::open(site.path("metrics")).expect("opens"));
        let done = promtool.output().expect("runs");
        assert!(done.status.success(), "{words}: {done:?}");
    }
}
