//! The console's page of restore points: their timeline, the schedule and the repositories.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, anyhow};
use axum::{
    Form,
    extract::Path,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use havre_runtime::system::tasks;
use maud::{Html, html};
use serde::Deserialize;

use super::{
    BackupJobStatus, BackupPlan, BackupRequest, BackupState, BackupSummary, BackupTask,
    NewRepository, api, jobs, parse_span, plan,
    points::{PointListing, RestorePoint},
    repository, words,
};
use crate::{
    cluster_status::ModuleOverview,
    context::Console,
    page::{
        self, Screen,
        answer::{FormAnswer, FormRefusal, FormResult, not_found},
        parts::{Tone, command, fact, moment, note},
    },
    routes::RouteTable,
    visit::{AccountRole, Visit},
    words::Language,
};

/// A page is fetched again whenever the cluster changes, so its list of points is kept this long.
const LISTING_LIFE: Duration = Duration::from_secs(60);
/// Older points are folded away.
const POINTS_SHOWN: usize = 24;

pub(super) struct CachedListing {
    /// The repository, and the version of the last job's record.
    about: (String, u64),
    read_at: Instant,
    listing: Arc<anyhow::Result<PointListing>>,
}

pub(super) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Control, "/modules/{name}/backups", get(show).post(now));
    table.page(AccountRole::Admin, "/modules/{name}/backups/cancel", post(cancel));
    table.page(AccountRole::Admin, "/modules/{name}/backups/schedule", post(schedule));
    table.page(AccountRole::Admin, "/modules/{name}/backups/repositories", post(add));
    table.page(AccountRole::Control, "/backup-repositories/{name}/test", post(test));
    table.page(AccountRole::Admin, "/backup-repositories/{name}/sheet", post(sheet));
}

pub(super) fn path_of(module: &str) -> String {
    format!("/modules/{module}/backups")
}

pub(super) fn refusal(error: anyhow::Error) -> FormRefusal {
    format!("{error:#}").into()
}

/// Renders the link to this page, if the application replicates data.
pub(crate) fn link(visit: &Visit, module: &ModuleOverview) -> Html {
    let replicates = module.installed.as_ref().is_some_and(|it| it.config.rfs.is_some());
    html! {
        @if cfg!(target_os = "linux") && replicates && visit.may(AccountRole::Control) {
            a href=(path_of(&module.name)) { (words::restore_points(visit.language)) }
        }
    }
}

/// Renders the age of the newest point, if the application has points or a schedule.
pub(crate) fn notice(visit: &Visit, module: &str) -> Html {
    let summary = plan::summary(&visit.console, module);
    html! { @if summary.is_worth_showing() { (age(visit.language, &summary)) } }
}

fn age(l: Language, summary: &BackupSummary) -> Html {
    let tone = match (&summary.plan, &summary.newest) {
        _ if summary.needs_attention() || summary.restore_failure.is_some() => Tone::Warn,
        (Some(_), Some(_)) => Tone::Ok,
        _ => Tone::Off,
    };
    fact(tone, summary.sentence(l))
}

pub(super) async fn listing(console: &Console, module: &str) -> Arc<anyhow::Result<PointListing>> {
    let Some(name) = jobs::default_repository(console, module) else {
        return Arc::new(Err(anyhow!("choose a repository in the schedule")));
    };
    let about = (name, jobs::activity_version(console, module));
    let mut listings = console.state::<BackupState>().listings.lock().await;
    let is_fresh = |it: &&CachedListing| it.about == about && it.read_at.elapsed() < LISTING_LIFE;
    if let Some(cached) = listings.get(module).filter(is_fresh) {
        return Arc::clone(&cached.listing);
    }
    let own = module.to_owned();
    let listing = Arc::new(match repository::named(console, &about.0) {
        Ok(it) => {
            repository::with_restic(console, it, move |it| PointListing::read(it, &own)).await
        }
        Err(error) => Err(error),
    });
    let cached = CachedListing { about, read_at: Instant::now(), listing: Arc::clone(&listing) };
    listings.insert(module.to_owned(), cached);
    listing
}

