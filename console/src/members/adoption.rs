//! Installs and starts the modules that a membership change has placed on this node. The node
//! fetches them itself, so the work continues after any interruption.

mod newer_settings;
pub(super) mod reserve;

use std::{
    collections::BTreeSet,
    fs,
    path::PathBuf,
    sync::{Arc, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, ensure};
use axum::{
    Json,
    body::Bytes,
    extract::{Path, State},
    http::{Method, StatusCode},
    routing::get,
};
use havre_core::{
    checks_record::MaintenanceSwitch,
    config::{layout::LayoutId, module::ServiceMode},
    effect::{ModuleCommand, Record},
    ids::{ModuleId, NodeId},
    reconfiguration::arrival::{arrival_record, precopied_record},
};
use havre_runtime::{
    api::{
        client::{AdminClient, ClientError, StagePurpose},
        routes::RefusedRequest,
    },
    node::server::on_a_thread,
    packages::{ModuleFolders, package_at},
    system::store::{ModuleRecords, write_private},
    volume::block::image_paths,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

pub(crate) use self::newer_settings::fetch_newer_settings;
use super::MembersState;
use crate::{
    context::{Console, ConsoleState},
    page::answer::ZIP,
    routes::{ApiOperation, RouteTable},
    settings::preflight::{ApplicationRun, Preflight, resources::REPAIR},
    words::Language,
};

const LIST: &str = "/api/v1/members/modules";
/// The pause between two attempts doubles from the first value to the second.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// From this pause on, a module is installed from the [`reserve`].
const RESERVE_PAUSE: Duration = Duration::from_secs(1);
/// How long a node may take to list its modules before a move is refused.
const OFFER_WITHIN: Duration = Duration::from_secs(8);

#[derive(Serialize, Deserialize, JsonSchema)]
struct OfferedModules {
    /// The layout that the node is using.
    layout: LayoutId,
    modules: Vec<OfferedModule>,
    /// Whether the node is still installing a module.
    #[serde(default)]
    is_partial: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct OfferedModule {
    name: String,
    id: ModuleId,
    nodes: Vec<NodeId>,
    /// The folders that must exist on each of the module's nodes.
    folders: Vec<PathBuf>,
    is_started: bool,
    #[serde(default)]
    is_replicated: bool,
    /// The position of the switch `havre boot`, if it has been set.
    boot: Option<bool>,
    /// The signatures of the configurations that the active one has replaced.
    #[serde(default)]
    earlier: Vec<u64>,
}

pub(super) fn routes(table: &mut RouteTable) {
    let list = ApiOperation::get(LIST, "The modules of this node, for a node that has joined.");
    table.api(list.answers::<OfferedModules>(), get(offer));
    let path = "/api/v1/members/modules/{name}";
    let package =
        ApiOperation::get(path, "The active package of a module, for a node that has joined.");
    table.api(package.answers_media(ZIP), get(package_of));
}

pub(super) fn conflict(error: impl std::fmt::Display) -> RefusedRequest {
    RefusedRequest::new(StatusCode::CONFLICT, error.to_string())
}

async fn offer(State(console): ConsoleState) -> Result<Json<OfferedModules>, RefusedRequest> {
    let is_partial = !reserve::due(&console).await.is_empty();
    let statuses = console.api.inbox.status().await?.modules;
    let layout = console.membership.config().history.id;
    let read = move || {
        let (folders, cluster) =
            (ModuleFolders::of(console.state_dir()), console.membership.config());
        let with_earlier = |(id, it)| (id, folders.earlier_signatures(&it, cluster), it);
        folders.active(cluster).map(|all| Vec::from_iter(all.into_iter().map(with_earlier)))
    };
    let mut modules = Vec::new();
    for (id, earlier, module) in on_a_thread(read).await.map_err(conflict)? {
        let (config, status) = (&module.config, statuses.iter().find(|it| it.module == id));
        // A light module belongs to one machine, so no other node adopts it.
        let Some(status) = status.filter(|_| config.service.mode != ServiceMode::Light) else {
            continue;
        };
        let directories = config.rfs.iter().flat_map(|rfs| &rfs.directories);
        // On Windows, a replicated directory is the mount point of a virtual disk.
        let is_plain = cfg!(unix) || image_paths(config).is_empty();
        modules.push(OfferedModule {
            folders: directories.filter(|_| is_plain).map(|it| it.dir.clone()).collect(),
            nodes: config.members.clone(),
            is_replicated: config.rfs.is_some(),
            name: module.name,
            id,
            is_started: !status.stays_stopped() || status.peers.iter().any(|it| it.alive),
            boot: status.checks.switches.boot,
            earlier,
        });
    }
    Ok(Json(OfferedModules { layout, modules, is_partial }))
}

async fn package_of(
    State(console): ConsoleState,
    Path(name): Path<String>,
) -> Result<Vec<u8>, RefusedRequest> {
    let pack = move || {
        let module =
            ModuleFolders::of(console.state_dir()).active_named(&name, console.membership.config());
        let module = module.with_context(|| format!("{name} is not configured on this node"))?;
        anyhow::Ok(package_at(&module.dir, &[])?.to_zip()?)
    };
    on_a_thread(pack).await.map_err(conflict)
}

/// Checks that a module could be installed on those of `nodes` that do not have it yet. A move
/// gives up the previous secondary before the new one has installed the module, so obstacles must
/// be found beforehand.
pub(super) async fn try_on_new_nodes(
    console: &Console,
    language: Language,
    module: &str,
    nodes: &[String],
) -> Result<()> {
    let (mut source, mut new) = (None, Vec::new());
    for node in nodes {
        let client = console.client(node);
        let offered = offered_by(&client).await.with_context(|| {
            format!("no reply from {node}. Start that node and check its network, or replace it")
        })?;
        match offered.modules.into_iter().find(|it| it.name == module) {
            Some(offer) => source = Some((client, offer)),
            None => new.push((node.clone(), client)),
        }
    }
    let Some((source, OfferedModule { id, folders, .. })) = source else { return Ok(()) };
    for (node, client) in &new {
        for folder in &folders {
            let repair = serde_json::json!({ "make_folder": folder });
            client.post::<()>(REPAIR, &repair).await.with_context(|| node.clone())?;
        }
    }
    let zip = fetch_package(&source, module).await?;
    let application = ApplicationRun::Shipped;
    let trial = Preflight { language, module, id, zip: &zip, runs_confcheck: true, application };
    let obstacles: Vec<_> = trial.run(&new).await.obstacles().map(|it| it.sentence()).collect();
    ensure!(obstacles.is_empty(), obstacles.join("; "));
    Ok(())
}

pub(super) async fn fetch_package(source: &AdminClient, module: &str) -> Result<Bytes> {
    Ok(source.send(Method::GET, &format!("{LIST}/{module}"), Bytes::new()).await?)
}

/// Asks a node for its modules. Retries, because a node's API restarts after a membership change.
async fn offered_by(client: &AdminClient) -> Result<OfferedModules> {
    let deadline = Instant::now() + OFFER_WITHIN;
    loop {
        let reply = timeout_at(deadline, client.get(LIST)).await;
        match reply.map_err(|_| anyhow!("waited for {} s", OFFER_WITHIN.as_secs()))? {
            Err(_) if Instant::now() + PAUSE_MIN < deadline => tokio::time::sleep(PAUSE_MIN).await,
            reply => return Ok(reply?),
        }
    }
}

/// Adopts this node's modules once for each layout.
pub(crate) async fn adopt_modules(console: Arc<Console>) {
    let revision = console.membership.config().history.id.revision.to_string();
    let marker = console.state_dir().join("cluster").join("adopted");
    let done = marker.clone();
    if revision == "0"
        || on_a_thread(|| fs::read_to_string(done)).await.is_ok_and(|it| it == revision)
    {
        return;
    }
    let (mut pause, mut adopted) = (PAUSE_MIN, BTreeSet::new());
    loop {
        tokio::time::sleep(pause).await;
        let (mut is_complete, mut problem) = (true, None);
        for node in console.nodes().iter().filter(|node| *node != console.own_name()) {
            let outcome = adopt_from(&console, &console.client(node), &mut adopted).await;
            is_complete &= matches!(outcome, Ok(true));
            problem = problem.or(outcome.err().map(|error| format!("{error:#}")));
        }
        let reserved =
            reserve::settle(&console, problem.is_none() && (is_complete || pause >= RESERVE_PAUSE))
                .await;
        is_complete &= reserved.is_ok();
        problem = problem.or(reserved.err().map(|error| format!("{error:#}")));
        let shown = &console.state::<MembersState>().adoption_problem;
        let before = std::mem::replace(
            &mut *shown.lock().unwrap_or_else(PoisonError::into_inner),
            problem.clone(),
        );
        if let Some(problem) = problem.filter(|now| before.as_ref() != Some(now)) {
            tracing::error!("{problem}");
        }
        if is_complete {
            // Ignore a failure to write the marker: the next start then only repeats the search.
            return drop(on_a_thread(move || write_private(&marker, revision.as_bytes())).await);
        }
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Adopts the modules that another node shares with this one. Returns `false` if that node does not
/// respond or has not applied the layout yet.
async fn adopt_from(
    console: &Arc<Console>,
    source: &AdminClient,
    adopted: &mut BTreeSet<String>,
) -> Result<bool> {
    let own = &console.membership;
    let offered = source.get::<OfferedModules>(LIST).await;
    let Some(offered) = offered.ok().filter(|it| it.layout == own.config().history.id) else {
        return Ok(false);
    };
    let (present, mut outcome) =
        (console.api.inbox.status().await?.modules, Ok(!offered.is_partial));
    for module in offered.modules.into_iter().filter(|it| it.nodes.contains(&own.node())) {
        let name = module.name.clone();
        if !adopted.contains(&name) && !present.iter().any(|it| it.name == name) {
            let context = || format!("{} cannot install {name}, and keeps trying", own.name());
            if let Err(error) = adopt(console, source, module).await.with_context(context) {
                outcome = Err(error);
                continue;
            }
        }
        adopted.insert(name);
    }
    outcome
}

async fn adopt(console: &Arc<Console>, source: &AdminClient, module: OfferedModule) -> Result<()> {
    let package = fetch_package(source, &module.name).await?;
    install(console, module, package.to_vec()).await
}

async fn install(console: &Console, module: OfferedModule, package: Vec<u8>) -> Result<()> {
    let is_precopied = reserve::due(console).await.iter().any(|(it, _)| it.id == module.id);
    let OfferedModule { name, id, folders, is_started, boot, is_replicated, .. } = module;
    let create =
        |folder: &PathBuf| fs::create_dir_all(folder).context(folder.display().to_string());
    on_a_thread(move || folders.iter().try_for_each(create)).await?;
    let own = console.client(console.own_name());
    own.stage(&name, id.0, package, StagePurpose::Apply).await?;
    if is_replicated {
        let state_dir = console.state_dir().to_owned();
        let first = if is_precopied { precopied_record } else { arrival_record };
        let record = first(console.membership.config().history.id);
        let record = Record::Module { module: id, record };
        on_a_thread(move || ModuleRecords::open(&state_dir)?.save(&record)).await?;
    }
    own.apply_staged(&name).await?;
    if let Some(on) = boot {
        match own.switch(&name, MaintenanceSwitch::Boot, on).await {
            // The switch is refused if `userconfig.xml` decides about the boot.
            Ok(_) | Err(ClientError::Refused(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    if is_started {
        own.give(&name, ModuleCommand::Start, None).await?;
    }
    Ok(())
}
