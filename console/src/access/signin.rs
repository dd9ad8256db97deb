//! Signing in, unlocking and signing out.

use axum::{
    Extension, Form,
    extract::{DefaultBodyLimit, Query, State},
    http::{HeaderMap, Uri, header::SET_COOKIE},
    response::{IntoResponse, Redirect},
    routing::{get, post},
};
use maud::{Html, html};
use serde::Deserialize;

use super::{
    AccessError, accounts,
    listener::places::ConnectionPlace,
    passwords,
    provider::{self, flow},
    refusals,
    sessions::{self, BrowserSession},
    tickets, trust, words,
};
use crate::{
    context::ConsoleState,
    page,
    page::{
        answer::{FormAnswer, FormRefusal, FormResult},
        parts::{Tone, note},
    },
    routes::RouteTable,
    visit::{AccountRole, Visit},
    words::Language,
};

pub(super) const OPEN_WHEN_LOCKED: [&str; 2] = ["/unlock", "/signout"];
const BODY_BYTES_MAX: usize = 8 * 1024;

#[derive(Default, Deserialize)]
#[serde(default)]
struct SignIn {
    name: String,
    password: String,
    to: String,
}

pub(super) fn routes(table: &mut RouteTable) {
    let limit = DefaultBodyLimit::max(BODY_BYTES_MAX);
    table.open("/signin", get(show).post(sign_in).layer(limit));
    table.page(AccountRole::Monitor, "/unlock", post(unlock));
    table.page(AccountRole::Monitor, "/signout", post(sign_out));
}

/// Returns `to` if it is a path on this server, and `/` otherwise. This prevents open redirects to
/// other sites.
pub(super) fn own_path(to: &str) -> &str {
    let is_plain = to.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_plain && to.starts_with('/') && !to.starts_with("//") { to } else { "/" }
}

pub(super) fn path_of(uri: &Uri) -> &str {
    own_path(uri.path_and_query().map_or("/", |path| path.as_str()))
}

pub(super) fn redirect(to: &str) -> Redirect {
    let to = to.replace('%', "%25").replace('&', "%26").replace('+', "%2B");
    Redirect::to(&format!("/signin?to={to}"))
}

async fn show(State(console): ConsoleState, l: Language, Query(asked): Query<SignIn>) -> Html {
    let title = words::sign_in_at(l, console.own_name());
    let content = html! {
        form.card.narrow method="post" action="/signin" {
            h1 { (title) }
            @if accounts::all(&console.shared).is_empty() {
                (note(Tone::Warn, html! {
                    (words::no_accounts(l)) " " code { "havre console add NAME --role admin" }
                }))
            }
            input type="hidden" name="to" value=(own_path(&asked.to));
            label {
                (words::name(l))
                input name="name" autocomplete="username" autocapitalize="none" required autofocus;
            }
            label {
                (words::password(l))
                input name="password" type="password" autocomplete="current-password" required;
            }
            div.acts {
                button.main { (words::sign_in(l)) }
                @if provider::issuer(&console.shared).is_some() {
                    a #single-sign-on .btn href=(flow::begin_url(&console, own_path(&asked.to))) {
                        (provider::words::sign_in(l))
                    }
                }
            }
            div.answer {}
            p.help { (words::forgotten(l)) " " code { "havre console password NAME" } }
            p.help { (trust::link(l)) }
        }
    };
    page::bare(l, &title, content)
}

async fn sign_in(
    State(console): ConsoleState,
    Extension(place): Extension<ConnectionPlace>,
    headers: HeaderMap,
    Form(form): Form<SignIn>,
) -> Result<impl IntoResponse, FormRefusal> {
    let person = passwords::check(&console, &place, &form.name, &form.password).await;
    let person = person.map_err(|error| error.in_form(Language::of(&headers)))?;
    if let Some(earlier) = sessions::of_request(&console, &headers) {
        earlier.end(&console).await;
    }
    let caller = refusals::caller(&person.name, place.address);
    let account = (&*person.name, person.role(&console.shared));
    refusals::note_session(&console, account, &caller, "sign in");
    let cookie = sessions::open(&console, BrowserSession::new(person)).await;
    let to = own_path(&form.to);
    // If the page's script has failed to load, the browser itself has sent the form.
    let answer = if headers.get("sec-fetch-mode").is_some_and(|mode| mode == "navigate") {
        Redirect::to(to).into_response()
    } else {
        FormAnswer::GoTo(to.to_owned()).into_response()
    };
    Ok(([(SET_COOKIE, cookie)], answer))
}

async fn unlock(
    visit: Visit,
    Extension(place): Extension<ConnectionPlace>,
    Form(form): Form<SignIn>,
) -> FormResult {
    let refused = |error: AccessError| error.in_form(visit.language);
    let found = sessions::of_visit(&visit).ok_or(AccessError::NoSession).map_err(refused)?;
    if found.session.person.is_from_provider() {
        return Ok(FormAnswer::GoTo(flow::begin_url(&visit.console, own_path(&form.to))));
    }
    let login = found.session.person.login();
    let person = passwords::check(&visit.console, &place, login, &form.password).await;
    // Look for the session again, because it may have ended during the check.
    let found = sessions::of_visit(&visit).ok_or(AccessError::NoSession).map_err(refused)?;
    found.renew(&visit.console, person.map_err(refused)?).await;
    Ok(FormAnswer::Show(html! {}))
}

async fn sign_out(visit: Visit) -> impl IntoResponse {
    if let Some(found) = sessions::of_visit(&visit) {
        tickets::revoke(&visit.console, &found.id).await;
        found.end(&visit.console).await;
    }
    let account = (&*visit.name, Some(visit.role));
    refusals::note_session(&visit.console, account, &visit.caller(), "sign out");
    let cookie = sessions::cookie_line(&visit.console.membership, "");
    ([(SET_COOKIE, cookie)], FormAnswer::GoTo("/signin".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sign_in_never_redirects_to_another_site() {
        assert_eq!(own_path("/history?search=a%20b"), "/history?search=a%20b");
        for bad in ["", "//x.example", "/\\x.example", "/\t/x.example", "https://x", "javascript:1"]
        {
            assert_eq!(own_path(bad), "/", "{bad}");
        }
    }
}
