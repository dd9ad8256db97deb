//! Tests the shipped Windows modules as far as that is possible on Linux. It checks their
//! configurations, and runs their PowerShell scripts with stubs for the registry and the
//! applications.

use std::{fs, os::unix::fs::PermissionsExt, process::Command};

use havre_runtime::packages::archive::{CONFIGURATION, Package};

use crate::{need, support::program};

const MODULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../modules/windows");

#[test]
fn each_module_passes_config_check_without_a_warning_once_it_is_filled_in() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let entries =
        fs::read_dir(MODULES).expect("the modules").map(|it| it.expect("an entry").path());
    let modules: Vec<_> = entries.filter(|it| it.is_dir() && !it.ends_with("common")).collect();
    assert!(modules.len() >= 12, "{modules:?}");
    for module in modules {
        let name = module.file_name().expect("a folder").to_string_lossy();
        let folder = scratch.path().join(&*name);
        let package = Package::of_folder(&module).expect("a module");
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
    run_cases("cases.ps1");
}

#[test]
#[ignore = "soak: starts, suspends and kills four servers"]
fn the_powershell_scripts_understand_the_linux_builds_of_their_applications() {
    need::root();
    need::programs(&["pwsh", "psql", "mariadbd", "firebird", "isql-fb", "apache2"]);
    run_cases("linux_builds.ps1");
}

#[track_caller]
fn run_cases(file: &str) {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    // PostgreSQL's server runs as its own user.
    fs::set_permissions(&scratch, fs::Permissions::from_mode(0o755)).expect("the folder is ours");
    let cases = format!("{}/../lab/tests/windows_modules/{file}", env!("CARGO_MANIFEST_DIR"));
    let done = Command::new("pwsh")
        .args(["-NoProfile", "-NonInteractive", "-File", &cases, MODULES])
        .envs([("POWERSHELL_TELEMETRY_OPTOUT", "1"), ("POWERSHELL_UPDATECHECK", "Off")])
        .current_dir(scratch.path())
        .output()
        .expect("pwsh runs");
    let output_text = [done.stdout, done.stderr].concat();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&output_text));
}
