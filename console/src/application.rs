//! The page of one application: its state, the available actions with their consequences, the
//! results of its checks, and maintenance mode.

pub(crate) mod action;
pub(crate) mod maintenance;
mod question;
mod refusal;
mod watched;
mod words;

use axum::{
    extract::Path,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use maud::{Html, html};

use self::action::ActionOffer;
use crate::{
    backup, card,
    cluster_status::{ClusterStatus, ModuleOverview, sentences},
    page,
    page::{
        Screen,
        answer::not_found,
        parts::{Tone, note},
    },
    quarantine,
    routes::RouteTable,
    verification,
    visit::{AccountRole, Visit},
    whatif,
    words::Language,
};

pub(crate) fn routes(table: &mut RouteTable) {
    const ACTION: &str = "/modules/{name}/actions/{action}";
    table.page(AccountRole::Monitor, "/modules/{name}", get(application));
    table.page(AccountRole::Control, ACTION, get(question::ask).post(question::answered));
    table.page(AccountRole::Control, "/modules/{name}/maintenance", post(maintenance::begin));
    table.page(AccountRole::Control, "/modules/{name}/maintenance/end", post(maintenance::end));
}

async fn application(visit: Visit, Path(name): Path<String>) -> Response {
    let (l, cluster_status) = (visit.language, visit.console.cluster_status());
    let Some(module) = cluster_status.module(&name) else { return not_found(&visit, &name) };
    let content = html! {
        div.head {
            h1 { (name) }
            (card::addresses(l, module))
            a href={ "/history?module=" (name) } { (page::words::history(l)) }
            (verification::link(&visit, &cluster_status, module))
            @if card::is_mirror(&cluster_status, module) {
                a href={ "/modules/" (name) "/drill" } { (words::drill(l)) }
            }
            (backup::link(&visit, module))
            (whatif::link(l, module))
            a href={ "/modules/" (name) "/settings" } { (page::words::settings(l)) }
            @if visit.may(AccountRole::Admin) {
                a href={ "/modules/" (name) "/remove" } { (words::remove(l)) }
            }
        }
        section #state .card data-region {
            (verdict(l, &cluster_status, module))
            (backup::notice(&visit, &name))
            (card::servers(l, &cluster_status, module))
        }
        section #actions .card data-region {
            div.head {
                h2 { (words::actions(l)) }
                (quarantine::link(&visit, &cluster_status, module))
                (verification::review(&visit, module))
                (choice(&visit, module))
            }
            (actions(&visit, &ActionOffer::all(&visit, &cluster_status, module)))
        }
        section #watched .card data-region { (watched::table(l, &cluster_status, module)) }
        (maintenance::section(&visit, &cluster_status, module))
    };
    page::whole(&visit, Screen::Application, &name, content).into_response()
}

/// Renders the table of actions. An action that is not possible stays visible, with the reason.
fn actions(visit: &Visit, offers: &[ActionOffer<'_>]) -> Html {
    let table = |rare: bool| {
        html! {
            table.stack.actions {
                @for offer in offers.iter().filter(|offer| offer.kind.is_rare() == rare) {
                    tr {
                        td { div.acts { (offer.button()) } }
                        @match offer.refusal() {
                            Some(why) => td.soft { (why) },
                            None => td { (offer.consequence()) },
                        }
                    }
                }
            }
        }
    };
    html! {
        (table(false))
        details { summary { (words::more_actions(visit.language)) } (table(true)) }
    }
}

/// Renders the verdict of one application, for pages that do not show it as their headline.
pub(crate) fn verdict(
    l: Language,
    cluster_status: &ClusterStatus,
    module: &ModuleOverview,
) -> Html {
    let (texts, protection) = (sentences::of(l, cluster_status, module), module.verdict.protection);
    let word = sentences::protection(l, protection);
    note(
        Tone::of_module(module),
        html! { strong { (word) "." } " " (texts.cause) " " (texts.remedy) },
    )
}

/// Renders the links to the pages for choosing data and for re-enabling the witness, if they apply.
pub(crate) fn choice(visit: &Visit, module: &ModuleOverview) -> Html {
    let (l, must) = (visit.language, ActionOffer::waits_for_choice(module));
    html! {
        @if module.verdict.needs_choice_of_data() && visit.may(AccountRole::Control) {
            a.btn.main[must] href={ "/modules/" (module.name) "/data" } {
                @if must { (words::choose_data(l)) } @else { (words::last_resort(l)) }
            }
        }
        (crate::card::witness::offer(l, module))
    }
}
