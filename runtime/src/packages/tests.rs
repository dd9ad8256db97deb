//! Tests of installing and applying modules.

mod lacking;
mod refused;
#[cfg(unix)]
mod setup;
mod systems;

use std::assert_matches;

use super::*;
use crate::packages::archive::Package;

const CLUSTER: &str = r#"<cluster><lans><lan name="default">
    <node name="node1" addr="127.0.0.1"/><node name="node2" addr="127.0.0.2"/>
</lan></lans></cluster>"#;

const GOOD: &str = r#"<safe><service mode="mirror">
    <heart><heartbeat name="default" ident="flow"/></heart>
    <user/>
</service></safe>"#;

fn cluster() -> ClusterConfig {
    config::cluster::parse(Path::new("cluster.xml"), CLUSTER).expect("good").value
}

fn folder(xml: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a temporary directory");
    fs::create_dir_all(dir.path().join("conf")).expect("creates");
    fs::create_dir_all(dir.path().join("bin")).expect("creates");
    fs::write(dir.path().join("conf/userconfig.xml"), xml).expect("writes");
    fs::write(dir.path().join("bin/start_prim"), "#!/bin/sh\n").expect("writes");
    dir
}

#[cfg(unix)]
#[test]
fn modules_that_are_installed_at_the_same_time_get_different_numbers() {
    let (state, source) = (tempfile::tempdir().expect("a temporary directory"), folder(GOOD));
    let (modules, cluster) = (&ModuleFolders::of(state.path()), &cluster());
    let source = source.path();
    let mut numbers = std::thread::scope(|threads| {
        let install = |name| threads.spawn(move || modules.install(name, source, None, cluster));
        let installing = ["a", "b", "c", "d"].map(install);
        installing.map(|thread| thread.join().expect("no panic").expect("installs").id.0)
    });
    numbers.sort_unstable();
    assert_eq!(numbers, [1, 2, 3, 4]);
}

#[test]
fn a_module_is_installed_applied_and_read_with_its_number() {
    let (state, source) = (tempfile::tempdir().expect("a temporary directory"), folder(GOOD));
    let modules = ModuleFolders::of(state.path());
    let db = modules.install("db", source.path(), None, &cluster()).expect("installs");
    let web = modules.install("web", source.path(), Some(7), &cluster()).expect("installs");
    assert_eq!((db.id, web.id), (ModuleId(1), ModuleId(7)));
    assert!(modules.active(&cluster()).expect("reads").is_empty());
    assert!(modules.differs("db").expect("compares"));
    modules.apply("db", &cluster()).expect("applies");
    assert!(!modules.differs("db").expect("compares"));
    let active = modules.active(&cluster()).expect("reads");
    let names: Vec<&str> = active.values().map(|module| module.name.as_str()).collect();
    assert_eq!(names, ["db"]);
    assert!(active[&ModuleId(1)].dir.join("bin/start_prim").is_file());
}

#[test]
fn a_read_only_file_is_installed_as_one() {
    let (state, source) = (tempfile::tempdir().expect("a temporary directory"), folder(GOOD));
    let modules = ModuleFolders::of(state.path());
    let script = source.path().join("bin/start_prim");
    let mut permissions = fs::metadata(&script).expect("exists").permissions();
    permissions.set_readonly(true);
    fs::set_permissions(&script, permissions.clone()).expect("our own");
    modules.install("db", source.path(), None, &cluster()).expect("installs");
    let installed = state.path().join("modules/db/bin/start_prim");
    assert_eq!(fs::metadata(&installed).expect("exists").permissions(), permissions);
    assert_eq!(fs::read(installed).expect("reads"), b"#!/bin/sh\n");
}

