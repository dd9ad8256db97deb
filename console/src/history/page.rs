//! The history page: the details of one incident, above the list of all incidents.

use std::{ops::Range, time::Duration};

use axum::{
    extract::Query,
    response::{IntoResponse, Response},
};
use havre_core::event::EventKind;
use havre_runtime::{api::client::escaped, events::time::now_ms};
use maud::{Html, html};
use serde::Deserialize;

use super::{
    bars,
    logs::LogCopy,
    story::{self, ModuleStory},
    telling::{self, STEPS_MAX},
    words,
};
use crate::{
    cluster_status::sentences,
    page,
    page::{
        Screen,
        answer::not_found,
        parts::{Tone, clock, fact, moment, note},
    },
    visit::Visit,
    words::Language,
};

/// The maximum number of incidents in the list.
const LISTED_MAX: usize = 30;
/// The smallest clock offset that the page mentions.
const OFFSET_MS_MIN: u64 = 500;
/// How long the page keeps polling after an event. Polling is needed because not every event
/// changes the cluster status.
const LIVELY_MS: u64 = 30_000;
/// How much of the log is shown before and after an incident.
const CONTEXT_MS: u64 = 2_000;

#[derive(Deserialize)]
pub(super) struct IncidentQuery {
    module: Option<String>,
    /// The approximate start of the incident. An exact match is not needed, because correcting the
    /// nodes' clocks shifts the times slightly.
    at: Option<u64>,
}

pub(super) async fn show(visit: Visit, Query(query): Query<IncidentQuery>) -> Response {
    let (l, cluster_status) = (visit.language, visit.console.cluster_status());
    let title = page::words::history(l);
    let name = query.module.or_else(|| Some(cluster_status.modules.first()?.name.clone()));
    let Some(name) = name else {
        let content = html! { div #history data-region { h1 { (words::nothing_yet(l)) } } };
        return page::whole(&visit, Screen::History, &title, content).into_response();
    };
    let Some(story) = story::of(&visit.console, &name).await else {
        return not_found(&visit, &name);
    };
    let distance =
        |place: &usize| story.incidents[*place].began_ms.abs_diff(query.at.unwrap_or(u64::MAX));
    let chosen = (0..story.incidents.len()).min_by_key(distance);
    let is_lively = story.logs.iter().any(|log| !log.is_current)
        || story.evidence.events.last().is_some_and(|last| last.at_ms + LIVELY_MS > now_ms());
    let mut names: Vec<&String> =
        cluster_status.modules.iter().map(|module| &module.name).collect();
    names.sort();
    let members = story.evidence.members.iter().map(|member| &member.name);
    let content = html! {
        div #history .stacked data-region data-refresh[is_lively] {
            @if names.len() > 1 {
                div.acts.tight {
                    @for other in names {
                        @let current = (*other == name).then_some("true");
                        a.btn href=(path(other)) aria-current=[current] { (other) }
                    }
                }
            }
            @match chosen {
                Some(place) => (heading(l, &story, place)),
                None => h1 { (words::nothing_yet(l)) },
            }
            (remarks(l, members.zip(&story.logs)))
            @if let Some(place) = chosen {
                (bars::of(l, &story, telling::time_of(&story, place)))
                (steps(&visit, &story, place))
            }
            (list(l, &story, chosen))
        }
    };
    page::whole(&visit, Screen::History, &title, content).into_response()
}

pub(super) fn path(module: &str) -> String {
    format!("/history?module={}", escaped(module))
}

pub(super) fn log_path(module: &str) -> String {
    format!("/history/log?module={}", escaped(module))
}

/// Renders notices about nodes whose log is missing or whose clock differs.
pub(super) fn remarks<'a>(
    l: Language,
    logs: impl Iterator<Item = (&'a String, &'a LogCopy)>,
) -> Html {
    html! {
        @for (node, log) in logs {
            @let offset = log.offset_ms.unwrap_or(0);
            @let span = l.span(Duration::from_millis(offset.unsigned_abs()));
            @if log.is_missing() {
                (note(Tone::Off, words::part_missing(l, node)))
            } @else if log.offset_ms.is_none() {
                p.help { (words::clock_not_known(l, node)) }
            } @else if offset.unsigned_abs() >= OFFSET_MS_MIN {
                @let say = if offset > 0 { words::clock_fast } else { words::clock_slow };
                p.help { (say(l, node, span)) }
            }
        }
    }
}

fn heading(l: Language, story: &ModuleStory, place: usize) -> Html {
    let incident = &story.incidents[place];
    html! {
        div {
            p.soft { (story.evidence.module) " · " (moment(incident.began_ms)) }
            h1 { (telling::headline(l, incident)) }
            p { (telling::consequences(l, incident)) }
        }
    }
}

fn steps(visit: &Visit, story: &ModuleStory, place: usize) -> Html {
    let (l, cluster_status, module) =
        (visit.language, visit.console.cluster_status(), &story.evidence.module);
    let Range { start, end } = telling::time_of(story, place);
    let mut log = format!("{}&after={}", log_path(module), start.saturating_sub(CONTEXT_MS));
    if let Some(before) = end.checked_add(CONTEXT_MS) {
        log += &format!("&before={before}");
    }
    let steps = telling::steps(l, story, place);
    // Show the date for later steps, because an incident may last for days.
    let time = |ms: u64| if ms - start < 3_600_000 { clock(ms) } else { moment(ms) };
    html! {
        section.card {
            div.head {
                h2 { (words::main_steps(l)) }
                a #everything href=(log) { (words::everything(l)) }
                a #output href={ (log) "&scripts=true" } { (words::output_of_scripts(l)) }
            }
            ol.story {
                @for step in &steps {
                    @let text = html! {
                        (step.text)
                        @if let Some(EventKind::ScriptEnded { .. }) = step.event.kind() {
                            " " a href={ (log) "&scripts=true" } { (words::output_of_scripts(l)) }
                        }
                    };
                    li { (time(step.event.at_ms)) (fact(step.tone, text)) }
                }
                @if steps.len() == STEPS_MAX { li { "…" a href=(log) { (words::everything(l)) } } }
                @if let Some(ended) = story.incidents[place].ended_ms {
                    li { (time(ended)) strong { (fact(Tone::Ok, words::all_in_service(l))) } }
                } @else if let Some(now) = cluster_status.module(module) {
                    @if end == u64::MAX {
                        @let headline = sentences::of(l, &cluster_status, now).headline;
                        @let text = html! { a href="/" { (headline) } };
                        li { strong { (words::now(l)) } (fact(Tone::of_module(now), text)) }
                    }
                }
            }
        }
    }
}

fn list(l: Language, story: &ModuleStory, chosen: Option<usize>) -> Html {
    let module = &story.evidence.module;
    html! {
        section.card {
            div.head {
                h2 { (words::incidents(l)) }
                a href=(log_path(module)) { (words::search_the_log(l)) }
            }
            @if let Some(since) = story.calm_since_ms() {
                p { (words::no_failure_since(l)) " " (moment(since)) }
            }
            ol.story {
                @for (place, one) in story.incidents.iter().enumerate().rev().take(LISTED_MAX) {
                    @let current = (chosen == Some(place)).then_some("true");
                    @let text = html! {
                        a href={ (path(module)) "&at=" (one.began_ms) } aria-current=[current] {
                            (telling::headline(l, one))
                        }
                        br; span.help { (telling::consequences(l, one)) }
                    };
                    li { (moment(one.began_ms)) (fact(telling::tone(one), text)) }
                }
            }
        }
    }
}
