//! The API routes for the frozen copy, which backup programs read.
//!
//! | request | reply |
//! |---|---|
//! | `GET /api/v1/modules/NAME/frozen` | [`FrozenState`]; a refresh delays it by up to 2 s |
//! | `POST /api/v1/modules/NAME/frozen` with a [`FrozenRequest`] | `null`, or 409 with the reason |

use std::sync::Arc;

use axum::{
    Json, Router,
    extract::{Path as Segments, State},
    http::StatusCode,
    routing::get,
};

use super::{Api, RefusedRequest, module_named};
use crate::volume::{
    block::BlockSettings,
    frozen::{FrozenRequest, FrozenState, request_refresh, state_of},
};

pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new().route("/api/v1/modules/{name}/frozen", get(state).post(refresh))
}

async fn state(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
) -> Result<Json<FrozenState>, RefusedRequest> {
    module_named(&api, &name).await?;
    Ok(Json(state_of(&BlockSettings::notes_of(&api.state_dir, &name)).await))
}

async fn refresh(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
    Json(request): Json<FrozenRequest>,
) -> Result<Json<()>, RefusedRequest> {
    module_named(&api, &name).await?;
    if request_refresh(&BlockSettings::notes_of(&api.state_dir, &name), request) {
        return Ok(Json(()));
    }
    let text = format!("a frozen copy needs a Linux node on which {name} is SECOND, PRIM or ALONE");
    Err(RefusedRequest::new(StatusCode::CONFLICT, text))
}
