//! The history pages. They merge the logs of all nodes into one account of what happened, with all
//! times converted to the local clock.
//!
//! [`facts`] has the settings stored with each event.
//! [`logs`] fetches and caches the logs, [`story`] merges them, and [`timeline`] works out what
//! each node was doing at each time. [`incident`] splits the timeline into incidents, and
//! [`telling`] describes the incidents in sentences.

mod api;
mod bars;
pub(crate) mod facts;
mod incident;
mod log_page;
mod logs;
mod page;
mod story;
mod telling;
mod timeline;
mod words;

use std::time::{Duration, Instant};

use axum::routing::get;
use havre_core::{effect::ModuleCommand, event::ModuleAction};
use havre_runtime::events::time::now_ms;

use self::incident::{Incident, IncidentCause, WaitPrecision};
pub(crate) use self::story::HistoryState;
use crate::{context::Console, routes::RouteTable, visit::AccountRole, words::Language};

/// The number of earlier interruptions that a confirmation page lists.
const GAPS_MAX: usize = 3;
/// How long an alarm waits for the log of a slow node.
const LATE_LOG_LIMIT: Duration = Duration::from_secs(5);
const LATE_LOG_POLL: Duration = Duration::from_millis(200);

pub(crate) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, "/history", get(page::show));
    table.page(AccountRole::Monitor, "/history/log", get(log_page::show));
    table.page(AccountRole::Monitor, "/history/log/download", get(log_page::download));
    api::routes(table);
    logs::routes(table);
}

/// Returns how long users waited during the last switchovers or restarts, newest first.
pub(crate) async fn recent_gaps(
    console: &Console,
    module: &str,
    command: ModuleCommand,
) -> Vec<Duration> {
    let wanted = match command {
        ModuleCommand::Swap => ModuleAction::Swap,
        ModuleCommand::Restart => ModuleAction::Restart,
        _ => return Vec::new(),
    };
    let Some(story) = story::of(console, module).await else { return Vec::new() };
    let gap = |incident: &Incident| {
        let IncidentCause::Commanded { action, .. } = incident.cause else { return None };
        let is_measured = incident.precision == WaitPrecision::Measured && incident.waited_ms > 0;
        (action == wanted && is_measured).then(|| Duration::from_millis(incident.waited_ms))
    };
    story.incidents.iter().rev().filter_map(gap).take(GAPS_MAX).collect()
}

/// Returns the start of the last incident, in milliseconds since 1970, and its summary.
pub(crate) async fn last_incident(
    console: &Console,
    language: Language,
    module: &str,
) -> Option<(u64, String)> {
    let story = story::of(console, module).await?;
    story.incidents.last().map(|last| (last.began_ms, telling::summary(language, last)))
}

/// Returns the start and the summary of each incident since `since_ms`, newest first.
pub(crate) async fn incidents_since(
    console: &Console,
    l: Language,
    module: &str,
    since_ms: u64,
) -> Vec<(u64, String)> {
    let Some(story) = story::of(console, module).await else { return Vec::new() };
    let recent = story.incidents.iter().rev().take_while(|it| it.began_ms >= since_ms);
    recent.map(|it| (it.began_ms, telling::summary(l, it))).collect()
}

/// Finds the last failure after `after_ms`. Only failures that interrupted the application on some
/// node count. Incidents caused by a command do not count.
///
/// Returns the start of the incident, and its summary in each language of [`Language::ALL`].
pub(crate) async fn failure_after(
    console: &Console,
    module: &str,
    after_ms: u64,
) -> Option<(u64, [String; 4])> {
    let (asked_ms, begun) = (now_ms(), Instant::now());
    let last = loop {
        let story = story::of(console, module).await?;
        let mut recent = story.incidents.iter().rev().take_while(|one| one.began_ms > after_ms);
        let last = recent.find(|one| one.cause.is_failure() && one.interrupted)?;
        // A switchover looks like an unexplained stop until the log with its command has arrived.
        let is_unexplained = last.cause == IncidentCause::Ceased
            && story.logs.iter().any(|log| log.known_until_ms() < asked_ms);
        if !is_unexplained || begun.elapsed() > LATE_LOG_LIMIT {
            break last.clone();
        }
        tokio::time::sleep(LATE_LOG_POLL).await;
    };
    Some((last.began_ms, Language::ALL.map(|language| telling::summary(language, &last))))
}