#[test]
fn an_edited_module_takes_effect_when_it_is_applied() {
    let (state, source) = (tempfile::tempdir().expect("a temporary directory"), folder(GOOD));
    let modules = ModuleFolders::of(state.path());
    modules.install("db", source.path(), None, &cluster()).expect("installs");
    let before = modules.apply("db", &cluster()).expect("applies");
    let edited = GOOD.replace("mirror\"", "mirror\" failover=\"off\"");
    let file = state.path().join("modules/db/conf/userconfig.xml");
    fs::write(&file, &edited).expect("writes");
    assert!(modules.differs("db").expect("compares"));
    let after = modules.apply("db", &cluster()).expect("applies");
    assert_ne!(before.signature, after.signature);
    fs::write(&file, "<safe><servce/></safe>").expect("writes");
    assert_matches!(modules.apply("db", &cluster()), Err(ModuleError::Config(_)));
    let active = modules.active(&cluster()).expect("what runs stays as it was");
    assert_eq!(active[&ModuleId(1)].signature, after.signature);
}

#[test]
fn a_wrong_module_is_refused_and_nothing_is_installed() {
    let state = tempfile::tempdir().expect("a temporary directory");
    let modules = ModuleFolders::of(state.path());
    let (wrong, good) = (folder("<safe><servce/></safe>"), folder(GOOD));
    let error = modules.install("db", wrong.path(), None, &cluster()).expect_err("wrong");
    assert_matches!(error, ModuleError::Config(_), "{error}");
    assert!(modules.installed().expect("reads").is_empty());
    for name in ["", "a b", "../x", "node", &"x".repeat(65)] {
        let error = modules.install(name, good.path(), None, &cluster());
        assert_matches!(error, Err(ModuleError::Name(_)), "{name}");
    }
    let nothing = state.path().join("nothing");
    let error = modules.install("db", &nothing, None, &cluster());
    assert_matches!(error, Err(ModuleError::NotAModule(_)));
    assert_matches!(modules.apply("db", &cluster()), Err(ModuleError::Unknown { .. }));
}

#[test]
fn numbers_are_unique_and_kept() {
    let (state, source) = (tempfile::tempdir().expect("a temporary directory"), folder(GOOD));
    let modules = ModuleFolders::of(state.path());
    let install = |name: &str, id| modules.install(name, source.path(), id, &cluster());
    install("db", Some(2)).expect("installs");
    let error = install("web", Some(2)).expect_err("taken").to_string();
    assert!(error.contains("\"db\""), "{error}");
    assert_eq!(install("web", None).expect("installs").id, ModuleId(1));
    assert_eq!(install("db", None).expect("installs again").id, ModuleId(2));
    assert_matches!(install("x", Some(0)), Err(ModuleError::Id(0)));
}

/// Returns a mirror configuration with a virtual IP address, so that modules can conflict.
fn with_address(addr: &str) -> String {
    let vip = format!(
        "<vip><interface_list><interface><real_interface><virtual_addr addr=\"{addr}\"/>\
         </real_interface></interface></interface_list></vip><user/>"
    );
    GOOD.replace("<user/>", &vip)
}

#[test]
fn a_package_is_installed_packed_and_installed_again() {
    let state = tempfile::tempdir().expect("a temporary directory");
    let modules = ModuleFolders::of(state.path());
    let source = folder(GOOD);
    fs::create_dir_all(source.path().join("web")).expect("creates");
    fs::write(source.path().join("web/index.html"), "old").expect("writes");
    let bytes = Package::of_folder(source.path()).expect("reads").to_zip().expect("packs");
    let file = state.path().join("db.safe");
    fs::write(&file, &bytes).expect("writes");
    let module = modules.install("db", &file, None, &cluster()).expect("installs");
    assert!(module.notices.iter().any(|n| n.message.starts_with("web/index.html left out")));
    assert!(module.dir.join("bin/start_prim").is_file());
    let (id, packed) = modules.pack("db").expect("packs");
    assert_eq!(
        (id, packed.files.len()),
        (ModuleId(1), 2),
        "the package does not contain the module id"
    );
    fs::write(&file, b"PK damaged").expect("writes");
    let error = modules.install("web", &file, None, &cluster()).expect_err("damaged");
    assert_matches!(error, ModuleError::Package(_), "{error}");
    assert_eq!(modules.installed().expect("reads").len(), 1);
}

