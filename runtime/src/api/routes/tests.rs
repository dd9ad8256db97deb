//! Tests of the API and its client against a stub node.

use std::{assert_matches, collections::BTreeMap, path::Path, rc::Rc, time::Duration};

use havre_core::{
    checks_record::{LoopStatus, MaintenanceSwitch},
    effect::{Effect, ModuleCommand, NodeInput, RestartLimitCommand},
    machine::{Machine, Out},
    resource::{ResourceName, ResourceState, ResourceStatus},
    status::{DrainState, FarmStatus},
};
use hyper::Method;
use tokio::task::LocalSet;

use super::{checks::LoopCommand, *};
use crate::{
    api::{
        client::{AdminClient, ClientError},
        local,
    },
    events::{report::Reporter, text::EventNames},
    node::agent,
};

/// A stub node that replies to each command immediately. It has one module, `db`.
#[derive(Default)]
struct Toy {
    /// Whether the state disk hangs, which it does after a `forcestop`.
    is_recording: bool,
}

impl Machine for Toy {
    type Input = NodeInput;
    type Action = Effect;

    fn handle(&mut self, _now: Instant, input: NodeInput, out: &mut Out<Effect>) {
        let NodeInput::Asked { request, command } = input else { return };
        let answer = match command {
            Command::Status => Answer::Status(status_of(&["db"])),
            Command::AwaitRecord { .. } if !self.is_recording => Answer::Accepted,
            Command::Module { command: ModuleCommand::ForceStop, .. } => {
                self.is_recording = true;
                Answer::Accepted
            }
            Command::Module { command: ModuleCommand::Stop, .. } => Answer::Accepted,
            Command::Explain { .. } => Answer::refused(RefusalCode::Conflict, "no farm".to_owned()),
            Command::ModuleBy { command: ModuleCommand::Restart, .. } => Answer::Accepted,
            Command::SetResource { state: ResourceState::Up | ResourceState::Down, .. } => {
                Answer::Accepted
            }
            Command::Switch { switch: MaintenanceSwitch::Errd, on: false, .. } => Answer::Accepted,
            Command::Loop { verb: RestartLimitCommand::Increment { by }, .. }
                if by == "handler" =>
            {
                Answer::Loop(LoopStatus { count: 4, max: 3, reached: true, ..Default::default() })
            }
            Command::Loop { verb: RestartLimitCommand::Check, .. } => {
                Answer::Loop(LoopStatus::default())
            }
            Command::Module { command: module_command, .. } => {
                Answer::refused(RefusalCode::Conflict, format!("{module_command:?}: not now"))
            }
            other => Answer::refused(RefusalCode::Conflict, format!("{other:?}: unknown")),
        };
        out.push(Effect::Answer { request, answer });
    }

    fn handle_timeout(&mut self, _now: Instant, _out: &mut Out<Effect>) {}

    fn deadline(&self) -> Option<Instant> {
        None
    }
}

/// Returns a status in which each module is a farm. Each module's only resource is `custom.disk`,
/// in the state up.
fn status_of(modules: &[&str]) -> NodeStatus {
    let mut status = crate::api::samples::node_status(modules);
    for module in &mut status.modules {
        module.checks.resources = vec![ResourceStatus {
            name: disk(),
            state: ResourceState::Up,
            remote: None,
            since: Instant::from_millis(1),
            by: "root".to_owned(),
            detail: String::new(),
            history: Vec::new(),
        }];
        module.farm = Some(FarmStatus {
            leader: None,
            members: Vec::new(),
            groups: Vec::new(),
            open: true,
            drain: DrainState::No,
            connections: 0,
        });
    }
    status
}

fn filter() -> FilterStatus {
    FilterStatus { interface: "net0".to_owned(), mode: None, groups: Vec::new() }
}

fn disk() -> ResourceName {
    ResourceName::new("custom", "disk")
}

