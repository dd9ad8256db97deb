//! Passes the events of a node to the module logs and to the tracing output.
//!
//! A separate thread writes the log files, so that a slow disk cannot stall the node's event loop.
//! If that thread falls too far behind, new entries are dropped and counted.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    time::Duration,
};

use havre_core::{
    event::{Event, EventKind, EventLevel},
    ids::ModuleId,
    status::StateReason,
};
use tracing::{debug, error, info, warn};

use super::{
    log::{EventFacts, LogEntry, LogWriter, NODE_LOG, SettingsNote},
    text::{self, EventNames},
};
use crate::system::host::HostSystem;

/// The maximum number of entries that wait to be written.
const WAITING_MAX: usize = 4096;

/// An exiting daemon waits this long for the last entries, because the disk may hang.
const EXIT_LIMIT: Duration = Duration::from_secs(10);

/// The facts that are logged with each event, by the name of the module.
type SharedFacts = Arc<Mutex<BTreeMap<String, EventFacts>>>;

/// A danger that Havre has already removed. It does not show in the module's verdict, so it needs
/// an alarm of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PastDanger {
    /// Windows was set to send no flushes to a replicated disk.
    FlushesWereOff,
}

/// The dangers that the console has not yet turned into alarms, with the names of their modules.
type SharedDangers = Arc<Mutex<BTreeSet<(String, PastDanger)>>>;

#[derive(Debug)]
pub struct Reporter {
    names: Mutex<EventNames>,
    modules: Mutex<BTreeMap<ModuleId, String>>,
    /// The modules that the running daemon has loaded, and that have not reached STOP yet.
    loading: Mutex<BTreeSet<ModuleId>>,
    facts: SharedFacts,
    dangers: SharedDangers,
    sender: Option<Arc<SyncSender<(String, LogEntry)>>>,
    dropped: AtomicU64,
    /// Disconnects when the writing thread ends.
    writer: Mutex<Receiver<()>>,
}

impl Reporter {
    /// Starts the thread that writes the logs of a state directory.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn start(
        state_dir: &Path,
        names: EventNames,
        modules: BTreeMap<ModuleId, String>,
    ) -> io::Result<Self> {
        let log = LogWriter::open(state_dir)?;
        let modules_dir = state_dir.join("active");
        let (sender, receiver) = sync_channel(WAITING_MAX);
        let (running, writer) = sync_channel(0);
        std::thread::Builder::new().name("log".to_owned()).spawn(move || {
            write_all(log, &modules_dir, &receiver);
            drop(running);
        })?;
        let (sender, writer) = (Some(Arc::new(sender)), Mutex::new(writer));
        let (names, modules) = (Mutex::new(names), Mutex::new(modules));
        let (loading, facts, dangers, dropped) = Default::default();
        Ok(Self { names, modules, loading, facts, dangers, sender, dropped, writer })
    }

    /// Logs an event without blocking.
    pub fn report(&self, event: &Event) {
        let mut entry =
            LogEntry::of(event, &self.names.lock().unwrap_or_else(PoisonError::into_inner));
        let module = self.log_of(event.module);
        let module = module.as_str();
        entry.facts =
            self.facts.lock().unwrap_or_else(PoisonError::into_inner).get(module).cloned();
        if let EventKind::StateChanged { reason: StateReason::DaemonStarted, .. } = event.kind
            && let Some(id) = event.module
            && self.loading.lock().unwrap_or_else(PoisonError::into_inner).remove(&id)
        {
            entry.settings = Some(SettingsNote::Loaded);
        }
        match event.kind.level() {
            // The writer thread traces this event, after it has checked whether the module has the
            // script.
            _ if script_of(event).is_some() => {}
            EventLevel::Critical => error!(module, "{}", entry.text),
            EventLevel::Warning => warn!(module, "{}", entry.text),
            _ => info!(module, "{}", entry.text),
        }
        self.pass(module, entry);
    }

    /// Logs a line of output from a module's script, without blocking.
    pub fn script_line(&self, module: ModuleId, line: &str) {
        self.pass(&self.log_of(Some(module)), LogEntry::of_script(line));
    }

    /// Returns a handle with which other code can write to the same logs.
    pub fn handle(&self) -> LogHandle {
        let sender = self.sender.as_ref().map_or_else(Weak::new, Arc::downgrade);
        LogHandle { sender, facts: Arc::clone(&self.facts), dangers: Arc::clone(&self.dangers) }
    }

    /// Replaces the names of the nodes, after a membership change.
    pub fn name_nodes(&self, names: EventNames) {
        *self.names.lock().unwrap_or_else(PoisonError::into_inner) = names;
    }

    /// Announces a module that the running daemon is about to load. The module's name is also the
    /// name of its log.
    pub fn name(&self, module: ModuleId, name: &str) {
        self.loading.lock().unwrap_or_else(PoisonError::into_inner).insert(module);
        let mut modules = self.modules.lock().unwrap_or_else(PoisonError::into_inner);
        modules.insert(module, name.to_owned());
    }

    fn log_of(&self, module: Option<ModuleId>) -> String {
        let modules = self.modules.lock().unwrap_or_else(PoisonError::into_inner);
        let name = module.and_then(|module| modules.get(&module).cloned());
        name.unwrap_or_else(|| NODE_LOG.to_owned())
    }

    fn pass(&self, log: &str, entry: LogEntry) {
        let Some(sender) = &self.sender else { return };
        if sender.try_send((log.to_owned(), entry)).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        } else {
            let dropped = self.dropped.swap(0, Ordering::Relaxed);
            if dropped > 0 {
                warn!(dropped, "log entries were dropped because the disk is too slow");
            }
        }
    }
}

