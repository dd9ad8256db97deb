//! Serves the user manual, which is compiled into the program, so that help needs no internet
//! connection and matches the running release. The manual is public, so it needs no sign-in.

mod markdown;

use axum::{
    extract::Path,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use maud::{Html, html};

use super::{bare, words};
use crate::words::Language;

macro_rules! manual {
    ($($page:literal)*) => {
        [$(($page, include_str!(concat!("../../../docs/user/", $page, ".md")))),*]
    };
}

/// The pages of `docs/user` that concern the console's users. A link to any other page becomes
/// plain text.
const PAGES: &[(&str, &str)] = &manual! {
    "verdict" "operations/everyday" "operations/patching" "operations/failure" "alarms" "drill"
    "operations/backup" "operations/replacing" "updates" "troubleshooting" "operations/support"
    "how-it-works" "setup" "witness" "removal" "console" "settings" "accounts" "receivers" "graphs"
    "logs" "api" "guarantees" "copies" "verify" "differences" "disks" "measuring"
    "operations/ports" "networks" "farms" "load-balancers" "checkers" "whatif" "windows/disks"
    "windows/differences" "special-cases" "reference/messages" "limits"
};

/// Renders the link to a page of the manual, such as `logs#history`. It opens a new tab, so that
/// the user's input is kept.
pub(super) fn link(l: Language, topic: &str) -> Html {
    html! { a #help href={ "/help/" (topic) } target="_blank" { (words::help(l)) } }
}

pub(super) async fn show(l: Language, Path(name): Path<String>) -> Response {
    let found = PAGES.iter().find(|(page, _)| *page == name);
    let title = found.map_or_else(|| words::not_found(l, &name), |(_, text)| title_of(text).into());
    let content = html! {
        @match found {
            Some((_, text)) => {
                @if l != Language::En { p.help { (words::manual_in_english(l)) } }
                article.card.manual lang="en" { (markdown::render(text, &|to| target(&name, to))) }
            }
            None => h1 { (title) },
        }
        nav.card aria-label=(words::help(l)) {
            a href="/" { (words::overview(l)) }
            ul.columns lang="en" {
                @for (page, text) in PAGES {
                    li { a href={ "/help/" (page) } { (title_of(text)) } }
                }
            }
        }
    };
    let status = if found.is_some() { StatusCode::OK } else { StatusCode::NOT_FOUND };
    (status, bare(l, &title, content)).into_response()
}

fn title_of(text: &str) -> &str {
    text.lines().next().unwrap_or_default().trim_start_matches("# ")
}

/// Returns the URL for a link on the page `from`, or `None` if the console does not serve it.
fn target(from: &str, link: &str) -> Option<String> {
    let (file, anchor) = link.split_at(link.find('#').unwrap_or(link.len()));
    if file.is_empty() {
        return Some(anchor.to_owned());
    }
    let mut path: Vec<&str> = from.split('/').collect();
    path.pop();
    for part in file.strip_suffix(".md")?.split('/') {
        if part == ".." {
            path.pop()?;
        } else {
            path.push(part);
        }
    }
    let page = path.join("/");
    PAGES.iter().any(|(known, _)| *known == page).then(|| format!("/help/{page}{anchor}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_resolved_within_the_manual() {
        let from = |link| target("operations/backup", link);
        assert_eq!(from("../logs.md#history").as_deref(), Some("/help/logs#history"));
        assert_eq!(from("ports.md").as_deref(), Some("/help/operations/ports"));
        assert_eq!([from("../../logs.md"), from("javascript:alert(1)")], [None, None]);
    }

    #[test]
    fn the_manual_uses_only_markdown_that_the_console_can_show() {
        for (name, text) in PAGES {
            let html = markdown::render(text, &|link| target(name, link)).into_string();
            let prose = html.split("<code>").map(|part| part.rsplit("</code>").next());
            let prose: String = prose.flatten().collect();
            for left_over in ["](", "**", "`", "|---", "<p>#", "<p>|"] {
                assert!(!prose.contains(left_over), "{name}: {left_over} in {prose}");
            }
        }
    }
}
