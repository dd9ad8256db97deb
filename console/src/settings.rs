//! The settings of a module: what would change, and is it right?
//!
//! ```text
//! stored (what runs) + draft (what was typed) -> plan (differences, obstacles) -> apply
//! ```
//! A draft lives in the browser and names the version on which it was made; a `claim` on every node
//! keeps two people from applying at once. `editor`, `form` and `review` are the page, `api` the
//! same for programs. Settings hold passwords, and scripts run as root: only admins see them.

mod api;
mod apply;
pub(crate) mod claim;
mod correction;
mod draft;
mod editor;
mod form;
mod lines;
mod plan;
mod refusal;
mod review;
mod stored;
mod words;

use axum::{
    extract::DefaultBodyLimit,
    routing::{get, post},
};
use havre_core::config::text::TEXT_BYTES_MAX;
use maud::{Markup, html};

use crate::{
    page::{
        self, Screen,
        parts::{Tone, note},
    },
    routes::RouteTable,
    visit::{AccountRole, Visit},
};

/// The largest text, percent-encoded, and the fields beside it.
const BODY_LIMIT: DefaultBodyLimit = DefaultBodyLimit::max(4 * TEXT_BYTES_MAX);

pub(crate) fn routes(table: &mut RouteTable) {
    use AccountRole::{Admin, Monitor};
    table.page(Monitor, "/settings", get(list));
    table.page(Monitor, "/modules/{name}/settings", get(editor::show));
    table.page(Admin, "/modules/{name}/settings", post(review::apply).layer(BODY_LIMIT));
    table.page(Admin, "/modules/{name}/settings/review", post(review::show).layer(BODY_LIMIT));
    api::routes(table);
    claim::routes(table);
}

fn path_of(module: &str) -> String {
    format!("/modules/{module}/settings")
}

async fn list(visit: Visit) -> Markup {
    let (l, cluster_status) = (visit.language, visit.console.cluster_status());
    let mut modules: Vec<_> = cluster_status.modules.iter().collect();
    modules.sort_by_key(|module| &module.name);
    let title = page::words::settings(l);
    let content = html! {
        h1 { (title) }
        div #modules .stacked data-region {
            @if modules.is_empty() { p { (words::nothing_yet(l)) } }
            @for module in modules {
                section.card {
                    div.head {
                        h2 { a href=(path_of(&module.name)) { (module.name) } }
                        span.soft { (module.members.join(", ")) }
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
