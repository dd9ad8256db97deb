//! Tests the packaged systemd units. systemd must accept them. No sandbox setting in them may hide
//! mounts from applications or take a capability from the daemon.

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
        let stderr_text = String::from_utf8_lossy(&output.stderr);
        // Only messages about this unit count, because other units on the host may have errors.
        let about = stderr_text.lines().filter(|line| line.contains(name)).collect::<Vec<_>>();
        assert!(about.is_empty(), "{about:?}");
        assert!(output.status.success() || !stderr_text.contains(name), "{stderr_text}");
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
        assert_eq!(found, None, "applications run in this unit and must see its mounts");
    }
    for wanted in ["LimitMEMLOCK=infinity", "KillMode=process", "Delegate=yes", "Type=notify"] {
        assert!(settings.contains(&wanted), "{wanted}");
    }
    // The unit must not wait for clock synchronisation, which never completes if no time server
    // responds.
    assert!(!text.contains("time-sync"), "{text}");
}

/// Returns the value of a setting in seconds, ignoring a trailing `s`.
fn seconds(text: &str, name: &str) -> u64 {
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    let value = value.unwrap_or_else(|| panic!("{name} is not set"));
    value.trim_end_matches('s').parse().expect("seconds")
}

#[test]
fn the_units_retry_a_failed_start_for_ever_and_allow_enough_time_for_a_stop() {
    for name in ["havre.service", "havre-witness.service"] {
        let text = unit(name);
        assert_eq!(seconds(&text, "StartLimitIntervalSec"), 0, "{name}: no limit of starts");
        assert!(text.lines().any(|line| line == "LimitCORE=0"), "{name}: keys stay in memory");
    }
    let allowed = seconds(&unit("havre.service"), "TimeoutStopSec");
    assert!(allowed > havre_runtime::node::daemon::STOP_TIMEOUT.as_secs(), "{allowed} s");
}

#[test]
fn the_services_use_the_default_state_directory() {
    for (name, command) in [("havre.service", "daemon"), ("havre-witness.service", "witness")] {
        let expected = format!(
            "ExecStart=/usr/bin/havre {command} --state-dir {}",
            havre_runtime::system::host::state_dir().display()
        );
        assert!(unit(name).lines().any(|line| line == expected), "{name}: {expected}");
    }
}
