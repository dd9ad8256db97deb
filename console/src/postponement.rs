//! Holds `defaultprim` back while a drill or an evacuation tries an application on the other node.

use std::time::Duration;

use havre_runtime::api::client::AdminClient;

/// A daemon forgets the postponement when it restarts, but then waits three heartbeat timeouts.
const RENEWAL_PERIOD: Duration = Duration::from_secs(1);

/// Runs `work`, during which `defaultprim` fetches no application to the node of `client`.
pub(crate) async fn without_failback<T>(client: &AdminClient, work: impl Future<Output = T>) -> T {
    let renewal = async {
        loop {
            // The work itself notices a node that is down, or that has taken an application back.
            drop(client.postpone_failback().await);
            tokio::time::sleep(RENEWAL_PERIOD).await;
        }
    };
    tokio::select! {
        done = work => done,
        never = renewal => never,
    }
}
