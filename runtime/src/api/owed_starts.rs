//! Remembers the modules that a change has stopped, so that this node can start them itself if the
//! change is interrupted. A change is a console's change of settings, or a choice of data.
//!
//! The duty is kept in memory, because a change must be possible on a full disk. A copy in
//! `STATE/resume/MODULE` outlasts the daemon. An administrator's `stop` ends the duty.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use havre_core::effect::ModuleCommand;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::{
    node::server::on_a_thread,
    packages::check_name,
    system::store::{create_private_dir, sync_dir, write_private},
};

/// A change does not wait longer than this for the state disk.
const STORE_LIMIT: Duration = Duration::from_secs(3);
/// The content of the file of [`StartDuty::OwedAsSecondary`]. Otherwise the file is empty.
const AS_SECONDARY: &[u8] = b"second";
const SECOND: ModuleCommand = ModuleCommand::Second { full_resync: false };

/// What a change asks a node to do if the change is interrupted.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StartDuty {
    Owed,
    /// The node must not choose its own role.
    OwedAsSecondary,
    Done,
}

/// The state of a module that a change has stopped, or is about to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwedStart {
    Due(ModuleCommand),
    /// The module has been started after the interruption, but has no role yet. This node may have
    /// settings from the change that the other node has never received.
    Begun,
    /// An administrator has stopped the module, so no change may start it.
    Cancelled,
}

#[derive(Debug)]
pub struct OwedStarts {
    folder: PathBuf,
    modules: Mutex<BTreeMap<String, OwedStart>>,
    /// Keeps a write that has exceeded its limit from overtaking a later one.
    storing: Mutex<()>,
}

impl OwedStarts {
    /// Reads the duties that earlier daemons have left. The file of a duty that cannot be read
    /// counts as [`StartDuty::OwedAsSecondary`], which is safe after every change.
    pub fn load(state_dir: &Path) -> Arc<Self> {
        let folder = state_dir.join("resume");
        let duty = |entry: fs::DirEntry| {
            let name = entry.file_name().into_string().ok().filter(|it| check_name(it).is_ok())?;
            let is_plain = fs::read(entry.path()).is_ok_and(|bytes| bytes.is_empty());
            Some((name, OwedStart::Due(if is_plain { ModuleCommand::Start } else { SECOND })))
        };
        let modules = fs::read_dir(&folder).into_iter().flatten().flatten().filter_map(duty);
        Arc::new(Self { modules: Mutex::new(modules.collect()), folder, storing: Mutex::default() })
    }

    fn modules(&self) -> MutexGuard<'_, BTreeMap<String, OwedStart>> {
        self.modules.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn of(&self, module: &str) -> Option<OwedStart> {
        self.modules().get(module).copied()
    }

    /// Returns the modules with a duty that has not ended.
    pub fn names(&self) -> Vec<String> {
        let modules = self.modules();
        let open = modules.iter().filter(|(_, start)| **start != OwedStart::Cancelled);
        open.map(|(name, _)| name.clone()).collect()
    }

    /// Notes a duty, unless an administrator has stopped the module since the change began.
    pub async fn note(self: &Arc<Self>, module: &str, duty: StartDuty) {
        {
            let mut modules = self.modules();
            if modules.get(module) == Some(&OwedStart::Cancelled) || check_name(module).is_err() {
                return;
            }
            let mut owe = |command| modules.insert(module.to_owned(), OwedStart::Due(command));
            match duty {
                StartDuty::Owed => owe(ModuleCommand::Start),
                StartDuty::OwedAsSecondary => owe(SECOND),
                StartDuty::Done => modules.remove(module),
            };
        }
        self.store(module).await;
    }

    /// The stored copy stays, because the next daemon must know of the interruption too.
    pub fn note_begun(&self, module: &str) {
        if let Some(start @ OwedStart::Due(_)) = self.modules().get_mut(module) {
            *start = OwedStart::Begun;
        }
    }

    /// Notes an administrator's stop. Returns whether it has ended a duty.
    pub(super) async fn cancel(self: &Arc<Self>, module: &str) -> bool {
        let before = self.modules().insert(module.to_owned(), OwedStart::Cancelled);
        let was_open = before.is_some_and(|start| start != OwedStart::Cancelled);
        if was_open {
            self.store(module).await;
        }
        was_open
    }

    /// Forgets an administrator's stop, because a start or a new change has followed it.
    pub fn forget_stop(&self, module: &str) {
        self.modules().retain(|name, start| name != module || *start != OwedStart::Cancelled);
    }

    async fn store(self: &Arc<Self>, module: &str) {
        let (own, name) = (Arc::clone(self), module.to_owned());
        let stored = tokio::time::timeout(STORE_LIMIT, on_a_thread(move || own.write(&name))).await;
        if let Err(error) = stored.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            warn!(module, %error, "cannot store whether the module is to start after its change");
        }
    }

    fn write(&self, module: &str) -> io::Result<()> {
        let _storing = self.storing.lock().unwrap_or_else(PoisonError::into_inner);
        let file = self.folder.join(module);
        match self.of(module) {
            Some(OwedStart::Due(command)) => {
                create_private_dir(&self.folder)?;
                write_private(&file, if command == SECOND { AS_SECONDARY } else { b"" })
            }
            Some(OwedStart::Begun) => Ok(()),
            Some(OwedStart::Cancelled) | None => match fs::remove_file(file) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed.and_then(|()| sync_dir(&self.folder)),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Option<OwedStart> = Some(OwedStart::Due(ModuleCommand::Start));

    #[tokio::test]
    async fn a_duty_outlasts_the_daemon_until_it_is_done_or_cancelled() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (starts, stored) = (OwedStarts::load(dir.path()), || OwedStarts::load(dir.path()));
        starts.note("db", StartDuty::Owed).await;
        starts.note("web", StartDuty::OwedAsSecondary).await;
        starts.note_begun("db");
        assert_eq!((stored().of("db"), stored().of("web")), (START, Some(OwedStart::Due(SECOND))));
        starts.note("web", StartDuty::Done).await;
        assert!(starts.cancel("db").await && !starts.cancel("db").await);
        starts.note("db", StartDuty::Owed).await;
        assert!(starts.names().is_empty() && stored().names().is_empty());
        starts.forget_stop("db");
        starts.note("db", StartDuty::Owed).await;
        assert_eq!(stored().of("db"), START);
    }

    #[tokio::test]
    #[expect(clippy::await_holding_lock, reason = "the lock stands for a write that hangs")]
    async fn a_duty_holds_although_the_state_disk_hangs() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let starts = OwedStarts::load(dir.path());
        let _hanging = starts.storing.lock().expect("it is free");
        starts.note("db", StartDuty::Owed).await;
        assert_eq!(starts.of("db"), START);
    }
}
