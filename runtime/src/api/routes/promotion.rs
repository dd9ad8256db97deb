//! Refuses `start` and `prim` for the reasons that the node's state machine cannot know.

use std::time::Duration;

use havre_core::effect::ModuleCommand;

use super::Api;
use crate::{api::configuration::with_modules, volume::block};

/// Returns why the command must not start the module on this node.
pub(super) async fn objection(api: &Api, name: &str, command: ModuleCommand) -> Option<String> {
    let refusal = || api.restores.refusal(&api.state_dir, name, command);
    // A `start` may follow `backup cancel` before this node has heard of the restore's end.
    for _ in 0..20 {
        if command != ModuleCommand::Start || refusal().is_none() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    match refusal() {
        // The data path would refuse too, but only after the other copy had become outdated.
        None if command.is_prim() => missing_image(api, name).await,
        refusal => refusal,
    }
}

/// Returns why a disk image of the module is absent, if that is quickly known.
async fn missing_image(api: &Api, name: &str) -> Option<String> {
    let name = name.to_owned();
    let absence = with_modules(api.state_dir.clone(), move |modules, membership| {
        let module = modules.active_named(&name, membership.config());
        let mut images = module.iter().flat_map(|it| block::image_paths(&it.config));
        Ok(images.find_map(|image| block::explain_absence(&image)))
    });
    // The data disk may hang.
    tokio::time::timeout(Duration::from_secs(1), absence).await.ok()?.ok()?
}
