//! The page for editing a module's settings. Users can edit a form, the XML file or the scripts, or
//! restore an earlier version. `assets/settings.js` keeps the drafts and highlights lines with
//! errors.

use axum::{
    extract::{Path, Query},
    http::HeaderMap,
    response::{IntoResponse, Response},
};
use havre_core::verdict::VerdictCause;
use havre_runtime::{
    api::client::escaped,
    events::time::ms_of_stamp,
    packages::{KEPT, archive::CONFIGURATION},
};
use maud::{Html, html};
use serde::Deserialize;

use super::{
    draft::{SCRIPTS, as_typed, editable},
    form, path_of, plan,
    refusal::SettingsRefusal,
    stored::{LastChange, StoredSettings, text_of},
    words,
};
use crate::{
    access,
    cluster_status::{ClusterStatus, ModuleOverview},
    page::{
        self, Screen,
        answer::not_found,
        parts::{Tone, moment, note},
    },
    visit::{AccountRole, Visit},
    words::Language,
};

#[derive(Clone, Copy, PartialEq, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum EditorView {
    #[default]
    Form,
    File,
    Scripts,
    Versions,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct EditorQuery {
    view: EditorView,
    script: Option<String>,
    /// The version that has just been applied.
    applied: Option<String>,
}

/// Stands in for settings while the session is locked. The page reloads when it is unlocked.
pub(crate) fn withheld(l: Language) -> Html {
    html! { div #withheld { (note(Tone::Off, words::unlock_first(l))) } }
}

pub(super) async fn show(
    visit: Visit,
    Path(name): Path<String>,
    Query(query): Query<EditorQuery>,
    headers: HeaderMap,
) -> Response {
    let (l, cluster_status) = (visit.language, visit.console.cluster_status());
    let Some(module) = cluster_status.module(&name) else { return not_found(&visit, &name) };
    let body = if !visit.may(AccountRole::Admin) {
        note(Tone::Off, words::admins_only(l))
    } else if access::is_locked(&visit) {
        withheld(l)
    } else if headers.contains_key("havre-refresh") {
        // An automatic refresh replaces only the live regions (the elements marked `data-region`),
        // which need nothing from disk.
        html! {}
    } else {
        match StoredSettings::of(&visit.console, &name).await {
            Ok(stored) => editor(l, &name, &stored, &query),
            Err(SettingsRefusal::Unknown(_)) => elsewhere(&visit, module),
            Err(refusal) => note(Tone::Bad, refusal.describe(l)),
        }
    };
    // Whether a change must stop the module on a node depends on the module's state there. Write
    // the states into a live region, so that the page reviews the draft again whenever one of them
    // changes.
    let statuses = module.members.iter().filter_map(|node| cluster_status.status(node, &name));
    let states: String = statuses.map(|one| format!("{} {} ", one.state, one.phase)).collect();
    let title = words::title(l, &name);
    let content = html! {
        div #standing .stacked data-region {
            h1 data-states=(states) { (title) }
            (last_change(&visit, &name))
            (standing(l, &cluster_status, module))
        }
        (body)
    };
    page::whole(&visit, Screen::Settings, &title, content).into_response()
}

pub(super) fn last_change(visit: &Visit, module: &str) -> Html {
    html! {
        @let last = visit.console.shared.get(&LastChange::key(module));
        @if let Some(LastChange { by, at_ms }) = last {
            p.soft { (words::last_change(visit.language, by)) " " (moment(at_ms)) }
        }
    }
}

/// Renders a notice if the state of the module affects changes.
fn standing(l: Language, cluster_status: &ClusterStatus, module: &ModuleOverview) -> Html {
    html! {
        (crate::card::witness::notice(l, module))
        @if plan::is_split(cluster_status, &module.name) {
            div #read-only { (note(Tone::Bad, words::split_brain(l))) }
        } @else if let Some(node) = plan::first_silent(cluster_status, &module.members) {
            (note(Tone::Warn, words::silent(l, node)))
        } @else if plan::is_copying(cluster_status, &module.name) {
            (note(Tone::Warn, words::copying(l)))
        } @else if module.verdict.cause == VerdictCause::AllStopped {
            (note(Tone::Off, words::all_stopped(l)))
        }
    }
}

fn elsewhere(visit: &Visit, module: &ModuleOverview) -> Html {
    let (l, console) = (visit.language, &visit.console);
    html! {
        p { (words::not_here(l, console.own_name())) }
        div.acts {
            @for node in module.members.iter().filter(|node| *node != console.own_name()) {
                a.btn href={ (access::url_of(console, node)) (path_of(&module.name)) } {
                    (page::words::go_on_at(l, node))
                }
            }
        }
    }
}

