//! The report of a drill for the customer. It fits one printed page.

use std::time::{Duration, UNIX_EPOCH};

use havre_runtime::events::time::{now_ms, stamp};
use maud::{DOCTYPE, Html, html};

use super::{
    job,
    record::{self, DrillRecord, DrillStepResult},
    words,
};
use crate::{alarms, context::Console, graphs, history, words::Language};

const STYLE: &str = include_str!("../../assets/drill.css");
const MONTH_MS: u64 = 30 * 86_400_000;
const INCIDENTS_MAX: usize = 4;

fn utc(ms: u64) -> String {
    format!("{} UTC", &stamp(UNIX_EPOCH + Duration::from_millis(ms))[..16])
}

/// Renders the steps that were tried, or are still to come.
pub(super) fn steps(l: Language, drill: &DrillRecord) -> Html {
    let tried = drill.steps.iter().filter(|it| !matches!(it.result, DrillStepResult::NotTried(_)));
    html! {
        table.stack {
            thead {
                tr {
                    th { (words::step_heading(l)) }
                    th { (words::result(l)) }
                    th { (words::outage(l)) }
                }
            }
            @for step in tried {
                tr {
                    th scope="row" { (words::step(l, drill, step.kind)) }
                    td {
                        @match &step.result {
                            DrillStepResult::Failed(why) => {
                                strong.t-bad { (words::failed(l)) } " " span lang="en" { (why) }
                            }
                            DrillStepResult::Passed => span.t-ok { (words::passed(l)) },
                            _ => span.soft { (words::pending(l)) },
                        }
                    }
                    td { @if let Some(ms) = step.outage_ms { (l.span(Duration::from_millis(ms))) } }
                }
            }
        }
        p.help { (words::outage_is(l)) }
        h2 { (words::not_tried_heading(l)) }
        ul {
            @for step in &drill.steps {
                @if let DrillStepResult::NotTried(why) = step.result {
                    li { (words::step(l, drill, step.kind)) " (" (words::omission(l, why)) ")" }
                }
            }
            li { (words::never_tried(l)) }
        }
    }
}

pub(super) fn headline(console: &Console, l: Language, drill: &DrillRecord) -> String {
    match drill.ended_ms {
        None if job::is_running(console, drill) => words::is_running(l),
        None => drill.describe_interruption(l),
        Some(_) if drill.has_passed() => words::has_passed(l),
        Some(_) => words::has_failed(l),
    }
}

/// Returns the report of the last drill as a page that needs no other file.
pub(super) async fn standalone(console: &Console, l: Language, name: &str) -> Option<String> {
    let (drill, now) = (record::load(console, name)?, now_ms());
    let during_drill = drill.began_ms..=drill.ended_ms.unwrap_or(now);
    let mut incidents =
        history::incidents_since(console, l, name, now.saturating_sub(MONTH_MS)).await;
    incidents.retain(|(began_ms, _)| !during_drill.contains(began_ms));
    let title = words::report_title(l, name);
    let page = html! {
        (DOCTYPE)
        html lang=(l.code()) {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width,initial-scale=1";
                title { (title) }
                style { (Html::from_already_escaped_const(STYLE)) }
            }
            body {
                h1 { (title) }
                @let cluster = alarms::cluster_name(console);
                p.soft { (words::about(l, cluster, utc(drill.began_ms), &drill.by)) }
                p.headline.(if drill.has_passed() { "t-ok" } else { "t-bad" }) {
                    (headline(console, l, &drill))
                }
                h2 { (words::tried_heading(l)) }
                (steps(l, &drill))
                h2 { (words::month(l, utc(now))) }
                p { (graphs::availability_of_month(console, l, name)) }
                p { (words::incidents(l, incidents.len())) }
                ul {
                    @for (began_ms, summary) in incidents.iter().take(INCIDENTS_MAX) {
                        li { (utc(*began_ms)) ": " (summary) }
                    }
                    @if incidents.len() > INCIDENTS_MAX { li { (words::more_incidents(l)) } }
                }
                footer.help { "Havre " (env!("CARGO_PKG_VERSION")) }
            }
        }
    };
    Some(page.into_string())
}
