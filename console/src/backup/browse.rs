//! The console's page of one restore point: its files, and the forms that restore them.

use std::path::PathBuf;

use axum::{
    Form,
    extract::{Path, Query},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use maud::{Html, html};
use serde::Deserialize;

use super::{
    BackupRequest, BackupTask, jobs,
    page::{listing, path_of, refusal},
    points::{self, ENTRIES_MAX, RestorePoint, StoredEntry},
    repository, words,
};
use crate::{
    page::{
        self, Screen,
        answer::{FormAnswer, FormResult, not_found},
        parts::{Tone, command, fact, moment},
    },
    routes::RouteTable,
    visit::{AccountRole, Visit},
    words::Language,
};

pub(super) fn routes(table: &mut RouteTable) {
    const PATH: &str = "/modules/{name}/backups/points/{id}";
    table.page(AccountRole::Control, PATH, get(show));
    table.page(AccountRole::Admin, PATH, post(restore));
}

#[derive(Deserialize)]
struct EntryQuery {
    path: Option<PathBuf>,
}

async fn find(visit: &Visit, module: &str, id: &str) -> Option<RestorePoint> {
    visit.console.cluster_status().module(module)?;
    (*listing(&visit.console, module).await).as_ref().ok()?.named(id).cloned()
}

async fn show(
    visit: Visit,
    Path((module, id)): Path<(String, String)>,
    Query(EntryQuery { path }): Query<EntryQuery>,
) -> Response {
    let (l, console) = (visit.language, &visit.console);
    let Some(point) = find(&visit, &module, &id).await else { return not_found(&visit, &id) };
    let only = point.directories.first().filter(|_| point.directories.len() == 1);
    let path = path.filter(|it| it.is_absolute()).or(only.cloned());
    let entries = match (repository::named(console, &point.repository), path.clone()) {
        (Ok(repository), Some(path)) => {
            let id = point.id.clone();
            repository::with_restic(console, repository, move |it| points::entries(it, &id, &path))
                .await
        }
        (found, _) => found.map(|_| {
            let top =
                |path: &PathBuf| StoredEntry { path: path.clone(), kind: "dir".into(), size: None };
            point.directories.iter().map(top).collect()
        }),
    };
    let title = words::point_title(l, &module, point.short_id());
    let action = format!("{}/points/{}", path_of(&module), point.short_id());
    let content = html! {
        div.head { h1 { (title) } a href=(path_of(&module)) { (words::restore_points(l)) } }
        p { (moment(point.time_ms)) " · " (point.node) " · " (l.bytes(point.bytes)) }
        section #files .card {
            @if let Some(path) = &path {
                h2 { (path.display()) }
                @if let Some(above) = path.parent().filter(|_| !point.directories.contains(path)) {
                    (link(above, &words::folder_above(l)))
                }
            }
            @match &entries {
                Ok(entries) => (table(l, entries)),
                Err(error) => (fact(Tone::Warn, format!("{error:#}"))),
            }
        }
        @if visit.may(AccountRole::Admin) {
            @if let Some(path) = &path { (extract_form(&visit, &action, path, &point)) }
            (restore_form(l, &action, &module, &point))
        }
    };
    page::whole(&visit, Screen::Backups, &title, content).into_response()
}

fn link(path: &std::path::Path, text: &str) -> Html {
    let encoded =
        String::from_iter(form_urlencoded::byte_serialize(path.as_os_str().as_encoded_bytes()));
    html! { a href={ "?path=" (encoded) } { (text) } }
}

fn table(l: Language, entries: &[StoredEntry]) -> Html {
    html! {
        table.compact {
            @for StoredEntry { path, kind, size } in entries {
                @let name = path.file_name().unwrap_or_default().display();
                tr {
                    th { (link(path, &format!("{name}{}", if kind == "dir" { "/" } else { "" }))) }
                    td { @if let Some(size) = size { (l.bytes(*size)) } }
                }
            }
        }
        @if entries.len() == ENTRIES_MAX { (fact(Tone::Off, words::only_first(l, ENTRIES_MAX))) }
    }
}

fn extract_form(visit: &Visit, action: &str, path: &std::path::Path, point: &RestorePoint) -> Html {
    let l = visit.language;
    html! {
        form #extract .card.stacked method="post" action=(action) {
            h2 { (words::restore_files(l)) }
            label { (words::file_or_folder(l)) input name="path" value=(path.display()) required; }
            label {
                (words::into(l, visit.console.own_name()))
                input name="into" value={ "/srv/restored-" (point.short_id()) } required;
            }
            div.acts { button { (words::restore_files(l)) } }
        }
    }
}

fn restore_form(l: Language, action: &str, module: &str, point: &RestorePoint) -> Html {
    html! {
        form #restore .card.stacked method="post" action=(action) {
            h2 { (words::restore_all(l)) }
            label.choice { input type="checkbox" name="save" checked; (words::save_first(l)) }
            label.choice { input type="checkbox" name="agreed" required; (words::replaces(l)) }
            div.acts { button.danger { (words::restore_all(l)) } }
            (command(l, &format!("havre backup restore -m {module} --point {}", point.short_id())))
        }
    }
}

/// The fields of both forms. A checkbox is present if it is ticked.
#[derive(Deserialize)]
struct RestoreForm {
    path: Option<PathBuf>,
    into: Option<PathBuf>,
    save: Option<String>,
    agreed: Option<String>,
}

async fn restore(
    visit: Visit,
    Path((module, id)): Path<(String, String)>,
    Form(form): Form<RestoreForm>,
) -> FormResult {
    let l = visit.language;
    let point = find(&visit, &module, &id).await.ok_or_else(|| page::words::not_found(l, &id))?;
    let repository = Some(point.repository.clone());
    let task = match form.path.zip(form.into) {
        Some((path, into)) => BackupTask::Extract { point, path, into },
        None => {
            form.agreed.ok_or_else(|| words::replaces(l))?;
            BackupTask::Restore { point: Some(point), saves_first: form.save.is_some() }
        }
    };
    let request = BackupRequest { repository, task };
    jobs::begin(&visit.console, &visit.caller(), &module, request).await.map_err(refusal)?;
    Ok(FormAnswer::GoTo(path_of(&module)))
}
