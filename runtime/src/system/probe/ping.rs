//! Does one of these hosts answer an echo request?

use std::time::Duration;

use havre_core::probe::Finding;

use super::{LIMIT_DEFAULT, SystemProbes, first_address};
use crate::node::server::on_a_thread;

/// Pings all of them at once. A name that cannot be resolved is left out while another can.
pub(super) async fn any_answers<P: SystemProbes>(
    hosts: Vec<String>,
    limit: Option<Duration>,
) -> Finding {
    let limit = limit.unwrap_or(LIMIT_DEFAULT);
    let mut targets = Vec::new();
    let mut wrong = Vec::new();
    for host in hosts {
        match tokio::time::timeout(limit, first_address(&host)).await {
            Ok(Ok(addr)) => targets.push(addr),
            Ok(Err(error)) => wrong.push(error.to_string()),
            Err(_) => wrong.push(format!("{host}: its name is not resolved in time")),
        }
    }
    if targets.is_empty() {
        return Finding::Down(wrong.join(", "));
    }
    on_a_thread(move || {
        if P::ping(&targets, limit) {
            Finding::Up
        } else {
            Finding::Down(format!("no answer within {} ms", limit.as_millis()))
        }
    })
    .await
}
