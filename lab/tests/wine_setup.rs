//! Tests the wizard's last step for a mirror on Windows, in a browser and on nodes under wine.
//!
//! Wine has no iSCSI initiator, so the real `havre volume adopt` always fails. That tests the way
//! back. For the progress and the start of the module, a stand-in replaces the program.

use std::{fs, path::Path, process::Command};

use havre_runtime::packages::archive::Package;

use crate::{
    console_setup::{submit, upload},
    console_support::{Browser, Tab, add_account, url},
    need,
    wine_support::{HEART, WineCluster},
};

const FOLDERS: [&str; 2] = ["shop data", "shop logs"];
const PROGRAM: &str = "Program Files/Havre/havre.exe";

/// Leads the wizard up to the choice of the data, for a module with two folders and one service.
fn choose_package(wine: &WineCluster, page: &Tab) {
    let folders = FOLDERS.map(|folder| format!(r#"<replicated dir="c:\{folder}"/>"#)).concat();
    let xml = format!(
        r#"<safe><service mode="mirror" boot="on">{HEART}<rfs>{folders}</rfs>
        <user><var name="SERVICES" value="Spooler"/></user></service></safe>"#
    );
    let folder = wine.module("shop", &[("conf/userconfig.xml", &xml)]);
    let package = Package::of_folder(Path::new(&folder)).expect("a module");
    page.wait_for_text("Hyper-V");
    page.inspect("5-setup-windows-applications");
    upload(page, &package.to_zip().expect("it is small"));
    page.wait_for("#questions");
    submit(page, &[("name", "shop")], "Check again");
    page.click("#next");
    page.wait_for_text(r"Disk size for c:\shop logs");
    page.inspect("5-setup-windows-data");
}

/// Lets the job on node2 run the stand-in, until the page shows its progress.
fn repeat_with_stand_in(wine: &WineCluster, page: &Tab) {
    let (program, real) = (wine.on_c(1, PROGRAM), wine.on_c(1, "real.exe"));
    fs::rename(&program, &real).expect("renames");
    fs::copy(wine.site.path("stand_in.exe"), &program).expect("copies");
    submit(page, &[], "copied 1.2 MiB of 3.0 MiB");
    fs::rename(&real, &program).expect("renames");
    wine.site.shell(1, &format!("sync -f {}", wine.site.path("c").display()));
}

#[test]
#[ignore = "needs the Windows program: run cargo xtask windows"]
fn the_wizard_moves_the_folders_despite_a_failure_and_a_power_cut_and_starts_the_mirror() {
    need::browser();
    let mut wine = WineCluster::start(&[0, 1]);
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../lab/tests/wine_support/stand_in.c");
    let mut compiler = Command::new("x86_64-w64-mingw32-gcc");
    compiler.arg(source).arg("-o").arg(wine.site.path("stand_in.exe"));
    assert!(compiler.status().expect("it has built havre.exe").success());
    for (node, folder) in [0, 1].into_iter().flat_map(|node| FOLDERS.map(|it| (node, it))) {
        fs::create_dir(wine.on_c(node, folder)).expect("a new directory");
        fs::write(wine.on_c(node, folder).join("rows"), format!("of {node}")).expect("writes");
    }
    wine.windows(1, &["net", "start", "Spooler"]);
    let password = add_account(&wine.site.cluster, "anna", "admin");
    let browser = Browser::start(&mut wine.site.cluster);
    let start = url(&wine.site.cluster, 0, "/setup");
    let page = browser.window(&start);
    page.sign_in("anna", &password);
    page.go(&start);
    choose_package(&wine, &page);

    page.click("[name=keep][value=node2]");
    submit(&page, &[("typed", "node2"), ("size-0", "1M")], "needs at least 129M");
    submit(&page, &[("size-0", "150M")], "These services are running again");
    assert!(page.text().contains("iSCSI"), "{}", page.text());
    assert!(wine.windows(1, &["net", "start"]).contains("Print Spooler"));
    page.inspect("5-setup-windows-failed");

    repeat_with_stand_in(&wine, &page);
    page.inspect("5-setup-windows-moving");
    wine.site.cluster.power_off(1).expect("the power is cut");
    wine.revive(1);
    page.wait_for_text("was interrupted");
    page.go(&start);
    page.click("a[href='/setup/disks/node2/shop']");
    page.wait_for("#again");
    assert_eq!(page.eval("one('[name=size-0]').value"), "150M");
    page.inspect("5-setup-windows-interrupted");

    repeat_with_stand_in(&wine, &page);
    fs::write(wine.on_c(1, "go"), "").expect("writes");
    page.wait_for_text("shop is not protected yet");
    wine.says(1, "cmdlog", "prim -m shop | anna");
    wine.says(0, "cmdlog", "second -m shop");
    for folder in FOLDERS {
        assert_eq!(fs::read(wine.on_c(1, folder).join("rows")).expect("it exists"), b"of 1");
    }
}
