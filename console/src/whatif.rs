//! The page that predicts the effect of faults. It shows the result of `havre whatif --json`.
//!
//! The simulation runs in a separate process with low priority, because the daemon does not contain
//! the simulator and must not compete with the application.

mod words;

use std::{
    collections::BTreeMap,
    path::{Path as FilePath, PathBuf},
    process::Stdio,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use axum::{
    extract::Path,
    response::{IntoResponse, Response},
    routing::get,
};
use havre_runtime::{packages::InstalledModule, system::tasks};
use maud::{Html, html};
use serde::Deserialize;
use tokio::{process::Command, sync::Semaphore};

use crate::{
    cluster_status::ModuleOverview,
    page::{
        self, Screen,
        answer::not_found,
        parts::{Tone, command, fact, note},
    },
    routes::RouteTable,
    visit::{AccountRole, Visit},
    words::Language,
};

const SIMULATION_LIMIT: Duration = Duration::from_mins(10);
/// A result is shown for this long, unless the module's settings change.
const FRESH: Duration = Duration::from_hours(1);

static SIMULATIONS: Mutex<BTreeMap<String, Simulation>> = Mutex::new(BTreeMap::new());

struct Simulation {
    of: Arc<InstalledModule>,
    begun: Instant,
    result: Option<Arc<Result<Prediction>>>,
}

#[derive(Deserialize)]
struct Prediction {
    assumptions: Vec<String>,
    single_faults: Vec<PredictedRow>,
    pairs: Vec<PredictedRow>,
    advice: Vec<PredictedAdvice>,
}

#[derive(Deserialize)]
struct PredictedRow {
    faults: Vec<String>,
    description: String,
    runs_on: Vec<String>,
    outage: Option<PredictedOutage>,
    loss: PredictedLoss,
    person: PredictedHelp,
    surprising: bool,
}

#[derive(Deserialize)]
struct PredictedOutage {
    max_ms: u64,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "snake_case")]
enum PredictedLoss {
    Nothing,
    AcknowledgedWrites,
    SplitBrain,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum PredictedHelp {
    No,
    ForProtection,
    ToRepair,
    ToRepairAndCommand,
}

#[derive(Deserialize)]
struct PredictedAdvice {
    change: String,
    become_safe: Vec<String>,
    become_shorter: Vec<String>,
}

pub(crate) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, "/modules/{name}/whatif", get(show));
}

/// Renders the link to this page, if this node can simulate the application.
pub(crate) fn link(l: Language, module: &ModuleOverview) -> Html {
    html! {
        @if cfg!(target_os = "linux") && module.installed.is_some() && module.members.len() > 1 {
            a href={ "/modules/" (module.name) "/whatif" } { (words::what_if(l)) }
        }
    }
}

fn simulations() -> MutexGuard<'static, BTreeMap<String, Simulation>> {
    SIMULATIONS.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn simulate(state_dir: &FilePath, module: &str) -> Result<Prediction> {
    static TURN: Semaphore = Semaphore::const_new(1);
    let _turn = TURN.acquire().await;
    // Use this path, because an update may have replaced the daemon's executable file.
    let program = format!("/proc/{}/exe", std::process::id());
    let mut command = Command::new("nice");
    command.args(["-n", "19", &program, "whatif", "--json", "-m", module]);
    command.env("HAVRE_STATE_DIR", state_dir).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(SIMULATION_LIMIT, command.output()).await??;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    serde_json::from_slice::<Vec<Prediction>>(&output.stdout)?.pop().context("no result")
}

/// Returns the result for these settings. If there is none yet, makes sure that a simulation runs.
fn result(state_dir: PathBuf, module: Arc<InstalledModule>) -> Option<Arc<Result<Prediction>>> {
    let mut all = simulations();
    all.retain(|_, it| it.result.is_none() || it.begun.elapsed() < FRESH);
    let is_current = |it: &&Simulation| it.result.is_none() || it.of.config == module.config;
    if let Some(known) = all.get(&module.name).filter(is_current) {
        return known.result.clone();
    }
    let name = module.name.clone();
    all.insert(name.clone(), Simulation { of: module, begun: Instant::now(), result: None });
    tasks::spawn(async move {
        let result = Arc::new(simulate(&state_dir, &name).await);
        simulations().entry(name).and_modify(|it| it.result = Some(result));
    });
    None
}

