//! Tests installing, reconfiguring and removing a module on two real nodes while another module
//! keeps running there. A configuration must be applied either on all nodes of a module or on none.
//! Needs root.

use std::{fs, os::unix::fs::PermissionsExt, path::PathBuf};

use havre_core::status::State;

use crate::{fs_support::wait_for, need, site::OperatedCluster, site_support::virtual_address};

const START: &str =
    "#!/bin/sh\nsleep 100000 >/dev/null 2>&1 </dev/null &\necho $! >\"$SAFEUSERVAR/pid\"\n";

const STOP: &str = "#!/bin/sh\nkill $(cat \"$SAFEUSERVAR/pid\") 2>/dev/null\nexit 0\n";

/// Creates the folder of a mirror module that has a virtual IP address and an idle process, and
/// returns its path.
fn folder(site: &OperatedCluster, name: &str, address: u8) -> PathBuf {
    let folder = site.path(name);
    for part in ["conf", "bin"] {
        fs::create_dir_all(folder.join(part)).expect("a new directory");
    }
    let text = format!(
        "<safe><service mode=\"mirror\"><heart pulse=\"100ms\" timeout=\"4s\">\
         <heartbeat name=\"net0\" ident=\"flow\"/></heart><vip><interface_list><interface>\
         <real_interface><virtual_addr addr=\"{}\" where=\"one_side_alias\"/></real_interface>\
         </interface></interface_list></vip><user/></service></safe>",
        virtual_address(address)
    );
    fs::write(folder.join("conf/userconfig.xml"), text).expect("writes");
    for (name, text) in [("start_prim", START), ("stop_prim", STOP)] {
        let path = folder.join("bin").join(name);
        fs::write(&path, text).expect("writes");
        fs::set_permissions(path, fs::Permissions::from_mode(0o755))
            .expect("the test owns the file");
    }
    folder
}

/// Returns the active `userconfig.xml` of a module on a node, or an empty string if there is none.
fn active_xml(site: &OperatedCluster, number: usize, module: &str) -> String {
    let file = site.cluster.state_dir(number).join("active").join(module);
    fs::read_to_string(file.join("conf/userconfig.xml")).unwrap_or_default()
}

/// Checks two scripts that run when a module is configured. If `confcheck` fails on one node, the
/// change must be rejected for all nodes. `postconfig` must run on every node.
fn scripts_of_a_configuration(site: &OperatedCluster) {
    let state = |number| site.cluster.state_dir(number);
    let bin = state(0).join("modules/web/bin");
    for (name, text) in [
        ("confcheck", "[ ! -e \"$SAFEVAR/refuse\" ]"),
        ("postconfig", "echo ready >\"$SAFEVAR/configured\""),
        ("deconfig", "echo gone"),
    ] {
        fs::write(bin.join(name), format!("#!/bin/sh\n{text}\n")).expect("writes");
        fs::set_permissions(bin.join(name), fs::Permissions::from_mode(0o755))
            .expect("the test owns the file");
    }
    let output = site.does(0, "config check -m web");
    assert!(output.contains("bin/postconfig: added"), "{output}");
    assert!(output.contains("bin/confcheck was not run: --run-scripts"), "{output}");
    fs::write(state(0).join("refuse"), "").expect("writes");
    site.does(0, "config check -m web");
    let output = site.refused(0, "config check -m web --run-scripts");
    assert!(output.contains("confcheck failed"), "{output}");
    fs::remove_file(state(0).join("refuse")).expect("removes");
    fs::write(state(1).join("refuse"), "").expect("writes");
    let output = site.refused(0, "module config -m web");
    assert!(output.contains("node2: confcheck failed (exit status: 1)"), "{output}");
    assert!((0..2).all(|number| !state(number).join("configured").exists()));
    fs::remove_file(state(1).join("refuse")).expect("removes");
    site.does(0, "module config -m web");
    assert!((0..2).all(|number| state(number).join("configured").exists()));
}

