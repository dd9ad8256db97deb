//! Raises alarms about restore points: when an attempt fails, when three points have been missed,
//! and when points are being made again. The first node of the module that responds sends them.

use std::{collections::BTreeMap, time::Duration};

use havre_core::verdict::Protection;
use tokio::time::Instant;

use super::{AlarmState, channel, message::AlarmMessage, outbox::AlarmDelivery};
use crate::{
    backup::{self, words},
    cluster_status::ClusterStatus,
    context::Console,
};

/// An alarm is repeated after this time while the trouble lasts.
const REPEAT_PERIOD: Duration = Duration::from_hours(24);

/// For each module in trouble: when that was last reported, and whether its points were overdue.
#[derive(Default)]
pub(super) struct BackupFilter(BTreeMap<String, (Instant, bool)>);

impl BackupFilter {
    pub(super) fn poll(&mut self, console: &Console, status: &ClusterStatus) {
        let mut summaries = backup::summaries(console);
        summaries.retain(|_, summary| summary.plan.is_some());
        self.0.retain(|name, _| summaries.contains_key(name));
        for (name, summary) in summaries {
            let is_due = match (summary.needs_attention(), self.0.get(&name)) {
                (true, Some((at, was_overdue))) => {
                    at.elapsed() > REPEAT_PERIOD || summary.is_overdue && !was_overdue
                }
                (is_in_trouble, reported) => is_in_trouble || reported.is_some(),
            };
            let Some(module) = status.module(&name).filter(|_| is_due) else { continue };
            let sender = module.members.iter().find(|node| status.status(node, &name).is_some());
            match summary.needs_attention() {
                true => self.0.insert(name.clone(), (Instant::now(), summary.is_overdue)),
                false => self.0.remove(&name),
            };
            if sender.is_some_and(|node| node == console.own_name()) {
                send(console, &name, module.verdict.protection, &summary);
            }
        }
    }
}

fn send(console: &Console, name: &str, protection: Protection, summary: &backup::BackupSummary) {
    for (receiver, channel) in channel::all(console).into_iter().filter(|it| it.1.gets_alarms()) {
        let l = channel.language;
        let title = match summary.needs_attention() {
            true => words::alarm_title(l, name),
            false => words::works_again(l, name),
        };
        let plain = AlarmMessage::new(console, l, &title, vec![summary.sentence(l)]);
        let message =
            AlarmMessage { module: Some(name.to_owned()), protection: Some(protection), ..plain };
        let delivery = AlarmDelivery::new(&receiver, &message, None);
        console
            .state::<AlarmState>()
            .outboxes()
            .entry(receiver)
            .or_default()
            .add(delivery, message);
    }
}
