//! Removes an application from Havre: stops, deconfigures and uninstalls its module on all its
//! nodes. The application's data is not touched. A removal that fails half-way can be repeated.

mod words;

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Extension, Form, Json,
    extract::{Path, State},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use havre_core::effect::ModuleCommand;
use havre_runtime::{
    api::{
        client::{ClientError, escaped},
        routes::{Caller, RefusedRequest},
    },
    system::tasks,
};
use maud::{Html, html};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::{
    apply::await_stop, claim::HeldClaims, plan::first_silent, refusal::SettingsRefusal,
    stored::LastChange,
};
use crate::{
    cluster_status::{ClusterStatus, ModuleOverview},
    commands,
    context::{Console, ConsoleState},
    page::{
        self, Screen,
        answer::{FormAnswer, FormRefusal, FormResult, not_found},
        parts::{Tone, command, fact, note},
    },
    routes::{ApiOperation, RouteTable},
    visit::{AccountRole, Visit},
    words::Language,
};

#[derive(Default, Serialize, JsonSchema)]
struct RemovedApplication {
    /// The node that has the latest data. Absent if the module replicated nothing, or if no copy
    /// was known to be the latest.
    latest: Option<String>,
    /// The path of the module's backup package, by node.
    backups: BTreeMap<String, String>,
    /// The failures of the script `deconfig`, which do not prevent the removal.
    problems: Vec<String>,
}

#[derive(Deserialize)]
struct RemovalForm {
    typed: String,
}

/// The query of the page that follows a removal.
#[derive(Deserialize)]
pub(super) struct RemovalNotice {
    removed: Option<String>,
    latest: Option<String>,
}

enum RemovalFailure {
    Silent(String),
    Settings(SettingsRefusal),
    DoesNotStop(String),
    Failed(String, String),
}

impl RemovalFailure {
    fn on(node: &str) -> impl Fn(ClientError) -> Self {
        move |error| Self::Failed(node.to_owned(), error.to_string())
    }

    fn sentence(&self, l: Language) -> String {
        match self {
            Self::Silent(node) => words::silent(l, node),
            Self::Settings(refusal) => refusal.describe(l),
            Self::DoesNotStop(node) => words::does_not_stop(l, node),
            Self::Failed(node, error) => words::failed(l, node, error),
        }
    }

    fn status(&self) -> StatusCode {
        if let Self::Settings(refusal) = self { refusal.status() } else { StatusCode::CONFLICT }
    }
}

pub(super) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Admin, "/modules/{name}/remove", get(ask).post(confirmed));
    let operation = ApiOperation::post(
        "/api/v1/settings/{name}/remove",
        "Stops a module and removes it from all nodes. Its data stays.",
    );
    table.api(operation.answers::<RemovedApplication>().open_to(AccountRole::Admin), post(by_api));
}

pub(super) fn link(l: Language, module: &str) -> Html {
    html! { a href={ "/modules/" (module) "/remove" } { (words::link(l)) } }
}

