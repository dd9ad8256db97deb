//! A module's data path as the agent's thread sees it: orders go in, news come out.

use havre_core::{
    effect::{Outcome, VolumeEvent, VolumeRequest},
    ids::ModuleId,
};
use tokio::{sync::mpsc::UnboundedReceiver, task::AbortHandle};

use crate::{node::agent::Inbox, packages::InstalledModule};

/// The data path of one module.
#[expect(async_fn_in_trait, reason = "agents are single-threaded: futures need not be Send")]
pub trait DataPath: 'static {
    /// Carries out one order. [`VolumeRequest::Fence`] and [`VolumeRequest::Probe`] may be asked
    /// while another is pending.
    async fn command(&self, request: VolumeRequest) -> Outcome;

    /// Whether the mounts of an earlier run stand, so that its application may still go on.
    fn mounts_outlived(&self) -> bool;

    /// Ends the data path while the agent goes on, and must not block it.
    async fn end(self)
    where
        Self: Sized,
    {
    }
}

/// Opens the data path of a module; `None`: it replicates nothing. An error says what to do.
pub type DataPathOpener<V> = Box<dyn Fn(&InstalledModule) -> anyhow::Result<Option<V>>>;

/// Passes the news of a data path on to the agent, until it is dropped.
#[derive(Debug)]
pub struct EventRelay(AbortHandle);

impl EventRelay {
    pub fn start(
        module: ModuleId,
        mut event: UnboundedReceiver<VolumeEvent>,
        inbox: Inbox,
    ) -> Self {
        let task = tokio::task::spawn_local(async move {
            while let Some(event) = event.recv().await {
                inbox.volume_event(module, event);
            }
        });
        Self(task.abort_handle())
    }
}

impl Drop for EventRelay {
    fn drop(&mut self) {
        // News that it has not passed on yet must not be taken for that of a successor.
        self.0.abort();
    }
}
