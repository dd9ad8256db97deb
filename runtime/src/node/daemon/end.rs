//! What becomes of the modules when the daemon ends, and what the next one does with them.
//!
//! | the daemon ends because | applications | the next daemon starts |
//! |---|---|---|
//! | it is restarted by the service manager | go on, guarded | what ran |
//! | it crashed or was killed | go on, guarded | what ran |
//! | it or the machine is stopped | are stopped | what `boot=` says |
//!
//! Only a module that serves is left to the next daemon. A secondary stops and starts again, since
//! its primary would have to wait for one that just falls silent.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};

use havre_core::{
    effect::{Answer, Command, ModuleCommand, Record, SavedState},
    event::EventLevel,
    ids::ModuleId,
    status::{ModuleStatus, Phase, State},
};
use tracing::{info, warn};

use super::{Platform, watch};
use crate::{
    api::health::serves,
    events::{log::LogEntry, report::LogHandle},
    node::{agent::Inbox, server::on_a_thread},
    packages::InstalledModule,
    system::store::{ModuleRecords, Store, StoreError},
};

/// Longest time that modules may take to stop when the daemon is told to end. Stop scripts have
/// limits of their own, 300 s each by default. The unit of the service manager allows more.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(900);
/// How long a module that is starting its application may take until it can be left running, and in
/// the next daemon, how long a module that was left may take to settle.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause between two requests for the modules' states.
const STOP_POLL: Duration = Duration::from_millis(50);
/// Name of the record that identifies the machine's boot. A daemon that ends without a successor
/// removes it, so it is there after a restart or a crash of the daemon only.
const RUN: &str = "machine";
/// What a module's log says before the stop, which would otherwise look like root's command.
const RESTART_CAUSE: &str =
    "The daemon is being restarted: it stops this module, and the next daemon starts it again";
const STOP_CAUSE: &str = "The daemon was told to end: it stops this module";

/// What was done with the modules.
#[derive(Debug, Clone, Default)]
pub(super) struct EndedModules {
    /// Another daemon follows at once.
    pub(super) replaced: bool,
    /// They ran, and are stopped.
    pub(super) stopped: Vec<ModuleId>,
    /// Their applications go on.
    pub(super) left: Vec<ModuleId>,
}

/// The modules that were running when an earlier daemon ended, if the machine has not been rebooted
/// since: they must go on.
///
/// # Errors
/// The records cannot be read.
pub(super) fn left_by_earlier(
    state_dir: &Path,
    machine: &str,
) -> Result<BTreeSet<ModuleId>, StoreError> {
    let found = Store::open(state_dir.join("records"))?.read(RUN);
    // A damaged record is as good as none.
    if !found.is_ok_and(|found| found.as_deref() == Some(machine.as_bytes())) {
        return Ok(BTreeSet::new());
    }
    let (SavedState { modules, .. }, _) = ModuleRecords::open(state_dir)?.load()?;
    let started = modules.into_iter().filter(|(_, record)| record.started);
    Ok(started.map(|(module, _)| module).collect())
}

/// Records that a daemon has run since the machine's boot. Called once the agent runs: a daemon
/// that failed to start leaves nothing to go on with.
pub(super) fn begin(state_dir: &Path, machine: &str) {
    let store = Store::open(state_dir.join("records"));
    if let Err(error) = store.and_then(|store| store.write(RUN, machine.as_bytes())) {
        warn!(%error, "after a restart of the daemon, modules start only if boot= says so");
    }
}

/// Starts those modules of `left` that neither still run nor start by themselves.
pub(super) async fn go_on(inbox: Inbox, mut left: BTreeSet<ModuleId>) {
    let begun = tokio::time::Instant::now();
    while !left.is_empty()
        && begun.elapsed() < SETTLE_TIMEOUT
        && let Ok(status) = inbox.status().await
    {
        for module in status.modules {
            // Not settled: the module still examines what the earlier daemon left.
            let looks = (module.state, module.phase) == (State::Wait, Phase::Transient);
            if looks || !left.remove(&module.module) || module.state != State::Stop {
                continue;
            }
            let command = Command::Module { module: module.module, command: ModuleCommand::Start };
            if let Ok(Answer::Refused(reason)) = inbox.ask(command).await {
                warn!(module = module.name, %reason, "it ran before the daemon was restarted");
            }
        }
        tokio::time::sleep(STOP_POLL).await;
    }
}

