//! The subcommands of `havre cluster` that change the members of a running cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, IsTerminal as _},
    path::Path,
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use clap::{Args, Subcommand};
use havre_console::members::{ClusterMembers, MembersChange, PATH, PendingMove};
use havre_core::{config::layout::LayoutEdit, wire::reconfiguration::LayoutStage};
use havre_runtime::{
    api::client::AdminClient,
    network::cluster::bundle::WITNESS_NAME,
    terminal::{print, say},
};
use tokio::time::Instant;

/// How long a command waits for every member to apply its change.
const COMPLETION_LIMIT: Duration = Duration::from_secs(60);
/// After this time, a waiting command shows which members it is waiting for.
const SILENCE_MAX: Duration = Duration::from_secs(10);
const POLL_PERIOD: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct DeadSpares {
    /// Also remove this dead node, which would otherwise block the change. It must run no module.
    #[arg(long, value_name = "NODE")]
    also_remove: Vec<String>,
}

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum MembersCommand {
    /// Show the nodes and the witness, and the progress of a membership change.
    #[command(after_help = "Example: havre cluster members")]
    Members {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Add a node. Its setup code is read from standard input.
    #[command(after_help = "`havre setup` on the new machine prints the code.\nExample: havre \
        cluster add-node node3 192.0.2.13")]
    AddNode {
        /// The name of the new node.
        name: String,
        /// Its address on the first network, or NETWORK=ADDRESS for each of its networks.
        #[arg(required = true, value_name = "ADDRESS")]
        addresses: Vec<String>,
    },
    /// Replace a dead node with a new machine, whose setup code is read from standard input.
    #[command(after_help = "Example: havre cluster replace-node node2")]
    ReplaceNode {
        /// The name of the dead node, which the new machine takes.
        name: String,
        /// The addresses that differ from the old machine's, as for `add-node`.
        #[arg(value_name = "ADDRESS")]
        addresses: Vec<String>,
        #[command(flatten)]
        spares: DeadSpares,
    },
    /// Remove a node that runs no module.
    #[command(after_help = "Example: havre cluster remove-node node3")]
    RemoveNode {
        /// The name of the node.
        name: String,
        #[command(flatten)]
        spares: DeadSpares,
    },
    /// Add or replace the witness. Its setup code is read from standard input.
    #[command(after_help = "Example: havre cluster set-witness 192.0.2.20")]
    SetWitness {
        /// The address of the new witness.
        address: String,
        #[command(flatten)]
        spares: DeadSpares,
    },
    /// Remove the witness. A network failure can then cause a split brain.
    #[command(after_help = "Example: havre cluster remove-witness")]
    RemoveWitness,
    /// Add a network.
    #[command(
        after_help = "Example: havre cluster add-network backup node1=10.1.0.1 node2=10.1.0.2"
    )]
    AddNetwork {
        /// The name of the network.
        name: String,
        /// The address of each node on that network.
        #[arg(required = true, value_name = "NODE=ADDRESS")]
        addresses: Vec<String>,
    },
    /// Change the address of a node or of the witness.
    #[command(after_help = "The machine must have both addresses until the change is complete.\n\
        Example: havre cluster set-address node2 192.0.2.22")]
    SetAddress {
        /// The name of a node, or `witness`.
        member: String,
        /// The new address.
        address: String,
        /// The network of the address. The default is the first network.
        #[arg(long, value_name = "NAME")]
        network: Option<String>,
    },
    /// Choose the nodes of a module, for example to move its secondary.
    #[command(
        after_help = "A running mirror must keep its primary. Mirrors that depend on each other \
        move together.\nExample: havre cluster place shop node1 node3"
    )]
    Place {
        /// The name of the module, which need not be installed yet.
        module: String,
        /// Its nodes. A mirror has two.
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
        /// Also remove this dead node. A remaining node takes its place in each of its mirrors.
        #[arg(long, value_name = "NODE")]
        also_remove: Vec<String>,
    },
}

pub(super) fn run(dir: &Path, command: MembersCommand) -> Result<ExitCode> {
    crate::block_on(execute(&AdminClient::of(dir), command))
}

