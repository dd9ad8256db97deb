//! Renders the page of a timeline without a violation: a simulated run that has passed, or the
//! journals of real nodes.

use std::{ops::Range, time::Duration};

use havre_runtime::events::text::{self, EventNames};
use maud::{Html, html};

use super::{chart::Chart, lanes, seconds, story};
use crate::{fact::Fact, net::HostId, time::SimTime};

const MESSAGES_MAX: usize = 2_000;
/// The second chart begins this long before the last takeover, and ends half as long after it.
const CLOSE: Duration = Duration::from_secs(10);

/// One timeline on a page.
#[derive(Debug)]
pub struct ShownTimeline<'a> {
    pub title: String,
    pub note: String,
    /// The facts in time order. Those before `from` only set the state at the beginning.
    pub facts: &'a [(SimTime, Fact)],
    pub from: SimTime,
    /// The names of the nodes, in the order of their numbers. Empty for simulated nodes.
    pub names: &'a [String],
}

impl ShownTimeline<'_> {
    fn machine(&self, host: HostId) -> String {
        let named = (0..).zip(self.names).find(|(number, _)| HostId::node(*number) == host);
        named.map_or_else(|| story::machine(host).to_owned(), |(_, name)| name.clone())
    }

    fn words(&self, fact: &Fact) -> String {
        match fact {
            Fact::Event(_, event) if !self.names.is_empty() => {
                text::text(event, &EventNames { nodes: self.names.to_vec() })
            }
            other => story::plain_words(other),
        }
    }

    pub fn render(&self) -> Html {
        let shown = &self.facts[self.facts.partition_point(|(at, _)| *at < self.from)..];
        let end = shown.last().map_or(self.from, |(at, _)| *at);
        let (lanes, machine) = (lanes::of(self.facts, end, self.names), |host| self.machine(host));
        let chart = |window: Range<SimTime>| {
            let margin = ((window.end - window.start) / 20).max(Duration::from_millis(1));
            let window = window.start..window.end + margin;
            Chart { lanes: &lanes, window, end, steps: &[], violated: None, machine: &machine }
        };
        let takeover = shown.iter().rev().find(|(_, fact)| story::is_takeover(fact)).map(|it| it.0);
        let messages = Vec::from_iter(shown.iter().filter(|(_, fact)| story::matters(fact)));
        let omitted = messages.len().saturating_sub(MESSAGES_MAX);
        html! {
            h1 { (self.title) }
            p { (self.note) }
            (chart(self.from..end).render("Timeline"))
            @if let Some(at) = takeover.filter(|_| end - self.from > CLOSE * 3) {
                @let start = SimTime::ZERO + at.since(SimTime::ZERO).saturating_sub(CLOSE);
                (chart(start.max(self.from)..end.min(at + CLOSE / 2)).render("The last takeover"))
            }
            h2 { "Messages that mattered" }
            @if omitted > 0 { p.note { "Earlier messages left out: " (omitted) "." } }
            table.messages {
                tr { th.number { "seconds" } th { "machine and message" } }
                @for (at, fact) in &messages[omitted..] {
                    tr.warns[story::warns(fact)] {
                        td.number { (seconds(*at)) }
                        td {
                            @if let Some(host) = fact.host() { b.host { (self.machine(host)) } " " }
                            (self.words(fact))
                        }
                    }
                }
            }
        }
    }
}