/// Stops the modules, or leaves those that serve if another daemon follows at once.
pub(super) async fn end<P: Platform>(
    platform: &P,
    inbox: &Inbox,
    modules: &BTreeMap<ModuleId, InstalledModule>,
    log: &LogHandle,
) -> EndedModules {
    let work = async {
        let replaced = platform.is_replaced().await;
        let left = if replaced { serving(platform, inbox, modules).await } else { Vec::new() };
        let cause = if replaced { RESTART_CAUSE } else { STOP_CAUSE };
        let explain = |module: &str| {
            log.write(module, LogEntry::of_text(EventLevel::Event, "havre", cause));
        };
        let stopped = stop(inbox, &left, explain).await;
        info!(replaced, ?left, ?stopped, "the daemon ends");
        EndedModules { replaced, stopped, left }
    };
    tokio::select! {
        biased;
        ended = work => ended,
        () = watch(platform) => unreachable!("it never returns"),
    }
}

/// The modules that serve and can go on without a daemon. Those that are about to serve get up to
/// [`SETTLE_TIMEOUT`] for it.
async fn serving<P: Platform>(
    platform: &P,
    inbox: &Inbox,
    modules: &BTreeMap<ModuleId, InstalledModule>,
) -> Vec<ModuleId> {
    let can_go_on = |status: &&ModuleStatus| {
        let outlives = || modules.get(&status.module).is_some_and(|m| platform.outlives(&m.config));
        serves(status.state) && outlives()
    };
    let begun = tokio::time::Instant::now();
    while let Ok(status) = inbox.status().await {
        let (ready, others): (Vec<_>, Vec<_>) = status
            .modules
            .iter()
            .filter(can_go_on)
            .partition(|status| status.phase == Phase::Ready);
        if others.is_empty() || begun.elapsed() > SETTLE_TIMEOUT {
            return ready.into_iter().map(|status| status.module).collect();
        }
        tokio::time::sleep(STOP_POLL).await;
    }
    Vec::new()
}

/// Stops every module but those that are left; returns those that ran. `explain` gets the name of
/// each before it is stopped.
async fn stop(inbox: &Inbox, left: &[ModuleId], explain: impl Fn(&str)) -> Vec<ModuleId> {
    let Ok(before) = inbox.status().await else { return Vec::new() };
    let runs =
        |module: &&ModuleStatus| module.state != State::Stop && !left.contains(&module.module);
    let running: Vec<ModuleId> = before.modules.iter().filter(runs).map(|m| m.module).collect();
    before.modules.iter().filter(runs).for_each(|module| explain(&module.name));
    for module in &running {
        let command = Command::Module { module: *module, command: ModuleCommand::Shutdown };
        if let Ok(Answer::Refused(reason)) = inbox.ask(command).await {
            warn!(%module, %reason, "module not stopped");
        }
    }
    let stopped = async {
        while let Ok(status) = inbox.status().await {
            if !status.modules.iter().any(|module| runs(&module)) {
                break;
            }
            tokio::time::sleep(STOP_POLL).await;
        }
    };
    if tokio::time::timeout(STOP_TIMEOUT, stopped).await.is_err() {
        warn!("modules did not stop in time");
    }
    running
}

/// Records which modules ran until the daemon ended, so that the next one starts them. Heartbeats
/// go on while the disk is waited for.
pub(super) async fn note<P: Platform>(platform: &P, state_dir: &Path, ended: &EndedModules) {
    let (state_dir, ended) = (state_dir.to_owned(), ended.clone());
    let written = tokio::select! {
        biased;
        written = on_a_thread(move || write_note(&state_dir, &ended)) => written,
        () = watch(platform) => unreachable!("it never returns"),
    };
    if let Err(error) = written {
        warn!(%error, "modules that ran will not start by themselves");
    }
}

fn write_note(state_dir: &Path, ended: &EndedModules) -> Result<(), StoreError> {
    if !ended.replaced {
        Store::open(state_dir.join("records"))?.remove(RUN)?;
    }
    let records = ModuleRecords::open(state_dir)?;
    let (SavedState { modules, .. }, _) = records.load()?;
    for (module, mut record) in modules {
        if ended.stopped.contains(&module) && !record.started {
            record.started = true;
            records.save(&Record::Module { module, record })?;
        }
    }
    Ok(())
}
