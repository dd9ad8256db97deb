//! The encoding of mirror heartbeats in protocol version 1. Version 2 added *editions* to these
//! heartbeats. An edition is a counter that shows whether a node was restored from a snapshot. All
//! other messages are the same in both versions.

use serde::{Deserialize, Serialize};

use super::message::{Heartbeat, MirrorSummary};
use crate::{
    generation::{Editions, Lineage},
    ids::{Incarnation, ModuleId},
    resource::ResourceState,
    status::{Phase, State},
};

/// The first byte of an encoded `Message::Heartbeat`. It is the index of that variant in the enum.
pub(super) const HEARTBEAT_TAG: u8 = 0;

#[derive(Serialize, Deserialize)]
#[serde(remote = "MirrorSummary")]
struct SummaryFields {
    module: ModuleId,
    signature: u64,
    state: State,
    phase: Phase,
    serving: bool,
    backing: bool,
    open: bool,
    started: bool,
    wanting: bool,
    lineage: Lineage,
    was_primary: bool,
    yielding: bool,
    swap_wanted: bool,
    failover: bool,
    full_resync: bool,
    resources: Vec<ResourceState>,
    #[serde(skip)]
    editions: Option<Editions>,
}

#[derive(Serialize, Deserialize)]
struct FirstSummary(#[serde(with = "SummaryFields")] MirrorSummary);

/// A complete version 1 heartbeat message, including the variant tag.
#[derive(Serialize, Deserialize)]
pub(super) struct FirstHeartbeat {
    tag: u8,
    incarnation: Incarnation,
    number: u64,
    heard: Option<(Incarnation, u64)>,
    modules: Vec<FirstSummary>,
}

impl From<Heartbeat> for FirstHeartbeat {
    fn from(Heartbeat { incarnation, number, heard, modules }: Heartbeat) -> Self {
        let modules = modules.into_iter().map(FirstSummary).collect();
        Self { tag: HEARTBEAT_TAG, incarnation, number, heard, modules }
    }
}

impl From<FirstHeartbeat> for Heartbeat {
    fn from(FirstHeartbeat { incarnation, number, heard, modules, .. }: FirstHeartbeat) -> Self {
        let modules = modules.into_iter().map(|summary| summary.0).collect();
        Self { incarnation, number, heard, modules }
    }
}
