//! Where the API and a module's data path meet: the one leaves orders, the other its report.
//!
//! The control loop is not involved, because no decision about roles depends on a run.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
    task::Waker,
};

use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::oneshot;

use super::VerificationReport;

/// The desks of the data paths that have a role, by their folders in the state directory.
static DESKS: Mutex<Vec<(PathBuf, Weak<VerificationDesk>)>> = Mutex::new(Vec::new());

const NOT_PRIMARY: &str = "this node is not the primary: give the command there";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum VerifyOrder {
    /// Begins a run, or brings the one that is under way to full speed.
    Start,
    Stop,
    Repair,
}

impl VerifyOrder {
    pub const fn word(self) -> &'static str {
        ["start", "stop", "repair"][self as usize]
    }
}

pub(super) type OrderReply = oneshot::Sender<Result<(), String>>;

#[derive(Debug)]
pub(super) struct VerificationDesk {
    report: Mutex<VerificationReport>,
    orders: Mutex<Vec<(VerifyOrder, OrderReply)>>,
    has_orders: AtomicBool,
    waker: Waker,
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl VerificationDesk {
    pub(super) fn open(folder: &Path, report: VerificationReport, waker: Waker) -> Arc<Self> {
        let (report, orders, has_orders) = (Mutex::new(report), Mutex::default(), false.into());
        let desk = Arc::new(Self { report, orders, has_orders, waker });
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

    pub(super) fn take_orders(&self) -> Vec<(VerifyOrder, OrderReply)> {
        if !self.has_orders.load(Ordering::Acquire) {
            return Vec::new();
        }
        self.has_orders.store(false, Ordering::Release);
        std::mem::take(&mut lock(&self.orders))
    }
}

/// `None` if the module is neither primary nor secondary. `folder` is `STATE/volume/AM`.
pub fn report_of(folder: &Path) -> Option<VerificationReport> {
    VerificationDesk::of(folder).map(|desk| lock(&desk.report).clone())
}

/// The report shows the order's effect when this returns. Fails with the reason for a refusal.
pub async fn give_order(folder: &Path, order: VerifyOrder) -> Result<(), String> {
    let (reply, taken) = oneshot::channel();
    {
        let desk = VerificationDesk::of(folder).filter(|desk| lock(&desk.report).is_primary);
        let desk = desk.ok_or(NOT_PRIMARY)?;
        lock(&desk.orders).push((order, reply));
        desk.has_orders.store(true, Ordering::Release);
        desk.waker.wake_by_ref();
    }
    taken.await.map_err(|_| NOT_PRIMARY)?
}
