//! Finds the changes of a module's configuration that improve its forecast. Each change is
//! simulated, and is advised only if a row gets better.

use std::time::Duration;

use havre_core::config::module::{
    BarrierAcknowledgement, BootPolicy, ModuleConfig, QuorumPolicy, ServiceMode, StartFailure,
};
use serde::Serialize;

use super::{
    ForecastRow, RUNS_OF_ONE, SiteModule,
    faults::{HANG, KILL},
    single_rows,
};

/// A few runs of each fault show whether a change may help. They may also just miss a long outage,
/// so such a change then gets as many runs as the forecast.
const SCREENING_RUNS: u64 = 2;
/// The heartbeat timeout of the shipped modules.
const SHORT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Advice {
    pub code: &'static str,
    /// The first half of a sentence, such as "With a witness".
    pub change: &'static str,
    /// The codes of the faults that become safe.
    pub become_safe: Vec<String>,
    /// The codes of the faults whose outage gets at least a third shorter.
    pub become_shorter: Vec<String>,
}

/// The code of a change, its description, and the change itself.
type Change = (&'static str, &'static str, fn(&mut ModuleConfig));

const CHANGES: [Change; 7] = [
    ("witness", "With a witness", |config| {
        if config.service.mode == ServiceMode::Mirror {
            config.quorum = QuorumPolicy::Lease;
        }
    }),
    ("failover", "With failover=\"on\"", |config| config.service.failover = true),
    ("boot", "With boot=\"auto\"", |config| {
        if config.service.boot == BootPolicy::Off {
            config.service.boot = BootPolicy::Auto;
        }
    }),
    ("start-failure", "With onstartfailure=\"stop\"", |config| {
        if config.service.on_start_failure == StartFailure::Ignore {
            config.service.on_start_failure = StartFailure::Stop;
        }
    }),
    ("retry", "With maxloop_retry=\"5s\"", |config| {
        config.service.maxloop_retry.get_or_insert(Duration::from_secs(5));
    }),
    ("async", "With async=\"none\"", |config| {
        config.rfs.iter_mut().for_each(|rfs| rfs.contract = BarrierAcknowledgement::Durable);
    }),
    ("timeout", "With a heartbeat timeout of 5 s", |config| {
        for timing in config.heart.heartbeats.iter_mut().map(|it| &mut it.timing) {
            if timing.timeout > SHORT_TIMEOUT * 2 {
                (timing.timeout, timing.pulse) = (SHORT_TIMEOUT, SHORT_TIMEOUT / 10);
            }
        }
    }),
];

pub(super) fn of(module: &SiteModule, rows: &[ForecastRow]) -> Vec<Advice> {
    let promising =
        CHANGES.iter().filter(|it| simulated(module, rows, it, SCREENING_RUNS).is_some());
    let mut all =
        Vec::from_iter(promising.filter_map(|it| simulated(module, rows, it, RUNS_OF_ONE)));
    // The simulation cannot invent a checker, but a fault that no checker notices needs one.
    for (code, change) in [
        (KILL, "With a checker of the application's process or port"),
        (HANG, "With a <custom> checker that queries the application"),
    ] {
        if rows.iter().any(|row| row.faults == [code] && row.outage.is_none()) {
            let become_safe = vec![code.to_owned()];
            all.push(Advice { code, change, become_safe, become_shorter: Vec::new() });
        }
    }
    all
}

fn simulated(
    module: &SiteModule,
    rows: &[ForecastRow],
    change: &Change,
    runs: u64,
) -> Option<Advice> {
    let (&(code, change, apply), mut changed) = (change, module.clone());
    apply(&mut changed.config);
    let after = (changed.config != module.config).then(|| single_rows(&changed, runs))?.ok()?;
    let improved = |is_better: fn(&ForecastRow, &ForecastRow) -> bool| {
        let found = |old: &&ForecastRow| {
            after.iter().any(|new| new.faults == old.faults && new.is_safe() && is_better(old, new))
        };
        Vec::from_iter(rows.iter().filter(found).flat_map(|row| row.faults.clone()))
    };
    let become_safe = improved(|old, _| !old.is_safe());
    let become_shorter = improved(|old, new| {
        let outages = old.outage.zip(new.outage).filter(|_| old.is_safe());
        outages.is_some_and(|(old, new)| new.max_ms * 3 / 2 + 1_000 < old.max_ms)
    });
    let is_useful = !become_safe.is_empty() || !become_shorter.is_empty();
    is_useful.then_some(Advice { code, change, become_safe, become_shorter })
}
