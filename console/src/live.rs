//! Keeps open pages current. A stream of server-sent events tells each page the revision of what
//! pages show, at once after a change and as a sign of life in between; a page with another
//! revision fetches itself again. Nothing is queued for a page that does not read.

use std::{convert::Infallible, time::Duration};

use axum::{
    response::{IntoResponse, Sse, sse::Event},
    routing::get,
};
use futures_util::stream;
use serde_json::json;
use tokio::time::sleep;

use crate::{
    access,
    routes::RouteTable,
    service::{Console, now_ms},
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
    console.pictures.borrow().revision + *console.shared.changes().borrow()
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
        let news = json!({ "revision": revision, "session": access::news(&visit)? });
        Some((
            Ok::<_, Infallible>(Event::default().data(news.to_string())),
            (visit, Some(revision)),
        ))
    }))
}

async fn changed(console: &Console, told: u64) {
    let (mut pictures, mut settings) = (console.pictures.subscribe(), console.shared.changes());
    while revision(console) == told {
        tokio::select! {
            _ = pictures.changed() => {}
            _ = settings.changed() => {}
        }
    }
}
