//! Sends the alarms of one receiver, in their order.
//!
//! A node first marks a delivery as being sent and then asks the others for theirs, so of two that
//! try at once at least one sees the other, and steps back. A node that fails frees the way.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use havre_core::event::EventLevel;
use havre_runtime::events::{
    log::{LogEntry, NODE_LOG},
    time::now_ms,
};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::{
    api::DELIVERIES,
    channel,
    failure::AlarmFailure,
    outbox::{AlarmDelivery, AlarmLetter, DeliveryStage},
    watcher::told_key,
};
use crate::{alarms::AlarmState, cluster_status::NodeOverview, context::Console, words::Language};

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
const ASKING_TIMEOUT: Duration = Duration::from_secs(3);
/// Pauses after failed attempts: the first, doubled up to the last.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// An alarm of this age is given up when it fails.
const AGE_MAX: Duration = Duration::from_secs(3_600);
/// A node steps back for this, times its place in the cluster; and at most so long in all.
const STEP_BACK: Duration = Duration::from_millis(400);
const YIELDING_MAX: Duration = Duration::from_secs(45);

/// Ends when nothing is left to send.
pub(super) async fn work(console: Arc<Console>, receiver: String) {
    let mut pause = PAUSE_MIN;
    while let Some(mut letter) = next(&console, &receiver) {
        if !take_turn(&console, &mut letter).await {
            advance(&console, &mut letter, DeliveryStage::Needless);
            continue;
        }
        // Read at each attempt: somebody may have corrected it.
        let Ok(channel) = channel::named(&console, &receiver) else { return };
        let outcome = channel.send(&console, &letter.message, ATTEMPT_TIMEOUT).await;
        record(&console, &mut letter, outcome.err());
        match (letter.delivery.stage, &letter.delivery.about) {
            (DeliveryStage::Sent, Some(about)) => {
                pause = PAUSE_MIN;
                if let Err(error) = console.shared.set(&told_key(&about.module), &about.level).await
                {
                    warn!(module = about.module, %error, "a restart may repeat an alarm");
                }
            }
            (DeliveryStage::Waiting, _) => {
                sleep(pause).await;
                pause = PAUSE_MAX.min(pause * 2);
            }
            _ => {}
        }
    }
}

pub(super) fn next(console: &Console, receiver: &str) -> Option<AlarmLetter> {
    let outboxes = console.state::<AlarmState>().outboxes();
    outboxes.get(receiver)?.letters.iter().find(|letter| letter.delivery.is_open()).cloned()
}

/// Waits while another node sends to this receiver; returns whether the letter is still needed.
async fn take_turn(console: &Console, letter: &mut AlarmLetter) -> bool {
    let begun = Instant::now();
    loop {
        advance(console, letter, DeliveryStage::Sending);
        let mut all = of_other_nodes(console, ASKING_TIMEOUT).await;
        let mut rivals = all.iter().filter(|other| other.receiver == letter.delivery.receiver);
        let is_free = rivals.all(|other| other.stage != DeliveryStage::Sending);
        all.extend(console.state::<AlarmState>().deliveries());
        let is_needless = letter.delivery.is_needless(&all);
        if is_needless || is_free || begun.elapsed() > YIELDING_MAX {
            return !is_needless;
        }
        advance(console, letter, DeliveryStage::Waiting);
        sleep(STEP_BACK * (u32::from(console.membership.node().0) + 1)).await;
    }
}

/// The deliveries of the other nodes that answer in time, on this node's clock.
pub(super) async fn of_other_nodes(console: &Console, limit: Duration) -> Vec<AlarmDelivery> {
    let cluster_status = console.cluster_status();
    let others = cluster_status.nodes.iter().filter(|node| node.name != console.own_name());
    let asked: Vec<_> = others.map(|node| timeout(limit, of_node(console, node))).collect();
    join_all(asked).await.into_iter().filter_map(|answer| answer.ok()?).flatten().collect()
}

async fn of_node(console: &Console, node: &NodeOverview) -> Option<Vec<AlarmDelivery>> {
    let offset_ms = node.current()?.clock_offset_ms.unwrap_or(0);
    let mut all: Vec<AlarmDelivery> = console.client(&node.name).get(DELIVERIES).await.ok()?;
    all.iter_mut().for_each(|delivery| delivery.correct(offset_ms));
    Some(all)
}

/// Notes an attempt in the outbox, and in the node's log unless it repeats the one before.
fn record(console: &Console, letter: &mut AlarmLetter, failure: Option<AlarmFailure>) {
    let (stage, level, word) = match failure {
        None => (DeliveryStage::Sent, EventLevel::Event, "sent"),
        Some(_) if letter.raised.elapsed() < AGE_MAX => {
            (DeliveryStage::Waiting, EventLevel::Warning, "not sent yet")
        }
        Some(_) => (DeliveryStage::GivenUp, EventLevel::Critical, "given up"),
    };
    let AlarmDelivery { receiver, title, .. } = &letter.delivery;
    if stage != DeliveryStage::Waiting || failure != letter.delivery.failure {
        let why = failure.as_ref().map(|failure| failure.told(Language::En)).unwrap_or_default();
        let text = format!("Alarm \"{title}\" to {receiver}: {word}. {why}");
        console.api.log.write(NODE_LOG, LogEntry::of_text(level, "alarm", text.trim_end()));
    }
    if let Some(outbox) = console.state::<AlarmState>().outboxes().get_mut(receiver) {
        outbox.counts.sent += u64::from(failure.is_none());
        outbox.counts.failed_attempts += u64::from(failure.is_some());
        outbox.counts.given_up += u64::from(stage == DeliveryStage::GivenUp);
    }
    letter.delivery.failure = failure;
    advance(console, letter, stage);
}

fn advance(console: &Console, letter: &mut AlarmLetter, stage: DeliveryStage) {
    (letter.delivery.stage, letter.delivery.stage_ms) = (stage, now_ms());
    let mut outboxes = console.state::<AlarmState>().outboxes();
    let Some(outbox) = outboxes.get_mut(&letter.delivery.receiver) else { return };
    if let Some(kept) = outbox.letters.iter_mut().find(|kept| kept.number == letter.number) {
        kept.delivery = letter.delivery.clone();
    }
}
