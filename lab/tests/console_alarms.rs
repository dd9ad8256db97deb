//! Tests the alarms, the history page and the metrics of a pair whose primary fails. The alarms go
//! to real mail, webhook and SNMP receivers.

pub(crate) mod receivers;
mod services;

use std::{
    fs::{self, File},
    process::Command,
    sync::atomic::Ordering,
    time::Duration,
};

use havre_core::{effect::ModuleCommand, status::State};
use havre_lab::machines::pair::PairSetup;
use serde_json::Value;

use self::receivers::{Receivers, SECRET, Transport};
use crate::{
    console_support::{ConsoleSite, LIMIT, Tab, add_account, comes_true},
    need,
};

const TRANSPORTS: [Transport; 5] =
    [Transport::Smtp, Transport::Starttls, Transport::Tls, Transport::Https, Transport::Trap];
/// How long the test watches for unexpected alarms. This must be longer than two delays in the
/// daemon: the time that a verdict must persist to raise an alarm, and the pause before a failed
/// alarm is sent again.
const QUIET: Duration = Duration::from_secs(9);

/// Also checks the accessibility and the phone layout of the alarm and history pages.
#[test]
fn a_failure_raises_one_alarm_per_receiver_and_appears_in_the_history() {
    let mut site = ConsoleSite::start_with(PairSetup::default(), |spec| {
        spec.scripts[0].1 += "printf '<img src=x> \\033[31m & more\\n'\n";
    });
    let receivers = Receivers::start(site.pair.cluster.lab());
    let page = site.open(0, "/alarms");
    site.pair.cluster.havre(0, &["alarm", "name", "Lyon"]).expect("names the cluster");
    mail_is_added_in_the_browser(&page, &receivers);
    other_receivers_are_added_by_commands(&site, &receivers);
    let assert_alarm_count = |count| {
        let all = || TRANSPORTS.map(|transport| receivers.got(transport, "demo"));
        assert!(comes_true(|| all().iter().all(|got| got.len() >= count)), "{:#?}", all());
        std::thread::sleep(QUIET);
        assert_eq!(all().map(|got| got.len()), [count; 5], "{:#?}", all());
    };

    page.go(&site.url(0, "/history"));
    site.pair.command(0, ModuleCommand::Swap).expect("swaps");
    site.pair.wait_for(1, State::Prim, LIMIT).expect("moved");
    page.wait_for_text("Switchover, requested by root; node2 took over");
    page.wait_for_text("No acknowledged change was lost.");
    page.wait_for_text("No failure since");
    page.inspect("4-history-move");
    assert_alarm_count(0);

    site.pair.cluster.power_off(1).expect("dies");
    page.wait_for_text("node2 stopped responding; node1 took over");
    page.wait_for_text("its events are missing");
    page.inspect("4-history-one-silent");
    assert_alarm_count(1);
    let mail = &receivers.got(Transport::Starttls, "demo")[0];
    assert!(mail.contains("node1 took over. Users waited about"), "{mail}");
    assert!(mail.contains("No acknowledged change was lost."), "{mail}");
    let hook: Value =
        serde_json::from_str(&receivers.got(Transport::Https, "demo")[0]).expect("JSON");
    assert!(hook["protection"] == "unprotected" && hook["cluster"] == "Lyon", "{hook}");
    assert!(hook["text"].to_string().contains("node1 hat übernommen"), "{hook}");
    metrics_match_the_state(&site);

    // Both nodes see that node2 has recovered. The mail server on port 25 rejects the first node
    // that connects, so the other node must send that alarm.
    receivers.bans.store(true, Ordering::Relaxed);
    site.pair.cluster.revive(1).expect("returns");
    site.pair.bring_to(1, State::Second, ModuleCommand::Start).expect("follows");
    page.wait_for_text("node2 failed; node1 took over");
    page.wait_for_text("All servers are in service.");
    assert!(!page.text().contains("node2 starts the application"));
    page.inspect("4-history-failover");
    the_history_links_to_the_log(&site, &page);
    assert_alarm_count(2);

    site.pair.cluster.havre(0, &["stopstart", "-m", "demo", "-i", "probe"]).expect("hands over");
    assert_alarm_count(3);
    let mail = &receivers.got(Transport::Tls, "demo")[2];
    assert!(mail.contains("Subject: [Lyon] demo: protected again after a failure"), "{mail}");
    assert!(mail.contains("probe; node2 took over"), "{mail}");
    page.go(&site.url(0, "/alarms"));
    page.wait_for_text("Another server notified “relay”");
    assert!(!page.eval("document.body.innerHTML").to_string().contains(SECRET));
    page.inspect("9-alarms-sent");
    page.click("details:has(#remove-relay) summary");
    page.click("#remove-relay button");
    page.wait_until("document.querySelectorAll('#receivers h2').length === 4");
}

fn mail_is_added_in_the_browser(page: &Tab, receivers: &Receivers) {
    page.wait_for_text("No one will be notified");
    page.click("#mail summary");
    let fill = |name: &str, text: &str| page.fill(&format!("#mail [name={name}]"), text);
    fill("server", &receivers.address.to_string());
    fill("from", "havre@site.example");
    fill("to", "anna@site.example, paul@site.example");
    fill("user", "havre");
    fill("secret", "mistyped");
    page.click("#mail [name=test]");
    page.wait_for_text("node2 could not send the test. The TLS connection failed");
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

fn other_receivers_are_added_by_commands(site: &ConsoleSite, receivers: &Receivers) {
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
        assert!(
            comes_true(
                || TRANSPORTS.map(|transport| receivers.got(transport, node).len()) == [1; 5]
            ),
            "{node}"
        );
    }
    assert_eq!(receivers.got(Transport::Trap, SECRET).len(), 2, "the community");
    for line in ["alarm list", "alarm list --json", "cmdlog"] {
        let output = havre(line).expect("answers");
        assert!(output.contains("office") && !output.contains(SECRET), "{output}");
    }
}

fn the_history_links_to_the_log(site: &ConsoleSite, page: &Tab) {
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
    page.wait_for_text("No matching lines.");
    site.pair.cluster.havre(1, &["printe", "-m", "demo", "a needle & é\u{1b}[2J"]).expect("prints");
    page.wait_for_text(r"node2 E a needle & é\u001b[2J");
}

/// Reads the metrics as Prometheus does: it uses an account and trusts only the console's CA. The
/// metrics must match the cluster's state.
fn metrics_match_the_state(site: &ConsoleSite) {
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
    for arguments in
        ["check metrics", "check rules alerts.yml", "test rules alerts.test.yml", config]
    {
        let mut promtool = Command::new("promtool");
        promtool.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../console/monitoring"));
        promtool.args(arguments.split(' ')).stdin(File::open(site.path("metrics")).expect("opens"));
        let done = promtool.output().expect("runs");
        assert!(done.status.success(), "{arguments}: {done:?}");
    }
}
