//! Keeps open pages current. A stream of server-sent events tells each page the revision of what
//! pages show, at once after a change and as a sign of life in between; a page with another
//! revision fetches itself again. Nothing is queued for a page that does not read.

use std::{convert::Infallible, time::Duration};

use axum::{
    response::{IntoResponse, Sse, sse::Event},
    routing::get,
};
use futures_util::stream;
use havre_runtime::events::time::now_ms;
use serde_json::json;
use tokio::time::sleep;

use crate::{
    access,
    context::Console,
    routes::RouteTable,
    visit::{AccountRole, Visit},
};

/// Time between signs of life; a page gives its node up after 5 s.
const PULSE_MS: u64 = 2_000;
/// A takeover is many changes in a row, which are told as one.
const GATHER: Duration = Duration::from_millis(100);

pub(crate) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, "/live", get(events));
}

fn revision(console: &Console) -> u64 {
    console.status_updates.borrow().revision + *console.shared.changes().borrow()
}

/// The stream ends with the session.
async fn events(visit: Visit) -> impl IntoResponse {
    Sse::new(stream::unfold((visit, None), |(visit, told)| async move {
        if let Some(told) = told {
            // All pages at the same moment, so that the thread wakes once for them.
            let pulse = Duration::from_millis(PULSE_MS - now_ms() % PULSE_MS);
            if tokio::time::timeout(pulse, changed(&visit.console, told)).await.is_ok() {
                sleep(GATHER).await;
            }
        }
        let revision = revision(&visit.console);
        let event = json!({ "revision": revision, "session": access::event(&visit)? });
        Some((
            Ok::<_, Infallible>(Event::default().data(event.to_string())),
            (visit, Some(revision)),
        ))
    }))
}

async fn changed(console: &Console, told: u64) {
    let (mut status_updates, mut settings) =
        (console.status_updates.subscribe(), console.shared.changes());
    while revision(console) == told {
        tokio::select! {
            _ = status_updates.changed() => {}
            _ = settings.changed() => {}
        }
    }
}
