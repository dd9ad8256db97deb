//! Formats forecasts as text and as one HTML page.

use std::time::Duration;

use havre_runtime::terminal;
use maud::{Html, html};

use super::{Advice, DataLoss, Forecast, ForecastRow, PersonNeeded};

const HEADINGS: [&str; 5] = ["Fault", "Runs on", "Outage", "Lost", "Person needed"];
const DANGEROUS: &str =
    "Unsafe pairs of safe faults, apart from outages after a fault on each node";

/// Selects the pairs of faults that the text lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListedPairs {
    Dangerous,
    All,
}

fn seconds(span: Duration) -> String {
    let seconds = span.as_secs_f64();
    if seconds < 10.0 { format!("{seconds:.1}") } else { format!("{seconds:.0}") }
}

pub(super) fn span(span: Duration) -> String {
    format!("{} s", seconds(span))
}

pub(super) fn range(shortest: Duration, longest: Duration) -> String {
    match seconds(shortest) {
        low if low == seconds(longest) => span(longest),
        low => format!("{low} to {}", span(longest)),
    }
}

fn cells(row: &ForecastRow) -> [String; 5] {
    let outage = match row.outage {
        None => "until repaired".to_owned(),
        Some(it) if it.max_ms == 0 => "none".to_owned(),
        Some(it) => range(Duration::from_millis(it.min_ms), Duration::from_millis(it.max_ms)),
    };
    let loss = match row.loss {
        DataLoss::Nothing => "nothing",
        DataLoss::AcknowledgedWrites => "acknowledged writes",
        DataLoss::SplitBrain => "split brain: one node's writes",
    };
    let person = match row.person {
        PersonNeeded::No => "no",
        PersonNeeded::ForProtection => "to restore protection",
        PersonNeeded::ToRepair => "yes, to repair",
        PersonNeeded::ToRepairAndCommand => "yes, to repair and start",
    };
    let nodes = if row.runs_on.is_empty() { "no node".to_owned() } else { row.runs_on.join(", ") };
    [row.description.replace(", and The ", ", and the "), nodes, outage, loss.into(), person.into()]
}

/// Returns the sentences of a piece of advice, each with the descriptions of its faults.
fn sentences<'a>(forecast: &'a Forecast, advice: &Advice) -> Vec<(String, Vec<&'a str>)> {
    let sentence = |(codes, one, many): (&Vec<String>, &str, &str)| {
        let rows = forecast.single_faults.iter().filter(|row| codes.contains(&row.faults[0]));
        let result = match codes.len() {
            0 => return None,
            1 => format!("this row {one}"),
            count => format!("these {count} rows {many}"),
        };
        Some((format!("{}, {result}:", advice.change), rows.map(|it| &*it.description).collect()))
    };
    let safe = (&advice.become_safe, "becomes safe", "become safe");
    let shorter = (&advice.become_shorter, "gets a shorter outage", "get shorter outages");
    [safe, shorter].into_iter().filter_map(sentence).collect()
}

fn summary(forecast: &Forecast) -> String {
    let count = |rows: &[ForecastRow]| rows.iter().filter(|row| row.is_safe()).count();
    let attended =
        |rows: &[ForecastRow]| rows.iter().filter(|row| row.person != PersonNeeded::No).count();
    format!(
        "The service survives {} of {} single faults and {} of {} pairs without losing data. A \
         person is needed for {} of the single faults and {} of the pairs.",
        count(&forecast.single_faults),
        forecast.single_faults.len(),
        count(&forecast.pairs),
        forecast.pairs.len(),
        attended(&forecast.single_faults),
        attended(&forecast.pairs)
    )
}

fn text_table<'a>(rows: impl Iterator<Item = &'a ForecastRow>) -> String {
    let lines = [HEADINGS.map(str::to_owned)].into_iter().chain(rows.map(cells));
    let lines = Vec::from_iter(lines.map(|line| line.map(|it| terminal::line(&it).to_string())));
    let width = |column: usize| lines.iter().map(|line| line[column].chars().count()).max();
    let widths = [0, 1, 2, 3, 4].map(|column| width(column).unwrap_or(0));
    let text = |line: &[String; 5]| {
        let cells = line.iter().zip(widths).map(|(cell, width)| format!("  {cell:width$}"));
        String::from_iter(cells).trim_end().to_owned() + "\n"
    };
    lines.iter().map(text).collect()
}

/// Formats a forecast for the terminal.
pub fn text(forecast: &Forecast, listed: ListedPairs) -> String {
    let mut text = format!("{}: {}\n", forecast.module, summary(forecast));
    text.extend(forecast.assumptions.iter().map(|it| format!("  {}\n", terminal::line(it))));
    text += &format!("\nSingle faults\n{}", text_table(forecast.single_faults.iter()));
    if listed == ListedPairs::All {
        text += &format!("\nPairs of faults\n{}", text_table(forecast.pairs.iter()));
    } else if forecast.dangerous_pairs().next().is_some() {
        text += &format!("\n{DANGEROUS}\n{}", text_table(forecast.dangerous_pairs()));
    }
    text += if forecast.advice.is_empty() { "" } else { "\nAdvice\n" };
    for (sentence, faults) in forecast.advice.iter().flat_map(|it| sentences(forecast, it)) {
        text += &format!("  {sentence}\n");
        text.extend(faults.iter().map(|it| format!("    {}\n", terminal::line(it))));
    }
    text
}

fn table<'a>(label: &str, rows: impl Iterator<Item = &'a ForecastRow>) -> Html {
    html! {
        .scrolls tabindex="0" role="group" aria-label=(label) {
            table.forecast {
                tr { @for heading in HEADINGS { th { (heading) } } }
                @for row in rows {
                    tr.blocked[!row.is_safe()] { @for cell in cells(row) { td { (cell) } } }
                }
            }
        }
    }
}

fn section(forecast: &Forecast) -> Html {
    html! {
        h1 { "What if: " (forecast.module) }
        p { strong { (summary(forecast)) } }
        ul.note { @for assumption in &forecast.assumptions { li { (assumption) } } }
        h2 { "Single faults" }
        (table("Single faults", forecast.single_faults.iter()))
        @if forecast.dangerous_pairs().next().is_some() {
            h2 { (DANGEROUS) }
            (table(DANGEROUS, forecast.dangerous_pairs()))
        }
        details { summary { "All pairs of faults" } (table("All pairs", forecast.pairs.iter())) }
        @if !forecast.advice.is_empty() { h2 { "Advice" } }
        @for (sentence, faults) in forecast.advice.iter().flat_map(|it| sentences(forecast, it)) {
            p { (sentence) }
            ul { @for fault in faults { li { (fault) } } }
        }
    }
}

/// Returns a page that needs no other file.
pub fn page(forecasts: &[Forecast]) -> String {
    let content = html! { @for forecast in forecasts { (section(forecast)) } };
    let page = crate::failure::standalone("Havre: what if", &content);
    page.into_string()
}
