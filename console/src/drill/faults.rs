//! The two faults that a drill can inject. They are routes, because they act on the primary, which
//! need not be the node that runs the drill.

use std::{io::ErrorKind, time::Duration};

use axum::{
    Extension, Json,
    extract::{Path, State},
    http::StatusCode,
    routing::post,
};
use havre_runtime::{
    api::routes::{Caller, RefusedRequest},
    network::transport::isolation,
    system::tasks,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    context::ConsoleState,
    routes::{ApiOperation, RouteTable},
};

const ISOLATION_MAX: Duration = Duration::from_mins(15);

#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum DrillFault {
    Kill,
    /// Isolates the node for this many seconds. Zero ends the isolation.
    Isolate(u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum FaultAnswer {
    Injected,
    Unsupported,
}

pub(super) fn routes(table: &mut RouteTable) {
    let one = ApiOperation::post("/api/v1/drills/{name}/fault", "Injects a drill's fault here.");
    table.api(one.takes::<DrillFault>().answers::<FaultAnswer>(), post(inject));
}

async fn inject(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Json(fault): Json<DrillFault>,
) -> Result<Json<FaultAnswer>, RefusedRequest> {
    let refused = |text: String| RefusedRequest::new(StatusCode::CONFLICT, text);
    let module = console.cluster_status().module(&name).and_then(|it| it.installed.clone());
    let module = module.ok_or_else(|| refused(format!("{name} is not configured here")))?;
    console.note(&caller, &format!("drill -m {name}: {fault:?}"), "accepted");
    if let DrillFault::Isolate(seconds) = fault {
        isolation::isolate_for(Duration::from_secs(seconds).min(ISOLATION_MAX));
        return Ok(Json(FaultAnswer::Injected));
    }
    let kill = move || console.machine.kill_application(console.state_dir(), &module);
    match tasks::spawn_blocking(kill).await.map_err(|error| refused(error.to_string()))? {
        Ok(()) => Ok(Json(FaultAnswer::Injected)),
        Err(error) if error.kind() == ErrorKind::Unsupported => Ok(Json(FaultAnswer::Unsupported)),
        Err(error) => Err(refused(format!("cannot kill the application: {error}"))),
    }
}
