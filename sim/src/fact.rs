//! The facts of a run. A fact is something that really happened in the simulation, as opposed to a
//! state that a node claims. [`crate::oracle`] checks the facts against the invariants. Steps of a
//! plan can wait for facts, and the timeline prints them.

use std::fmt;

use havre_core::{
    effect::{ModuleCommand, ModuleRecord, ScriptName, VolumeEvent, VolumeRequest, WitnessRecord},
    event::{Event, EventKind},
    reconfiguration::LayoutRecord,
};

use crate::{
    disk::{Block, PowerCutResult},
    net::HostId,
    plan::{FurtherModule, Trigger},
};

#[derive(Debug, Clone, PartialEq)]
pub enum Fact {
    /// A step of the plan was performed.
    Step {
        /// The index of the step in the plan.
        index: usize,
        text: String,
    },
    /// The power failed.
    PoweredOff(HostId, PowerCutResult),
    /// The daemon died.
    Crashed(HostId),
    /// The daemon started.
    Started(HostId),
    Paused(HostId),
    Resumed(HostId),
    /// A script started. The flag says whether the script was called with `force`.
    ScriptBegan(HostId, ScriptName, bool),
    ScriptEnded(HostId, ScriptName, &'static str),
    /// The application may be running from now on.
    AppRuns(HostId),
    /// The application has stopped or can no longer write.
    AppStopped(HostId, &'static str),
    /// The application of a further module was started (`true`) or has stopped (`false`).
    FurtherApplication(HostId, FurtherModule, bool),
    /// The virtual IP address was set, which also announces it.
    AddressSet(HostId),
    /// The virtual IP was announced again.
    Announced(HostId),
    /// The virtual IP was removed.
    AddressRemoved(HostId),
    /// The daemon has died and no longer renews the virtual IP, so the kernel will soon remove the
    /// address.
    AddressExpires(HostId),
    /// An administrator sent a command.
    Commanded(HostId, ModuleCommand),
    /// The node refused a command.
    Refused(HostId, String),
    /// A node reported an event.
    Event(HostId, Event),
    /// A node sent a request to its data path.
    VolumeCommanded(HostId, VolumeRequest),
    /// A data path reported an event to its node.
    VolumeTold(HostId, VolumeEvent),
    /// A node's record is durable.
    Recorded(HostId, ModuleRecord),
    /// The record of a node's checks is durable.
    ChecksRecorded(HostId),
    /// The record of a node's checks could not be written.
    ChecksNotRecorded(HostId),
    /// Something that a checker monitors on this host now works (`true`) or fails (`false`).
    Subject(HostId, String, bool),
    /// The witness's record is durable.
    WitnessRecorded(HostId, WitnessRecord),
    /// A node has committed the membership change with this revision.
    LayoutCommitted(HostId, u64),
    /// A member's progress with a membership change is durable.
    LayoutRecorded(HostId, Box<LayoutRecord>),
    /// The application wrote to a block. The numbers are the block and the write's tag. The write
    /// is not acknowledged yet.
    Submitted(HostId, u64, u64),
    /// The application's barrier returned, so these writes (block and tag) are acknowledged.
    Acked(HostId, Vec<(u64, u64)>),
    /// The client read a block. The last number is a tag. It identifies the newest write to the
    /// block that was acknowledged before the read began.
    Read(HostId, u64, Block, u64),
    /// The table of the packet filter was changed.
    Filtered(HostId),
    /// These nodes accepted a new client.
    Taken(u32, Vec<HostId>),
    /// The packet filter accepted a client, but the application was not running.
    TurnedAway(u32, HostId),
    /// A client's connection to the first node was reset by the second node.
    Reset(u32, HostId, HostId),
    /// A client's connection was lost because its node stopped serving.
    Lost(u32, HostId),
    /// The last fault has ended.
    Calm,
}

impl Fact {
    /// Returns the trigger that matches this fact, if any. A step of the plan can wait for a
    /// trigger.
    pub const fn trigger(&self) -> Option<Trigger> {
        Some(match self {
            Self::AppRuns(_) => Trigger::Promotion,
            Self::AddressSet(_) => Trigger::AddressSet,
            Self::AddressRemoved(_) => Trigger::AddressRemoved,
            Self::Acked(..) => Trigger::Ack,
            Self::Submitted(..) => Trigger::Write,
            Self::Recorded(..) => Trigger::Record,
            Self::LayoutRecorded(..) => Trigger::Layout,
            Self::ScriptBegan(_, ScriptName::StopPrim, _) => Trigger::StopScript,
            Self::VolumeCommanded(_, VolumeRequest::Follow { .. }) => Trigger::ResyncStarts,
            Self::VolumeCommanded(_, VolumeRequest::Standalone { .. }) => Trigger::Standalone,
            Self::VolumeTold(_, VolumeEvent::CaughtUp { .. }) => Trigger::ResyncEnds,
            Self::Event(_, Event { kind: EventKind::LeaseLost, .. }) => Trigger::LeaseLost,
            _ => return None,
        })
    }

    /// Returns the host on which the fact happened, if any.
    pub fn host(&self) -> Option<HostId> {
        match self {
            Self::PoweredOff(h, _)
            | Self::Crashed(h)
            | Self::Started(h)
            | Self::Paused(h)
            | Self::Resumed(h)
            | Self::ScriptBegan(h, ..)
            | Self::ScriptEnded(h, ..)
            | Self::AppRuns(h)
            | Self::FurtherApplication(h, ..)
            | Self::AppStopped(h, _)
            | Self::AddressSet(h)
            | Self::Announced(h)
            | Self::AddressRemoved(h)
            | Self::AddressExpires(h)
            | Self::Commanded(h, _)
            | Self::Refused(h, _)
            | Self::Event(h, _)
            | Self::VolumeCommanded(h, _)
            | Self::VolumeTold(h, _)
            | Self::Recorded(h, _)
            | Self::WitnessRecorded(h, _)
            | Self::LayoutCommitted(h, _)
            | Self::LayoutRecorded(h, _)
            | Self::ChecksRecorded(h)
            | Self::ChecksNotRecorded(h)
            | Self::Subject(h, ..)
            | Self::Submitted(h, ..)
            | Self::Acked(h, _)
            | Self::Filtered(h)
            | Self::TurnedAway(_, h)
            | Self::Reset(_, _, h)
            | Self::Lost(_, h)
            | Self::Read(h, ..) => Some(*h),
            Self::Taken(_, hosts) => hosts.first().copied(),
            Self::Step { .. } | Self::Calm => None,
        }
    }

    /// Returns whether this kind of fact is so frequent that the human-readable timeline omits it.
    pub const fn is_frequent(&self) -> bool {
        matches!(
            self,
            Self::Submitted(..)
                | Self::Acked(..)
                | Self::Read(..)
                | Self::Taken(..)
                | Self::Filtered(_)
                | Self::VolumeTold(_, VolumeEvent::Progress(_))
        )
    }

    /// Returns the kind of the fact as one word, for the JSON Lines output.
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Step { .. } => "step",
            Self::PoweredOff(..) => "power-off",
            Self::Crashed(_) => "crash",
            Self::Started(_) => "start",
            Self::Paused(_) => "pause",
            Self::Resumed(_) => "resume",
            Self::ScriptBegan(..) | Self::ScriptEnded(..) => "script",
            Self::AppRuns(_) | Self::AppStopped(..) => "application",
            Self::AddressSet(_)
            | Self::Announced(_)
            | Self::AddressRemoved(_)
            | Self::AddressExpires(_) => "vip",
            Self::Commanded(..) | Self::Refused(..) => "order",
            Self::Event(..) => "news", // Stored name.
            Self::VolumeCommanded(..) | Self::VolumeTold(..) => "volume",
            Self::Subject(..) => "subject",
            Self::Recorded(..)
            | Self::ChecksRecorded(_)
            | Self::ChecksNotRecorded(_)
            | Self::WitnessRecorded(..) => "record",
            Self::LayoutCommitted(..) | Self::LayoutRecorded(..) => "members",
            Self::Submitted(..) => "write",
            Self::Acked(..) => "ack",
            Self::Read(..) => "read",
            Self::Filtered(_) => "filter",
            Self::Taken(..) | Self::TurnedAway(..) | Self::Reset(..) | Self::Lost(..) => "client",
            Self::FurtherApplication(..) => "module",
            Self::Calm => "calm",
        }
    }
}

