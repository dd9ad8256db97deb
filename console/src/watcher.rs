//! Keeps the cluster status up to date.
//!
//! One task follows the local agent (the daemon's event loop), one task follows each other node,
//! and one task reads the active configurations. If one of these sources hangs, only its part of
//! the cluster status is affected.
//!
//! Subscribers of `console.status_updates` are woken when the revision increases. They are not
//! woken when reports merely grow older.

mod api;
mod peer;
mod revision;

use std::{
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use havre_runtime::{
    api::{NodeDescription, NodeSnapshot},
    events::time::now_ms,
    packages::ModuleFolders,
    system::tasks,
};
use tokio::{
    sync::{Notify, mpsc},
    time::{sleep, timeout},
};
use tracing::debug;

pub(crate) use self::api::routes;
use self::revision::{ClusterStatusDraft, ClusterStatusEvent};
use crate::{cluster_status::NodeAnswer, context::Console};

/// How often the agent is polled. Polling is needed because some changes, such as the progress of a
/// resync, raise no event.
const POLL_PERIOD: Duration = Duration::from_millis(500);
/// The polling period while all modules are healthy. It is longer, because the only thing that a
/// poll can then discover is an overdue heartbeat. Each poll also costs CPU time for every module.
const CALM_POLL_PERIOD: Duration = Duration::from_secs(2);
/// The minimum time between two polls, so that the many events of a failover do not cause one poll
/// each.
const POLL_GAP: Duration = Duration::from_millis(40);
/// If the agent takes longer than this to reply, it counts as not responding.
const AGENT_WAIT_LIMIT: Duration = Duration::from_secs(3);
/// The minimum and maximum time between two reads of the active configurations.
const READ_GAP: Duration = Duration::from_millis(500);
const READ_PERIOD: Duration = Duration::from_secs(60);
/// At most this many events can be queued for the cluster status. Senders wait while the queue is
/// full.
const EVENTS_MAX: usize = 64;

type EventSender = mpsc::Sender<ClusterStatusEvent>;

pub(crate) async fn keep(console: Arc<Console>) {
    let (sender, mut receiver) = mpsc::channel(EVENTS_MAX);
    let reread = Arc::new(Notify::new());
    tasks::spawn(follow_agent(Arc::clone(&console), sender.clone(), Arc::clone(&reread)));
    tasks::spawn(follow_folders(Arc::clone(&console), sender.clone(), reread));
    for node in console.nodes().iter().filter(|node| *node != console.own_name()) {
        tasks::spawn(peer::follow(Arc::clone(&console), node.clone(), sender.clone()));
    }
    let mut draft = ClusterStatusDraft::new(console.nodes(), now_ms());
    let mut batch = Vec::new();
    while receiver.recv_many(&mut batch, EVENTS_MAX).await > 0 {
        let cluster_status = Arc::new(draft.draw(batch.drain(..), Instant::now(), now_ms()));
        let peers = cluster_status.nodes.iter().filter(|node| node.name != console.own_name());
        console.api.restores.set_peers(peers.filter_map(|node| Some(&*node.current()?.snapshot)));
        console.status_updates.send_if_modified(|shown| {
            std::mem::replace(shown, cluster_status).revision != shown.revision
        });
    }
}

/// Reports the status of the local node. Returns when the agent or the receiver of the events is
/// gone.
async fn follow_agent(
    console: Arc<Console>,
    sender: EventSender,
    reread: Arc<Notify>,
) -> Option<()> {
    let report =
        |reply| sender.send(ClusterStatusEvent::Node(console.own_name().to_owned(), reply));
    let about = NodeDescription::own();
    let mut inbox = console.api.inbox.clone();
    let (mut signatures, mut had_event) = (Vec::new(), true);
    loop {
        let (confirmed, now, taken_ms) = (Instant::now(), (console.api.clock)(), now_ms());
        let mut request = pin!(console.api.inbox.status());
        let status = match timeout(AGENT_WAIT_LIMIT, &mut request).await {
            Ok(Ok(status)) => status,
            Ok(Err(gone)) => return report(Err(gone.into())).await.ok(),
            Err(_) => {
                report(Err(peer::Unanswered::Hanging)).await.ok()?;
                // Wait for the late reply before asking again, so that requests do not pile up in
                // the agent's inbox.
                drop(request.await);
                continue;
            }
        };
        let present: Vec<_> = status.modules.iter().map(|m| (m.module, m.signature)).collect();
        if std::mem::replace(&mut signatures, present) != signatures {
            reread.notify_one();
        }
        let mut snapshot = NodeSnapshot::of(now, status);
        console.api.restores.correct(console.state_dir(), &mut snapshot);
        let (snapshot, about) = (Arc::new(snapshot), about.clone());
        let answer = NodeAnswer { snapshot, about, confirmed, taken_ms, clock_offset_ms: Some(0) };
        report(Ok(answer)).await.ok()?;
        // Right after an event the cluster status has not been updated yet, so it may wrongly look
        // healthy.
        let is_calm = !had_event && console.cluster_status().is_calm();
        let period = if is_calm { CALM_POLL_PERIOD } else { POLL_PERIOD };
        had_event = timeout(period, inbox.event()).await.is_ok();
        if had_event {
            // When settings change while a module runs, an event is the only sign of the change.
            reread.notify_one();
            sleep(POLL_GAP).await;
        }
    }
}

async fn follow_folders(
    console: Arc<Console>,
    sender: EventSender,
    reread: Arc<Notify>,
) -> Option<()> {
    loop {
        let own = Arc::clone(&console);
        let read = move || ModuleFolders::of(own.state_dir()).active(own.membership.config());
        match tasks::spawn_blocking(read).await.ok()? {
            Ok(modules) => {
                let modules = modules.into_values().map(Arc::new).collect();
                sender.send(ClusterStatusEvent::Installed(modules)).await.ok()?;
            }
            // After this error the daemon keeps using the configurations that it read last, so the
            // cluster status keeps them too.
            Err(error) => debug!(%error, "cannot read the active configurations"),
        }
        sleep(READ_GAP).await;
        let _ = timeout(READ_PERIOD, reread.notified()).await;
    }
}
