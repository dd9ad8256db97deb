//! Decides what happens to the modules when the daemon exits, and which modules the next daemon
//! starts.
//!
//! | reason for the exit | applications | the next daemon starts |
//! |---|---|---|
//! | restart by the service manager | keep running, under the watchdog | the modules that ran |
//! | the daemon crashed or was killed | keep running, under the watchdog | the modules that ran |
//! | the daemon or machine is stopped | are stopped | the modules in `boot=` |
//! | the service manager does not say | are stopped | the modules that ran |
//!
//! Only a module that runs its application is left running for the next daemon. A secondary is
//! stopped cleanly, and the next daemon starts it again. Otherwise its primary would be left
//! waiting for replies.

use std::{collections::BTreeMap, path::Path, time::Duration};

use havre_core::{
    effect::{Answer, Command, ModuleCommand, Record, SavedState},
    event::EventLevel,
    ids::ModuleId,
    node::DaemonOrigin,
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

/// How long the modules may take to stop when the daemon shuts down. Stop scripts have their own
/// timeouts, of 300 s each by default. The service manager's unit allows more time than this.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(900);
/// If an application is still starting, the exiting daemon waits this long for it to become ready,
/// so that it can be left running.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval at which the modules' states are polled.
const STOP_POLL: Duration = Duration::from_millis(50);
/// The least time between two commands to stop the same module.
const STOP_AGAIN: Duration = Duration::from_secs(1);
/// The name of the record that identifies the machine's boot. A daemon removes this record if it
/// exits without a successor. A new daemon therefore finds the record only if the previous daemon
/// was restarted or crashed.
const RUN: &str = "machine";
/// The message that is logged before a module is stopped. Without this message, the stop would look
/// like a command from root.
const RESTART_CAUSE: &str = "The daemon is being restarted: this module is stopped now, and the \
    new daemon starts the module again";
const STOP_CAUSE: &str = "The daemon was asked to exit, so it stops this module";

/// Why the daemon has been asked to exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExitPurpose {
    /// Another daemon starts immediately, so applications may keep running.
    Restart,
    Stop,
    /// The service manager has not replied.
    Unknown,
}

/// What the exiting daemon did with its modules.
#[derive(Debug, Clone)]
pub(super) struct EndedModules {
    purpose: ExitPurpose,
    /// The modules that were running and have been stopped.
    pub(super) stopped: Vec<ModuleId>,
    /// The modules whose applications keep running.
    pub(super) left: Vec<ModuleId>,
}

/// Returns what preceded this daemon. `machine` identifies the machine's boot, if that is possible.
///
/// # Errors
/// The folder of the records cannot be opened.
pub(super) fn origin(state_dir: &Path, machine: Option<&str>) -> Result<DaemonOrigin, StoreError> {
    // Treat a damaged record as missing.
    let found = Store::open(state_dir.join("records"))?.read(RUN).ok().flatten();
    let is_same_boot = machine.is_some_and(|it| found.as_deref() == Some(it.as_bytes()));
    Ok(if is_same_boot { DaemonOrigin::Restart } else { DaemonOrigin::Boot })
}

/// Records that a daemon has run since the machine booted. It is called only after the agent has
/// started, because a daemon that failed to start leaves no modules to resume.
pub(super) fn begin(state_dir: &Path, machine: &str) {
    let store = Store::open(state_dir.join("records"));
    if let Err(error) = store.and_then(|store| store.write(RUN, machine.as_bytes())) {
        warn!(%error, "cannot record that the daemon has run since boot: a restarted daemon \
            starts only the modules that are set to start at boot");
    }
}

/// Stops the modules. If another daemon will start immediately, a module that runs its application
/// is left running instead.
pub(super) async fn end<P: Platform>(
    platform: &P,
    inbox: &Inbox,
    modules: &BTreeMap<ModuleId, InstalledModule>,
    log: &LogHandle,
) -> EndedModules {
    let work = async {
        let mut purpose = platform.exit_purpose().await;
        let (mut left, cause) = match purpose {
            ExitPurpose::Restart => (serving(platform, inbox, modules).await, RESTART_CAUSE),
            ExitPurpose::Stop | ExitPurpose::Unknown => (Vec::new(), STOP_CAUSE),
        };
        let mut stopped = stop(inbox, &left, log, cause).await;
        // An administrator may have turned the restart into a stop meanwhile.
        if purpose != ExitPurpose::Stop && platform.exit_purpose().await == ExitPurpose::Stop {
            (purpose, left) = (ExitPurpose::Stop, Vec::new());
            stopped.extend(stop(inbox, &left, log, STOP_CAUSE).await);
        }
        info!(?purpose, ?left, ?stopped, "the daemon is exiting");
        EndedModules { purpose, stopped, left }
    };
    tokio::select! {
        biased;
        ended = work => ended,
        () = watch(platform) => unreachable!("it never returns"),
    }
}

