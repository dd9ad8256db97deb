//! The content of an alarm, which is the same for mail, webhooks and traps.

use std::time::{Duration, UNIX_EPOCH};

use havre_core::verdict::Protection;
use havre_runtime::{
    events::{
        report::PastDanger,
        time::{now_ms, stamp},
    },
    terminal,
};
use serde::Serialize;

use super::{changes::PAUSE, site, words};
use crate::{
    access,
    cluster_status::{ClusterStatus, ModuleOverview, sentences},
    context::Console,
    words::Language,
};

const LINE_CHARS_MAX: usize = 600;

/// The content of an alarm. The serialised fields are also those of a webhook's body.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct AlarmMessage {
    /// The name of the cluster.
    pub(super) cluster: String,
    pub(super) title: String,
    #[serde(skip)]
    pub(super) lines: Vec<String>,
    /// `module` and `protection` are `None` in a test alarm.
    pub(super) module: Option<String>,
    pub(super) protection: Option<Protection>,
    /// The node that sends the alarm.
    pub(super) node: String,
    pub(super) time_ms: u64,
}

impl AlarmMessage {
    pub(super) fn of(
        console: &Console,
        l: Language,
        cluster_status: &ClusterStatus,
        module: &ModuleOverview,
        failure: Option<String>,
    ) -> Self {
        let texts = sentences::of(l, cluster_status, module);
        let protection = module.verdict.protection;
        let title = match &failure {
            // Say that the module has recovered from a failure, because the headline "protected"
            // alone would not explain the alarm.
            Some(_) if protection == Protection::Protected => words::healed(l, &module.name),
            _ => format!("{}: {}", module.name, texts.headline),
        };
        let lines = failure.into_iter().chain([texts.cause, texts.remedy]).collect();
        let plain = Self::new(console, l, &title, lines);
        Self { module: Some(module.name.clone()), protection: Some(protection), ..plain }
    }

    pub(super) fn danger(
        console: &Console,
        l: Language,
        module: &str,
        protection: Protection,
        danger: PastDanger,
    ) -> Self {
        let (title, text) = match danger {
            PastDanger::FlushesWereOff => (words::flushes_off(l, module), words::flushes_on(l)),
        };
        let plain = Self::new(console, l, &title, vec![text]);
        Self { module: Some(module.to_owned()), protection: Some(protection), ..plain }
    }

    /// Says that a pause follows this alarm, so that it is not taken for the final state.
    pub(super) fn announce_pause(&mut self, l: Language) {
        self.title = words::keeps_changing(l, &self.title);
        self.lines.insert(0, words::held_back(l, PAUSE.as_secs() / 60));
    }

    pub(super) fn test(console: &Console, l: Language) -> Self {
        Self::new(console, l, &words::test_title(l, console.own_name()), vec![words::test_text(l)])
    }

    /// Returns the entry for an outside heartbeat in the list of deliveries.
    pub(super) fn heartbeat(console: &Console, l: Language) -> Self {
        Self::new(console, l, &words::heartbeat(l), Vec::new())
    }

    /// Returns the title together with the cluster's name.
    pub(super) fn subject(&self) -> String {
        format!("[{}] {}", self.cluster, self.title)
    }

    pub(super) fn new(console: &Console, l: Language, title: &str, mut lines: Vec<String>) -> Self {
        let (node, time_ms) = (console.own_name().to_owned(), now_ms());
        lines.push(words::seen_by(l, &node, utc(time_ms)));
        lines.extend(console.ports.console.map(|_| access::url_of(console, &node)));
        let lines = lines.iter().filter(|line| !line.is_empty()).map(|l| one_line(l)).collect();
        let (cluster, title) = (site::name(console), one_line(title));
        Self { cluster, title, lines, module: None, protection: None, node, time_ms }
    }
}

/// Reduces text from a script or a receiver to one line of limited length.
pub(super) fn one_line(text: &str) -> String {
    terminal::line(&text.chars().take(LINE_CHARS_MAX).collect::<String>()).into_owned()
}

pub fn utc(ms: u64) -> String {
    format!("{} UTC", &stamp(UNIX_EPOCH + Duration::from_millis(ms))[..19])
}
