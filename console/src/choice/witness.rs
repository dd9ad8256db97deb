//! The page that re-enables the witness on both nodes. It is needed after an operator has set a
//! module to `quorum="none"` as a last resort, in a cluster that has a witness.

use axum::{
    extract::Path,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use havre_core::verdict::DataChoice;
use maud::{Html, html};

use super::{procedure::ChosenData, words};
use crate::{
    access,
    card::{
        self,
        witness::{is_switched_off, path_of},
    },
    cluster_status::{ClusterStatus, ModuleOverview},
    page::{
        self, Screen,
        answer::{FormResult, not_found},
        parts::{Tone, fact, note},
    },
    routes::RouteTable,
    visit::{AccountRole, Visit},
    words::Language,
};

const PATH: &str = "/modules/{name}/witness";

pub(super) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, PATH, get(show));
    table.page(AccountRole::Admin, PATH, post(restore));
}

/// Why the witness cannot be re-enabled now.
pub(super) enum WitnessObstacle {
    NotSwitchedOff,
    NoPrimary,
    Diverged,
    NodeDown(String),
    WitnessDown,
}

impl WitnessObstacle {
    pub(super) fn sentence(&self, l: Language) -> String {
        match self {
            Self::NotSwitchedOff => words::witness_not_off(l),
            Self::NoPrimary => words::needs_primary(l),
            Self::Diverged => words::needs_choice(l),
            Self::NodeDown(node) => words::needs_server(l, node),
            Self::WitnessDown => words::needs_witness(l),
        }
    }
}

/// Returns the steps that re-enable the witness.
pub(super) fn steps(
    cluster_status: &ClusterStatus,
    module: &ModuleOverview,
) -> Result<ChosenData, WitnessObstacle> {
    if !is_switched_off(module) {
        return Err(WitnessObstacle::NotSwitchedOff);
    }
    if module.verdict.choice == Some(DataChoice::Diverged) {
        return Err(WitnessObstacle::Diverged);
    }
    // The node that runs the application has the latest data, so it stays the primary.
    let [primary] = &module.verdict.serving[..] else { return Err(WitnessObstacle::NoPrimary) };
    let silent =
        module.members.iter().find(|node| cluster_status.status(node, &module.name).is_none());
    if let Some(node) = silent {
        return Err(WitnessObstacle::NodeDown(node.clone()));
    }
    // A node knows the state of the witness only while one of its modules uses the witness.
    let mut answers = module.members.iter().filter_map(|node| cluster_status.node(node)?.current());
    if answers.any(|answer| answer.snapshot.node.witness == Some(false)) {
        return Err(WitnessObstacle::WitnessDown);
    }
    let secondary = module.members.iter().find(|node| *node != primary);
    let secondary = secondary.ok_or(WitnessObstacle::NoPrimary)?;
    Ok(ChosenData::with_witness_again(&module.name, primary, secondary))
}

async fn show(visit: Visit, Path(name): Path<String>) -> Response {
    let (l, cluster_status) = (visit.language, visit.console.cluster_status());
    let Some(module) = cluster_status.module(&name) else { return not_found(&visit, &name) };
    let title = card::words::use_witness(l);
    let content = html! {
        form.card method="post" action=(path_of(module)) {
            h1 { (name) ": " (title) }
            div #witness .stacked data-region {
                @match steps(&cluster_status, module) {
                    Ok(steps) => (question(&visit, module, &steps)),
                    Err(obstacle) => (note(Tone::Warn, obstacle.sentence(l))),
                }
            }
            div.answer {}
        }
    };
    page::whole(&visit, Screen::Application, &title, content).into_response()
}

fn question(visit: &Visit, module: &ModuleOverview, steps: &ChosenData) -> Html {
    let (l, allowed) = (visit.language, visit.may(AccountRole::Admin));
    html! {
        (fact(Tone::Warn, words::witness_restored(l, &steps.keep, &steps.other)))
        div.acts {
            @if steps.keep == visit.console.own_name() {
                button.danger disabled[!allowed] { (card::words::use_witness(l)) }
            } @else {
                @let console = access::url_of(&visit.console, &steps.keep);
                a.btn.main href={ (console) (path_of(module)) } {
                    (page::words::go_on_at(l, &steps.keep))
                }
            }
            a.btn href="/" { (words::later(l)) }
        }
        @if !allowed { p.help { (words::witness_needs_admin(l)) } }
        details.help { summary { (page::words::same_command(l)) } pre { (steps.commands()) } }
    }
}

async fn restore(visit: Visit, Path(name): Path<String>) -> FormResult {
    let (l, cluster_status) = (visit.language, visit.console.cluster_status());
    let module = cluster_status.module(&name).ok_or_else(|| page::words::not_found(l, &name))?;
    let steps = steps(&cluster_status, module).map_err(|obstacle| obstacle.sentence(l))?;
    // This must run on the primary. The procedure distributes the local node's settings, and only
    // the primary is sure to have the latest settings.
    if steps.keep != visit.console.own_name() {
        return Err(words::has_changed(l).into());
    }
    super::carry_out(visit, steps).await
}