#[test]
fn a_template_is_installed_to_be_filled_in_and_applied_only_then() {
    for blank in ["", "VIRTUAL_IP_TO_BE_DEFINED"] {
        let state = tempfile::tempdir().expect("a temporary directory");
        let modules = ModuleFolders::of(state.path());
        let source = folder(&with_address(blank));
        assert!(
            modules.install("db", source.path(), None, &cluster()).is_err(),
            "`install` refuses blank values"
        );
        let done = modules.install_filled("db", source.path(), (None, &[]), &cluster());
        let done = done.expect("installs");
        let file = done.dir.join("conf/userconfig.xml");
        assert!(done.module.is_none() && done.missing.iter().all(|one| one.file == file));
        let error_text = modules.apply("db", &cluster()).expect_err("a blank").to_string();
        assert!(error_text.contains(&format!("addr=\"{blank}\"")), "{error_text}");
        fs::write(&file, with_address("10.9.9.9")).expect("writes");
        modules.apply("db", &cluster()).expect("it is filled in");
    }
    let state = tempfile::tempdir().expect("a temporary directory");
    let wrong = folder("<safe><servce/></safe>");
    let done =
        ModuleFolders::of(state.path()).install_filled("db", wrong.path(), (None, &[]), &cluster());
    assert_matches!(done, Err(ModuleError::Config(_)), "an error is not treated as a blank value");
}

#[test]
fn a_folder_with_one_module_in_it_means_that_module() {
    let state = tempfile::tempdir().expect("a temporary directory");
    let outer = tempfile::tempdir().expect("a temporary directory");
    let inner = outer.path().join("db");
    fs::create_dir_all(inner.join("bin")).expect("creates");
    fs::create_dir_all(inner.join("conf")).expect("creates");
    fs::write(inner.join("conf/userconfig.xml"), GOOD).expect("writes");
    fs::write(inner.join("bin/start_prim"), "#!/bin/sh\r\nexit 0\r\n").expect("writes");
    let modules = ModuleFolders::of(state.path());
    let module = modules.install("db", outer.path(), None, &cluster()).expect("installs");
    let script = fs::read_to_string(module.dir.join("bin/start_prim")).expect("reads");
    assert_eq!(script, "#!/bin/sh\nexit 0\n");
    assert!(module.notices.iter().any(|one| one.message.contains("line endings")));
}

#[test]
fn scripts_find_the_configuration_with_its_macros_expanded() {
    let state = tempfile::tempdir().expect("a temporary directory");
    let modules = ModuleFolders::of(state.path());
    let text = GOOD
        .replace("<safe>", "<safe><macro name=\"N\" value=\"default\"/>")
        .replace("name=\"default\"", "name=\"%N%\"");
    modules.install("db", folder(&text).path(), None, &cluster()).expect("installs");
    let active = modules.apply("db", &cluster()).expect("applies");
    let copy = fs::read_to_string(active.dir.join("conf/safeconf.xml")).expect("reads");
    assert!(copy.contains("<heartbeat name=\"default\""), "{copy}");
    assert!(
        !modules.differs("db").expect("compares"),
        "the expanded copy does not count as a difference"
    );
}

#[test]
fn modules_that_share_an_address_are_not_installed_beside_each_other() {
    let state = tempfile::tempdir().expect("a temporary directory");
    let modules = ModuleFolders::of(state.path());
    let source = folder(&with_address("10.9.9.9"));
    modules.install("db", source.path(), None, &cluster()).expect("installs");
    modules.install("db", source.path(), None, &cluster()).expect("installs again");
    let error = modules.install("web", source.path(), None, &cluster()).expect_err("collides");
    assert!(error.to_string().contains("10.9.9.9 is already used by module db"), "{error}");
}

