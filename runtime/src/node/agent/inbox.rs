//! The inbox of the agent (the node's event loop). It carries commands. It also carries events from
//! data paths, packet filters and checkers. Only datagrams reach the agent by another route.

use havre_core::{
    config::cluster::ClusterConfig,
    effect::{Answer, Command, VolumeEvent},
    filter::FilterEvent,
    ids::{CheckerId, ModuleId, NodeId},
    probe::Finding,
    status::NodeStatus,
    wire::{message::Message, reconfiguration::ReconfigurationMessage},
};
use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};

use crate::network::seal::{HeardKey, MemberIdentity};

/// The agent has exited because the daemon is stopping.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the daemon is stopping")]
pub struct AgentGone;

#[derive(Debug)]
pub(super) enum InboxMessage {
    Ask { command: Command, answer: oneshot::Sender<Answer> },
    Volume { module: ModuleId, event: VolumeEvent },
    Filter { module: ModuleId, event: FilterEvent },
    Checked { module: ModuleId, checker: CheckerId, finding: Finding },
    Confchecked { module: ModuleId, problem: Option<String> },
    Send { to: NodeId, message: Message },
    Subscribe(ReconfigurationSink),
    ExpectWitness(Option<Box<ClusterConfig>>),
    SwitchKeys(Box<MemberIdentity>),
    WitnessHeard(oneshot::Sender<Option<HeardKey>>),
    Stop,
}

/// Receives the messages of membership changes, each with its sender.
pub(super) type ReconfigurationSink = mpsc::Sender<(NodeId, ReconfigurationMessage)>;

/// Returns the layout that `command` puts into effect, if any.
pub(super) fn layout_in(command: &Command) -> Option<ClusterConfig> {
    if let Command::SwitchLayout(switch) = command { Some(switch.cluster.clone()) } else { None }
}

/// The sending end of an agent's inbox. It is cheap to clone and can be used from any thread.
///
/// The queue itself is unbounded. The number of commands is limited by the API's connections, and
/// the data paths send progress events at most once per second.
#[derive(Debug, Clone)]
pub struct Inbox {
    sender: mpsc::UnboundedSender<InboxMessage>,
    event_count: watch::Receiver<u64>,
}

/// The receiving end of the inbox, which the agent owns.
#[derive(Debug)]
pub struct InboxReceiver {
    receiver: mpsc::UnboundedReceiver<InboxMessage>,
    event_count: watch::Sender<u64>,
}

/// Creates the two ends of an inbox.
pub fn inbox() -> (Inbox, InboxReceiver) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let (count_sender, event_count) = watch::channel(0);
    (Inbox { sender, event_count }, InboxReceiver { receiver, event_count: count_sender })
}

impl Inbox {
    /// Sends a command to the node and waits for the reply.
    ///
    /// # Errors
    /// The agent exited before it replied.
    pub async fn ask(&self, command: Command) -> Result<Answer, AgentGone> {
        let (answer, answered) = oneshot::channel();
        self.sender.send(InboxMessage::Ask { command, answer }).map_err(|_| AgentGone)?;
        answered.await.map_err(|_| AgentGone)
    }

    /// Returns the status of the node.
    ///
    /// # Errors
    /// The same as for [`ask`](Self::ask).
    pub async fn status(&self) -> Result<NodeStatus, AgentGone> {
        match self.ask(Command::Status).await? {
            Answer::Status(status) => Ok(status),
            other => {
                unreachable!("a node always replies to a status request with its status: {other:?}")
            }
        }
    }

    /// Delivers an event from a module's data path. Does nothing if the agent has exited.
    pub fn volume_event(&self, module: ModuleId, event: VolumeEvent) {
        let _ = self.sender.send(InboxMessage::Volume { module, event });
    }

    /// Waits for the node's next event. Returns immediately if an event has occurred since the last
    /// call on this clone. Fails if the agent has exited.
    pub async fn event(&mut self) -> Result<(), AgentGone> {
        self.event_count.changed().await.map_err(|_| AgentGone)
    }

    /// Delivers an event from a module's packet filter. Does nothing if the agent has exited.
    pub fn filter_event(&self, module: ModuleId, event: FilterEvent) {
        let _ = self.sender.send(InboxMessage::Filter { module, event });
    }

    /// Delivers the finding of a checker that watches continuously. Does nothing if the agent has
    /// exited.
    pub fn checked(&self, module: ModuleId, checker: CheckerId, finding: Finding) {
        let _ = self.sender.send(InboxMessage::Checked { module, checker, finding });
    }

    /// Sets what the status says about a module's `confcheck`.
    pub(crate) fn confchecked(&self, module: ModuleId, problem: Option<String>) {
        let _ = self.sender.send(InboxMessage::Confchecked { module, problem });
    }

    /// Sends a datagram to a member on all networks. Does nothing if the agent has exited.
    pub(crate) fn send(&self, to: NodeId, message: Message) {
        let _ = self.sender.send(InboxMessage::Send { to, message });
    }

    /// Exchanges the messages of a membership change with the witness of this layout too.
    pub(crate) fn expect_witness(&self, layout: Option<ClusterConfig>) {
        let _ = self.sender.send(InboxMessage::ExpectWitness(layout.map(Box::new)));
    }

    /// Seals and opens datagrams with the keys of a renewal.
    pub(crate) fn switch_keys(&self, identity: MemberIdentity) {
        let _ = self.sender.send(InboxMessage::SwitchKeys(Box::new(identity)));
    }

    /// Returns the key with which the witness has last replied, or `None` if it never has.
    pub(crate) async fn witness_heard(&self) -> Result<Option<HeardKey>, AgentGone> {
        let (reply, replied) = oneshot::channel();
        self.sender.send(InboxMessage::WitnessHeard(reply)).map_err(|_| AgentGone)?;
        replied.await.map_err(|_| AgentGone)
    }

    /// Returns the messages of membership changes that arrive from now on. If more than `limit` are
    /// waiting, further ones are dropped, and their senders repeat them.
    pub(crate) fn reconfiguration_messages(
        &self,
        limit: usize,
    ) -> mpsc::Receiver<(NodeId, ReconfigurationMessage)> {
        let (sink, messages) = mpsc::channel(limit);
        let _ = self.sender.send(InboxMessage::Subscribe(sink));
        messages
    }

    /// Stops the agent without stopping its modules.
    pub fn stop(&self) {
        let _ = self.sender.send(InboxMessage::Stop);
    }
}

impl InboxReceiver {
    pub(super) async fn next(&mut self) -> Option<InboxMessage> {
        self.receiver.recv().await
    }

    /// Wakes the tasks that wait in [`Inbox::event`].
    pub(super) fn notify(&self) {
        self.event_count.send_modify(|count| *count = count.wrapping_add(1));
    }

    pub(super) fn try_next(&mut self) -> Option<InboxMessage> {
        self.receiver.try_recv().ok()
    }
}
