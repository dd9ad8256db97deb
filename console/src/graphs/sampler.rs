//! Takes this node's samples. The sampler follows the modules' verdicts, so it times an outage more
//! finely than in whole slots. Time during which the sampler itself did not run remains a gap.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use havre_core::{
    status::State,
    verdict::{Protection, VerdictCause},
};
use havre_runtime::{
    events::time::now_ms,
    system::tasks,
    volume::traffic::{self, TrafficTotals},
};
use serde::Deserialize;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tracing::warn;

use super::{
    GraphState,
    archive::GraphPeriod::Hour,
    files,
    sample::{GraphSample, node_key},
};
use crate::{
    cluster_status::{ClusterStatus, ModuleOverview},
    context::Console,
};

/// The longest time between two observations. It divides the length of a slot.
const PULSE_MS: u64 = 2_000;
/// If two observations are further apart, the process was frozen, and the time is a gap.
const INTERVAL_MS_MAX: u64 = 5_000;
/// If the wall clock and the monotonic clock differ by more over one interval, the wall clock was
/// set, and the interval is a gap.
const JUMP_MS_MIN: u64 = 1_000;
/// The number of samples that are kept for the other nodes to fetch.
pub(super) const RECENT_MAX: usize = 60;
/// How often the free space is measured. A measurement counts for twice this time.
const SPACE_PERIOD: Duration = Duration::from_secs(60);
/// A measurement that takes longer may have left a process waiting for a hung disk. The pause is
/// then doubled, up to `SPACE_PAUSE_MAX`, so that such processes do not pile up.
const SPACE_SLOW: Duration = Duration::from_secs(9);
const SPACE_PAUSE_MAX: Duration = Duration::from_secs(6 * 3_600);

/// The part of the reply of `/api/v1/machine` that the graphs use.
#[derive(Default, Deserialize)]
struct DataSpace {
    data: BTreeMap<String, FreeSpace>,
}

#[derive(Deserialize)]
struct FreeSpace {
    free_bytes: u64,
}

/// The sample that is being taken for one module.
#[derive(Default)]
struct OpenSample {
    sample: GraphSample,
    totals: Option<TrafficTotals>,
    /// Whether the primary has run without a secondary that is in sync.
    was_alone: bool,
}

pub(super) async fn keep(console: Arc<Console>) {
    let state = console.states.get::<Arc<GraphState>>().expect("`service::start` adds the state");
    let saver = files::start(console.state_dir(), Arc::clone(state))
        .inspect_err(|error| warn!(%error, "cannot start the thread that saves the graphs"));
    let (space_sender, space) = watch::channel((Instant::now(), DataSpace::default()));
    tasks::spawn(follow_space(Arc::clone(&console), space_sender));
    let mut updates = console.status_updates.subscribe();
    let mut open: BTreeMap<String, OpenSample> = BTreeMap::new();
    let (mut from, mut from_ms) = (Instant::now(), now_ms());
    loop {
        let status = Arc::clone(&updates.borrow_and_update());
        let pulse = Duration::from_millis(PULSE_MS - from_ms % PULSE_MS);
        drop(timeout(pulse, updates.changed()).await);
        let (until, until_ms) = (Instant::now(), now_ms());
        let parts = split(from_ms, until_ms, until - from);
        (from, from_ms) = (until, until_ms);
        let (mut all, space) = (state.lock(), space.borrow());
        let mut has_changed = false;
        open.retain(|name, _| status.module(name).is_some());
        all.retain(|name, _| status.module(name).is_some());
        for module in &status.modules {
            has_changed |= !all.contains_key(&module.name);
            let samples = all.entry(module.name.clone()).or_default();
            let open = open.entry(module.name.clone()).or_default();
            open.count_traffic(module, !parts.is_empty());
            for (start_ms, span_ms) in parts.iter().copied() {
                if open.sample.start_ms != start_ms {
                    let ended = std::mem::replace(&mut open.sample, GraphSample::at(start_ms));
                    samples.archive.put(Hour, &[ended], until_ms);
                    samples.recent.push_back(ended);
                    samples.recent.drain(..samples.recent.len().saturating_sub(RECENT_MAX));
                    has_changed = true;
                }
                observe(&mut open.sample, &status, module, console.own_name(), span_ms);
            }
            open.note_ended_resync(&status, module);
            let is_fresh = space.0.elapsed() < 2 * SPACE_PERIOD;
            if let Some(free) = space.1.data.get(&module.name).filter(|_| is_fresh) {
                open.sample.note_free(node_key(console.own_name()), free.free_bytes);
            }
        }
        if let (Ok(saver), true) = (&saver, has_changed) {
            // If the thread is still busy, it saves these samples in its next round.
            let _ = saver.try_send(());
        }
    }
}

