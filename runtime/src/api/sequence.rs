//! The sequence in which several nodes get one order, so that data and service stay safe:
//!
//! - An order that stops goes to the primary first, so that its secondary gets every last write.
//! - `stopstart`, and `restart` of a farm, go to one node after the other, to the primary last.
//! - `swap` is given once, whichever nodes were named.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use havre_core::{
    effect::ModuleCommand,
    status::{ModuleStatus, Phase, State},
};

use super::{client::AdminClient, health::serves};

/// Pause between two requests for the state.
const POLL: Duration = Duration::from_millis(100);
/// How long a node may take to begin an order.
const BEGIN_LIMIT: Duration = Duration::from_secs(5);
/// How long a module may stay NotReady before its restart counts as failed.
const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// Whether a node must be ready again before the next one gets the order.
pub fn one_by_one(command: ModuleCommand, module: &ModuleStatus) -> bool {
    command == ModuleCommand::StopStart
        || command == ModuleCommand::Restart && module.farm.is_some()
}

/// Puts places, each a module on a node, into the sequence in which they get the order.
pub fn sorted<T>(
    command: ModuleCommand,
    mut places: Vec<T>,
    module: fn(&T) -> &ModuleStatus,
) -> Vec<T> {
    places.sort_by_key(|place| {
        let module = module(place);
        (module.name.clone(), serves(module.state) == one_by_one(command, module))
    });
    if command == ModuleCommand::Swap {
        places.dedup_by(|a, b| module(a).name == module(b).name);
    }
    places
}

/// Waits until a module that was restarted is ready again.
pub async fn back(client: &AdminClient, before: &ModuleStatus) -> Result<()> {
    let begun = Instant::now();
    let mut blocked: Option<Instant> = None;
    loop {
        tokio::time::sleep(POLL).await;
        let snapshot = client.status().await?;
        let Some(now) = snapshot.node.modules.iter().find(|now| now.name == before.name) else {
            bail!("module \"{}\" is configured no more", before.name);
        };
        let begins = now.since == before.since && begun.elapsed() < BEGIN_LIMIT;
        if now.phase == Phase::Ready && !begins {
            return Ok(());
        }
        if now.phase != Phase::NotReady {
            blocked = None;
        } else if blocked.get_or_insert_with(Instant::now).elapsed() > WAIT_LIMIT
            || now.state == State::Stop && !begins
        {
            let waits = snapshot.waits.get(&now.name).cloned();
            let waits = waits.unwrap_or_else(|| now.reason.to_string());
            bail!("{} is {} {} there: {waits}", now.name, now.state, now.phase);
        }
    }
}