/// Returns the modules that run their application and can continue without a daemon. Waits up to
/// [`SETTLE_TIMEOUT`] for modules that are still starting their application.
async fn serving<P: Platform>(
    platform: &P,
    inbox: &Inbox,
    modules: &BTreeMap<ModuleId, InstalledModule>,
) -> Vec<ModuleId> {
    let can_keep_running = |status: &&ModuleStatus| {
        let outlives = || modules.get(&status.module).is_some_and(|m| platform.outlives(&m.config));
        serves(status.state) && outlives()
    };
    let begun = tokio::time::Instant::now();
    while let Ok(status) = inbox.status().await {
        let (ready, others): (Vec<_>, Vec<_>) = status
            .modules
            .iter()
            .filter(can_keep_running)
            .partition(|status| status.phase == Phase::Ready);
        // The next daemon would not know of a `prim` that is still choosing its role.
        let chooses = |it: &ModuleStatus| (it.state, it.phase) == (State::Wait, Phase::Transient);
        let is_settled = others.is_empty() && !status.modules.iter().any(chooses);
        if is_settled || begun.elapsed() > SETTLE_TIMEOUT {
            return ready.into_iter().map(|status| status.module).collect();
        }
        tokio::time::sleep(STOP_POLL).await;
    }
    Vec::new()
}

/// Stops every module that is not in `left`, and returns those that were running. `cause` is logged
/// before a module is stopped. A module that comes to rest in another state is stopped again,
/// because a start may have followed the first command.
async fn stop(inbox: &Inbox, left: &[ModuleId], log: &LogHandle, cause: &str) -> Vec<ModuleId> {
    let runs = |module: &&ModuleStatus| !module.stays_stopped() && !left.contains(&module.module);
    let mut asked = BTreeMap::<ModuleId, tokio::time::Instant>::new();
    let stopped = async {
        while let Ok(status) = inbox.status().await
            && status.modules.iter().any(|module| runs(&module))
        {
            for ModuleStatus { module, name, phase, .. } in status.modules.iter().filter(runs) {
                match asked.get(module) {
                    None => {
                        log.write(name, LogEntry::of_text(EventLevel::Event, "havre", cause));
                    }
                    Some(at) if *phase == Phase::Transient || at.elapsed() < STOP_AGAIN => continue,
                    Some(_) => {}
                }
                asked.insert(*module, tokio::time::Instant::now());
                let command = Command::Module { module: *module, command: ModuleCommand::Shutdown };
                if let Ok(Answer::Refused(reason)) = inbox.ask(command).await {
                    warn!(%module, %reason, "module not stopped");
                }
            }
            tokio::time::sleep(STOP_POLL).await;
        }
    };
    if tokio::time::timeout(STOP_TIMEOUT, stopped).await.is_err() {
        warn!("modules did not stop in time");
    }
    asked.into_keys().collect()
}

/// Records which modules ran until the daemon exited, so that the next daemon starts them. The
/// write runs on another thread, so that heartbeats continue meanwhile.
pub(super) async fn note<P: Platform>(platform: &P, state_dir: &Path, ended: &EndedModules) {
    let (state_dir, ended) = (state_dir.to_owned(), ended.clone());
    let written = tokio::select! {
        biased;
        written = on_a_thread(move || write_note(&state_dir, &ended)) => written,
        () = watch(platform) => unreachable!("it never returns"),
    };
    if let Err(error) = written {
        warn!(%error, "cannot record the running modules: they will not restart automatically");
    }
}

fn write_note(state_dir: &Path, ended: &EndedModules) -> Result<(), StoreError> {
    if ended.purpose == ExitPurpose::Stop {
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
