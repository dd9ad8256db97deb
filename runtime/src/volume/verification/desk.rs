//! The *desk* is the state that the API and a module's data path share for a verification. The API
//! leaves commands there, and the data path leaves its report.
//!
//! The control loop is not involved, because no decision about roles depends on a verification run.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
    task::Waker,
};

use havre_core::status::{Refusal, RefusalCode};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::oneshot;

use super::VerificationReport;

/// The desks of the modules that are currently primary or secondary. Each desk is identified by its
/// module's folder in the state directory.
static DESKS: Mutex<Vec<(PathBuf, Weak<VerificationDesk>)>> = Mutex::new(Vec::new());

fn not_primary() -> Refusal {
    Refusal::new(
        RefusalCode::PrimaryElsewhere,
        "this node is not the primary: run the command on the primary",
    )
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum VerifyCommand {
    /// Starts a run. If a run is already in progress, that run switches to full speed.
    Start,
    Stop,
    Repair,
}

impl VerifyCommand {
    pub const fn word(self) -> &'static str {
        ["start", "stop", "repair"][self as usize]
    }
}

pub(super) type CommandReply = oneshot::Sender<Result<(), Refusal>>;

#[derive(Debug)]
pub(super) struct VerificationDesk {
    report: Mutex<VerificationReport>,
    commands: Mutex<Vec<(VerifyCommand, CommandReply)>>,
    has_commands: AtomicBool,
    waker: Waker,
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl VerificationDesk {
    pub(super) fn open(folder: &Path, report: VerificationReport, waker: Waker) -> Arc<Self> {
        let (report, commands, has_commands) = (Mutex::new(report), Mutex::default(), false.into());
        let desk = Arc::new(Self { report, commands, has_commands, waker });
        let mut desks = lock(&DESKS);
        desks.retain(|(known, desk)| known != folder && desk.strong_count() > 0);
        desks.push((folder.to_owned(), Arc::downgrade(&desk)));
        desk
    }

    fn of(folder: &Path) -> Option<Arc<Self>> {
        lock(&DESKS).iter().find(|(known, _)| known == folder)?.1.upgrade()
    }

    pub(super) fn publish(&self, report: VerificationReport) {
        *lock(&self.report) = report;
    }

    pub(super) fn take_commands(&self) -> Vec<(VerifyCommand, CommandReply)> {
        if !self.has_commands.load(Ordering::Acquire) {
            return Vec::new();
        }
        self.has_commands.store(false, Ordering::Release);
        std::mem::take(&mut lock(&self.commands))
    }
}

/// Returns the current report, or `None` if the module is neither primary nor secondary. `folder`
/// is `STATE/volume/AM`.
pub fn report_of(folder: &Path) -> Option<VerificationReport> {
    VerificationDesk::of(folder).map(|desk| lock(&desk.report).clone())
}

/// Sends a command to the data path. When this returns, the report already shows the command's
/// effect. If the command is refused, the error gives the reason.
pub async fn give_command(folder: &Path, command: VerifyCommand) -> Result<(), Refusal> {
    let (reply, taken) = oneshot::channel();
    {
        let desk = VerificationDesk::of(folder).filter(|desk| lock(&desk.report).is_primary);
        let desk = desk.ok_or_else(not_primary)?;
        lock(&desk.commands).push((command, reply));
        desk.has_commands.store(true, Ordering::Release);
        desk.waker.wake_by_ref();
    }
    taken.await.map_err(|_| not_primary())?
}
