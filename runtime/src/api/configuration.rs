//! The API routes that change a module's configuration. A configuration is first *staged* (checked
//! and stored) on every node, and then applied on each node.
//!
//! | request | reply |
//! |---|---|
//! | `POST /api/v1/configurations/NAME/stage?id=` and a package | [`StagedConfiguration`], or 409 |
//! | `POST /api/v1/configurations/NAME/apply` | [`SetupReport`] once applied, or 409 |
//! | `POST /api/v1/configurations/NAME/unstage` | 202 |
//! | `POST /api/v1/configurations/NAME/deconfig` | [`SetupReport`] once deactivated, or 409 |
//! | `POST /api/v1/configurations/NAME/uninstall` | [`RemovedModule`], or 409 |
//! | `GET /api/v1/configurations/NAME/same` | the `same:` lines of the repeated `confcheck` |
//! | `GET /api/v1/configurations` | an [`InstalledEntry`] for each module |
//!
//! These routes also run the module's configuration scripts ([`setup`]) and write their output to
//! the module's log.

use std::{path::PathBuf, sync::Arc, time::Duration};

use axum::{
    Json, Router,
    body::Bytes,
    extract::{DefaultBodyLimit, Path as Segments, Query, State},
    http::StatusCode,
    routing::{get, post},
};
use havre_core::status::{ModuleStatus, Phase, Refusal, RefusalCode, State as ModuleState};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    InstalledEntry, RemovedModule, StagedConfiguration,
    routes::{Api, RefusedRequest, reload_now},
};
use crate::{
    events::log::LogEntry,
    network::cluster::ClusterMembership,
    packages::{
        ConfigurationPreview, InstalledModule, ModuleError, ModuleFolders,
        archive::{PACKAGE_BYTES_MAX, Package},
        setup::{self, SETUP_LIMIT, SetupReport, SetupScript},
    },
    system::tasks,
};

/// The longest time that the scripts of one request can take. `apply` runs two scripts.
pub(super) const SCRIPTS_LIMIT: Duration = SETUP_LIMIT.saturating_mul(2);

/// Returns the timeout for a request to `path`. The routes of this file get more time than `usual`,
/// because they may run scripts before they reply. So do the routes that run restic.
pub(super) fn grace_period(path: &str, usual: Duration) -> Duration {
    let is_slow = path.starts_with("/api/v1/configurations/")
        || path.starts_with("/api/v1/backup-repositories");
    if is_slow { usual + SCRIPTS_LIMIT } else { usual }
}

pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new()
        .route("/api/v1/configurations/{name}/stage", post(stage))
        .route("/api/v1/configurations/{name}/apply", post(apply))
        .route("/api/v1/configurations/{name}/unstage", post(unstage))
        .route("/api/v1/configurations/{name}/deconfig", post(deconfig))
        .route("/api/v1/configurations/{name}/uninstall", post(uninstall))
        .route("/api/v1/configurations/{name}/same", get(same_values))
        .route("/api/v1/configurations", get(installed))
        .layer(DefaultBodyLimit::max(PACKAGE_BYTES_MAX))
}

#[derive(Debug, Deserialize, JsonSchema)]
pub struct StageQuery {
    id: u16,
    /// If true, the node only checks the package, regardless of the module's state, and does not
    /// keep it.
    #[serde(default)]
    trial: bool,
}

