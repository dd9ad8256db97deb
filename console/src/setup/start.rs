//! Starts a module that the set-up has installed, like `havre prim`, `second` and `start`.

use std::time::Duration;

use havre_core::{effect::ModuleCommand, status::ModuleStatus};
use havre_runtime::api::command::word_of;

use super::{
    SetupResult,
    site::{SetupSite, retry_for},
    words,
};

/// A refused start command is retried for this long. The nodes need that time to learn that their
/// peers have the new module too.
pub(super) const COMMAND_WAIT_LIMIT: Duration = Duration::from_secs(15);

/// Returns the status of module `name` on each of its `members` that has the module.
pub(super) async fn statuses(
    site: &SetupSite,
    name: &str,
    members: &[String],
) -> SetupResult<Vec<(String, ModuleStatus)>> {
    let nodes = site.ask(members, |client| async move { client.status().await }).await?;
    let its = nodes.into_iter().filter_map(|(node, snapshot)| {
        Some((node, snapshot.node.modules.into_iter().find(|status| status.name == name)?))
    });
    Ok(its.collect())
}

/// Returns when every member has accepted its start command. Only a mirror has a `primary`. It is
/// started first, and the secondary waits for it automatically.
pub(super) async fn module(
    site: &SetupSite,
    name: &str,
    members: &[String],
    primary: Option<&str>,
) -> SetupResult<()> {
    let command = |node| match primary {
        None => ModuleCommand::Start,
        Some(primary) if node == primary => {
            ModuleCommand::Prim { full_resync: false, force: false }
        }
        Some(_) => ModuleCommand::Second { full_resync: false },
    };
    let mut commands: Vec<_> = members.iter().map(|node| (node.as_str(), command(node))).collect();
    commands.sort_by_key(|(node, _)| Some(*node) != primary);
    let line = |&(node, command)| format!("havre -H {node} {} -m {name}", word_of(command));
    for (at, &(node, command)) in commands.iter().enumerate() {
        let client = site.client(node);
        if let Err(error) = retry_for(COMMAND_WAIT_LIMIT, || client.give(name, command, None)).await
        {
            let rest = commands[at..].iter().map(line).collect::<Vec<_>>().join("; ");
            return Err(words::not_started(site.language, name, node, error, rest).into());
        }
    }
    Ok(())
}
