//! Changes the cluster's members while its applications run: nodes, networks, addresses, the
//! witness, and the nodes of a module. [`havre_core::reconfiguration`] makes the decisions.
//!
//! This file has the API, which the command line uses too. `page` has the forms, `moving` fills a
//! new secondary, and `adoption` installs the modules that a change has placed on this node.

mod adoption;
mod moving;
mod page;
mod words;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use axum::{
    Extension, Json,
    extract::State,
    http::StatusCode,
    routing::{get, post},
};
use havre_core::{
    config::{cluster::ClusterConfig, layout::LayoutEdit},
    ids::NodeId,
    wire::reconfiguration::LayoutStage,
};
use havre_runtime::{
    api::routes::{Caller, RefusedRequest},
    events::time::now_ms,
    network::cluster::random,
    node::daemon::{CONSOLE_PORT_DEFAULT, layout::LayoutDesk},
    system::tasks,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::timeout};

pub(crate) use self::adoption::{adopt_modules, fetch_newer_settings};
pub use self::moving::PendingMove;
use self::moving::RunningMove;
use crate::{
    context::{Console, ConsoleState},
    routes::{ApiOperation, RouteTable},
    setup::joining::founding::InvitedMachine,
    visit::AccountRole,
    words::Language,
};

pub const PATH: &str = "/api/v1/members";
/// A node that replies within this time is still running, and cannot be replaced.
const ALIVE_WITHIN: Duration = Duration::from_secs(2);
/// A request is answered after this time if its move is still copying data.
const COPY_WAIT: Duration = Duration::from_secs(5);

pub(crate) struct MembersState {
    layouts: LayoutDesk,
    /// Why a module that belongs on this node could not be installed.
    adoption_problem: Mutex<Option<String>>,
    pending_move: watch::Sender<Option<PendingMove>>,
    move_failure: watch::Sender<Option<String>>,
}

impl MembersState {
    pub(crate) fn new(layouts: LayoutDesk) -> Self {
        let (adoption_problem, pending_move, move_failure) = Default::default();
        Self { layouts, adoption_problem, pending_move, move_failure }
    }
}

/// The cluster's members according to the newest membership change that this node knows.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ClusterMembers {
    /// A number that is 0 for a new cluster, and increases with each membership change.
    pub revision: u64,
    pub networks: Vec<String>,
    pub nodes: Vec<ListedMember>,
    pub witness: Option<ListedMember>,
    /// The nodes of each module that has been placed explicitly.
    pub placements: BTreeMap<String, Vec<String>>,
    /// What the change in progress is waiting for on this node.
    pub waiting_for: Option<String>,
    /// The move that was requested on this node, while its data are being copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_move: Option<PendingMove>,
    /// Why that move was given up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub move_failure: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ListedMember {
    pub name: String,
    /// The addresses by the name of their network. The witness has one, under an empty name.
    pub addresses: BTreeMap<String, String>,
    /// The member's last known progress with the newest change.
    pub stage: LayoutStage,
}

