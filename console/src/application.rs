//! One application: what can I do here? Actions with their consequences, what is watched, and
//! maintenance.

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
use maud::{Markup, html};

use self::action::ActionOffer;
use crate::{
    card, overview, page,
    page::{Screen, answer::not_found},
    quarantine,
    routes::RouteTable,
    verification,
    visit::{AccountRole, Visit},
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
            a href={ "/modules/" (name) "/settings" } { (page::words::settings(l)) }
        }
        section #state .card data-region {
            (overview::verdict(l, &cluster_status, module))
            (card::servers(l, &cluster_status, module))
        }
        section #actions .card data-region {
            div.head {
                h2 { (words::actions(l)) }
                (quarantine::link(&visit, &cluster_status, module))
                (verification::review(&visit, module))
                (overview::choice(&visit, module))
            }
            (actions(&visit, &ActionOffer::all(&visit, &cluster_status, module)))
        }
        section #watched .card data-region { (watched::table(l, &cluster_status, module)) }
        (maintenance::section(&visit, &cluster_status, module))
    };
    page::whole(&visit, Screen::Application, &name, content).into_response()
}

/// An action that is not possible stays in sight, with the reason.
fn actions(visit: &Visit, offers: &[ActionOffer<'_>]) -> Markup {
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
