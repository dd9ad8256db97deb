//! Tests modules on Windows nodes under wine: a module in the style of SafeKit, the shipped farm
//! module, generated modules, and a module that would span Linux and Windows.

use std::{fs, path::Path};

use havre_core::status::State;
use havre_lab::machines::Lab;
use havre_runtime::packages::archive::Package;

use crate::{
    support::{health, http_code},
    wine_support::{HEART, WineCluster},
};

const START: &str = r#"@echo off
"%SAFEBIN%sleep" 1
if not %errorlevel% == 0 goto failed
net start Spooler
if not %errorlevel% == 0 goto failed
"%SAFE%safekit" printi "%SAFEMODULE% serves %DATA% after %1"
goto end
:failed
"%SAFE%\safekit" stop -i "start_prim"
:end
"#;
const STOP: &str = r#"@echo off
if "%1" == "force" goto end
net stop Spooler
"%SAFE%\safekit" printi "%SAFEMODULE% has stopped"
:end
"#;

fn mirror(inner: &str) -> String {
    format!(r#"<safe><service mode="mirror" boot="on">{HEART}{inner}</service></safe>"#)
}

/// Returns whether the Print Spooler service runs on a node. The tests use this service as their
/// application, because it comes with wine.
fn spooler_runs(wine: &WineCluster, node: usize) -> bool {
    wine.windows(node, &["net", "start"]).contains("Print Spooler")
}

#[test]
#[ignore = "needs the Windows program: run cargo xtask windows"]
fn a_module_in_the_style_of_safekit_survives_its_primary_and_switches_back() {
    let mut wine = WineCluster::start(&[0, 1]);
    let xml = mirror(r#"<user logging="userlog"><var name="DATA" value="c:\shop data"/></user>"#);
    let files = [
        ("conf/userconfig.xml", &*xml),
        ("bin/start_prim.cmd", START),
        ("bin/stop_prim.cmd", STOP),
    ];
    let output = wine.does(0, &format!("module install {}", wine.module("shop", &files)));
    assert!(
        output.contains(r"C:\ProgramData\Havre\modules") && !output.contains("warning"),
        "{output}"
    );
    wine.does(0, "module config -m shop");
    wine.begin_mirror();
    wine.says(0, "log -A", r"shop serves c:\shop data after WAIT");
    assert!(spooler_runs(&wine, 0) && !spooler_runs(&wine, 1));

    wine.site.cluster.power_off(0).expect("the power is cut");
    wine.reaches(1, State::Alone);
    wine.revive(0);
    wine.whole(1);
    assert!(spooler_runs(&wine, 1) && !spooler_runs(&wine, 0));

    wine.says(1, "swap", "");
    wine.whole(0);
    wine.says(1, "log -A", "shop has stopped");
    assert!(spooler_runs(&wine, 0) && !spooler_runs(&wine, 1));
}

#[test]
#[ignore = "needs the Windows program: run cargo xtask windows"]
fn the_shipped_farm_starts_restarts_and_stops_services_and_tells_the_load_balancer() {
    let wine = WineCluster::start(&[0, 1]);
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../modules/windows/farm");
    let package = Package::of_folder(&folder).and_then(|package| package.to_zip()).expect("packs");
    fs::write(wine.on_c(0, "Program Files/Havre/modules/farm.safe"), package).expect("writes");
    wine.does(0, "module install farm --set SERVICES=no&such");
    wine.refuses(0, "module config -m farm", "no&such: there is no such service");
    wine.does(0, "module install farm --set SERVICES=PlugPlay");
    wine.refuses(0, "module config -m farm", "Set-Service PlugPlay -StartupType Manual");

    wine.does(0, "module install farm --set SERVICES=wuauserv,Spooler");
    wine.does(0, "module config -m farm");
    wine.does(0, "-H * start -m farm");
    let wait_for_code = |node: usize, code| {
        let ask = || health(Lab::machine_v4(0, node).into(), "/var/modules/farm/ready.txt");
        let status_code = || http_code(&wine.site.cluster.lab().as_client(ask).ok()?);
        wine.until(
            || status_code().filter(|it| *it == code),
            || format!("the health check returns {:?}", status_code()),
        );
    };
    for node in 0..2 {
        wait_for_code(node, 200);
        assert!(spooler_runs(&wine, node));
    }
    wine.windows(0, &["net", "stop", "Spooler"]);
    wine.does(1, "shutdown -m farm");
    wait_for_code(1, 404);
    assert!(!spooler_runs(&wine, 1));
    wine.says(0, "log -A", "Action restart");
    wine.reaches(0, State::Up);
    assert!(spooler_runs(&wine, 0));
}

#[test]
#[ignore = "needs the Windows program: run cargo xtask windows"]
fn module_new_and_the_set_up_make_modules_for_windows() {
    let wine = WineCluster::start(&[0, 1]);
    wine.does(0, r"module new c:\own --service Spooler --directory c:\data --port 80 --check ver");
    let output = wine.does(0, r"module install c:\own --set VIRTUAL_IP=10.77.0.100");
    assert!(output.contains("check_command.cmd") && !output.contains("warning"), "{output}");

    let output = wine.does(0, "setup --application farm -m more --set SERVICES=TermService");
    assert!(output.contains("more is protected"), "{output}");
    // The module has no virtual IP address, because wine cannot probe for duplicate addresses.
    let xml = mirror(r#"<rfs><replicated dir="c:\files"/></rfs>"#);
    let folder = wine.module("files", &[("conf/userconfig.xml", &xml)]);
    wine.does(0, &format!(r"module package --from {folder} c:\files.safe"));
    let set_up = r"setup --package c:\files.safe --repair --keep node2";
    wine.refuses(0, &format!("{set_up} --size 1M"), r"The disk for c:\files needs at least 128M");
    // The move onto a disk begins, and fails because wine has no iSCSI initiator.
    wine.refuses(0, &format!("{set_up} --size 200M"), "Your folders are unchanged");
}

#[test]
#[ignore = "needs the Windows program: run cargo xtask windows"]
fn no_module_spans_linux_and_windows() {
    let wine = WineCluster::start(&[1]);
    let folder = wine.module("shop", &[("conf/userconfig.xml", &mirror(""))]);
    for node in 0..2 {
        wine.does(node, &format!("module install {folder}"));
        wine.refuses(node, "module config -m shop", "need the same system");
        wine.does(node, "module config -m shop --local");
    }
    wine.does(0, "-H * start -m shop");
    (0..2).for_each(|node| wine.says(node, "state -v", "the configurations differ"));
}
