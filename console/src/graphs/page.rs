//! The page with the graphs of one module. The server renders a sentence for each graph and a table
//! of the values. `assets/graphs.js` draws the curves with the library uPlot, which no other page
//! loads.

use std::{sync::LazyLock, time::Duration};

use axum::{
    extract::{Path, Query},
    response::{IntoResponse, Response},
    routing::get,
};
use maud::{Html, html};

use super::{
    archive::GraphPeriod,
    sample::{GraphSample, node_key},
    series::{GraphQuery, PeriodSamples},
    words,
};
use crate::{
    card,
    page::{self, Screen, answer::not_found, assets, parts::moment},
    routes::RouteTable,
    visit::{AccountRole, Visit},
    words::Language,
};

/// The number of rows in the table of values.
const ROWS: usize = 12;
const STYLES: &str = concat!(
    include_str!("../../assets/uplot/uPlot.min.css"),
    include_str!("../../assets/graphs.css")
);
const SCRIPT: &str = concat!(
    include_str!("../../assets/uplot/uPlot.iife.min.js"),
    include_str!("../../assets/graphs.js")
);
static VERSION: LazyLock<String> = LazyLock::new(|| assets::version(&[STYLES, SCRIPT]));

pub(super) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, "/modules/{name}/graphs", get(show));
    table.open("/graphs.css", assets::file(assets::CSS, STYLES));
    table.open("/graphs.js", assets::file(assets::JAVASCRIPT, SCRIPT));
}

async fn show(visit: Visit, Path(name): Path<String>, Query(query): Query<GraphQuery>) -> Response {
    let (l, cluster_status) = (visit.language, visit.console.cluster_status());
    let Some(module) = cluster_status.module(&name) else { return not_found(&visit, &name) };
    let all = PeriodSamples::of(&visit.console, &name, query.period);
    let whole = sum(&all.samples);
    let has_data = card::replicates(&cluster_status, module);
    let nodes = if has_data { &module.members[..] } else { &[] };
    let title = words::graphs_of(l, &name);
    let source = format!("/api/v1/cluster/modules/{name}/graphs?period={}", query.period.word());
    let labels = [words::protected(l), words::unprotected(l), words::down(l)].join("|");
    let content = html! {
        link rel="stylesheet" href={ "/graphs.css?" (*VERSION) };
        script defer src={ "/graphs.js?" (*VERSION) } {}
        div.head {
            h1 { (title) }
            a href={ "/modules/" (name) } { (words::back(l, &name)) }
            a href={ "/history?module=" (name) } { (page::words::history(l)) }
        }
        div.acts.tight {
            @for period in GraphPeriod::ALL {
                @let label = [words::hour, words::day, words::month][period as usize];
                @let current = (period == query.period).then_some("true");
                a.btn href={ "?period=" (period.word()) } aria-current=[current] { (label(l)) }
            }
        }
        div #graphs data-source=(source) data-states=(labels) data-time=(words::time(l)) {
            (graph("availability", words::availability(l), availability(l, &all, &whole)))
            @if has_data {
                (graph("throughput", words::throughput(l), throughput(l, &all, &whole)))
                (graph("latency", words::latency(l), latency(l, &all, &whole)))
                (graph("resync", words::resync(l), resync(l, &all)))
                (graph("space", words::space(l), space(l, &all, &whole, nodes)))
            }
        }
        section #values .card data-region {
            details { summary { (words::as_table(l)) } (table(l, &all, nodes)) }
        }
    };
    page::whole(&visit, Screen::Graphs, &title, content).into_response()
}

fn graph(id: &str, title: String, summary: Html) -> Html {
    html! {
        section.card {
            h2 { (title) }
            p id=(id) data-region { (summary) }
            div.plot data-graph=(id) data-label=(title) aria-hidden="true" {}
        }
    }
}

fn sum(samples: &[GraphSample]) -> GraphSample {
    let mut sum = GraphSample::at(samples[0].start_ms);
    samples.iter().for_each(|sample| sum.add(sample));
    sum
}

fn span(l: Language, ms: u64) -> String {
    l.span(Duration::from_millis(ms))
}

/// Formats a number with two decimals, given in hundredths.
fn decimal(l: Language, hundredths: u64) -> String {
    let point = if l == Language::En { '.' } else { ',' };
    format!("{}{point}{:02}", hundredths / 100, hundredths % 100)
}

fn milliseconds(l: Language, us: u64) -> String {
    format!("{} ms", decimal(l, (us + 5) / 10))
}

fn rate(l: Language, bytes_per_second: u64) -> String {
    format!("{}/s", l.bytes(bytes_per_second))
}

