//! Sends the alarms for one receiver, in order.
//!
//! To avoid duplicates, a node first marks its delivery as being sent, and then fetches the
//! deliveries of the other nodes. If two nodes try at the same time, at least one of them sees the
//! other and backs off. If a node fails to send, another node can try. A node whose heartbeats
//! arrive may be sending although it does not reply, so the others wait a little for it.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use havre_core::event::EventLevel;
use havre_runtime::{
    api::client::ClientError,
    events::{
        log::{LogEntry, NODE_LOG},
        time::now_ms,
    },
    system::tasks,
};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::{
    api::DELIVERIES,
    channel::{self, AlarmTarget},
    failure::AlarmFailure,
    mail::RefusedRecipients,
    outbox::{AlarmDelivery, DeliveryStage, OutboxEntry},
    watcher::reported_key,
};
use crate::{alarms::AlarmState, cluster_status::NodeOverview, context::Console, words::Language};

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
const ASKING_TIMEOUT: Duration = Duration::from_secs(3);
/// The first and the longest pause after a failed attempt. The pause doubles each time.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// If an attempt fails and the alarm is older than this, the alarm is abandoned.
const AGE_MAX: Duration = Duration::from_secs(3_600);
/// A node backs off for `STEP_BACK` multiplied by its position in the cluster. If it has backed off
/// for `YIELDING_MAX` in total, it sends anyway.
const STEP_BACK: Duration = Duration::from_millis(400);
const YIELDING_MAX: Duration = Duration::from_secs(45);
/// A node waits so long for the reply of a live node, because a late alarm is worse than two.
const DOUBT_MAX: Duration = Duration::from_secs(15);

/// What the other nodes say about their deliveries, with times on the local clock.
#[derive(Default)]
pub(super) struct OtherDeliveries {
    pub(super) all: Vec<AlarmDelivery>,
    /// Whether a node that sends heartbeats has not replied.
    lacks_live_node: bool,
}

impl OtherDeliveries {
    /// Returns whether a node may send to `receiver` after it has waited so long for its turn.
    fn leave_turn(&self, receiver: &str, waited: Duration) -> bool {
        let mut rivals = self.all.iter().filter(|other| other.receiver == receiver);
        let is_taken = rivals.any(|other| other.stage == DeliveryStage::Sending);
        waited > YIELDING_MAX || !(is_taken || self.lacks_live_node && waited < DOUBT_MAX)
    }
}

