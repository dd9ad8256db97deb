//! The API routes that check, read, apply, restore and download settings.

use std::collections::BTreeMap;

use axum::{
    Extension, Json,
    body::Bytes,
    extract::{Path, Query, State},
    response::Response,
    routing::{get, post},
};
use havre_core::config::{
    error::{Diagnostic, Severity},
    text::decode,
};
use havre_runtime::{
    api::routes::{Caller, RefusedRequest},
    packages::archive::CONFIGURATION,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    BODY_LIMIT,
    apply::{self, AppliedSettings},
    draft::{DraftEdit, SettingsDraft},
    plan::ChangeConsent,
    stored::{SettingsVersion, StoredSettings, on_disk},
};
use crate::{
    context::ConsoleState,
    page::answer::{ZIP, archive},
    routes::{ApiOperation, RouteTable},
    visit::AccountRole,
};

type Answer<T> = Result<Json<T>, RefusedRequest>;

/// If a request names no module, its text is checked under this module name.
const NEW_MODULE: &str = "new-module";

#[derive(Deserialize, JsonSchema)]
struct CheckQuery {
    /// The module whose configuration the text would replace. If absent, the text is checked as a
    /// new module.
    module: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct CheckedText {
    /// Whether the text is free of errors. It may still have warnings.
    usable: bool,
    diagnostics: Vec<CheckFinding>,
}

#[derive(Serialize, JsonSchema)]
struct CheckFinding {
    line: u32,
    column: u32,
    /// `error`, `warning` or `notice`.
    #[schemars(with = "String")]
    severity: Severity,
    message: String,
    remedy: String,
}

#[derive(Serialize, JsonSchema)]
struct ModuleSettings {
    version: SettingsVersion,
    /// The text of each file, by path. Null for a file that is not UTF-8 text.
    files: BTreeMap<String, Option<String>>,
    /// Labels of the earlier versions on this node, newest first.
    earlier: Vec<String>,
}

#[derive(Deserialize, JsonSchema)]
struct ChangedFiles {
    /// The version that the change is based on.
    base: SettingsVersion,
    /// The new texts by path. Other files are unchanged. An empty text removes a script.
    files: BTreeMap<String, String>,
}

#[derive(Deserialize, JsonSchema)]
struct RestoredVersion {
    /// The current version, as the caller last saw it.
    base: SettingsVersion,
    label: String,
}

pub(super) fn routes(table: &mut RouteTable) {
    let mut add = |operation: ApiOperation, handler| {
        table.api(operation.open_to(AccountRole::Admin), handler);
    };
    let changing = |path, summary| {
        ApiOperation::post(path, summary).query::<ChangeConsent>().answers::<AppliedSettings>()
    };
    let one = ApiOperation::post("/api/v1/check", "Checks a userconfig.xml; changes nothing.");
    add(one.query::<CheckQuery>().takes_media("text/xml").answers::<CheckedText>(), post(check));
    let one = ApiOperation::get("/api/v1/settings/{name}", "The active files of a module.");
    add(one.answers::<ModuleSettings>(), get(read));
    let one =
        ApiOperation::get("/api/v1/settings/{name}/version", "The version of a module's files.");
    add(one.answers::<SettingsVersion>(), get(version));
    let one = ApiOperation::get("/api/v1/settings/{name}/package", "A module as a .safe package.");
    add(one.answers_media(ZIP), get(download));
    let one = changing(
        "/api/v1/settings/{name}",
        "Changes a module's files on all nodes, or on none if any node fails.",
    );
    add(one.takes::<ChangedFiles>(), post(change).layer(BODY_LIMIT));
    let one = changing("/api/v1/settings/{name}/restore", "Restores an earlier version.");
    add(one.takes::<RestoredVersion>(), post(restore));
}

async fn check(
    State(console): ConsoleState,
    Query(query): Query<CheckQuery>,
    body: Bytes,
) -> Answer<CheckedText> {
    let module = query.module.as_deref().unwrap_or(NEW_MODULE);
    let found = on_disk(&console, module, move |folders, module, cluster| {
        match decode(CONFIGURATION.as_ref(), body.into()) {
            Ok(text) => Ok(folders.check_text(module, &text, cluster)?),
            Err(errors) => Ok(errors.0),
        }
    });
    let found = found.await?;
    let usable = found.iter().all(|finding| finding.severity != Severity::Error);
    let without_file = |Diagnostic { line, column, severity, message, remedy, .. }| CheckFinding {
        line,
        column,
        severity,
        message,
        remedy,
    };
    Ok(Json(CheckedText { usable, diagnostics: found.into_iter().map(without_file).collect() }))
}

async fn read(State(console): ConsoleState, Path(module): Path<String>) -> Answer<ModuleSettings> {
    let stored = StoredSettings::of(&console, &module).await?;
    let files = stored.texts();
    Ok(Json(ModuleSettings { files, version: stored.version, earlier: stored.earlier }))
}

async fn version(
    State(console): ConsoleState,
    Path(module): Path<String>,
) -> Answer<SettingsVersion> {
    Ok(Json(StoredSettings::of(&console, &module).await?.version))
}

async fn download(
    State(console): ConsoleState,
    Path(module): Path<String>,
) -> Result<Response, RefusedRequest> {
    let bytes = on_disk(&console, &module, |folders, module, _| {
        Ok(StoredSettings::read(folders, module)?.package.to_zip()?)
    });
    Ok(archive(&format!("{module}.safe"), bytes.await?))
}

async fn change(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Path(module): Path<String>,
    Query(consent): Query<ChangeConsent>,
    Json(ChangedFiles { base, files }): Json<ChangedFiles>,
) -> Answer<AppliedSettings> {
    let draft = SettingsDraft { base, edit: DraftEdit::Files(files) };
    Ok(Json(apply::run(console, caller, module, draft, consent).await?))
}

async fn restore(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Path(module): Path<String>,
    Query(consent): Query<ChangeConsent>,
    Json(RestoredVersion { base, label }): Json<RestoredVersion>,
) -> Answer<AppliedSettings> {
    let draft = SettingsDraft { base, edit: DraftEdit::Restore(label) };
    Ok(Json(apply::run(console, caller, module, draft, consent).await?))
}
