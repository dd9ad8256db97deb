//! Copies a mirror's data to its next secondary before a move is proposed, so that the present
//! secondary protects the mirror until only a short resync is left (docs/adr/0033-pre-copy.md).
//! Mirrors that depend on each other move in one change.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use axum::{Json, extract::State, routing::post};
use futures_util::future::join_all;
use havre_core::{
    config::layout::LayoutEdit,
    effect::PrecopyProgress,
    generation::Generation,
    ids::ModuleId,
    replication::joint_copy::{CopyStart, CopyTurn, JointCopy, LeavingPeer},
    time::Instant,
};
use havre_runtime::{
    api::{client::ClientError, routes::RefusedRequest},
    node::{daemon::precopy::PrecopyCommand, server::on_a_thread},
    packages::{ModuleFolders, archive::Package},
    terminal,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::timeout};

use super::{
    ALIVE_WITHIN, MembersState,
    adoption::{conflict, fetch_package, reserve},
};
use crate::{
    cluster_status::groups::tied_mirrors,
    context::{Console, ConsoleState},
    routes::{ApiOperation, RouteTable},
};

const PATH: &str = "/api/v1/members/precopy";
const CANCEL: &str = "/api/v1/members/precopy/cancel";
const CANCELLED: &str = "the move was cancelled";
const POLL_PERIOD: Duration = Duration::from_millis(250);
/// The copy is given up after this many failures. Each is followed by a pause.
const FAILURES_MAX: u32 = 3;
const FAILURE_PAUSE: Duration = Duration::from_secs(5);
const CANCEL_LIMIT: Duration = Duration::from_mins(1);

/// A move whose data are being copied. The cluster's layout has not changed yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PendingMove {
    pub module: String,
    /// The mirrors that move with it, because one depends on the other.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub companions: Vec<String>,
    /// The next secondary.
    pub node: String,
    /// The first pass copies everything, and each further pass copies what has changed meanwhile.
    /// It is 0 while the move waits for the present secondary to be in sync.
    pub pass: u32,
    /// The bytes that this pass has compared or copied.
    pub bytes: u64,
    pub is_cancelled: bool,
    /// Whether the members are voting, so that the move can no longer be cancelled.
    #[serde(skip)]
    is_proposed: bool,
}

impl PendingMove {
    /// Returns whether the move is known to need a copy.
    pub(super) const fn is_shown(&self) -> bool {
        !self.node.is_empty()
    }

    fn modules(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.module).chain(&self.companions).map(String::as_str)
    }
}

impl std::fmt::Display for PendingMove {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Self { node, pass, .. }, bytes) = (self, terminal::bytes(self.bytes));
        let modules = Vec::from_iter(self.modules()).join(", ");
        if *pass == 0 {
            return write!(f, "waiting for the present nodes of {modules} to be in sync");
        }
        write!(f, "copying {modules} to {node} before the move: pass {pass}, {bytes} done")
    }
}

/// Keeps a move pending, from its request until it is dropped.
pub(super) struct RunningMove<'a>(&'a watch::Sender<Option<PendingMove>>, Vec<MirrorMove>);

impl<'a> RunningMove<'a> {
    pub(super) fn begin(console: &'a Console, module: &str) -> Result<Self> {
        let pending = &console.state::<MembersState>().pending_move;
        let new = PendingMove {
            module: module.to_owned(),
            companions: Vec::new(),
            node: String::new(),
            pass: 0,
            bytes: 0,
            is_cancelled: false,
            is_proposed: false,
        };
        let is_first = pending.send_if_modified(|it| it.is_none() && it.replace(new).is_none());
        ensure!(is_first, "another move has just begun");
        Ok(Self(pending, Vec::new()))
    }

    /// Changes the pending move, unless it has been cancelled.
    fn proceed(&self, change: impl FnOnce(&mut PendingMove)) -> Result<()> {
        let is_changed = self.0.send_if_modified(|pending| {
            pending.as_mut().filter(|it| !it.is_cancelled).map(change).is_some()
        });
        ensure!(is_changed, CANCELLED);
        Ok(())
    }

    pub(super) fn take_along(&self, companions: &[String]) -> Result<()> {
        self.proceed(|it| it.companions = companions.to_vec())
    }