#[test]
fn a_mirror_is_not_protected_while_its_repeated_confcheck_fails() {
    need::root();
    let site = OperatedCluster::bare(&[]);
    let shop = folder(&site, "shop", 0);
    let (file, script) = (shop.join("conf/userconfig.xml"), shop.join("bin/confcheck"));
    let user = r#"<user><var name="CONFCHECK_INTERVAL_S" value="1"/></user>"#;
    let text = fs::read_to_string(&file).expect("it was written").replace("<user/>", user);
    fs::write(&file, text).expect("writes");
    let check = r#"#!/bin/sh
        echo "same: version = $(cat "$SAFEVAR/version" 2>/dev/null)"
        ! cat "$SAFEVAR/refuse" 2>/dev/null || { echo "as $1"; exit 1; }"#;
    fs::write(&script, check).expect("writes");
    fs::set_permissions(script, fs::Permissions::from_mode(0o755)).expect("the test owns it");
    site.does(0, &format!("module install {}", shop.display()));
    site.does(0, "module config -m shop");
    site.does(0, "prim -m shop");
    site.commands(1, "second -m shop");
    site.whole("shop");

    let refusal = site.cluster.state_dir(1).join("refuse");
    let shows = |text: &str| wait_for(text, || site.does(0, "state -m shop").contains(text));
    fs::write(&refusal, "").expect("writes");
    shows("node2 reports a problem: confcheck fails: as repeated");
    fs::write(&refusal, "error: fsync is off\n").expect("writes");
    shows("confcheck fails: fsync is off");
    fs::remove_file(refusal).expect("removes");
    shows("is protected");
    fs::write(site.cluster.state_dir(0).join("version"), "2").expect("writes");
    shows("version is \"\" on this node but \"2\" on node1");
    fs::write(site.cluster.state_dir(1).join("version"), "2").expect("writes");
    shows("is protected");
    assert_eq!(site.status(0, "shop").starts, 1);
}

#[test]
fn a_change_of_one_module_touches_no_other_and_is_made_on_all_nodes_or_on_none() {
    need::root();
    let mut site = OperatedCluster::bare(&[]);
    let (shop, web) = (folder(&site, "shop", 0), folder(&site, "web", 1));
    site.does(0, &format!("module install {}", shop.display()));
    site.does(0, "module config -m shop");
    site.does(0, "prim -m shop");
    site.reaches(0, "shop", &[State::Alone]);
    site.commands(1, "second -m shop");
    site.whole("shop");
    let pid = || {
        let var = site.cluster.state_dir(0).join("var/shop/pid");
        fs::read_to_string(var).expect("the script has written it")
    };
    let (before, log) = (pid(), site.log(0, "shop"));

    // Install a second module while the first one is running.
    site.does(0, &format!("module install {}", web.display()));
    let output = site.does(0, "config -m web");
    let signature = |node: &str| {
        let line = output.lines().find(|line| line.starts_with(node)).expect("a line per node");
        line.split_once("signature ").expect("its signature").1.to_owned()
    };
    assert_eq!(signature("node1"), signature("node2"), "{output}");
    site.does(1, "prim -m web");
    site.reaches(1, "web", &[State::Alone]);

    // This change requires the module to be stopped. The module runs on node2, so node2 refuses the
    // change and neither node is changed.
    let file = site.cluster.state_dir(0).join("modules/web/conf/userconfig.xml");
    let text = fs::read_to_string(&file).expect("it is installed");
    fs::write(&file, text.replace("mode=\"mirror\"", "mode=\"mirror\" failover=\"off\""))
        .expect("writes");
    let old = [active_xml(&site, 0, "web"), active_xml(&site, 1, "web")];
    let output = site.refused(0, "module config -m web");
    assert!(output.contains("nothing was changed on any node"), "{output}");
    assert!(output.contains("node2: ") && output.contains("stop first: web"), "{output}");
    assert_eq!(old, [active_xml(&site, 0, "web"), active_xml(&site, 1, "web")]);

    // An unreachable node also prevents the change.
    site.does(1, "stop -m web");
    site.reaches(1, "web", &[State::Stop]);
    site.cluster.freeze_daemon(1, true).expect("it runs");
    let output = site.refused(0, "module config -m web");
    assert!(output.contains("nothing was changed on any node"), "{output}");
    assert_eq!(old[0], active_xml(&site, 0, "web"));
    site.cluster.freeze_daemon(1, false).expect("it exists");
    site.answers(1);

    // Once `web` is stopped, the change is applied on both nodes. `shop` is never stopped.
    site.whole("shop");
    let output = site.does(0, "module config -m web");
    assert!(
        output.contains("node1: configured") && output.contains("node2: configured"),
        "{output}"
    );
    assert!((0..2).all(|number| active_xml(&site, number, "web").contains("failover=\"off\"")));
    for number in 0..2 {
        site.reaches(number, "web", &[State::Stop]);
    }
    scripts_of_a_configuration(&site);
    web_is_removed_from_both_nodes(&site);

    assert_eq!(before, pid(), "the application of the first module is the same process");
    assert_eq!(site.status(0, "shop").starts, 1);
    let stops = |log: &str| log.matches("Script stop_prim").count();
    assert_eq!(stops(&log), stops(&site.log(0, "shop")), "{}", site.log(0, "shop"));
    web_is_covered_by_the_watchdog(&mut site, &web);
}