/// Returns the time between the start of a sample and `end_ms` for which the state is unknown.
fn gap_ms(sample: &GraphSample, end_ms: u64) -> u64 {
    (end_ms - sample.start_ms).saturating_sub(sample.known_ms())
}

/// Describes the availability of a module during the last 30 days.
pub(crate) fn availability_of_month(
    console: &crate::context::Console,
    l: Language,
    module: &str,
) -> Html {
    let all = PeriodSamples::of(console, module, GraphPeriod::Month);
    availability(l, &all, &sum(&all.samples))
}

fn availability(l: Language, all: &PeriodSamples, whole: &GraphSample) -> Html {
    // Round down, so that a period with an outage never reads 100 %.
    let share = (whole.up_ms * 10_000).checked_div(whole.known_ms());
    let Some(share) = share else { return html! { (words::no_samples(l)) } };
    let gap_ms = gap_ms(whole, all.end_ms);
    html! {
        (words::ran(l, decimal(l, share), span(l, whole.known_ms())))
        @if whole.outage_ms() > 0 { " " (words::was_down(l, span(l, whole.outage_ms()))) }
        @if whole.unprotected_ms > 0 {
            " " (words::was_unprotected(l, span(l, whole.unprotected_ms)))
        }
        @if gap_ms > 0 { " " (words::not_measured(l, span(l, gap_ms))) }
    }
}

fn throughput(l: Language, all: &PeriodSamples, whole: &GraphSample) -> Html {
    let peak = all.samples.iter().filter_map(GraphSample::bytes_per_second).max();
    html! {
        @match whole.bytes_per_second().zip(peak) {
            Some((mean, peak)) => {
                (words::sent(l, l.bytes(whole.bytes), rate(l, mean), rate(l, peak)))
            }
            None => (words::no_samples(l)),
        }
    }
}

fn latency(l: Language, all: &PeriodSamples, whole: &GraphSample) -> Html {
    let peak = all.samples.iter().filter_map(GraphSample::added_latency_us).max();
    html! {
        @match whole.added_latency_us().zip(peak) {
            Some((mean, peak)) => (words::waited(l, milliseconds(l, mean), milliseconds(l, peak))),
            None => (words::no_commits(l)),
        }
    }
}

fn resync(l: Language, all: &PeriodSamples) -> Html {
    html! {
        @match all.samples.iter().rfind(|sample| sample.resync_percent().is_some()) {
            Some(last) => { (words::last_resync(l)) " " (moment(last.start_ms)) }
            None => (words::no_resync(l)),
        }
    }
}

fn space(l: Language, all: &PeriodSamples, whole: &GraphSample, nodes: &[String]) -> Html {
    let sentence = |node: &String| {
        let key = node_key(node);
        let values = || all.samples.iter().filter_map(|sample| sample.free_bytes(key));
        Some(words::free(l, node, l.bytes(values().next_back()?), l.bytes(values().min()?)))
    };
    html! {
        @if whole.free[0].0 == 0 { (words::no_samples(l)) }
        (nodes.iter().filter_map(sentence).collect::<Vec<_>>().join(" "))
    }
}

/// Renders the values as a table, newest first. `nodes` is empty if the module replicates nothing.
fn table(l: Language, all: &PeriodSamples, nodes: &[String]) -> Html {
    let mut titles = vec![words::down(l), words::unprotected(l), words::no_data(l)];
    if !nodes.is_empty() {
        titles.extend([words::throughput(l), words::latency(l), words::resync(l)]);
    }
    titles.extend(nodes.iter().map(|node| words::free_on(l, node)));
    let length = all.samples.len().div_ceil(ROWS);
    let cells = |row: &GraphSample| {
        let end_ms = all.end_ms.min(row.start_ms + length as u64 * all.step_ms);
        let time = |ms: u64| (row.known_ms() > 0).then(|| span(l, ms));
        let cells = [
            time(row.outage_ms()),
            time(row.unprotected_ms),
            Some(span(l, gap_ms(row, end_ms))),
            row.bytes_per_second().map(|bytes| rate(l, bytes)),
            row.added_latency_us().map(|us| milliseconds(l, us)),
            row.resync_percent().map(|percent| format!("{percent} %")),
        ];
        let free = nodes.iter().map(|node| Some(l.bytes(row.free_bytes(node_key(node))?)));
        cells.into_iter().chain(free).collect::<Vec<_>>()
    };
    html! {
        table.stack.small {
            thead { tr { th { (words::time(l)) } @for title in &titles { th { (title) } } } }
            @for row in all.samples.chunks(length).rev().map(sum) {
                tr {
                    th { (moment(row.start_ms)) }
                    @for (title, cell) in titles.iter().zip(cells(&row)) {
                        td data-l=(title) { (cell.as_deref().unwrap_or("–")) }
                    }
                }
            }
        }
    }
}