    /// Ends the time in which the move can be cancelled.
    pub(super) fn propose(&self) -> Result<()> {
        self.proceed(|it| it.is_proposed = true)
    }

    /// Ends a move that has failed. A node that cannot be told forgets the copy when it expires.
    pub(super) async fn give_up(&self, console: &Console) {
        for mirror in &self.1 {
            let _ = mirror.cancel(console).await;
        }
    }
}

impl Drop for RunningMove<'_> {
    fn drop(&mut self) {
        self.0.send_replace(None);
    }
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
struct MirrorMove {
    module: String,
    id: ModuleId,
    primary: String,
    newcomer: String,
    generation: Generation,
}

#[derive(Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum MoveStep {
    Send,
    Receive,
    Renew,
    Finish,
    Cancel,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct MoveRequest {
    of: MirrorMove,
    step: MoveStep,
}

pub(super) fn routes(table: &mut RouteTable) {
    let step = ApiOperation::post(PATH, "A step of the copy before a move, for the other nodes.");
    table.api(step.takes::<MoveRequest>().answers::<Option<PrecopyProgress>>(), post(take_step));
    let cancel = ApiOperation::post(CANCEL, "Cancels a module's move, for the other nodes.");
    let handler = post(async |State(console): ConsoleState, Json(module): Json<String>| {
        Json(cancel_here(&console, &module))
    });
    table.api(cancel.takes::<String>().answers::<CancelOutcome>(), handler);
}