async fn show(visit: Visit, Path(name): Path<String>) -> Response {
    let (l, console) = (visit.language, &visit.console);
    let Some(module) = console.cluster_status().module(&name).cloned() else {
        return not_found(&visit, &name);
    };
    let job = match jobs::activity(console, &name) {
        Some(it) => console.client(&it.node).get(&api::job_path(&name)).await.ok().flatten(),
        None => None,
    };
    let (has_repository, title) = (!repository::all(console).is_empty(), words::title(l, &name));
    let listing = listing(console, &name).await;
    let summary = plan::summary(console, &name);
    let content = html! {
        div.head { h1 { (title) } a href={ "/modules/" (name) } { (name) } }
        p { (words::explanation(l)) }
        (state(&visit, &name, &summary, job))
        @if has_repository {
            form #now .card.stacked method="post" action=(path_of(&name)) {
                label { (words::point_name(l)) input name="name" maxlength="64"; }
                div.acts { button.main { (words::make_now(l)) } }
                (command(l, &format!("havre backup now -m {name}")))
            }
            section #points .card data-region {
                h2 { (words::timeline(l)) }
                @match &*listing {
                    Ok(listing) => (timeline(l, &name, &listing.points)),
                    Err(error) => (fact(Tone::Warn, format!("{error:#}"))),
                }
            }
            @if visit.may(AccountRole::Admin) { (schedule_form(&visit, &module, summary.plan)) }
        }
        (repositories(&visit))
        @if visit.may(AccountRole::Admin) { (add_form(l, &name)) }
    };
    page::whole(&visit, Screen::Backups, &title, content).into_response()
}

fn state(visit: &Visit, name: &str, summary: &BackupSummary, job: Option<BackupJobStatus>) -> Html {
    let (l, job) = (visit.language, job.unwrap_or_default());
    html! {
        section #state .card data-region data-refresh[job.running] {
            (age(l, summary))
            @for step in job.steps.iter().chain(&job.progress) { p.help lang="en" { (step) } }
            @if summary.restore_failure.is_some() {
            } @else if let Some(why) = &job.failure {
                (note(Tone::Bad, html! { span lang="en" { (why) } }))
            } @else if let Some(failure) = jobs::restore_failure(&visit.console, name) {
                (note(Tone::Bad, html! {
                    (words::restore_failed(l, name)) " " (moment(failure.time_ms)) " "
                    span lang="en" { (failure.why) }
                }))
            }
            @if job.running {
                (fact(Tone::Off, words::is_running(l)))
                @if visit.may(AccountRole::Admin) {
                    form #cancel method="post" action={ (path_of(name)) "/cancel" } {
                        button { (words::cancel(l)) }
                    }
                }
            }
        }
    }
}

fn timeline(l: Language, module: &str, points: &[RestorePoint]) -> Html {
    let table = |points: &[RestorePoint]| {
        html! {
            table.compact {
                thead { tr { @for title in words::columns(l).split('|') { th { (title) } } } }
                @for point in points {
                    tr {
                        th {
                            a href={ (path_of(module)) "/points/" (point.short_id()) } {
                                (moment(point.time_ms))
                            }
                        }
                        td { (point.name.as_deref().unwrap_or_default()) }
                        td { (point.node) }
                        td { (l.bytes(point.bytes)) }
                    }
                }
            }
        }
    };
    let (newer, older) = points.split_at(points.len().min(POINTS_SHOWN));
    html! {
        @if newer.is_empty() { (fact(Tone::Off, words::none_yet(l))) } @else { (table(newer)) }
        @if !older.is_empty() {
            details { summary { (words::older(l, older.len())) } (table(older)) }
        }
    }
}

fn span_text(seconds: u64) -> String {
    let units = [(86_400, 'd'), (3_600, 'h'), (60, 'm')];
    let (size, unit) =
        units.into_iter().find(|it| seconds.is_multiple_of(it.0)).unwrap_or((1, 's'));
    format!("{}{unit}", seconds / size)
}

fn schedule_form(visit: &Visit, module: &ModuleOverview, plan: Option<BackupPlan>) -> Html {
    let l = visit.language;
    let usual = BackupPlan { every_s: 3_600, keep_s: 30 * 86_400, ..BackupPlan::default() };
    let shown = plan.as_ref().unwrap_or(&usual);
    let rfs = module.installed.iter().filter_map(|it| it.config.rfs.as_ref());
    let directories = Vec::from_iter(rfs.flat_map(|it| &it.directories).map(|it| &it.dir));
    html! {
        form #schedule .card.stacked method="post" action={ (path_of(&module.name)) "/schedule" } {
            h2 { (words::schedule(l)) }
            label {
                (words::repository(l))
                select name="repository" {
                    @for name in repository::all(&visit.console).keys() {
                        option value=(name) selected[*name == shown.repository] { (name) }
                    }
                    option value="" { (words::no_schedule(l)) }
                }
            }
            label {
                (words::every(l))
                input name="every" value=(span_text(shown.every_s)) required;
            }
            label { (words::keep(l)) input name="keep" value=(span_text(shown.keep_s)) required; }
            @for path in directories.iter().filter(|_| directories.len() > 1) {
                label.choice {
                    input type="checkbox" name="skip" value=(path.display())
                        checked[shown.skipped.contains(path)];
                    (words::skip(l, path.display()))
                }
            }
            div.acts { button { (words::save_schedule(l)) } }
        }
    }
}

