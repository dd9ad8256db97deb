//! Facts about a node's copy of the data. They help an operator to choose between two copies. The
//! node's log shows when the node ran standalone, and its directories show how much has changed.
//!
//! The times are only displayed. Havre bases no decision on them.

use axum::{
    Extension, Json,
    extract::{Path, State as Shared},
    http::StatusCode,
    routing::get,
};
use havre_core::{
    event::EventKind,
    status::{Phase, State},
};
use havre_runtime::{
    api::{client::ClientError, routes::RefusedRequest},
    events::{log, time::ms_of_stamp},
    system::tasks,
    volume::block::image_paths,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::scan::{CopyContent, CopyScan};
use crate::{
    context::{Console, ConsoleState},
    routes::{ApiOperation, RouteTable},
    visit::AccountRole,
};

/// The maximum number of log events that are read.
const EVENTS_MAX: usize = 10_000;

/// Facts about one node's copy. Times are in milliseconds since 1970 on that node's clock.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct CopyFacts {
    pub(crate) history: CopyHistory,
    /// Null if the files could not be counted.
    pub(crate) content: Option<CopyContent>,
}

/// What the node's log says about the period since the two copies were last in sync. A time is null
/// if it does not appear in the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct CopyHistory {
    pub(crate) in_sync_until: Option<u64>,
    pub(crate) alone_since: Option<u64>,
    pub(crate) alone_until: Option<u64>,
}

impl CopyHistory {
    fn after(mut self, at: u64, from: (State, Phase), to: (State, Phase)) -> Self {
        let in_sync = |shown| matches!(shown, (State::Prim, _) | (State::Second, Phase::Ready));
        if in_sync(to) {
            return Self::default();
        }
        if in_sync(from) {
            self.in_sync_until = Some(at);
        }
        if to.0 == State::Alone {
            (self.alone_since, self.alone_until) = (self.alone_since.or(Some(at)), None);
        } else if from.0 == State::Alone {
            self.alone_until = Some(at);
        }
        self
    }

    fn read(console: &Console, module: &str) -> Self {
        let wanted = log::LogSelection {
            count: EVENTS_MAX,
            all: true,
            after: None,
            before: None,
            search: None,
        };
        let entries = log::select_events(console.state_dir(), module, &wanted);
        entries.unwrap_or_default().into_iter().fold(Self::default(), |history, entry| {
            match (ms_of_stamp(&entry.time), entry.event.map(|event| event.kind)) {
                (Some(at), Some(EventKind::StateChanged { from, to, .. })) => {
                    history.after(at, from, to)
                }
                _ => history,
            }
        })
    }
}

/// Fetches the facts from a node, which may be the local node. Takes a few seconds if the copy is
/// large.
pub(crate) async fn of(
    console: &Console,
    node: &str,
    module: &str,
) -> Result<CopyFacts, ClientError> {
    console.client(node).get(&format!("/api/v1/copies/{module}")).await
}

pub(super) fn routes(table: &mut RouteTable) {
    let summary = "The content of this node's copy of a mirror, and when the node ran standalone.";
    let operation =
        ApiOperation::get("/api/v1/copies/{name}", summary).open_to(AccountRole::Monitor);
    table.api(operation.answers::<CopyFacts>(), get(copy_facts));
}

async fn copy_facts(
    Shared(console): ConsoleState,
    Path(name): Path<String>,
    role: Option<Extension<AccountRole>>,
) -> Result<Json<CopyFacts>, RefusedRequest> {
    let installed =
        console.cluster_status().module(&name).and_then(|module| module.installed.clone());
    let Some(rfs) = installed.as_ref().and_then(|module| module.config.rfs.as_ref()) else {
        let text = format!("there is no module \"{name}\" with replicated files on this node");
        return Err(RefusedRequest::new(StatusCode::NOT_FOUND, text));
    };
    let history = tasks::spawn_blocking(move || CopyHistory::read(&console, &name));
    let history = history.await.unwrap_or_default();
    if installed.as_ref().is_some_and(|module| !image_paths(&module.config).is_empty()) {
        // Do not count files on virtual disks, because a disk that is not mounted would look like
        // an empty copy.
        return Ok(Json(CopyFacts { history, content: None }));
    }
    let scan = CopyScan {
        since_ms: history.in_sync_until.or(history.alone_since),
        dirs: rfs.directories.iter().map(|replicated| replicated.dir.clone()).collect(),
    };
    let content = scan.in_own_process().await;
    let content = content.inspect_err(|error| warn!(%error, "cannot count the files")).ok();
    // A caller without a role is root or another node.
    let role = role.map_or(AccountRole::Admin, |Extension(role)| role);
    Ok(Json(CopyFacts { history, content }.seen_by(role)))
}

impl CopyFacts {
    /// Removes the names of files unless the role may choose a copy, because they can be private.
    pub(super) fn seen_by(mut self, role: AccountRole) -> Self {
        if let Some(content) = self.content.as_mut().filter(|_| role < AccountRole::Control) {
            content.newest.clear();
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_time_since_the_copies_were_last_equal_counts() {
        use State::{Alone, Prim, Stop};
        let states = [Stop, Alone, Prim, Stop, Alone, Stop, Alone, Stop];
        let history =
            (1..).zip(states.windows(2)).fold(CopyHistory::default(), |so_far, (at, two)| {
                so_far.after(at, (two[0], Phase::Ready), (two[1], Phase::Ready))
            });
        let (in_sync_until, alone_since, alone_until) = (Some(3), Some(4), Some(7));
        assert_eq!(history, CopyHistory { in_sync_until, alone_since, alone_until });
    }
}