#[test]
fn the_last_three_configurations_are_kept_and_can_be_restored() {
    let state = tempfile::tempdir().expect("a temporary directory");
    let modules = ModuleFolders::of(state.path());
    let file = state.path().join("modules/db/conf/userconfig.xml");
    modules.install("db", folder(GOOD).path(), Some(4), &cluster()).expect("installs");
    let first = modules.apply("db", &cluster()).expect("applies");
    assert!(modules.earlier("db").expect("reads").is_empty());
    let kept = state.path().join("lastconfig");
    for second in 0..5 {
        let edited = GOOD.replace("<heart>", &format!("<heart timeout=\"{}s\">", second + 5));
        fs::write(&file, &edited).expect("writes");
        modules.apply("db", &cluster()).expect("applies");
        // Rename the copy, so that the next `apply` need not wait a second for a new timestamp.
        let newest = modules.earlier("db").expect("reads").remove(0).dir;
        let name = format!("db_2026-01-0{}_00-00-00", second + 1);
        fs::rename(&newest, kept.join(name)).expect("renames");
    }
    fs::create_dir_all(kept.join("db_x_2026-01-01_00-00-00")).expect("creates");
    modules.apply("db", &cluster()).expect("applies");
    let labels: Vec<String> =
        modules.earlier("db").expect("reads").into_iter().map(|e| e.label).collect();
    assert_eq!(labels.len(), KEPT, "{labels:?}");
    assert_eq!(labels[1..], ["2026-01-05_00-00-00", "2026-01-04_00-00-00"]);
    let error = modules.restore("db", Some("2026-01-01_00-00-00"), &cluster()).expect_err("gone");
    assert!(error.to_string().contains("2026-01-05_00-00-00"), "{error}");
    let label = Some("2026-01-04_00-00-00");
    let (restored, _) = modules.restore("db", label, &cluster()).expect("restores");
    assert_eq!(restored.id, ModuleId(4));
    assert_eq!(restored.config.heart.timing.timeout.as_secs(), 7);
    assert_ne!(restored.revision, first.revision);
    assert!(!restored.dir.join("conf/safeconf.xml").exists());
}

#[test]
fn two_configurations_that_are_replaced_within_a_second_are_both_kept() {
    let state = tempfile::tempdir().expect("a temporary directory");
    let modules = ModuleFolders::of(state.path());
    for seconds in [5, 6, 7] {
        let edited = GOOD.replace("<heart>", &format!("<heart timeout=\"{seconds}s\">"));
        modules.install("db", folder(&edited).path(), None, &cluster()).expect("installs");
        modules.apply("db", &cluster()).expect("applies");
    }
    let kept = modules.earlier("db").expect("reads").into_iter();
    let texts = kept.map(|kept| text_of(&configuration_of(&kept.dir)).expect("reads"));
    let texts: Vec<String> = texts.collect();
    assert!(texts.len() == 2 && texts[0].contains("\"6s\""), "{texts:?}");
}

#[test]
fn a_number_that_cannot_be_read_is_reported_with_its_file() {
    let state = tempfile::tempdir().expect("a temporary directory");
    let modules = ModuleFolders::of(state.path());
    modules.install("db", folder(GOOD).path(), None, &cluster()).expect("installs");
    let file = state.path().join("modules/db/id");
    fs::write(&file, "one").expect("writes");
    let error = modules.installed().expect_err("no number").to_string();
    assert!(error.starts_with(&file.display().to_string()), "{error}");
}

