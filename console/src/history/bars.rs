//! Draws one bar for each server. The bar shows what the server was doing during an incident. The
//! list of steps below the bars gives the same information as text.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use maud::{Html, html};

use super::{
    story::ModuleStory,
    timeline::{NodeActivity, TimelineMarkKind},
    words,
};
use crate::{page::parts::clock, words::Language};

/// The maximum number of changes that are drawn.
const COLUMNS_MAX: usize = 60;
/// Longer periods are drawn as if they had this length. Otherwise an outage of a whole night would
/// hide a failover that took seconds.
const STRETCH_MS_MAX: u64 = 20_000;
/// This share of the width, in percent, shows the state before the incident. The state after the
/// incident gets the same share.
const MARGIN: f64 = 14.0;

/// One segment of a node's bar. `from` is its start, in percent of the width.
struct Stretch {
    activity: NodeActivity,
    from: f64,
    since_ms: Option<u64>,
}

pub(super) fn of(l: Language, story: &ModuleStory, time: Range<u64>) -> Html {
    let changes = story.marks.iter().filter_map(|mark| match mark.kind {
        TimelineMarkKind::Becomes(activity) => Some((mark.at_ms, mark.node, activity)),
        _ => None,
    });
    let moments: BTreeSet<u64> = changes.clone().map(|change| change.0).collect();
    let moments: Vec<u64> = moments.range(time.clone()).copied().take(COLUMNS_MAX).collect();
    let (Some(&first), Some(&last)) = (moments.first(), moments.last()) else { return html! {} };
    let reach = |ms: u64| -> f64 {
        let steps = moments.windows(2).take_while(|pair| pair[1] <= ms);
        steps.map(|pair| ((pair[1] - pair[0]).min(STRETCH_MS_MAX) as f64).sqrt()).sum()
    };
    let scale = (100.0 - 2.0 * MARGIN) / reach(last).max(1.0);
    let before = |activity| vec![Stretch { activity, from: 0.0, since_ms: None }];
    let members = &story.evidence.members;
    let mut bars: Vec<_> = members.iter().map(|_| before(NodeActivity::Unknown)).collect();
    for (at_ms, node, activity) in changes.take_while(|change| change.0 <= last) {
        if at_ms < time.start {
            bars[node] = before(activity);
        } else if bars[node].last().is_some_and(|last| last.activity != activity) {
            let from = MARGIN + reach(at_ms) * scale;
            bars[node].push(Stretch { activity, from, since_ms: Some(at_ms) });
        }
    }
    html! {
        section.card.bars {
            @for (place, (member, bar)) in members.iter().zip(&bars).enumerate() {
                // A former member is shown only in the incidents in which it took part.
                @if place < story.logs.len() || bar.len() > 1 { (drawn(l, &member.name, bar)) }
            }
            p.axis.help { (clock(first)) span { (words::not_to_scale(l)) } (clock(last)) }
        }
    }
}

fn drawn(l: Language, node: &str, bar: &[Stretch]) -> Html {
    let label = |place: usize| {
        let name = shown(l, bar[place].activity).1;
        match bar[place].since_ms.zip(bar.get(place + 1).and_then(|next| next.since_ms)) {
            Some((from, to)) if to - from >= 100 => {
                format!("{name} ({})", l.span(Duration::from_millis(to - from)))
            }
            _ => name,
        }
    };
    let labels: Vec<String> = (0..bar.len()).map(label).collect();
    html! {
        div {
            p { strong { (node) } " " span.help { (labels.join(" → ")) } }
            svg width="100%" height="32" aria-hidden="true" {
                @for (place, stretch) in bar.iter().enumerate() {
                    @let width = bar.get(place + 1).map_or(100.0, |next| next.from) - stretch.from;
                    @let (class, name) = shown(l, stretch.activity);
                    @let [x, wide] = [stretch.from, width].map(|share| format!("{share:.1}%"));
                    svg class=(class) x=(x) width=(wide) {
                        rect width="100%" height="32" {}
                        // Show the label only if it fits. A letter takes about one percent of a
                        // wide page.
                        @if width > name.chars().count() as f64 { text x="6" y="21" { (name) } }
                    }
                }
            }
        }
    }
}

fn shown(l: Language, activity: NodeActivity) -> (&'static str, String) {
    match activity {
        NodeActivity::Runs => ("t-ok full", words::runs(l)),
        NodeActivity::RunsAlone => ("t-warn full", words::runs_alone(l)),
        NodeActivity::Ready => ("t-ok", words::ready(l)),
        NodeActivity::Copies => ("t-warn", words::copies(l)),
        NodeActivity::Changes => ("t-warn", words::changes(l)),
        NodeActivity::Drains => ("t-warn", words::drains(l)),
        NodeActivity::Waits => ("t-warn", words::waits(l)),
        NodeActivity::Stopped => ("t-off", words::stopped(l)),
        NodeActivity::Silent => ("t-bad", words::silent(l)),
        NodeActivity::Unknown => ("t-off", words::not_known(l)),
    }
}
