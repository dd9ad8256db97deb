//! The outside heartbeat, or dead man's switch. Every node requests a URL of a monitoring service
//! at a fixed interval. That service raises its own alarm when the requests stop, so a site that
//! fails as a whole is noticed.
//!
//! A heartbeat is stored and managed like a receiver of alarms, but it gets no alarms.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc, time::Duration};

use havre_core::event::EventLevel;
use havre_runtime::{
    events::log::{LogEntry, NODE_LOG},
    system::tasks,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep_until},
};

use super::{
    AlarmState,
    channel::{self, AlarmTarget, authorities},
    failure::AlarmFailure,
    message::AlarmMessage,
    outbox::{AlarmDelivery, DeliveryStage},
    webhook, words,
};
use crate::{context::Console, outgoing_tls::http::OutgoingRequest, words::Language};

pub const SECONDS_DEFAULT: u32 = 60;
pub(super) const SECONDS: RangeInclusive<u32> = 5..=86_400;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(20);
/// The longest pause after a failed request.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct HeartbeatTarget {
    /// The URL that each node requests with GET.
    #[serde(default)]
    pub url: String,
    /// The interval between two requests of a node.
    #[serde(default = "seconds_default")]
    pub seconds: u32,
    /// CA certificates in PEM format, which are trusted in addition to the system's CAs.
    #[serde(default)]
    pub authority: String,
}

const fn seconds_default() -> u32 {
    SECONDS_DEFAULT
}

impl HeartbeatTarget {
    pub(super) fn shown(&self, l: Language) -> Result<String, AlarmFailure> {
        let origin = OutgoingRequest::to(&self.url)?.origin();
        authorities(&self.authority)?;
        if !SECONDS.contains(&self.seconds) {
            return Err(AlarmFailure::Interval);
        }
        Ok(words::heartbeat_to(l, format!("{origin}/…"), self.seconds))
    }

    pub(super) async fn send(&self) -> Result<(), AlarmFailure> {
        webhook::deliver(OutgoingRequest::to(&self.url)?, &self.authority).await
    }
}

/// Runs one task for each heartbeat, and restarts the task when its settings change.
pub(super) async fn keep(console: Arc<Console>) {
    let mut tasks: BTreeMap<String, (u64, JoinHandle<()>)> = BTreeMap::new();
    let mut settings = console.shared.changes();
    loop {
        tasks.retain(|name, (version, task)| {
            let is_current = *version == channel::version(&console, name);
            if !is_current {
                task.abort();
            }
            is_current
        });
        for (name, _) in channel::all(&console).into_iter().filter(|(_, it)| !it.gets_alarms()) {
            tasks.entry(name).or_insert_with_key(|name| {
                let version = channel::version(&console, name);
                (version, tasks::spawn(beat(Arc::clone(&console), name.clone())))
            });
        }
        settings.changed().await.expect("the console keeps its settings");
    }
}

async fn beat(console: Arc<Console>, name: String) {
    let mut failed_before = None;
    while let Ok(channel) = channel::named(&console, &name) {
        let AlarmTarget::Heartbeat(heartbeat) = &channel.target else { return };
        let (begun, period) = (Instant::now(), Duration::from_secs(heartbeat.seconds.into()));
        let message = AlarmMessage::heartbeat(&console, channel.language);
        let failure = channel.send(&console, &message, ATTEMPT_TIMEOUT).await.err();
        let has_failed = failure.is_some();
        if failed_before.replace(has_failed) != Some(has_failed) {
            log(&console, &name, failure.as_ref());
        }
        record(&console, &name, message, failure);
        sleep_until(begun + if has_failed { period.min(RETRY_PAUSE) } else { period }).await;
    }
}

fn log(console: &Console, name: &str, failure: Option<&AlarmFailure>) {
    let (level, outcome) = match failure {
        None => (EventLevel::Event, "sent.".to_owned()),
        Some(why) => (EventLevel::Warning, format!("not sent. {}", why.describe(Language::En))),
    };
    let text = format!("Outside heartbeat to {name}: {outcome}");
    console.api.log.write(NODE_LOG, LogEntry::of_text(level, "alarm", &text));
}

/// Keeps only the latest request in the outbox, so that heartbeats do not displace alarms from the
/// list of deliveries.
fn record(console: &Console, name: &str, message: AlarmMessage, failure: Option<AlarmFailure>) {
    let mut outboxes = console.state::<AlarmState>().outboxes();
    let outbox = outboxes.entry(name.to_owned()).or_default();
    outbox.counts.sent += u64::from(failure.is_none());
    outbox.counts.failed_attempts += u64::from(failure.is_some());
    let stage = if failure.is_none() { DeliveryStage::Sent } else { DeliveryStage::GivenUp };
    outbox.alarms.clear();
    outbox
        .add(AlarmDelivery { stage, failure, ..AlarmDelivery::new(name, &message, None) }, message);
}
