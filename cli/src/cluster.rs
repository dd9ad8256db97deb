//! `havre cluster` creates, joins, changes and shows a cluster. A *bundle* is a file with the keys,
//! certificates and configuration that one machine needs to join.

mod members;
mod renew;

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::ExitCode,
    time::SystemTime,
};

use anyhow::{Context, Result};
use clap::Subcommand;
use havre_core::{
    config::text::{self, TEXT_BYTES_MAX},
    ids::NodeId,
};
use havre_runtime::{
    events::time::unix_ms,
    network::{
        cluster::{self, Bundle, ClusterMembership},
        transport::udp,
    },
    node::witness::disk,
    system::{
        host::{ENABLE_DAEMON, START_WITNESS, either},
        plain,
        store::{self, write_private},
    },
    terminal::print,
};

#[derive(Debug, Clone, Subcommand)]
pub(super) enum ClusterCommand {
    /// Create a cluster with its keys, and a bundle for each other member.
    #[command(after_help = "Run this once, on the first node. Then copy each bundle to its \
        machine and run\n`havre cluster join` there. A bundle contains secrets.\nExample:\n  \
        havre cluster init --config cluster.xml --node node1\n  scp havre-node2.bundle \
        node2:\n  ssh node2 havre cluster join havre-node2.bundle")]
    Init {
        /// The cluster.xml file, which lists the cluster's nodes and networks.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// The name of this node in that file.
        #[arg(long, value_name = "NAME")]
        node: String,
        /// The directory to which the bundles are written.
        #[arg(long, value_name = "DIR", default_value = ".")]
        out: PathBuf,
        /// If this machine already belongs to a cluster, leave that cluster.
        #[arg(long)]
        replace: bool,
    },
    /// Join a cluster, using the bundle that was created for this machine.
    #[command(after_help = "Example: havre cluster join havre-node2.bundle --node node2")]
    Join {
        /// The file that `havre cluster init` wrote for this machine.
        bundle: PathBuf,
        /// Refuse the bundle unless it was created for this node.
        #[arg(long, value_name = "NAME")]
        node: Option<String>,
        /// If this machine already belongs to a cluster, leave that cluster.
        #[arg(long)]
        replace: bool,
    },
    /// Renew the certificates of all members, and optionally the keys.
    #[command(after_help = "Run this on one node before the certificates expire. Then copy each \
        bundle to its\nmachine and run `havre cluster join` there. Running daemons use the new \
        certificates\nwithin seconds. Both the old and the new certificates are accepted \
        until\n`havre cluster renew --finish` has run on every member.\nOnly --keys locks out \
        a lost machine. Without it, the cluster's key stays the same.\nExample: havre cluster \
        renew\nAfter a machine was lost or stolen: havre cluster renew --keys")]
    Renew {
        /// The directory to which the bundles are written.
        #[arg(long, value_name = "DIR", default_value = ".", conflicts_with = "finish")]
        out: PathBuf,
        /// Also create a new cluster key, which locks out any machine that gets no new bundle.
        #[arg(long, conflicts_with = "finish")]
        keys: bool,
        /// Finish a renewal on this machine, so that the old keys and certificates are no longer
        /// accepted. A node first checks whether a running member has not joined.
        #[arg(long)]
        finish: bool,
    },
    /// Show the cluster that this machine belongs to.
    #[command(after_help = "Example: havre cluster state")]
    State,
    #[command(flatten)]
    Change(members::MembersCommand),
}

pub(super) fn run(dir: &Path, command: ClusterCommand) -> Result<ExitCode> {
    match command {
        ClusterCommand::Init { config, node, out, replace } => {
            init(dir, &config, &node, &out, replace)?;
        }
        ClusterCommand::Join { bundle, node, replace } => {
            join(dir, &bundle, node.as_deref(), replace)?;
        }
        ClusterCommand::Renew { finish: true, .. } => renew::finish(dir)?,
        ClusterCommand::Renew { out, keys, .. } => renew::renew(dir, &out, keys)?,
        ClusterCommand::Change(command) => return members::run(dir, command),
        ClusterCommand::State => match disk::clusters_of_mere_witness(dir) {
            Some(clusters) => clusters.iter().try_for_each(state)?,
            None => state(&ClusterMembership::load(dir)?)?,
        },
    }
    Ok(ExitCode::SUCCESS)
}

