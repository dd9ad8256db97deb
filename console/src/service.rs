//! Starts the console: collects the routes of all its parts and runs their background tasks.

use std::sync::Arc;

use anyhow::Result;
use axum::{
    http::{Extensions, header::CONTENT_TYPE},
    routing::get,
};
use havre_runtime::{
    api::thread::ServiceThread,
    node::daemon::{ConsoleContext, RunningConsole},
    system::tasks,
};
use tokio::sync::watch;

use crate::{
    context::Console, machine::SetupMachine, routes::ApiOperation, routes::RouteTable,
    shared::SharedSettings, visit::AccountRole,
};

/// Starts the console of a daemon. Verdicts and alarms work even if there is no port for browsers.
///
/// # Errors
/// Fails if the shared settings cannot be read, or if the thread cannot be started.
pub fn start(
    context: ConsoleContext,
    machine: &'static dyn SetupMachine,
) -> Result<RunningConsole> {
    let ConsoleContext { api, membership, ports, layouts } = context;
    let mut states = Extensions::new();
    states.insert(Arc::new(crate::members::MembersState::new(layouts)));
    states.insert(Arc::new(crate::servers::facts::MachineCache::default()));
    let claims = Arc::new(crate::settings::claim::SettingsClaims::default());
    states.insert(Arc::clone(&claims));
    states.insert(Arc::new(crate::access::AccessState::default()));
    states.insert(Arc::new(crate::alarms::AlarmState::default()));
    states.insert(Arc::new(crate::backup::BackupState::default()));
    states.insert(Arc::new(crate::graphs::GraphState::default()));
    states.insert(Arc::new(crate::history::HistoryState::default()));
    let console = Arc::new(Console {
        shared: SharedSettings::open(&api.state_dir, &membership)?,
        status_updates: watch::Sender::default(),
        states,
        api,
        membership,
        machine,
        ports,
    });
    let table = all_routes();
    let routes = table.for_members().with_state(Arc::clone(&console));
    let thread = ServiceThread::start("console", async move {
        tasks::spawn(crate::application::maintenance::keep(Arc::clone(&console)));
        tasks::spawn(crate::watcher::keep(Arc::clone(&console)));
        tasks::spawn(crate::history::facts::keep(Arc::clone(&console)));
        tasks::spawn(crate::graphs::keep(Arc::clone(&console)));
        tasks::spawn(crate::alarms::keep(Arc::clone(&console)));
        tasks::spawn(crate::backup::keep(Arc::clone(&console)));
        tasks::spawn(crate::drill::keep(Arc::clone(&console)));
        tasks::spawn(crate::setup::evacuation::end_interrupted(Arc::clone(&console)));
        tasks::spawn(crate::settings::resumption::keep(Arc::clone(&console)));
        tasks::spawn(crate::members::adopt_modules(Arc::clone(&console)));
        tasks::spawn(crate::members::fetch_newer_settings(Arc::clone(&console)));
        tasks::spawn(crate::exchange::keep(Arc::clone(&console)));
        tasks::spawn(crate::access::serve(console, table));
        std::future::pending().await
    })?;
    Ok(RunningConsole { routes, thread, is_busy: Box::new(move || claims.is_any_held()) })
}

fn all_routes() -> RouteTable {
    let mut table = RouteTable::of_daemon();
    crate::access::routes(&mut table);
    crate::alarms::routes(&mut table);
    crate::backup::routes(&mut table);
    crate::choice::routes(&mut table);
    crate::graphs::routes(&mut table);
    crate::history::routes(&mut table);
    crate::application::routes(&mut table);
    crate::live::routes(&mut table);
    crate::members::routes(&mut table);
    crate::metrics::routes(&mut table);
    crate::commands::routes(&mut table);
    crate::overview::routes(&mut table);
    crate::page::assets::routes(&mut table);
    crate::watcher::routes(&mut table);
    crate::quarantine::routes(&mut table);
    crate::servers::routes(&mut table);
    crate::settings::routes(&mut table);
    crate::setup::routes(&mut table);
    crate::exchange::routes(&mut table);
    crate::verification::routes(&mut table);
    crate::drill::routes(&mut table);
    crate::whatif::routes(&mut table);
    describe_api(&mut table);
    table
}

fn describe_api(table: &mut RouteTable) {
    const JSON: &str = "application/json";
    let operation = ApiOperation::get("/api/v1/openapi.json", "This description.");
    let handler = get(async || ([(CONTENT_TYPE, JSON)], openapi()));
    table.api(operation.open_to(AccountRole::Monitor).answers_media(JSON), handler);
}

/// Returns the OpenAPI 3.1 document for the whole API, as JSON.
pub fn openapi() -> String {
    crate::routes::operation::openapi(all_routes())
}