fn repositories(visit: &Visit) -> Html {
    let l = visit.language;
    html! {
        div #repositories .stacked data-region {
            @for (name, one) in repository::all(&visit.console) {
                section.card aria-label=(name) {
                    h2 { (words::repository(l)) " " (name) }
                    p { code { (one.shown_location()) } }
                    @if !one.append_only { (fact(Tone::Warn, words::can_delete(l))) }
                    form id={ "test-" (name) } method="post"
                        action={ "/backup-repositories/" (name) "/test" } {
                        div.acts { button { (words::test(l)) } }
                    }
                    @if visit.may(AccountRole::Admin) {
                        form id={ "sheet-" (name) } method="post"
                            action={ "/backup-repositories/" (name) "/sheet" } {
                            div.acts { button { (words::show_sheet(l)) } }
                        }
                    }
                }
            }
        }
    }
}

fn add_form(l: Language, module: &str) -> Html {
    html! {
        form #add .card.stacked method="post" action={ (path_of(module)) "/repositories" } {
            h2 { (words::add_repository(l)) }
            label { (words::name(l)) input name="name" maxlength="64" required; }
            label {
                (words::location(l))
                input name="location" placeholder="rest:https://backup.example.org/shop" required;
            }
            label {
                (words::password(l))
                input name="password" type="password" autocomplete="new-password";
            }
            label { (words::variables(l)) textarea name="environment" rows="2" {} }
            label.choice {
                input type="checkbox" name="append_only" value="true";
                (words::append_only(l))
            }
            div.acts { button { (words::add_repository(l)) } }
        }
    }
}

#[derive(Deserialize)]
struct PointForm {
    name: String,
}

async fn now(visit: Visit, Path(module): Path<String>, Form(form): Form<PointForm>) -> FormResult {
    let name = Some(form.name.trim().to_owned()).filter(|name| !name.is_empty());
    let request = BackupRequest { repository: None, task: BackupTask::Point { name } };
    jobs::begin(&visit.console, &visit.caller(), &module, request).await.map_err(refusal)?;
    Ok(FormAnswer::GoTo(path_of(&module)))
}

async fn cancel(visit: Visit, Path(module): Path<String>) -> FormResult {
    jobs::cancel(&visit.console, &visit.caller(), &module).await.map_err(refusal)?;
    Ok(FormAnswer::GoTo(path_of(&module)))
}

async fn schedule(
    visit: Visit,
    Path(module): Path<String>,
    Form(fields): Form<Vec<(String, String)>>,
) -> FormResult {
    let values = |key: &'static str| fields.iter().filter(move |it| it.0 == key).map(|it| &it.1);
    let span = |key| values(key).next().context(key).and_then(|it| parse_span(it)).map_err(refusal);
    let wanted = match values("repository").find(|name| !name.is_empty()) {
        Some(repository) => Some(BackupPlan {
            repository: repository.clone(),
            every_s: span("every")?,
            keep_s: span("keep")?,
            skipped: values("skip").map(Into::into).collect(),
            since_ms: 0,
        }),
        None => None,
    };
    let known = visit.console.cluster_status().module(&module).is_some();
    known.then_some(()).ok_or_else(|| page::words::not_found(visit.language, &module))?;
    plan::set(&visit.console, &visit.caller(), &module, wanted).await.map_err(refusal)?;
    Ok(FormAnswer::GoTo(path_of(&module)))
}

async fn add(
    visit: Visit,
    Path(module): Path<String>,
    Form(new): Form<NewRepository>,
) -> FormResult {
    let (console, caller) = (Arc::clone(&visit.console), visit.caller());
    let added = tasks::spawn(async move { repository::add(&console, &caller, new).await });
    let added = added.await.expect("the task is never aborted").map_err(refusal)?;
    Ok(FormAnswer::Show(html! {
        (note(Tone::Ok, words::print_sheet(visit.language)))
        pre lang="en" { (added.recovery_sheet()) }
        a.btn.main href=(path_of(&module)) { (words::go_on(visit.language)) }
    }))
}

async fn sheet(visit: Visit, Path(name): Path<String>) -> FormResult {
    let repository = repository::named(&visit.console, &name).map_err(refusal)?;
    visit.console.note(&visit.caller(), &format!("backup repository sheet {name}"), "accepted");
    Ok(FormAnswer::Show(html! { pre lang="en" { (repository.recovery_sheet()) } }))
}

async fn test(visit: Visit, Path(name): Path<String>) -> FormResult {
    let results = repository::test(&visit.console, &name).await.map_err(refusal)?;
    Ok(FormAnswer::Show(html! {
        @for result in results {
            @match result.failure {
                None => (fact(Tone::Ok, words::reaches(visit.language, result.node))),
                Some(why) => (fact(Tone::Bad, format!("{}: {why}", result.node))),
            }
        }
    }))
}
