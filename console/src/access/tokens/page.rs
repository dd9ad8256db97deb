//! The page that lists, creates and revokes API tokens.

use axum::{
    Form,
    routing::{get, post},
};
use havre_runtime::events::time::date_of;
use maud::{Html, html};
use serde::Deserialize;

use super::{
    ApiToken, ApiTokenName, DAY_SECONDS, DAYS_MAX, IssuedApiToken, NewApiToken, all, issue, revoke,
    words,
};
use crate::{
    access::{self, accounts::NAME_CHARS_MAX, people},
    page::{
        self, Screen,
        answer::{FormAnswer, FormResult},
        parts::{Tone, command, fact, note},
    },
    routes::RouteTable,
    visit::{AccountRole, Visit},
    words::Language,
};

pub(crate) const PATH: &str = "/people/tokens";
const REVOKE_PATH: &str = "/people/tokens/revoke";

#[derive(Deserialize)]
struct TokenForm {
    name: String,
    role: AccountRole,
    days: String,
}

pub(super) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Admin, PATH, get(show).post(add));
    table.page(AccountRole::Admin, REVOKE_PATH, post(take_back));
}

async fn show(visit: Visit) -> Html {
    let (l, tokens) = (visit.language, all(&visit.console.shared));
    let content = html! {
        section #tokens .card data-region {
            h1 { (words::title(l)) }
            p { (words::introduction(l)) " " code { "Authorization: Bearer TOKEN" } }
            (people::unreached_nodes(&visit))
            @if tokens.is_empty() {
                p.soft { (words::none_yet(l)) }
            } @else {
                table.stack {
                    thead {
                        tr {
                            th { (words::name(l)) } th { (people::words::may(l)) }
                            th { (words::created(l)) } th { (words::expires(l)) } td {}
                        }
                    }
                    tbody { @for token in &tokens { (row(l, token)) } }
                }
            }
        }
        form #add .card method="post" action=(PATH) {
            h2 { (words::add(l)) }
            div.columns {
                label {
                    (words::name(l))
                    input name="name" autocomplete="off" required maxlength=(NAME_CHARS_MAX);
                }
                label { (words::days(l)) input type="number" name="days" min="1" max=(DAYS_MAX); }
            }
            (people::forms::role_fields(l, AccountRole::Monitor))
            div.acts { button.main { (words::add(l)) } }
            div.answer {}
            (command(l, "havre console token add NAME --role ROLE"))
        }
    };
    page::whole(&visit, Screen::People, &words::title(l), content)
}

fn row(l: Language, token: &ApiToken) -> Html {
    let end = token.expires_ms.map_or_else(|| words::never(l), |ms| date_of(ms / 1_000));
    html! {
        tr {
            th scope="row" { (token.name) }
            td data-l=(people::words::may(l)) { (token.role.word()) }
            td data-l=(words::created(l)) {
                (date_of(token.created_ms / 1_000)) " " span.help lang="en" { (token.created_by) }
            }
            td data-l=(words::expires(l)) {
                @if token.has_expired() { (fact(Tone::Warn, words::expired(l, end))) } @else {
                    (end)
                }
            }
            td {
                details {
                    summary { (words::revoke(l, &token.name)) "…" }
                    form.stacked id={ "revoke-" (token.name) } method="post" action=(REVOKE_PATH) {
                        span.help { (words::revocation_means(l)) }
                        div.acts {
                            button.danger name="name" value=(token.name) {
                                (words::revoke(l, &token.name))
                            }
                        }
                    }
                }
            }
        }
    }
}

async fn add(visit: Visit, Form(TokenForm { name, role, days }): Form<TokenForm>) -> FormResult {
    let l = visit.language;
    // Text that is not a number becomes zero, which is refused.
    let days = Some(days.trim()).filter(|it| !it.is_empty()).map(|it| it.parse().unwrap_or(0_u64));
    let lifetime_seconds = days.map(|days| days.saturating_mul(DAY_SECONDS));
    let issued =
        issue(&visit.console, visit.caller(), NewApiToken { name, role, lifetime_seconds });
    let IssuedApiToken { token, unreached } = issued.await.map_err(|error| error.in_form(l))?;
    Ok(FormAnswer::Show(html! {
        (note(Tone::Ok, html! { (words::shown_once(l)) br; code #token { (token) } }))
        @for node in unreached { (note(Tone::Warn, access::words::unreached(l, node))) }
    }))
}

async fn take_back(visit: Visit, Form(ApiTokenName { name }): Form<ApiTokenName>) -> FormResult {
    let revoked = revoke(&visit.console, visit.caller(), name).await;
    let (l, unreached) =
        (visit.language, revoked.map_err(|error| error.in_form(visit.language))?.unreached);
    if unreached.is_empty() {
        return Ok(FormAnswer::GoTo(PATH.to_owned()));
    }
    // A node that was not reached accepts the token until it learns of the revocation.
    Ok(FormAnswer::Show(html! {
        @for node in unreached { (note(Tone::Warn, access::words::unreached(l, node))) }
    }))
}
