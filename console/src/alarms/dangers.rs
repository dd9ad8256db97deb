//! Raises alarms for dangers that the daemon has already removed, and that no verdict shows. Only
//! the node that found the danger knows of it, so only that node sends the alarm.

use std::{collections::BTreeMap, time::Duration};

use havre_core::verdict::Protection;
use havre_runtime::events::report::{LogHandle, PastDanger};
use tokio::time::Instant;

use super::{AlarmState, channel, message::AlarmMessage, outbox::AlarmDelivery};
use crate::{cluster_status::ClusterStatus, context::Console};

/// A danger that keeps coming back is reported at most once in this time.
const REPEAT_PERIOD: Duration = Duration::from_secs(3_600);

/// When each danger of each module was last reported.
#[derive(Default)]
pub(super) struct DangerFilter(BTreeMap<(String, PastDanger), Instant>);

impl DangerFilter {
    pub(super) fn poll(&mut self, console: &Console, cluster_status: &ClusterStatus) {
        for (module, danger) in self.due(&console.api.log, Instant::now()) {
            let overview = cluster_status.module(&module);
            let protection = overview.map_or(Protection::Unknown, |it| it.verdict.protection);
            let receivers = channel::all(console).into_iter().filter(|it| it.1.gets_alarms());
            for (receiver, channel) in receivers {
                let l = channel.language;
                let message = AlarmMessage::danger(console, l, &module, protection, danger);
                let delivery = AlarmDelivery::new(&receiver, &message, None);
                let mut outboxes = console.state::<AlarmState>().outboxes();
                outboxes.entry(receiver).or_default().add(delivery, message);
            }
        }
    }

    fn due(&mut self, log: &LogHandle, now: Instant) -> Vec<(String, PastDanger)> {
        self.0.retain(|_, reported| now - *reported < REPEAT_PERIOD);
        let mut due = Vec::from_iter(log.take_dangers());
        due.retain(|danger| !self.0.contains_key(danger));
        self.0.extend(due.iter().map(|danger| (danger.clone(), now)));
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_danger_that_keeps_coming_back_raises_one_alarm_an_hour_for_each_module() {
        let (mut filter, log, begun) =
            (DangerFilter::default(), LogHandle::default(), Instant::now());
        let mut alarms = |minutes: u64, modules: &[&str]| {
            modules.iter().for_each(|it| log.clone().report_danger(it, PastDanger::FlushesWereOff));
            let due = filter.due(&log, begun + Duration::from_secs(60 * minutes));
            Vec::from_iter(due.into_iter().map(|(module, _)| module))
        };
        assert_eq!(alarms(0, &["shop", "shop"]), ["shop"]);
        assert_eq!(alarms(59, &["mail", "shop"]), ["mail"]);
        assert_eq!(alarms(61, &["mail", "shop"]), ["shop"]);
        assert!(alarms(200, &[]).is_empty());
    }
}
