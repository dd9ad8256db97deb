//! Raises alarms about restore points: when an attempt fails, when three points have been missed,
//! when points are being made again, and when a restore fails. The first node of the module that
//! responds sends them.

use std::{collections::BTreeMap, time::Duration};

use havre_runtime::events::time::now_ms;
use tokio::time::Instant;

use super::{AlarmState, channel, message::AlarmMessage, outbox::AlarmDelivery};
use crate::{
    backup::{self, words},
    cluster_status::{ClusterStatus, ModuleOverview},
    context::Console,
    words::Language,
};

/// An alarm is repeated after this time while the trouble lasts.
const REPEAT_PERIOD: Duration = Duration::from_hours(24);

/// A daemon that has just started reports a failed restore only up to this age.
const RESTORE_AGE_MS_MAX: u64 = 600_000;

#[derive(Default)]
pub(super) struct BackupFilter {
    /// For each module in trouble: when that was last reported, and whether its points were
    /// overdue.
    troubled: BTreeMap<String, (Instant, bool)>,
    /// For each module, the time of the failed restore that was last reported.
    failed_restores: BTreeMap<String, u64>,
}

impl BackupFilter {
    pub(super) fn poll(&mut self, console: &Console, status: &ClusterStatus) {
        for module in &status.modules {
            let name = &module.name;
            if let Some(failure) = backup::restore_failure(console, name)
                && self.failed_restores.insert(name.clone(), failure.time_ms)
                    != Some(failure.time_ms)
                && now_ms().abs_diff(failure.time_ms) < RESTORE_AGE_MS_MAX
            {
                send(console, status, module, |l| {
                    (words::restore_failed(l, name), failure.why.clone())
                });
            }
        }
        let mut summaries = backup::summaries(console);
        summaries.retain(|_, summary| summary.plan.is_some());
        self.troubled.retain(|name, _| summaries.contains_key(name));
        for (name, summary) in summaries {
            let is_due = match (summary.needs_attention(), self.troubled.get(&name)) {
                (true, Some((at, was_overdue))) => {
                    at.elapsed() > REPEAT_PERIOD || summary.is_overdue && !was_overdue
                }
                (is_in_trouble, reported) => is_in_trouble || reported.is_some(),
            };
            let Some(module) = status.module(&name).filter(|_| is_due) else { continue };
            match summary.needs_attention() {
                true => self.troubled.insert(name.clone(), (Instant::now(), summary.is_overdue)),
                false => self.troubled.remove(&name),
            };
            send(console, status, module, |l| match summary.needs_attention() {
                true => (words::alarm_title(l, &name), summary.sentence(l)),
                false => (words::works_again(l, &name), summary.sentence(l)),
            });
        }
    }
}

/// `texts` returns the title and the body.
fn send(
    console: &Console,
    status: &ClusterStatus,
    module: &ModuleOverview,
    texts: impl Fn(Language) -> (String, String),
) {
    let (name, protection) = (&module.name, module.verdict.protection);
    let sender = module.members.iter().find(|node| status.status(node, name).is_some());
    if sender.is_none_or(|node| node != console.own_name()) {
        return;
    }
    for (receiver, channel) in channel::all(console).into_iter().filter(|it| it.1.gets_alarms()) {
        let (title, body) = texts(channel.language);
        let plain = AlarmMessage::new(console, channel.language, &title, vec![body]);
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
