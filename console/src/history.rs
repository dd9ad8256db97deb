//! Screen 4: what happened last night? The logs of all nodes as one story, on this node's clock.
//!
//! [`logs`] fetches and keeps them, [`story`] merges them, [`timeline`] finds out what each node
//! did when, [`incident`] cuts that into incidents, and [`telling`] puts those into words.

mod api;
mod bars;
mod incident;
mod log_page;
mod logs;
mod page;
mod story;
mod telling;
mod timeline;
mod words;

use std::time::Duration;

use axum::routing::get;
use havre_core::{effect::ModuleCommand, event::ModuleAction};

use self::incident::{Incident, IncidentCause, WaitPrecision};
pub(crate) use self::story::HistoryState;
use crate::{context::Console, routes::RouteTable, visit::AccountRole, words::Language};

/// Earlier waits that a question before an order names.
const GAPS_MAX: usize = 3;

pub(crate) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, "/history", get(page::show));
    table.page(AccountRole::Monitor, "/history/log", get(log_page::show));
    api::routes(table);
}

/// How long users waited at the last swaps or restarts, newest first.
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

/// When the last incident began, in milliseconds since 1970, and its headline and consequences.
pub(crate) async fn last_incident(
    console: &Console,
    language: Language,
    module: &str,
) -> Option<(u64, String)> {
    let story = story::of(console, module).await?;
    story.incidents.last().map(|last| (last.began_ms, telling::summary(language, last)))
}

/// The last incident after a moment that nobody ordered and that users may have noticed: when it
/// began, and its summary in the order of [`Language::ALL`].
pub(crate) async fn failure_after(
    console: &Console,
    module: &str,
    after_ms: u64,
) -> Option<(u64, [String; 4])> {
    let story = story::of(console, module).await?;
    let mut recent = story.incidents.iter().rev().take_while(|one| one.began_ms > after_ms);
    let last = recent.find(|one| one.cause.is_failure() && one.interrupted)?;
    Some((last.began_ms, Language::ALL.map(|language| telling::summary(language, last))))
}
