//! Decides the order in which several nodes receive the same command, so that no data is lost and
//! the service stays available:
//!
//! - A command that stops a module goes to the primary first, so that the secondary receives the
//!   primary's last writes.
//! - `stopstart` goes to one node at a time, and to the primary last. For a farm, `restart` also
//!   goes to one node at a time, and first to those on which the application has failed.
//! - `swap` is sent only once, even if several nodes were named.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use havre_core::{
    effect::ModuleCommand,
    status::{ModuleStatus, Phase, State},
};

use super::{client::AdminClient, health::serves};

/// The interval between status requests.
const POLL: Duration = Duration::from_millis(100);
/// How long a node may take to begin executing a command.
const BEGIN_LIMIT: Duration = Duration::from_secs(5);
/// How long a module may stay NotReady before its restart counts as failed.
const WAIT_LIMIT: Duration = Duration::from_secs(60);
/// How long the checkers of a farm may take to see a restarted application.
const APPEARING_LIMIT: Duration = Duration::from_mins(5);

/// Returns whether each node must be ready again before the next node receives the command.
pub fn one_by_one(command: ModuleCommand, module: &ModuleStatus) -> bool {
    command == ModuleCommand::StopStart
        || command == ModuleCommand::Restart && module.farm.is_some()
}

/// Returns whether the node at index `at`, of `count` nodes, is awaited with [`back`]. The last
/// node is awaited only in a farm whose checkers can tell whether the restart has worked.
pub fn is_awaited(command: ModuleCommand, module: &ModuleStatus, at: usize, count: usize) -> bool {
    let is_checked = module.farm.is_some() && module.checks.proof_time.is_some();
    one_by_one(command, module) && (at + 1 < count || count > 1 && is_checked)
}

/// Returns the command for one of `count` nodes, when its turn has come.
///
/// A rolling restart must not pass over a farm's node on which the application has failed, because
/// the cause may be a deployment that the working nodes would load too. That node is started
/// instead, and a start that is in progress there is awaited.
pub async fn command_in_turn(
    client: &AdminClient,
    command: ModuleCommand,
    module: &ModuleStatus,
    count: usize,
) -> Result<ModuleCommand> {
    if count < 2 || module.farm.is_none() || !one_by_one(command, module) {
        return Ok(command);
    }
    let now = client.module_status(&module.name).await?;
    if now.phase == Phase::Transient {
        back(client, &now).await?;
    }
    let awaits_retry = now.state == State::Stop && !now.stays_stopped();
    Ok(if awaits_retry { ModuleCommand::Start } else { command })
}

/// Sorts `places` into the order in which they receive the command. Each place is one module on one
/// node.
pub fn sorted<T>(
    command: ModuleCommand,
    mut places: Vec<T>,
    module: fn(&T) -> &ModuleStatus,
) -> Vec<T> {
    places.sort_by_key(|place| {
        let module = module(place);
        (
            module.name.clone(),
            serves(module.state) == one_by_one(command, module),
            !has_yet_to_appear(module),
        )
    });
    if command == ModuleCommand::Swap {
        places.dedup_by(|a, b| module(a).name == module(b).name);
    }
    places
}

/// Returns whether a farm's checkers look for the application, and have not found it working.
fn has_yet_to_appear(module: &ModuleStatus) -> bool {
    let checks = &module.checks;
    module.farm.is_some()
        && checks.unprobed.is_empty()
        && (checks.awaits_first_finding || checks.is_unproven || !checks.late.is_empty())
}

/// Waits until a restarted module is ready again, and a farm's application has lasted.
pub async fn back(client: &AdminClient, before: &ModuleStatus) -> Result<()> {
    let begun = Instant::now();
    let mut blocked: Option<Instant> = None;
    let (mut first_start, mut works_since) = (None, None::<Instant>);
    loop {
        tokio::time::sleep(POLL).await;
        let snapshot = client.status().await?;
        let Some(now) = snapshot.node.modules.iter().find(|now| now.name == before.name) else {
            bail!("module \"{}\" is no longer configured", before.name);
        };
        let has_not_begun = now.since == before.since && begun.elapsed() < BEGIN_LIMIT;
        if now.phase == Phase::Ready && !has_not_begun {
            let Some(proof_time) = now.checks.proof_time.filter(|_| now.farm.is_some()) else {
                return Ok(());
            };
            let (starts, at) = *first_start.get_or_insert_with(|| (now.starts, Instant::now()));
            if now.starts > starts || at.elapsed() > APPEARING_LIMIT {
                bail!(
                    "no checker has seen {0} keep working there: see `havre log -m {0}`",
                    now.name
                );
            }
            works_since =
                (!has_yet_to_appear(now)).then(|| works_since.unwrap_or_else(Instant::now));
            if works_since.is_some_and(|since| since.elapsed() >= proof_time) {
                return Ok(());
            }
        }
        if now.phase != Phase::NotReady {
            blocked = None;
        } else if blocked.get_or_insert_with(Instant::now).elapsed() > WAIT_LIMIT
            || now.state == State::Stop && !has_not_begun
        {
            let waits = snapshot.waits.get(&now.name).cloned();
            let waits = waits.unwrap_or_else(|| now.reason.to_string());
            bail!("{} is {} {} there: {waits}", now.name, now.state, now.phase);
        }
    }
}