fn with_api(test: impl AsyncFnOnce(AdminClient, &Path)) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    LocalSet::new().block_on(&runtime, async {
        let (inbox, inbox_receiver) = agent::inbox();
        let (reload, mut reloads) = mpsc::unbounded_channel::<Reload>();
        let state_dir = dir.path().to_owned();
        let clock = || Instant::from_millis(5);
        let reporter = Reporter::start(&state_dir, EventNames::default(), BTreeMap::new());
        let reporter = reporter.expect("logs");
        let log = reporter.handle();
        let filters = FilterReader::new(|_| Ok(vec![filter()]));
        let (neighbours, restores, console) = Default::default();
        let owed_starts = OwedStarts::load(&state_dir);
        let api = Api {
            inbox,
            state_dir,
            clock,
            reload,
            log,
            filters,
            neighbours,
            restores,
            owed_starts,
            console,
        };
        let listener = local::listen(&local::socket(dir.path())).expect("listens");
        let serving = tokio::spawn(async move { axum::serve(listener, routes(api)).await });
        let os = Rc::new(crate::node::agent::testing::IdleOs);
        let net = crate::node::agent::testing::NoNet;
        let agent = agent::run(
            Toy::default(),
            net,
            os,
            crate::node::agent::testing::config(),
            inbox_receiver,
        );
        let agent = tokio::task::spawn_local(agent);
        let reloading = tokio::task::spawn_local(async move {
            while let Some(reply) = reloads.recv().await {
                let _ = reply.send(Err(ReloadError::NeedsStop(vec!["db".to_owned()])));
            }
        });
        test(AdminClient::of(dir.path()), dir.path()).await;
        serving.abort();
        agent.abort();
        reloading.abort();
    });
}

#[test]
fn the_client_reads_the_state_of_the_node() {
    with_api(async |client, _| {
        let snapshot = client.status().await.expect("answers");
        let json = |status| serde_json::to_value(status).expect("a status is plain data");
        assert_eq!(json(&snapshot.node), json(&status_of(&["db"])));
        assert_eq!(snapshot.now, Instant::from_millis(5));
        assert_eq!(snapshot.filters, BTreeMap::from([("db".to_owned(), vec![filter()])]));
    });
}

#[test]
fn the_reply_says_if_the_state_disk_has_not_stored_a_command() {
    with_api(async |client, _| {
        for (command, is_unstored) in
            [(ModuleCommand::Stop, false), (ModuleCommand::ForceStop, true)]
        {
            let reply = client.give_for_reply("db", command, None).await.expect("accepted");
            assert_eq!(reply.is_unstored, is_unstored);
        }
    });
}

#[test]
fn commands_are_accepted_or_refused_with_the_nodes_reason() {
    with_api(async |client, _| {
        client.give("db", ModuleCommand::Stop, None).await.expect("accepted");
        let prim = ModuleCommand::Prim { full_resync: true, force: true };
        let refused = client.give("db", prim, None).await.expect_err("refused");
        let expected = "Prim { full_resync: true, force: true }: not now";
        assert_eq!(refused.to_string(), expected);
        let unknown = client.give("web", ModuleCommand::Stop, None).await.expect_err("unknown");
        assert!(unknown.to_string().contains("configured: db"), "{unknown}");
        let unknown =
            client.request(Method::POST, "/api/v1/modules/db/dance").await.expect_err("unknown");
        assert!(unknown.to_string().contains("not an order"), "{unknown}"); // Stored name.
        let refused = client.reload().await.expect_err("refused");
        assert_eq!(refused.to_string(), "such a change needs a stop; stop first: db");
    });
}

#[test]
fn logs_are_read_through_the_api() {
    with_api(async |client, state_dir| {
        let mut writer = log::LogWriter::open(state_dir).expect("opens");
        for number in 0..5 {
            let entry = log::LogEntry::of_script(&number.to_string());
            writer.write("db", &entry).expect("writes");
        }
        let reply = client.log(Some("db"), 2, true).await.expect("answers");
        let texts: Vec<_> = reply.entries.iter().map(|entry| entry.text.as_str()).collect();
        assert_eq!(texts, ["3", "4"]);
        assert!(client.log(None, 2, true).await.expect("answers").entries.is_empty());
    });
}

