//! The page that shows the raw logs of all nodes, newest first, with filters and a download.

use std::{
    fmt::Write as _,
    time::{Duration, UNIX_EPOCH},
};

use axum::{
    extract::Query,
    http::header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use futures_util::future::join_all;
use havre_runtime::{
    api::client::escaped,
    events::time::{now_ms, stamp},
    packages::check_name,
    terminal,
};
use maud::{Html, html};
use serde::Deserialize;

use super::{
    logs::{self, LogFilter, LogRequest},
    page::{path, remarks},
    story::{self, StoryEntry},
    words,
};
use crate::{
    cluster_status::ModuleOverview,
    history::HistoryState,
    page,
    page::{Screen, answer::not_found, parts::moment},
    visit::Visit,
    words::Language,
};

const LINES_MAX: usize = 150;
/// The maximum number of lines in a download.
const DOWNLOAD_LINES_MAX: usize = 10_000;
const SEARCH_CHARS_MAX: usize = 200;

#[derive(Clone, Deserialize)]
pub(super) struct LogPageQuery {
    module: String,
    /// The name of one node, or empty for all nodes.
    #[serde(default)]
    node: String,
    #[serde(default)]
    level: logs::LeastLevel,
    #[serde(default)]
    scripts: bool,
    #[serde(default)]
    search: String,
    after: Option<u64>,
    before: Option<u64>,
}

impl LogPageQuery {
    fn request(&self, count: usize) -> LogRequest {
        LogRequest {
            module: Some(self.module.clone()),
            filter: LogFilter { level: self.level, scripts: self.scripts, events: false },
            count,
            after: self.after,
            before: self.before,
            search: self.search.trim().chars().take(SEARCH_CHARS_MAX).collect(),
        }
    }

    fn nodes(&self, module: &ModuleOverview) -> Vec<String> {
        let wanted = |node: &&String| self.node.is_empty() || **node == self.node;
        module.members.iter().filter(wanted).cloned().collect()
    }

    fn url(&self, path: &str) -> String {
        let [module, node, search] = [&self.module, &self.node, &self.search].map(|s| escaped(s));
        let (level, scripts) = (self.level.word(), self.scripts);
        let limits = [("after", self.after), ("before", self.before)];
        let limits =
            limits.map(|(name, ms)| ms.map_or(String::new(), |ms| format!("&{name}={ms}")));
        format!(
            "{path}?module={module}&node={node}&level={level}&scripts={scripts}&search={search}"
        ) + &limits.concat()
    }
}

pub(super) async fn show(visit: Visit, Query(query): Query<LogPageQuery>) -> Response {
    let (l, console, cluster_status) =
        (visit.language, &visit.console, visit.console.cluster_status());
    let Some(module) = cluster_status.module(&query.module) else {
        return not_found(&visit, &query.module);
    };
    let (nodes, searches) = (query.nodes(module), &console.state::<HistoryState>().searches);
    searches.forget_unused();
    let logs = story::copies(console, searches, &nodes, &query.request(LINES_MAX)).await;
    let mut lines = story::merged(&logs, console.own_name());
    lines.drain(..lines.len().saturating_sub(LINES_MAX));
    let older = (lines.len() == LINES_MAX).then(|| older_path(&query, &lines));
    let may_grow = query.before.is_none_or(|before| before > now_ms())
        || logs.iter().any(|log| !log.is_current);
    let title = words::log_of(l, &module.name);
    let content = html! {
        div.head { h1 { (title) } a href=(path(&module.name)) { (words::incidents(l)) } }
        (form(l, &query, module))
        section #log .card data-region data-refresh[may_grow] {
            (remarks(l, nodes.iter().zip(&logs)))
            div.head {
                p.help {
                    (if lines.is_empty() { words::no_lines(l) } else { words::newest_first(l) })
                }
                a #download href=(query.url("/history/log/download")) download {
                    (words::download(l))
                }
            }
            ol.story {
                @for StoryEntry { at_ms, node, entry } in lines.iter().rev() {
                    li {
                        (moment(*at_ms))
                        pre.t-bad[entry.level == 'C'].t-warn[entry.level == 'W'] {
                            b { (nodes[*node]) } " " (entry.level) " "
                            (terminal::line(&entry.text))
                        }
                    }
                }
            }
            @if let Some(older) = older { a href=(older) { (words::older(l)) } }
        }
    };
    page::whole(&visit, Screen::Log, &title, content).into_response()
}

