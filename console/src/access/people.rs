//! The Accounts page, which shows the accounts with their roles, and the audit log (`record`).
//! `forms` has the forms that change accounts.

pub(super) mod forms;
mod record;
pub(super) mod words;

use axum::{extract::RawQuery, routing::get};
use maud::{Html, html};

use super::{
    accounts,
    changes::{self, AccessChange},
    directory::{self, DirectorySettings},
    provider, tokens, trust,
};
use crate::{
    page::{
        self, Screen,
        answer::{FormAnswer, FormResult},
        parts::{Tone, note},
    },
    routes::RouteTable,
    visit::{AccountRole, Visit},
    words::Language,
};

pub(super) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, "/people", get(show));
    forms::routes(table);
    record::routes(table);
}

/// Applies the change that a form requests, then returns to the Accounts page.
pub(super) async fn carry_out(visit: &Visit, change: AccessChange) -> FormResult {
    let made = change.make(&visit.console, visit.caller()).await;
    made.map_err(|error| error.in_form(visit.language))?;
    Ok(saved(visit).await)
}

async fn saved(visit: &Visit) -> FormAnswer {
    changes::spread(&visit.console).await;
    FormAnswer::GoTo("/people?saved".to_owned())
}

async fn show(visit: Visit, RawQuery(query): RawQuery) -> Html {
    let l = visit.language;
    let record = record::card(&visit).await;
    let content = html! {
        @if query.as_deref() == Some("saved") { (note(Tone::Ok, words::saved(l))) }
        section #accounts .card data-region {
            h1 { (words::who_may(l)) }
            @if visit.may(AccountRole::Admin) {
                (all_accounts(&visit))
            } @else {
                p { (visit.name) " · " (rights(l, visit.role)) }
            }
            @if accounts::named(&visit.console.shared, &visit.name).is_ok() {
                p { a href="/people/password" { (words::own_password(l)) } }
            }
            p { (trust::link(l)) }
        }
        (record)
    };
    page::whole(&visit, Screen::People, &page::words::people(l), content)
}

/// Warns about the nodes that do not get changes at the moment.
pub(super) fn unreached_nodes(visit: &Visit) -> Html {
    let cluster_status = visit.console.cluster_status();
    html! {
        @for node in cluster_status.nodes.iter().filter(|node| node.silence.is_some()) {
            (note(Tone::Warn, super::words::unreached(visit.language, &node.name)))
        }
    }
}

fn all_accounts(visit: &Visit) -> Html {
    let (l, shared) = (visit.language, &visit.console.shared);
    html! {
        (unreached_nodes(visit))
        table.stack {
            thead { tr { th { (super::words::name(l)) } th { (words::may(l)) } td {} } }
            tbody {
                @for (name, account) in accounts::all(shared) {
                    tr {
                        th scope="row" { (name) }
                        td { (rights(l, account.role)) }
                        td {
                            a href={ "/people/accounts/" (name) } {
                                (words::change(l)) span.sr-only { " " (name) }
                            }
                        }
                    }
                }
            }
        }
        div.acts { a.btn.main href="/people/accounts" { (words::add(l)) } }
        p {
            a href=(directory::page::PATH) { (directory::words::title(l)) }
            @if let Some(set) = shared.get::<DirectorySettings>(directory::KEY) {
                " " code { (set.servers) }
            }
        }
        p {
            a href=(provider::page::PATH) { (provider::words::title(l)) }
            @if let Some(issuer) = provider::issuer(shared) { " " code { (issuer) } }
        }
        p { a href=(tokens::page::PATH) { (tokens::words::title(l)) } }
    }
}

fn rights(l: Language, role: AccountRole) -> Html {
    let rights = match role {
        AccountRole::Monitor => words::monitor_may(l),
        AccountRole::Control => words::control_may(l),
        AccountRole::Admin => words::admin_may(l),
    };
    html! { span { strong { (role.word()) } " " span.help { (rights) } } }
}