impl RemovalNotice {
    pub(super) fn render(&self, l: Language, cluster_status: &ClusterStatus) -> Html {
        let is_gone = |name: &&String| {
            havre_runtime::packages::check_name(name).is_ok()
                && cluster_status.module(name).is_none()
        };
        let Some(name) = self.removed.as_ref().filter(is_gone) else { return html! {} };
        let latest = self.latest.as_ref().filter(|node| cluster_status.node(node).is_some());
        let text = html! {
            strong { (words::removed(l, name)) } " " (words::start_it_yourself(l))
            @if let Some(node) = latest { " " (words::latest_on(l, node)) }
        };
        html! { div #removed { (note(Tone::Ok, text)) } }
    }
}

fn latest(cluster_status: &ClusterStatus, module: &ModuleOverview) -> Option<String> {
    module.installed.as_ref()?.config.rfs.as_ref()?;
    let is_latest =
        |node: &&String| cluster_status.status(node, &module.name).is_some_and(|it| it.up_to_date);
    match &module.verdict.serving[..] {
        [] => module.members.iter().find(is_latest).cloned(),
        [primary] => Some(primary.clone()),
        _ => None,
    }
}

async fn ask(visit: Visit, Path(name): Path<String>) -> Response {
    let (l, cluster_status) = (visit.language, visit.console.cluster_status());
    let Some(module) = cluster_status.module(&name) else { return not_found(&visit, &name) };
    let rfs = module.installed.iter().filter_map(|installed| installed.config.rfs.as_ref());
    let folders: Vec<_> =
        rfs.flat_map(|rfs| &rfs.directories).map(|one| one.dir.display().to_string()).collect();
    let addresses: Vec<_> = module.addresses().iter().map(ToString::to_string).collect();
    let (title, silent) = (words::title(l, &name), first_silent(&cluster_status, &module.members));
    let content = html! {
        form.card.narrow method="post" action={ "/modules/" (name) "/remove" } autocomplete="off" {
            h1 { (title) }
            (fact(Tone::Warn, words::stops(l, module.members.join(", "))))
            @if !addresses.is_empty() {
                (fact(Tone::Warn, words::address_goes(l, addresses.join(", "))))
            }
            (fact(Tone::Warn, words::start_it_yourself(l)))
            @if !folders.is_empty() { (fact(Tone::Ok, words::data_stays(l, folders.join(", ")))) }
            @if let Some(node) = latest(&cluster_status, module) {
                (fact(Tone::Ok, words::latest_on(l, node)))
            }
            (fact(Tone::Ok, words::backup(l)))
            @if let Some(node) = silent { (note(Tone::Bad, words::silent(l, node))) }
            label {
                (words::type_name(l, &name)) input name="typed" required autocapitalize="none";
            }
            div.acts {
                a.btn href={ "/modules/" (name) } { (words::cancel(l)) }
                button.danger disabled[silent.is_some()] { (words::remove(l, &name)) }
            }
            div.answer {}
            @let all = |verb: &str| format!("havre -H \"*\" {verb} -m {name}");
            (command(l, &["stop", "waitstop", "module remove"].map(all).join("; ")))
        }
    };
    page::whole(&visit, Screen::Settings, &title, content).into_response()
}

async fn confirmed(
    visit: Visit,
    Path(name): Path<String>,
    Form(form): Form<RemovalForm>,
) -> FormResult {
    let l = visit.language;
    if form.typed.trim() != name {
        return Err(FormRefusal::new(StatusCode::UNPROCESSABLE_ENTITY, words::type_name(l, name)));
    }
    let done = run(Arc::clone(&visit.console), visit.caller(), name.clone()).await;
    let done = done.map_err(|failure| FormRefusal::new(failure.status(), failure.sentence(l)))?;
    if !done.problems.is_empty() {
        let text = format!("{}\n{}", words::removed(l, name), done.problems.join("\n"));
        return Ok(FormAnswer::Show(note(Tone::Warn, text)));
    }
    let latest = escaped(&done.latest.unwrap_or_default());
    Ok(FormAnswer::GoTo(format!("/settings?removed={name}&latest={latest}")))
}

async fn by_api(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Result<Json<RemovedApplication>, RefusedRequest> {
    let refused = |it: RemovalFailure| RefusedRequest::new(it.status(), it.sentence(Language::En));
    run(console, caller, name).await.map(Json).map_err(refused)
}

/// Removes a module. The work continues even if the caller disconnects.
async fn run(
    console: Arc<Console>,
    caller: Caller,
    name: String,
) -> Result<RemovedApplication, RemovalFailure> {
    let work = tasks::spawn(async move {
        let cluster_status = console.cluster_status();
        let unknown = || RemovalFailure::Settings(SettingsRefusal::Unknown(name.clone()));
        let module = cluster_status.module(&name).ok_or_else(unknown)?;
        let mut claims = HeldClaims::new(&console, &caller, &name);
        let done = Removal { console: &console, caller: &caller, module }.run(&mut claims).await;
        claims.release().await;
        let outcome = done.as_ref().err().map(|failure| failure.sentence(Language::En));
        let line = format!("module remove -m {name}");
        console.note(&caller, &line, outcome.as_deref().unwrap_or("accepted"));
        done.map(|done| RemovedApplication { latest: latest(&cluster_status, module), ..done })
    });
    work.await.map_err(|error| RemovalFailure::Settings(error.into()))?
}

struct Removal<'a> {
    console: &'a Console,
    caller: &'a Caller,
    module: &'a ModuleOverview,
}

impl<'a> Removal<'a> {
    async fn run(&self, claims: &mut HeldClaims<'a>) -> Result<RemovedApplication, RemovalFailure> {
        let members = &self.module.members;
        // A node that is away would start the application again when it returns.
        if let Some(node) = first_silent(&self.console.cluster_status(), members) {
            return Err(RemovalFailure::Silent(node.clone()));
        }
        for node in self.console.nodes().iter().filter(|node| members.contains(node)) {
            claims.take(node).await.map_err(RemovalFailure::Settings)?;
        }
        tokio::select! {
            done = self.stop_and_uninstall() => done,
            never = claims.renew() => match never {},
        }
    }

    async fn stop_and_uninstall(&self) -> Result<RemovedApplication, RemovalFailure> {
        let (console, name) = (self.console, &self.module.name);
        let (mut started, mut having) = (Vec::new(), Vec::new());
        for node in &self.module.members {
            let client = console.client(node);
            let modules = client.status().await.map_err(RemovalFailure::on(node))?.node.modules;
            if modules.iter().any(|one| one.name == *name && !one.stays_stopped()) {
                started.push(node.clone());
            }
            let installed = client.installed().await.map_err(RemovalFailure::on(node))?;
            having.extend(installed.iter().any(|one| one.name == *name).then_some(node));
        }
        let given = commands::give(console, self.caller, name, ModuleCommand::Stop, &started).await;
        if let Some((node, error)) = given.into_iter().find_map(|it| Some((it.node, it.error?))) {
            return Err(RemovalFailure::Failed(node, error));
        }
        if let Some(node) = await_stop(console, &started, name).await {
            return Err(RemovalFailure::DoesNotStop(node));
        }
        // This node comes last, so that its console still has the module if a step fails.
        having.sort_by_key(|node| *node == console.own_name());
        let mut done = RemovedApplication::default();
        for node in having {
            let client = console.client(node).on_behalf(&self.caller.0);
            let report = client.deconfigure(name).await.map_err(RemovalFailure::on(node))?;
            done.problems.extend(report.complaint().map(|text| format!("{node}: {text}")));
            let removed = client.uninstall(name).await.map_err(RemovalFailure::on(node))?;
            done.backups.insert(node.clone(), removed.kept);
        }
        if let Err(error) = console.shared.remove(&LastChange::key(name)).await {
            warn!(module = name, %error, "cannot forget who last changed a removed module");
        }
        Ok(done)
    }
}
