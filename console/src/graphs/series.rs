//! Turns samples into the curves of the graphs, and serves them as JSON.

use std::collections::BTreeMap;

use axum::{
    Json,
    extract::{Path, Query, State},
    http::StatusCode,
    routing::get,
};
use havre_runtime::{api::routes::RefusedRequest, events::time::now_ms};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    GraphState,
    archive::GraphPeriod::{self, Hour},
    sample::{GraphSample, node_key},
};
use crate::{
    context::{Console, ConsoleState},
    page::words::not_found,
    routes::{ApiOperation, RouteTable},
    visit::AccountRole,
    words::Language,
};

/// A slot is shown this long after it has ended, when the other nodes' samples have arrived.
const SETTLE_MS: u64 = 2_000;

#[derive(Deserialize, JsonSchema)]
pub(super) struct GraphQuery {
    #[serde(default)]
    pub(super) period: GraphPeriod,
}

/// The samples of a period, oldest first. A slot without a sample holds an empty one.
pub(super) struct PeriodSamples {
    pub(super) step_ms: u64,
    /// The end of the last slot, which may be shorter than the others.
    pub(super) end_ms: u64,
    pub(super) samples: Vec<GraphSample>,
}

type Curve = Vec<Option<u64>>;

/// The graphs of a module. Each list has one value for each step, oldest first. The value null
/// means that nothing was measured.
#[derive(Serialize, JsonSchema)]
struct GraphReply {
    /// The start of the first step, in milliseconds since 1970.
    start_ms: u64,
    step_ms: u64,
    /// The end of the last step, which may be shorter than the others.
    end_ms: u64,
    /// How long the application ran and was protected. If this time, `unprotected_ms` and `down_ms`
    /// add up to less than the step, the state during the rest of the step is unknown.
    protected_ms: Curve,
    /// How long the application ran without protection.
    unprotected_ms: Curve,
    /// How long the application did not run.
    down_ms: Curve,
    /// The average rate at which the primary sent changes and resync data.
    bytes_per_second: Curve,
    /// The average time that a commit waited for the secondary after the local disk had finished.
    added_latency_us: Curve,
    /// The furthest progress of a resync.
    resync_percent: Curve,
    /// For each node, the least free space for the replicated data, in MiB.
    free_mib: BTreeMap<String, Curve>,
}

pub(super) fn routes(table: &mut RouteTable) {
    let operation = ApiOperation::get(
        "/api/v1/cluster/modules/{name}/graphs",
        "Availability, replication figures and free space of a module, over an hour, day or month.",
    );
    let operation = operation.open_to(AccountRole::Monitor).query::<GraphQuery>();
    table.api(operation.answers::<GraphReply>(), get(graphs));
}

impl PeriodSamples {
    pub(super) fn of(console: &Console, module: &str, period: GraphPeriod) -> Self {
        let (step_ms, end_ms) = (period.step_ms(), Hour.floor(now_ms().saturating_sub(SETTLE_MS)));
        let last_ms = period.floor(end_ms.saturating_sub(1));
        let starts =
            (0..period.points()).rev().filter_map(|ago| last_ms.checked_sub(ago * step_ms));
        let all = console.state::<GraphState>().lock();
        let sample = |start_ms| {
            let found = all.get(module).and_then(|own| own.archive.get(period, start_ms));
            found.unwrap_or(GraphSample::at(start_ms)).within(step_ms.min(end_ms - start_ms))
        };
        Self { step_ms, end_ms, samples: starts.map(sample).collect() }
    }

    fn curve(&self, value: impl Fn(&GraphSample) -> Option<u64>) -> Curve {
        self.samples.iter().map(value).collect()
    }
}

impl GraphSample {
    pub(super) const fn outage_ms(&self) -> u64 {
        self.down_ms + self.presumed_down_ms
    }

    pub(super) const fn known_ms(&self) -> u64 {
        self.up_ms + self.outage_ms()
    }

    pub(super) fn bytes_per_second(&self) -> Option<u64> {
        self.bytes.saturating_mul(1_000).checked_div(self.metered_ms)
    }

    pub(super) fn added_latency_us(&self) -> Option<u64> {
        self.added_ns.checked_div(self.commits).map(|ns| ns / 1_000)
    }

    pub(super) const fn resync_percent(&self) -> Option<u64> {
        self.resync.checked_sub(1)
    }

    pub(super) fn free_bytes(&self, key: u64) -> Option<u64> {
        self.free.iter().find(|(node, _)| *node == key).map(|(_, bytes)| *bytes)
    }
}

async fn graphs(
    State(console): ConsoleState,
    l: Language,
    Path(name): Path<String>,
    Query(query): Query<GraphQuery>,
) -> Result<Json<GraphReply>, RefusedRequest> {
    if console.cluster_status().module(&name).is_none() {
        return Err(RefusedRequest::new(StatusCode::NOT_FOUND, not_found(l, &name)));
    }
    let all = PeriodSamples::of(&console, &name, query.period);
    let time = |part: fn(&GraphSample) -> u64| all.curve(|s| (s.known_ms() > 0).then(|| part(s)));
    let free = console.nodes().iter().map(|node| {
        let key = node_key(node);
        (node.clone(), all.curve(|sample| Some(sample.free_bytes(key)? >> 20)))
    });
    Ok(Json(GraphReply {
        start_ms: all.samples[0].start_ms,
        step_ms: all.step_ms,
        end_ms: all.end_ms,
        protected_ms: time(|sample| sample.up_ms - sample.unprotected_ms),
        unprotected_ms: time(|sample| sample.unprotected_ms),
        down_ms: time(GraphSample::outage_ms),
        bytes_per_second: all.curve(GraphSample::bytes_per_second),
        added_latency_us: all.curve(GraphSample::added_latency_us),
        resync_percent: all.curve(GraphSample::resync_percent),
        free_mib: free.filter(|(_, curve)| curve.iter().any(Option::is_some)).collect(),
    }))
}