/// Divides the time between two observations among the slots, as (start of the slot, duration).
/// Returns nothing if the time is a gap.
fn split(from_ms: u64, until_ms: u64, elapsed: Duration) -> Vec<(u64, u64)> {
    let elapsed_ms = elapsed.as_millis() as u64;
    let is_steady = |span_ms: &u64| span_ms.abs_diff(elapsed_ms) < JUMP_MS_MIN;
    match until_ms.checked_sub(from_ms).filter(is_steady) {
        None | Some(INTERVAL_MS_MAX..) => Vec::new(),
        Some(span_ms) => match (Hour.floor(from_ms), Hour.floor(until_ms)) {
            (first, last) if first == last => vec![(first, span_ms)],
            (first, last) => vec![(first, last - from_ms), (last, until_ms - last)],
        },
    }
}

impl OpenSample {
    /// Records the end of a resync, because a short resync may appear in no status.
    fn note_ended_resync(&mut self, status: &ClusterStatus, module: &ModuleOverview) {
        let reports = module.members.iter().filter_map(|node| status.status(node, &module.name));
        let is_in = |state| reports.clone().any(|report| report.state == state);
        if is_in(State::Alone) {
            self.was_alone = true;
        } else if is_in(State::Prim) && std::mem::take(&mut self.was_alone) {
            let has_data = module.installed.as_ref().is_some_and(|own| own.config.rfs.is_some());
            self.sample.resync = if has_data { 101 } else { self.sample.resync };
        }
    }

    fn count_traffic(&mut self, module: &ModuleOverview, is_observed: bool) {
        let totals = module.installed.as_ref().map(|own| traffic::of(own.id).totals());
        let before = std::mem::replace(&mut self.totals, totals);
        if let (Some(before), Some(now), true) = (before, totals, is_observed) {
            self.sample.bytes += now.bytes.saturating_sub(before.bytes);
            self.sample.commits += now.commits.saturating_sub(before.commits);
            self.sample.added_ns += now.added_ns.saturating_sub(before.added_ns);
        }
    }
}

/// Records that the cluster had this status for `span_ms`.
fn observe(
    sample: &mut GraphSample,
    status: &ClusterStatus,
    module: &ModuleOverview,
    own: &str,
    span_ms: u64,
) {
    let reports = || module.members.iter().map(|node| status.status(node, &module.name));
    let verdict = &module.verdict;
    // The primary's heartbeats have stopped, and the secondary waits for the timeout.
    let awaits_failover = matches!(verdict.cause, VerdictCause::Overdue { .. })
        && reports().flatten().any(|report| report.state == State::Second)
        && status.status(own, &module.name).is_none_or(|own| own.state == State::Second);
    match verdict.protection {
        Protection::Protected => sample.up_ms += span_ms,
        Protection::NotRunning if reports().all(|report| report.is_some()) => {
            sample.down_ms += span_ms;
        }
        Protection::NotRunning => sample.presumed_down_ms += span_ms,
        Protection::Unknown if awaits_failover => sample.presumed_down_ms += span_ms,
        Protection::Unknown => {}
        Protection::Unprotected | Protection::RunsTwice => {
            sample.up_ms += span_ms;
            sample.unprotected_ms += span_ms;
        }
    }
    let role = status.status(own, &module.name).map(|own| own.state);
    if matches!(role, Some(State::Prim | State::Alone)) {
        sample.metered_ms += span_ms;
    }
    for resync in reports().filter_map(|report| report?.resync) {
        let percent = resync.bytes_done.saturating_mul(100) / resync.bytes_total.max(1);
        sample.resync = sample.resync.max(percent.min(100) + 1);
    }
}

/// Measures the free space periodically, and whenever the replicating modules have changed.
async fn follow_space(console: Arc<Console>, space: watch::Sender<(Instant, DataSpace)>) {
    let (mut measured, mut pause) = (Vec::new(), SPACE_PERIOD);
    loop {
        sleep(Duration::from_millis(Hour.step_ms() / 2)).await;
        let status = console.cluster_status();
        let installed = status.modules.iter().filter_map(|module| module.installed.as_ref());
        let mut wanted: Vec<u64> =
            installed.filter(|own| own.config.rfs.is_some()).map(|own| own.signature).collect();
        wanted.sort_unstable();
        if wanted.is_empty() || (wanted == measured && space.borrow().0.elapsed() < pause) {
            continue;
        }
        let begun = Instant::now();
        let reply = console.client(console.own_name()).get("/api/v1/machine").await;
        let is_slow = begun.elapsed() > SPACE_SLOW;
        pause = if is_slow { SPACE_PAUSE_MAX.min(2 * pause) } else { SPACE_PERIOD };
        space.send_replace((Instant::now(), reply.unwrap_or_default()));
        measured = wanted;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_divided_among_slots_unless_the_clock_jumped_or_the_process_was_frozen() {
        let parts = |from_ms, until_ms, ms| split(from_ms, until_ms, Duration::from_millis(ms));
        assert_eq!(parts(12_000, 14_000, 2_000), [(10_000, 2_000)]);
        assert_eq!(parts(18_000, 20_003, 2_003), [(10_000, 2_000), (20_000, 3)]);
        assert_eq!(parts(12_000, 16_000, 2_000), []);
        assert_eq!(parts(12_000, 2_000, 2_000), []);
        assert_eq!(parts(12_000, 72_000, 60_000), []);
    }
}
