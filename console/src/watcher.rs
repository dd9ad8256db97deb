//! Keeps the picture current. One task listens to the own agent, one to each other node, one reads
//! the active configurations; so whatever hangs makes only its own part of the picture silent.
//!
//! Those who wait on `console.pictures` are woken when the revision grows, not when ages change.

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
    system::host::SHOW_TRACE,
};
use tokio::{
    sync::{Notify, mpsc},
    time::{sleep, timeout},
};
use tracing::debug;

pub(crate) use self::api::routes;
use self::revision::{ClusterStatusDraft, ClusterStatusEvent};
use crate::{cluster_status::NodeAnswer, context::Console};

/// Some changes come without an event, as the progress of a resynchronisation.
const LOOK_PERIOD: Duration = Duration::from_millis(500);
/// While all is well, a look only finds overdue heartbeats; each costs time for every module.
const CALM_LOOK_PERIOD: Duration = Duration::from_secs(2);
/// A takeover is many events in a row: the agent is not asked after each.
const LOOK_GAP: Duration = Duration::from_millis(40);
/// An agent that takes longer counts as silent.
const AGENT_WAIT_LIMIT: Duration = Duration::from_secs(3);
/// Least and longest time between two readings of the active configurations.
const READ_GAP: Duration = Duration::from_millis(500);
const READ_PERIOD: Duration = Duration::from_secs(60);
/// News that wait to be drawn; a further sender waits.
const EVENTS_MAX: usize = 64;

type EventSender = mpsc::Sender<ClusterStatusEvent>;

pub(crate) async fn keep(console: Arc<Console>) {
    let (sender, mut event) = mpsc::channel(EVENTS_MAX);
    let reread = Arc::new(Notify::new());
    tokio::spawn(follow_agent(Arc::clone(&console), sender.clone(), Arc::clone(&reread)));
    tokio::spawn(follow_folders(Arc::clone(&console), sender.clone(), reread));
    for node in console.nodes().iter().filter(|node| *node != console.own_name()) {
        tokio::spawn(peer::follow(Arc::clone(&console), node.clone(), sender.clone()));
    }
    let mut draft = ClusterStatusDraft::new(console.nodes(), now_ms());
    let mut batch = Vec::new();
    while event.recv_many(&mut batch, EVENTS_MAX).await > 0 {
        let cluster_status = Arc::new(draft.draw(batch.drain(..), Instant::now(), now_ms()));
        console.status_updates.send_if_modified(|shown| {
            std::mem::replace(shown, cluster_status).revision != shown.revision
        });
    }
}

/// Ends with `None` when nobody takes its news any more.
async fn follow_agent(
    console: Arc<Console>,
    event: EventSender,
    reread: Arc<Notify>,
) -> Option<()> {
    let tell = |heard| event.send(ClusterStatusEvent::Node(console.own_name().to_owned(), heard));
    let about = NodeDescription::own();
    let mut events = console.api.inbox.clone();
    let (mut signatures, mut had_event) = (Vec::new(), true);
    loop {
        let (confirmed, now, taken_ms) = (Instant::now(), (console.api.clock)(), now_ms());
        let mut asked = pin!(console.api.inbox.status());
        let status = match timeout(AGENT_WAIT_LIMIT, &mut asked).await {
            Ok(Ok(status)) => status,
            Ok(Err(gone)) => return tell(Err(gone.to_string())).await.ok(),
            Err(_) => {
                tell(Err(format!("its daemon hangs: see `{SHOW_TRACE}`"))).await.ok()?;
                // Further questions would pile up in its inbox.
                drop(asked.await);
                continue;
            }
        };
        let present: Vec<_> = status.modules.iter().map(|m| (m.module, m.signature)).collect();
        if std::mem::replace(&mut signatures, present) != signatures {
            reread.notify_one();
        }
        let (snapshot, about) = (Arc::new(NodeSnapshot::of(now, status)), about.clone());
        let answer = NodeAnswer { snapshot, about, confirmed, taken_ms, clock_offset_ms: Some(0) };
        tell(Ok(answer)).await.ok()?;
        // After an event the picture is not drawn yet, and may look calmer than it is.
        let is_calm = !had_event && console.cluster_status().is_calm();
        let period = if is_calm { CALM_LOOK_PERIOD } else { LOOK_PERIOD };
        had_event = timeout(period, events.event()).await.is_ok();
        if had_event {
            // Settings that change while a module runs show as an event only.
            reread.notify_one();
            sleep(LOOK_GAP).await;
        }
    }
}

async fn follow_folders(
    console: Arc<Console>,
    event: EventSender,
    reread: Arc<Notify>,
) -> Option<()> {
    loop {
        let own = Arc::clone(&console);
        let read = move || ModuleFolders::of(own.state_dir()).active(own.membership.config());
        match tokio::task::spawn_blocking(read).await.ok()? {
            Ok(modules) => {
                let modules = modules.into_values().map(Arc::new).collect();
                event.send(ClusterStatusEvent::Installed(modules)).await.ok()?;
            }
            // The daemon goes on with what it read last, and so does the picture.
            Err(error) => debug!(%error, "the active configurations cannot be read"),
        }
        sleep(READ_GAP).await;
        let _ = timeout(READ_PERIOD, reread.notified()).await;
    }
}
