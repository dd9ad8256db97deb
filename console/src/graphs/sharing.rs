//! Copies samples between the nodes. Only the primary measures replication, and no node sees the
//! time during which it is off, so each node adds the samples of the others to its own.
//!
//! A node regularly fetches the samples that another node took itself. After the two were out of
//! contact, it fetches that node's whole archive for the missed time. A node of an older release
//! has no samples.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Json,
    extract::{Query, State},
    routing::get,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use havre_runtime::{
    api::client::{ClientError, escaped},
    events::time::now_ms,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{
    GraphState,
    archive::GraphPeriod::{self, Hour},
    sample::GraphSample,
    sampler::RECENT_MAX,
};
use crate::{
    context::{Console, ConsoleState},
    routes::{ApiOperation, RouteTable},
};

const PATH: &str = "/api/v1/samples";
/// Samples are fetched this long after their slot has ended.
const DELAY_MS: u64 = 1_000;
/// Each request costs a TLS handshake, so large clusters fetch several slots at once.
const NODES_PER_SLOT: usize = 3;
const SLOTS_AT_ONCE_MAX: usize = RECENT_MAX / 4;
/// How long to leave a node of an older release alone.
const OLD_RELEASE_PAUSE: Duration = Duration::from_secs(60);

#[derive(Deserialize, JsonSchema)]
struct SampleQuery {
    /// Returns the samples of this many milliseconds before now.
    span_ms: u64,
    /// Returns the combined samples of this module. The default is the node's own recent samples of
    /// all modules.
    module: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct SampleReply {
    /// For each module, the samples of the hour, the day and the month, in Base64. A module is
    /// absent until its saved samples have been read.
    modules: BTreeMap<String, Vec<String>>,
}

pub(super) fn routes(table: &mut RouteTable) {
    let operation = ApiOperation::get(PATH, "The samples of the graphs, as nodes exchange them.");
    table.api(operation.query::<SampleQuery>().answers::<SampleReply>(), get(samples));
}

async fn samples(
    State(console): ConsoleState,
    Query(query): Query<SampleQuery>,
) -> Json<SampleReply> {
    let after_ms = Hour.floor(now_ms().saturating_sub(query.span_ms));
    let text = |samples: Vec<GraphSample>| {
        BASE64_STANDARD.encode(samples.iter().map(GraphSample::encode).collect::<Vec<_>>().concat())
    };
    let all = console.state::<GraphState>().lock();
    let modules = all.iter().filter_map(|(name, own)| {
        let periods = match &query.module {
            None => {
                let recent = own.recent.iter().filter(|sample| sample.start_ms >= after_ms);
                vec![text(recent.copied().collect())]
            }
            Some(module) if module == name && own.is_loaded => {
                GraphPeriod::ALL.map(|period| text(own.archive.after(period, after_ms))).into()
            }
            Some(_) => return None,
        };
        Some((name.clone(), periods))
    });
    Json(SampleReply { modules: modules.collect() })
}

pub(super) async fn follow(console: Arc<Console>, node: String) {
    let slots = console.nodes().len().div_ceil(NODES_PER_SLOT).min(SLOTS_AT_ONCE_MAX);
    let period_ms = Hour.step_ms() * slots as u64;
    // For each module, when its samples were last complete.
    let mut complete: BTreeMap<String, Instant> = BTreeMap::new();
    loop {
        sleep(Duration::from_millis(period_ms - now_ms() % Hour.step_ms() + DELAY_MS)).await;
        if let Err(ClientError::UnknownRoute) =
            fetch(&console, &node, period_ms, &mut complete).await
        {
            sleep(OLD_RELEASE_PAUSE).await;
        }
    }
}

async fn fetch(
    console: &Console,
    node: &str,
    period_ms: u64,
    complete: &mut BTreeMap<String, Instant>,
) -> Result<(), ClientError> {
    let status = console.cluster_status();
    let offset_ms = status.node(node).and_then(|node| node.current()?.clock_offset_ms);
    let Some(offset_ms) = offset_ms.filter(|_| !status.modules.is_empty()) else { return Ok(()) };
    let (client, span_ms) = (console.client(node), 2 * period_ms);
    let recent: SampleReply = client.get(&format!("{PATH}?span_ms={span_ms}")).await?;
    complete.retain(|name, _| status.module(name).is_some());
    for name in recent.modules.keys().filter(|name| status.module(name).is_some()) {
        let missed_ms = complete.get(name).map_or(u64::MAX, |at| at.elapsed().as_millis() as u64);
        if missed_ms >= span_ms {
            let span_ms = missed_ms.saturating_add(span_ms);
            let path = format!("{PATH}?span_ms={span_ms}&module={}", escaped(name));
            let whole: SampleReply = client.get(&path).await?;
            let Some(periods) = whole.modules.get(name) else { continue };
            take(console, name, periods, offset_ms);
        }
        complete.insert(name.clone(), Instant::now());
    }
    recent.modules.iter().for_each(|(name, periods)| take(console, name, periods, offset_ms));
    Ok(())
}

fn take(console: &Console, module: &str, periods: &[String], offset_ms: i64) {
    for (period, text) in GraphPeriod::ALL.into_iter().zip(periods) {
        let bytes = BASE64_STANDARD.decode(text).unwrap_or_default();
        let samples = bytes.as_chunks().0.iter().filter_map(GraphSample::decode);
        let samples: Vec<_> = samples.map(|one| on_own_clock(one, period, offset_ms)).collect();
        if let Some(own) = console.state::<GraphState>().lock().get_mut(module) {
            own.archive.put(period, &samples, now_ms());
        }
    }
}

/// Moves the sample of a node whose clock is `offset_ms` ahead into the nearest local slot.
fn on_own_clock(sample: GraphSample, period: GraphPeriod, offset_ms: i64) -> GraphSample {
    let middle_ms = sample.start_ms.saturating_add(period.step_ms() / 2);
    let start_ms = period.floor(middle_ms.saturating_add_signed(offset_ms.saturating_neg()));
    GraphSample { start_ms, ..sample }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_of_a_node_with_another_clock_lands_in_the_nearest_slot() {
        let start = |offset_ms| on_own_clock(GraphSample::at(100_000), Hour, offset_ms).start_ms;
        assert_eq!([-30, 30, 61_000, -8_000].map(start), [100_000, 100_000, 40_000, 110_000]);
    }
}