impl ClusterMembers {
    /// Returns whether every member is known to have applied the newest change.
    pub fn is_complete(&self) -> bool {
        self.nodes.iter().chain(&self.witness).all(|member| member.stage == LayoutStage::Applied)
    }
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MembersChange {
    pub edit: LayoutEdit,
    /// The setup code of the machine that joins, which `havre setup` shows on that machine.
    #[serde(default)]
    pub code: Option<String>,
    /// Further dead nodes to remove, whose replies the change then does not need. They must run no
    /// module, unless the change is `place`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also_remove: Vec<String>,
}

pub(crate) fn routes(table: &mut RouteTable) {
    let list = ApiOperation::get(PATH, "The cluster's members, and the progress of a change.");
    let handler = get(async |State(console): ConsoleState| Json(members(&console)));
    table.api(list.open_to(AccountRole::Monitor).answers::<ClusterMembers>(), handler);
    let change = ApiOperation::post(
        PATH,
        "Changes the members. Replies once the change is committed or a move is pending.",
    );
    let change = change.open_to(AccountRole::Admin).takes::<MembersChange>();
    table.api(change.answers::<ClusterMembers>(), post(change_by_api));
    adoption::routes(table);
    moving::routes(table);
    page::routes(table);
}

fn members(console: &Console) -> ClusterMembers {
    let state = console.state::<MembersState>();
    let pending_move = state.pending_move.borrow().clone().filter(PendingMove::is_shown);
    let progress = state.layouts.progress();
    let cluster = &progress.record.newest().0;
    let listed = |member: NodeId, addresses| ListedMember {
        name: cluster.name_of(member).to_owned(),
        addresses,
        stage: match progress.stages.get(&member) {
            _ if pending_move.as_ref().is_some_and(|it| it.node == cluster.name_of(member)) => {
                LayoutStage::Unknown
            }
            Some(stage) if cluster.history.founding.is_some() => *stage,
            _ => LayoutStage::Applied,
        },
    };
    let names = |nodes: &std::collections::BTreeSet<NodeId>| {
        nodes.iter().map(|node| cluster.name_of(*node).to_owned()).collect()
    };
    let placements = cluster.history.placements.iter();
    let problem = state.adoption_problem.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let all = cluster.node_ids().chain(cluster.witness.as_ref().map(|_| NodeId::WITNESS));
    let mut newcomers = all.filter(|it| {
        cluster.arrival_of(*it).is_some_and(|at| at > 0 && at == cluster.history.id.revision)
    });
    let missing = newcomers.find(|it| progress.stages.get(it) == Some(&LayoutStage::Unknown));
    let missing = missing.map(|it| {
        format!(
            "waiting for the new member {}. If `havre setup` on that machine still shows a setup \
             code, the machine has not joined: replace that member, with the same machine",
            cluster.name_of(it)
        )
    });
    ClusterMembers {
        revision: cluster.history.id.revision,
        networks: cluster.lans.iter().map(|lan| lan.name.clone()).collect(),
        nodes: cluster
            .node_ids()
            .map(|node| listed(node, addresses(cluster, node).collect()))
            .collect(),
        witness: (cluster.witness.as_ref())
            .map(|witness| listed(NodeId::WITNESS, [(String::new(), witness.addr.clone())].into())),
        placements: placements.map(|(module, nodes)| (module.clone(), names(nodes))).collect(),
        waiting_for: pending_move
            .as_ref()
            .map(ToString::to_string)
            .or(progress.waiting_for)
            .or(problem)
            .or(missing),
        pending_move,
        move_failure: state.move_failure.borrow().clone(),
    }
}

/// Returns the networks of a node, each with the node's address.
fn addresses(cluster: &ClusterConfig, node: NodeId) -> impl Iterator<Item = (String, String)> {
    cluster.lans.iter().filter_map(move |lan| {
        Some((lan.name.clone(), lan.nodes.iter().find(|it| it.node == node)?.addr.clone()))
    })
}

async fn change_by_api(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Json(request): Json<MembersChange>,
) -> Result<Json<ClusterMembers>, RefusedRequest> {
    let changed = change(&console, caller, Language::En, request).await;
    changed.map_err(|refusal| RefusedRequest::new(StatusCode::CONFLICT, refusal.to_string()))?;
    Ok(Json(members(&console)))
}

/// Makes a change, and writes the outcome to the command log. The error is a sentence in `l`.
async fn change(
    console: &Arc<Console>,
    caller: Caller,
    l: Language,
    request: MembersChange,
) -> anyhow::Result<()> {
    let is_done = moving::make_way(console, &request.edit).await;
    if is_done.map_err(|why| anyhow::Error::msg(words::unchanged(l, why)))? {
        console.note(&caller, "cancel a move", "done");
        return Ok(());
    }
    let mut pending = console.state::<MembersState>().pending_move.subscribe();
    console.state::<MembersState>().move_failure.send_replace(None);
    let console = Arc::clone(console);
    // A task of its own finishes the change even if the client hangs up.
    let task = tasks::spawn(async move {
        let mut what = format!("change members {}", serde_json::to_string(&request.edit)?);
        what.extend(request.also_remove.iter().map(|node| format!(", and remove {node:?}")));
        let mut running = None;
        let outcome = commit(&console, l, request, &mut running).await;
        let is_shown = || members(&console).pending_move.is_some();
        if let (Err(error), Some(running)) = (&outcome, running.as_ref().filter(|_| is_shown())) {
            running.give_up(&console).await;
            console.state::<MembersState>().move_failure.send_replace(Some(error.to_string()));
        }
        let text =
            outcome.as_ref().map_or_else(|error| format!("refused: {error}"), |()| "done".into());
        console.note(&caller, &what, &text);
        outcome
    });
    let is_copying = async {
        drop(pending.wait_for(|it| it.as_ref().is_some_and(PendingMove::is_shown)).await);
        tokio::time::sleep(COPY_WAIT).await;
    };
    tokio::select! {
        biased;
        outcome = task => outcome?,
        () = is_copying => Ok(()),
    }
}

async fn commit<'a>(
    console: &'a Console,
    l: Language,
    request: MembersChange,
    running: &mut Option<RunningMove<'a>>,
) -> anyhow::Result<()> {
    let unchanged = |why: &dyn std::fmt::Display| anyhow::Error::msg(words::unchanged(l, why));
    let layouts = &console.state::<MembersState>().layouts;
    if let LayoutEdit::ReplaceNode { node, .. } = &request.edit
        && node != console.own_name()
        && console.nodes().contains(node)
        && matches!(timeout(ALIVE_WITHIN, console.client(node).status()).await, Ok(Ok(_)))
    {
        return Err(unchanged(&words::still_running(l, node)));
    }
    let record = layouts.progress().record.clone();
    let nonce = u64::from_be_bytes(random()?);
    let mut layout = record
        .edited(&request.edit, &request.also_remove, nonce)
        .map_err(|error| unchanged(&error))?;
    if let LayoutEdit::Place { module, nodes } = &request.edit {
        let prepared = async {
            let running = running.insert(RunningMove::begin(console, module)?);
            // This also waits for the API of a node that has just applied another change.
            adoption::try_on_new_nodes(console, l, module, nodes).await?;
            let modules = moving::with_tied_mirrors(console, module, nodes).await?;
            let companions = Vec::from_iter(modules.iter().filter(|it| *it != module).cloned());
            running.take_along(&companions)?;
            for companion in &companions {
                layout.also_place(companion, nodes)?;
                adoption::try_on_new_nodes(console, l, companion, nodes).await?;
            }
            moving::precopy(console, &modules, nodes, running).await?;
            running.propose()
        };
        prepared.await.map_err(|error| unchanged(&format!("{error:#}")))?;
    }
    let bundle = console.membership.invite(&mut layout, now_ms())?;
    let port = console.ports.console.unwrap_or(CONSOLE_PORT_DEFAULT);
    let mut invited = None;
    if let Some(bundle) = bundle {
        let address = match layout.0.node_named(&bundle.name) {
            Some(node) => addresses(&layout.0, node).next().map(|(_, address)| address),
            None => layout.0.witness.as_ref().map(|witness| witness.addr.clone()),
        };
        let code = request.code.as_deref().unwrap_or_default();
        let machine = InvitedMachine::typed(l, &address.unwrap_or_default(), code);
        let machine = machine.map_err(|error| unchanged(&error))?;
        machine.offer(l, port, &bundle).await.map_err(|error| unchanged(&error))?;
        invited = Some(machine);
    }
    let _committed =
        layouts.propose(record.newest().id(), layout).await?.map_err(|error| unchanged(&error))?;
    let Some(machine) = invited else { return Ok(()) };
    let confirmed = machine.confirm(l, port, console.membership.cluster()).await;
    confirmed.map_err(|error| anyhow::Error::msg(words::not_confirmed(l, error)))
}
