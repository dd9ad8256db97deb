//! The types through which a node communicates with the outside world.
//!
//! A node receives a [`NodeInput`], requests an [`Effect`], and learns the [`Outcome`] of the
//! effect through another input. Nothing else enters or leaves a node, so a journal of its inputs
//! is enough to replay the node exactly.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    checks_record::{ChecksRecord, LoopStatus, MaintenanceSwitch},
    config::module::ModuleConfig,
    event::Event,
    filter::{
        FilterEvent, FilterRequest,
        explain::{Explanation, PacketQuestion},
    },
    generation::{Editions, Generation, Lineage},
    ids::{CheckerId, Epoch, Incarnation, LinkId, ModuleId, NodeId, OpId, RequestId},
    probe::{Finding, Probe},
    resource::{ResourceName, ResourceState},
    status::{NodeStatus, Refusal, RefusalCode, VirtualIp},
    time::Instant,
    wire::message::Message,
};

mod command;
mod layout;
mod precopy;
mod script;
mod volume;

pub use self::precopy::{PrecopyProgress, PrecopyRequest};
pub use command::{ModuleCommand, RestartLimitCommand};
pub use layout::{LayoutSwitch, ModuleSetup, NodeRestraint, WitnessChange};
pub use script::{ScriptAction, ScriptCall, ScriptEnd, ScriptName};
pub use volume::{OverwriteRight, SourceActivity, StorageProbe, VolumeEvent, VolumeRequest};

/// An input that informs a node of something that happened outside it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum NodeInput {
    /// The daemon started.
    Booted {
        incarnation: Incarnation,
        /// The state that earlier runs of the daemon made durable.
        saved: SavedState,
    },
    /// A datagram arrived, already decrypted and authenticated.
    Received {
        /// The authenticated sender.
        from: NodeId,
        link: LinkId,
        message: Message,
    },
    /// A user or a program sent a command.
    Asked {
        /// The id that the reply must carry.
        request: RequestId,
        command: Command,
    },
    /// An [`Effect`] was carried out, or failed.
    Completed {
        /// The id of the effect.
        op: OpId,
        outcome: Outcome,
    },
    /// A module's data path reported an event.
    Volume {
        module: ModuleId,
        #[serde(rename = "news")]
        event: VolumeEvent,
    },
    /// A module's packet filter reported an event.
    Filter {
        module: ModuleId,
        #[serde(rename = "news")]
        event: FilterEvent,
    },
    /// A checker that was started with [`Effect::Watch`] reported a result.
    Checked { module: ModuleId, checker: CheckerId, finding: Finding },
    /// A datagram arrived that is sealed with a different key. It names a member of this cluster as
    /// its sender, and comes from that member's address. The datagram proves only that some host is
    /// active at that address.
    OtherKey {
        /// The member that the datagram names as its sender.
        from: NodeId,
    },
}

/// The state that survives a restart of the daemon. It is read before the node makes any decision.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SavedState {
    /// The record of each module that has ever run on this node.
    pub modules: BTreeMap<ModuleId, ModuleRecord>,
    /// The record of each module's checks.
    pub checks: BTreeMap<ModuleId, ChecksRecord>,
    /// The modules that are still running from an earlier run of the daemon, with their
    /// application, address and mount in place. Each value is the time at which the watchdog will
    /// stop the module. This field is not stored, but is determined when the daemon starts.
    pub running: BTreeMap<ModuleId, Instant>,
}

impl SavedState {
    /// Returns the saved state of one module.
    pub fn of(&self, module: ModuleId) -> SavedModule {
        SavedModule {
            record: self.modules.get(&module).cloned().unwrap_or_else(ModuleRecord::blank),
            checks: self.checks.get(&module).cloned().unwrap_or_default(),
            starts_at: None,
        }
    }
}

/// The saved state of one module on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedModule {
    pub record: ModuleRecord,
    pub checks: ChecksRecord,
    /// The start that `boot_delay` held back when a change of settings replaced the module.
    #[serde(default)]
    pub starts_at: Option<Instant>,
}

