//! Refuses `prim` for the reasons that the node's state machine cannot know.

use std::time::Duration;

use havre_core::effect::ModuleCommand;

use super::Api;
use crate::{
    api::configuration::with_modules,
    volume::{block, frozen::restoring},
};

/// Returns why the command must not make this node primary.
pub(super) async fn objection(api: &Api, name: &str, command: ModuleCommand) -> Option<String> {
    // The data path would refuse too, but only after this node had made the other copy outdated.
    if command.is_prim()
        && let Some(text) = unusable_data(api, name).await
    {
        return Some(text);
    }
    let is_unforced = matches!(command, ModuleCommand::Prim { force: false, .. });
    api.peer_restores.objection(name).filter(|_| is_unforced)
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
