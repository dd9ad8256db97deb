//! Keeps open pages up to date.
//!
//! Each page receives a stream of server-sent events. An event carries the current revision, a
//! number that increases whenever the displayed state changes. An event is sent immediately after a
//! change, and periodically as a keep-alive. If a page shows a different revision, it fetches
//! itself again. No events are queued for a page that is not reading.

use std::time::Duration;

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

/// The interval between keep-alive events. A page considers its node lost after 5 s without an
/// event.
const PULSE_MS: u64 = 2_000;
/// How long to wait after a change, so that the many changes of a failover are sent as one event.
const GATHER: Duration = Duration::from_millis(100);

pub(crate) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, "/live", get(events));
}

fn revision(console: &Console) -> u64 {
    console.status_updates.borrow().revision + *console.shared.changes().borrow()
}

/// Serves the event stream. The stream ends when the session ends.
async fn events(visit: Visit) -> impl IntoResponse {
    Sse::new(stream::unfold((visit, None), |(visit, last_sent)| async move {
        if let Some(last_sent) = last_sent {
            // Send the keep-alives of all pages at the same moment, so that the thread wakes up
            // only once.
            let pulse = Duration::from_millis(PULSE_MS - now_ms() % PULSE_MS);
            if tokio::time::timeout(pulse, changed(&visit.console, last_sent)).await.is_ok() {
                sleep(GATHER).await;
            }
        }
        let revision = revision(&visit.console);
        let event = json!({ "revision": revision, "session": access::event(&visit)? });
        Some((Ok::<_, !>(Event::default().data(event.to_string())), (visit, Some(revision))))
    }))
}

async fn changed(console: &Console, last_sent: u64) {
    let (mut status_updates, mut settings) =
        (console.status_updates.subscribe(), console.shared.changes());
    while revision(console) == last_sent {
        tokio::select! {
            _ = status_updates.changed() => {}
            _ = settings.changed() => {}
        }
    }
}