async fn execute(client: &AdminClient, command: MembersCommand) -> Result<ExitCode> {
    let before: ClusterMembers = client.get(PATH).await?;
    let first = before.networks.first().map_or("", String::as_str);
    let also_remove = match &command {
        MembersCommand::ReplaceNode { spares, .. }
        | MembersCommand::RemoveNode { spares, .. }
        | MembersCommand::SetWitness { spares, .. } => spares.also_remove.clone(),
        MembersCommand::Place { also_remove, .. } => also_remove.clone(),
        _ => Vec::new(),
    };
    let edit = match command {
        MembersCommand::Members { json: true } => {
            say(serde_json::to_string_pretty(&before)?)?;
            return Ok(ExitCode::SUCCESS);
        }
        MembersCommand::Members { .. } => return show(&before).map(|()| ExitCode::SUCCESS),
        MembersCommand::AddNode { name, addresses } => {
            LayoutEdit::AddNode { node: name, addresses: by_name(&addresses, Some(first))? }
        }
        MembersCommand::ReplaceNode { name, addresses, .. } => {
            LayoutEdit::ReplaceNode { node: name, addresses: by_name(&addresses, Some(first))? }
        }
        MembersCommand::RemoveNode { name, .. } => LayoutEdit::RemoveNode { node: name },
        MembersCommand::SetWitness { address, .. } => LayoutEdit::SetWitness { address },
        MembersCommand::RemoveWitness => LayoutEdit::RemoveWitness,
        MembersCommand::AddNetwork { name, addresses } => {
            LayoutEdit::AddNetwork { network: name, addresses: by_name(&addresses, None)? }
        }
        MembersCommand::SetAddress { member, address, .. } if member == WITNESS_NAME => {
            LayoutEdit::SetWitnessAddress { address }
        }
        MembersCommand::SetAddress { member, address, network } => {
            let network = network.unwrap_or_else(|| first.to_owned());
            LayoutEdit::SetAddress { node: member, network, address }
        }
        MembersCommand::Place { module, nodes, .. } => LayoutEdit::Place { module, nodes },
    };
    let code = edit.invites_a_machine().then(read_code).transpose()?;
    let placed = match &edit {
        LayoutEdit::Place { module, .. } if also_remove.is_empty() => Some(module.clone()),
        _ => None,
    };
    let change = MembersChange { edit, code, also_remove };
    let committed = follow_move(client, client.post(PATH, &change).await?).await?;
    if committed.revision == before.revision {
        return say("the move is cancelled").map(|()| ExitCode::SUCCESS);
    }
    say(format!(
        "membership change {} is committed; the members are applying it",
        committed.revision
    ))?;
    for (module, nodes) in &committed.placements {
        if let Some(placed) = placed.as_ref().filter(|it| *it != module)
            && before.placements.get(module) != Some(nodes)
        {
            say(format!("{module} moves too, because it runs together with {placed}"))?;
        }
    }
    advise(&before, &committed)?;
    wait(client, committed).await
}

/// Shows the progress of a pending move, until that move is committed.
async fn follow_move(client: &AdminClient, mut members: ClusterMembers) -> Result<ClusterMembers> {
    let Some(PendingMove { module, node, .. }) = members.pending_move.clone() else {
        return Ok(members);
    };
    say("the present secondary stays in sync; the move continues if you interrupt this command")?;
    let (mut show_at, mut heard_at) = (Instant::now(), Instant::now());
    while let Some(pending) = members.pending_move.as_ref().filter(|it| it.node == node) {
        if Instant::now() >= show_at {
            say(pending.to_string())?;
            show_at = Instant::now() + SILENCE_MAX;
        }
        tokio::time::sleep(POLL_PERIOD).await;
        // The API restarts when this node applies the change.
        match client.get(PATH).await {
            Ok(newer) => (members, heard_at) = (newer, Instant::now()),
            Err(error) if heard_at.elapsed() > COMPLETION_LIMIT => return Err(error.into()),
            Err(_) => {}
        }
    }
    if members.placements.get(&module).is_some_and(|nodes| nodes.contains(&node)) {
        return Ok(members);
    }
    bail!(members.move_failure.unwrap_or_else(|| format!(
        "{module} was not moved, because another change or a restart of the daemon has ended the \
         copy: place it again"
    )))
}