/// The durable record of one module on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModuleRecord {
    /// The history of the local copy.
    pub lineage: Lineage,
    /// Whether this node was the most recent primary, as far as it knows.
    pub was_primary: bool,
    /// Whether the module was started (and not stopped by an administrator).
    pub started: bool,
    /// The highest epoch in which this node held the lease.
    pub epoch: Epoch,
    /// Whether the copy was `NotFlushed` when it became `Outdated`. If so, some received writes may
    /// never have reached the disk.
    #[serde(default)]
    pub unflushed: bool,
    /// The editions of both nodes, which are counters that reveal a restored snapshot. They are
    /// zero in records from earlier releases.
    #[serde(default)]
    pub editions: Editions,
    #[serde(default)]
    pub application: ApplicationCondition,
    #[serde(default)]
    pub takeover_failure: TakeoverFailure,
    #[serde(default)]
    pub unfinished: UnfinishedWork,
    /// Whether the administrator's latest command was a stop, or a boot has left the module
    /// stopped. `started` stays set until a stop has ended, because the next daemon must clean up
    /// after one that was interrupted.
    #[serde(default)]
    pub is_stop_requested: bool,
    /// The last ancestor of the lineage in which the peer was in sync.
    #[serde(default)]
    pub last_shared: Option<Generation>,
}

/// The work that a node must still do, even after a restart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfinishedWork {
    /// Whether `stop_prim` has yet to succeed. If so, a container or a virtual machine may still be
    /// running.
    pub stop: bool,
    /// Whether a failback is pending. An abandoned start may have changed the data, so the peer
    /// must be resynchronised from this node.
    pub failback: bool,
    /// The peer and the witness's process that this node must agree with before it takes a lease.
    #[serde(default)]
    pub other_witness: Option<(NodeId, u32)>,
    /// Whether the module was started with `second`, and has no role yet.
    #[serde(default)]
    pub is_second_requested: bool,
    /// Whether the next resync must compare all data.
    #[serde(default)]
    pub full_resync: bool,
}

/// The failures that occurred when this node last became primary. They are stored because a restart
/// does not repair them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeoverFailure {
    /// The start script that failed.
    pub script: Option<String>,
    /// The reason why the data path could not be opened.
    pub data_path: Option<String>,
    /// Whether a start script has found the data damaged since the application last started.
    #[serde(default)]
    pub has_damaged_data: bool,
}

/// The state of the application. A restarted daemon uses this state to decide whether it may adopt
/// the running application.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ApplicationCondition {
    /// The application has finished starting. Earlier releases always assume this state.
    #[default]
    Started,
    /// A start script failed, but the module kept running.
    StartFailed,
    /// The application is starting, stopping or not running, so it is unknown how far the scripts
    /// got.
    Changing,
}

impl ModuleRecord {
    /// Returns the record of a module that has never run on this node.
    pub const fn blank() -> Self {
        Self {
            lineage: Lineage::blank(),
            was_primary: false,
            started: false,
            epoch: Epoch(0),
            unflushed: false,
            editions: Editions { own: 0, peer: 0 },
            application: ApplicationCondition::Started,
            takeover_failure: TakeoverFailure {
                script: None,
                data_path: None,
                has_damaged_data: false,
            },
            unfinished: UnfinishedWork {
                stop: false,
                failback: false,
                other_witness: None,
                is_second_requested: false,
                full_resync: false,
            },
            is_stop_requested: false,
            last_shared: None,
        }
    }

    /// Returns whether the next daemon is to continue the module. A module with a pending failback
    /// starts only to finish that failback.
    pub const fn shall_continue(&self) -> bool {
        self.started && (!self.is_stop_requested || self.unfinished.failback)
    }
}

/// The record that the witness keeps for one module of one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct WitnessRecord {
    /// The number of the newest lease.
    pub epoch: Epoch,
    /// The node that was granted the newest lease.
    pub holder: Option<NodeId>,
    /// The length of the longest lease ever granted, in milliseconds. After a restart, the witness
    /// waits this long for old leases to expire.
    pub lease_ms_max: u32,
    pub generation: Option<Generation>,
    /// The nodes that hold every acknowledged write of `generation`.
    pub in_sync: Vec<NodeId>,
    /// Whether an administrator forced the holder's promotion, so that the lease was granted
    /// regardless of `in_sync`. The field is cleared when the holder records its own generation.
    pub forced: bool,
}

