//! Checks the verdicts every second and raises alarms. Each receiver with pending alarms gets its
//! own sending task (courier), so that a slow receiver does not delay the others.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use havre_runtime::{events::time::now_ms, system::tasks};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

use super::{
    backups::BackupFilter,
    changes::{AlarmLevel, AlarmNeed, ChangeFilter},
    channel, courier,
    dangers::DangerFilter,
    heartbeat,
    message::AlarmMessage,
    outbox::{AlarmDelivery, AlarmSubject, SAME_FAILURE_MS},
};
use crate::{
    alarms::AlarmState,
    cluster_status::{ClusterStatus, ModuleOverview},
    context::Console,
    history,
};

const PERIOD: Duration = Duration::from_secs(1);

struct Watched {
    since: Instant,
    filter: ChangeFilter,
    /// Failures up to this time need no alarm. They were either reported already, or happened
    /// before this task began to watch the module.
    failures_reported_ms: u64,
}

/// Returns the key of a shared setting. That setting stores the level in the last alarm about
/// `module`.
pub(super) fn reported_key(module: &str) -> String {
    format!("alarms/told/{module}")
}

pub(crate) async fn keep(console: Arc<Console>) {
    let mut modules: BTreeMap<String, Watched> = BTreeMap::new();
    let mut couriers: BTreeMap<String, JoinHandle<()>> = BTreeMap::new();
    let (mut dangers, mut backups) = (DangerFilter::default(), BackupFilter::default());
    tasks::spawn(heartbeat::keep(Arc::clone(&console)));
    let mut settings = console.shared.changes();
    loop {
        let (cluster_status, receivers) = (console.cluster_status(), channel::all(&console));
        console.state::<AlarmState>().outboxes().retain(|name, _| receivers.contains_key(name));
        if !receivers.values().any(channel::AlarmChannel::gets_alarms) {
            modules.clear();
            settings.changed().await.expect("the console keeps its settings");
            continue;
        }
        modules.retain(|name, _| cluster_status.module(name).is_some());
        for module in &cluster_status.modules {
            let watched = modules.entry(module.name.clone()).or_insert_with(|| Watched {
                since: Instant::now(),
                filter: ChangeFilter::default(),
                failures_reported_ms: now_ms(),
            });
            watched.poll(&console, &cluster_status, module).await;
        }
        dangers.poll(&console, &cluster_status);
        backups.poll(&console, &cluster_status);
        couriers.retain(|_, courier| !courier.is_finished());
        for name in receivers.keys().filter(|name| courier::next(&console, name).is_some()) {
            let start = || tasks::spawn(courier::work(Arc::clone(&console), name.clone()));
            couriers.entry(name.clone()).or_insert_with(start);
        }
        sleep(PERIOD).await;
    }
}

impl Watched {
    async fn poll(
        &mut self,
        console: &Console,
        cluster_status: &ClusterStatus,
        module: &ModuleOverview,
    ) {
        let (name, now, level) =
            (&module.name, self.since.elapsed(), AlarmLevel::of(&module.verdict));
        let serving = module.verdict.serving.iter();
        let starts =
            serving.filter_map(|node| Some(cluster_status.status(node, name)?.starts)).sum();
        let stored = console.shared.get(&reported_key(name));
        let Some(need) = self.filter.observe(now, level, starts, stored) else { return };
        let failure = history::failure_after(console, name, self.failures_reported_ms).await;
        let incident_ms = failure.as_ref().map(|(began_ms, _)| *began_ms);
        match incident_ms {
            Some(began_ms) => self.failures_reported_ms = began_ms + SAME_FAILURE_MS,
            None if need == AlarmNeed::TellIfFailed => return,
            None => {}
        }
        self.filter.reported(now, level);
        for (receiver, channel) in channel::all(console).into_iter().filter(|it| it.1.gets_alarms())
        {
            let l = channel.language;
            let failure = failure.as_ref().map(|(_, texts)| texts[l as usize].clone());
            let mut message = AlarmMessage::of(console, l, cluster_status, module, failure);
            if self.filter.pauses(now) {
                message.announce_pause(l);
            }
            let about = AlarmSubject { module: name.clone(), level, incident_ms };
            let delivery = AlarmDelivery::new(&receiver, &message, Some(about));
            console
                .state::<AlarmState>()
                .outboxes()
                .entry(receiver)
                .or_default()
                .add(delivery, message);
        }
    }
}
