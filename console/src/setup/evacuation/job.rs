//! An evacuation that the console runs in the background, the return to service, and their API.
//!
//! The modules to start again are stored in the shared settings before the first one is stopped, so
//! that any console can bring the node back after its reboot.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use anyhow::{Context, Result, anyhow, ensure};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::StatusCode,
    routing::{get, post},
};
use havre_core::{
    effect::ModuleCommand,
    status::{ModuleStatus, State as ModuleState},
};
use havre_runtime::{
    api::routes::{Caller, RefusedRequest},
    events::time::now_ms,
    system::tasks,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::{
    DRAIN_SECONDS_DEFAULT, NodeEvacuation, TIMEOUT_SECONDS_DEFAULT,
    plan::{EvacuationSurvey, has_reached},
};
use crate::{
    card,
    cluster_status::ClusterStatus,
    commands,
    context::{Console, ConsoleState},
    drill::RESUME_LIMIT_MS,
    routes::{ApiOperation, RouteTable},
    settings::{SettingsRefusal, claim::HeldClaims},
    visit::AccountRole,
    words::Language,
};

const PATH: &str = "/api/v1/evacuations/{node}";
/// The name under which an evacuation claims all nodes, so that two users cannot empty both nodes
/// of a pair at once. No module can have this name.
const CLAIM: &str = "~evacuation";

/// The evacuations that this console has started, by node.
static JOBS: Mutex<BTreeMap<String, EvacuationJob>> = Mutex::new(BTreeMap::new());

#[derive(Clone, PartialEq)]
pub(super) enum EvacuationJob {
    Running,
    Failed(String),
}

#[derive(Default, Serialize, Deserialize)]
struct EvacuationRecord {
    /// The modules that were started on the node.
    modules: BTreeSet<String>,
    is_complete: bool,
    /// Set while a console is at work.
    #[serde(default)]
    runner: Option<EvacuationRunner>,
}

#[derive(Serialize, Deserialize)]
struct EvacuationRunner {
    node: String,
    by: String,
    began_ms: u64,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct EvacuationStatus {
    /// Whether the node responds, runs no module and may be rebooted.
    pub(super) empty: bool,
    /// Whether this console is evacuating the node.
    pub(super) running: bool,
    /// Why this console's last evacuation of the node failed.
    pub(super) failure: Option<String>,
    /// Why the node cannot be evacuated now.
    obstacle: Option<String>,
    /// The modules that the return to service would start.
    pub(super) to_start: Vec<String>,
}

pub(super) fn routes(table: &mut RouteTable) {
    let mut add = |operation: ApiOperation, role, handler| {
        table.api(operation.answers::<EvacuationStatus>().open_to(role), handler);
    };
    let one = ApiOperation::get(PATH, "Whether a node is empty, or could be evacuated.");
    add(one, AccountRole::Monitor, get(read));
    let one = ApiOperation::post(PATH, "Begins to move all applications off a node.");
    add(one, AccountRole::Control, post(begin_by_api));
    let one = ApiOperation::post(
        "/api/v1/evacuations/{node}/end",
        "Starts the modules of an evacuated node again.",
    );
    add(one, AccountRole::Control, post(end_by_api));
}

type Answer = Result<Json<EvacuationStatus>, RefusedRequest>;

async fn read(State(console): ConsoleState, Path(node): Path<String>) -> Answer {
    if !console.nodes().contains(&node) {
        let text = format!("\"{node}\" is not a node of this cluster");
        return Err(RefusedRequest::new(StatusCode::NOT_FOUND, text));
    }
    Ok(Json(EvacuationStatus::of(&console, &console.cluster_status(), &node)))
}

async fn begin_by_api(
    console: ConsoleState,
    Extension(caller): Extension<Caller>,
    Path(node): Path<String>,
) -> Answer {
    drop(read(console.clone(), Path(node.clone())).await?);
    begin(Arc::clone(&console), caller, node.clone()).await.map_err(conflict)?;
    read(console, Path(node)).await
}

async fn end_by_api(
    console: ConsoleState,
    Extension(caller): Extension<Caller>,
    Path(node): Path<String>,
) -> Answer {
    drop(read(console.clone(), Path(node.clone())).await?);
    end(Arc::clone(&console), caller, node.clone()).await.map_err(conflict)?;
    read(console, Path(node)).await
}

fn conflict(error: anyhow::Error) -> RefusedRequest {
    RefusedRequest::new(StatusCode::CONFLICT, format!("{error:#}"))
}

fn jobs() -> MutexGuard<'static, BTreeMap<String, EvacuationJob>> {
    JOBS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn key(node: &str) -> String {
    format!("evacuation/{node}")
}

/// Returns the last reports of the nodes, or `None` if `node` is not responding.
pub(super) fn survey(cluster_status: &ClusterStatus, node: &str) -> Option<EvacuationSurvey> {
    let report = |name: &str| Some(cluster_status.node(name)?.current()?.snapshot.node.clone());
    let others = cluster_status.nodes.iter().filter(|other| other.name != node);
    let others = others.filter_map(|other| report(&other.name)).collect();
    Some(EvacuationSurvey { own: report(node)?, others })
}

fn is_stopped(module: &ModuleStatus) -> bool {
    has_reached(module, &[ModuleState::Stop])
}

impl EvacuationStatus {
    pub(super) fn of(console: &Console, cluster_status: &ClusterStatus, node: &str) -> Self {
        let (job, survey) = (jobs().get(node).cloned(), survey(cluster_status, node));
        let modules = survey.as_ref().map_or(&[][..], |survey| &survey.own.modules);
        let obstacle = match &survey {
            Some(survey) => survey.departures().err().map(|it| it.to_string().trim().to_owned()),
            None => Some(format!("{node} is not responding")),
        };
        // Without a record, the node was evacuated on the command line, or not at all.
        let record = console.shared.get::<EvacuationRecord>(&key(node));
        let is_due = |module: &&ModuleStatus| match &record {
            Some(record) => is_stopped(module) && record.modules.contains(&module.name),
            None => modules.iter().all(is_stopped),
        };
        let to_start: Vec<_> = modules.iter().filter(is_due).map(|it| it.name.clone()).collect();
        let failure = match &job {
            Some(EvacuationJob::Failed(why)) => Some(why.clone()),
            _ => None,
        };
        let empty = job.is_none() && obstacle.is_none() && modules.iter().all(is_stopped);
        Self { empty, running: job == Some(EvacuationJob::Running), failure, obstacle, to_start }
    }
}

/// Begins an evacuation, and returns as soon as it is under way or has been refused.
pub(super) async fn begin(console: Arc<Console>, caller: Caller, node: String) -> Result<()> {
    let (sender, begun) = oneshot::channel();
    tasks::spawn(async move {
        let (mut sender, mut claims) = (Some(sender), HeldClaims::new(&console, &caller, CLAIM));
        let done = claim_and_run(&console, &caller, &node, &mut claims, &mut sender).await;
        claims.release().await;
        let outcome = done.as_ref().err().map(|error| format!("{error:#}"));
        let line = format!("-H {node} evacuate");
        console.note(&caller, &line, outcome.as_deref().unwrap_or("accepted"));
        match (sender, outcome) {
            (Some(sender), _) => drop(sender.send(done)),
            (None, Some(why)) => drop(jobs().insert(node, EvacuationJob::Failed(why))),
            (None, None) => drop(jobs().remove(&node)),
        }
    });
    begun.await?
}

fn evacuation_of(console: &Console, by: &str, node: &str) -> NodeEvacuation {
    NodeEvacuation {
        client: console.client(node).on_behalf(by),
        drain_seconds: DRAIN_SECONDS_DEFAULT,
        timeout_seconds: TIMEOUT_SECONDS_DEFAULT,
        report: |_| Ok(()),
    }
}

/// Undoes the evacuations during which this daemon has died, because nobody has watched the moved
/// applications.
pub(crate) async fn end_interrupted(console: Arc<Console>) {
    for node in console.nodes() {
        let mut record = console.shared.get::<EvacuationRecord>(&key(node)).unwrap_or_default();
        let Some(runner) = record.runner.take_if(|it| it.node == console.own_name()) else {
            continue;
        };
        if now_ms().saturating_sub(runner.began_ms) < RESUME_LIMIT_MS {
            let names: Vec<_> = record.modules.iter().map(String::as_str).collect();
            let started = evacuation_of(&console, &runner.by, node).start_again(node, &names).await;
            let why = format!("the daemon of {} was restarted meanwhile{started}", runner.node);
            jobs().insert(node.clone(), EvacuationJob::Failed(why));
        }
        if let Err(error) = console.shared.set(&key(node), &record).await {
            tracing::warn!(%error, "cannot store the record of an evacuation");
        }
    }
}

/// Takes `sender` when the evacuation has passed its checks.
async fn claim_and_run<'a>(
    console: &'a Console,
    caller: &Caller,
    node: &str,
    claims: &mut HeldClaims<'a>,
    sender: &mut Option<oneshot::Sender<Result<()>>>,
) -> Result<()> {
    let cluster_status = console.cluster_status();
    for other in console.nodes() {
        if cluster_status.node(other).is_some_and(|it| it.current().is_some()) {
            claims.take(other).await.map_err(|refusal| match refusal {
                SettingsRefusal::Claimed(by) => {
                    anyhow!("a server is already being evacuated ({by}): wait until that has ended")
                }
                other => anyhow!(other.describe(Language::En)),
            })?;
        }
    }
    let evacuation = evacuation_of(console, &caller.0, node);
    let work = async {
        let plan = evacuation.plan().await?;
        // An attempt that failed half-way has already stopped some of the modules.
        let earlier = console.shared.get::<EvacuationRecord>(&key(node));
        let earlier = earlier.filter(|record| !record.is_complete || plan.departures.is_empty());
        let mut record = EvacuationRecord { is_complete: false, ..earlier.unwrap_or_default() };
        record.modules.extend(plan.departures.iter().map(|(name, _)| name.clone()));
        let (own, by) = (console.own_name().to_owned(), caller.0.clone());
        record.runner = Some(EvacuationRunner { node: own, by, began_ms: now_ms() });
        if !record.modules.is_empty() {
            console.shared.set(&key(node), &record).await?;
        }
        jobs().insert(node.to_owned(), EvacuationJob::Running);
        drop(sender.take().map(|sender| sender.send(Ok(()))));
        let done = evacuation.run(&plan).await;
        if record.modules.is_empty() {
            return done;
        }
        let ended = EvacuationRecord { is_complete: done.is_ok(), runner: None, ..record };
        let stored = console.shared.set(&key(node), &ended).await;
        done.and(stored.map_err(Into::into))
    };
    tokio::select! {
        done = work => done,
        never = claims.renew() => match never {},
    }
}

/// Starts the modules that the evacuation has stopped. They rejoin as secondaries.
pub(super) async fn end(console: Arc<Console>, caller: Caller, node: String) -> Result<()> {
    // Use a separate task, so that closing the page cannot leave only some modules started.
    let work = tasks::spawn(async move {
        let cluster_status = console.cluster_status();
        let status = EvacuationStatus::of(&console, &cluster_status, &node);
        ensure!(!status.running, "{node} is still being evacuated: wait until that has ended");
        survey(&cluster_status, &node).with_context(|| format!("{node} is not responding"))?;
        let (mut refusals, recorded) = (Vec::new(), console.shared.get(&key(&node)));
        let has_failed = recorded.is_some_and(|record: EvacuationRecord| !record.is_complete);
        for module in status.to_start.iter().filter_map(|name| cluster_status.module(name)) {
            // If the other node failed to start the application, it has the latest data. Start the
            // module there too, so that the other node can resync the evacuated node and fail back.
            let is_down = has_failed && module.verdict.serving.is_empty();
            let mut nodes = module.members.clone();
            nodes.retain(|it| {
                *it == node || is_down && card::is_stopped(&cluster_status, module, it)
            });
            let (name, start) = (&module.name, ModuleCommand::Start);
            for one in commands::give(&console, &caller, name, start, &nodes).await {
                refusals.extend(one.error.map(|error| format!("{name} on {}: {error}", one.node)));
            }
        }
        ensure!(refusals.is_empty(), "{}", refusals.join("\n"));
        jobs().remove(&node);
        Ok(console.shared.remove(&key(&node)).await?)
    });
    work.await?
}
