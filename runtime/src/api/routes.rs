//! The routes of the daemon's API, version 1:
//!
//! | request | reply |
//! |---|---|
//! | `GET /api/v1/status` | [`NodeSnapshot`] |
//! | `POST /api/v1/modules/NAME/COMMAND?full=&force=&by=&change=` | 202, or 409: [`ErrorReply`] |
//! | `POST /api/v1/modules/NAME/resource`, `switch`, `class`, `loop` | see [`checks`] |
//! | `/api/v1/modules/NAME/quarantine`, and below it | see [`quarantine`] |
//! | `/api/v1/modules/NAME/verification` | see [`verification`] |
//! | `/api/v1/modules/NAME/frozen` | see `frozen` |
//! | `GET /api/v1/modules/NAME/log?count=&all=&events=&after=&before=&search=` | [`LogReply`] |
//! | `GET /api/v1/modules/NAME/explain?client=&client_port=&to=&protocol=&port=` | `ExplainReply` |
//! | `GET /api/v1/log?count=&all=` | [`LogReply`] with the node's own log |
//! | `POST /api/v1/modules/NAME/log?level=I\|E\|W` with a text | 202 once the text is logged |
//! | `GET /api/v1/renewal` | see [`renewal`] |
//! | `GET /api/v1/about` | [`NodeDescription`] |
//! | `GET /api/v1/commands?count=` | [`LogReply`] with the commands that this node received |
//! | `POST /api/v1/reload` | 202 once the active modules have been reloaded |
//! | `POST /api/v1/configurations/NAME/...` | see [`super::configuration`] |
//! | `GET /api/v1/nodes` | [`NodeNames`] |
//! | any request to `/api/v1/nodes/NODE/...` | the reply of node NODE to `/api/v1/...` |
//!
//! These routes do not authenticate the caller, because only root on this machine can open the
//! socket ([`super::local`]). Other nodes get the same API without the `/api/v1/nodes` routes
//! ([`super::remote`]), so a request is forwarded at most once.

pub mod checks;
mod commands;
mod frozen;
mod promotion;
pub mod quarantine;
pub mod renewal;
pub mod verification;

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf, sync::Arc};

use axum::{
    Extension, Json, Router,
    body::Body,
    extract::{Path as Segments, Query, Request, State},
    http::{StatusCode, header::CONTENT_TYPE},
    middleware::map_request,
    response::{IntoResponse, Response},
    routing::{any, get, post},
};
use havre_core::{
    config::module::RuleProtocol,
    effect::{Answer, Command},
    event::EventLevel,
    filter::{explain::PacketQuestion, hash::PacketSource},
    ids::ModuleId,
    status::{NodeStatus, Refusal, RefusalCode},
    time::Instant,
};
use hyper_util::service::TowerToHyperService;
use schemars::JsonSchema;
use serde::Deserialize;
use thiserror::Error;
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinError,
};
use tracing::warn;

pub use self::commands::CommandQuery;
use super::{
    ErrorReply, ExplainReply, LogReply, NodeDescription, NodeNames, NodeSnapshot, configuration,
    owed_starts::OwedStarts,
    remote::{RemoteError, RemoteNodes},
};
use crate::{
    events::{
        log::{self, COMMAND_LOG, LogEntry, LogSelection, NODE_LOG, USER},
        report::LogHandle,
    },
    node::agent::{AgentGone, Inbox},
    packages::ModuleError,
    system::tasks,
    system::{
        filter::{FilterReader, FilterStatus},
        store::StoreError,
    },
    volume::{bandwidth, frozen::restoring::KnownRestores, quarantine::QuarantineRecords},
};

/// The number of log entries that are returned by default.
pub const LOG_COUNT_DEFAULT: usize = 300;
/// The maximum number of log entries in a reply.
pub const LOG_COUNT_MAX: usize = 100_000;

/// The maximum size of a request that is forwarded to another node, in bytes.
const REQUEST_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The maximum number of lines that one request can write to a log. Further lines are dropped.
const PRINT_LINES_MAX: usize = 100;
/// The maximum number of characters in each of those lines. Longer lines are truncated.
const PRINT_LINE_CHARS_MAX: usize = 2_000;

/// A request to reload the active modules. It consists only of the channel on which the result is
/// sent.
pub type Reload = oneshot::Sender<Result<(), ReloadError>>;

