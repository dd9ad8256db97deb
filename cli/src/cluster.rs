//! `havre cluster`: make a cluster, join it, show it.

mod renew;

use std::{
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
    /// Make a new cluster: its keys and certificates, and a bundle for each other member.
    #[command(after_help = "Run it once, on the first node; then copy each bundle to its machine \
        (a bundle holds secrets)\nand run `havre cluster join` there.\nExample:\n  \
        havre cluster init --config cluster.xml --node node1\n  scp havre-node2.bundle node2:\n  \
        ssh node2 havre cluster join havre-node2.bundle")]
    Init {
        /// The cluster's nodes and networks.
        #[arg(long, value_name = "FILE")]
        config: PathBuf,
        /// Name of this node in that file.
        #[arg(long, value_name = "NAME")]
        node: String,
        /// Where the bundles are written.
        #[arg(long, value_name = "DIR", default_value = ".")]
        out: PathBuf,
        /// Leave the cluster of which this machine is a member.
        #[arg(long)]
        replace: bool,
    },
    /// Make this machine the member that a bundle names.
    #[command(after_help = "Example: havre cluster join havre-node2.bundle --node node2")]
    Join {
        /// The file that `havre cluster init` wrote for this machine.
        bundle: PathBuf,
        /// Refuse a bundle that is not for this node.
        #[arg(long, value_name = "NAME")]
        node: Option<String>,
        /// Leave the cluster of which this machine is a member.
        #[arg(long)]
        replace: bool,
    },
    /// Make new certificates for every member before the old ones end; or new keys, too.
    #[command(after_help = "Run it on one node; then copy each bundle to its machine, run \
        `havre cluster join` there,\nand restart the daemons, the secondary's first. Old and new \
        are accepted until\n`havre cluster renew --finish` has run on every member.\n\
        Without --keys nobody is shut out: a machine that was lost has the cluster's key still.\n\
        Example: havre cluster renew\nA machine was lost: havre cluster renew --keys")]
    Renew {
        /// Where the bundles are written.
        #[arg(long, value_name = "DIR", default_value = ".", conflicts_with = "finish")]
        out: PathBuf,
        /// Make a new key of the cluster as well, to shut out a machine that gets no bundle.
        #[arg(long, conflicts_with = "finish")]
        keys: bool,
        /// End a change on this machine: the old keys and certificates are no longer accepted.
        #[arg(long)]
        finish: bool,
    },
    /// Show the cluster of which this machine is a member.
    #[command(after_help = "Example: havre cluster state")]
    State,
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
    // Bundles first: an installed cluster without bundles would have to be made again.
    let lines = write_bundles(&made.others, out)?;
    made.own.install(dir, replace)?;
    let id = made.own.cluster();
    print(&format!(
        "cluster {:016x} made; this machine is {node}\n{lines}\
         bundles hold secrets: delete them once they are installed\n",
        id.0
    ))
}

/// Writes the bundles of the other members; returns the instructions to print.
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
    if membership.node() == NodeId::WITNESS {
        let installed = disk::install(dir, &membership)?;
        store::hand_over(dir, &installed)
            .with_context(|| format!("cannot give {} to its service", installed.display()))?;
        let instead =
            either(" (if havre or havre-witness runs here already, restart that instead)", "");
        return print(&format!(
            "this machine is a witness of cluster {id:016x}\n  delete {} (it holds secrets), then: \
             {START_WITNESS}{instead}\n",
            bundle.display()
        ));
    }
    membership.install(dir, replace)?;
    print(&format!(
        "this machine is {} of cluster {id:016x}\n  delete {} (it holds secrets), then: \
         {ENABLE_DAEMON}\n",
        membership.name(),
        bundle.display()
    ))
}

/// The addresses to which a name resolves. Loopback addresses are left out if there are others:
/// they lead each machine to itself.
fn in_words(found: &[SocketAddr]) -> String {
    let (own, others): (Vec<SocketAddr>, Vec<SocketAddr>) =
        found.iter().partition(|address| address.ip().is_loopback());
    let text =
        |all: &[SocketAddr]| all.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(", ");
    if others.is_empty() {
        return format!("{} (this machine itself, wherever it is asked)", text(&own));
    }
    text(&others)
}

fn state(membership: &ClusterMembership) -> Result<()> {
    let config = membership.config();
    let security = membership.stream_security()?;
    let now_s = i64::try_from(unix_ms(SystemTime::now()) / 1_000).unwrap_or(i64::MAX);
    let ended = if security.own_rest(now_s).is_some_and(|rest| rest <= 0) {
        "; it has ended: run `havre cluster renew` on one node"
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
                .map_or_else(|error| error.to_string(), |found| in_words(&found));
            text += &format!("  {name:<20} {address}\n");
        }
    }
    if membership.changes() {
        text += "keys or certificates from before a change are accepted here: when every member \
                 has the new ones, run `havre cluster renew --finish` on each\n";
    }
    match &config.witness {
        Some(witness) => text += &format!("witness {}:{}\n", witness.addr, witness.port),
        None => text += "no witness\n",
    }
    print(&text)
}
