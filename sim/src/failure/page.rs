//! Renders the HTML page of a failed run. The page states the violated property first, and then
//! shows in increasing detail what led to the violation.

use std::time::Duration;

use maud::{DOCTYPE, Html, html};

use super::{FailedRun, acts, chart::Chart, lanes, seconds, story};
use crate::{
    fact::Fact,
    net::HostId,
    time::{SimTime, micros},
};

const STYLE: &str = include_str!("page.css");
/// The second chart begins this many heartbeat timeouts before the violation.
const CLOSE_TIMEOUTS: u32 = 3;
/// With at most this many machines, each machine has its own column in the table of messages.
const COLUMNS_MAX: usize = 4;
/// The maximum number of messages shown after the violation.
const AFTER_MAX: usize = 10;
/// The page also shows the end of the timeline without any filter. This is the maximum number of
/// lines there.
const DETAILS_MAX: usize = 400;
/// A scenario's name, its description and the text of a violation are each cut to this many
/// characters.
const PARAGRAPH_MAX: usize = 4_000;

pub(super) fn render(run: &FailedRun<'_>, file: Option<&str>) -> Html {
    let name = story::shortened(&run.scenario.plan.name, PARAGRAPH_MAX);
    let content = html! {
        h1 { "Failed: " (name) }
        (summary(run, file))
        @if run.timeline.is_empty() {
            p { "The run was aborted and recorded no timeline." }
        } @else {
            (charts(run)) (steps(run)) (messages(run)) (details(run))
        }
    };
    standalone(&format!("{} violated: {name}", run.violation.property), &content)
}

/// Puts the content of a report on a page that needs no other file.
pub fn standalone(title: &str, content: &Html) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                style { (Html::from_already_escaped_const(STYLE)) }
            }
            body { main { (content) } }
        }
    }
}

fn summary(run: &FailedRun<'_>, file: Option<&str>) -> Html {
    let (violation, about) = (run.violation, &run.scenario.about);
    html! {
        @if !about.is_empty() { p { (story::shortened(about, PARAGRAPH_MAX)) } }
        dl {
            dt { "Promise" }
            dd { strong { (violation.property.promise()) } " (" (violation.property) ")" }
            dt { "Violated" }
            dd {
                @if !run.timeline.is_empty() { "At " (seconds(violation.at)) " s: " }
                (story::shortened(&violation.text, PARAGRAPH_MAX))
            }
            @if let Some(file) = file {
                dt { "Scenario" }
                dd { (file) @if let Some(line) = run.line() { ", line " (line) } }
            }
            dt { "Run by" }
            dd { "Havre " (env!("CARGO_PKG_VERSION")) ", " (run.performer) }
            dt { "Repeat it" }
            dd { code.command { (run.repeat) } }
        }
    }
}

fn charts(run: &FailedRun<'_>) -> Html {
    let (at, steps) = (run.violation.at, story::last_steps(run));
    let end = run.timeline.last().map_or(at, |(last, _)| at.max(*last));
    let (lanes, machine) =
        (lanes::of(run.timeline, end, &[]), |host| story::machine(host).to_owned());
    // Extend the chart slightly. Otherwise a bar that begins at the violation would have no width.
    let until = |last: SimTime, span: Duration| {
        let start = SimTime::from_micros(last.as_micros().saturating_sub(micros(span)));
        let window = start..last + (span / 10).max(Duration::from_millis(1));
        Chart { lanes: &lanes, window, end, steps: &steps, violated: Some(at), machine: &machine }
    };
    let chart = |span| until(at, span);
    let (whole, close) = (at - SimTime::ZERO, run.scenario.plan.setup.timeout * CLOSE_TIMEOUTS);
    html! {
        (chart(whole).render("Timeline"))
        p.note {
            "The numbers link to the steps below. The chart shows as many as it has room for. "
            "Point at a bar to see its label and times."
        }
        @if let Some(fault) = run.deciding_moment().filter(|fault| at - *fault > close) {
            @let chart = until(fault + close, close + close / 10);
            (chart.render("The deciding moment, after the last fault"))
        }
        @if whole > close * 2 {
            (chart(close).render(&format!("The last {:.1} s", close.as_secs_f64())))
        }
    }
}

fn steps(run: &FailedRun<'_>) -> Html {
    let steps = story::last_steps(run);
    let earlier = run.steps().count() - steps.len();
    let has_lines = steps.iter().any(|(.., step)| step.line.is_some());
    let blamed = run.line();
    html! {
        h2 { "Faults and other steps" }
        @if earlier > 0 { p.note { "Earlier steps left out: " (earlier) "." } }
        table {
            tr { th.number { "step" } th.number { "seconds" } @if has_lines { th.number { "line" } }
                th { "what was done" } }
            @for (number, at, step) in steps {
                @let is_blamed = blamed.is_some() && step.line == blamed;
                tr id={ "step" (number) } .note[!acts(step) && !is_blamed] .named[is_blamed] {
                    td.number { (number) }
                    td.number { (seconds(at)) }
                    @if has_lines { td.number { @if let Some(line) = step.line { (line) } } }
                    td { code { (story::step(step)) } }
                }
            }
        }
    }
}

fn messages(run: &FailedRun<'_>) -> Html {
    let before = story::before(run);
    let after = run.around()[1].iter().filter(|(_, fact)| story::matters(fact));
    let after: Vec<_> = after.take(AFTER_MAX).collect();
    let mut columns: Vec<HostId> =
        before.iter().chain(&after).filter_map(|(_, fact)| fact.host()).collect();
    columns.sort_unstable();
    columns.dedup();
    if columns.len() > COLUMNS_MAX {
        columns.clear();
    }
    html! {
        h2 { "Messages that mattered" }
        p.note {
            "These are the events that the machines received, decided or carried out. Bold \
             lines concern "
            "the write or client named in the violation, and are shown however old they are."
        }
        .scrolls.narrow tabindex="0" role="group" aria-label="Messages" {
            table.messages {
                tr {
                    th.number { "seconds" }
                    @for host in &columns { th { (story::machine(*host)) } }
                    @if columns.is_empty() { th { "machine and message" } }
                }
                @for entry in before { (message(run, entry, &columns)) }
                tr.blocked {
                    td.number { (seconds(run.violation.at)) }
                    td colspan=(columns.len().max(1)) {
                        b { "Violated: " } (story::shortened(&run.violation.text, PARAGRAPH_MAX))
                    }
                }
                @for entry in after { (message(run, entry, &columns)) }
            }
        }
    }
}

fn message(run: &FailedRun<'_>, (at, fact): &(SimTime, Fact), columns: &[HostId]) -> Html {
    let words = story::words(run, fact);
    html! {
        tr.warns[story::warns(fact)].named[story::is_named(run, fact)] {
            td.number { (seconds(*at)) }
            @if let Some(host) = fact.host() {
                @for column in columns { td { @if *column == host { (words) } } }
                @if columns.is_empty() { td { b.host { (story::machine(host)) } " " (words) } }
            } @else {
                td.step colspan=(columns.len().max(1)) { code { (words) } }
            }
        }
    }
}

fn details(run: &FailedRun<'_>) -> Html {
    let facts = run.around()[0];
    let last = &facts[facts.len().saturating_sub(DETAILS_MAX)..];
    html! {
        details {
            summary {
                "Unfiltered: the last " (last.len()) " of " (facts.len())
                " events before the violation"
            }
            pre.scrolls tabindex="0" { @for entry in last { (story::line(run, entry)) } }
        }
    }
}
