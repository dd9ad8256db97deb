//! The editor for a module's settings. It validates a change, shows its effect, and applies it.
//!
//! ```text
//! stored (active settings) + draft (user's edits) -> plan (differences, obstacles) -> apply
//! ```
//! A draft is kept in the browser, and names the version that it is based on. A `claim` on every
//! node prevents two users from applying changes at the same time. `editor`, `form` and `review`
//! make up the page, and `api` offers the same functions to programs. `items` adds and removes
//! folders, addresses, ports and checkers. `trial` runs the `preflight` checks on the servers, and
//! `removal` removes a whole module. `resumption` starts a module whose change was interrupted.
//!
//! Only admins can see settings, because settings contain passwords and scripts run as root.

mod api;
mod apply;
pub(crate) mod claim;
mod correction;
mod draft;
mod editor;
mod form;
mod items;
mod lines;
mod plan;
pub(crate) mod preflight;
pub(crate) mod refusal;
mod removal;
pub(crate) mod resumption;
mod review;
mod stored;
mod trial;
mod words;

use axum::{
    extract::{DefaultBodyLimit, Query},
    routing::{get, post},
};
pub(crate) use editor::withheld;
use havre_core::config::text::TEXT_BYTES_MAX;
pub(crate) use items::title_of;
use maud::{Html, html};
pub(crate) use refusal::SettingsRefusal;

use crate::{
    page::{
        self, Screen,
        parts::{Tone, note},
    },
    routes::RouteTable,
    visit::{AccountRole, Visit},
};

/// The size limit for a request body. It leaves space for the largest allowed text in
/// percent-encoded form, plus the other fields.
const BODY_LIMIT: DefaultBodyLimit = DefaultBodyLimit::max(4 * TEXT_BYTES_MAX);

pub(crate) fn routes(table: &mut RouteTable) {
    use AccountRole::{Admin, Monitor};
    table.page(Monitor, "/settings", get(list));
    table.page(Monitor, "/modules/{name}/settings", get(editor::show));
    table.page(Admin, "/modules/{name}/settings", post(review::apply).layer(BODY_LIMIT));
    table.page(Admin, "/modules/{name}/settings/review", post(review::show).layer(BODY_LIMIT));
    table.page(Admin, "/modules/{name}/settings/preflight", post(trial::show).layer(BODY_LIMIT));
    table.page(
        Admin,
        "/modules/{name}/settings/folder",
        post(trial::make_folder).layer(BODY_LIMIT),
    );
    preflight::routes(table);
    removal::routes(table);
    api::routes(table);
    claim::routes(table);
}

fn path_of(module: &str) -> String {
    format!("/modules/{module}/settings")
}

async fn list(visit: Visit, Query(notice): Query<removal::RemovalNotice>) -> Html {
    let (l, cluster_status) = (visit.language, visit.console.cluster_status());
    let mut modules: Vec<_> = cluster_status.modules.iter().collect();
    modules.sort_by_key(|module| &module.name);
    let title = page::words::settings(l);
    let content = html! {
        h1 { (title) }
        div #modules .stacked data-region {
            (notice.render(l, &cluster_status))
            @if modules.is_empty() { p { (words::nothing_yet(l)) } }
            @for module in modules {
                section.card {
                    div.head {
                        h2 { a href=(path_of(&module.name)) { (module.name) } }
                        span.soft { (module.members.join(", ")) }
                        @if visit.may(AccountRole::Admin) { (removal::link(l, &module.name)) }
                    }
                    (editor::last_change(&visit, &module.name))
                }
            }
        }
        @if visit.may(AccountRole::Admin) {
            div.acts { a.btn.main href="/setup" { (words::protect_another(l)) } }
        } @else {
            (note(Tone::Off, words::admins_only(l)))
        }
    };
    page::whole(&visit, Screen::Settings, &title, content)
}
