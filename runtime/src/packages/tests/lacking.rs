//! Tests of the settings that earlier releases accepted without acting on them.

use super::*;
use crate::{
    packages::lacking::{check, warnings},
    system::host::{
        HostSystem::{Linux, Windows},
        either,
    },
};

const VHOST: &str = "<vhost><virtualhostname name='shop' envfile='vhostenv'/></vhost>";

fn with(inner: &str) -> String {
    GOOD.replace("<user/>", &format!("{inner}<user/>"))
}

fn rfs(attributes: &str, inner: &str) -> String {
    let dir = either("/srv/data", "c:/data");
    with(&format!("<rfs {attributes}><replicated dir='{dir}'>{inner}</replicated></rfs>"))
}

#[test]
fn a_setting_is_refused_only_where_ignoring_it_matters() {
    let postgresql = "<notreplicated path='pg_stat_tmp'/><notreplicated path='postmaster.pid'/>";
    let (path, pattern) = ("<notreplicated path='a'/>", "<notreplicated regexpath='a'/>");
    for (system, text, script, wanted) in [
        (Linux, rfs("scripts='on'", ""), "_rfs_callback", "error: <rfs scripts=\"on\"> relies"),
        (Linux, rfs("scripts='on'", ""), "start_prim", "notice: <rfs scripts=\"on\"> has no"),
        (Linux, rfs("scripts='off'", ""), "_rfs_callback", ""),
        (Linux, rfs("syncat='1 0 * * *'", ""), "", "error: <rfs syncat>"),
        (Linux, rfs("", path), "", ""),
        (Windows, rfs("", path), "", "error: <notreplicated> cannot"),
        (Windows, rfs("", pattern), "", "error: <notreplicated> cannot"),
        (Windows, rfs("", postgresql), "", "notice: <notreplicated> has no effect"),
        (Linux, rfs("type='block'", path), "", "notice: <notreplicated> has no effect"),
        (Windows, rfs("", ""), "", ""),
        (Linux, with(VHOST), "", ""),
        (Windows, with(VHOST), "", "does not work on Windows"),
        (Linux, with(&VHOST.replace("vhostenv", "../id")), "", "needs an envfile"),
        (Linux, with(&VHOST.replace("envfile='vhostenv'", "")), "", "needs an envfile"),
        (Linux, with(&VHOST.replace("shop", &"a".repeat(65))), "", "longer than Linux allows"),
    ] {
        let file = Path::new("u.xml");
        let parsed = config::module::parse(file, &text, &cluster(), &BTreeMap::new());
        let found = check(file, &text, &parsed.expect(&text).value, &[script.into()], system);
        let found: String = found.iter().map(ToString::to_string).collect();
        assert!(found.contains(wanted) && found.is_empty() == wanted.is_empty(), "{text}: {found}");
    }
}

#[test]
fn an_active_module_with_a_refused_setting_loads_and_can_drop_it_without_a_stop() {
    let (state, source) =
        (tempfile::tempdir().expect("a temporary directory"), folder(&rfs("", "")));
    let modules = ModuleFolders::of(state.path());
    fs::write(source.path().join("bin/_rfs_callback"), "").expect("writes");
    modules.install("db", source.path(), None, &cluster()).expect("installs");
    modules.apply("db", &cluster()).expect("applies");
    let old = rfs("scripts='on' syncat='1 0 * * *'", "");
    fs::write(state.path().join("active/db/conf/userconfig.xml"), &old).expect("writes");

    let active = modules.active(&cluster()).expect("it loads");
    assert_eq!(warnings(&active[&ModuleId(1)]).len(), 2);
    let outlook = modules.outlook("db", &cluster()).expect("reads");
    assert!(!outlook.needs_stop && outlook.changes.iter().all(|it| it.live), "{outlook:?}");

    fs::write(state.path().join("modules/db/conf/userconfig.xml"), &old).expect("writes");
    let installed = modules.install("db", folder(&old).path(), None, &cluster());
    for refused in [modules.apply("db", &cluster()), installed] {
        assert!(refused.expect_err("it is refused").to_string().contains("remove syncat"));
    }
}

#[cfg(unix)]
#[test]
fn an_envfile_is_generated_but_never_replaces_a_file_of_the_author() {
    let (state, source) = (tempfile::tempdir().expect("a temporary directory"), folder(GOOD));
    let modules = ModuleFolders::of(state.path());
    modules.install("db", source.path(), None, &cluster()).expect("installs");
    modules.apply("db", &cluster()).expect("applies");
    let write = |folder: &str, text: &str| {
        let path = state.path().join(folder).join("db/conf/userconfig.xml");
        fs::write(path, with(text)).expect("writes");
    };
    let warned = || warnings(&modules.active_named("db", &cluster()).expect("it loads"));
    write("active", VHOST);
    assert!(warned()[0].contains("takes effect after"));

    write("modules", &VHOST.replace("vhostenv", "start_prim"));
    let refusal = modules.apply("db", &cluster()).expect_err("it is refused").to_string();
    assert!(refusal.contains("would replace the module's file bin/start_prim"), "{refusal}");
    for name in ["shop", "renamed"] {
        write("modules", &VHOST.replace("shop", name));
        let envfile = modules.apply("db", &cluster()).expect("applies").dir.join("bin/vhostenv");
        assert!(fs::read_to_string(envfile).expect("it is generated").contains(name));
        assert!(warned().is_empty() && !modules.differs("db").expect("compares"));
    }
}