async fn take_step(
    State(console): ConsoleState,
    Json(MoveRequest { of, step }): Json<MoveRequest>,
) -> Result<Json<Option<PrecopyProgress>>, RefusedRequest> {
    let done = async {
        console
            .state::<MembersState>()
            .layouts
            .precopy(of.id, of.command(&console, step).await?)
            .await
    };
    done.await.map(Json).map_err(|error| conflict(format!("{error:#}")))
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum CancelOutcome {
    NoMove,
    Cancelled,
    TooLate,
}

fn cancel_here(console: &Console, module: &str) -> CancelOutcome {
    let mut outcome = CancelOutcome::NoMove;
    console.state::<MembersState>().pending_move.send_modify(|pending| {
        if let Some(own) = pending.as_mut().filter(|it| it.modules().any(|name| name == module)) {
            own.is_cancelled = !own.is_proposed;
            outcome =
                if own.is_cancelled { CancelOutcome::Cancelled } else { CancelOutcome::TooLate };
        }
    });
    outcome
}

/// Cancels a pending move if `edit` places its module again, and refuses any other change. Returns
/// whether that cancellation is all that `edit` asks for.
pub(super) async fn make_way(console: &Console, edit: &LayoutEdit) -> Result<bool> {
    let mut is_done = false;
    if let LayoutEdit::Place { module, nodes } = edit {
        let replies = console.nodes().iter().map(async |node| {
            let reply = timeout(ALIVE_WITHIN, console.client(node).post(CANCEL, module)).await;
            reply.ok()?.ok()
        });
        let outcome = join_all(replies).await.into_iter().flatten().max();
        ensure!(
            outcome != Some(CancelOutcome::TooLate),
            "the members are already voting on a move of {module}; place it again when `havre \
             cluster members` shows that change as complete"
        );
        let present = console.membership.config().seen_by(Some(module)).node_names();
        is_done = outcome == Some(CancelOutcome::Cancelled)
            && nodes.len() == present.len()
            && present.iter().all(|it| nodes.contains(it));
    }
    let mut pending = console.state::<MembersState>().pending_move.subscribe();
    let ended = pending.wait_for(|it| it.as_ref().is_none_or(|it| !it.is_cancelled));
    let late = "the cancelled move has not ended yet: check that all nodes respond, and try again";
    let left = timeout(CANCEL_LIMIT, ended).await.context(late)??.clone();
    let Some(PendingMove { module, .. }) = left.filter(|_| !is_done) else {
        return Ok(is_done);
    };
    bail!("{module} is being moved; wait, or cancel that move by placing it on its present nodes")
}

/// Returns `module`, and then the mirrors that could not run without moving to `nodes` too.
pub(super) async fn with_tied_mirrors(
    console: &Console,
    module: &str,
    nodes: &[String],
) -> Result<Vec<String>> {
    let mut modules = vec![module.to_owned()];
    for node in console.nodes().iter().filter(|it| nodes.len() == 2 && nodes.contains(it)) {
        // A node without a reply may be the only one that knows the dependencies.
        let snapshot = console.client(node).status().await.with_context(|| node.clone())?;
        if snapshot.node.modules.iter().any(|it| it.name == module) {
            modules.extend(tied_mirrors(&snapshot.node, module).into_iter().map(str::to_owned));
            break;
        }
    }
    Ok(modules)
}

/// Fills the new node among `nodes`. Leaves out a mirror that has no protection to keep, and does
/// nothing if one of the nodes runs a release without the pre-copy.
pub(super) async fn precopy(
    console: &Console,
    modules: &[String],
    nodes: &[String],
    running: &mut RunningMove<'_>,
) -> Result<()> {
    let begun = std::time::Instant::now();
    let mirrors = loop {
        let mut found = Vec::new();
        for module in modules {
            found.extend(MirrorMove::find(console, module, nodes, begun.elapsed()).await?);
        }
        let Some((first, _)) = found.first() else { return Ok(()) };
        running.proceed(|it| it.node.clone_from(&first.newcomer))?;
        if found.iter().all(|(_, start)| *start == CopyStart::Now) {
            break Vec::from_iter(found.into_iter().map(|(mirror, _)| mirror));
        }
        tokio::time::sleep(POLL_PERIOD).await;
    };
    running.1.clone_from(&mirrors);
    running.proceed(|it| it.pass = 1)?;
    for mirror in &mirrors {
        match mirror.cancel(console).await {
            Err(error) if matches!(error.downcast_ref(), Some(ClientError::UnknownRoute)) => {
                return Ok(());
            }
            other => other?,
        }
    }
    let copied = copy(console, &mirrors).await;
    copied.with_context(|| {
        format!("the copy of {} to {} has ended", modules.join(", "), mirrors[0].newcomer)
    })
}

async fn copy(console: &Console, mirrors: &[MirrorMove]) -> Result<()> {
    let (pending, mut failures) = (&console.state::<MembersState>().pending_move, 0);
    let (mut joint, begun) = (JointCopy::new(mirrors.len()), std::time::Instant::now());
    while pending.borrow().as_ref().is_some_and(|it| !it.is_cancelled) {
        match poll(console, mirrors, &mut joint, || Instant::ZERO + begun.elapsed()).await {
            Ok(PrecopyProgress::Copying { pass, bytes }) => {
                pending.send_modify(|it| {
                    it.iter_mut().for_each(|it| (it.pass, it.bytes) = (pass, bytes))
                });
                tokio::time::sleep(POLL_PERIOD).await;
            }
            Ok(PrecopyProgress::Ready) => return Ok(()),
            Err((_, error)) if failures + 1 == FAILURES_MAX => return Err(error),
            Err((index, error)) => {
                joint.note_failure(index);
                let mirror = &mirrors[index];
                let (module, error) = (&mirror.module, format!("{error:#}"));
                tracing::warn!(module, error, "the copy for a move is tried again");
                failures += 1;
                // A failed data path never connects again, so let the next poll open a new one.
                let _ = mirror.ask(console, &mirror.newcomer, MoveStep::Cancel).await;
                tokio::time::sleep(FAILURE_PAUSE).await;
            }
        }
    }
    bail!(CANCELLED)
}

/// Runs one round of the copies, and finishes them when all are ready. Returns their progress, or
/// the mirror whose copy has failed.
async fn poll(
    console: &Console,
    mirrors: &[MirrorMove],
    joint: &mut JointCopy,
    now: impl Fn() -> Instant,
) -> Result<PrecopyProgress, (usize, anyhow::Error)> {
    for (index, (mirror, turn)) in mirrors.iter().zip(joint.begin_round(now())).enumerate() {
        if turn == CopyTurn::Rest
            && mirror.ask(console, &mirror.newcomer, MoveStep::Renew).await.is_ok()
        {
            continue;
        }
        let progress = mirror.advance(console).await.map_err(|error| (index, error))?;
        // A mirror without replicated data reports nothing.
        joint.note(now(), index, progress.unwrap_or(PrecopyProgress::Ready));
    }
    if joint.progress() == PrecopyProgress::Ready {
        for (index, mirror) in mirrors.iter().enumerate() {
            let finished = mirror.ask(console, &mirror.newcomer, MoveStep::Finish).await;
            finished.map_err(|error| (index, error))?;
        }
    }
    Ok(joint.progress())
}

impl MirrorMove {
    /// Returns the move of a mirror that needs a pre-copy, and when that may begin.
    async fn find(
        console: &Console,
        module: &str,
        nodes: &[String],
        waited: Duration,
    ) -> Result<Option<(Self, CopyStart)>> {
        let [one, other] = nodes else { return Ok(None) };
        for (primary, newcomer) in [(one, other), (other, one)] {
            let modules = console.client(primary).status().await?.node.modules;
            let Some(status) = modules.iter().find(|it| it.name == module) else { continue };
            let ([peer], Some(generation)) = (&status.peers[..], status.lineage.current) else {
                continue;
            };
            if peer.name == *newcomer {
                continue;
            }
            // The heartbeats of a node that has just received the module may not have arrived yet.
            let is_alive = peer.alive
                || matches!(
                    timeout(ALIVE_WITHIN, console.client(&peer.name).status()).await,
                    Ok(Ok(_))
                );
            let leaver = if is_alive { LeavingPeer::Alive(peer.state) } else { LeavingPeer::Dead };
            let start = CopyStart::of((status.state, status.phase), leaver, waited);
            if start != CopyStart::Never {
                let [module, primary, newcomer] = [module, primary, newcomer].map(str::to_owned);
                let id = status.module;
                return Ok(Some((Self { module, id, primary, newcomer, generation }, start)));
            }
        }
        Ok(None)
    }

    async fn ask(
        &self,
        console: &Console,
        node: &str,
        step: MoveStep,
    ) -> Result<Option<PrecopyProgress>> {
        let request = MoveRequest { of: self.clone(), step };
        console.client(node).post(PATH, &request).await.with_context(|| node.to_owned())
    }

    async fn cancel(&self, console: &Console) -> Result<()> {
        let newcomer = self.ask(console, &self.newcomer, MoveStep::Cancel).await;
        self.ask(console, &self.primary, MoveStep::Cancel).await.and(newcomer).map(drop)
    }

    async fn advance(&self, console: &Console) -> Result<Option<PrecopyProgress>> {
        if self.ask(console, &self.newcomer, MoveStep::Renew).await.is_err() {
            // The node has not begun to receive, or its daemon has restarted.
            self.ask(console, &self.primary, MoveStep::Cancel).await?;
            self.ask(console, &self.primary, MoveStep::Send).await?;
            self.ask(console, &self.newcomer, MoveStep::Receive).await?;
        }
        self.ask(console, &self.primary, MoveStep::Send).await
    }

    async fn command(&self, console: &Console, step: MoveStep) -> Result<PrecopyCommand> {
        let cluster = console.membership.config();
        let id_of =
            |name: &str| cluster.node_named(name).with_context(|| format!("{name} is no node"));
        Ok(match step {
            MoveStep::Send => PrecopyCommand::Send(id_of(&self.newcomer)?),
            MoveStep::Renew => PrecopyCommand::Renew,
            MoveStep::Finish => {
                reserve::keep(console, &self.primary, self.id).await?;
                PrecopyCommand::Finish
            }
            MoveStep::Cancel => {
                reserve::forget(console, self.id).await;
                PrecopyCommand::Cancel
            }
            MoveStep::Receive => {
                let Self { module: name, id, primary, newcomer, generation } = self.clone();
                let (source, zip) =
                    (id_of(&primary)?, fetch_package(&console.client(&primary), &name).await?);
                let edit =
                    LayoutEdit::Place { module: name.clone(), nodes: vec![primary, newcomer] };
                let (layout, folders) =
                    (edit.apply(cluster, 0)?, ModuleFolders::of(console.state_dir()));
                let read = move || {
                    anyhow::Ok(folders.preview(&name, id, &Package::read(&zip)?, &layout.0)?)
                };
                PrecopyCommand::Receive {
                    module: Box::new(on_a_thread(read).await?.module),
                    source,
                    generation,
                }
            }
        })
    }
}
