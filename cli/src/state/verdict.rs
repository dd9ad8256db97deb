//! The part of `havre state` that shows the *verdict*, which says whether a module would survive a
//! failure now. The console and the alarms use the same sentences.

use std::{collections::BTreeMap, time::Duration};

use havre_console::{
    access::changes::{AccessSummary, PATH as ACCESS_PATH},
    backup::BackupSummary,
};
use havre_runtime::api::{ModuleVerdict, NodeSnapshot, client::AdminClient};

use super::line;

/// If fetching the verdict takes longer than this, the state is shown without it.
const VERDICT_LIMIT: Duration = Duration::from_secs(2);

/// Fetches the verdicts. The list is empty if the daemon provides none. Daemons of an earlier
/// release never provide any.
pub(super) async fn fetch(client: &AdminClient) -> Vec<ModuleVerdict> {
    let answer = tokio::time::timeout(VERDICT_LIMIT, client.verdicts()).await;
    answer.ok().and_then(Result::ok).unwrap_or_default()
}

/// Fetches what is known about the restore points. Daemons of an earlier release provide nothing.
pub(super) async fn backups(client: &AdminClient) -> BTreeMap<String, BackupSummary> {
    let answer = tokio::time::timeout(VERDICT_LIMIT, crate::backup::summaries(client)).await;
    answer.ok().and_then(Result::ok).unwrap_or_default()
}

pub(super) fn describe(text: &mut String, verdict: &ModuleVerdict, verbose: bool) {
    for address in &verdict.addresses {
        line(text, format_args!("  virtual IP     {address}"));
    }
    let sentences = &verdict.sentences;
    line(text, format_args!("  verdict        {}. {}", sentences.headline, sentences.cause));
    if !sentences.remedy.is_empty() {
        line(text, format_args!("  remedy         {}", sentences.remedy));
    }
    for advice in verdict.advice.iter().filter(|_| verbose) {
        line(text, format_args!("  advice         {advice}"));
    }
}

/// Returns the URL of the node's web console, or `None` if the daemon does not report it in time.
pub(super) async fn console(client: &AdminClient, snapshot: &NodeSnapshot) -> Option<String> {
    let answer =
        tokio::time::timeout(VERDICT_LIMIT, client.get::<AccessSummary>(ACCESS_PATH)).await;
    let mut summary = answer.ok()?.ok().filter(|summary| summary.is_served)?;
    summary.addresses.remove(&snapshot.node.name)
}
