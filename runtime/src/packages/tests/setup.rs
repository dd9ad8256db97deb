//! Tests of the configuration scripts, and of the reports about a module's files.

use std::os::unix::fs::PermissionsExt;

use super::*;
use crate::packages::setup::{self, SetupScript};

fn with_scripts(scripts: &[(&str, &str)]) -> tempfile::TempDir {
    let xml = GOOD.replace("<user/>", "<user><var name=\"WHAT\" value=\"%SAFEUSERVAR%\"/></user>");
    let dir = folder(&xml);
    for (name, text) in scripts {
        let path = dir.path().join("bin").join(name);
        fs::write(&path, format!("#!/bin/sh\n{text}\n")).expect("writes");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("our own");
    }
    dir
}

#[test]
fn scripts_of_a_configuration_run_in_order_up_to_the_first_that_fails() {
    let state = tempfile::tempdir().expect("a temporary directory");
    let modules = ModuleFolders::of(state.path());
    let source = with_scripts(&[
        ("config", "echo for $SAFEMODULE in ${PWD##*/}; [ -x \"$SAFE/safekit\" ]"),
        ("postconfig", "[ \"$WHAT\" = \"$SAFEUSERVAR\" ] && cat ../conf/safeconf.xml >&2; exit 3"),
        ("deconfig", "exit 0"),
    ]);
    modules.install("db", source.path(), None, &cluster()).expect("installs");
    let module = modules.apply("db", &cluster()).expect("applies");
    let run = |scripts: &[SetupScript]| setup::run(state.path(), &module, scripts);
    let report = run(&[SetupScript::Config, SetupScript::Postconfig, SetupScript::Deconfig]);
    assert_eq!(report.lines[0], "config: for db in bin", "{report:?}");
    let variable = format!("value=\"{}", state.path().join("var/db").display());
    assert!(report.lines.iter().any(|l| l.contains(&variable)), "{variable}: {report:?}");
    assert_eq!(report.failure.as_deref(), Some("postconfig failed (exit status: 3)"));
    assert!(report.complaint().expect("it failed").contains("\n    postconfig: "));
    assert_eq!(
        run(&[SetupScript::Confcheck, SetupScript::Deconfig]),
        setup::SetupReport::default()
    );
}

#[test]
fn scripts_that_are_never_called_are_named_when_a_module_is_installed() {
    let state = tempfile::tempdir().expect("a temporary directory");
    let source = with_scripts(&[("update", ""), ("_rfs_callback", ""), ("postconfig", "")]);
    let module = ModuleFolders::of(state.path()).install("db", source.path(), None, &cluster());
    let notices = module.expect("installs").notices;
    let named = notices.iter().filter(|notice| notice.message.contains("never called"));
    let named: Vec<&str> = named.map(|notice| notice.message.as_str()).collect();
    let expected = ["_rfs_callback", "update"].map(|n| format!("the script {n} is never called"));
    assert_eq!(named, expected);
}

#[test]
fn files_that_differ_from_the_active_ones_are_named() {
    let state = tempfile::tempdir().expect("a temporary directory");
    let modules = ModuleFolders::of(state.path());
    let source = with_scripts(&[("stop_prim", "")]);
    modules.install("db", source.path(), None, &cluster()).expect("installs");
    modules.apply("db", &cluster()).expect("applies");
    let listed_changes = || -> Vec<String> {
        let outlook = modules.outlook("db", &cluster()).expect("reads");
        assert!(!outlook.needs_stop);
        outlook.changes.iter().map(ToString::to_string).collect()
    };
    assert_eq!(listed_changes(), [""; 0]);
    let bin = state.path().join("modules/db/bin");
    fs::write(bin.join("start_prim"), "#!/bin/sh\nexit 1\n").expect("writes");
    fs::remove_file(bin.join("stop_prim")).expect("removes");
    fs::write(bin.join("prestart"), "#!/bin/sh\n").expect("writes");
    let expected = ["bin/prestart: added", "bin/start_prim: changed", "bin/stop_prim: removed"];
    assert_eq!(listed_changes(), expected);
}
