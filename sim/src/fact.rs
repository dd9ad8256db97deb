//! What happened in a run: effects that were performed, not states that were claimed. The oracle
//! judges these, triggers wait for them, the timeline prints them.

use std::fmt;

use havre_core::{
    effect::{ModuleCommand, ModuleRecord, ScriptName, VolumeEvent, VolumeRequest, WitnessRecord},
    event::{Event, EventKind},
};

use crate::{
    disk::{Block, PowerCutResult},
    net::HostId,
    plan::Trigger,
};

#[derive(Debug, Clone, PartialEq)]
pub enum Fact {
    /// A step of the plan was performed.
    Step {
        /// Position in the plan.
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
    /// The flag says whether the script is called with `force`.
    ScriptBegan(HostId, ScriptName, bool),
    ScriptEnded(HostId, ScriptName, &'static str),
    /// The application may be running from now on.
    AppRuns(HostId),
    /// The application does not run any more, or cannot write any more.
    AppStopped(HostId, &'static str),
    /// The virtual address was set, which announces it.
    AddressSet(HostId),
    /// The virtual address was announced again.
    Announced(HostId),
    /// The virtual address was removed.
    AddressRemoved(HostId),
    /// The daemon that renewed the address is gone: the kernel removes the address soon.
    AddressExpires(HostId),
    /// An administrator gave an order.
    Commanded(HostId, ModuleCommand),
    /// The order was refused.
    Refused(HostId, String),
    /// A node reported an event.
    Event(HostId, Event),
    /// A data path was given an order.
    VolumeCommanded(HostId, VolumeRequest),
    /// A data path reported something to its node.
    VolumeTold(HostId, VolumeEvent),
    /// A node's record is durable.
    Recorded(HostId, ModuleRecord),
    /// What the checks of a node remember is durable.
    ChecksRecorded(HostId),
    /// The disk has refused that record.
    ChecksNotRecorded(HostId),
    /// A subject of checkers works on this host from now on, or fails.
    Subject(HostId, String, bool),
    /// The witness's record is durable.
    WitnessRecorded(WitnessRecord),
    /// The application wrote a block; not acknowledged yet.
    Submitted(HostId, u64, u64),
    /// The application's barrier returned: these blocks and tags are acknowledged.
    Acked(HostId, Vec<(u64, u64)>),
    /// The client read a block; the last number is its newest acknowledged write when the read
    /// began.
    Read(HostId, u64, Block, u64),
    /// The packet filter has another table.
    Filtered(HostId),
    /// A new client was taken by these nodes.
    Taken(u32, Vec<HostId>),
    /// The filter let a client in, but the application does not run.
    TurnedAway(u32, HostId),
    /// A client's connection to the first node was reset by the second one.
    Reset(u32, HostId, HostId),
    /// A client's connection ended with the node it was on.
    Lost(u32, HostId),
    /// The last fault is over.
    Calm,
}

impl Fact {
    /// The trigger that this fact fires, if any.
    pub const fn trigger(&self) -> Option<Trigger> {
        Some(match self {
            Self::AppRuns(_) => Trigger::Promotion,
            Self::AddressSet(_) => Trigger::AddressSet,
            Self::AddressRemoved(_) => Trigger::AddressRemoved,
            Self::Acked(..) => Trigger::Ack,
            Self::Submitted(..) => Trigger::Write,
            Self::Recorded(..) => Trigger::Record,
            Self::ScriptBegan(_, ScriptName::StopPrim, _) => Trigger::StopScript,
            Self::VolumeCommanded(_, VolumeRequest::Follow { .. }) => Trigger::ResyncStarts,
            Self::VolumeCommanded(_, VolumeRequest::Standalone { .. }) => Trigger::Standalone,
            Self::VolumeTold(_, VolumeEvent::CaughtUp { .. }) => Trigger::ResyncEnds,
            Self::Event(_, Event { kind: EventKind::LeaseLost, .. }) => Trigger::LeaseLost,
            _ => return None,
        })
    }

    /// The host concerned.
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
            Self::WitnessRecorded(_) => Some(HostId::W),
            Self::Taken(_, hosts) => hosts.first().copied(),
            Self::Step { .. } | Self::Calm => None,
        }
    }

    /// Whether the timeline for people leaves it out (too frequent).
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

    /// Its kind in one word, for JSON Lines.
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
            Self::Event(..) => "news",
            Self::VolumeCommanded(..) | Self::VolumeTold(..) => "volume",
            Self::Subject(..) => "subject",
            Self::Recorded(..)
            | Self::ChecksRecorded(_)
            | Self::ChecksNotRecorded(_)
            | Self::WitnessRecorded(_) => "record",
            Self::Submitted(..) => "write",
            Self::Acked(..) => "ack",
            Self::Read(..) => "read",
            Self::Filtered(_) => "filter",
            Self::Taken(..) | Self::TurnedAway(..) | Self::Reset(..) | Self::Lost(..) => "client",
            Self::Calm => "calm",
        }
    }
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
            Self::Subject(_, what, works) => {
                write!(f, "{what} {}", if *works { "works" } else { "fails" })
            }
            Self::WitnessRecorded(record) => write!(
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
            Self::Calm => f.write_str("all faults are over"),
        }
    }
}
