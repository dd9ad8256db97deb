//! The units of the service manager: understood by it, and without a sandbox that would hide mounts
//! from applications or keep a capability from the daemon.

use std::{fs, path::Path, process::Command};

use crate::{need, support::program};

fn unit(name: &str) -> String {
    let path =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../runtime-linux/packaging/systemd").join(name);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

#[test]
fn the_service_manager_understands_the_units() {
    need::programs(&["systemd-analyze"]);
    let place = tempfile::tempdir().expect("a temporary directory");
    for name in ["havre.service", "havre-witness.service"] {
        let text = unit(name).replace("/usr/bin/havre", &program().display().to_string());
        let path = place.path().join(name);
        fs::write(&path, text).expect("written");
        let output =
            Command::new("systemd-analyze").args(["verify", "--man=no"]).arg(&path).output();
        let output = output.expect("systemd-analyze runs");
        let said = String::from_utf8_lossy(&output.stderr);
        // Other units of the machine may be wrong.
        let about = said.lines().filter(|line| line.contains(name)).collect::<Vec<_>>();
        assert!(about.is_empty(), "{about:?}");
        assert!(output.status.success() || !said.contains(name), "{said}");
    }
}

#[test]
fn nothing_in_the_unit_keeps_the_daemon_from_its_work() {
    let text = unit("havre.service");
    let settings: Vec<&str> =
        text.lines().filter(|line| !line.starts_with('#') && line.contains('=')).collect();
    for forbidden in [
        "CapabilityBoundingSet=",
        "PrivateMounts=",
        "PrivateDevices=",
        "PrivateNetwork=",
        "PrivateTmp=",
        "ProtectSystem=",
        "ProtectHome=",
        "ProtectKernelTunables=",
        "NoNewPrivileges=",
        "RestrictNamespaces=",
        "SystemCallFilter=",
        "User=",
        "DynamicUser=",
    ] {
        let found = settings.iter().find(|line| line.starts_with(forbidden));
        assert_eq!(found, None, "applications run in this unit, and see its mounts");
    }
    for wanted in ["LimitMEMLOCK=infinity", "KillMode=process", "Delegate=yes", "Type=notify"] {
        assert!(settings.contains(&wanted), "{wanted}");
    }
    // It waits for no clock, which may never be right where no time server answers.
    assert!(!text.contains("time-sync"), "{text}");
}

/// The value of a setting, without its unit of time.
fn seconds(text: &str, name: &str) -> u64 {
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    let value = value.unwrap_or_else(|| panic!("{name} is not set"));
    value.trim_end_matches('s').parse().expect("seconds")
}

#[test]
fn a_daemon_that_cannot_start_yet_tries_on_and_one_that_stops_has_the_time_that_it_takes() {
    for name in ["havre.service", "havre-witness.service"] {
        let text = unit(name);
        assert_eq!(seconds(&text, "StartLimitIntervalSec"), 0, "{name}: no limit of starts");
        assert!(text.lines().any(|line| line == "LimitCORE=0"), "{name}: keys stay in memory");
    }
    let allowed = seconds(&unit("havre.service"), "TimeoutStopSec");
    assert!(allowed > havre_runtime::node::daemon::STOP_TIMEOUT.as_secs(), "{allowed} s");
}

#[test]
fn the_services_read_what_the_commands_write() {
    for (name, command) in [("havre.service", "daemon"), ("havre-witness.service", "witness")] {
        let expected = format!(
            "ExecStart=/usr/bin/havre {command} --state-dir {}",
            havre_runtime::system::host::state_dir().display()
        );
        assert!(unit(name).lines().any(|line| line == expected), "{name}: {expected}");
    }
}
