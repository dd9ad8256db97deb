//! Tests Havre's Windows service and its watchdog process under wine.

use havre_core::status::State;

use crate::wine_support::{HEART, WineCluster};

/// The start script. Its application is a copy of `sleep.exe`, so that the process has its own
/// name. The original is one of several hard links to a file, and wine lists them all under one
/// name.
const START: &str = r#"@echo off
if not exist c:\sleep.exe copy "%SAFEBIN%sleep.exe" c:\sleep.exe
start "" /b c:\sleep.exe 4321
net start Spooler
"%SAFEBIN%exitcode" 300
echo the code was %errorlevel%
exit /b 0
"#;
const STOP: &str = r#"@echo off
"%SAFE%safekit" kill -name=sleep.exe -argregex=4321 -level=terminate
net stop Spooler
exit /b 0
"#;
const USER: &str = r#"<user logging="userlog"><var name="SERVICES" value="Spooler"/></user>"#;

fn install(wine: &WineCluster, mode: &str, inner: &str) {
    let xml = format!(r#"<safe><service mode="{mode}">{inner}{USER}</service></safe>"#);
    let files = [
        ("conf/userconfig.xml", &*xml),
        ("bin/start_both.cmd", START),
        ("bin/stop_both.cmd", STOP),
    ];
    wine.does(0, &format!("module install {}", wine.module("shop", &files)));
}

/// Returns the PIDs and command lines of the processes named `name` on the first node.
fn processes(wine: &WineCluster, name: &str) -> String {
    wine.does(0, &format!("kill --name {name} --level test")).trim().to_owned()
}

#[test]
#[ignore = "needs the Windows program: run cargo xtask windows"]
fn the_service_keeps_an_application_over_a_crash_and_a_restart_and_stops_it_at_its_end() {
    let mut wine = WineCluster::start(&[0]);
    let errd = r#"<errd><proc name="SLEEP.EXE" atleast="1" action="restart" class="both"/></errd>"#;
    install(&wine, "light", errd);
    wine.does(0, "module config -m shop --local");
    wine.says(0, "start", "");
    wine.reaches(0, State::Up);
    wine.says(0, "log -A", "start_both: the code was 300");
    let first = processes(&wine, "sleep");
    assert!(first.contains("4321"), "{first}");

    // Kill the daemon now, before it is installed as a service. Wine's service manager would not
    // notice the death of a service's process.
    wine.site.cluster.kill_daemon(0).expect("it runs");
    wine.refuses(0, "service install -- --no-such", "--no-such");
    wine.says(0, "service install", "runs");
    wine.reaches(0, State::Up);
    wine.does(0, "service restart");
    wine.reaches(0, State::Up);
    assert_eq!(processes(&wine, "sleep"), first);
    assert_eq!(wine.does(0, "log -A").matches("the code was").count(), 1, "it was started once");

    wine.does(0, "kill --name sleep --level 9");
    wine.says(0, "log -A", "Action restart");
    wine.reaches(0, State::Up);
    assert_ne!(processes(&wine, "sleep"), "");

    wine.does(0, "service remove");
    assert_eq!(processes(&wine, "sleep"), "");
    wine.refuses(0, "state", "not running");
}

#[test]
#[ignore = "needs the Windows program: run cargo xtask windows"]
fn the_watchdog_stops_the_programs_and_services_of_a_dead_daemon() {
    let mut wine = WineCluster::start(&[0, 1]);
    install(&wine, "mirror", HEART);
    wine.does(0, "module config -m shop");
    wine.begin_mirror();
    let runs =
        |wine: &WineCluster| ["sleep", "spoolsv"].map(|name| !processes(wine, name).is_empty());
    assert_eq!(runs(&wine), [true; 2]);
    wine.site.cluster.kill_daemon(0).expect("it runs");
    wine.reaches(1, State::Alone);
    wine.until(|| (runs(&wine) == [false; 2]).then_some(()), || format!("{:?}", runs(&wine)));
}
