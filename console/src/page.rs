//! The frame of every page: navigation, the verdict as a strip, and what is shown when the page
//! has lost its node.

pub(crate) mod answer;
pub(crate) mod assets;
pub mod parts;
pub(crate) mod words;

use maud::{DOCTYPE, Markup, html};

use self::parts::{Tone, icon};
use crate::{access, picture::sentences, visit::Visit, words::Language};

/// An entry of the navigation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Screen {
    Overview,
    /// A page below the overview.
    Application,
    History,
    Settings,
    Servers,
    Alarms,
    People,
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

/// A page for a person who is signed in. `content` brings its own `h1`.
pub(crate) fn whole(visit: &Visit, screen: Screen, title: &str, content: Markup) -> Markup {
    let (l, console) = (visit.language, &visit.console);
    let body = html! {
        header.top {
            a.skip href="#content" { (words::skip(l)) }
            span.brand { "Havre" }
            nav aria-label=(words::pages(l)) {
                @for (entry, path, label) in NAVIGATION {
                    a href=(path) aria-current=[(entry == screen).then_some("page")] { (label(l)) }
                }
            }
            div.who {
                span #age data-token=(visit.token) {
                    span.when-live { (words::live_from(l, console.own_name())) }
                    span.when-lost { (words::no_contact(l)) }
                }
                (access::frame(visit))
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

/// A page for somebody who is not signed in. Only its `data-refresh` regions are kept current.
pub(crate) fn bare(language: Language, title: &str, content: Markup) -> Markup {
    let body = html! {
        header.top { span.brand { "Havre" } }
        main { div #content .stacked { (content) } }
    };
    document(language, title, body)
}

fn document(l: Language, title: &str, body: Markup) -> Markup {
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

fn strip(visit: &Visit) -> Markup {
    let picture = visit.console.picture();
    html! {
        div #strip data-region role="status" {
            @if let Some(worst) = picture.modules.first() {
                @let protection = worst.verdict.protection;
                @let tone = Tone::of_module(worst);
                a #verdict .note.(tone.class()) href="/" data-protection=(protection.word()) {
                    (icon(tone))
                    (worst.name) ": " (sentences::of(visit.language, &picture, worst).headline)
                }
            }
        }
    }
}

/// Comes with every page: when it is needed, nobody is there to send it.
fn lost(visit: &Visit) -> Markup {
    let (l, console) = (visit.language, &visit.console);
    // One is enough until the first event brings them all.
    let first = access::news(visit).and_then(|mut news| news.tickets.pop_first());
    let ticket = |node: &str| first.as_ref().filter(|(to, _)| to == node).map(|(_, text)| text);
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
                @for node in console.nodes().iter().filter(|node| *node != console.own_name()) {
                    @let action = access::url_of(console, node) + "/continue";
                    form method="post" action=(action) data-continue=(node) {
                        input type="hidden" name="ticket" value=[ticket(node)];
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
