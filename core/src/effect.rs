//! The whole vocabulary of a node with the outside: facts in ([`NodeInput`]), orders out
//! ([`Effect`]), results back ([`Outcome`]). Nothing else enters or leaves, so a journal of
//! inputs replays a node exactly.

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
    ids::{CheckerId, Epoch, Incarnation, LinkId, ModuleId, NodeId, OpId, RequestId, Seq},
    probe::{Finding, Probe},
    resource::{ResourceName, ResourceState},
    status::{
        NodeStatus, QuarantinedFiles, Refusal, RefusalCode, ResyncProgress, StorageTarget,
        VirtualIp,
    },
    time::Instant,
    wire::message::Message,
};

mod command;
mod script;

pub use command::{ModuleCommand, RestartLimitCommand};
pub use script::{ScriptAction, ScriptCall, ScriptEnd, ScriptName};

/// Something that happened outside, told to a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum NodeInput {
    /// The daemon started.
    Booted {
        incarnation: Incarnation,
        /// What earlier runs made durable.
        saved: SavedState,
    },
    /// A datagram arrived, already decrypted and authenticated.
    Received {
        /// The sender, as authenticated by the seal.
        from: NodeId,
        link: LinkId,
        message: Message,
    },
    /// A command of a person or a program.
    Asked {
        /// Number under which the answer is expected.
        request: RequestId,
        command: Command,
    },
    /// An [`Effect`] was carried out, or failed.
    Completed {
        /// The number that the effect carried.
        op: OpId,
        outcome: Outcome,
    },
    /// A module's data path has news.
    Volume {
        module: ModuleId,
        /// What happened.
        #[serde(rename = "news")]
        event: VolumeEvent,
    },
    /// A module's packet filter has news.
    Filter {
        module: ModuleId,
        /// What happened.
        #[serde(rename = "news")]
        event: FilterEvent,
    },
    /// A checker that is watched ([`Effect::Watch`]) reports.
    Checked {
        module: ModuleId,
        checker: CheckerId,
        /// What the test of the checker found.
        finding: Finding,
    },
    /// A datagram names a member of this cluster as its sender, comes from the address of that
    /// member, and is sealed with another key. It proves only that somebody is there.
    OtherKey {
        /// The member that it names.
        from: NodeId,
    },
}

/// What survives a restart, read before anything is decided.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SavedState {
    /// One record per module that ever ran here.
    pub modules: BTreeMap<ModuleId, ModuleRecord>,
    /// What the checks of each module remember.
    pub checks: BTreeMap<ModuleId, ChecksRecord>,
    /// Modules whose application, address and mount an earlier run of the daemon left in place, and
    /// until when the guard lets each go on. Determined at start, not durable.
    pub running: BTreeMap<ModuleId, Instant>,
}

impl SavedState {
    /// What is durable of one module.
    pub fn of(&self, module: ModuleId) -> SavedModule {
        SavedModule {
            record: self.modules.get(&module).cloned().unwrap_or_else(ModuleRecord::blank),
            checks: self.checks.get(&module).cloned().unwrap_or_default(),
        }
    }
}

/// What is durable of one module on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedModule {
    pub record: ModuleRecord,
    /// What its checks remember.
    pub checks: ChecksRecord,
}

/// The durable record of one module on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModuleRecord {
    /// History of the local copy.
    pub lineage: Lineage,
    /// Whether this node was the last of the two to be primary, as far as it knows.
    pub was_primary: bool,
    /// Whether the module was started (and not stopped by an administrator).
    pub started: bool,
    /// Highest epoch under which this node held the right to run.
    pub epoch: Epoch,
    /// The copy became `Outdated` while it was `NotFlushed`, so it may still lack what was received
    /// last.
    #[serde(default)]
    pub unflushed: bool,
    /// Zero in records of earlier releases.
    #[serde(default)]
    pub editions: Editions,
    #[serde(default)]
    pub application: ApplicationCondition,
    #[serde(default)]
    pub takeover_failure: TakeoverFailure,
    #[serde(default)]
    pub unfinished: UnfinishedWork,
}

/// What a former primary still has to do, also after a restart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfinishedWork {
    /// `stop_prim` has not succeeded, so a container or a guest may still run.
    pub stop: bool,
    /// The peer waits for the data of a start that was given up.
    pub failback: bool,
}