/// Returns the matching lines as a text file, oldest first. The file begins with a remark on
/// anything that is missing from it.
pub(super) async fn download(visit: Visit, Query(query): Query<LogPageQuery>) -> Response {
    let (l, console, cluster_status) =
        (visit.language, &visit.console, visit.console.cluster_status());
    let module = cluster_status.module(&query.module).filter(|one| check_name(&one.name).is_ok());
    let Some(module) = module else { return not_found(&visit, &query.module) };
    let (nodes, request) = (query.nodes(module), query.request(DOWNLOAD_LINES_MAX + 1));
    let logs = join_all(nodes.iter().map(|node| logs::fetch(console, node, &request))).await;
    let mut lines = story::merged(&logs, console.own_name());
    let missing = nodes.iter().zip(&logs).filter(|(_, log)| !log.is_current);
    let mut text: String =
        missing.map(|(node, _)| format!("# {}\n", words::part_missing(l, node))).collect();
    if lines.len() > DOWNLOAD_LINES_MAX {
        lines.drain(..lines.len() - DOWNLOAD_LINES_MAX);
        text += &format!("# {}\n", words::only_last_lines(l, DOWNLOAD_LINES_MAX));
    }
    for StoryEntry { at_ms, node, entry } in lines {
        let time = stamp(UNIX_EPOCH + Duration::from_millis(at_ms));
        let (source, message) = (terminal::line(&entry.source), terminal::line(&entry.text));
        let (time, node, level) = (&time[..23], &nodes[node], entry.level);
        writeln!(text, "| {time} UTC | {node} | {source} | {level} | {message}")
            .expect("a string accepts any text");
    }
    let saved = format!("attachment; filename=\"{}.log\"", module.name);
    ([(CONTENT_TYPE, "text/plain; charset=utf-8"), (CONTENT_DISPOSITION, &saved)], text)
        .into_response()
}

fn older_path(query: &LogPageQuery, lines: &[StoryEntry]) -> String {
    // Several entries can have the same millisecond, and the page may end in the middle of them.
    // The next page therefore repeats that millisecond. If one millisecond fills the whole page,
    // move past it, or the same page would come again.
    let before = (lines[0].at_ms + 1).min(lines[lines.len() - 1].at_ms);
    LogPageQuery { before: Some(before), ..query.clone() }.url("/history/log")
}

fn form(l: Language, query: &LogPageQuery, module: &ModuleOverview) -> Html {
    let limits =
        [("after", query.after, words::from(l)), ("before", query.before, words::until(l))];
    let levels = [words::all_levels, words::from_events, words::from_warnings, words::critical];
    html! {
        form.card action="/history/log" role="search" {
            input type="hidden" name="module" value=(query.module);
            div.columns {
                label {
                    (words::server(l))
                    select name="node" {
                        option value="" { (words::all_servers(l)) }
                        @for node in &module.members {
                            option selected[*node == query.node] { (node) }
                        }
                    }
                }
                label {
                    (words::level(l))
                    select name="level" {
                        @for (level, label) in logs::LeastLevel::ALL.into_iter().zip(levels) {
                            option value=(level.word()) selected[level == query.level] {
                                (label(l))
                            }
                        }
                    }
                }
                @for (name, limit, label) in limits {
                    label {
                        (label) input type="datetime-local" step="1" name=(name) data-ms=[limit];
                    }
                }
            }
            label {
                (words::containing(l))
                input type="search" name="search" value=(query.search) maxlength=(SEARCH_CHARS_MAX);
            }
            div.acts {
                button #search .main { (words::search(l)) }
                label.choice {
                    input type="checkbox" name="scripts" value="true" checked[query.scripts];
                    (words::only_scripts(l))
                }
            }
        }
    }
}