fn init(dir: &Path, config: &Path, node: &str, out: &Path, replace: bool) -> Result<()> {
    let bytes = plain::read(config, TEXT_BYTES_MAX)
        .with_context(|| format!("cannot read {}", config.display()))?;
    let text = text::decode(config, bytes)?;
    let made = cluster::create(config, &text, node, unix_ms(SystemTime::now()))?;
    made.own.check_installable(dir, replace)?;
    // Write the bundles before installing this node's part. Otherwise a failed write would leave
    // this node in a cluster that no other member can join.
    let lines = write_bundles(&made.others, out)?;
    let note = match ClusterMembership::load(dir) {
        Ok(old) if names(&old) == names(&made.own) => {
            havre_console::carry_over(dir, &old, &made.own)?;
            "the console's accounts and alarm receivers are kept, but its CA is new\n"
        }
        Ok(_) => "the nodes have changed, so the console's accounts and alarms are not kept\n",
        Err(_) => "",
    };
    made.own.install(dir, replace)?;
    let id = made.own.cluster();
    print(&format!(
        "cluster {:016x} created; this machine is {node}\n{lines}bundles hold secrets: delete \
         them once they are installed\n{note}",
        id.0
    ))
}

fn names(membership: &ClusterMembership) -> BTreeSet<&String> {
    membership.config().nodes.iter().collect()
}

/// Writes the bundles of the other members, and returns the instructions to print.
fn write_bundles(others: &[Bundle], out: &Path) -> Result<String> {
    let mut lines = String::new();
    for bundle in others {
        let path = out.join(bundle.file_name());
        write_private(&path, bundle.text().expose().as_bytes())
            .with_context(|| format!("cannot write {}", path.display()))?;
        let path = path.display();
        lines += &format!(
            "  copy {path} to {}, and run there: havre cluster join {}\n",
            bundle.name,
            bundle.file_name()
        );
    }
    Ok(lines)
}

fn join(dir: &Path, bundle: &Path, node: Option<&str>, replace: bool) -> Result<()> {
    let membership = cluster::open_bundle(bundle, node)?;
    let id = membership.cluster().0;
    let mut installed = disk::clusters(dir).unwrap_or_default();
    installed.extend(ClusterMembership::load(dir));
    let mut is_renewal = false;
    for old in installed.iter().filter(|_| !replace) {
        is_renewal |= membership.renews(old)?;
    }
    let (member, start) = if membership.node() == NodeId::WITNESS {
        let installed = disk::install(dir, &membership)?;
        store::hand_over(dir, &installed).with_context(|| {
            format!("cannot make the service's account the owner of {}", installed.display())
        })?;
        let instead = either(
            " (if the service havre or havre-witness is already running here, restart that \
                service instead)",
            "",
        );
        ("a witness", format!("{START_WITNESS}{instead}"))
    } else {
        membership.install(dir, replace)?;
        (membership.name(), ENABLE_DAEMON.to_owned())
    };
    let next = if is_renewal { renew::AFTER_JOIN } else { &start };
    print(&format!(
        "this machine is {member} of cluster {id:016x}\n  delete {} (it holds secrets), then: \
         {next}\n",
        bundle.display()
    ))
}

/// Formats the addresses that a name resolves to. Loopback addresses are left out unless there are
/// no others, because other machines cannot reach a node at a loopback address.
fn format_addresses(found: &[SocketAddr]) -> String {
    let (own, others): (Vec<SocketAddr>, Vec<SocketAddr>) =
        found.iter().partition(|address| address.ip().is_loopback());
    let text =
        |all: &[SocketAddr]| all.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(", ");
    if others.is_empty() {
        return format!("{} (loopback: each machine would reach only itself)", text(&own));
    }
    text(&others)
}

fn state(membership: &ClusterMembership) -> Result<()> {
    let config = membership.config();
    let security = membership.stream_security()?;
    let now_s = i64::try_from(unix_ms(SystemTime::now()) / 1_000).unwrap_or(i64::MAX);
    let ended = if security.own_rest(now_s).is_some_and(|rest| rest <= 0) {
        "; the certificate has expired: run `havre cluster renew` on one node"
    } else {
        ""
    };
    let mut text = format!(
        "cluster {:016x}, this machine is {}\ncertificate valid until {}{ended}\n",
        membership.cluster().0,
        membership.name(),
        security.own_end()
    );
    for lan in &config.lans {
        text += &format!("lan {}\n", lan.name);
        for member in &lan.nodes {
            let name = config.name_of(member.node);
            let address = udp::resolve(&member.addr, config.port)
                .map_or_else(|error| error.to_string(), |found| format_addresses(&found));
            text += &format!("  {name:<20} {address}\n");
        }
    }
    if membership.changes() {
        text += "this machine still accepts the keys or certificates from before a renewal: when \
            every member has the new ones, run `havre cluster renew --finish` on each member\n";
    }
    match &config.witness {
        Some(witness) => text += &format!("witness {}:{}\n", witness.addr, witness.port),
        None => text += "no witness\n",
    }
    print(&text)
}