#[test]
fn a_removed_module_leaves_a_backup_package_and_no_records() {
    let state = tempfile::tempdir().expect("a temporary directory");
    let modules = ModuleFolders::of(state.path());
    modules.install("db", folder(GOOD).path(), None, &cluster()).expect("installs");
    modules.apply("db", &cluster()).expect("applies");
    let records = crate::system::store::ModuleRecords::open(state.path()).expect("opens");
    let record = havre_core::effect::ModuleRecord::blank();
    let record = havre_core::effect::Record::Module { module: ModuleId(1), record };
    records.save(&record).expect("saves");
    let error = modules.uninstall("db").expect_err("active");
    assert!(error.to_string().contains("havre module deconfig -m db"), "{error}");
    modules.deactivate("db").expect("deactivates");
    assert!(modules.active(&cluster()).expect("reads").is_empty());
    let package = modules.uninstall("db").expect("removes");
    assert!(modules.installed().expect("reads").is_empty());
    assert!(records.load().expect("reads").0.modules.is_empty());
    modules.install("db", &package, None, &cluster()).expect("the package is a module");
}

#[test]
fn what_is_staged_is_applied_or_forgotten_as_a_whole() {
    let state = tempfile::tempdir().expect("a temporary directory");
    let modules = ModuleFolders::of(state.path());
    let package = Package::of_folder(folder(GOOD).path()).expect("reads");
    let outlook = modules.stage("db", 9, &package, &cluster()).expect("stages");
    assert!(!outlook.active && outlook.needs_stop);
    assert!(modules.installed().expect("reads").is_empty(), "nothing has changed yet");
    let (module, replaced) = modules.apply_staged("db", &cluster()).expect("applies");
    assert_eq!((module.id, replaced), (ModuleId(9), false));
    modules.take_back("db", replaced).expect("is active no more");
    assert!(modules.active(&cluster()).expect("reads").is_empty());
    modules.apply("db", &cluster()).expect("it is installed");
    assert!(modules.apply_staged("db", &cluster()).is_err(), "nothing is staged any more");

    let short_timeout = GOOD.replace("<heart>", "<heart timeout=\"5s\">");
    let package = Package::of_folder(folder(&short_timeout).path()).expect("reads");
    let outlook = modules.stage("db", 9, &package, &cluster()).expect("stages");
    assert!(outlook.active && !outlook.needs_stop);
    assert_eq!(outlook.changes[0].to_string(), "<service><heart> timeout: 30s -> 5s");
    let (short_timeout, replaced) = modules.apply_staged("db", &cluster()).expect("applies");
    assert!(replaced && short_timeout.revision != module.revision);
    modules.take_back("db", replaced).expect("brings the one before back");
    let active = modules.active(&cluster()).expect("reads");
    assert_eq!(active[&ModuleId(9)].revision, module.revision);
    modules.stage("db", 9, &package, &cluster()).expect("stages");
    modules.unstage("db").expect("forgets");
    assert!(modules.apply_staged("db", &cluster()).is_err());
    let wrong = Package::of_folder(folder("<safe><servce/></safe>").path()).expect("reads");
    assert!(modules.stage("db", 9, &wrong, &cluster()).is_err());
    assert!(modules.stage("../x", 9, &package, &cluster()).is_err());
}

#[cfg(unix)]
#[test]
fn a_confcheck_on_trial_leaves_the_staged_package_alone() {
    let state = tempfile::tempdir().expect("a directory");
    let modules = ModuleFolders::of(state.path());
    let good = Package::of_folder(folder(GOOD).path()).expect("packs");
    modules.stage("db", 9, &good, &cluster()).expect("stages");
    let (mut tried, bytes) = (good.clone(), b"#!/bin/sh\necho error: no\nexit 1\n".to_vec());
    tried.files.insert("bin/confcheck".into(), archive::PackedFile { bytes, executable: true });
    let report = modules.confcheck("db", ModuleId(9), &tried, &cluster()).expect("runs");
    assert!(report.failure.is_some() && report.lines == ["confcheck: error: no"], "{report:?}");
    let (applied, _) = modules.apply_staged("db", &cluster()).expect("applies");
    assert!(!applied.dir.join("bin/confcheck").exists());
}