fn editor(l: Language, module: &str, stored: &StoredSettings, query: &EditorQuery) -> Html {
    let names = stored.package.files.keys().filter_map(|path| path.strip_prefix(SCRIPTS));
    let names: Vec<&str> = names.collect();
    let script = query.script.as_deref().or(names.first().copied());
    let views = [
        (EditorView::Form, "form", words::form(l)),
        (EditorView::File, "file", words::file(l)),
        (EditorView::Scripts, "scripts", words::scripts(l)),
        (EditorView::Versions, "versions", words::versions(l, stored.earlier.len())),
    ];
    let (part, fields) = match (query.view, script) {
        (EditorView::Form, _) => {
            let text = text_of(&stored.package, CONFIGURATION).unwrap_or_default();
            ("form".to_owned(), form::render(l, text))
        }
        (EditorView::File, _) => file(l, stored, CONFIGURATION.to_owned()),
        (EditorView::Scripts, Some(name)) => file(l, stored, format!("{SCRIPTS}{name}")),
        (EditorView::Scripts, None) => Default::default(),
        (EditorView::Versions, _) => ("versions".to_owned(), versions(l, &stored.earlier)),
    };
    let path = path_of(module);
    html! {
        @if query.applied.as_ref() == Some(&stored.version.0) {
            div #applied { (note(Tone::Ok, words::applied(l))) }
        }
        @if stored.edited_on_disk { (note(Tone::Warn, words::edited_on_disk(l))) }
        div.acts.tight {
            @for (view, word, label) in views {
                @let current = (view == query.view).then_some("true");
                a.btn href={ "?view=" (word) } aria-current=[current] { (label) }
            }
            a href={ "/api/v1/settings/" (module) "/package" } download { (words::download(l)) }
            (super::removal::link(l, module))
        }
        @if query.view == EditorView::Scripts { (scripts(l, &names, script)) }
        form #settings .stacked method="post" action=(path) data-check={ (path) "/review" }
            data-into="review" data-part=(part) autocomplete="off" spellcheck="false" {
            // Pressing Enter in a field activates the form's first button. This disabled button
            // comes first, so that Enter cannot stop the application.
            button hidden disabled {}
            input type="hidden" name="base" value=(stored.version.0);
            fieldset { (fields) }
            div #review .stacked aria-live="polite" {}
            div.answer {}
        }
    }
}

fn file(l: Language, stored: &StoredSettings, path: String) -> (String, Html) {
    let markup = match editable(&stored.package, &path) {
        Ok(text) => html! {
            input type="hidden" name="path" value=(path);
            label for="text" { (path) }
            div.editor.mono {
                div #lines aria-hidden="true" {}
                // Browsers drop a newline directly after the opening tag, so add one.
                textarea #text name="text" rows="16" wrap="off" autocapitalize="off" {
                    "\n" (as_typed(text))
                }
            }
        },
        Err(refusal) => note(Tone::Off, refusal.sentence(l)),
    };
    (path, markup)
}

fn scripts(l: Language, names: &[&str], open: Option<&str>) -> Html {
    html! {
        section.card {
            p { (words::about_scripts(l)) }
            div.acts.tight {
                @for name in names {
                    a.btn.mono href={ "?view=scripts&script=" (escaped(name)) }
                        aria-current=[(open == Some(name)).then_some("true")] { (name) }
                }
            }
            details {
                summary { (words::new_script(l)) }
                form.stacked {
                    input type="hidden" name="view" value="scripts";
                    label { (words::script_name(l)) input name="script" required; }
                    div.acts { button { (words::write_it(l)) } }
                }
            }
        }
    }
}

fn versions(l: Language, labels: &[String]) -> Html {
    let replaced_ms = |label: &str| {
        let (date, time) = label.split_once('_')?;
        ms_of_stamp(&format!("{date} {}.000", time.replace('-', ":")))
    };
    html! {
        section.card {
            p { (words::about_versions(l, KEPT)) }
            @if labels.is_empty() { p.soft { (words::no_versions(l)) } }
            @for label in labels {
                label.choice {
                    input type="radio" name="restore" value=(label);
                    span {
                        (words::in_force_until(l)) " "
                        @if let Some(ms) = replaced_ms(label) { (moment(ms)) } @else { (label) }
                    }
                }
            }
        }
    }
}