#[test]
fn a_log_on_a_slow_disk_holds_up_no_other_request() {
    with_api(async |client, state_dir| {
        let log = state_dir.join("log/db.jsonl");
        // Reading a FIFO blocks until another thread writes to it, which imitates a hung disk.
        let made = std::process::Command::new("mkfifo").arg(&log).status();
        assert!(made.expect("runs").success());
        let (answered, has_answered) = std::sync::mpsc::channel();
        let disk = std::thread::spawn(move || {
            let answered = has_answered.recv_timeout(Duration::from_secs(5)).is_ok();
            std::fs::write(log, "").expect("writes");
            answered
        });
        let status = async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            client.status().await.expect("answers");
            // If the status arrives too late, the receiver has already been dropped.
            let _ = answered.send(());
        };
        let (reply, ()) = tokio::join!(client.log(Some("db"), 9, true), status);
        assert_eq!(reply.expect("answers").entries, []);
        assert!(
            disk.join().expect("no panic"),
            "the status request was blocked by the log request"
        );
    });
}

#[test]
fn a_missing_daemon_is_reported_as_not_running() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let error =
        runtime.block_on(AdminClient::of(dir.path()).status()).expect_err("no daemon is listening");
    assert_matches!(error, ClientError::NotRunning(_), "{error}");
}

#[test]
fn the_socket_is_for_its_owner_only() {
    use std::os::unix::fs::PermissionsExt;
    with_api(async |_, state_dir| {
        let path = local::socket(state_dir);
        let mode = std::fs::metadata(path).expect("exists").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    });
}

#[test]
fn commands_are_logged_with_their_caller_and_outcome() {
    with_api(async |client, _| {
        client.give("db", ModuleCommand::Stop, None).await.expect("accepted");
        let prim = ModuleCommand::Prim { full_resync: true, force: false };
        client.give("db", prim, None).await.expect_err("refused");
        let texts = logged_commands(&client, 2).await;
        assert_eq!(texts[0], "stop -m db | root | accepted");
        assert!(texts[1].starts_with("prim -m db --fullsync | root | Prim"), "{texts:?}");
    });
}

#[test]
fn a_checkers_command_is_attributed_to_that_checker() {
    with_api(async |client, _| {
        client.give("db", ModuleCommand::Restart, Some("handler")).await.expect("accepted");
        let refused =
            client.give("db", ModuleCommand::Stop, Some("handler")).await.expect_err("refused");
        let expected = "ModuleBy { module: ModuleId(1), command: Stop, detector: \"handler\" }";
        assert!(refused.to_string().starts_with(expected), "{refused}");
        let refused = client
            .give("db", ModuleCommand::Restart, Some("two\nlines"))
            .await
            .expect_err("refused");
        assert!(refused.to_string().contains("is not a valid name"), "{refused}");
        let texts = logged_commands(&client, 2).await;
        assert_eq!(texts[0], "restart -m db -i handler | root | accepted");
    });
}

#[test]
fn setting_a_resource_is_logged_only_if_its_state_changes() {
    with_api(async |client, _| {
        let set = async |state, how| client.set_resource("db", &disk(), state, how).await;
        set(ResourceState::Up, (None, true)).await.expect("accepted");
        set(ResourceState::Down, (Some("checker"), true)).await.expect("accepted");
        let refused = set(ResourceState::Init, (None, false)).await.expect_err("refused");
        let refused = refused.to_string();
        for part in ["state: Init", "by: \"root\"", "history: false", "dot: 6"] {
            assert!(refused.contains(part), "{part:?} is missing in {refused}");
        }
        let accent = ResourceName::new("custom", "d\u{e9}p\u{f4}t");
        let refused = client.set_resource("db", &accent, ResourceState::Init, (None, true)).await;
        assert!(refused.expect_err("refused").to_string().contains("d\u{e9}p\u{f4}t"));
        let unknown = client.set_resource("web", &disk(), ResourceState::Up, (None, true)).await;
        assert!(unknown.expect_err("no such module").to_string().contains("configured: db"));
        let texts = logged_commands(&client, 4).await;
        let expected = "set -m db -r custom.disk -v down -i checker | root | accepted";
        assert_eq!(texts[0], expected, "setting a resource to its current state is not logged");
    });
}

