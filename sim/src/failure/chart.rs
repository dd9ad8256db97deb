//! Draws a chart of one time window of a run. The chart has lanes (rows of bars) for each
//! machine, and markers for the faults and the violation.
//!
//! The chart is not an image. Its bars are HTML boxes with positions in per cent, so their labels
//! stay readable at any page width.

use std::{cmp::Reverse, collections::BTreeMap, ops::Range};

use maud::{Html, html};

use super::{
    acts,
    lanes::{BarTone, Lane, Lanes, OPEN, Stretch},
    seconds, story,
};
use crate::{net::HostId, plan::PlanStep, time::SimTime};

/// The maximum number of bars in one chart, divided evenly among its lanes.
const BARS_MAX: usize = 1_500;
/// If steps are close together, their markers are spread over this many rows.
const MARKER_ROWS: usize = 3;
/// The width that a step marker needs, in per cent of the chart's width.
const MARKER_WIDTH: f64 = 3.5;
/// A bar shows its label only if it is at least this wide, in per cent of the chart's width.
const LABEL_WIDTH_MIN: f64 = 3.5;
const TICKS_MAX: u64 = 10;

pub(super) struct Chart<'a> {
    /// The steps that get a marker, each with its number and time.
    pub(super) steps: &'a [(usize, SimTime, &'a PlanStep)],
    pub(super) violated: Option<SimTime>,
    /// The time after which the state is unknown.
    pub(super) end: SimTime,
    pub(super) machine: &'a dyn Fn(HostId) -> String,
    pub(super) lanes: &'a Lanes,
    /// The time range that the chart shows. It must not be empty.
    pub(super) window: Range<SimTime>,
}

impl Chart<'_> {
    pub(super) fn render(&self, title: &str) -> Html {
        let limit = BARS_MAX / self.lanes.values().map(BTreeMap::len).sum::<usize>().max(1);
        let mut all = self.lanes.values().flat_map(BTreeMap::values);
        let crowded = all.any(|stretches| self.within(stretches).len() > limit);
        html! {
            h2 { (title) }
            .scrolls tabindex="0" role="group" aria-label=(title) {
                .chart {
                    .lane { span { "seconds" } div { (self.ticks()) } }
                    @for (row, marks) in self.marks().iter().enumerate() {
                        .lane.marks {
                            span { @if row == 0 { "faults, commands" } }
                            div { @for (_, mark) in marks { (mark) } }
                        }
                    }
                    @for (host, lanes) in self.lanes {
                        .machine {
                            b { ((self.machine)(*host)) }
                            @for (lane, stretches) in lanes { (self.lane(*lane, stretches, limit)) }
                        }
                    }
                    @if let Some(at) = self.violated.filter(|at| self.window.contains(at)) {
                        .over { b.violation style=(self.left(at)) { "violated" } }
                    }
                }
            }
            @if crowded {
                p.note { "A crowded row shows only its " (limit) " longest bars." }
            }
        }
    }

    fn within<'s>(&self, stretches: &'s [Stretch]) -> Vec<&'s Stretch> {
        let Range { start, end } = self.window;
        stretches.iter().filter(|stretch| stretch.until > start && stretch.from < end).collect()
    }

    fn lane(&self, lane: Lane, stretches: &[Stretch], limit: usize) -> Html {
        let mut shown = self.within(stretches);
        // Always keep the bar that covers the time of the violation.
        let at = self.violated.unwrap_or(self.end);
        shown.sort_by_key(|bar| Reverse(((bar.from..=bar.until).contains(&at), bar.lasts())));
        shown.truncate(limit);
        shown.sort_by_key(|bar| (bar.from, bar.until));
        let name = match lane {
            Lane::Service => "service",
            Lane::State => "state",
            Lane::Application => "application",
            Lane::Address => "address",
            Lane::Share => "share",
            Lane::Heartbeats => "no heartbeat from",
        };
        html! { .lane { span { (name) } div { @for stretch in shown { (self.bar(stretch)) } } } }
    }

    fn bar(&self, stretch: &Stretch) -> Html {
        let Stretch { from, until, tone, label } = stretch;
        let width = self.place(self.end.min(*until)) - self.place(*from);
        let style = format!("{};width:{width:.2}%", self.left(*from));
        let until = if *until == OPEN { "the end".to_owned() } else { seconds(*until) };
        let title = format!("{label}: {} to {until}", seconds(*from));
        let class = match tone {
            BarTone::Serves => "serves",
            BarTone::Follows => "follows",
            BarTone::Changes => "changes",
            BarTone::Blocked => "blocked",
            BarTone::Down => "down",
        };
        html! {
            i class=(class) style=(style) title=(title) { @if width >= LABEL_WIDTH_MIN { (label) } }
        }
    }

    /// Returns rows of step markers with their positions. Each marker links to the table of steps.
    /// If the markers do not all fit, later steps take priority.
    fn marks(&self) -> Vec<Vec<(f64, Html)>> {
        let mut rows: Vec<Vec<(f64, Html)>> = vec![Vec::new(); MARKER_ROWS];
        for (number, at, step) in self.steps.iter().copied().rev() {
            if !acts(step) || !self.window.contains(&at) {
                continue;
            }
            let place = self.place(at);
            let is_free = |row: &&mut Vec<(f64, Html)>| {
                row.last().is_none_or(|(next, _)| next - place >= MARKER_WIDTH)
            };
            let Some(row) = rows.iter_mut().find(is_free) else { continue };
            let mark = html! {
                a href={ "#step" (number) } style=(self.left(at)) title=(story::step(step)) {
                    (number)
                }
            };
            row.push((place, mark));
        }
        rows.retain(|row| !row.is_empty());
        rows
    }

    /// Renders the labels of the time axis. Their spacing is 1, 2 or 5 times a power of ten.
    fn ticks(&self) -> Html {
        let (start, end) = (self.window.start.as_micros(), self.window.end.as_micros());
        let mut spans = (3..18).flat_map(|power| [1, 2, 5].map(|digit| digit * 10_u64.pow(power)));
        let span = spans.find(|span| (end - start) / span < TICKS_MAX).unwrap_or(u64::MAX);
        html! {
            @for micros in (start.div_ceil(span)..=end / span).map(|count| count * span) {
                small style=(self.left(SimTime::from_micros(micros))) { (micros as f64 / 1e6) }
            }
        }
    }

    fn left(&self, at: SimTime) -> String {
        format!("left:{:.2}%", self.place(at))
    }

    /// Returns the horizontal position of a time, in per cent of the chart's width.
    fn place(&self, at: SimTime) -> f64 {
        let Range { start, end } = self.window;
        (at.min(end) - start).div_duration_f64(end - start) * 100.0
    }
}
