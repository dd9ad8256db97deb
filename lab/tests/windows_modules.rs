//! Tests the shipped Windows modules as far as that is possible on Linux. It checks their
//! configurations, and runs their PowerShell scripts with stubs for the registry and the
//! applications.

use std::{fs, path::Path, process::Command};

use havre_runtime::packages::archive::{CONFIGURATION, Package};

use crate::{need, support::program};

const MODULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../modules/windows");

#[test]
fn each_module_passes_config_check_without_a_warning_once_it_is_filled_in() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    for name in ["farm", "hyperv", "iis", "mirror", "postgresql", "sqlserver"] {
        let folder = scratch.path().join(name);
        let package = Package::of_folder(&Path::new(MODULES).join(name)).expect("a module");
        package.write_into(&folder).expect("writes");
        let filled = String::from_utf8_lossy(&package.files[CONFIGURATION].bytes)
            .replace("VIRTUAL_IP_TO_BE_DEFINED", "192.0.2.9")
            .replace("DIRECTORY_TO_BE_DEFINED", r"D:\data")
            .replace("_TO_BE_DEFINED", "");
        fs::write(folder.join(CONFIGURATION), filled).expect("writes");
        let passes = |system| {
            let mut check = Command::new(program());
            check.arg("--state-dir").arg(scratch.path());
            check.args(["config", "check", "--system", system]).arg(&folder);
            let done = check.output().expect("havre runs");
            let output_text = String::from_utf8_lossy(&done.stdout);
            println!("{output_text}");
            done.status.success() && !output_text.contains("warning")
        };
        assert!(passes("windows") && !passes("linux"), "{name}");
    }
}

#[test]
fn the_powershell_scripts_accept_good_nodes_and_name_each_fault() {
    need::programs(&["pwsh"]);
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let cases = concat!(env!("CARGO_MANIFEST_DIR"), "/../lab/tests/windows_modules/cases.ps1");
    let done = Command::new("pwsh")
        .args(["-NoProfile", "-NonInteractive", "-File", cases, MODULES])
        .envs([("POWERSHELL_TELEMETRY_OPTOUT", "1"), ("POWERSHELL_UPDATECHECK", "Off")])
        .current_dir(scratch.path())
        .output()
        .expect("pwsh runs");
    let output_text = [done.stdout, done.stderr].concat();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&output_text));
}