/// Sends the receiver's pending alarms, and returns when none is left.
pub(super) async fn work(console: Arc<Console>, receiver: String) {
    let mut pause = PAUSE_MIN;
    while let Some(mut alarm) = next(&console, &receiver) {
        if !take_turn(&console, &mut alarm).await {
            advance(&console, &mut alarm, DeliveryStage::Needless);
            continue;
        }
        // Read the receiver's settings again for each attempt, because an administrator may have
        // corrected them.
        let Ok(channel) = channel::named(&console, &receiver) else { return };
        let outcome = channel.send(&console, &alarm.message, ATTEMPT_TIMEOUT).await;
        record(&console, &mut alarm, outcome.as_ref().err().cloned());
        if let Ok(Some(refused)) = outcome {
            tasks::spawn(retry_recipients(Arc::clone(&console), alarm.clone(), refused));
        }
        match (alarm.delivery.stage, &alarm.delivery.about) {
            (DeliveryStage::Sent, Some(about)) => {
                pause = PAUSE_MIN;
                if let Err(error) =
                    console.shared.set(&reported_key(&about.module), &about.level).await
                {
                    warn!(module = about.module, %error, "cannot record that the alarm was sent, \
                        so it may be sent again after a restart");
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

/// Keeps sending a mail to the recipients that the server has deferred. This runs apart from the
/// queue, so that one full mailbox does not delay later alarms for the other recipients.
async fn retry_recipients(
    console: Arc<Console>,
    mut alarm: OutboxEntry,
    RefusedRecipients { mut deferred, has_rejections, failure }: RefusedRecipients,
) {
    let log = |level, text: String| {
        console.api.log.write(NODE_LOG, LogEntry::of_text(level, "alarm", &text));
    };
    let (title, receiver) = (alarm.delivery.title.clone(), alarm.delivery.receiver.clone());
    let why = failure.describe(Language::En);
    log(EventLevel::Warning, format!("Alarm \"{title}\" to {receiver}: not sent to all. {why}"));
    alarm.delivery.failure = Some(failure);
    store(&console, &alarm);
    let mut pause = PAUSE_MIN;
    while !deferred.is_empty() && alarm.raised.elapsed() < AGE_MAX {
        sleep(pause).await;
        pause = PAUSE_MAX.min(pause * 2);
        for address in std::mem::take(&mut deferred) {
            let Ok(mut channel) = channel::named(&console, &receiver) else { return };
            let mail = match &mut channel.target {
                AlarmTarget::Mail(mail) => mail,
                AlarmTarget::Microsoft365(target) => &mut target.mail,
                _ => return,
            };
            mail.to.retain(|still| *still == address);
            if mail.to.is_empty() {
                continue;
            }
            match channel.send(&console, &alarm.message, ATTEMPT_TIMEOUT).await {
                Ok(_) => log(EventLevel::Event, format!("Alarm \"{title}\" to {address}: sent.")),
                Err(_) => deferred.push(address),
            }
        }
    }
    if !deferred.is_empty() {
        let addresses = deferred.join(", ");
        log(EventLevel::Critical, format!("Alarm \"{title}\" to {addresses}: given up."));
    } else if !has_rejections {
        alarm.delivery.failure = None;
        store(&console, &alarm);
    }
}

pub(super) fn next(console: &Console, receiver: &str) -> Option<OutboxEntry> {
    let outboxes = console.state::<AlarmState>().outboxes();
    outboxes.get(receiver)?.alarms.iter().find(|alarm| alarm.delivery.is_open()).cloned()
}

/// Waits while another node is sending to this receiver. Returns whether the alarm still needs to
/// be sent.
async fn take_turn(console: &Console, alarm: &mut OutboxEntry) -> bool {
    let begun = Instant::now();
    loop {
        advance(console, alarm, DeliveryStage::Sending);
        let others = of_other_nodes(console, ASKING_TIMEOUT).await;
        let is_free = others.leave_turn(&alarm.delivery.receiver, begun.elapsed());
        let all = [others.all, console.state::<AlarmState>().deliveries()].concat();
        let is_needless = alarm.delivery.is_needless(&all);
        if is_needless || is_free {
            return !is_needless;
        }
        advance(console, alarm, DeliveryStage::Waiting);
        sleep(STEP_BACK * (u32::from(console.membership.node().0) + 1)).await;
    }
}

/// Asks the other nodes that respond or send heartbeats, and waits for up to `limit`.
pub(super) async fn of_other_nodes(console: &Console, limit: Duration) -> OtherDeliveries {
    let cluster_status = console.cluster_status();
    let own = cluster_status.node(console.own_name()).and_then(NodeOverview::current);
    let is_live = |node: &NodeOverview| {
        let mut peers =
            own.iter().flat_map(|it| &it.snapshot.node.modules).flat_map(|it| &it.peers);
        peers.any(|peer| peer.name == node.name && peer.alive)
    };
    let others = cluster_status.nodes.iter().filter(|node| node.name != console.own_name());
    let others: Vec<_> = others.filter(|node| node.current().is_some() || is_live(node)).collect();
    let asked: Vec<_> = others.iter().map(|node| timeout(limit, of_node(console, node))).collect();
    let mut found = OtherDeliveries::default();
    for (node, reply) in others.iter().zip(join_all(asked).await) {
        match reply {
            Ok(Some(deliveries)) => found.all.extend(deliveries),
            _ => found.lacks_live_node |= is_live(node),
        }
    }
    found
}

async fn of_node(console: &Console, node: &NodeOverview) -> Option<Vec<AlarmDelivery>> {
    let offset_ms = node.answer.as_ref().and_then(|it| it.clock_offset_ms).unwrap_or(0);
    let mut all: Vec<AlarmDelivery> = match console.client(&node.name).get(DELIVERIES).await {
        // A release without this route sends no alarms.
        Err(ClientError::UnknownRoute) => Vec::new(),
        reply => reply.ok()?,
    };
    all.iter_mut().for_each(|delivery| delivery.correct(offset_ms));
    Some(all)
}

/// Records an attempt in the outbox. Also writes the attempt to the node's log, unless it failed in
/// the same way as the previous attempt.
fn record(console: &Console, alarm: &mut OutboxEntry, failure: Option<AlarmFailure>) {
    let (stage, level, word) = match failure {
        None => (DeliveryStage::Sent, EventLevel::Event, "sent"),
        Some(_) if alarm.raised.elapsed() < AGE_MAX => {
            (DeliveryStage::Waiting, EventLevel::Warning, "not sent yet")
        }
        Some(_) => (DeliveryStage::GivenUp, EventLevel::Critical, "given up"),
    };
    let AlarmDelivery { receiver, title, .. } = &alarm.delivery;
    if stage != DeliveryStage::Waiting || failure != alarm.delivery.failure {
        let why =
            failure.as_ref().map(|failure| failure.describe(Language::En)).unwrap_or_default();
        let text = format!("Alarm \"{title}\" to {receiver}: {word}. {why}");
        console.api.log.write(NODE_LOG, LogEntry::of_text(level, "alarm", text.trim_end()));
    }
    if let Some(outbox) = console.state::<AlarmState>().outboxes().get_mut(receiver) {
        outbox.counts.sent += u64::from(failure.is_none());
        outbox.counts.failed_attempts += u64::from(failure.is_some());
        outbox.counts.given_up += u64::from(stage == DeliveryStage::GivenUp);
    }
    alarm.delivery.failure = failure;
    advance(console, alarm, stage);
}

fn advance(console: &Console, alarm: &mut OutboxEntry, stage: DeliveryStage) {
    (alarm.delivery.stage, alarm.delivery.stage_ms) = (stage, now_ms());
    store(console, alarm);
}

fn store(console: &Console, alarm: &OutboxEntry) {
    let mut outboxes = console.state::<AlarmState>().outboxes();
    let Some(outbox) = outboxes.get_mut(&alarm.delivery.receiver) else { return };
    if let Some(kept) = outbox.alarms.iter_mut().find(|kept| kept.number == alarm.number) {
        kept.delivery = alarm.delivery.clone();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_live_node_that_does_not_reply_delays_an_alarm_but_cannot_suppress_it() {
        assert!(OtherDeliveries::default().leave_turn("relay", Duration::ZERO));
        let doubtful = OtherDeliveries { lacks_live_node: true, ..Default::default() };
        assert!(!doubtful.leave_turn("relay", ASKING_TIMEOUT));
        assert!(doubtful.leave_turn("relay", DOUBT_MAX));
    }
}