/// A record to be written durably. The write either replaces the earlier record with the same key,
/// or fails and leaves the earlier record intact.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// The state of one module.
    Module { module: ModuleId, record: ModuleRecord },
    /// The state of one module's checks.
    Checks { module: ModuleId, record: ChecksRecord },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Return the status of the node.
    Status,
    /// Apply new settings to a running module.
    Configure {
        module: ModuleId,
        name: String,
        /// The digest of the settings on which the module's nodes must agree.
        signature: u64,
        config: Box<ModuleConfig>,
    },
    /// Add a module to this node, alongside the existing modules. The new module begins in STOP.
    Install {
        module: ModuleId,
        name: String,
        /// The digest of the settings on which the module's nodes must agree.
        signature: u64,
        config: Box<ModuleConfig>,
        saved: Box<SavedModule>,
    },
    /// Remove a module from this node. The command is refused unless the module is stopped and all
    /// its records are durable.
    Remove { module: ModuleId },
    /// Pass a command to one module.
    Module {
        module: ModuleId,
        #[serde(rename = "order")]
        command: ModuleCommand,
    },
    /// Explain which node of a farm accepts a packet, and why.
    Explain { module: ModuleId, question: PacketQuestion },
    /// Pass a command from an external detector (`-i`) to a module. The command counts towards the
    /// restart limit.
    ModuleBy {
        module: ModuleId,
        /// The command, which must be `restart`, `stopstart`, `stop` or `swap`.
        #[serde(rename = "order")]
        command: ModuleCommand,
        /// The name of the detector.
        detector: String,
    },
    /// Set a resource of a module (`set -r`).
    SetResource {
        module: ModuleId,
        resource: ResourceName,
        state: ResourceState,
        /// The name of the user or program that sets the resource.
        by: String,
        /// Whether the change is kept in the history.
        history: bool,
    },
    /// Turn a maintenance switch of a module on or off.
    Switch { module: ModuleId, switch: MaintenanceSwitch, on: bool },
    /// Switch the checkers of one class on or off (`errd enable`, `errd disable`).
    Class { module: ModuleId, class: String, on: bool },
    /// Query or change the counter of a module's restart limit.
    Loop { module: ModuleId, verb: RestartLimitCommand },
    /// Restrain the mirrors for a membership change. The restraint always takes effect, but the
    /// reply is a refusal until the mirrors have parted.
    Restrain(NodeRestraint),
    /// Use a new layout. The command is refused unless the affected mirrors have parted.
    SwitchLayout(Box<LayoutSwitch>),
    /// Keep `defaultprim` from fetching applications to this node for the next 15 s. Planned work
    /// repeats the command, so that the effect ends by itself if that work is interrupted.
    PostponeFailback,
    /// Wait until the module's records show every earlier command. The reply is a refusal if that
    /// takes too long.
    AwaitRecord { module: ModuleId },
}

impl Answer {
    pub fn refused(code: RefusalCode, text: impl Into<String>) -> Self {
        Self::Refused(Refusal::new(code, text))
    }
}

/// The reply to a [`Command`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Answer {
    /// The status of the node.
    Status(NodeStatus),
    /// The explanation of which node of a farm accepts a packet.
    Explained {
        explanation: Explanation,
        /// The explanation as text for users.
        words: String,
    },
    /// The command was accepted and is being carried out.
    Accepted,
    /// The command was refused. The text gives the reason and the remedy.
    Refused(Refusal),
    /// The state of the restart limit after the command.
    Loop(LoopStatus),
}