/// Removes the module `web` from both nodes, using a single command for each step.
fn web_is_removed_from_both_nodes(site: &OperatedCluster) {
    site.does(1, "prim -m web");
    site.reaches(1, "web", &[State::Alone]);
    assert!(site.refused(1, "module deconfig -m web").contains("stop it first"));
    site.does(1, "stop -m web");
    site.reaches(1, "web", &[State::Stop]);
    let output = site.does(0, "-H * module deconfig -m web");
    assert!(
        output.contains("no longer configured on node2") && output.contains("deconfig: gone"),
        "{output}"
    );
    assert!((0..2).all(|number| site.cluster.status(number, "web").is_none()));
    site.does(0, "-H * module uninstall -m web");
    let output = site.does(0, "-H node2 module list");
    assert!(output.contains("shop") && !output.contains("web"), "{output}");
    assert!(site.does(0, "-H node2 level").contains("runs as node node2"));
}

/// Checks that the watchdog also covers a module that was installed while the daemon was running.
/// If the daemon hangs, the watchdog must remove that module's virtual IP.
fn web_is_covered_by_the_watchdog(site: &mut OperatedCluster, web: &std::path::Path) {
    site.does(0, &format!("module install {}", web.display()));
    site.does(0, "module config -m web");
    site.does(0, "prim -m web");
    site.reaches(0, "web", &[State::Alone]);
    site.commands(1, "second -m web");
    site.whole("web");
    site.cluster.freeze_daemon(0, true).expect("it runs");
    site.reaches(1, "web", &[State::Alone]);
    let holds = site.cluster.holder_probe(0, virtual_address(1)).expect("the machine exists");
    assert!(!holds.holds(), "the watchdog has removed the address on the frozen node");
    let pid = fs::read_to_string(site.cluster.state_dir(0).join("var/web/pid")).expect("a number");
    // The watchdog must also have killed the module's application.
    site.shell(0, &format!("! kill -0 {pid}"));
    site.cluster.freeze_daemon(0, false).expect("it exists");
    site.whole("web");
    site.cluster.power_off(0).expect("the machine can be killed");
}

/// Follows the steps of the section "One node left, and no witness" in docs/user/guarantees.md.
#[test]
fn a_node_without_peer_and_witness_serves_once_its_administrator_disables_the_quorum() {
    need::root();
    let mut site = OperatedCluster::bare(&[]);
    let shop = folder(&site, "shop", 0);
    site.does(0, &format!("module install {}", shop.display()));
    site.does(0, "module config -m shop");
    site.does(0, "prim -m shop");
    site.reaches(0, "shop", &[State::Alone]);
    site.does(1, "second -m shop");
    site.whole("shop");
    assert!(site.refused(1, "prim -m shop --without-witness").contains("node1 still responds"));
    for lost in [2, 0] {
        site.cluster.power_off(lost).expect("the machine can be killed");
    }
    site.does(1, "waitstate -m shop WAIT --timeout 60");
    let state_output = site.does(1, "state -m shop -v");
    assert!(state_output.contains("--without-witness"), "{state_output}");
    wait_for("the loss of the witness", || site.havre(1, "prim -m shop --without-witness").ok);
    site.reaches(1, "shop", &[State::Alone]);

    for back in [2, 0] {
        site.cluster.revive(back).expect("the machine starts again");
    }
    site.answers(0);
    site.does(0, "start -m shop");
    site.does(0, "waitstate -m shop WAIT --timeout 60");
    assert_eq!(site.status(1, "shop").state, State::Alone, "it is left alone");
    wait_for("the reports of both nodes", || site.havre(1, "prim -m shop --with-witness").ok);
    assert_eq!(site.whole("shop"), 1);
    assert!((0..2).all(|node| !active_xml(&site, node, "shop").contains("quorum")));
}

#[test]
fn a_returning_node_takes_over_the_settings_that_its_primary_has_received() {
    need::root();
    let mut site = OperatedCluster::bare(&[]);
    site.does(0, &format!("module install {}", folder(&site, "shop", 0).display()));
    site.does(0, "module config -m shop");
    site.does(0, "prim -m shop");
    site.reaches(0, "shop", &[State::Alone]);
    site.does(0, "stop -m shop");
    site.does(0, "waitstop -m shop");
    site.cluster.power_off(1).expect("the machine can be killed");
    let file = site.cluster.state_dir(0).join("modules/shop/conf/userconfig.xml");
    let [old, new] = [0, 1].map(|number| virtual_address(number).to_string());
    fs::write(&file, fs::read_to_string(&file).expect("reads").replace(&old, &new))
        .expect("writes");
    site.does(0, "module config -m shop --local");
    site.does(0, "prim -m shop");
    site.reaches(0, "shop", &[State::Alone]);
    site.cluster.revive(1).expect("the machine starts again");
    site.answers(1);
    site.does(1, "start -m shop");
    assert_eq!(site.whole("shop"), 0);
    assert!(active_xml(&site, 1, "shop").contains(&new));
}
