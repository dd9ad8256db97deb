//! The encoding of messages in protocol versions 1 and 2. Each later version has appended a field
//! to the summaries in heartbeats.

use serde::{Deserialize, Serialize};

use super::message::{
    ApplicationHealth, ClientReach, FarmHeartbeat, FarmSummary, Heartbeat, MirrorSummary,
    ServingFitness, WitnessRequest, WitnessVerb,
};
use crate::{
    generation::{Editions, Lineage},
    ids::{Incarnation, ModuleId},
    members::{BucketSet, MemberSet, MemberSlot},
    resource::ResourceState,
    status::{Phase, State},
};

/// The first byte of an encoded `Message::Heartbeat`. It is the index of that variant in the enum.
pub(super) const HEARTBEAT_TAG: u8 = 0;
/// The same for `Message::Farms`.
pub(super) const FARMS_TAG: u8 = 5;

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
    #[serde(skip)]
    fitness: Option<ServingFitness>,
    #[serde(skip)]
    retired_under: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct FirstSummary(#[serde(with = "SummaryFields")] MirrorSummary);

/// A complete heartbeat message, including the variant tag. `Tail` follows the fields of version 1
/// in each summary.
#[derive(Serialize, Deserialize)]
pub(super) struct OlderHeartbeat<Tail> {
    tag: u8,
    incarnation: Incarnation,
    number: u64,
    heard: Option<(Incarnation, u64)>,
    modules: Vec<(FirstSummary, Tail)>,
}

impl<Tail> OlderHeartbeat<Tail> {
    pub(super) fn new(heartbeat: &Heartbeat, tail: fn(Option<Editions>) -> Tail) -> Self {
        let Heartbeat { incarnation, number, heard, modules } = heartbeat;
        let modules = modules.iter().map(|it| (FirstSummary(it.clone()), tail(it.editions)));
        let (incarnation, number, heard) = (*incarnation, *number, *heard);
        Self { tag: HEARTBEAT_TAG, incarnation, number, heard, modules: modules.collect() }
    }

    pub(super) fn upgrade(self, editions: fn(Tail) -> Option<Editions>) -> Heartbeat {
        let Self { incarnation, number, heard, modules, .. } = self;
        let summary =
            |(it, tail): (FirstSummary, _)| MirrorSummary { editions: editions(tail), ..it.0 };
        Heartbeat {
            incarnation,
            number,
            heard,
            modules: modules.into_iter().map(summary).collect(),
        }
    }
}

/// Returns the request that a witness of version 1 or 2 understands.
pub(super) fn older_request(request: &WitnessRequest) -> WitnessRequest {
    let verb = match request.verb.clone() {
        WitnessVerb::AcquireWithHistory { lease_ms, .. } => {
            WitnessVerb::Acquire { lease_ms, forced: false }
        }
        verb => verb,
    };
    WitnessRequest { verb, ..*request }
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "FarmSummary")]
struct FarmFields {
    module: ModuleId,
    signature: u64,
    state: State,
    phase: Phase,
    ready: bool,
    listening: bool,
    draining: bool,
    hears: MemberSet,
    leader: Option<MemberSlot>,
    sharing: MemberSet,
    claims: Vec<MemberSet>,
    held: Vec<BucketSet>,
    #[serde(skip)]
    clients: ClientReach,
    #[serde(skip)]
    health: ApplicationHealth,
}

#[derive(Serialize, Deserialize)]
struct FirstFarmSummary(#[serde(with = "FarmFields")] FarmSummary);

/// A complete heartbeat message for farms, including the variant tag.
#[derive(Serialize, Deserialize)]
pub(super) struct OlderFarmHeartbeat {
    tag: u8,
    incarnation: Incarnation,
    number: u64,
    heard: Option<(Incarnation, u64)>,
    farms: Vec<FirstFarmSummary>,
}

impl OlderFarmHeartbeat {
    pub(super) fn new(heartbeat: &FarmHeartbeat) -> Self {
        let FarmHeartbeat { incarnation, number, heard, farms } = heartbeat.clone();
        let farms = farms.into_iter().map(FirstFarmSummary).collect();
        Self { tag: FARMS_TAG, incarnation, number, heard, farms }
    }

    pub(super) fn upgrade(self) -> FarmHeartbeat {
        let Self { incarnation, number, heard, farms, .. } = self;
        let farms = farms.into_iter().map(|it| it.0).collect();
        FarmHeartbeat { incarnation, number, heard, farms }
    }
}