/// An action that a node asks the runtime to carry out. If the action has an `op`, the runtime
/// reports the result in a [`NodeInput::Completed`] with the same `op`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Effect {
    /// Send a datagram.
    Send {
        to: NodeId,
        route: Route,
        message: Message,
        /// If set, the id of an [`Effect::Persist`]. The datagram is sent only after that record is
        /// durable. If the write fails, the datagram is dropped.
        after: Option<OpId>,
    },
    /// Write a record, and fsync both the file and its directory before reporting the result.
    Persist {
        /// The id under which `Completed` reports `Outcome::Done` or `Outcome::Failed`.
        op: OpId,
        record: Record,
    },
    /// Send a request to a module's data path. The requests for one module are carried out in
    /// order.
    Volume { op: OpId, module: ModuleId, request: VolumeRequest },
    RunScript {
        /// The id under which `Completed` reports `Outcome::Script`.
        op: OpId,
        module: ModuleId,
        call: ScriptCall,
    },
    /// Kill all processes that are still running in the process groups of this module's scripts.
    KillScripts { op: OpId, module: ModuleId },
    /// Add, remove or announce the module's virtual IP addresses.
    Address { op: OpId, module: ModuleId, request: AddressRequest },
    /// Change the packet filter for the module's virtual IPs. The requests are carried out in
    /// order.
    Filter { op: OpId, module: ModuleId, request: FilterRequest },
    /// Find out whether any of these hosts answers a ping.
    Ping {
        /// The id under which `Completed` reports `Outcome::Reached`.
        op: OpId,
        targets: Vec<IpAddr>,
        limit: Duration,
    },
    /// Run the test of a checker once.
    Probe {
        /// The id under which `Completed` reports `Outcome::Probed`.
        op: OpId,
        module: ModuleId,
        checker: CheckerId,
        what: Probe,
        /// The timeout, or `None` for no timeout.
        limit: Option<Duration>,
    },
    /// Send [`NodeInput::Checked`] whenever the result of a checker changes, until
    /// [`Effect::Unwatch`] ends the watch.
    Watch { module: ModuleId, checker: CheckerId, what: Probe },
    /// End the watch and any running test of a checker, and kill the checker's program.
    Unwatch { module: ModuleId, checker: CheckerId },
    /// Reboot this machine (`automatic_reboot`).
    Reboot { module: ModuleId },
    /// Set the deadline of the watchdog, which is a separate process. If the deadline passes
    /// without being extended, the watchdog removes the virtual IP and kills the application,
    /// regardless of what the daemon does.
    #[serde(rename = "Guard")]
    Watchdog {
        module: ModuleId,
        /// The deadline, or `None` if the module is not serving and need not be watched.
        until: Option<Instant>,
    },
    /// Reply to a command.
    Answer {
        /// The id from [`NodeInput::Asked`].
        request: RequestId,
        answer: Answer,
    },
    /// Report an event.
    Notify(Event),
}

/// The networks over which a datagram is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Route {
    /// Every network shared with the receiver.
    All,
    /// One network.
    Link(LinkId),
}

/// The requests that concern virtual IP addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AddressRequest {
    /// Add and announce the addresses. The request fails if another host responds on one of them.
    Add(Vec<VirtualIp>),
    /// Like `Add`, but with only a quick check for other hosts, because the peer has just reported
    /// that it released the addresses.
    Take(Vec<VirtualIp>),
    /// Remove the addresses. It is not an error if an address is already absent.
    Remove(Vec<VirtualIp>),
    /// Announce the addresses again (gratuitous ARP, unsolicited neighbour advertisement).
    Announce(Vec<VirtualIp>),
    /// Check that each address has a network interface, without adding any address.
    Look(Vec<VirtualIp>),
    /// Ask whether another host has one of the addresses. The result is [`Outcome::Reached`].
    Probe(Vec<VirtualIp>),
}

/// The result of an effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The effect succeeded. For a write of a record, this means that the record is durable.
    Done,
    /// The effect failed, and whatever it would have replaced is unchanged. The text gives the
    /// reason and the remedy.
    Failed(String),
    Script(ScriptEnd),
    /// Whether any host answered the ping, or the probe for an address.
    Reached(bool),
    /// The result of a checker's test.
    Probed(Finding),
    /// The replicated directories are usable, but do not hold the copy that the record describes.
    /// The text gives the reason and the remedy.
    Foreign(String),
    /// A source's reply to a probe.
    Source(SourceActivity),
    /// The probed disk works, but the file system of this path has no free space.
    Full(String),
    Precopy(PrecopyProgress),
}
