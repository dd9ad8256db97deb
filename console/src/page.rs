//! The frame of every page. It contains the navigation and a strip with the worst verdict. It also
//! contains a notice, which appears when the page loses the connection to its node.

pub(crate) mod answer;
pub(crate) mod assets;
mod help;
pub mod parts;
pub(crate) mod words;

use maud::{DOCTYPE, Html, html};

use self::parts::{Tone, icon};
use crate::{
    cluster_status::{ClusterStatus, ModuleOverview, sentences},
    visit::{OtherConsole, Visit},
    words::Language,
};

/// A kind of page. It selects the entry of the navigation and the page of the manual.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Screen {
    Overview,
    /// The page of one application, which is reached from the overview.
    Application,
    Backups,
    Drill,
    WhatIf,
    Graphs,
    History,
    Log,
    Settings,
    Servers,
    Alarms,
    People,
}

impl Screen {
    /// Returns the page of the manual that explains the screen.
    const fn help(self) -> &'static str {
        match self {
            Self::Overview => "verdict",
            Self::Application => "console#actions",
            Self::Backups => "operations/backup",
            Self::Drill => "drill",
            Self::WhatIf => "whatif",
            Self::Graphs => "graphs",
            Self::History => "logs#history",
            Self::Log => "logs#the-log-in-the-console",
            Self::Settings => "settings",
            Self::Servers => "settings#servers",
            Self::Alarms => "alarms",
            Self::People => "accounts",
        }
    }
}

type Label = fn(Language) -> String;

const NAVIGATION: [(Screen, &str, Label); 6] = [
    (Screen::Overview, "/", words::overview),
    (Screen::History, "/history", words::history),
    (Screen::Settings, "/settings", words::settings),
    (Screen::Servers, "/servers", words::servers),
    (Screen::Alarms, "/alarms", words::alarms),
    (Screen::People, "/people", words::people),
];

/// Renders a page for a signed-in user. `content` must contain the page's `h1`.
pub(crate) fn whole(visit: &Visit, screen: Screen, title: &str, content: Html) -> Html {
    let (l, console) = (visit.language, &visit.console);
    let section = if screen == Screen::Log { Screen::History } else { screen };
    let body = html! {
        header.top {
            a.skip href="#content" { (words::skip(l)) }
            span.brand { "Havre" }
            nav aria-label=(words::pages(l)) {
                @for (entry, path, label) in NAVIGATION {
                    a href=(path) aria-current=[(entry == section).then_some("page")] { (label(l)) }
                }
            }
            div.who {
                span #age data-token=(visit.token) {
                    span.when-live { (words::live_from(l, console.own_name())) }
                    span.when-lost { (words::no_contact(l)) }
                }
                (help::link(l, screen.help()))
                (account(visit))
            }
        }
        main {
            (lost(visit))
            div #content .stacked tabindex="-1" {
                @if screen != Screen::Overview { (strip(visit)) }
                (content)
            }
        }
    };
    document(l, title, body)
}

/// Renders a page for a visitor who is not signed in. The page updates itself only while it
/// contains an element that is marked `data-refresh`.
pub(crate) fn bare(language: Language, title: &str, content: Html) -> Html {
    let body = html! {
        header.top { span.brand { "Havre" } div.who { (help::link(language, "console")) } }
        main { div #content .stacked { (content) } }
    };
    document(language, title, body)
}

fn document(l: Language, title: &str, body: Html) -> Html {
    html! {
        (DOCTYPE)
        html lang=(l.code()) {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width,initial-scale=1";
                title { (title) " · Havre" }
                (assets::links())
            }
            body data-unanswered=(words::unanswered(l)) {
                (parts::shapes())
                noscript { p.note.bad { (words::needs_script(l)) } }
                (body)
                footer {
                    select #language aria-label=(words::language(l)) {
                        @for other in Language::ALL {
                            option value=(other.code()) selected[other == l] { (other.own_name()) }
                        }
                    }
                    select #theme aria-label=(words::colours(l)) {
                        option value="" { (words::as_the_system(l)) }
                        option value="light" { (words::light(l)) }
                        option value="dark" { (words::dark(l)) }
                    }
                }
            }
        }
    }
}

/// Renders the name of the signed-in user, and the dialog that unlocks an idle session.
fn account(visit: &Visit) -> Html {
    let l = visit.language;
    html! {
        span #person data-region { (visit.name) " (" (visit.role.word()) ")" }
        button #locked .link type="button" hidden[!visit.is_locked] { (words::buttons_locked(l)) }
        form #signout method="post" action="/signout" { button.link { (words::sign_out(l)) } }
        dialog #unlock aria-labelledby="unlock-title" {
            form.stacked method="post" action="/unlock" {
                h2 #unlock-title { (words::buttons_locked(l)) }
                p { (words::been_away(l)) }
                label {
                    (words::password_of(l, &visit.name))
                    input name="password" type="password" autocomplete="off" required;
                }
                div.acts {
                    button.main { (words::unlock(l)) }
                    button #stay-locked type="button" { (words::only_look(l)) }
                    button form="signout" { (words::somebody_else(l)) }
                }
            }
        }
    }
}

fn strip(visit: &Visit) -> Html {
    let cluster_status = visit.console.cluster_status();
    html! {
        div #strip data-region role="status" {
            @if let Some(worst) = cluster_status.modules.first() {
                @let protection = worst.verdict.protection;
                @let tone = Tone::of_module(worst);
                a #verdict .note.(tone.class()) href="/" data-protection=(protection.word()) {
                    (icon(tone))
                    (headline(visit.language, &cluster_status, worst))
                }
            }
        }
    }
}

/// Returns the headline for all applications. It names an application only if that one needs
/// attention and is not the only one.
pub(crate) fn headline(l: Language, status: &ClusterStatus, worst: &ModuleOverview) -> String {
    let own = || sentences::of(l, status, worst).headline;
    match (status.modules.len(), Tone::of_module(worst)) {
        (1, _) => own(),
        (count, Tone::Ok) => words::all_protected(l, count),
        _ => words::named(l, &worst.name, own()),
    }
}

/// Renders the hidden notice for a lost connection. Every page includes the notice in advance,
/// because the node could not send it after the connection is lost.
fn lost(visit: &Visit) -> Html {
    let (l, console) = (visit.language, &visit.console);
    html! {
        div #lost .stacked role="alert" hidden {
            section.verdict.off {
                (icon(Tone::Off))
                div {
                    h2 { (words::lost(l, console.own_name())) }
                    p { (words::may_be_wrong(l)) " " strong #lost-age aria-live="off" {} }
                }
            }
            div.acts {
                @for OtherConsole { node, url, ticket } in &visit.other_consoles {
                    form method="post" action={ (url) "/continue" } data-continue=(node) {
                        input type="hidden" name="ticket" value=[ticket];
                        @for name in ["to", "draft"] { input type="hidden" name=(name); }
                        button.main { (words::go_on_at(l, node)) }
                    }
                }
                span.help { (words::tries_again(l, console.own_name())) }
            }
        }
        p #ended .note.off role="alert" hidden {
            (icon(Tone::Off)) (words::session_ended(l)) " " a href="" { (words::sign_in_again(l)) }
        }
    }
}