fn write_layout(f: &mut fmt::Formatter<'_>, record: &LayoutRecord) -> fmt::Result {
    let LayoutRecord { applied, has_parted, is_settled, .. } = record;
    let [applied, newest] = [applied, record.newest()].map(|layout| layout.id().revision);
    write!(f, "durable: layout {applied} of {newest} parted={has_parted} settled={is_settled}")
}

impl fmt::Display for Fact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Step { index, text } => write!(f, "step {index}: {text}"),
            Self::PoweredOff(_, cut) => write!(
                f,
                "power off: {} writes lost, {} kept, {} torn",
                cut.lost, cut.kept, cut.torn
            ),
            Self::Crashed(_) => f.write_str("daemon killed"),
            Self::Started(_) => f.write_str("daemon starts"),
            Self::Paused(_) => f.write_str("machine paused"),
            Self::Resumed(_) => f.write_str("machine resumed"),
            Self::ScriptBegan(_, name, false) => write!(f, "{} begins", name.file_name()),
            Self::ScriptBegan(_, name, true) => write!(f, "{} force begins", name.file_name()),
            Self::ScriptEnded(_, name, how) => write!(f, "{} {how}", name.file_name()),
            Self::AppRuns(_) => f.write_str("application runs"),
            Self::AppStopped(_, why) => write!(f, "application stopped: {why}"),
            Self::AddressSet(_) => f.write_str("address set"),
            Self::Announced(_) => f.write_str("address announced"),
            Self::AddressRemoved(_) => f.write_str("address removed"),
            Self::AddressExpires(_) => f.write_str("address no longer renewed"),
            Self::Commanded(_, command) => write!(f, "administrator: {command:?}"),
            Self::Refused(_, why) => write!(f, "refused: {why}"),
            Self::Event(_, event) => write!(f, "{:?}", event.kind),
            Self::VolumeCommanded(_, request) => write!(f, "volume <- {request:?}"),
            Self::VolumeTold(_, volume_event) => write!(f, "volume -> {volume_event:?}"),
            Self::Recorded(_, record) => write!(
                f,
                "durable: {} {:?} peer_in_sync={} was_primary={} started={}",
                record.lineage.current.map_or_else(|| "-".into(), |g| g.to_string()),
                record.lineage.copy,
                record.lineage.peer_in_sync,
                record.was_primary,
                record.started
            ),
            Self::ChecksRecorded(_) => f.write_str("durable: what the checks remember"),
            Self::ChecksNotRecorded(_) => f.write_str("not written: what the checks remember"),
            Self::Subject(_, what, is_working) => {
                write!(f, "{what} {}", if *is_working { "works" } else { "fails" })
            }
            Self::LayoutCommitted(_, revision) => write!(f, "layout {revision} is committed"),
            Self::LayoutRecorded(_, record) => write_layout(f, record),
            Self::WitnessRecorded(_, record) => write!(
                f,
                "durable: {} holder {} {} in sync {:?}",
                record.epoch,
                record.holder.map_or_else(|| "-".into(), |n| n.to_string()),
                record.generation.map_or_else(|| "-".into(), |g| g.to_string()),
                record.in_sync.iter().map(|n| n.0).collect::<Vec<_>>()
            ),
            Self::Submitted(_, block, tag) => write!(f, "write {tag} to block {block}"),
            Self::Acked(_, writes) => write!(f, "acknowledged {writes:?}"),
            Self::Read(_, block, content, _) => {
                write!(f, "read block {block}: {:?}", content.tag())
            }
            Self::Filtered(_) => f.write_str("filter set"),
            Self::Taken(client, hosts) => {
                let names: Vec<_> = hosts.iter().map(|host| host.name()).collect();
                write!(f, "client {client:08x} taken by {}", names.join(" and "))
            }
            Self::TurnedAway(client, _) => write!(f, "client {client:08x} finds no application"),
            Self::Reset(client, on, _) => write!(f, "client {client:08x} on {on} is reset"),
            Self::Lost(client, _) => write!(f, "client {client:08x} is lost"),
            Self::FurtherApplication(_, module, true) => write!(f, "{module} starts"),
            Self::FurtherApplication(_, module, false) => write!(f, "{module} has stopped"),
            Self::Calm => f.write_str("all faults are over"),
        }
    }
}