/// What went wrong when this node last became primary. A restart does not repair it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeoverFailure {
    /// The start script that failed.
    pub script: Option<String>,
    /// Why the data path could not be opened.
    pub data_path: Option<String>,
}

/// What a daemon that finds the application of an earlier one in place may assume of it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ApplicationCondition {
    /// Its start has ended. Earlier releases always assume that.
    #[default]
    Started,
    /// A start script has failed, and the module has gone on.
    StartFailed,
    /// It is being started or stopped, or does not run: nobody knows how far the scripts have come.
    Changing,
}

impl ModuleRecord {
    /// The record of a module that never ran here.
    pub const fn blank() -> Self {
        Self {
            lineage: Lineage::blank(),
            was_primary: false,
            started: false,
            epoch: Epoch(0),
            unflushed: false,
            editions: Editions { own: 0, peer: 0 },
            application: ApplicationCondition::Started,
            takeover_failure: TakeoverFailure { script: None, data_path: None },
            unfinished: UnfinishedWork { stop: false, failback: false },
        }
    }
}

/// What the witness remembers of one module of one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct WitnessRecord {
    /// Number of the newest lease.
    pub epoch: Epoch,
    /// Who was given it.
    pub holder: Option<NodeId>,
    /// Longest lease ever granted, in milliseconds: what to wait for after a restart.
    pub lease_ms_max: u32,
    pub generation: Option<Generation>,
    /// Nodes that hold every acknowledged write of it.
    pub in_sync: Vec<NodeId>,
    /// The holder overrode `in_sync` and has not recorded a generation of its own yet.
    pub forced: bool,
}

/// A record to be made durable: replaces the earlier one of the same key, or fails and leaves it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// The state of one module.
    Module {
        module: ModuleId,
        /// Its new record.
        record: ModuleRecord,
    },
    /// What the checks of one module remember.
    Checks {
        module: ModuleId,
        /// Its new record.
        record: ChecksRecord,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// The status of the node.
    Status,
    /// New settings of a module that runs.
    Configure {
        module: ModuleId,
        name: String,
        /// Digest of what its nodes must agree about.
        signature: u64,
        /// Its whole configuration.
        config: Box<ModuleConfig>,
    },
    /// A module that this node runs from now on, beside those that it runs already. It is
    /// stopped at first.
    Install {
        module: ModuleId,
        name: String,
        /// Digest of what its nodes must agree about.
        signature: u64,
        /// Its whole configuration.
        config: Box<ModuleConfig>,
        /// What is durable of it.
        saved: Box<SavedModule>,
    },
    /// Run a module no more. Refused unless it is stopped and everything of it is durable.
    Remove { module: ModuleId },
    /// An order to one module.
    Module {
        module: ModuleId,
        #[serde(rename = "order")]
        command: ModuleCommand,
    },
    /// Which node of a farm takes a packet, and why.
    Explain {
        module: ModuleId,
        /// The packet.
        question: PacketQuestion,
    },
    /// An order that a detector outside gives (`-i`): counted by the loop guard.
    ModuleBy {
        module: ModuleId,
        /// The order: restart, stopstart, stop or swap.
        #[serde(rename = "order")]
        command: ModuleCommand,
        /// Who found something.
        detector: String,
    },
    /// Set a resource of a module (`set -r`).
    SetResource {
        module: ModuleId,
        resource: ResourceName,
        state: ResourceState,
        /// Who says so.
        by: String,
        /// Whether the change is kept in the history.
        history: bool,
    },
    /// Turn a maintenance switch of a module.
    Switch {
        module: ModuleId,
        switch: MaintenanceSwitch,
        /// Its new position.
        on: bool,
    },
    /// Switch the checkers of one class on or off (`errd enable`, `errd disable`).
    Class {
        module: ModuleId,
        class: String,
        /// New position.
        on: bool,
    },
    /// Ask or change the loop guard of a module.
    Loop { module: ModuleId, verb: RestartLimitCommand },
}

impl Answer {
    pub fn refused(code: RefusalCode, text: impl Into<String>) -> Self {
        Self::Refused(Refusal::new(code, text))
    }
}

