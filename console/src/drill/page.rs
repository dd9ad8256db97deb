//! The console's page of drills: the last result, and the forms that begin and schedule a drill.

use std::sync::Arc;

use axum::{
    Form,
    extract::Path,
    http::header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use clap::ValueEnum as _;
use maud::{Html, html};
use serde::Deserialize;

use super::{DrillOptions, DrillSchedule, DrillStatus, DrillWeekday, job, report, schedule, words};
use crate::{
    page::{
        self, Screen,
        answer::{FormAnswer, FormResult, not_found},
        parts::{Tone, command, fact, moment, note},
    },
    routes::RouteTable,
    visit::{AccountRole, Visit},
    words::Language,
};

pub(super) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, "/modules/{name}/drill", get(show));
    table.page(AccountRole::Monitor, "/modules/{name}/drill/report", get(download));
    table.page(AccountRole::Control, "/modules/{name}/drill", post(begin));
    table.page(AccountRole::Admin, "/modules/{name}/drill/schedule", post(plan));
}

fn path_of(module: &str) -> String {
    format!("/modules/{module}/drill")
}

async fn show(visit: Visit, Path(name): Path<String>) -> Response {
    let (l, console) = (visit.language, &visit.console);
    if console.cluster_status().module(&name).is_none() {
        return not_found(&visit, &name);
    }
    let (status, title) = (DrillStatus::of(console, l, &name), words::title(l, &name));
    let content = html! {
        div.head { h1 { (title) } a href={ "/modules/" (name) } { (name) } }
        p { (words::explanation(l)) }
        section #drill .card data-region data-refresh {
            @match &status.drill {
                None => (fact(Tone::Off, words::none_yet(l))),
                Some(drill) => {
                    @let tone = match drill.has_passed() {
                        true => Tone::Ok,
                        false if status.running => Tone::Warn,
                        false => Tone::Bad,
                    };
                    @let headline = report::headline(console, l, drill);
                    (note(tone, html! { (headline) " " (moment(drill.began_ms)) }))
                    (report::steps(l, drill))
                    @if !status.running {
                        div.acts {
                            a.btn href={ (path_of(&name)) "/report" } { (words::download(l)) }
                        }
                    }
                },
            }
            @if let (Some(why), false) = (&status.obstacle, status.running) {
                (fact(Tone::Warn, why))
            }
            @if let Some(next_ms) = status.next_ms {
                (fact(Tone::Off, html! { (words::next(l)) " " (moment(next_ms)) }))
            }
        }
        @if visit.may(AccountRole::Control) { (begin_form(l, &name)) }
        @if visit.may(AccountRole::Admin) { (schedule_form(l, &name, status.schedule)) }
    };
    page::whole(&visit, Screen::Drill, &title, content).into_response()
}

fn option_fields(l: Language, options: DrillOptions) -> Html {
    let fields = [
        ("verify", !options.no_verify, words::verify(l)),
        ("kill", options.kill, words::also_kill(l)),
        ("isolate", options.isolate, words::also_isolate(l)),
    ];
    html! {
        @for (name, is_on, label) in fields {
            label.choice { input type="checkbox" name=(name) checked[is_on]; (label) }
        }
    }
}

fn begin_form(l: Language, name: &str) -> Html {
    html! {
        form #begin .card.stacked method="post" action=(path_of(name)) {
            h2 { (words::begin(l)) }
            (option_fields(l, DrillOptions::default()))
            label.choice { input type="checkbox" name="agreed" required; (words::interrupts(l)) }
            div.acts { button.danger { (words::begin(l)) } }
            (command(l, &format!("havre drill -m {name}")))
        }
    }
}

fn schedule_form(l: Language, name: &str, schedule: Option<DrillSchedule>) -> Html {
    let (weekday, options) = (DrillWeekday::Sunday, DrillOptions::default());
    let shown = schedule.unwrap_or(DrillSchedule { weeks: 0, weekday, hour_utc: 2, options });
    html! {
        form #schedule .card.stacked method="post" action={ (path_of(name)) "/schedule" } {
            h2 { (words::schedule(l)) }
            label {
                (words::weeks(l))
                input type="number" name="weeks" min="0" max="52" value=(shown.weeks) required;
            }
            label {
                (words::day(l))
                select name="weekday" {
                    @for day in DrillWeekday::value_variants() {
                        @let value = format!("{day:?}").to_lowercase();
                        option value=(value) selected[*day == shown.weekday] {
                            (words::weekday(l, *day))
                        }
                    }
                }
            }
            label {
                (words::hour(l))
                input type="number" name="hour" min="0" max="23" value=(shown.hour_utc) required;
            }
            (option_fields(l, shown.options))
            div.acts { button { (words::save_schedule(l)) } }
        }
    }
}

/// The fields of both forms. A checkbox is present if it is ticked.
#[derive(Deserialize)]
struct DrillForm {
    verify: Option<String>,
    kill: Option<String>,
    isolate: Option<String>,
    agreed: Option<String>,
    weeks: Option<u8>,
    weekday: Option<DrillWeekday>,
    hour: Option<u8>,
}

impl DrillForm {
    const fn options(&self) -> DrillOptions {
        let (kill, isolate) = (self.kill.is_some(), self.isolate.is_some());
        DrillOptions { kill, isolate, no_verify: self.verify.is_none() }
    }
}

async fn begin(visit: Visit, Path(name): Path<String>, Form(form): Form<DrillForm>) -> FormResult {
    let (l, console) = (visit.language, Arc::clone(&visit.console));
    form.agreed.as_ref().ok_or_else(|| words::interrupts(l))?;
    console.cluster_status().module(&name).ok_or_else(|| page::words::not_found(l, &name))?;
    let begun = job::begin(console, visit.caller(), l, name.clone(), form.options()).await;
    begun.map_err(|error| format!("{error:#}"))?;
    Ok(FormAnswer::GoTo(path_of(&name)))
}

async fn plan(visit: Visit, Path(name): Path<String>, Form(form): Form<DrillForm>) -> FormResult {
    let (l, console) = (visit.language, &visit.console);
    console.cluster_status().module(&name).ok_or_else(|| page::words::not_found(l, &name))?;
    let chosen = form.weeks.filter(|weeks| *weeks > 0).zip(form.weekday.zip(form.hour));
    let options = form.options();
    let wanted = chosen.map(|(weeks, (weekday, hour_utc))| DrillSchedule {
        weeks,
        weekday,
        hour_utc,
        options,
    });
    let set = schedule::set(console, &visit.caller(), &name, wanted).await;
    set.map_err(|error| format!("{error:#}"))?;
    Ok(FormAnswer::GoTo(path_of(&name)))
}

async fn download(visit: Visit, Path(name): Path<String>) -> Response {
    match report::standalone(&visit.console, visit.language, &name).await {
        Some(page) => {
            let saved = format!("attachment; filename=\"drill-{name}.html\"");
            ([(CONTENT_TYPE, "text/html; charset=utf-8"), (CONTENT_DISPOSITION, &saved)], page)
                .into_response()
        }
        None => not_found(&visit, &name),
    }
}
