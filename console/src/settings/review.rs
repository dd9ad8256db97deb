//! The review that appears below the editor and is updated while the user types. It shows errors,
//! the differences, and an apply button that suits the state of the cluster. This file also handles
//! that button.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use axum::{
    Form,
    extract::{Path, Query},
};
use futures_util::future::join_all;
use havre_core::config::{
    difference::ConfigurationChange,
    error::{Severity, TextPosition},
};
use havre_runtime::packages::archive::CONFIGURATION;
use maud::{Html, html};
use tokio::time::timeout;

use super::{
    correction,
    draft::{DraftEdit, SettingsDraft, as_typed},
    form, items,
    lines::{self, ChangedLine, LINES_MAX},
    path_of,
    plan::{ChangeConsent, ChangePlan},
    refusal::SettingsRefusal,
    stored::{SettingsVersion, text_of},
    words::{self, labels},
};
use crate::{
    context::Console,
    page::{
        answer::{FormAnswer, FormResult},
        parts::{Tone, command, fact, note},
    },
    visit::Visit,
    words::Language,
};

/// How long the review waits for the other nodes to report the versions of their settings. The
/// nodes are asked again when the change is applied.
const PEER_LIMIT: Duration = Duration::from_millis(600);

pub(super) async fn show(
    visit: Visit,
    Path(module): Path<String>,
    Form(posted): Form<BTreeMap<String, String>>,
) -> Html {
    let (l, draft) = (visit.language, SettingsDraft::posted(posted));
    let discard = html! { button type="button" data-discard { (words::discard(l)) } };
    let plan = match ChangePlan::of(&visit.console, &module, draft.clone()).await {
        Ok(plan) => plan,
        Err(refusal) => {
            return html! { (note(Tone::Bad, refusal.describe(l))) div.acts { (discard) } };
        }
    };
    let differing = differing(&visit.console, &plan).await;
    let is_edited = plan.package.files != plan.stored.package.files;
    html! {
        (findings(l, &plan, &draft.edit))
        section.card {
            h2 { (words::what_changes(l)) }
            @if !is_edited && plan.base != plan.stored.version {
                (note(Tone::Warn, html! { a href="" { (words::show_newer(l)) } }))
            } @else if !is_edited {
                p #unchanged .soft { (words::nothing_changed(l)) }
            } @else if !plan.has_errors() {
                (changes(l, &plan))
                @if plan.changes.iter().any(|change| change.place.contains("replicated")) {
                    (note(Tone::Warn, words::replicates_other_files(l)))
                }
                (changed_lines(l, &plan))
                div #preflight .stacked data-pending { p.soft { (words::checking(l)) } }
            }
            @if is_edited || !differing.is_empty() {
                (decision(&visit, &plan, &differing, discard))
            }
        }
    }
}

pub(super) async fn apply(
    visit: Visit,
    Path(module): Path<String>,
    Query(consent): Query<ChangeConsent>,
    Form(posted): Form<BTreeMap<String, String>>,
) -> FormResult {
    let (l, path, draft) = (visit.language, path_of(&module), SettingsDraft::posted(posted));
    let console = Arc::clone(&visit.console);
    let applied = super::apply::run(console, visit.caller(), module, draft, consent).await;
    let applied = applied.map_err(|refusal| refusal.in_form(l))?;
    if applied.problems.is_empty() {
        return Ok(FormAnswer::GoTo(format!("{path}?applied={}", applied.version.0)));
    }
    let sentence = words::applied_with_problems(l, applied.nodes.join(", "));
    Ok(FormAnswer::Show(note(Tone::Warn, format!("{sentence}\n{}", applied.problems.join("\n")))))
}

/// Returns the module's other nodes whose settings differ from this node's, or that do not have the
/// module. Nodes that do not respond are left out.
async fn differing(console: &Console, plan: &ChangePlan) -> Vec<String> {
    let (cluster_status, path) =
        (&console.cluster_status(), &format!("/api/v1/settings/{}/version", plan.module));
    let asked = plan.members.iter().map(|node| async move {
        cluster_status.node(node)?.current().filter(|_| node != console.own_name())?;
        if cluster_status.status(node, &plan.module).is_none() {
            return Some(node.clone());
        }
        let client = console.client(node);
        let version: SettingsVersion = timeout(PEER_LIMIT, client.get(path)).await.ok()?.ok()?;
        (version != plan.stored.version).then(|| node.clone())
    });
    join_all(asked).await.into_iter().flatten().collect()
}

fn findings(l: Language, plan: &ChangePlan, edit: &DraftEdit) -> Html {
    let text = as_typed(text_of(&plan.package, CONFIGURATION).unwrap_or_default());
    let in_file = matches!(edit, DraftEdit::Files(texts) if texts.contains_key(CONFIGURATION));
    let fields =
        if matches!(edit, DraftEdit::Fields(_)) { form::fields(&text) } else { Vec::new() };
    html! {
        @for finding in plan.findings.iter().filter(|f| in_file || f.severity != Severity::Notice) {
            @let at = TextPosition { line: finding.line, column: finding.column };
            @let tone = match finding.severity {
                Severity::Error => Tone::Bad,
                Severity::Warning => Tone::Warn,
                Severity::Notice => Tone::Off,
            };
            (fact(tone, html! {
                @if in_file {
                    button.link type="button" data-line=(at.line) data-tone=(tone.class()) {
                        (words::line(l, at.line))
                    }
                } @else if let Some(field) = fields.iter().find(|one| one.position == Some(at)) {
                    a href={ "#" (field.key) } data-tone=(tone.class()) { (field.label(l)) }
                } @else {
                    "userconfig.xml, " (words::line(l, at.line))
                }
                ": " span lang="en" {
                    (finding.message)
                    @if !finding.remedy.is_empty() { "; " strong { (finding.remedy) } }
                } " "
                @if let Some(found) = correction::of(&text, finding).filter(|_| in_file) {
                    button type="button" data-word=(found.word) data-from=(found.place.start)
                        data-to=(found.place.end) { (words::correct_it(l)) }
                }
            }))
        }
    }
}

