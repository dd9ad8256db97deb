//! A *drill* proves an installed mirror: it verifies the copies, switches over and back, and tests
//! the alarms. On request it also kills the application and isolates the primary.
//!
//! The drill runs in a daemon, so that closing a terminal or a browser cannot leave it half done.
//! Its record is in the shared settings, so every node can show it.
//!
//! | module | job |
//! |---|---|
//! | `record` | the options, the steps and their results |
//! | `job` | checks whether a drill may begin, and runs it in the background |
//! | `procedure` | performs the steps |
//! | `faults` | kills the application or isolates the daemon, on the primary |
//! | `schedule` | begins drills at set times |
//! | `report` | the printable page for the customer |
//! | `page` | the console's page |

mod faults;
mod job;
mod page;
mod procedure;
mod record;
mod report;
mod schedule;
mod words;

use std::sync::Arc;

use axum::{
    Extension, Json,
    extract::{Path, Query, State},
    http::StatusCode,
    response,
    routing::{get, post},
};
use havre_runtime::api::routes::{Caller, RefusedRequest};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(crate) use self::{job::RESUME_LIMIT_MS, schedule::keep};
pub use self::{
    record::{DrillOptions, DrillRecord, DrillStep, DrillStepResult},
    schedule::{DrillSchedule, DrillWeekday},
};
use crate::{
    context::{Console, ConsoleState},
    page::words::not_found,
    routes::{ApiOperation, RouteTable},
    visit::AccountRole::{Admin, Control, Monitor},
    words::Language,
};

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DrillStatus {
    /// The drill that is running, or else the last one.
    pub drill: Option<DrillRecord>,
    pub running: bool,
    /// Why no drill can begin now.
    pub obstacle: Option<String>,
    pub schedule: Option<DrillSchedule>,
    /// When the next scheduled drill begins, in milliseconds since 1970.
    pub next_ms: Option<u64>,
}

#[derive(Deserialize, JsonSchema)]
struct ReportQuery {
    /// The default follows Accept-Language.
    language: Option<Language>,
}

/// Returns the API path of a module's drills.
pub fn path_of(module: &str) -> String {
    format!("/api/v1/drills/{module}")
}

pub(crate) fn routes(table: &mut RouteTable) {
    const PATH: &str = "/api/v1/drills/{name}";
    let one = ApiOperation::get(PATH, "The current or last drill of a mirror, and its schedule.");
    table.api(one.open_to(Monitor).answers::<DrillStatus>(), get(read));
    let one = ApiOperation::post(PATH, "Begins a drill, which interrupts the application.");
    table.api(one.open_to(Control).takes::<DrillOptions>().answers::<DrillStatus>(), post(begin));
    let summary = "Sets the schedule of drills. The value null removes it.";
    let one = ApiOperation::post("/api/v1/drills/{name}/schedule", summary).open_to(Admin);
    table.api(one.takes::<Option<DrillSchedule>>().answers::<DrillStatus>(), post(plan));
    let one = ApiOperation::get("/api/v1/drills/{name}/report", "The last drill as one page.");
    table.api(one.open_to(Monitor).query::<ReportQuery>().answers_media("text/html"), get(printed));
    faults::routes(table);
    page::routes(table);
}

impl DrillStatus {
    fn of(console: &Console, l: Language, module: &str) -> Self {
        let drill = record::load(console, module);
        let planned = schedule::load(console, module);
        Self {
            running: drill.as_ref().is_some_and(|drill| job::is_running(console, drill)),
            drill,
            obstacle: job::obstacle(&console.cluster_status(), l, module),
            next_ms: planned.as_ref().map(|it| it.next_ms),
            schedule: planned.map(|it| it.schedule),
        }
    }
}

type Answer = Result<Json<DrillStatus>, RefusedRequest>;

fn known(console: &Console, l: Language, name: &str) -> Result<(), RefusedRequest> {
    let missing = || RefusedRequest::new(StatusCode::NOT_FOUND, not_found(l, name));
    console.cluster_status().module(name).map(drop).ok_or_else(missing)
}

fn conflict(error: anyhow::Error) -> RefusedRequest {
    RefusedRequest::new(StatusCode::CONFLICT, format!("{error:#}"))
}

async fn read(State(console): ConsoleState, l: Language, Path(name): Path<String>) -> Answer {
    known(&console, l, &name)?;
    Ok(Json(DrillStatus::of(&console, l, &name)))
}

async fn begin(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    l: Language,
    Path(name): Path<String>,
    Json(options): Json<DrillOptions>,
) -> Answer {
    known(&console, l, &name)?;
    job::begin(Arc::clone(&console), caller, l, name.clone(), options).await.map_err(conflict)?;
    Ok(Json(DrillStatus::of(&console, l, &name)))
}

async fn plan(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    l: Language,
    Path(name): Path<String>,
    Json(wanted): Json<Option<DrillSchedule>>,
) -> Answer {
    known(&console, l, &name)?;
    schedule::set(&console, &caller, &name, wanted).await.map_err(conflict)?;
    Ok(Json(DrillStatus::of(&console, l, &name)))
}

async fn printed(
    State(console): ConsoleState,
    l: Language,
    Path(name): Path<String>,
    Query(query): Query<ReportQuery>,
) -> Result<response::Html<String>, RefusedRequest> {
    let l = query.language.unwrap_or(l);
    let page = report::standalone(&console, l, &name).await;
    page.map(response::Html)
        .ok_or_else(|| RefusedRequest::new(StatusCode::NOT_FOUND, words::none_yet(l)))
}