async fn show(visit: Visit, Path(name): Path<String>) -> Response {
    let (l, status) = (visit.language, visit.console.cluster_status());
    let Some(module) = status.module(&name).and_then(|it| it.installed.clone()) else {
        return not_found(&visit, &name);
    };
    let (result, title) =
        (result(visit.console.state_dir().to_owned(), module), words::title(l, &name));
    let content = html! {
        div.head { h1 { (title) } a href={ "/modules/" (name) } { (name) } }
        p { (words::explanation(l)) }
        section #whatif .card data-region data-refresh[result.is_none()] {
            @match result.as_deref() {
                None => { (fact(Tone::Off, words::running(l))) progress aria-label=(title) {} },
                Some(Ok(found)) => (prediction(l, found)),
                Some(Err(error)) => (note(Tone::Bad, html! {
                    (words::failed(l)) " " span lang="en" { (format!("{error:#}")) }
                })),
            }
        }
        (command(l, &format!("havre whatif -m {name}")))
    };
    page::whole(&visit, Screen::WhatIf, &title, content).into_response()
}

fn prediction(l: Language, found: &Prediction) -> Html {
    let pairs = Vec::from_iter(found.pairs.iter().filter(|row| row.surprising));
    let faults = |label: String, codes: &[String]| {
        let rows = found.single_faults.iter().filter(|row| codes.contains(&row.faults[0]));
        html! {
            @if !codes.is_empty() {
                p { (label) }
                ul lang="en" { @for row in rows { li { (row.description) } } }
            }
        }
    };
    html! {
        h2 { (words::single(l)) }
        (table(l, &Vec::from_iter(&found.single_faults)))
        @if !pairs.is_empty() { h2 { (words::pairs(l)) } (table(l, &pairs)) }
        @if !found.advice.is_empty() { h2 { (words::advice(l)) } }
        @for advice in &found.advice {
            h3 lang="en" { (advice.change) }
            (faults(words::become_safe(l), &advice.become_safe))
            (faults(words::become_shorter(l), &advice.become_shorter))
        }
        ul.help lang="en" { @for assumption in &found.assumptions { li { (assumption) } } }
    }
}

fn table(l: Language, rows: &[&PredictedRow]) -> Html {
    let headings = [words::runs_on(l), words::outage(l), words::lost(l), words::person(l)];
    html! {
        table.stack {
            thead { tr { th { (words::fault(l)) } @for heading in &headings { th { (heading) } } } }
            @for row in rows {
                @let is_safe = row.outage.is_some() && row.loss == PredictedLoss::Nothing;
                tr {
                    @let tone = if is_safe { Tone::Ok } else { Tone::Bad };
                    th scope="row" lang="en" { (fact(tone, &row.description)) }
                    @for (heading, cell) in headings.iter().zip(cells(l, row)) {
                        td data-l=(heading) { (cell) }
                    }
                }
            }
        }
    }
}

fn cells(l: Language, row: &PredictedRow) -> [String; 4] {
    let nodes = if row.runs_on.is_empty() { words::no_server(l) } else { row.runs_on.join(", ") };
    let outage = match row.outage {
        None => words::until_repaired(l),
        Some(PredictedOutage { max_ms: 0 }) => words::no_outage(l),
        Some(PredictedOutage { max_ms }) => format!("≤ {}", l.span(Duration::from_millis(max_ms))),
    };
    let loss = match row.loss {
        PredictedLoss::Nothing => words::nothing(l),
        PredictedLoss::AcknowledgedWrites => words::writes(l),
        PredictedLoss::SplitBrain => words::split_brain(l),
    };
    let person = match row.person {
        PredictedHelp::No => words::no(l),
        PredictedHelp::ForProtection => words::for_protection(l),
        PredictedHelp::ToRepair => words::to_repair(l),
        PredictedHelp::ToRepairAndCommand => words::to_start(l),
    };
    [nodes, outage, loss, person]
}