fn changes(l: Language, plan: &ChangePlan) -> Html {
    let heads = [words::setting(l), words::now(l), words::new(l), words::stop_needed(l)];
    html! {
        table #changes .stack {
            thead { tr { @for head in &heads { th scope="col" { (head) } } } }
            @for change in &plan.changes {
                @let [setting, from, to] = described(l, change);
                @let stops = plan.needs_stop && !change.live;
                tr {
                    th scope="row" { (setting) }
                    td data-l=(heads[1]) { (from) }
                    td data-l=(heads[2]) { strong { (to) } }
                    td data-l=(heads[3]) { (if stops { labels::yes(l) } else { labels::no(l) }) }
                }
            }
        }
    }
}

/// Returns the setting, its old value and its new value. Uses the form's labels where they exist.
fn described(l: Language, change: &ConfigurationChange) -> [String; 3] {
    let place = change.place.strip_prefix("<service>").filter(|rest| rest.starts_with('<'));
    let place = place.unwrap_or(&change.place);
    let innermost = place.rsplit('<').next().unwrap_or(place);
    let (element, attribute) = innermost.split_once("> ").unwrap_or_default();
    let label = form::label_of(l, element, attribute);
    let shown = |value: Option<&str>| match value {
        Some(value) if label.is_some() => labels::of_choice(l, attribute, value),
        value => value.unwrap_or("–").to_owned(),
    };
    let (from, to) = match (change.from.as_deref(), change.to.as_deref()) {
        (None, None) => (shown(None), words::changed(l)),
        (None, Some("")) => (shown(None), words::added(l)),
        (Some(""), None) => (shown(None), words::removed(l)),
        (from, to) => (shown(from), shown(to)),
    };
    // An added or removed element is written as `name key="value">`.
    let item = || {
        let title = items::title_of(l, innermost.strip_suffix('>')?.split(' ').next()?)?;
        Some(format!("{title} {}", innermost.split('"').nth(1).unwrap_or_default()))
    };
    [label.or_else(item).unwrap_or_else(|| place.to_owned()), from, to]
}

fn changed_lines(l: Language, plan: &ChangePlan) -> Html {
    let (old, new) = (&plan.stored.package, &plan.package);
    html! {
        @for path in new.files.keys().filter(|path| old.files.get(*path) != new.files.get(*path)) {
            @if let (Some(before), Some(after)) = (text_of(old, path), text_of(new, path)) {
                @let lines = lines::changed(before, after);
                details open[plan.changes.iter().any(|change| change.place == *path)] {
                    summary { (words::lines_of(l, path)) }
                    pre {
                        @for line in &lines {
                            @match line {
                                ChangedLine::Removed(at, text) => del.bad { (at) " − " (text) },
                                ChangedLine::Added(at, text) => ins.ok { (at) " + " (text) },
                            }
                        }
                        @if lines.len() == LINES_MAX { "…" }
                    }
                }
            }
        }
    }
}

/// Renders the apply buttons. Each button grants exactly the permissions that the text above it
/// describes.
fn decision(visit: &Visit, plan: &ChangePlan, differing: &[String], discard: Html) -> Html {
    let (l, console, module) = (visit.language, &*visit.console, &plan.module);
    let offer = |id: &str, local: bool, beside: Html| {
        let overwrite = !differing.is_empty();
        let consent = ChangeConsent { stop: true, local, overwrite };
        let stopped = plan.to_stop(console, consent).join(", ");
        let (stop, nodes) = (!stopped.is_empty(), plan.nodes(console, consent).join(", "));
        let action = format!("{}?stop={stop}&local={local}&overwrite={overwrite}", path_of(module));
        html! {
            @if stop {
                (fact(Tone::Warn, words::will_stop(l, &stopped)))
            } @else {
                (fact(Tone::Ok, words::no_interruption(l)))
            }
            div.acts {
                @let class = if stop || local { "danger" } else { "main" };
                button id=(id) class=(class) formaction=(action) {
                    (if stop { words::stop_and_apply(l, nodes) } else { words::apply_on(l, nodes) })
                }
                (beside)
            }
            @let flag = if local { " --local" } else { "" };
            (command(l, &format!("havre module config -m {module}{flag}")))
        }
    };
    let Err(refusal) = plan.allowed(console, ChangeConsent { stop: true, ..Default::default() })
    else {
        return html! {
            @for node in differing { (note(Tone::Warn, words::differs(l, node))) }
            (offer("apply", false, discard))
        };
    };
    html! {
        (note(Tone::Warn, refusal.sentence(l)))
        div.acts {
            button #apply .main disabled { (words::apply(l)) }
            @if matches!(refusal, SettingsRefusal::Outdated) {
                button type="button" data-base=(plan.stored.version.0) { (words::keep_mine(l)) }
            }
            (discard)
        }
        @if let SettingsRefusal::Silent(node) = &refusal {
            details #only-here {
                summary { (words::only_here(l)) }
                div.stacked {
                    (note(Tone::Warn, words::only_here_warning(l, node)))
                    (offer("apply-here", true, html! {}))
                }
            }
        }
    }
}