#[test]
fn switch_and_class_commands_are_forwarded_and_logged() {
    with_api(async |client, _| {
        client.switch("db", MaintenanceSwitch::Errd, false).await.expect("accepted");
        let refused =
            client.switch("db", MaintenanceSwitch::Boot, true).await.expect_err("refused");
        let expected = "Switch { module: ModuleId(1), switch: Boot, on: true }";
        assert!(refused.to_string().starts_with(expected), "{refused}");
        let refused = client.class("db", "mine", true).await.expect_err("refused");
        let expected = "Class { module: ModuleId(1), class: \"mine\", on: true }";
        assert!(refused.to_string().starts_with(expected), "{refused}");
        let texts = logged_commands(&client, 3).await;
        assert_eq!(texts[0], "errd off -m db | root | accepted");
        assert!(texts[1].starts_with("boot on -m db | root | Switch"), "{texts:?}");
        assert!(texts[2].starts_with("errd enable mine -m db | root | Class"), "{texts:?}");
    });
}

#[test]
fn the_restart_limit_reports_its_state_and_reading_it_is_not_logged() {
    with_api(async |client, _| {
        let looked =
            client.restart_limit("db", LoopCommand::CheckLoop, None).await.expect("answers");
        assert_eq!(looked, LoopStatus::default());
        let word = LoopCommand::IncLoop;
        let counted = client.restart_limit("db", word, Some("handler")).await.expect("answers");
        assert!((counted.count, counted.max) == (4, 3) && counted.reached, "{counted:?}");
        let word = LoopCommand::ResetLoop;
        let refused = client.restart_limit("db", word, None).await.expect_err("refused");
        assert!(refused.to_string().contains("verb: Reset"), "{refused}");
        let texts = logged_commands(&client, 2).await;
        assert_eq!(texts[0], "incloop -m db -i handler | root | accepted");
        assert!(texts[1].starts_with("resetloop -m db -i root | root | Loop"), "{texts:?}");
    });
}

/// Waits until the command log has `count` entries, and returns their texts.
async fn logged_commands(client: &AdminClient, count: usize) -> Vec<String> {
    let texts = eventually(async || {
        let entries = client.commands(9).await.expect("answers").entries;
        let texts: Vec<String> = entries.into_iter().map(|entry| entry.text).collect();
        (texts.len() >= count).then_some(texts)
    });
    let texts = texts.await;
    assert_eq!(texts.len(), count, "{texts:?}");
    texts
}

#[test]
fn a_printed_text_reaches_the_modules_log_line_by_line() {
    with_api(async |client, _| {
        client.print("db", 'E', "one\ntwo").await.expect("accepted");
        let entries = eventually(async || {
            let entries = client.log(Some("db"), 9, true).await.expect("answers").entries;
            (entries.len() == 2).then_some(entries)
        });
        let entries = entries.await;
        assert_eq!((entries[0].text.as_str(), entries[0].level), ("one", 'E'));
        assert_eq!(entries[1].source, "user");
        client.print("db", 'X', "one").await.expect_err("no such level");
        client.print("other", 'E', "one").await.expect_err("no such module");
    });
}

/// Retries `look` for up to 5 s, because logs are written by a separate thread.
async fn eventually<T>(mut look: impl AsyncFnMut() -> Option<T>) -> T {
    for _ in 0..500 {
        if let Some(found) = look().await {
            return found;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("not within 5 s");
}
