//! The verdict in `havre state`: the same sentences as in the console and in alarms.

use std::time::Duration;

use havre_runtime::api::{ModuleVerdict, NodeSnapshot, client::AdminClient};
use serde::Serialize;

use super::line;

/// The state is shown without a verdict that takes longer.
const VERDICT_LIMIT: Duration = Duration::from_secs(2);

/// Empty if the daemon gives none, as those of an earlier release.
pub(super) async fn ask(client: &AdminClient) -> Vec<ModuleVerdict> {
    let answer = tokio::time::timeout(VERDICT_LIMIT, client.verdicts()).await;
    answer.ok().and_then(Result::ok).unwrap_or_default()
}

pub(super) fn describe(text: &mut String, verdict: &ModuleVerdict, verbose: bool) {
    let sentences = &verdict.sentences;
    line(text, format_args!("  verdict        {}. {}", sentences.headline, sentences.cause));
    if !sentences.remedy.is_empty() {
        line(text, format_args!("  remedy         {}", sentences.remedy));
    }
    for advice in verdict.advice.iter().filter(|_| verbose) {
        line(text, format_args!("  advice         {advice}"));
    }
}

pub(super) fn json(
    snapshot: &NodeSnapshot,
    verdicts: &[ModuleVerdict],
) -> serde_json::Result<String> {
    #[derive(Serialize)]
    struct Whole<'a> {
        #[serde(flatten)]
        snapshot: &'a NodeSnapshot,
        verdicts: &'a [ModuleVerdict],
    }
    serde_json::to_string_pretty(&Whole { snapshot, verdicts })
}