/// The answer to a [`Command`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Answer {
    /// The status of the node.
    Status(NodeStatus),
    /// Which node of a farm takes a packet.
    Explained {
        explanation: Explanation,
        /// The explanation for people.
        words: String,
    },
    /// The order was accepted and is under way.
    Accepted,
    /// The order was refused; the text says why and what to do.
    Refused(Refusal),
    /// The state of the loop guard, after the command.
    Loop(LoopStatus),
}

/// Something that a node orders from the outside.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Effect {
    /// Send a datagram.
    Send {
        to: NodeId,
        route: Route,
        message: Message,
        /// Not before this record is durable; if it fails, not at all.
        after: Option<OpId>,
    },
    /// Make a record durable (written, fsynced, directory fsynced), then report.
    Persist {
        /// Reported by `Completed { op, Outcome::Done | Outcome::Failed }`.
        op: OpId,
        record: Record,
    },
    /// An order to a module's data path. Orders to one module are carried out in sequence.
    Volume {
        /// Reported by `Completed`.
        op: OpId,
        module: ModuleId,
        request: VolumeRequest,
    },
    RunScript {
        /// Reported by `Completed { op, Outcome::Script(..) }`.
        op: OpId,
        module: ModuleId,
        call: ScriptCall,
    },
    /// Kill every process that scripts of this module started and that still runs in the
    /// process groups of those scripts.
    KillScripts {
        /// Reported by `Completed`.
        op: OpId,
        module: ModuleId,
    },
    /// Set, remove or announce the module's virtual addresses.
    Address {
        /// Reported by `Completed`.
        op: OpId,
        module: ModuleId,
        request: AddressRequest,
    },
    /// Change how packets to the module's virtual addresses are judged. Carried out in sequence.
    Filter {
        /// Reported by `Completed`.
        op: OpId,
        module: ModuleId,
        request: FilterRequest,
    },
    /// Find out whether any of these hosts answers a ping.
    Ping {
        /// Reported by `Completed { op, Outcome::Reached(bool) }`.
        op: OpId,
        targets: Vec<IpAddr>,
        limit: Duration,
    },
    /// Run the test of a checker once.
    Probe {
        /// Reported by `Completed { op, Outcome::Probed(..) }`.
        op: OpId,
        module: ModuleId,
        checker: CheckerId,
        what: Probe,
        /// Time limit; `None`: none.
        limit: Option<Duration>,
    },
    /// Report by [`NodeInput::Checked`] whenever the result of a checker changes, until
    /// [`Effect::Unwatch`].
    Watch {
        module: ModuleId,
        checker: CheckerId,
        /// What is watched.
        what: Probe,
    },
    /// End the watch and any running test of a checker; its program is killed.
    Unwatch { module: ModuleId, checker: CheckerId },
    /// Reboot this machine (`automatic_reboot`).
    Reboot {
        /// The module that asks for it.
        module: ModuleId,
    },
    /// Tell the independent guard until when the module may serve here. If that moment comes and
    /// nothing more was said, the guard removes address and application, whatever the daemon does.
    #[serde(rename = "Guard")]
    Watchdog {
        module: ModuleId,
        /// `None`: nothing serves here, the guard need not watch.
        until: Option<Instant>,
    },
    /// Answer a command.
    Answer {
        /// As in [`NodeInput::Asked`].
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

/// Orders to a module's data path.
///
/// A data path is idle, source (the application writes here) or target (follows a source).
/// Resynchronisation and shipping run between the two data paths without the control loop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeRequest {
    /// Check the directories and read what is known to possibly differ from the peer. Ends in
    /// [`Outcome::Foreign`] if they hold another copy than the one that was here last.
    Prepare,
    /// Become source: finish and make durable everything received, then let the application in.
    ///
    /// Until `Admit`, nothing is shipped and every change is durably marked before it is made.
    Serve {
        /// The generation under which changes are made.
        generation: Generation,
        /// That generation is not on record yet: nothing is acknowledged before `Standalone`, and
        /// [`VolumeEvent::BarrierHeld`] tells when something waits for it.
        held: bool,
    },
    /// Source: let the peer's data path connect, resynchronise it, then ship changes to it.
    /// The data path reports `CaughtUp` at the moment from which it completes barriers only
    /// when the peer has them too.
    Admit {
        peer: NodeId,
        /// Copy everything, whatever is marked.
        full: bool,
    },
    /// Source: barriers no longer wait for the peer; changes are marked. Ordered only once
    /// the new generation is durable wherever it must be.
    #[serde(rename = "Solo")]
    Standalone {
        /// The generation from now on.
        generation: Generation,
    },
    /// Become target: hide the directories from writers, connect to the source, resynchronise.
    Follow {
        source: NodeId,
        /// The source's generation.
        generation: Generation,
        /// Quarantine differing files under this generation's name. It differs from `generation`
        /// only after a split brain.
        #[serde(rename = "keep_aside")]
        quarantine_as: Option<Generation>,
        /// Compare everything: the dirty regions do not cover what differs.
        full: bool,
    },
    /// Complete no further change of the application as successful, at once.
    Fence,
    /// Become idle: make everything durable, unmount. `clean`: on a source, first wait until
    /// the peer holds everything (bounded by the data path's own time limits).
    Close {
        /// Whether to wait for the peer.
        clean: bool,
    },
    /// Target: receive no more, carry out and make durable what was received. `Serve` or `Close`
    /// follows.
    Settle,
    /// Test storage, at once and beside all other orders. Ends in [`Outcome::Failed`] if the disk
    /// is broken, and not at all while it hangs. A disk that is only full passes.
    Probe(StorageProbe),
}

