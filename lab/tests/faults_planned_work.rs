//! Tests evacuations, drills and changes of settings during which something fails.

use std::{
    fs,
    io::{BufRead, BufReader},
    os::unix::fs::symlink,
    path::PathBuf,
    time::Duration,
};

use havre_core::{
    effect::{ModuleCommand, ModuleRecord, Record},
    status::{Phase, State},
};
use havre_runtime::{
    api::client::{AdminClient, ClientError},
    system::store::ModuleRecords,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::{
    fault_support::{mirror, two_nodes, with_witness},
    faults_disks::dependent_mirrors,
    need,
    site::{OperatedCluster, until},
};

const ENDLESS_STOP: &str = "#!/bin/sh\nwhile [ -e \"$SAFEVAR/stopping\" ]; do sleep 0.1; done\n";

#[test]
fn a_failed_evacuation_brings_a_dependent_back_together_with_its_dependency() {
    need::root();
    let site = dependent_mirrors();
    fs::write(site.cluster.state_dir(1).join("broken"), "").expect("writes");
    let output = site.refused(0, "evacuate");
    assert!(output.contains("front does not run on node2"), "{output}");
    site.reaches(0, "front", &[State::Alone, State::Prim]);
}

#[test]
fn a_drill_moves_and_checks_a_dependent_together_with_its_dependency() {
    need::root();
    let site = dependent_mirrors();
    let life = site.cluster.state_dir(1).join("life");
    let await_protection = || {
        for module in ["db", "front"] {
            site.says(0, &format!("state -v -m {module}"), &["is protected"]);
        }
    };
    fs::write(&life, "3").expect("writes");
    await_protection();
    let output = site.refused(0, "drill -m db --yes --no-verify");
    assert!(output.contains("front, which moves with it, has not kept working"), "{output}");
    site.reaches(0, "front", &[State::Prim]);
    assert!(site.status(1, "front").is_on_probation());

    fs::remove_file(life).expect("it exists");
    site.says(0, "state -v -m front", &["after a start on node2"]);
    site.does(0, "drill -m front --yes --no-verify");
    await_protection();

    site.commands(1, "stop -m front");
    site.says(0, "state -v -m front", &["is stopped on node2"]);
    let output = site.refused(0, "drill -m db --yes");
    assert!(output.contains("front: A drill needs a protected application"), "{output}");
}

/// Returns a mirror whose application runs on node1, and dies after `life` seconds on node2.
fn short_lived_on_node2(life: &str, default_primary: &str) -> OperatedCluster {
    let checker =
        r#"<errd><proc name="sleep" argregex="0123" class="prim" action="restart"/></errd>"#;
    checked_mirror(checker, life, default_primary)
}

/// The module has a program `probe`, which can run only while the link `shell` exists.
fn checked_mirror(checker: &str, life: &str, default_primary: &str) -> OperatedCluster {
    need::root();
    let mut site = OperatedCluster::build(|place| {
        let own = place.join("data");
        let start = "#!/bin/sh\nsleep \"$(cat \"$SAFEVAR/life\")\" 0.0123 >/dev/null 2>&1 &\n";
        symlink("/bin/sh", place.join("shell")).expect("links");
        let probe = format!("#!{}\n", place.join("shell").display());
        let scripts = [("start_prim", start), ("poststop", ENDLESS_STOP), ("probe", &probe)];
        let mut module = mirror(&own.join("files"), &scripts);
        module.name = "db".into();
        let service = format!(r#"<service defaultprim="{default_primary}""#);
        module.userconfig = module.userconfig.replace("<service", &service);
        // A daemon that restarts on a busy machine must not cause a failover.
        module.userconfig = module.userconfig.replace("3000ms", "10000ms");
        module.userconfig =
            module.userconfig.replace("</service>", &format!("{checker}</service>"));
        two_nodes(&own, vec![module])
    });
    for (node, seconds) in [(0, "600"), (1, life)] {
        fs::write(site.cluster.state_dir(node).join("life"), seconds).expect("writes");
        site.shell(node, &format!("mkdir -p {}", site.path("data/files").display()));
        site.start(node);
    }
    site.commands(0, "prim -m db");
    site.reaches(0, "db", &[State::Alone]);
    site.commands(1, "second -m db");
    site.whole("db");
    site
}

#[track_caller]
fn assert_taken_back(site: &OperatedCluster, output: &str) {
    assert!(output.contains("db has not kept running on node2"), "{output}");
    site.reaches(0, "db", &[State::Prim]);
    assert!(site.status(1, "db").is_on_probation());
}

/// Keeps an evacuation of node1 in its last step, until the returned file is removed.
fn await_endless_stop(site: &OperatedCluster) -> PathBuf {
    site.reaches(1, "db", &[State::Prim]);
    let file = site.cluster.state_dir(0).join("stopping");
    fs::write(&file, "").expect("writes");
    site.reaches(1, "db", &[State::Alone]);
    file
}

#[test]
fn an_evacuation_outlives_its_daemon_and_brings_back_an_application_that_dies() {
    let mut site = short_lived_on_node2("3", "node1");
    let evacuation = site.spawn(0, "evacuate");
    site.reaches(1, "db", &[State::Prim]);
    site.cluster.kill_daemon(0).expect("it runs");
    site.says(1, "log -m db", &["Process sleep not running"]);
    site.start(0);
    assert_taken_back(&site, &site.ended(evacuation).text);
}

#[test]
fn the_evacuation_of_a_secondary_watches_an_application_that_has_just_started() {
    let site = short_lived_on_node2("6", "alone");
    site.commands(0, "swap -m db");
    site.reaches(1, "db", &[State::Prim]);
    assert_taken_back(&site, &site.refused(0, "evacuate"));
    // The same holds now that node2 is on probation.
    site.whole("db");
    site.commands(0, "swap -m db");
    site.reaches(1, "db", &[State::Prim]);
    assert_taken_back(&site, &site.refused(0, "evacuate"));
}

#[test]
#[ignore = "soak: waits for 30 s, and an ordinary test restarts the daemon of the command"]
fn a_console_that_was_restarted_during_an_evacuation_returns_the_node_to_service() {
    let mut site = short_lived_on_node2("600", "node1");
    site.says(0, "state -v", &["is protected"]);
    let begin = async |client: AdminClient| {
        client.post::<serde_json::Value>("/api/v1/evacuations/node1", &()).await
    };
    site.cluster.ask(0, begin).expect("it begins");
    let stopping = await_endless_stop(&site);
    site.cluster.kill_daemon(0).expect("it runs");
    fs::remove_file(stopping).expect("it exists");
    site.start(0);
    site.reaches(0, "db", &[State::Second, State::Prim, State::Alone]);
}

/// Begins a change of settings on `holder`, and keeps it in its stop until the returned file is
/// removed.
fn begin_endless_change(site: &OperatedCluster, holder: usize) -> PathBuf {
    site.says(holder, "state -v", &["is protected"]);
    let file = site.cluster.state_dir(0).join("stopping");
    fs::write(&file, "").expect("writes");
    let change = async |client: AdminClient| {
        let now: serde_json::Value = client.get("/api/v1/settings/db").await?;
        let text = now["files"]["conf/userconfig.xml"].as_str().expect("a text");
        let text = text.replace(" async=\"none\"", "").replace("<rfs", "<rfs async=\"second\"");
        let files = json!({ "conf/userconfig.xml": text });
        let change = json!({ "base": now["version"], "files": files });
        let is_stopping = async {
            while client.module_status("db").await?.state != State::Stop {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            Ok::<_, ClientError>(())
        };
        tokio::select! {
            reply = client.post::<serde_json::Value>("/api/v1/settings/db?stop=true", &change) => {
                panic!("the change has ended: {reply:?}")
            }
            stopping = is_stopping => stopping,
        }
    };
    site.cluster.ask(holder, change).expect("the change begins");
    until(|| (site.status(0, "db").phase == Phase::Transient).then_some(()), || site.log(0, "db"));
    file
}

#[test]
fn a_node_starts_again_although_its_daemon_has_died_during_a_change_of_settings() {
    let mut site = short_lived_on_node2("600", "alone");
    let stopping = begin_endless_change(&site, 1);
    site.cluster.kill_daemon(1).expect("it runs");
    fs::remove_file(stopping).expect("it exists");
    site.start(1);
    site.says(1, "cmdlog", &["interrupted change", "start"]);
    assert_ne!(site.status(1, "db").state, State::Stop);
}

#[test]
fn a_change_of_settings_ends_if_the_other_node_starts_again_meanwhile() {
    let site = short_lived_on_node2("600", "alone");
    let stopping = begin_endless_change(&site, 1);
    site.does(0, "start -m db");
    fs::remove_file(stopping).expect("it exists");
    site.whole("db");
}

#[test]
fn a_node_gives_up_settings_that_an_interrupted_change_has_applied_only_there() {
    let mut site = short_lived_on_node2("600", "alone");
    site.stop(1);
    // This is the state after a power cut between the two nodes' activations.
    let state_dir = site.cluster.state_dir(1);
    let active = state_dir.join("active/db/conf/userconfig.xml");
    let text = fs::read_to_string(&active).expect("reads");
    fs::write(active, text.replace("async=\"none\"", "async=\"second\"")).expect("writes");
    fs::create_dir(state_dir.join("resume")).expect("creates");
    fs::write(state_dir.join("resume/db"), "").expect("writes");
    site.start(1);
    site.says(1, "cmdlog", &["take the settings of node1"]);
    site.whole("db");
}

#[test]
fn two_waiting_nodes_complete_a_change_that_has_reached_only_one_of_them() {
    let mut site = short_lived_on_node2("600", "alone");
    site.does(0, "-H * stop -m db");
    (0..2).for_each(|node| site.reaches(node, "db", &[State::Stop]));
    let installed = site.cluster.state_dir(0).join("modules/db/conf/userconfig.xml");
    let text = fs::read_to_string(&installed).expect("reads");
    let text = text.replace("async=\"none\"", "async=\"second\"");
    fs::write(installed, text).expect("writes");
    site.does(0, "module config -m db --local");
    let signature = site.status(0, "db").signature;
    site.stop(1);
    fs::create_dir(site.cluster.state_dir(1).join("resume")).expect("creates");
    fs::write(site.cluster.state_dir(1).join("resume/db"), "").expect("writes");
    site.start(1);
    site.says(1, "state", &["WAIT NotReady"]);
    // The next daemon still knows that the change was interrupted.
    site.stop(1);
    site.start(1);
    site.does(0, "start -m db");
    site.whole("db");
    assert_eq!(site.status(1, "db").signature, signature);
}

#[test]
fn a_stop_or_start_is_in_the_record_before_it_is_accepted() {
    let site = short_lived_on_node2("600", "alone");
    let (state_dir, module) = (site.cluster.state_dir(0), site.status(0, "db").module);
    let stopping = state_dir.join("stopping");
    fs::write(&stopping, "").expect("writes");
    let file = state_dir.join(format!("records/module-{}.record", module.0));
    let commands = async |client: AdminClient| {
        for command in [ModuleCommand::Stop, ModuleCommand::Start].repeat(5) {
            client.give("db", command, None).await?;
            let text = fs::read_to_string(&file).expect("reads");
            let record: ModuleRecord =
                serde_json::from_str(text.split_once('\n').expect("a header").1).expect("a record");
            assert_eq!(record.shall_continue(), command == ModuleCommand::Start);
        }
        Ok::<_, ClientError>(())
    };
    site.cluster.ask(0, commands).expect("they are accepted");
    fs::remove_file(stopping).expect("it exists");
    site.whole("db");
}

#[test]
fn a_switch_warns_until_the_state_disk_has_stored_it() {
    let site = short_lived_on_node2("600", "alone");
    let records = site.cluster.state_dir(1).join("records").display().to_string();
    site.shell(1, &format!("mount --bind -o ro {records} {records}"));
    let warning = site.does(1, "-H node2,node1 failover db off");
    assert_eq!(warning.matches("has not stored this command").count(), 1, "{warning}");
    assert_eq!(site.status(0, "db").checks.switches.failover, Some(false));
    site.shell(1, &format!("umount {records}"));
    assert_eq!(site.does(1, "failover db on"), "");
}

#[test]
fn a_stop_that_a_crash_has_interrupted_leaves_no_mount() {
    let mut site = short_lived_on_node2("600", "alone");
    let files = site.path("data/files").display().to_string();
    for node in [1, 0] {
        // The stop is in the record, but the daemon dies before it has begun to carry it out.
        let module = site.status(node, "db").module;
        site.cluster.kill_daemon(node).expect("it runs");
        let records = ModuleRecords::open(&site.cluster.state_dir(node)).expect("opens");
        let mut record = records.load().expect("reads").0.of(module).record;
        record.is_stop_requested = true;
        records.save(&Record::Module { module, record }).expect("writes");
        site.start(node);
        site.reaches(node, "db", &[State::Stop]);
        site.shell(node, &format!("touch {files}/edited"));
    }
}

#[test]
fn a_daemon_exits_although_its_module_is_started_meanwhile() {
    let mut site = short_lived_on_node2("600", "alone");
    let stopping = site.cluster.state_dir(0).join("stopping");
    fs::write(&stopping, "").expect("writes");
    let daemon = site.cluster.daemon_pid(0).and_then(|pid| Pid::from_raw(pid.cast_signed()));
    kill_process(daemon.expect("it runs"), Signal::TERM).expect("it runs");
    site.reaches(1, "db", &[State::Alone]);
    site.cluster.command(0, "db", ModuleCommand::Start).expect("it is accepted");
    fs::remove_file(stopping).expect("it exists");
    site.stop(0);
}

#[test]
fn a_copy_is_quarantined_if_second_with_fullsync_is_overruled() {
    need::root();
    let mut site = OperatedCluster::build(|place| {
        two_nodes(&place.join("data"), vec![mirror(&place.join("data"), &[])])
    });
    (0..2).for_each(|node| site.start(node));
    site.commands(0, "prim -m db");
    site.commands(1, "second -m db");
    site.whole("db");
    let file = site.path("data/marker").display().to_string();
    site.shell(0, &format!("echo good >{file} && sync {file}"));
    site.stop(1);
    site.reaches(0, "db", &[State::Alone]);
    site.commands(0, "stop -m db");
    site.reaches(0, "db", &[State::Stop]);
    site.shell(0, &format!("echo damaged >{file}"));
    until(|| (!site.status(0, "db").peers[0].alive).then_some(()), || site.log(0, "db"));
    site.commands(0, "second --fullsync -m db");
    site.start(1);
    site.commands(1, "start -m db");
    assert_eq!(site.whole("db"), 0);
    let search = format!("grep -rx good {} || true", site.path("data/.havre").display());
    assert!(site.shell(1, &search).contains("marker"), "{}", site.log(1, "db"));
}

#[test]
fn a_change_of_settings_keeps_a_start_that_boot_delay_holds_back() {
    let mut site = short_lived_on_node2("600", "alone");
    site.does(1, "shutdown");
    let installed = site.cluster.state_dir(1).join("modules/db/conf/userconfig.xml");
    let change = |site: &OperatedCluster, old, new| {
        let text = fs::read_to_string(&installed).expect("reads");
        assert!(text.contains(old), "{text}");
        fs::write(&installed, text.replace(old, new)).expect("writes");
        site.does(1, "module config -m db --local");
    };
    change(&site, r#"boot="off""#, r#"boot="on" boot_delay="600""#);
    site.stop(1);
    site.start(1);
    site.reaches(1, "db", &[State::Stop]);
    change(&site, r#"async="none""#, r#"async="second""#);
    site.says(1, "state", &["starts by itself"]);
    site.does(1, "shutdown");
    assert!(site.status(1, "db").stays_stopped());
}

#[test]
fn a_stop_overrules_the_start_that_ends_a_change_of_settings() {
    let site = short_lived_on_node2("600", "alone");
    let stopping = begin_endless_change(&site, 1);
    // Node1 is still stopping, and node2 has stopped.
    site.does(0, "stop -m db");
    assert!(site.does(1, "stop --all").contains("stop of db"));
    fs::remove_file(stopping).expect("it exists");
    site.says(1, "cmdlog", &["module config -m db"]);
    for node in [0, 1] {
        site.says(node, "cmdlog", &["a stop was requested during the change"]);
        assert!(!site.cluster.state_dir(node).join("resume/db").exists());
        assert_eq!(site.status(node, "db").state, State::Stop);
    }
    site.does(0, "-H * start -m db");
    site.whole("db");
}

#[test]
fn a_node_starts_again_although_its_daemon_has_died_during_a_choice_of_data() {
    need::root();
    let confcheck = "#!/bin/sh\ncd \"$SAFEVAR\"\n\
        while [ -e endless ]; do touch checking; sleep 0.1; done\n";
    let scripts = [("confcheck", confcheck)];
    let mut site = OperatedCluster::build(|place| with_witness(&place.join("data"), &scripts));
    site.start(1);
    site.commands(1, "start -m db");
    site.says(1, "state", &["WAIT NotReady"]);
    let state_dir = site.cluster.state_dir(1);
    fs::write(state_dir.join("endless"), "").expect("writes");
    let choice = site.spawn(1, "prim --without-witness -m db");
    until(|| state_dir.join("checking").exists().then_some(()), || site.log(1, "db"));
    assert_eq!(site.status(1, "db").state, State::Stop);
    site.cluster.kill_daemon(1).expect("it runs");
    fs::remove_file(state_dir.join("endless")).expect("it exists");
    site.start(1);
    site.says(1, "cmdlog", &["start -m db | interrupted change"]);
    site.says(1, "state", &["WAIT NotReady"]);
    site.ended(choice);
}

#[test]
#[ignore = "soak: waits for 30 s, and an ordinary test restarts the daemon of the change"]
fn the_application_returns_although_the_server_that_changed_its_settings_has_lost_power() {
    need::root();
    let scripts = [("poststop", ENDLESS_STOP)];
    let mut site = OperatedCluster::build(|place| with_witness(&place.join("data"), &scripts));
    // Node1 cannot store that it owes a start, as on a full disk.
    fs::write(site.cluster.state_dir(0).join("resume"), "").expect("writes");
    site.cluster.start(2).expect("the witness starts");
    (0..2).for_each(|node| site.start(node));
    site.commands(0, "prim -m db");
    site.commands(1, "second -m db");
    assert_eq!(site.whole("db"), 0);
    let stopping = begin_endless_change(&site, 1);
    site.cluster.power_off(1).expect("loses power");
    fs::remove_file(stopping).expect("it exists");
    site.reaches(0, "db", &[State::Stop]);
    site.says(0, "cmdlog", &["interrupted change"]);
    site.reaches(0, "db", &[State::Alone]);
}

#[test]
fn a_drill_fails_and_brings_back_a_dependent_whose_checkers_are_switched_off() {
    need::root();
    let site = dependent_mirrors();
    site.says(0, "state -v -m front", &["is protected"]);
    let drill = site.spawn(0, "drill -m db --yes --no-verify");
    site.reaches(1, "front", &[State::Prim]);
    site.does(1, "checker off -m front");
    let output = site.ended(drill).text;
    assert!(output.contains("the checks of front are switched off"), "{output}");
    site.reaches(0, "front", &[State::Prim]);
}

#[test]
fn an_evacuation_that_is_killed_leaves_the_node_able_to_take_the_application_back() {
    let site = short_lived_on_node2("3", "node1");
    let mut evacuation = site.spawn(0, "evacuate");
    site.reaches(1, "db", &[State::Prim, State::Alone]);
    evacuation.kill().expect("it runs");
    assert!(!site.ended(evacuation).ok);
    site.reaches(0, "db", &[State::Prim, State::Alone]);
}

#[test]
fn an_evacuation_that_is_told_to_end_starts_the_stopped_modules_again() {
    let site = short_lived_on_node2("600", "node1");
    let evacuation = site.spawn(0, "evacuate");
    let stopping = await_endless_stop(&site);
    kill_process(Pid::from_child(&evacuation), Signal::TERM).expect("it runs");
    fs::remove_file(stopping).expect("it exists");
    let output = site.ended(evacuation).text;
    assert!(output.contains("db was started on node1 again"), "{output}");
    site.whole("db");
}

#[test]
#[ignore = "soak: waits for 30 s, and an ordinary test restarts the other daemon"]
fn an_evacuation_succeeds_although_the_daemon_of_the_other_node_restarts() {
    let mut site = short_lived_on_node2("600", "alone");
    let mut evacuation = site.spawn(0, "evacuate");
    let mut lines = BufReader::new(evacuation.stdout.take().expect("a pipe")).lines();
    let mut await_line = |part| assert!(lines.any(|it| it.expect("text").contains(part)), "{part}");
    await_line("checking that it keeps running");
    site.cluster.kill_daemon(1).expect("it runs");
    await_line("waiting");
    site.start(1);
    await_line("node1 is empty");
    assert!(evacuation.wait().expect("it ends").success());
}

#[test]
fn a_secondary_is_not_evacuated_while_the_state_of_the_application_is_unknown() {
    let checker = r#"<custom ident="app" when="prim" exec="probe" action="restart" interval="1"/>"#;
    let site = checked_mirror(&format!("<check>{checker}</check>"), "600", "alone");
    fs::remove_file(site.path("shell")).expect("it exists");
    site.says(1, "state -v", &["The state of the application is unknown", "cannot run its probe"]);
    let output = site.refused(1, "evacuate");
    assert!(output.contains("db is not known to work on node1"), "{output}");
    symlink("/bin/sh", site.path("shell")).expect("links");
    site.says(1, "state -v", &["is protected"]);
}

/// Returns a farm whose probe fails while the file `dead` exists. The file `dying` lets it pass
/// once more. A restart creates the file `sequel`.
fn checked_farm(sequel: &str, service: &str) -> OperatedCluster {
    need::root();
    let mut site = OperatedCluster::build(|place| {
        let scripts = [
            ("start_both", "#!/bin/sh\n! [ -e \"$SAFEVAR/unstartable\" ]\n"),
            ("stop_both", &format!("#!/bin/sh\ntouch \"$SAFEVAR/{sequel}\"\n")),
            ("probe", "#!/bin/sh\ncd \"$SAFEVAR\"\n[ -e dead ] && exit 1\nmv dying dead || true\n"),
        ];
        let mut module = mirror(&place.join("data/files"), &scripts);
        module.name = "web".into();
        module.userconfig = format!(
            r#"<safe><service mode="farm" {service}><farm><lan name="net0"/></farm><user/>
            <check><custom ident="app" when="both" exec="probe" action="restart" interval="1"/>
            </check><failover period="200" handle_time="500"/></service></safe>"#
        );
        two_nodes(&place.join("data"), vec![module])
    });
    for node in [0, 1] {
        site.start(node);
        site.commands(node, "start -m web");
    }
    site.says(0, "state -v", &["is protected"]);
    site
}

#[test]
fn a_rolling_restart_ends_at_the_node_on_which_the_application_does_not_last() {
    let site = checked_farm("dying", "");
    let output = site.refused(0, "-H node1,node2 restart -m web");
    assert!(output.contains("no checker has seen web keep working there"), "{output}");
    assert_eq!(site.status(1, "web").starts, 1);
}

#[test]
fn a_repeated_rolling_restart_begins_again_at_the_node_that_has_failed() {
    let site = checked_farm("unstartable", r#"onstartfailure="stop" maxloop_retry="60s""#);
    for _ in 0..2 {
        site.refused(0, "-H node1,node2 restart -m web");
        let status = site.status(1, "web");
        assert_eq!((status.state, status.starts), (State::Up, 1));
    }
}

#[test]
fn the_evacuation_of_a_farm_node_waits_for_a_new_probe_on_the_other_node() {
    let site = checked_farm("dying", "");
    fs::write(site.cluster.state_dir(0).join("dying"), "").expect("writes");
    site.refused(1, "evacuate");
    let status = site.status(1, "web");
    assert_eq!((status.state, status.starts), (State::Up, 1));
}

#[test]
fn a_rolling_restart_fails_if_the_first_node_fails_while_the_last_one_restarts() {
    let site = checked_farm("restarted", "");
    let mut restart = site.spawn(0, "-H node1,node2 restart -m web");
    let mut lines = BufReader::new(restart.stdout.take().expect("a pipe")).lines();
    assert!(lines.any(|it| it.expect("text") == "-- node2"));
    fs::write(site.cluster.state_dir(0).join("dead"), "").expect("writes");
    assert!(!restart.wait().expect("it ends").success());
}