/// The reason why a reload of the active modules did not take effect.
#[derive(Debug, Error)]
pub enum ReloadError {
    #[error(transparent)]
    Modules(#[from] ModuleError),
    #[error(transparent)]
    Records(#[from] StoreError),
    /// The listed modules are running and must be stopped first. Nothing was changed.
    #[error("such a change needs a stop; stop first: {}", .0.join(", "))]
    NeedsStop(Vec<String>),
    /// The operating system cannot set the module up.
    #[error("{}", crate::terminal::describe(.0))]
    System(anyhow::Error),
    /// The node refuses the change.
    #[error("{0}")]
    Refused(Refusal),
    #[error(transparent)]
    Stopping(#[from] AgentGone),
    #[error(transparent)]
    Cancelled(#[from] JoinError),
}

/// What the request handlers need.
#[derive(Clone)]
pub struct Api {
    pub inbox: Inbox,
    pub state_dir: PathBuf,
    /// Reads the node's clock, which counts from the machine's boot.
    pub clock: fn() -> Instant,
    pub reload: mpsc::UnboundedSender<Reload>,
    pub log: LogHandle,
    /// Reads the counters of the packet filters.
    pub filters: FilterReader,
    /// The client for the other nodes. It is `None` if the daemon runs with `--admin-port off`.
    pub neighbours: Option<Arc<RemoteNodes>>,
    pub restores: Arc<KnownRestores>,
    pub owed_starts: Arc<OwedStarts>,
    /// The routes that the console adds.
    pub console: Router,
}

/// The author of a command, as the command log shows it: `root`, `root@NODE`, or a user's name.
#[derive(Debug, Clone)]
pub struct Caller(pub String);

/// A refused request, with the HTTP status of the reply.
#[derive(Debug)]
pub struct RefusedRequest {
    pub status: StatusCode,
    pub refusal: Refusal,
}

impl RefusedRequest {
    /// Creates a refusal whose code is the generic code for the HTTP `status`.
    pub fn new(status: StatusCode, text: impl Into<String>) -> Self {
        let code = match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => RefusalCode::Forbidden,
            StatusCode::NOT_FOUND => RefusalCode::NotFound,
            StatusCode::CONFLICT => RefusalCode::Conflict,
            StatusCode::BAD_GATEWAY => RefusalCode::NodeUnreachable,
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => {
                RefusalCode::Unavailable
            }
            status if status.is_client_error() => RefusalCode::InvalidRequest,
            _ => RefusalCode::Other,
        };
        Self { status, refusal: Refusal::new(code, text) }
    }

    fn not_found(code: RefusalCode, text: String) -> Self {
        Self { status: StatusCode::NOT_FOUND, refusal: Refusal::new(code, text) }
    }
}

impl From<Refusal> for RefusedRequest {
    fn from(refusal: Refusal) -> Self {
        Self { status: StatusCode::CONFLICT, refusal }
    }
}

impl IntoResponse for RefusedRequest {
    fn into_response(self) -> Response {
        let Refusal { code, text } = self.refusal;
        (self.status, Json(ErrorReply { error: text, code: Some(code) })).into_response()
    }
}

/// Returns all routes, for callers on this machine.
pub fn routes(api: Api) -> Router {
    let nodes = Router::new()
        .route("/api/v1/nodes", get(nodes))
        .route("/api/v1/nodes/{node}/{*rest}", any(forward))
        .with_state(Arc::new(api.clone()));
    node_routes(api).merge(nodes).layer(Extension(Caller("root".to_owned())))
}

/// Returns the routes that concern only this node. Other nodes may use these routes too. The server
/// must add a [`Caller`] to each request, because the command handlers fail without one.
pub fn node_routes(api: Api) -> Router {
    let console = api.console.clone();
    Router::new()
        .route("/api/v1/status", get(status))
        .route("/api/v1/modules/{name}/log", get(module_log).post(print))
        .route("/api/v1/modules/{name}/explain", get(explain))
        .route("/api/v1/modules/{name}/{order}", post(commands::command))
        .route("/api/v1/log", get(node_log))
        .route("/api/v1/commands", get(command_log))
        .route("/api/v1/about", get(async || Json(NodeDescription::own())))
        .route("/api/v1/reload", post(reload))
        .route("/api/v1/failback/postpone", post(postpone_failback))
        .merge(checks::routes())
        .merge(frozen::routes())
        .merge(quarantine::routes())
        .merge(renewal::routes())
        .merge(verification::routes())
        .merge(configuration::routes())
        .with_state(Arc::new(api))
        .merge(console)
        .layer(map_request(on_behalf))
}

#[derive(Debug, Deserialize)]
struct PersonQuery {
    person: String,
}

/// Replaces the [`Caller`] with the value of the `person=` parameter. Root and the other nodes use
/// this parameter to name the user on whose behalf they act.
async fn on_behalf(mut request: Request) -> Request {
    if let Ok(Query(PersonQuery { person })) = Query::try_from_uri(request.uri()) {
        request.extensions_mut().insert(Caller(person));
    }
    request
}

impl Caller {
    /// Writes a command and its outcome to the command log.
    pub fn note(&self, log: &LogHandle, command: &str, outcome: &str) {
        let text = format!("{command} | {} | {outcome}", self.0);
        // The command remains valid even if its log entry is lost.
        log.write(COMMAND_LOG, LogEntry::of_text(EventLevel::Event, "command", &text));
    }
}

impl From<AgentGone> for RefusedRequest {
    fn from(error: AgentGone) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
    }
}

async fn status(State(api): State<Arc<Api>>) -> Result<Json<NodeSnapshot>, RefusedRequest> {
    let node = api.inbox.status().await?;
    let filters = filters(&api, &node).await;
    let names = node.modules.iter().map(|module| module.name.clone());
    let paused =
        names.filter(|name| QuarantineRecords::of_module(&api.state_dir, name).has_question());
    let paused_resyncs = Some(paused.collect());
    let modules = node.modules.iter();
    let used = modules.filter_map(|it| Some((it.name.clone(), bandwidth::of(it.module)?)));
    let (bandwidth, now) = (used.collect(), (api.clock)());
    let mut snapshot = NodeSnapshot::of(now, node);
    api.restores.correct(&api.state_dir, &mut snapshot);
    let owed_starts = api.owed_starts.names();
    Ok(Json(NodeSnapshot { filters, paused_resyncs, bandwidth, owed_starts, ..snapshot }))
}

/// Reads the counters of the farms' packet filters. If a farm's counters cannot be read, logs a
/// warning and omits that farm.
async fn filters(api: &Api, node: &NodeStatus) -> BTreeMap<String, Vec<FilterStatus>> {
    let farms = node.modules.iter().filter(|module| module.farm.is_some());
    let farms: Vec<_> = farms.map(|module| (module.module, module.name.clone())).collect();
    if farms.is_empty() {
        return BTreeMap::new();
    }
    let reader = api.filters.clone();
    let read = move || {
        let mut all = BTreeMap::new();
        for (module, name) in farms {
            match reader.read(module) {
                Ok(filters) if filters.is_empty() => {}
                Ok(filters) => {
                    all.insert(name, filters);
                }
                Err(error) => {
                    warn!(module = name, %error, "cannot read the counters of the packet filter")
                }
            }
        }
        all
    };
    tasks::spawn_blocking(read).await.unwrap_or_default()
}

async fn module_named(api: &Api, name: &str) -> Result<ModuleId, RefusedRequest> {
    let status = api.inbox.status().await?;
    if let Some(module) = status.modules.iter().find(|module| module.name == name) {
        return Ok(module.module);
    }
    let known: Vec<&str> = status.modules.iter().map(|module| module.name.as_str()).collect();
    let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    let text = format!(
        "module \"{name}\" is not configured here (configured: {known}); \
         run `havre module config -m {name}`"
    );
    Err(RefusedRequest::not_found(RefusalCode::UnknownModule, text))
}

/// Writes a command and its outcome to the command log.
fn note_command(api: &Api, caller: &Caller, command: &str, refused: Option<&RefusedRequest>) {
    caller.note(
        &api.log,
        command,
        refused.map_or("accepted", |refused| refused.refusal.text.as_str()),
    );
}

/// Sends a command that the node can only accept or refuse, and that returns no data.
async fn give(api: &Api, command: Command) -> Result<StatusCode, RefusedRequest> {
    match api.inbox.ask(command).await? {
        Answer::Refused(refusal) => Err(refusal.into()),
        Answer::Accepted | Answer::Status(_) | Answer::Loop(_) | Answer::Explained { .. } => {
            Ok(StatusCode::ACCEPTED)
        }
    }
}

/// The command log omits this request, because its sender repeats it every second.
async fn postpone_failback(State(api): State<Arc<Api>>) -> Result<StatusCode, RefusedRequest> {
    give(&api, Command::PostponeFailback).await
}

#[derive(Debug, Deserialize, JsonSchema)]
pub struct ExplainQuery {
    client: IpAddr,
    #[serde(default)]
    client_port: u16,
    to: IpAddr,
    /// `tcp` or `udp`.
    #[schemars(with = "String")]
    protocol: RuleProtocol,
    #[serde(default)]
    port: u16,
}

async fn explain(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
    Query(query): Query<ExplainQuery>,
) -> Result<Json<ExplainReply>, RefusedRequest> {
    let module = module_named(&api, &name).await?;
    let question = PacketQuestion {
        client: PacketSource { addr: query.client, port: query.client_port, ipid: 0 },
        addr: query.to,
        protocol: query.protocol,
        port: query.port,
    };
    match api.inbox.ask(Command::Explain { module, question }).await? {
        Answer::Explained { explanation, words } => Ok(Json(ExplainReply { explanation, words })),
        Answer::Refused(refusal) => Err(refusal.into()),
        _ => {
            let text = "the node did not reply with an explanation".to_owned();
            Err(RefusedRequest::new(StatusCode::INTERNAL_SERVER_ERROR, text))
        }
    }
}

#[derive(Debug, Deserialize, JsonSchema)]
pub struct LogQuery {
    count: Option<usize>,
    #[serde(default)]
    all: bool,
    /// Omits the entries that scripts and users wrote.
    #[serde(default)]
    events: bool,
    /// Selects entries at or after this time, in milliseconds since 1970 on the node's clock.
    after: Option<u64>,
    /// Selects entries before this time.
    before: Option<u64>,
    /// Selects entries whose text contains this string, ignoring case.
    search: Option<String>,
}

async fn module_log(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
    Query(query): Query<LogQuery>,
) -> Result<Json<LogReply>, RefusedRequest> {
    module_named(&api, &name).await?;
    read_log(&api, &name, &query).await
}

async fn node_log(
    State(api): State<Arc<Api>>,
    Query(query): Query<LogQuery>,
) -> Result<Json<LogReply>, RefusedRequest> {
    read_log(&api, NODE_LOG, &query).await
}

async fn command_log(
    State(api): State<Arc<Api>>,
    Query(query): Query<LogQuery>,
) -> Result<Json<LogReply>, RefusedRequest> {
    read_log(&api, COMMAND_LOG, &query).await
}

#[derive(Debug, Deserialize, JsonSchema)]
pub struct PrintQuery {
    level: char,
}

/// Writes a script's or operator's text to a module's log, with one entry for each line.
async fn print(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
    Query(query): Query<PrintQuery>,
    text: String,
) -> Result<StatusCode, RefusedRequest> {
    module_named(&api, &name).await?;
    let level = match query.level {
        'I' => EventLevel::Info,
        'E' => EventLevel::Event,
        'W' => EventLevel::Warning,
        _ => {
            let text = "the log level must be I, E or W".to_owned();
            return Err(RefusedRequest::new(StatusCode::BAD_REQUEST, text));
        }
    };
    for line in text.lines().take(PRINT_LINES_MAX) {
        let line: String = line.chars().take(PRINT_LINE_CHARS_MAX).collect();
        if !api.log.write(&name, LogEntry::of_text(level, USER, &line)) {
            let text =
                "cannot write the text to the log now: the log's disk is too slow".to_owned();
            return Err(RefusedRequest::new(StatusCode::SERVICE_UNAVAILABLE, text));
        }
    }
    Ok(StatusCode::ACCEPTED)
}

/// Reads a log on a blocking thread, because reading megabytes on the calling thread would stall
/// all other API requests.
async fn read_log(
    api: &Api,
    name: &str,
    query: &LogQuery,
) -> Result<Json<LogReply>, RefusedRequest> {
    let count = query.count.unwrap_or(LOG_COUNT_DEFAULT).min(LOG_COUNT_MAX);
    let read = if query.events { log::select_events } else { log::select };
    let LogQuery { all, after, before, .. } = *query;
    let wanted = LogSelection { count, all, after, before, search: query.search.clone() };
    let (state_dir, name) = (api.state_dir.clone(), name.to_owned());
    let entries = tasks::spawn_blocking(move || read(&state_dir, &name, &wanted))
        .await
        .unwrap_or_else(|error| Err(error.into()))
        .map_err(|error| {
            RefusedRequest::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
        })?;
    Ok(Json(LogReply { entries }))
}

fn neighbours(api: &Api) -> Result<&RemoteNodes, RefusedRequest> {
    api.neighbours.as_deref().ok_or_else(|| {
        let text = "this daemon runs with `--admin-port off`: it does not talk to other nodes";
        RefusedRequest::new(StatusCode::NOT_FOUND, text.to_owned())
    })
}

async fn nodes(State(api): State<Arc<Api>>) -> Result<Json<NodeNames>, RefusedRequest> {
    let neighbours = neighbours(&api)?;
    let own = neighbours.own_name().to_owned();
    Ok(Json(NodeNames { own, nodes: neighbours.names().to_vec() }))
}

/// Forwards a request to the node named in its path, which may be this node.
async fn forward(
    State(api): State<Arc<Api>>,
    Segments((node, rest)): Segments<(String, String)>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Result<Response, RefusedRequest> {
    let neighbours = neighbours(&api)?;
    let query = request.uri().query().map_or(String::new(), |query| format!("?{query}"));
    let path = format!("/api/v1/{rest}{query}");
    let (head, body) = request.into_parts();
    if node == neighbours.own_name() {
        // Build a new request, because the original carries the path parameters of the outer route.
        let mut own = Request::new(body);
        *own.method_mut() = head.method;
        *own.headers_mut() = head.headers;
        *own.uri_mut() = path.parse().map_err(|_| no_such_path(&path))?;
        let routes = node_routes((*api).clone()).layer(Extension(caller));
        let routes = TowerToHyperService::new(routes);
        return Ok(hyper::service::Service::call(&routes, own).await.into_response());
    }
    let body = axum::body::to_bytes(body, REQUEST_BYTES_MAX)
        .await
        .map_err(|error| RefusedRequest::new(StatusCode::PAYLOAD_TOO_LARGE, error.to_string()))?;
    let content_type = head.headers.get(CONTENT_TYPE).cloned();
    let answer = neighbours
        .ask(&node, head.method, &path, content_type, body)
        .await
        .map_err(|error| RefusedRequest::new(status_for(&error), error.to_string()))?;
    let mut response = Response::new(Body::from(answer.body));
    *response.status_mut() = answer.status;
    if let Some(content_type) = answer.content_type {
        response.headers_mut().insert(CONTENT_TYPE, content_type);
    }
    Ok(response)
}

fn no_such_path(path: &str) -> RefusedRequest {
    RefusedRequest::new(StatusCode::NOT_FOUND, format!("{path} is not a path of the API"))
}

fn status_for(error: &RemoteError) -> StatusCode {
    match error {
        RemoteError::UnknownNode { .. } => StatusCode::NOT_FOUND,
        RemoteError::Unreachable { .. }
        | RemoteError::Untrusted(_)
        | RemoteError::Silent { .. } => StatusCode::BAD_GATEWAY,
    }
}

async fn reload(State(api): State<Arc<Api>>) -> Result<StatusCode, RefusedRequest> {
    reload_now(&api).await
}

/// Makes the daemon reload the active modules, and waits for the result.
pub(super) async fn reload_now(api: &Api) -> Result<StatusCode, RefusedRequest> {
    let stopping = || {
        RefusedRequest::new(StatusCode::SERVICE_UNAVAILABLE, "the daemon is stopping".to_owned())
    };
    let (reply, done) = oneshot::channel();
    api.reload.send(reply).map_err(|_| stopping())?;
    match done.await.map_err(|_| stopping())? {
        Ok(()) => Ok(StatusCode::ACCEPTED),
        Err(ReloadError::Refused(refusal)) => Err(refusal.into()),
        Err(error @ ReloadError::NeedsStop(_)) => {
            Err(Refusal::new(RefusalCode::NeedsStop, error.to_string()).into())
        }
        Err(reason) => Err(RefusedRequest::new(StatusCode::CONFLICT, reason.to_string())),
    }
}

#[cfg(all(test, unix))]
mod tests;
