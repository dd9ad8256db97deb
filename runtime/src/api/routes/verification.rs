//! The API routes for verification, which compares the two copies of a mirror's data.
//!
//! | request | reply |
//! |---|---|
//! | `GET /api/v1/modules/NAME/verification` | [`VerificationReport`] |
//! | `POST /api/v1/modules/NAME/verification?order=` | `null`, or 409 with the reason |

use std::sync::Arc;

use axum::{
    Extension, Json, Router,
    extract::{Path as Segments, Query, State},
    http::StatusCode,
    routing::get,
};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{Api, Caller, RefusedRequest, module_named, note_command};
use crate::volume::{
    block::BlockSettings,
    verification::{VerificationReport, VerifyCommand, give_command, report_of},
};

pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new().route("/api/v1/modules/{name}/verification", get(report).post(command))
}

async fn report(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
) -> Result<Json<VerificationReport>, RefusedRequest> {
    module_named(&api, &name).await?;
    let report = report_of(&BlockSettings::notes_of(&api.state_dir, &name));
    report.map(Json).ok_or_else(|| {
        let text = format!(
            "{name} replicates no data on this node now: the copies can be compared only while one \
             node is PRIM and the other SECOND"
        );
        RefusedRequest::new(StatusCode::CONFLICT, text)
    })
}

#[derive(Debug, Deserialize, JsonSchema)]
pub struct VerificationQuery {
    #[serde(rename = "order")]
    command: VerifyCommand,
}

async fn command(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
    Query(VerificationQuery { command }): Query<VerificationQuery>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<()>, RefusedRequest> {
    module_named(&api, &name).await?;
    let done = give_command(&BlockSettings::notes_of(&api.state_dir, &name), command).await;
    let done = done.map_err(RefusedRequest::from);
    let option = if command == VerifyCommand::Start {
        String::new()
    } else {
        format!(" --{}", command.word())
    };
    note_command(&api, &caller, &format!("verify -m {name}{option}"), done.as_ref().err());
    done.map(Json)
}
