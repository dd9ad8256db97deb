//! Refuses `start` and `prim` for the reasons that the node's state machine cannot know.

use std::time::Duration;

use havre_core::effect::ModuleCommand;

use super::{Api, Caller};
use crate::{
    api::configuration::with_modules,
    volume::{
        block::{self, BlockSettings},
        frozen::restoring::{self, RestoreState},
    },
};

/// Returns why the command must not start the module on this node.
pub(super) async fn objection(
    api: &Api,
    caller: &Caller,
    name: &str,
    command: ModuleCommand,
) -> Option<String> {
    // The job of a cancelled restore keeps its lock for as long as its disk hangs.
    let is_start = command == ModuleCommand::Start && caller.0 != restoring::RECOVERY_CALLER;
    if (is_start || command.is_prim())
        && let Err(why) =
            restoring::check_not_running(&BlockSettings::notes_of(&api.state_dir, name))
    {
        return Some(why.to_string());
    }
    // The data path would refuse too, but only after this node had made the other copy outdated.
    if command.is_prim()
        && let Some(text) = unusable_data(api, name).await
    {
        return Some(text);
    }
    let (state, advice) = api.peer_restores.advice(name)?;
    match command {
        ModuleCommand::Prim { force: false, .. } => Some(format!(
            "{advice}. `prim --force` gives the restore up, and serves this node's data even if \
             they are outdated"
        )),
        _ => (is_start && state == RestoreState::Running).then_some(advice),
    }
}

/// Returns why this node has no data that could be served, if that is quickly known.
async fn unusable_data(api: &Api, name: &str) -> Option<String> {
    if restoring::is_unfinished(&api.state_dir, name) {
        return Some(restoring::UNFINISHED_TEXT.to_owned());
    }
    let name = name.to_owned();
    let absence = with_modules(api.state_dir.clone(), move |modules, membership| {
        let module = modules.active_named(&name, membership.config());
        let mut images = module.iter().flat_map(|it| block::image_paths(&it.config));
        Ok(images.find_map(|image| block::explain_absence(&image)))
    });
    // The data disk may hang.
    tokio::time::timeout(Duration::from_secs(1), absence).await.ok()?.ok()?
}
