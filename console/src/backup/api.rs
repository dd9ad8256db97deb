//! The API routes for restore points. Routes that reveal a password are served only to root and to
//! the other nodes.

use std::collections::BTreeMap;

use axum::{
    Extension, Json,
    extract::{Path, State},
    http::StatusCode,
    routing::{get, post},
};
use havre_runtime::{
    api::routes::{Caller, RefusedRequest},
    system::tasks,
};

use super::{
    BackupJobStatus, BackupPlan, BackupRepository, BackupRequest, BackupSummary, NewRepository,
    RepositoryTest, jobs, plan, repository,
};
use crate::{
    context::ConsoleState,
    routes::{ApiOperation, RouteTable},
    visit::AccountRole::{Admin, Control, Monitor},
};

pub const BACKUPS: &str = "/api/v1/backups";
pub const REPOSITORIES: &str = "/api/v1/backup-repositories";
const JOB: &str = "/api/v1/backups/{name}/job";

type Answer<T> = Result<Json<T>, RefusedRequest>;
type Summaries = BTreeMap<String, BackupSummary>;
type Repositories = BTreeMap<String, BackupRepository>;

pub fn job_path(module: &str) -> String {
    JOB.replace("{name}", module)
}

pub(super) fn routes(table: &mut RouteTable) {
    let (read, act) = (ApiOperation::get, ApiOperation::post);
    let one = read(BACKUPS, "The schedule and the newest restore point of each module.");
    table.api(one.open_to(Monitor).answers::<Summaries>(), get(summaries));
    let one = act("/api/v1/backups/{name}", "Begins a backup or a restore, and names its node.");
    table.api(one.open_to(Admin).takes::<BackupRequest>().answers::<String>(), post(begin));
    let one = act("/api/v1/backups/{name}/plan", "Sets the schedule. The value null removes it.");
    table.api(one.open_to(Admin).takes::<Option<BackupPlan>>().answers::<()>(), post(schedule));
    let one = act("/api/v1/backups/{name}/cancel", "Ends the running backup or restore.");
    table.api(one.open_to(Admin).answers::<()>(), post(cancel));
    let one = read(JOB, "The current or last backup or restore on this node.");
    table.api(one.open_to(Control).answers::<Option<BackupJobStatus>>(), get(job));
    let one = act(JOB, "Begins a backup or a restore on this node.");
    table.api(one.takes::<BackupRequest>().answers::<()>(), post(begin_here));
    let one = read(REPOSITORIES, "The repositories, with their passwords.");
    table.api(one.answers::<Repositories>(), get(repositories));
    let one = act(REPOSITORIES, "Opens or creates a repository.");
    table.api(one.takes::<NewRepository>().answers::<BackupRepository>(), post(add));
    let one = act("/api/v1/backup-repositories/{name}/remove", "Forgets a repository.");
    table.api(one.open_to(Admin).answers::<()>(), post(remove));
    let one = act("/api/v1/backup-repositories/{name}/test", "Opens a repository from each node.");
    table.api(one.open_to(Control).answers::<Vec<RepositoryTest>>(), post(test));
    let one = act("/api/v1/backup-repositories/{name}/probe", "Opens a repository from this node.");
    table.api(one.answers::<String>(), post(probe));
}

fn answer<T>(result: anyhow::Result<T>) -> Answer<T> {
    result.map(Json).map_err(|error| {
        let is_busy = jobs::is_busy(&error);
        let status = if is_busy { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::CONFLICT };
        RefusedRequest::new(status, format!("{error:#}"))
    })
}

async fn summaries(State(console): ConsoleState) -> Json<Summaries> {
    Json(plan::summaries(&console))
}

async fn begin(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Json(request): Json<BackupRequest>,
) -> Answer<String> {
    answer(jobs::begin(&console, &caller, &name, request).await)
}

async fn begin_here(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Json(request): Json<BackupRequest>,
) -> Answer<()> {
    answer(jobs::begin_here(&console, &caller, &name, request).await)
}

async fn schedule(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Json(wanted): Json<Option<BackupPlan>>,
) -> Answer<()> {
    answer(plan::set(&console, &caller, &name, wanted).await)
}

async fn cancel(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Answer<()> {
    answer(jobs::cancel(&console, &caller, &name).await)
}

async fn job(
    State(console): ConsoleState,
    Path(name): Path<String>,
) -> Json<Option<BackupJobStatus>> {
    Json(jobs::status(&console, &name))
}

async fn repositories(State(console): ConsoleState) -> Json<Repositories> {
    Json(repository::all(&console))
}

async fn add(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Json(new): Json<NewRepository>,
) -> Answer<BackupRepository> {
    // A separate task stores the password of a new repository even if the client disconnects.
    let added = tasks::spawn(async move { repository::add(&console, &caller, new).await });
    answer(added.await.expect("the task is never aborted"))
}

async fn remove(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Answer<()> {
    answer(repository::remove(&console, &caller, &name).await)
}

async fn test(
    State(console): ConsoleState,
    Path(name): Path<String>,
) -> Answer<Vec<RepositoryTest>> {
    answer(repository::test(&console, &name).await)
}

async fn probe(State(console): ConsoleState, Path(name): Path<String>) -> Answer<String> {
    answer(repository::probe(&console, &name).await)
}
