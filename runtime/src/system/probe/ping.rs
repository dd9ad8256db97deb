//! Probes whether any of several hosts replies to a ping (ICMP echo request).

use std::time::Duration;

use havre_core::probe::Finding;

use super::{LIMIT_DEFAULT, SystemProbes, first_address};
use crate::node::server::on_a_thread;

/// Pings all `hosts` at the same time. A name that cannot be resolved is skipped. If no name
/// resolves, the probe reports the errors.
pub(super) async fn any_answers<P: SystemProbes>(
    hosts: Vec<String>,
    limit: Option<Duration>,
) -> Finding {
    let limit = limit.unwrap_or(LIMIT_DEFAULT);
    let mut targets = Vec::new();
    let mut errors = Vec::new();
    for host in hosts {
        match tokio::time::timeout(limit, first_address(&host)).await {
            Ok(Ok(addr)) => targets.push(addr),
            Ok(Err(error)) => errors.push(error.to_string()),
            Err(_) => errors.push(format!("{host}: name resolution timed out")),
        }
    }
    if targets.is_empty() {
        return Finding::Down(errors.join(", "));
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