/// Prints what a change leaves to the administrator.
fn advise(before: &ClusterMembers, after: &ClusterMembers) -> Result<()> {
    for gone in before.nodes.iter().filter(|old| after.nodes.iter().all(|it| it.name != old.name)) {
        say(format!(
            "{} is not told that it was removed: if it still runs, stop Havre there, because its \
             console keeps the old accounts and tokens",
            gone.name
        ))?;
    }
    let addresses = |all: &ClusterMembers| -> BTreeSet<String> {
        all.nodes.iter().flat_map(|node| node.addresses.values().cloned()).collect()
    };
    if !addresses(after).is_subset(&addresses(before)) {
        say(
            "if you use the console's own CA, run `havre console authority --renew` afterwards, so \
             that browsers accept the new addresses",
        )?;
    }
    Ok(())
}

/// Parses words of the form `NAME=ADDRESS`. A word without a name belongs to `default`.
fn by_name(words: &[String], default: Option<&str>) -> Result<BTreeMap<String, String>> {
    let mut addresses = BTreeMap::new();
    for word in words {
        let pair = word.split_once('=').or(default.map(|name| (name, word.as_str())));
        let (name, address) =
            pair.with_context(|| format!("write NODE=ADDRESS instead of {word}"))?;
        if addresses.insert(name.to_owned(), address.to_owned()).is_some() {
            bail!("{name} has two addresses: give one for each, in the form NAME=ADDRESS");
        }
    }
    Ok(addresses)
}

/// Reads the code from standard input, because every local user can see a command's arguments.
fn read_code() -> Result<String> {
    if io::stdin().is_terminal() {
        print("Setup code of the new machine (`havre setup` shows it there): ")?;
    }
    let mut code = String::new();
    io::stdin().read_line(&mut code).context("cannot read the setup code")?;
    Ok(code.trim().to_owned())
}

async fn wait(client: &AdminClient, mut members: ClusterMembers) -> Result<ExitCode> {
    let begun = Instant::now();
    let is_pending = |it: &ClusterMembers| !it.is_complete() || it.waiting_for.is_some();
    let mut has_explained = false;
    while is_pending(&members) && begun.elapsed() < COMPLETION_LIMIT {
        if begun.elapsed() > SILENCE_MAX && !std::mem::replace(&mut has_explained, true) {
            show(&members)?;
            say("still waiting; the change continues even if you interrupt this command")?;
        }
        tokio::time::sleep(POLL_PERIOD).await;
        // The API restarts when this node applies the change.
        members = client.get(PATH).await.unwrap_or(members);
    }
    show(&members)?;
    if !members.is_complete() {
        bail!(
            "the change is not complete yet, and continues by itself: follow it with `havre \
             cluster members`"
        );
    }
    Ok(ExitCode::SUCCESS)
}

fn show(members: &ClusterMembers) -> Result<()> {
    for member in members.nodes.iter().chain(&members.witness) {
        let named = |(network, address): (&String, &String)| match network.as_str() {
            "" => address.clone(),
            network => format!("{address} ({network})"),
        };
        let addresses: Vec<String> = member.addresses.iter().map(named).collect();
        let stage = match member.stage {
            _ if members.pending_move.as_ref().is_some_and(|it| it.node == member.name) => {
                ", is receiving a copy"
            }
            LayoutStage::Applied => "",
            LayoutStage::Stored | LayoutStage::Parted => ", is applying the change",
            LayoutStage::Unknown => ", has not confirmed the change",
        };
        say(format!("{:<16} {}{stage}", member.name, addresses.join(", ")))?;
    }
    for (module, nodes) in &members.placements {
        say(format!("module {module} is placed on {}", nodes.join(", ")))?;
    }
    members.move_failure.iter().try_for_each(|reason| say(format!("last move: {reason}")))?;
    members.waiting_for.iter().try_for_each(|reason| say(format!("not complete: {reason}")))
}
