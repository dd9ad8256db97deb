//! Who gets in. A request passes, in this order:
//!
//! - `listener`: TLS with a `certificate`, limits, time-outs, headers.
//! - `hosts`: whether this node is meant.
//! - `guard`: one of the `sessions` or a password, the role, and whether an order is genuine.
//!
//! `signin` makes sessions, from `passwords` (of `accounts` or the `directory`) or from `tickets`.
//! `changes` does what `command` and the screen `people` ask for; `trust` hands out the authority.
//! SECURITY.md tells what all this is meant to withstand.

pub mod accounts;
pub mod certificate;
pub mod changes;
pub mod directory;
mod error;
mod guard;
mod hosts;
pub(crate) mod listener;
mod passwords;
mod people;
mod refusals;
mod secrets;
mod sessions;
mod signin;
mod tickets;
mod trust;
pub mod words;

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use axum::{middleware::from_fn_with_state, routing::any};
use havre_runtime::network::cluster::ClusterMembership;
use serde::Serialize;

pub(crate) use self::{error::AccessError, guard::is_own_origin, hosts::url_of};
use crate::{
    context::Console,
    page::answer::not_found,
    routes::{RouteAudience, RouteHandler, RouteTable},
    shared::SharedSettings,
    visit::{AccountRole, Visit},
};

#[derive(Default)]
pub(crate) struct AccessState {
    sessions: sessions::OpenSessions,
    passwords: passwords::PasswordChecks,
    refusals: Mutex<refusals::RefusalBudget>,
    certificate: certificate::CertificateState,
    /// Held during a change, so that two admins cannot remove each other.
    changing: tokio::sync::Mutex<()>,
}

/// What an open page is told about its session.
#[derive(Serialize)]
pub(crate) struct SessionEvent {
    locked: bool,
    /// For going on at each other node.
    pub(crate) tickets: BTreeMap<String, String>,
}

pub(crate) fn routes(table: &mut RouteTable) {
    changes::routes(table);
    directory::routes(table);
    people::routes(table);
    signin::routes(table);
    tickets::routes(table);
    trust::routes(table);
}

/// Serves browsers, if the daemon has a port for them.
pub(crate) async fn serve(console: Arc<Console>, table: RouteTable) {
    let Some(port) = console.ports.console else { return };
    sessions::start(&console).await;
    let tls = certificate::start(&console).await;
    let guarded = |audience: RouteAudience, handler: RouteHandler| -> RouteHandler {
        handler.layer(from_fn_with_state((Arc::clone(&console), audience), guard::check))
    };
    let unknown = any(async |visit: Visit, uri: axum::http::Uri| not_found(&visit, uri.path()));
    let router = table
        .for_browsers(guarded)
        .fallback(guarded(RouteAudience::Page(AccountRole::Monitor), unknown))
        .layer(from_fn_with_state(Arc::clone(&console), hosts::check))
        .with_state(console);
    listener::attend(port, tls, router).await;
}

/// `None` when the session has ended.
pub(crate) fn event(visit: &Visit) -> Option<SessionEvent> {
    let console = &visit.console;
    let found = sessions::of_visit(visit)?;
    let others = console.nodes().iter().filter(|node| *node != console.own_name());
    let tickets = others.map(|node| (node.clone(), tickets::issue(visit, &found.session, node)));
    Some(SessionEvent { locked: found.is_locked, tickets: tickets.collect() })
}

/// Ends a set-up on the machine that the browser talks to: after [`accounts::create`], before the
/// console starts. The console will show the certificate of [`certificate::unjoined`], and accept
/// the session of `name` whose `Set-Cookie` value this returns.
pub(crate) async fn hand_over(
    state_dir: &Path,
    membership: &ClusterMembership,
    shared: &SharedSettings,
    name: &str,
) -> Result<String, AccessError> {
    certificate::adopt(state_dir, membership, shared).await?;
    let account = accounts::named(shared, name)?;
    sessions::store_first(state_dir, membership, account.person(name)).await
}

/// A handler that panicked must not shut everybody out.
fn held<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether the person has been away, so that somebody else may sit at their browser.
pub(crate) fn is_locked(visit: &Visit) -> bool {
    sessions::of_visit(visit).is_none_or(|found| found.is_locked)
}