/// Runs `work` on a blocking thread, because file access on the calling thread would stall all
/// other API requests.
pub(super) async fn with_modules<T, W>(state_dir: PathBuf, work: W) -> Result<T, RefusedRequest>
where
    T: Send + 'static,
    W: FnOnce(&ModuleFolders, &ClusterMembership) -> Result<T, ModuleError> + Send + 'static,
{
    let conflict = |text: String| RefusedRequest::new(StatusCode::CONFLICT, text);
    let done = tasks::spawn_blocking(move || {
        let membership = ClusterMembership::load(&state_dir).map_err(|error| error.to_string())?;
        work(&ModuleFolders::of(&state_dir), &membership).map_err(|error| error.to_string())
    });
    match done.await {
        Ok(result) => result.map_err(conflict),
        Err(error) => {
            Err(RefusedRequest::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
        }
    }
}

async fn stage(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
    Query(query): Query<StageQuery>,
    body: Bytes,
) -> Result<Json<StagedConfiguration>, RefusedRequest> {
    let own = name.clone();
    let preview = with_modules(api.state_dir.clone(), move |modules, membership| {
        let package = Package::read(&body)?;
        modules.stage(&own, query.id, &package, membership.config())
    });
    let preview = preview.await?;
    let status = api.inbox.status().await?;
    let running = status.modules.iter().find(|m| m.name == name && m.state != ModuleState::Stop);
    let refusal =
        running.filter(|_| !query.trial).and_then(|now| refusal_while_running(&preview, now));
    let checked = match refusal {
        Some(refusal) => Err(refusal),
        None => {
            let report = run_scripts(&api, &preview.module, &[SetupScript::Confcheck]).await?;
            let refusal = report.complaint().map(|text| Refusal::new(RefusalCode::Conflict, text));
            refusal.map_or(Ok(report.lines), Err)
        }
    };
    if query.trial || checked.is_err() {
        with_modules(api.state_dir.clone(), move |modules, _| modules.unstage(&name)).await?;
    }
    Ok(Json(StagedConfiguration {
        findings: checked?,
        signature: preview.module.signature,
        revision: preview.module.revision,
        active: preview.active,
        needs_stop: preview.needs_stop,
        running: running.is_some(),
        changes: preview.changes,
    }))
}

/// Returns the reason why a running module cannot accept the configuration now, or `None` if it
/// can.
fn refusal_while_running(
    preview: &ConfigurationPreview,
    running: &ModuleStatus,
) -> Option<Refusal> {
    let ModuleStatus { name, state, phase, .. } = running;
    if preview.needs_stop {
        let changes = preview.changes.iter().filter(|change| !change.live);
        let changes: String = changes.map(|change| format!("\n    {change}")).collect();
        let how = format!("havre -H \"*\" shutdown -m {name}");
        let text = format!("such a change needs a stop; stop first: {name} ({how}){changes}");
        return Some(Refusal::new(RefusalCode::NeedsStop, text));
    }
    let text = format!("the module is {state} {phase}: try again when it has settled, or stop it");
    (*phase == Phase::Transient || *state == ModuleState::Wait)
        .then(|| Refusal::new(RefusalCode::NotReady, text))
}

async fn apply(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
) -> Result<Json<SetupReport>, RefusedRequest> {
    let own = name.clone();
    let applied = with_modules(api.state_dir.clone(), move |modules, membership| {
        modules.apply_staged(&own, membership.config())
    });
    let (module, replaced) = applied.await?;
    let refused = match reload_now(&api).await {
        Ok(_) => {
            const SCRIPTS: &[SetupScript] = &[SetupScript::Config, SetupScript::Postconfig];
            return run_scripts(&api, &module, SCRIPTS).await.map(Json);
        }
        Err(refused) => refused,
    };
    // The daemon refused the configuration, for example because the module was started after
    // staging. Restore the previous folder, so that the files match the running configuration.
    with_modules(api.state_dir.clone(), move |modules, _| modules.take_back(&name, replaced))
        .await?;
    Err(refused)
}

/// Runs configuration scripts and writes their output to the module's log.
async fn run_scripts(
    api: &Api,
    module: &InstalledModule,
    scripts: &'static [SetupScript],
) -> Result<SetupReport, RefusedRequest> {
    let (state_dir, own) = (api.state_dir.clone(), module.clone());
    let run = tasks::spawn_blocking(move || setup::run(&state_dir, &own, scripts));
    let report = run.await;
    let report = report.map_err(|error| {
        RefusedRequest::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
    })?;
    for line in report.lines.iter().chain(&report.failure) {
        // The caller gets the output too, so a lost log entry does no harm.
        let _ = api.log.write(&module.name, LogEntry::of_script(line));
    }
    Ok(report)
}

async fn same_values(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
) -> Result<Json<Vec<String>>, RefusedRequest> {
    let state_dir = api.state_dir.clone();
    let lines = with_modules(api.state_dir.clone(), move |_, _| {
        crate::packages::check_name(&name)?;
        Ok(setup::last_same_values(&state_dir, &name))
    });
    lines.await.map(Json)
}

/// Deactivates a stopped module on this node. The module stays installed.
async fn deconfig(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
) -> Result<Json<SetupReport>, RefusedRequest> {
    let status = api.inbox.status().await?;
    if status.modules.iter().any(|m| m.name == name && m.state != ModuleState::Stop) {
        let text = format!("the module is not stopped; stop it first: havre stop -m {name}");
        return Err(RefusedRequest::new(StatusCode::CONFLICT, text));
    }
    let own = name.clone();
    let module = with_modules(api.state_dir.clone(), move |modules, membership| {
        Ok(modules.active_named(&own, membership.config()))
    });
    let report = match module.await? {
        Some(module) => run_scripts(&api, &module, &[SetupScript::Deconfig]).await?,
        None => SetupReport::default(),
    };
    with_modules(api.state_dir.clone(), move |modules, _| modules.deactivate(&name)).await?;
    reload_now(&api).await?;
    Ok(Json(report))
}

/// Removes a module that is not active on this node.
async fn uninstall(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
) -> Result<Json<RemovedModule>, RefusedRequest> {
    let kept = with_modules(api.state_dir.clone(), move |modules, _| modules.uninstall(&name));
    Ok(Json(RemovedModule { kept: kept.await?.display().to_string() }))
}

async fn installed(
    State(api): State<Arc<Api>>,
) -> Result<Json<Vec<InstalledEntry>>, RefusedRequest> {
    with_modules(api.state_dir.clone(), |modules, _| modules.list()).await.map(Json)
}

async fn unstage(
    State(api): State<Arc<Api>>,
    Segments(name): Segments<String>,
) -> Result<StatusCode, RefusedRequest> {
    with_modules(api.state_dir.clone(), move |modules, _| modules.unstage(&name)).await?;
    Ok(StatusCode::ACCEPTED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_that_may_run_scripts_have_more_time() {
        let usual = Duration::from_secs(1);
        assert!(grace_period("/api/v1/configurations/db/apply", usual) > SCRIPTS_LIMIT);
        assert!(grace_period("/api/v1/backup-repositories/office/probe", usual) > usual);
        let module_named_configurations = "/api/v1/modules/configurations/log";
        assert_eq!(grace_period(module_named_configurations, usual), usual);
    }
}
