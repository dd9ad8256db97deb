//! Runs the [preflight](super::preflight) for a change of settings, and shows its findings with
//! their repairs. The editor asks for the findings only when the user pauses, because the preflight
//! can take seconds.

use std::collections::BTreeMap;

use axum::{
    Form,
    extract::{Path, Query},
};
use havre_runtime::{api::client::escaped, system::tasks};
use maud::{Html, html};
use serde::Deserialize;
use serde_json::json;

use super::{
    draft::{DraftEdit, SCRIPTS, SettingsDraft},
    path_of,
    plan::ChangePlan,
    preflight::{
        self, ApplicationRun, FindingSubject, Preflight, PreflightFinding, PreflightFindings,
        resources::REPAIR,
    },
    refusal::SettingsRefusal,
    words,
};
use crate::{
    context::Console,
    page::{
        self,
        answer::{FormAnswer, FormRefusal, FormResult},
        parts::{Tone, fact, note},
    },
    visit::Visit,
    words::Language,
};

#[derive(Deserialize)]
pub(super) struct TrialQuery {
    /// Run `confcheck` even though scripts were edited.
    #[serde(default)]
    confcheck: bool,
}

#[derive(Deserialize)]
pub(super) struct FolderQuery {
    folder: String,
}

impl ChangePlan {
    /// Tries the change on those of `nodes` that respond.
    pub(super) async fn preflight(
        &self,
        console: &Console,
        language: Language,
        nodes: &[String],
        runs_confcheck: bool,
    ) -> Result<PreflightFindings, SettingsRefusal> {
        let (cluster_status, package) = (console.cluster_status(), self.package.clone());
        let zip = tasks::spawn_blocking(move || package.to_zip()).await??;
        let responds =
            |node: &&String| cluster_status.node(node).is_some_and(|it| it.current().is_some());
        let clients =
            nodes.iter().filter(responds).map(|node| (node.clone(), console.client(node)));
        let clients: Vec<_> = clients.collect();
        let module = cluster_status.module(&self.module);
        let serving = module.map(|module| module.verdict.serving.clone()).unwrap_or_default();
        let is_checker = |place: &str| ["<errd>", "<check>"].iter().any(|it| place.contains(it));
        let application = match self.changes.iter().all(|change| is_checker(&change.place)) {
            true if !serving.is_empty() => ApplicationRun::On(&serving),
            _ => ApplicationRun::Unknown,
        };
        let (module, id) = (&self.module, self.stored.id);
        let preflight = Preflight { language, module, id, zip: &zip, runs_confcheck, application };
        let mut found = preflight.run(&clients).await;
        let is_newest =
            |node: &&String| cluster_status.status(node, module).is_some_and(|it| it.up_to_date);
        let primary = serving.first().or_else(|| self.members.iter().find(is_newest));
        self.resources.check(language, &clients, primary, &mut found).await;
        found.0.sort_by_key(|one| one.tone != Tone::Bad);
        Ok(found)
    }
}

pub(super) async fn show(
    visit: Visit,
    Path(module): Path<String>,
    Query(query): Query<TrialQuery>,
    Form(posted): Form<BTreeMap<String, String>>,
) -> Result<Html, FormRefusal> {
    let (l, draft) = (visit.language, SettingsDraft::posted(posted));
    let open = match &draft.edit {
        DraftEdit::Files(texts) => texts.keys().next().cloned().unwrap_or_default(),
        _ => String::new(),
    };
    // `confcheck` may include any other script, and a half-typed script must never run unasked.
    let runs_confcheck = query.confcheck || !open.starts_with(SCRIPTS);
    let plan = ChangePlan::of(&visit.console, &module, draft).await.map_err(|it| it.in_form(l))?;
    let found = plan.preflight(&visit.console, l, &plan.members, runs_confcheck).await;
    let found = found.map_err(|refusal| refusal.in_form(l))?;
    let has_confcheck = plan.package.files.keys().any(|path| path.starts_with("bin/confcheck"));
    Ok(html! {
        @if found.0.is_empty() { div.passed { (fact(Tone::Ok, words::servers_accept(l))) } }
        @for one in &found.0 { (finding(l, &module, one, &open)) }
        @if has_confcheck && !runs_confcheck {
            div.acts {
                button formaction={ (path_of(&module)) "/preflight?confcheck=true" } {
                    (words::run_confcheck(l))
                }
            }
        }
    })
}

/// Renders a finding. `open` is the path of the file in the editor.
fn finding(l: Language, module: &str, finding: &PreflightFinding, open: &str) -> Html {
    let content = html! {
        (finding.sentence()) " "
        @match &finding.subject {
            FindingSubject::ScriptLine { path, line } if path == open => {
                button.link type="button" data-line=(line) data-tone="bad" {
                    (words::line(l, line))
                }
            }
            FindingSubject::MissingFolder(path) => {
                button formaction={ (path_of(module)) "/folder?folder=" (escaped(path)) } {
                    (preflight::words::make_folder(l))
                }
            }
            _ => {}
        }
    };
    note(finding.tone, content)
}

/// Creates a folder that the draft adds, on all servers of the module.
pub(super) async fn make_folder(
    visit: Visit,
    Path(module): Path<String>,
    Query(FolderQuery { folder }): Query<FolderQuery>,
    Form(posted): Form<BTreeMap<String, String>>,
) -> FormResult {
    let (l, draft) = (visit.language, SettingsDraft::posted(posted));
    let plan = ChangePlan::of(&visit.console, &module, draft).await.map_err(|it| it.in_form(l))?;
    if !plan.resources.folders.contains(&folder) {
        return Err(page::words::not_found(l, folder).into());
    }
    for node in &plan.members {
        let client = visit.console.client(node).on_behalf(&visit.caller().0);
        let made = client.post::<()>(REPAIR, &json!({ "make_folder": folder })).await;
        made.map_err(|error| words::folder_not_made(l, &folder, node, error))?;
    }
    Ok(FormAnswer::Show(Html::default()))
}