/// Writes to the logs of a [`Reporter`], for as long as that reporter exists.
#[derive(Debug, Clone, Default)]
pub struct LogHandle {
    sender: Weak<SyncSender<(String, LogEntry)>>,
    facts: SharedFacts,
    dangers: SharedDangers,
}

impl LogHandle {
    /// Asks the console to send an alarm about a module.
    pub fn report_danger(&self, module: &str, danger: PastDanger) {
        let mut dangers = self.dangers.lock().unwrap_or_else(PoisonError::into_inner);
        dangers.insert((module.to_owned(), danger));
    }

    /// Returns the dangers that were reported since the last call.
    pub fn take_dangers(&self) -> BTreeSet<(String, PastDanger)> {
        std::mem::take(&mut self.dangers.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Sets the facts that are logged with the following events of each module.
    pub fn set_facts(&self, facts: BTreeMap<String, EventFacts>) {
        *self.facts.lock().unwrap_or_else(PoisonError::into_inner) = facts;
    }

    /// Queues an entry for a log without blocking. Returns `false` if the entry is lost because the
    /// log is closed or the disk is too slow.
    pub fn write(&self, log: &str, entry: LogEntry) -> bool {
        let Some(sender) = self.sender.upgrade() else { return false };
        sender.try_send((log.to_owned(), entry)).is_ok()
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        self.sender = None;
        let writer = self.writer.get_mut().unwrap_or_else(PoisonError::into_inner);
        if writer.recv_timeout(EXIT_LIMIT) == Err(RecvTimeoutError::Timeout) {
            warn!("the last log entries may be lost because the disk is too slow");
        }
    }
}

/// Returns the script's name if the event reports that a script started or succeeded.
fn script_of(event: &Event) -> Option<&str> {
    match &event.kind {
        EventKind::ScriptStarted { script } => script.split(' ').next(),
        EventKind::ScriptEnded { script, ok: true, .. } => Some(script),
        _ => None,
    }
}

/// Returns whether a module has a script of that name. Most modules provide only some of the
/// scripts that Havre calls, so a call to a missing script is logged only at debug level.
fn exists(modules_dir: &Path, module: &str, script: &str) -> bool {
    HostSystem::OWN.find_program(&modules_dir.join(module).join("bin"), script).is_some()
}

fn write_all(mut log: LogWriter, modules_dir: &Path, entries: &Receiver<(String, LogEntry)>) {
    let mut failing = false;
    for (name, mut entry) in entries {
        if let Some(script) = entry.event.as_ref().and_then(script_of) {
            if exists(modules_dir, &name, script) {
                info!(module = name, "{}", entry.text);
            } else {
                debug!(module = name, "{}", entry.text);
                entry.level = text::letter(EventLevel::Debug);
            }
        }
        match log.write(&name, &entry) {
            Ok(()) => failing = false,
            Err(error) if !failing => {
                failing = true;
                warn!(%error, log = name, "cannot write to the log; entries are being lost");
            }
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use havre_core::event::{Actor, EventKind, ModuleAction};

    use super::*;
    use crate::events::log;

    #[test]
    #[cfg(target_os = "linux")]
    fn the_reporter_ends_although_its_log_hangs() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let reporter =
            Reporter::start(dir.path(), EventNames::default(), BTreeMap::new()).expect("starts");
        // Nobody reads this pipe, so a write blocks once it is full.
        let pipe = dir.path().join("log/db.output.jsonl");
        rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RWXU).expect("creates");
        assert!(reporter.handle().write("db", LogEntry::of_script(&"x".repeat(2 << 20))));
        let (ended, end) = sync_channel(1);
        std::thread::spawn(move || {
            drop(reporter);
            ended.send(())
        });
        end.recv_timeout(EXIT_LIMIT * 6).expect("the wait has a limit");
    }

    #[test]
    fn calls_to_missing_scripts_are_logged_at_debug_level() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let bin = dir.path().join("active/db/bin");
        std::fs::create_dir_all(&bin).expect("creates");
        std::fs::write(bin.join("start_prim"), "#!/bin/sh\n").expect("writes");
        let modules = BTreeMap::from([(ModuleId(1), "db".to_owned())]);
        let reporter = Reporter::start(dir.path(), EventNames::default(), modules).expect("starts");
        for (script, outcome) in [("start_prim", "done"), ("start_sec", "absent")] {
            let started = EventKind::ScriptStarted { script: format!("{script} WAIT ALONE start") };
            let (script, outcome) = (script.to_owned(), outcome.to_owned());
            let ended = EventKind::ScriptEnded { script, outcome, ok: true };
            for kind in [started, ended] {
                reporter.report(&Event { module: Some(ModuleId(1)), kind });
            }
        }
        drop(reporter);
        let texts = |all| -> Vec<String> {
            let entries = log::read(dir.path(), "db", 9, all).expect("reads");
            entries.into_iter().map(|entry| entry.text).collect()
        };
        assert_eq!(texts(false), ["Script start_prim WAIT ALONE start", "Script start_prim done"]);
        assert_eq!(texts(true).len(), 4);
    }

    #[test]
    fn module_events_go_to_the_module_log_and_other_events_to_the_node_log() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let modules = BTreeMap::from([(ModuleId(1), "db".to_owned())]);
        let reporter = Reporter::start(dir.path(), EventNames::default(), modules).expect("starts");
        let kind =
            EventKind::ActionCalled { action: ModuleAction::Start, by: Actor::Administrator };
        reporter.report(&Event { module: Some(ModuleId(1)), kind });
        reporter.script_line(ModuleId(1), "hello");
        reporter.name(ModuleId(2), "web");
        reporter.script_line(ModuleId(2), "new");
        let kind = EventKind::Failure("datagrams refused".to_owned());
        reporter.report(&Event { module: None, kind });
        let handle = reporter.handle();
        assert!(handle.write("db", LogEntry::of_script("by hand")));
        drop(reporter);
        assert!(!handle.write("db", LogEntry::of_script("too late")));
        let texts = |name| -> Vec<String> {
            let entries = log::read(dir.path(), name, 9, true).expect("reads");
            entries.into_iter().map(|entry| entry.text).collect()
        };
        assert_eq!(texts("db"), ["Action start called by root", "hello", "by hand"]);
        assert_eq!(texts("web"), ["new"]);
        assert_eq!(texts(NODE_LOG), ["datagrams refused"]);
    }
}
