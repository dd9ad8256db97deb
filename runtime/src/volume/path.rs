//! The interface between the agent (the node's event loop) and a module's data path. The agent
//! sends commands and receives events.

use havre_core::{
    effect::{Outcome, VolumeEvent, VolumeRequest},
    ids::ModuleId,
};
use tokio::{sync::mpsc::UnboundedReceiver, task::AbortHandle};

use crate::{node::agent::Inbox, packages::InstalledModule};

/// The data path of one module.
#[expect(async_fn_in_trait, reason = "agents are single-threaded: futures need not be Send")]
pub trait DataPath: 'static {
    /// Executes one command. [`VolumeRequest::Fence`] and [`VolumeRequest::Probe`] may be sent
    /// while another command is pending.
    async fn command(&self, request: VolumeRequest) -> Outcome;

    /// Returns whether the mounts of an earlier daemon still exist. If so, the application may
    /// still be running.
    fn mounts_outlived(&self) -> bool;

    /// Stops the data path while the agent keeps running. It must not block the agent.
    async fn end(self)
    where
        Self: Sized,
    {
    }
}

/// Opens the data path of a module. Returns `None` if the module replicates nothing. An error says
/// what to do.
pub type DataPathOpener<V> = Box<dyn Fn(&InstalledModule) -> anyhow::Result<Option<V>>>;

/// Forwards the events of a data path to the agent, until the relay is dropped.
#[derive(Debug)]
pub struct EventRelay(AbortHandle);

impl EventRelay {
    pub fn start(
        module: ModuleId,
        mut events: UnboundedReceiver<VolumeEvent>,
        inbox: Inbox,
    ) -> Self {
        let task = tokio::task::spawn_local(async move {
            while let Some(event) = events.recv().await {
                inbox.volume_event(module, event);
            }
        });
        Self(task.abort_handle())
    }
}

impl Drop for EventRelay {
    fn drop(&mut self) {
        // Discard the remaining events, so that they are not mistaken for events of a later data
        // path.
        self.0.abort();
    }
}
