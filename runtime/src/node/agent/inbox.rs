//! The inbox of an agent: commands, and news of data paths, packet filters and checkers. Only
//! datagrams reach the agent another way.

use havre_core::{
    effect::{Answer, Command, VolumeEvent},
    filter::FilterEvent,
    ids::{CheckerId, ModuleId},
    probe::Finding,
    status::NodeStatus,
};
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};

/// The agent has ended: the daemon is stopping.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the daemon is stopping")]
pub struct AgentGone;

#[derive(Debug)]
pub(super) enum InboxMessage {
    Ask { command: Command, answer: oneshot::Sender<Answer> },
    Volume { module: ModuleId, event: VolumeEvent },
    Filter { module: ModuleId, event: FilterEvent },
    Checked { module: ModuleId, checker: CheckerId, finding: Finding },
    Stop,
}

/// The sending end of an agent's inbox. Cheap to clone; usable from any thread.
///
/// The queue has no bound of its own: questions are bounded by the connections of the API, news
/// by the data paths, which send progress at most once per second.
#[derive(Debug, Clone)]
pub struct Inbox {
    sender: mpsc::UnboundedSender<InboxMessage>,
    told: watch::Receiver<u64>,
}

/// The agent's end of its inbox.
#[derive(Debug)]
pub struct InboxReceiver {
    receiver: mpsc::UnboundedReceiver<InboxMessage>,
    told: watch::Sender<u64>,
}

/// Makes the two ends of an inbox.
pub fn inbox() -> (Inbox, InboxReceiver) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let (tells, told) = watch::channel(0);
    (Inbox { sender, told }, InboxReceiver { receiver, told: tells })
}

impl Inbox {
    /// Asks the node something, and waits for its answer.
    ///
    /// # Errors
    /// The agent has ended, or ended before it answered.
    pub async fn ask(&self, command: Command) -> Result<Answer, AgentGone> {
        let (answer, answered) = oneshot::channel();
        self.sender.send(InboxMessage::Ask { command, answer }).map_err(|_| AgentGone)?;
        answered.await.map_err(|_| AgentGone)
    }

    /// The state of the node.
    ///
    /// # Errors
    /// As [`ask`](Self::ask).
    pub async fn status(&self) -> Result<NodeStatus, AgentGone> {
        match self.ask(Command::Status).await? {
            Answer::Status(status) => Ok(status),
            other => unreachable!("a node tells its state when it is asked for it: {other:?}"),
        }
    }

    /// Passes on news of a module's data path. Ignored when the agent has ended.
    pub fn volume_event(&self, module: ModuleId, event: VolumeEvent) {
        let _ = self.sender.send(InboxMessage::Volume { module, event });
    }

    /// Waits for the next event of the node; returns at once if one came since the last call on
    /// this clone. Fails when the agent has ended.
    pub async fn event(&mut self) -> Result<(), AgentGone> {
        self.told.changed().await.map_err(|_| AgentGone)
    }

    /// Passes on news of a module's packet filter. Ignored when the agent has ended.
    pub fn filter_event(&self, module: ModuleId, event: FilterEvent) {
        let _ = self.sender.send(InboxMessage::Filter { module, event });
    }

    /// Passes on what a watch of a checker found. Ignored when the agent has ended.
    pub fn checked(&self, module: ModuleId, checker: CheckerId, finding: Finding) {
        let _ = self.sender.send(InboxMessage::Checked { module, checker, finding });
    }

    /// Ends the agent, without stopping its modules.
    pub fn stop(&self) {
        let _ = self.sender.send(InboxMessage::Stop);
    }
}

impl InboxReceiver {
    pub(super) async fn next(&mut self) -> Option<InboxMessage> {
        self.receiver.recv().await
    }

    /// Wakes those who wait in [`Inbox::event`].
    pub(super) fn tell(&self) {
        self.told.send_modify(|count| *count = count.wrapping_add(1));
    }

    pub(super) fn try_next(&mut self) -> Option<InboxMessage> {
        self.receiver.try_recv().ok()
    }
}
