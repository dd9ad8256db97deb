//! The page that shows the raw logs of all nodes, newest first, with a search form.

use axum::{
    extract::Query,
    response::{IntoResponse, Response},
};
use havre_runtime::{api::client::escaped, events::time::now_ms, terminal};
use maud::{Markup, html};
use serde::Deserialize;

use super::{
    logs::LogRequest,
    page::{log_path, path, remarks},
    story::{self, StoryEntry},
    words,
};
use crate::{
    history::HistoryState,
    page,
    page::{Screen, answer::not_found, parts::moment},
    visit::Visit,
    words::Language,
};

const LINES_MAX: usize = 150;
const SEARCH_CHARS_MAX: usize = 200;
/// The year 9999. Later times cannot be displayed.
const MOMENT_MS_MAX: u64 = 253_370_764_800_000;

#[derive(Deserialize)]
pub(super) struct LogPageQuery {
    module: String,
    #[serde(default)]
    scripts: bool,
    #[serde(default)]
    search: String,
    after: Option<u64>,
    before: Option<u64>,
}

pub(super) async fn show(visit: Visit, Query(query): Query<LogPageQuery>) -> Response {
    let (l, console, cluster_status) =
        (visit.language, &visit.console, visit.console.cluster_status());
    let Some(module) = cluster_status.module(&query.module) else {
        return not_found(&visit, &query.module);
    };
    let part = LogRequest {
        route: story::log_route(&module.name),
        events_only: false,
        count: LINES_MAX,
        after: query.after,
        before: query.before,
        search: query.search.trim().chars().take(SEARCH_CHARS_MAX).collect(),
    };
    console.state::<HistoryState>().searches.forget_unused();
    let logs =
        story::copies(console, &console.state::<HistoryState>().searches, module, &part).await;
    let mut lines = story::merged(&logs);
    lines.drain(..lines.len().saturating_sub(LINES_MAX));
    let older = (lines.len() == LINES_MAX).then(|| older_path(&query, &lines));
    lines
        .retain(|line| !query.scripts || line.entry.is_output() || line.entry.source == "userplug");
    lines.retain(|line| line.entry.level != 'D');
    let may_grow = query.before.is_none_or(|before| before > now_ms())
        || logs.iter().any(|log| !log.is_current);
    let title = words::log_of(l, &module.name);
    let content = html! {
        div.head { h1 { (title) } a href=(path(&module.name)) { (words::incidents(l)) } }
        (form(l, &query))
        section #log .card data-region data-refresh[may_grow] {
            (remarks(l, module.members.iter().zip(&logs)))
            p.help { (if lines.is_empty() { words::no_lines(l) } else { words::newest_first(l) }) }
            ol.story {
                @for StoryEntry { at_ms, node, entry } in lines.iter().rev() {
                    li {
                        (moment(*at_ms))
                        pre.t-bad[entry.level == 'C'].t-warn[entry.level == 'W'] {
                            b { (module.members[*node]) } " " (entry.level) " "
                            (terminal::line(&entry.text))
                        }
                    }
                }
            }
            @if let Some(older) = older { a href=(older) { (words::older(l)) } }
        }
    };
    page::whole(&visit, Screen::History, &title, content).into_response()
}

fn older_path(query: &LogPageQuery, lines: &[StoryEntry]) -> String {
    // Several entries can have the same millisecond, and the page may end in the middle of them.
    // The next page therefore repeats that millisecond. If one millisecond fills the whole page,
    // move past it, or the same page would come again.
    let before = (lines[0].at_ms + 1).min(lines[lines.len() - 1].at_ms);
    let (log, search) = (log_path(&query.module), escaped(&query.search));
    let after = query.after.map(|after| format!("&after={after}")).unwrap_or_default();
    format!("{log}&scripts={}&search={search}{after}&before={before}", query.scripts)
}

fn form(l: Language, query: &LogPageQuery) -> Markup {
    let limits =
        [("after", query.after, words::from(l)), ("before", query.before, words::until(l))];
    html! {
        form.card action="/history/log" role="search" {
            input type="hidden" name="module" value=(query.module);
            label {
                (words::containing(l))
                input type="search" name="search" value=(query.search) maxlength=(SEARCH_CHARS_MAX);
            }
            div.head {
                label.choice {
                    input type="checkbox" name="scripts" value="true" checked[query.scripts];
                    (words::only_scripts(l))
                }
                @for (name, limit, label) in limits {
                    @if let Some(ms) = limit {
                        label.choice {
                            input type="checkbox" name=(name) value=(ms) checked;
                            (label) (moment(ms.min(MOMENT_MS_MAX)))
                        }
                    }
                }
            }
            div.acts { button #search .main { (words::search(l)) } }
        }
    }
}