/// One test of storage: a small write and a sync on a disk, or a question to the data path, which
/// a source answers with [`Outcome::Source`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageProbe {
    pub target: StorageTarget,
    /// A probe of the same disk for another module will do if it is no older than this.
    pub max_age: Duration,
}

/// What a source tells of its stream when it is probed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SourceActivity {
    /// The last position of the stream: it moves whenever data change.
    pub position: Seq,
    /// How long requests of the application have been waiting without a word of the target.
    pub waited: Duration,
    /// They wait for the target to receive something, not for the target's disk.
    pub unreceived: bool,
}

/// News of a data path that nobody ordered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeEvent {
    /// Resynchronisation goes on.
    Progress(ResyncProgress),
    /// Source: the peer holds everything durably, and barriers wait for it from now on.
    /// Target: the copy equals the source's as of a moment after `Follow`, durably.
    CaughtUp {
        /// The source's generation.
        generation: Generation,
        /// Bytes that were sent because they differed.
        bytes_copied: u64,
    },
    /// The other data path is gone, refuses, or is too slow. A source that was caught up
    /// completes no barrier until `Standalone` or until the peer is caught up again.
    PeerLost { reason: String },
    /// The first request waits for `Standalone` at a source that was opened with `held`.
    BarrierHeld,
    /// The local disk or mount failed: this copy cannot be relied on until it is
    /// resynchronised.
    Failed {
        /// What the operating system said.
        error: String,
    },
    /// The unacknowledged quarantine folders of this node; replaces what was said before.
    #[serde(rename = "KeptAside")]
    QuarantinedFiles(Vec<QuarantinedFiles>),
    /// The two data paths cannot connect or resynchronise, and go on trying.
    Trouble {
        /// Why, and what to do.
        reason: String,
    },
    /// Something may go wrong later: what, and what to do.
    Warning(String),
    /// What the verification of the copies knows; replaces what was said before.
    Verification {
        differences: u32,
        /// A line for the log.
        note: Option<String>,
    },
}

/// Orders about virtual addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AddressRequest {
    /// Set and announce them; fails if another host answers for one of them.
    Add(Vec<VirtualIp>),
    /// As `Add`, right after the other node of the pair has said that it gave them up: a quick
    /// look for other hosts suffices.
    Take(Vec<VirtualIp>),
    /// Remove them; one that is not there is no error.
    Remove(Vec<VirtualIp>),
    /// Announce them again (gratuitous ARP, unsolicited neighbour advertisement).
    Announce(Vec<VirtualIp>),
    /// Check that there is a network interface for each, and set none.
    Look(Vec<VirtualIp>),
}

/// How an order ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// It was carried out; a record is durable.
    Done,
    /// It was not; the text says why and what to do. What it would have replaced still stands.
    Failed(String),
    Script(ScriptEnd),
    /// Whether any host answered.
    Reached(bool),
    /// What the test of a checker found.
    Probed(Finding),
    /// The directories of a data path can be used, and hold another copy than the record tells of:
    /// why that is so, and what to do.
    Foreign(String),
    /// The answer of a source to a probe.
    Source(SourceActivity),
    /// The probed disk works, but the file system of this path has no free space.
    Full(String),
}
