//! The middleware in front of every route. It identifies the caller and checks the caller's role.
//!
//! A command from a browser must come from the console's own origin, carry the token of its
//! session, and have a nonce that no earlier command used. A program has no session, and sends its
//! password or its API token with each request instead.

use std::sync::Arc;

use axum::{
    Extension,
    body::Body,
    extract::{Request, State},
    http::{
        HeaderMap, HeaderValue, Method, StatusCode,
        header::{CONTENT_DISPOSITION, SET_COOKIE, WWW_AUTHENTICATE},
        request::Parts,
    },
    middleware::Next,
    response::{IntoResponse, Response},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use havre_runtime::api::routes::{Caller, RefusedRequest};
use maud::html;

use super::{
    AccessError, hosts,
    listener::places::{ConnectionPlace, ConnectionStanding},
    passwords, refusals,
    revocation::CallerCredential,
    sessions::{self, FoundSession},
    signin, tickets, tokens, words,
};
use crate::{
    context::Console,
    page,
    page::{Screen, answer::ZIP},
    routes::RouteAudience,
    visit::{AccountRole, OtherConsole, Visit},
    words::Language,
};

pub(super) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// Returns whether the request comes from a page of exactly this host and port.
pub(crate) fn is_own_origin(headers: &HeaderMap) -> bool {
    let origin = header(headers, "origin").and_then(|origin| origin.strip_prefix("https://"));
    origin.is_some() && origin == header(headers, "host")
}

/// Returns whether the request comes from a page of this console. A reverse proxy may have changed
/// the header `Host`, so the address from `havre console address` counts too.
fn is_from_console(console: &Console, headers: &HeaderMap) -> bool {
    is_own_origin(headers)
        || header(headers, "origin").is_some_and(|origin| hosts::is_chosen(console, origin))
}

/// Returns whether a browser sent the request. A page cannot suppress these headers, and browsers
/// send `Origin` with every POST.
fn is_from_browser(headers: &HeaderMap) -> bool {
    headers.contains_key("origin") || headers.contains_key("sec-fetch-site")
}

/// Returns whether a page sent the request automatically, without any action by the user.
fn is_background(head: &Parts) -> bool {
    head.headers.contains_key("havre-refresh") || head.uri.path() == "/live"
}

pub(super) async fn check(
    State((console, audience)): State<(Arc<Console>, RouteAudience)>,
    Extension(place): Extension<ConnectionPlace>,
    request: Request,
    next: Next,
) -> Response {
    let (head, body) = request.into_parts();
    let language = Language::of(&head.headers);
    let found = sessions::of_request(&console, &head.headers);
    if found.is_some() {
        place.raise(ConnectionStanding::Known);
    }
    match (audience, found) {
        (RouteAudience::Open, _) => {
            let is_free = head.method.is_safe() || head.uri.path() == tickets::PATH;
            if !is_free && !is_from_console(&console, &head.headers) {
                return AccessError::OtherOrigin.in_form(language).into_response();
            }
        }
        (RouteAudience::Page(_), None) => return without_session(&console, &head, language),
        (RouteAudience::Program(role), None) => {
            let served = for_program(&console, &place, role, (head.clone(), body), next).await;
            return served.unwrap_or_else(|error| refuse_program(&head, error));
        }
        (RouteAudience::Page(needed) | RouteAudience::Program(needed), Some(found)) => {
            let (name, role) = (found.session.person.name.clone(), found.role);
            let (address, token) = (place.address, found.token());
            let (is_locked, other_consoles) = (found.is_locked, Vec::new());
            let visit =
                Visit { console, language, name, role, address, token, is_locked, other_consoles };
            let request = Request::from_parts(head, body);
            return with_session(visit, &found, needed, request, next).await;
        }
    }
    next.run(Request::from_parts(head, body)).await
}

async fn for_program(
    console: &Arc<Console>,
    place: &ConnectionPlace,
    needed: AccountRole,
    (mut head, body): (Parts, Body),
    next: Next,
) -> Result<Response, AccessError> {
    let (caller, role, credential) = program(console, place, &head, needed).await?;
    head.extensions.insert(caller.clone());
    head.extensions.insert(role);
    let (method, path) = (head.method.clone(), head.uri.path().to_owned());
    let response = credential.run(console, role, Request::from_parts(head, body), next).await?;
    if response.status() == StatusCode::PAYLOAD_TOO_LARGE {
        return Err(AccessError::TooLarge);
    }
    note_download(console, &caller, (&method, &path), &response);
    Ok(response)
}

/// Logs the download of a file, because settings and packages may contain passwords.
fn note_download(
    console: &Console,
    caller: &Caller,
    (method, path): (&Method, &str),
    response: &Response,
) {
    let module = path.strip_prefix("/api/v1/settings/").filter(|rest| !rest.contains('/'));
    let is_settings = module.is_some() && method == Method::GET && response.status().is_success();
    let is_archive = header(response.headers(), "content-type") == Some(ZIP);
    if is_settings || is_archive || response.headers().contains_key(CONTENT_DISPOSITION) {
        console.note(caller, &format!("download {path}"), "done");
    }
}

fn without_session(console: &Console, head: &Parts, language: Language) -> Response {
    let to = signin::path_of(&head.uri);
    if !head.method.is_safe() && !is_from_console(console, &head.headers) {
        AccessError::OtherOrigin.in_form(language).into_response()
    } else if !head.method.is_safe() || is_background(head) {
        AccessError::NoSession.in_form(language).into_response()
    } else if header(&head.headers, "sec-fetch-site") == Some("cross-site") {
        // When the user follows a link from another site or from a mail, the browser omits the
        // cookie. Serve a page that requests the same path again. That second request includes the
        // cookie.
        tickets::onward(language, to, "").into_response()
    } else {
        signin::redirect(to).into_response()
    }
}

/// Adds the data that a page needs to continue on another node. A sign-in ticket is issued only for
/// the first of the other nodes. A moment later, the page's event stream delivers fresh tickets for
/// all nodes.
fn with_other_consoles(visit: Visit) -> Visit {
    let console = &visit.console;
    let session = sessions::of_visit(&visit).map(|found| found.session);
    let others = console.nodes().iter().filter(|node| *node != console.own_name());
    let first = others.clone().min();
    let describe = |node: &String| {
        let session = session.as_ref().filter(|_| first == Some(node));
        let ticket = session.map(|session| tickets::issue(&visit, session, node));
        OtherConsole { node: node.clone(), url: super::url_of(console, node), ticket }
    };
    Visit { other_consoles: others.map(describe).collect(), ..visit }
}

async fn with_session(
    visit: Visit,
    found: &FoundSession,
    needed: AccountRole,
    request: Request,
    next: Next,
) -> Response {
    let (console, (mut head, body)) = (&visit.console, request.into_parts());
    let is_command = !head.method.is_safe();
    if is_command && let Err(error) = check_command(&visit, found, needed, &head) {
        if !matches!(error, AccessError::Locked) {
            let what = format!("{} {}", head.method, head.uri.path());
            refusals::note(console, &visit.name, visit.address, &what, &error);
        }
        return error.in_form(visit.language).into_response();
    }
    if !visit.may(needed) {
        return refuse_page(&with_other_consoles(visit.clone()), &AccessError::NeedsRole(needed));
    }
    // Refuse before the handler runs, because it may do much work, such as making a snapshot.
    if found.is_locked && needed > AccountRole::Monitor && head.uri.path().starts_with("/api/") {
        return refuse_page(&visit, &AccessError::Locked);
    }
    if !is_background(&head) {
        found.note_activity(console);
    }
    let secret = sessions::secret_in(console, &head.headers).unwrap_or_default();
    let cookie = HeaderValue::try_from(sessions::cookie_line(&console.membership, secret));
    head.extensions.insert(visit.caller());
    head.extensions.insert(with_other_consoles(visit.clone()));
    head.extensions.insert(visit.role);
    let (method, path) = (head.method.clone(), head.uri.path().to_owned());
    let session = CallerCredential::Session(found.id.clone());
    let served = session.run(console, visit.role, Request::from_parts(head, body), next).await;
    let mut response = match served {
        Ok(response) => response,
        Err(error) => return error.in_form(visit.language).into_response(),
    };
    if response.status() == StatusCode::PAYLOAD_TOO_LARGE {
        return AccessError::TooLarge.in_form(visit.language).into_response();
    }
    let kind = header(response.headers(), "content-type");
    let is_file = kind.is_some_and(|kind| !kind.starts_with("text/html"));
    // Pages keep updating while a session is locked, but downloads that need more than the monitor
    // role are refused.
    if found.is_locked && needed > AccountRole::Monitor && is_file {
        return refuse_page(&visit, &AccessError::Locked);
    }
    if needed > AccountRole::Monitor {
        note_download(console, &visit.caller(), (&method, &path), &response);
    }
    if !is_command && let Ok(cookie) = cookie {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    response
}

fn check_command(
    visit: &Visit,
    found: &FoundSession,
    needed: AccountRole,
    head: &Parts,
) -> Result<(), AccessError> {
    let [token, once] = ["havre-token", "havre-once"].map(|name| header(&head.headers, name));
    // Compare hashes instead of the tokens themselves. `blake3::Hash` compares in constant time, so
    // the timing reveals nothing about the token.
    let hash = |token: &str| blake3::hash(token.as_bytes());
    if !is_from_console(&visit.console, &head.headers) {
        Err(AccessError::OtherOrigin)
    } else if token.map(hash) != Some(hash(&visit.token)) || once.is_none() {
        Err(AccessError::WrongToken)
    } else if !found.is_new_command(&visit.console, once.unwrap_or_default()) {
        Err(AccessError::Repeated)
    } else if !visit.may(needed) {
        Err(AccessError::NeedsRole(needed))
    } else if found.is_locked && !signin::OPEN_WHEN_LOCKED.contains(&head.uri.path()) {
        Err(AccessError::Locked)
    } else {
        Ok(())
    }
}

fn refuse_page(visit: &Visit, error: &AccessError) -> Response {
    let title = words::not_allowed(visit.language);
    let content = html! { section.card { h1 { (title) } p { (error.sentence(visit.language)) } } };
    (error.status(), page::whole(visit, Screen::Application, &title, content)).into_response()
}

async fn program(
    console: &Arc<Console>,
    place: &ConnectionPlace,
    head: &Parts,
    needed: AccountRole,
) -> Result<(Caller, AccountRole, CallerCredential), AccessError> {
    // Refuse browsers. If a browser has cached a password, it also sends that password with
    // requests that other sites trigger.
    if !head.method.is_safe() && is_from_browser(&head.headers) {
        return Err(AccessError::OtherOrigin);
    }
    let what = || format!("{} {}", head.method, head.uri.path());
    let (name, role, credential) = if let Some(token) = credentials(&head.headers, "bearer") {
        let found = tokens::identify(&console.shared, token).map_err(AccessError::from);
        let found = found.inspect_err(|error| {
            refusals::note(console, "(unknown)", place.address, &what(), error);
        })?;
        // The prefix keeps a token apart from `root` and from an account.
        (format!("token:{}", found.name), Some(found.role), CallerCredential::Token(token.into()))
    } else {
        let (name, password) = basic(&head.headers).ok_or(AccessError::WrongPassword)?;
        let person = passwords::check_program(console, place, &name, &password).await?;
        let role = person.role(&console.shared);
        (person.name.clone(), role, CallerCredential::Password(person))
    };
    place.raise(ConnectionStanding::Known);
    let Some(role) = role.filter(|role| *role >= needed) else {
        let error = AccessError::NeedsRole(needed);
        refusals::note(console, &name, place.address, &what(), &error);
        return Err(error);
    };
    Ok((refusals::caller(&name, place.address), role, credential))
}

/// Returns the credentials in the header `Authorization`, if it has the scheme `wanted`.
fn credentials<'a>(headers: &'a HeaderMap, wanted: &str) -> Option<&'a str> {
    let (scheme, credentials) = header(headers, "authorization")?.split_once(' ')?;
    scheme.eq_ignore_ascii_case(wanted).then(|| credentials.trim())
}

/// Returns the name and password of HTTP Basic authentication (RFC 7617).
fn basic(headers: &HeaderMap) -> Option<(String, String)> {
    let both = String::from_utf8(STANDARD.decode(credentials(headers, "basic")?).ok()?).ok()?;
    both.split_once(':').map(|(name, password)| (name.to_owned(), password.to_owned()))
}

fn refuse_program(head: &Parts, error: AccessError) -> Response {
    let asks = error.status() == StatusCode::UNAUTHORIZED && !is_from_browser(&head.headers);
    let challenge = match error {
        AccessError::Token(_) => r#"Bearer realm="Havre", error="invalid_token""#,
        _ => r#"Basic realm="Havre", charset="UTF-8""#,
    };
    let challenge = [(WWW_AUTHENTICATE, challenge)];
    (asks.then_some(challenge), RefusedRequest::from(error)).into_response()
}
