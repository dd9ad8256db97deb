//! Tests plans for the built-in templates and for imported packages.

use std::path::Path;

use super::*;
use crate::{setup::applications::APPLICATIONS, words::Language};

fn site() -> SetupSite {
    let xml = "<cluster><lans><lan name='own'><node name='a' addr='192.0.2.1'/>\
               <node name='b' addr='192.0.2.2'/></lan></lans></cluster>";
    let made = havre_runtime::network::cluster::create(
        Path::new("c"),
        xml,
        "a",
        havre_runtime::events::time::now_ms(),
    );
    SetupSite {
        state_dir: "/nonexistent".into(),
        membership: made.expect("a cluster").own,
        language: Language::En,
        person: "root".to_owned(),
    }
}

fn module_of(plan: SetupPlan) -> PlannedModule {
    let dir = tempfile::tempdir().expect("a directory");
    plan.module(&SetupSite { state_dir: dir.path().into(), ..site() }, ModuleId(1)).expect("good")
}

fn values(all: &str) -> SetupValues {
    let pairs = all.split(' ').filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

pub(in crate::setup) fn planned(key: &str) -> PlannedModule {
    let all = "VIRTUAL_IP=192.0.2.9 PGDATA=/srv/db VERSION=15 SERVICES=app \
               FOLDERS=/srv/a,/srv/b PORTS=8080";
    let application = KnownApplication::named(key).expect("a row");
    module_of(SetupPlan::of(application, values(all)))
}

#[test]
fn every_application_makes_a_module_with_its_answers() {
    for application in APPLICATIONS {
        let module = planned(application.key);
        assert_eq!(module.config.service.mode, application.mode);
        assert_eq!(virtual_addresses(&module.config), [IpAddr::from([192, 0, 2, 9])]);
        assert!(!module.needs().services.is_empty());
    }
    assert_eq!(planned("service").folders(), ["/srv/a", "/srv/b"]);
    let farm = planned("farm").config.farm.expect("a farm");
    assert!(farm.groups[0].rules.iter().map(|rule| rule.port).eq([Some(8080)]));
}

#[test]
fn the_macros_and_blanks_of_a_package_become_questions_and_answers_are_escaped() {
    let text = "<safe><macro name='WORD' value='WORD_TO_BE_DEFINED'/>\
        <macro name='BASE' value='/srv'/><macro name='DIR' value='%BASE%/%SAFEMODULE%'/>\r\n\
        <service mode='mirror'><heart><heartbeat name='own' ident='flow'/></heart>\r\n\
        <rfs><replicated dir='%DIR%'/><!-- é --><replicated mode='read_only' dir=\"\"/></rfs>\
        <user><var name='WORD' value='%WORD%'/></user></service></safe>";
    let mut plan = SetupPlan::of(&APPLICATIONS[0], SetupValues::new());
    plan.application = None;
    plan.package.files.get_mut(CONFIGURATION).expect("it has one").bytes = text.into();
    let names: Vec<String> = plan.questions(&site()).into_iter().map(|one| one.name).collect();
    assert_eq!(names, ["WORD", "BASE", "DIR", "replicated.dir.3"]);
    plan.values = values("WORD='/><x>\"&$(id) BASE=/opt replicated.dir.3=/data");
    let module = module_of(plan);
    assert_eq!(module.folders(), ["/opt/postgresql", "/data"]);
    assert_eq!(module.config.user.expect("it has one").variables[0].1, "'/><x>\"&$(id)");
}

fn imported(text: &str, scripts: &[&str]) -> SetupPlan {
    let paths = scripts.iter().map(|name| format!("bin/{name}")).chain([CONFIGURATION.into()]);
    let file = packages::archive::PackedFile { bytes: text.into(), executable: true };
    let package =
        Package { files: paths.map(|path| (path, file.clone())).collect(), notices: Vec::new() };
    SetupPlan { application: None, package, name: "own".into(), values: SetupValues::new() }
}

#[test]
fn the_questions_of_a_package_have_labels_and_the_comments_of_its_author() {
    let text = "<!-- About the file. --><safe><macro name='DIR' value='/srv/a'/> <!-- The data. -->
        <macro name='WORD' value='x'/>
        <service mode='mirror'><heart><heartbeat name='own' ident='flow'/></heart>
        <!-- ***** -->\n<!-- The address\n of the clients. -->\n<!-- Ask your admin. -->
        <vip><interface_list><interface><real_interface>
        <virtual_addr addr='VIRTUAL_TO_BE_DEFINED' where='one_side_alias'/>
        </real_interface></interface></interface_list></vip>
        <rfs><replicated dir='%DIR%'/></rfs>
        <errd><!-- <proc name='old'/> -->\n<proc name='mysqld' class='prim'/></errd>
        <check><custom ident='' when='prim' exec='probe'/></check><user/></service></safe>";
    let questions = imported(text, &[]).questions(&site());
    let shown = |one: &SetupQuestion| {
        format!("{} | {}", one.label(Language::En), one.comment.as_deref().unwrap_or_default())
    };
    let expected = [
        "Replicated folder | The data.",
        "WORD | ",
        "Virtual IP address | The address of the clients. Ask your admin.",
        "Process check: Name | ",
        "Custom check: Name | ",
    ];
    assert_eq!(questions.iter().map(shown).collect::<Vec<_>>(), expected);
    assert!(questions[3].is_optional && questions[3].usual == "mysqld");
}

#[test]
fn a_package_for_windows_is_recognised_by_its_scripts_or_its_folders() {
    let fits = |dir: &str, scripts| {
        let text = format!("<safe><service><rfs><replicated dir='{dir}'/></rfs></service></safe>");
        imported(&text, scripts).check_system(Language::En).is_ok()
    };
    assert!(!fits("", &["start_prim.CMD", "stop_prim.cmd"]) && !fits(r"c:\data", &[]));
    assert!(fits("", &["start_prim.cmd", "start_prim"]) && fits("/srv", &[]) && fits("", &[]));
}
