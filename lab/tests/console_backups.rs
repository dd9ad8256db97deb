//! Tests the console's pages for restore points, their alarm and their metric, in a real browser.

use std::fs;

use crate::{
    console_alarms::receivers::{Receivers, Transport},
    console_support::{ConsoleSite, comes_true},
    need,
};

#[test]
#[ignore = "soak: an ordinary test makes and restores a point on the command line"]
fn points_are_set_up_browsed_restored_proved_and_missed() {
    need::programs(&["restic"]);
    let site = ConsoleSite::start();
    let (data, repository) = (site.path("data"), site.path("repository"));
    let file = data.join("<b>&doors.db");
    let on_primary = site.pair.cluster.lab().machine(0);
    let write = |text: &str| {
        let written = || fs::write(&file, text).and_then(|()| fs::File::open(&file)?.sync_all());
        on_primary.enter(written).expect("a file");
    };
    write("good");
    let page = site.open(0, "/modules/demo");
    page.click("a[href$='/backups']");
    page.wait_for_text("No restore points are scheduled");
    page.fill("#add [name=name]", "office");
    page.fill("#add [name=location]", &repository.display().to_string());
    page.click("#add button");
    page.wait_for_text("HAVRE RECOVERY SHEET");
    page.click("#add a.btn");
    page.wait_for("#schedule");
    page.click("#test-office button");
    page.wait_for_text("node2 can use the repository");
    page.click("#schedule button");
    page.wait_for_text("The newest restore point is");
    page.wait_for("#points a");
    page.inspect("backups");

    write("encrypted");
    page.click("#points a");
    page.wait_for_text("<b>&doors.db");
    page.inspect("backups-point");
    page.click("#restore [name=agreed]");
    page.click("#restore button");
    page.wait_for_text("Both nodes have the restored data");
    assert_eq!(fs::read(site.pair.disk(1).join("<b>&doors.db")).expect("a file"), b"good");
    page.go(&site.url(0, "/"));
    page.wait_for_verdict("protected");
    page.wait_for_text("The newest restore point is");
    let drill = site.pair.cluster.havre(0, &["drill", "--yes", "--no-verify"]).expect("it passes");
    assert!(drill.contains("read it back and compare it: passed"), "{drill}");

    let receivers = Receivers::start(site.pair.cluster.lab());
    let mail = "alarm mail relay --from h@site.example --to o@site.example --security plain";
    let mail = format!("{mail} --server {}", receivers.address);
    site.pair.cluster.havre(0, &Vec::from_iter(mail.split(' '))).expect("a receiver");
    fs::rename(&repository, site.path("away")).expect("a folder");
    assert!(site.pair.cluster.havre(0, &["backup", "now"]).is_err());
    let alarms = || receivers.got(Transport::Smtp, "restore points are not being made");
    assert!(comes_true(|| alarms().len() == 1), "{:?}", alarms());
    assert!(site.pair.cluster.havre(0, &["backup", "restore", "--frozen", "--yes"]).is_err());
    let alarms = || receivers.got(Transport::Smtp, "The restore of demo has failed");
    assert!(comes_true(|| alarms().len() == 1), "{:?}", alarms());
    let metrics = site.pair.cluster.ask(0, async |client| client.download("/metrics").await);
    let metrics = String::from_utf8_lossy(&metrics.expect("metrics")).into_owned();
    assert!(metrics.contains("havre_restore_points_failing{module=\"demo\"} 1"), "{metrics}");
}
