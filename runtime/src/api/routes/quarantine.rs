//! The API routes for quarantined files: local files that a resync saved instead of overwriting or
//! deleting them.
//!
//! | request | reply |
//! |---|---|
//! | `GET /api/v1/modules/NAME/quarantine` | [`QuarantineReport`] |
//! | `POST /api/v1/modules/NAME/quarantine/acknowledge` | the number of acknowledged files |
//! | `POST /api/v1/modules/NAME/quarantine/confirm?discard=` | `null`, or 409 if no resync waits |

use std::{io, sync::Arc};

use axum::{
    Extension, Json, Router,
    extract::{Path as Segments, Query, State},
    http::StatusCode,
    routing::{get, post},
};
use havre_core::{effect::VolumeEvent, status::ModuleStatus};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{Api, Caller, RefusedRequest, module_named, note_command};
use crate::{
    system::tasks,
    volume::quarantine::{QuarantineConsent, QuarantineRecords, QuarantineReport},
};

pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new()
        .route("/api/v1/modules/{name}/quarantine", get(report))
        .route("/api/v1/modules/{name}/quarantine/acknowledge", post(acknowledge))
        .route("/api/v1/modules/{name}/quarantine/confirm", post(confirm))
}

async fn status_of(api: &Api, name: &str) -> Result<ModuleStatus, RefusedRequest> {
    let id = module_named(api, name).await?;
    let found = api.inbox.status().await?.modules.into_iter().find(|one| one.module == id);
    found.ok_or_else(|| RefusedRequest::new(StatusCode::NOT_FOUND, format!("{name} was removed")))
}

/// Calls `work` with the quarantine records. The call runs on a blocking thread, so that a slow
/// disk does not stall other API requests.
async fn with_records<T: Send + 'static>(
    api: &Api,
    module: &ModuleStatus,
    work: impl FnOnce(QuarantineRecords) -> io::Result<T> + Send + 'static,
) -> Result<T, RefusedRequest> {
    let records = QuarantineRecords::of_module(&api.state_dir, &module.name);
    tasks::spawn_blocking(move || work(records))
        .await
        .unwrap_or_else(|error| Err(error.into()))
        .map_err(|error| RefusedRequest::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
}

async fn report(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
) -> Result<Json<QuarantineReport>, RefusedRequest> {
    let module = status_of(&api, &name).await?;
    with_records(&api, &module, |records| Ok(records.report())).await.map(Json)
}

async fn acknowledge(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<u64>, RefusedRequest> {
    let module = status_of(&api, &name).await?;
    let mut seen = module.quarantined_folders.clone();
    let done = with_records(&api, &module, move |records| {
        // The module's status lists no quarantine folders until the module's first start under this
        // daemon. In that case, read the folders from the records.
        if seen.is_empty() {
            seen = records.unacknowledged();
        }
        Ok((seen.iter().map(|folder| folder.entries).sum(), records.acknowledge(&seen)?))
    });
    let done = done.await;
    note_command(&api, &caller, &format!("quarantine acknowledge -m {name}"), done.as_ref().err());
    let (count, left) = done?;
    api.inbox.volume_event(module.module, VolumeEvent::QuarantinedFiles(left));
    Ok(Json(count))
}

#[derive(Debug, Deserialize, JsonSchema)]
pub struct ConfirmQuery {
    /// Overwrites and deletes this node's files without quarantining them.
    #[serde(default)]
    discard: bool,
}

async fn confirm(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
    Query(ConfirmQuery { discard }): Query<ConfirmQuery>,
    Extension(caller): Extension<Caller>,
) -> Result<Json<()>, RefusedRequest> {
    let module = status_of(&api, &name).await?;
    let consent = if discard { QuarantineConsent::Discard } else { QuarantineConsent::Quarantine };
    // The initial sync may be confirmed in advance, as the set-up wizard does.
    let is_new = module.farm.is_none() && module.lineage.current.is_none();
    let given = with_records(&api, &module, move |records| {
        let is_wanted = is_new || records.open_question().is_some();
        is_wanted.then(|| records.give_consent(consent)).transpose()
    });
    let no_resync_waits = || {
        let text = format!(
            "no resync of {name} waits for a confirmation on this node: run the command on the \
             secondary, or add -H with the secondary's name"
        );
        RefusedRequest::new(StatusCode::CONFLICT, text)
    };
    let done = given.await.and_then(|given| given.ok_or_else(no_resync_waits));
    let command =
        format!("quarantine confirm -m {name}{}", if discard { " --discard" } else { "" });
    note_command(&api, &caller, &command, done.as_ref().err());
    done.map(Json)
}
