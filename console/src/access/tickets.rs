//! Lets a user continue on another node without entering the password again.
//!
//! An open page regularly receives *tickets* from its node, for as long as that node is alive. A
//! ticket is a copy of the session, sealed with the cluster key. It is valid on one node, for one
//! use, and for five minutes.
//!
//! The times in a ticket are converted to the clock of the node that will accept it. They include
//! the time of the last activity, so a locked session stays locked on the other node.

use std::time::Duration;

use axum::{
    Extension, Form,
    extract::{DefaultBodyLimit, State},
    http::{HeaderMap, StatusCode, header::SET_COOKIE},
    response::{AppendHeaders, IntoResponse, Response},
    routing::post,
};
use havre_runtime::events::time::now_ms;
use maud::{Html, html};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tracing::warn;

use super::{
    guard::header,
    hosts,
    listener::BrowserConnection,
    refusals,
    secrets::ClusterSeal,
    sessions::{self, BrowserSession},
    signin, words,
};
use crate::{
    context::{Console, ConsoleState},
    page,
    routes::RouteTable,
    visit::Visit,
    words::Language,
};

pub(super) const PATH: &str = "/continue";
const PURPOSE: &str = "havre console tickets 1";
/// The prefix of the shared settings in which each node lists its latest sign-outs.
const REVOKED_PREFIX: &str = "signed-out/";
const REVOKED_MAX: usize = 64;
const REVOKE_WAIT: Duration = Duration::from_secs(2);
const LIFE_MS: u64 = 300_000;
/// The size limit for the request body. Most of the body is the draft, that is, the user's unsaved
/// form input. `access.js` omits a draft that would not fit.
const BODY_BYTES_MAX: usize = 256 * 1024;

#[derive(Serialize, Deserialize)]
struct Ticket {
    node: String,
    language: Language,
    /// The session. Its `seen_ms` is the time at which the ticket was issued.
    session: BrowserSession,
    /// The id of that session on the issuing node. Release 0.2.0 does not send it.
    #[serde(default)]
    origin: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Arrival {
    ticket: String,
    to: String,
    draft: String,
}

impl Ticket {
    fn new(node: &str, ahead_ms: i64, language: Language, mut session: BrowserSession) -> Self {
        for time in [&mut session.proven_ms, &mut session.active_ms, &mut session.seen_ms] {
            *time = time.saturating_add_signed(ahead_ms);
        }
        Self { node: node.to_owned(), language, session, origin: String::new() }
    }

    fn is_good_at(&self, node: &str, now_ms: u64) -> bool {
        self.node == node && now_ms.abs_diff(self.session.seen_ms) < LIFE_MS
    }
}

pub(super) fn routes(table: &mut RouteTable) {
    table.open(PATH, post(arrive).layer(DefaultBodyLimit::max(BODY_BYTES_MAX)));
}

pub(super) fn issue(visit: &Visit, session: &BrowserSession, node: &str) -> String {
    let cluster_status = visit.console.cluster_status();
    let ahead_ms = cluster_status.node(node).and_then(|node| node.answer.as_ref()?.clock_offset_ms);
    let ticket = Ticket::new(node, ahead_ms.unwrap_or(0), visit.language, session.clone());
    let origin = sessions::id_of_visit(visit).unwrap_or_default().to_owned();
    ClusterSeal::new(&visit.console.membership, PURPOSE).close(&Ticket { origin, ..ticket })
}

/// Makes the other nodes refuse the tickets of a session that has signed out. A full or hanging
/// disk does not prevent the sign-out.
pub(super) async fn revoke(console: &Console, session: &str) {
    let key = format!("{REVOKED_PREFIX}{}", console.own_name());
    let mut revoked: Vec<String> = console.shared.get(&key).unwrap_or_default();
    revoked.insert(0, session.to_owned());
    revoked.truncate(REVOKED_MAX);
    if let Ok(Err(error)) = timeout(REVOKE_WAIT, console.shared.set(&key, &revoked)).await {
        warn!(%error, "cannot tell the other nodes about a sign-out");
    }
}

fn is_revoked(console: &Console, ticket: &Ticket) -> bool {
    let revoked = console.shared.under::<Vec<String>>(REVOKED_PREFIX);
    revoked.values().flatten().any(|session| *session == ticket.origin)
}

/// Accepts a ticket. Without a valid ticket the browser is still forwarded, and arrives at the
/// sign-in page.
async fn arrive(
    State(console): ConsoleState,
    Extension(connection): Extension<BrowserConnection>,
    headers: HeaderMap,
    Form(Arrival { ticket: text, to, draft }): Form<Arrival>,
) -> Response {
    let (language, now) = (Language::of(&headers), now_ms());
    if !header(&headers, "origin").is_some_and(|origin| hosts::is_console(&console, origin)) {
        // Drop the draft, because another site must not be able to fill in the console's forms.
        return (StatusCode::FORBIDDEN, onward(language, "/", "")).into_response();
    }
    let ticket = ClusterSeal::new(&console.membership, PURPOSE).open::<Ticket>(&text);
    let ticket = ticket.filter(|ticket| {
        ticket.is_good_at(console.own_name(), now)
            && ticket.session.role(&console.shared, now).is_some()
            && !is_revoked(&console, ticket)
            && sessions::is_new_ticket(&console, &text)
    });
    let Some(Ticket { language, session, .. }) = ticket else {
        return (StatusCode::UNAUTHORIZED, onward(language, &to, &draft)).into_response();
    };
    let caller = refusals::caller(&session.person.name, connection.address);
    let account = (&*session.person.name, session.person.role(&console.shared));
    refusals::note_session(&console, account, &caller, "sign in, coming from another server");
    let chosen = format!("havre-language={}; Path=/; Secure", language.code());
    let cookies = [sessions::open(&console, session).await, chosen].map(|line| (SET_COOKIE, line));
    (AppendHeaders(cookies), onward(language, &to, &draft)).into_response()
}

/// Renders a page that opens `to` automatically. An HTTP redirect would not work, because browsers
/// withhold the session cookie after a cross-site redirect.
pub(super) fn onward(language: Language, to: &str, draft: &str) -> Html {
    let (title, to) = (words::go_on(language), signin::own_path(to));
    let content = html! { h1 #carried data-to=(to) data-draft=(draft) { a href=(to) { (title) } } };
    page::bare(language, &title, content)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::accounts::{KnownPerson, PersonProof};

    #[test]
    fn a_ticket_lasts_five_minutes_at_one_node_whatever_its_clock_shows() {
        let proof = PersonProof::Local { salt: String::new() };
        let mut session = BrowserSession::new(KnownPerson { name: "anna".to_owned(), proof });
        session.active_ms -= 7_000;
        for ahead_ms in [-86_400_000, 0, 3_600_000] {
            let there = session.seen_ms.saturating_add_signed(ahead_ms);
            let ticket = Ticket::new("b", ahead_ms, Language::En, session.clone());
            assert!(ticket.is_good_at("b", there + LIFE_MS - 1));
            assert!(!ticket.is_good_at("b", there + LIFE_MS) && !ticket.is_good_at("a", there));
            assert_eq!(there - ticket.session.active_ms, 7_000);
        }
    }
}
